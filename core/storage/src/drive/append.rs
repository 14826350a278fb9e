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
//! * after a failure, no piece of that run is acknowledged;
//! * `Damaged` concerns only this file, and `Unavailable` the whole drive.
//!
//! Elsewhere: the layout of the blocks (`appended`), who may append (`state::packs::appends`).

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::disk::{File, Open};
use minikv_base::ids::StageId;
use parking_lot::Mutex;

use super::device::DriveState;
use super::layout::PAGE_BLOCK_BYTES;
use super::write::{SYNC_EVERY, working_space};
use super::{Drive, DriveError, FragmentName};

/// A run that has received nothing for this long is forgotten, and its file closed.
const FORGET_AFTER: Duration = Duration::from_secs(3600);
/// A finished run is remembered for this long, to acknowledge a repeated piece.
const REMEMBER_FOR: Duration = Duration::from_secs(120);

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
    fn end(&self) -> u64 {
        self.offset.saturating_add(self.bytes.len() as u64)
    }

    fn is_valid(&self) -> bool {
        let offsets = [self.start, self.offset, self.end(), self.expected_end];
        let is_aligned = |at: &u64| at.is_multiple_of(PAGE_BLOCK_BYTES.into());
        self.start <= self.offset && !self.bytes.is_empty() && offsets.iter().all(is_aligned)
    }
}

type SharedRun = Arc<tokio::sync::Mutex<Option<LatestRun>>>;

/// The latest run of each file that was recently appended to.
#[derive(Default)]
pub(super) struct Appends(Mutex<BTreeMap<FragmentName, (Instant, SharedRun)>>);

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
    fn of_file(&self, name: FragmentName) -> SharedRun {
        let mut runs = self.0.lock();
        let (used, run) = runs
            .entry(name)
            .or_insert_with(|| (clock::now(), Arc::default()));
        *used = clock::now();
        run.clone()
    }

    /// Gives up all unfinished runs.
    pub(super) fn close(&self) {
        let closed = std::mem::take(&mut *self.0.lock());
        drop(closed);
    }

    pub(super) fn forget(&self, name: &FragmentName) {
        let closed = self.0.lock().remove(name);
        drop(closed);
    }

    pub(super) fn forget_idle(&self) {
        let is_idle = |_: &FragmentName, (used, run): &mut (Instant, SharedRun)| {
            let Ok(run) = run.try_lock() else {
                return false;
            };
            let limit = match run.as_ref().map(|run| &run.progress) {
                Some(Progress::Writing { .. }) => FORGET_AFTER,
                _ => REMEMBER_FOR,
            };
            used.elapsed() >= limit
        };
        let closed: Vec<_> = self.0.lock().extract_if(.., is_idle).collect();
        drop(closed);
    }
}

fn rejected(why: &str) -> DriveError {
    DriveError::Damaged(format!("cannot append to a fragment: {why}"))
}

#[doc(hidden)]
impl Drive {
    /// Writes the next piece of a run. After the last piece, the run is durable.
    pub async fn append(&self, piece: AppendPiece) -> Result<(), DriveError> {
        self.require_writable()?;
        if !piece.is_valid() {
            return Err(rejected("the piece does not consist of whole blocks"));
        }
        if piece.offset == 0 {
            self.state.uploads.note_created(piece.name);
        }
        let state = self.state.clone();
        self.on_write_thread(Box::pin(async move { state.append(piece).await }))
            .await
    }

    /// Truncates a file that will never be appended to again. If a crash undoes that, the next
    /// listing finds the file too long again.
    pub async fn trim(&self, name: FragmentName, len: u64) -> Result<(), DriveError> {
        self.require_online()?;
        let state = self.state.clone();
        self.on_write_thread(Box::pin(async move {
            let run = state.appends.of_file(name);
            let mut run = run.lock().await;
            *run = None;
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
                Err(error) => Err(state.read_failed(name, error.to_string())),
            }
        }))
        .await
    }
}

impl DriveState {
    async fn append(&self, piece: AppendPiece) -> Result<(), DriveError> {
        let latest = self.appends.of_file(piece.name);
        let mut latest = latest.lock().await;
        let run = match &mut *latest {
            Some(run) if run.stage == piece.stage => run,
            Some(run) if !matches!(run.progress, Progress::Durable) => {
                return Err(rejected("another run is unfinished"));
            }
            other => other.insert(self.begin_run(&piece).await?),
        };
        let (file, allocated) = match &mut run.progress {
            Progress::Failed(error) => return Err(error.clone()),
            Progress::Durable if piece.end() <= run.written => return Ok(()),
            Progress::Writing { .. } if piece.end() <= run.written && !piece.is_last => {
                return Ok(());
            }
            Progress::Writing { file, allocated } if piece.offset == run.written => {
                (file, allocated)
            }
            _ => return Err(rejected("the piece is out of order")),
        };
        if let Err(error) = self.write_piece(&**file, allocated, &piece).await {
            run.progress = Progress::Failed(error.clone());
            return Err(error);
        }
        run.written = piece.end();
        if piece.is_last {
            run.progress = Progress::Durable;
        }
        Ok(())
    }

    async fn begin_run(&self, piece: &AppendPiece) -> Result<LatestRun, DriveError> {
        if piece.offset != piece.start {
            return Err(rejected("an earlier piece was lost"));
        }
        let failed = |error: io::Error| self.write_failed(&error);
        let path = piece.name.path(&self.path);
        let file = match self.disk.open(&path, Open::ReadWrite) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.probe()?;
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

    async fn write_piece(
        &self,
        file: &dyn File,
        allocated: &mut u64,
        piece: &AppendPiece,
    ) -> Result<(), DriveError> {
        let (failed, end) = (|error: io::Error| self.write_failed(&error), piece.end());
        if end > *allocated {
            let wanted = end.max(piece.expected_end);
            self.grow(file, *allocated, wanted).await?;
            *allocated = wanted;
        }
        let parts = std::slice::from_ref(&piece.bytes);
        file.write_at(parts, piece.offset).await.map_err(failed)?;
        self.health.lock().written_bytes += piece.bytes.len() as u64;
        if !piece.is_last {
            if end / SYNC_EVERY > piece.offset / SYNC_EVERY {
                file.sync_data().await.map_err(failed)?;
            }
            return Ok(());
        }
        if *allocated > end {
            file.set_len(end).map_err(failed)?;
            self.note_freed(*allocated - end);
        }
        file.sync_data().await.map_err(failed)?;
        // The disk may have been unmounted or wiped in the meantime.
        self.probe()?;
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
