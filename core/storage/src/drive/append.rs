//! Appends runs to the fragment files of a drive, and removes what no claim committed.
//!
//! ```text
//!   the file ends where the run starts? ── piece, piece, ... ── fsync ── acknowledge
//! ```
//! Always true:
//! * a run starts only at the end of its file, and only offset 0 creates one. A late or repeated
//!   piece therefore overwrites nothing;
//! * pieces are accepted only in order and by the process that took the first one, so a crash cannot
//!   leave a hole in a run that is acknowledged later;
//! * only the acknowledgment of the last piece guarantees durability. An earlier piece may still be in
//!   memory. It is read from there, even after its write has failed;
//! * after a failure, no piece of that run is acknowledged;
//! * `Damaged` concerns only this file, and `Unavailable` the whole drive.
//!
//! Elsewhere: the layout of the blocks (`appended`), which pieces may wait (`append_queue`), who may
//! append (`state::packs::appends`).

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::disk::{File, Open};
use minikv_base::env::task;
use minikv_base::ids::StageId;
use parking_lot::Mutex;

use super::append_queue::{AppendQueue, NextPiece, QueueBudget};
use super::device::DriveState;
use super::layout::PAGE_BLOCK_BYTES;
use super::write::{SYNC_EVERY, working_space};
use super::{Drive, DriveError, FragmentName};

/// A run that has received nothing for this long is forgotten, and its file closed.
const FORGET_AFTER: Duration = Duration::from_secs(3600);
/// A finished run is remembered for this long, to acknowledge a repeated piece.
const REMEMBER_FOR: Duration = Duration::from_secs(120);
/// If at most this much of a run is missing, its queue waits briefly for the rest, to save a seek.
const SMALL_REMAINDER: u64 = 2 << 20;
const COALESCE_DELAY: Duration = Duration::from_millis(50);

/// Whole blocks of one run in one file.
#[derive(Clone, Debug)]
pub struct AppendPiece {
    pub name: FragmentName,
    pub stage: StageId,
    /// The file offset of the run.
    pub start: u64,
    /// The file offset of `bytes`.
    pub offset: u64,
    /// Space up to this offset is allocated at once, which keeps the run contiguous.
    pub expected_end: u64,
    pub is_last: bool,
    pub bytes: Bytes,
}

impl AppendPiece {
    pub(super) fn end(&self) -> u64 {
        self.offset.saturating_add(self.bytes.len() as u64)
    }

    fn is_valid(&self) -> bool {
        let offsets = [self.start, self.offset, self.end(), self.expected_end];
        let is_aligned = |at: &u64| at.is_multiple_of(PAGE_BLOCK_BYTES.into());
        self.start <= self.offset && !self.bytes.is_empty() && offsets.iter().all(is_aligned)
    }
}

struct AppendedFile {
    name: FragmentName,
    /// Held during all I/O on the file.
    latest: tokio::sync::Mutex<Option<LatestRun>>,
    queue: Mutex<AppendQueue>,
}

#[derive(Default)]
pub(super) struct Appends {
    /// The files that were recently appended to, and when.
    files: Mutex<BTreeMap<FragmentName, (Instant, Arc<AppendedFile>)>>,
    /// The pieces that failed runs could not write, and when they were last read. Their writers read
    /// them back, and may take longer than the drive stays attached.
    unwritable: Mutex<BTreeMap<FragmentName, (Instant, AppendQueue)>>,
    budget: QueueBudget,
    /// Held while a queue is written, so that the disk does not alternate between files.
    write_lock: tokio::sync::Mutex<()>,
}

struct LatestRun {
    stage: StageId,
    written: u64,
    progress: Progress,
}

enum Progress {
    Writing { file: Arc<dyn File>, allocated: u64 },
    Durable,
    Failed(DriveError),
}

impl Appends {
    fn of_file(&self, name: FragmentName) -> Arc<AppendedFile> {
        let mut files = self.files.lock();
        let (used, file) = files.entry(name).or_insert_with(|| {
            let (latest, queue) = Default::default();
            (
                clock::now(),
                Arc::new(AppendedFile {
                    name,
                    latest,
                    queue,
                }),
            )
        });
        *used = clock::now();
        file.clone()
    }

    /// These bytes of a file, if they were accepted but are not written.
    pub(super) fn read(&self, name: &FragmentName, range: &Range<u64>) -> Option<Bytes> {
        let file = self.files.lock().get(name).map(|(_, file)| file.clone());
        file.and_then(|file| file.queue.lock().read(range))
            .or_else(|| {
                let mut unwritable = self.unwritable.lock();
                let (used, pieces) = unwritable.get_mut(name)?;
                *used = clock::now();
                pieces.read(range)
            })
    }

    /// Gives up all unfinished runs.
    pub(super) fn close(&self) {
        let closed = std::mem::take(&mut *self.files.lock());
        drop(closed);
    }

    pub(super) fn forget(&self, name: &FragmentName) {
        self.unwritable.lock().remove(name);
        let closed = self.files.lock().remove(name);
        drop(closed);
    }

    pub(super) fn forget_idle(&self) {
        self.unwritable
            .lock()
            .retain(|_, (used, _)| used.elapsed() < FORGET_AFTER);
        let is_idle = |_: &FragmentName, (used, file): &mut (Instant, Arc<AppendedFile>)| {
            let Ok(run) = file.latest.try_lock() else {
                return false;
            };
            let limit = match run.as_ref().map(|run| &run.progress) {
                Some(Progress::Writing { .. }) => FORGET_AFTER,
                _ => REMEMBER_FOR,
            };
            used.elapsed() >= limit
        };
        let closed: Vec<_> = self.files.lock().extract_if(.., is_idle).collect();
        drop(closed);
    }
}

fn rejected(why: &str) -> DriveError {
    DriveError::Damaged(format!("cannot append to a fragment: {why}"))
}

impl Drive {
    /// Takes the next piece of a run. After the last piece, the run is durable.
    pub async fn append(&self, piece: AppendPiece) -> Result<(), DriveError> {
        self.require_writable()?;
        if !piece.is_valid() {
            return Err(rejected("the piece does not consist of whole blocks"));
        }
        if piece.offset == 0 {
            self.state.uploads.note_created(piece.name);
        }
        let (state, to) = (self.state.clone(), self.state.appends.of_file(piece.name));
        let is_nearly_complete =
            (1..=SMALL_REMAINDER).contains(&piece.expected_end.saturating_sub(piece.end()));
        if !to.queue.lock().try_accept(&piece, &state.appends.budget) {
            let to = to.clone();
            let append = async move { state.append(&to, piece).await };
            self.on_write_thread(Box::pin(append)).await?;
        }
        let mut queue = to.queue.lock();
        if !queue.is_empty() && !std::mem::replace(&mut queue.is_scheduled, true) {
            drop(queue);
            let write = self.write_queue(to.clone());
            task::spawn(async move {
                if is_nearly_complete {
                    clock::sleep(COALESCE_DELAY).await;
                }
                if to.queue.lock().is_scheduled {
                    // The next piece of the run reports a failure.
                    _ = write.await;
                }
            });
        }
        Ok(())
    }

    fn write_queue(
        &self,
        to: Arc<AppendedFile>,
    ) -> impl Future<Output = Result<(), DriveError>> + use<> {
        let state = self.state.clone();
        self.on_write_thread(Box::pin(async move {
            match &mut *to.latest.lock().await {
                Some(run) => state.write_queue(&to, run).await,
                None => Ok(()),
            }
        }))
    }

    /// Truncates a file that will never be appended to again. If a crash undoes that, the next
    /// listing finds the file too long again.
    pub async fn trim(&self, name: FragmentName, len: u64) -> Result<(), DriveError> {
        self.require_online()?;
        let state = self.state.clone();
        self.on_write_thread(Box::pin(async move {
            let appended = state.appends.of_file(name);
            let mut run = appended.latest.lock().await;
            *run = None;
            *appended.queue.lock() = AppendQueue::default();
            state.appends.unwritable.lock().remove(&name);
            let trimmed = || {
                let file = state.disk.open(&name.path(&state.path), Open::ReadWrite)?;
                let excess = file.len()?.saturating_sub(len);
                if excess > 0 {
                    file.set_len(len)?;
                }
                Ok::<_, io::Error>(excess)
            };
            match trimmed() {
                Ok(excess) => state.note_freed(excess),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(state.write_failed(&error)),
            }
            Ok(())
        }))
        .await
    }

    /// The length of a file, or `None` if there is none. Works before the drive is attached.
    pub async fn file_len(&self, name: FragmentName) -> Result<Option<u64>, DriveError> {
        let state = self.state.clone();
        self.on_read_thread(Box::pin(async move {
            let file = state.disk.open(&name.path(&state.path), Open::Read);
            match file.and_then(|file| file.len()) {
                Ok(len) => Ok(Some(len)),
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
                Err(error) => Err(state.read_failed(name, error)),
            }
        }))
        .await
    }
}

impl DriveState {
    async fn append(&self, to: &AppendedFile, piece: AppendPiece) -> Result<(), DriveError> {
        let mut latest = to.latest.lock().await;
        let run = match &mut *latest {
            Some(run) if run.stage == piece.stage => run,
            Some(run) if !matches!(run.progress, Progress::Durable) => {
                return Err(rejected("another run is unfinished"));
            }
            other => other.insert(self.begin_run(&piece).await?),
        };
        to.queue.lock().next = None;
        let advanced = self.advance_run(to, run, &piece).await;
        if let Progress::Writing { allocated, .. } = run.progress {
            let mut queue = to.queue.lock();
            queue.next = Some(NextPiece {
                stage: run.stage,
                offset: queue.end().unwrap_or(run.written),
                allocated,
            });
        }
        advanced
    }

    async fn advance_run(
        &self,
        to: &AppendedFile,
        run: &mut LatestRun,
        piece: &AppendPiece,
    ) -> Result<(), DriveError> {
        let (accepted, end) = (to.queue.lock().end().unwrap_or(run.written), piece.end());
        let (file, allocated) = match &mut run.progress {
            Progress::Failed(error) => return Err(error.clone()),
            Progress::Durable if end <= accepted => return Ok(()),
            Progress::Writing { .. } if end <= accepted && !piece.is_last => return Ok(()),
            Progress::Writing { file, allocated } if piece.offset == accepted => {
                (file.clone(), allocated)
            }
            _ => return Err(rejected("the piece is out of order")),
        };
        if end > *allocated {
            let wanted = end.max(piece.expected_end);
            if let Err(error) = self.grow(&*file, *allocated, wanted).await {
                // Only a run in progress has a queue.
                self.write_queue(to, run).await?;
                run.progress = Progress::Failed(error.clone());
                return Err(error);
            }
            *allocated = wanted;
        }
        let unused = *allocated - end;
        let permit = self.appends.budget.try_take(piece);
        let can_defer = permit.is_some() && !piece.is_last;
        to.queue.lock().push(piece, permit);
        if can_defer {
            return Ok(());
        }
        self.write_queue(to, run).await?;
        if !piece.is_last {
            return Ok(());
        }
        let finished = self.finish_run(&*file, end, unused).await;
        run.progress = match &finished {
            Ok(()) => Progress::Durable,
            Err(error) => Progress::Failed(error.clone()),
        };
        finished
    }

    async fn begin_run(&self, piece: &AppendPiece) -> Result<LatestRun, DriveError> {
        if piece.offset != piece.start {
            return Err(rejected("an earlier piece was lost"));
        }
        let failed = |error: io::Error| self.write_failed(&error);
        let path = piece.name.path(&self.path);
        let file = match self.disk.open(&path, Open::ReadWrite) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.require_label()?;
                if piece.start > 0 {
                    self.suspect(piece.name);
                    return Err(rejected("the file is missing"));
                }
                self.create_empty(&piece.name).await.map_err(failed)?
            }
            // Its name may not be durable.
            Ok(_) if piece.start == 0 => return Err(rejected("the file already exists")),
            opened => opened.map_err(failed)?,
        };
        let len = file.len().map_err(failed)?;
        if len != piece.start {
            self.suspect(piece.name);
            return Err(rejected(&format!(
                "length mismatch: expected {}, found {len}",
                piece.start
            )));
        }
        Ok(LatestRun {
            stage: piece.stage,
            written: len,
            progress: Progress::Writing {
                file,
                allocated: len,
            },
        })
    }

    /// A failure ends the run.
    async fn write_queue(&self, to: &AppendedFile, run: &mut LatestRun) -> Result<(), DriveError> {
        let Progress::Writing { file, .. } = &run.progress else {
            to.queue.lock().is_scheduled = false;
            return Ok(());
        };
        let written = async {
            let write_lock = self.appends.write_lock.lock().await;
            let (start, parts) = (run.written, to.queue.lock().unwritten());
            let len: u64 = parts.iter().map(|part| part.len() as u64).sum();
            if len > 0 {
                file.write_at(&parts, start).await?;
            }
            to.queue.lock().remove_written(parts.len());
            drop((write_lock, parts));
            self.health.lock().written_bytes += len;
            if (start + len) / SYNC_EVERY > start / SYNC_EVERY {
                file.sync_data().await?;
            }
            Ok(len)
        };
        match written.await {
            Ok(len) => run.written += len,
            Err(error) => {
                let error = self.write_failed(&error);
                let mut queue = to.queue.lock();
                let pieces = (clock::now(), std::mem::take(&mut *queue));
                self.appends.unwritable.lock().insert(to.name, pieces);
                run.progress = Progress::Failed(error.clone());
                return Err(error);
            }
        }
        Ok(())
    }

    /// `unused` bytes after `end` are allocated.
    async fn finish_run(&self, file: &dyn File, end: u64, unused: u64) -> Result<(), DriveError> {
        let failed = |error: io::Error| self.write_failed(&error);
        if unused > 0 {
            file.set_len(end).map_err(failed)?;
            self.note_freed(unused);
        }
        let began = clock::now();
        file.sync_data().await.map_err(failed)?;
        self.fsyncs.note(began.elapsed());
        // The disk may have been unmounted or wiped in the meantime.
        self.require_label()?;
        if file.is_deleted() {
            return Err(rejected("the file was deleted"));
        }
        Ok(())
    }

    /// Leaves the working space free, because no leader knows what concurrent runs will take.
    async fn grow(&self, file: &dyn File, from: u64, to: u64) -> Result<(), DriveError> {
        let fragment_bytes = self.health.lock().fragment_bytes;
        let kept = |free| working_space(free, fragment_bytes);
        let _allocating = self.take_space(to - from, kept).await?;
        file.allocate(to)
            .map_err(|error| self.write_failed(&error))?;
        self.health.lock().fragment_bytes += to - from;
        file.expect_appends();
        Ok(())
    }
}
