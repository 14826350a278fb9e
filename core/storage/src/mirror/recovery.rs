//! Reconciles the legs at every start, before the mirror is used
//! ([why](../../../../docs/internals/decisions/drives.md#reconciling-mirror-copies)).
//!
//! Afterward, all legs have the same names, the same small files, and segments and SSTables of the same lengths. The
//! blocks of those are not compared: an SSTable is used only after its fsync on all legs, and the log rewrites its tail.
//!
//! Always true:
//! * a file that any leg has is kept. Its owner removes leftovers, as after a crash on one disk;
//! * nothing is overwritten or truncated without evidence against it.
//!
//! Elsewhere: what counts as evidence (`evidence`).

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::disk::{Disk, File, Open};

use super::MirrorError;
use super::checksums::{self, Checksums};
use super::drive::{self, Leg, if_found};
use super::evidence::{self, FileKind, Verdict};
use super::file::read_bytes;
use super::keys;
use super::legs::{Mirror, Targets};
use super::resync::{PIECE, PIECES_PER_SYNC};
use super::rules::Tree;
use super::workers::Job;
use crate::log::give_up_ballast;
use crate::mirrored_file::is_full;

/// The name of a copy until it is complete.
const DRAFT: &str = "mirror-copy.new";

enum Failure {
    /// The leg at this position has failed.
    Leg(usize, io::Error),
    /// The copies of this file with keys differ, and none is known to be right.
    Keys(PathBuf),
}

fn all<T>(results: Vec<io::Result<T>>) -> Result<Vec<T>, Failure> {
    let numbered = results.into_iter().enumerate();
    numbered
        .map(|(leg, result)| result.map_err(|error| Failure::Leg(leg, error)))
        .collect()
}

pub(super) fn reconcile(mirror: &Arc<Mirror>) -> BoxFuture<'_, Result<(), MirrorError>> {
    Box::pin(async move {
        let mut without_ballast = BTreeSet::new();
        loop {
            let legs = Legs::new(mirror);
            let recorded = legs.recorded_checksums();
            match legs.reconcile(&recorded).await {
                Ok(current) => {
                    let mut stored = mirror.checksums.lock().await;
                    *stored = recorded;
                    return Ok(checksums::replace(mirror, &mut stored, current).await?);
                }
                Err(Failure::Keys(path)) => return Err(legs.undecided(&path)),
                Err(Failure::Leg(number, error)) => {
                    let leg = &legs.targets.legs[number];
                    if is_full(&error) && without_ballast.insert(leg.drive.id) {
                        let freed = leg.job(Path::new("log"), |disk, dir| async move {
                            Ok(give_up_ballast(&*disk, &dir))
                        });
                        if matches!(freed.call(mirror.options.deadline), Ok(true)) {
                            continue;
                        }
                    }
                    if !mirror.strike(leg, &error.to_string()) {
                        return Err(MirrorError::drive(&leg.drive.path)(error));
                    }
                    mirror.record().await?;
                }
            }
        }
    })
}

/// For a read-only mirror: the position of the leg whose small files need the least repair. Keys count first.
pub(super) fn best_leg(mirror: &Mirror, tree: &Tree) -> usize {
    let legs = Legs::new(mirror);
    let recorded = legs.recorded_checksums();
    let mut faults = vec![(0, 0); legs.targets.in_sync];
    for (path, _) in files(tree).filter(|(_, kind)| *kind == FileKind::Whole) {
        let (copies, verdict) = legs.judge(path, recorded.get(path));
        if let Verdict::Verified(right) | Verdict::Agreed(right) = verdict {
            for (copy, (in_keys, in_all)) in copies.iter().zip(&mut faults) {
                if copy.as_ref().ok() != Some(&right) {
                    *in_keys += usize::from(evidence::holds_keys(path));
                    *in_all += 1;
                }
            }
        }
    }
    (0..faults.len())
        .min_by_key(|leg| faults[*leg])
        .unwrap_or(0)
}

fn files(tree: &Tree) -> impl Iterator<Item = (&PathBuf, FileKind)> {
    tree.iter()
        .filter_map(|(path, len)| Some((path, FileKind::new(path, (*len)?))))
}

/// The in-sync legs during one attempt.
struct Legs<'a> {
    mirror: &'a Mirror,
    targets: Targets,
}

impl Legs<'_> {
    fn new(mirror: &Mirror) -> Legs<'_> {
        Legs {
            mirror,
            targets: mirror.in_sync(),
        }
    }

    /// Returns the checksums to record.
    async fn reconcile(&self, recorded: &Checksums) -> Result<Checksums, Failure> {
        let (mirror, targets) = (self.mirror, &self.targets);
        let trees = all(mirror.call(targets, Leg::walk))?;
        let mut union = Tree::new();
        for (path, len) in trees.iter().flatten() {
            if !path.ends_with(DRAFT) {
                union.entry(path.clone()).or_insert(*len);
            }
        }
        let dirs = drive::directories(&union);
        for dir in &dirs {
            all(mirror.call(targets, |leg| {
                leg.job(dir, |disk, dir| async move {
                    disk.create_dir_all(&dir)?;
                    if_found(disk.remove(&dir.join(DRAFT)))
                })
            }))?;
        }
        let mut current = Checksums::default();
        for (path, kind) in files(&union) {
            let lengths: Vec<_> = trees.iter().map(|tree| *tree.get(path)?).collect();
            match kind {
                FileKind::Whole => {
                    current.set(path, self.reconcile_whole(path, recorded.get(path)).await?)
                }
                _ if lengths.iter().all(|len| *len == lengths[0]) => {}
                FileKind::Reserve => self.shrink_reserve(path, &lengths).await?,
                FileKind::Blocks => self.level_lengths(path, &lengths).await?,
            }
        }
        for dir in &dirs {
            all(mirror.run(targets, |leg| leg.sync_dir(dir)).await)?;
        }
        Ok(current)
    }

    async fn on<T: Send + 'static>(
        &self,
        number: usize,
        job: impl FnOnce(&Arc<Leg>) -> Job<T>,
    ) -> Result<T, Failure> {
        let result = job(&self.targets.legs[number])
            .run(self.mirror.options.deadline)
            .await;
        result.map_err(|error| Failure::Leg(number, error))
    }

    /// Each leg's copy of a small file, and the verdict on them.
    fn judge(&self, path: &Path, recorded: Option<u64>) -> (Vec<io::Result<Bytes>>, Verdict) {
        let copies = self.mirror.call(&self.targets, |leg| {
            leg.job(path, |disk, path| async move {
                evidence::read_whole(&*disk, &path)
            })
        });
        let readable: Vec<Bytes> = copies.iter().flatten().cloned().collect();
        (copies, evidence::judge(&readable, recorded))
    }

    fn recorded_checksums(&self) -> Checksums {
        match self.judge(Path::new(checksums::NAME), None).1 {
            Verdict::Verified(bytes) => Checksums::decode(&bytes).unwrap_or_default(),
            Verdict::Agreed(_) | Verdict::Undecided => Checksums::default(),
        }
    }

    /// Returns the checksum to record for the file.
    async fn reconcile_whole(
        &self,
        path: &Path,
        recorded: Option<u64>,
    ) -> Result<Option<u64>, Failure> {
        let (copies, verdict) = self.judge(path, recorded);
        let right = match (&verdict, copies.iter().flatten().next()) {
            (Verdict::Verified(right) | Verdict::Agreed(right), _) => right,
            // The file's reader reports that it is unreadable.
            (Verdict::Undecided, None) => return Ok(recorded),
            (Verdict::Undecided, Some(_)) if evidence::holds_keys(path) => {
                return Err(Failure::Keys(path.to_owned()));
            }
            (Verdict::Undecided, Some(first)) => first,
        };
        let (mut sum, is_after_crash) = (
            checksums::needed_for(right),
            self.mirror.state.lock().recovered,
        );
        if evidence::holds_keys(path) && recorded.is_some() && sum != recorded {
            tracing::warn!(file = %path.display(), "a file with keys does not match its checksum; unless you have edited it, compare it with your own copy");
        }
        for (number, copy) in copies.iter().enumerate() {
            let may_replace = match copy {
                Ok(copy) if copy == right => {
                    if is_after_crash {
                        self.on(number, |leg| leg.job(path, sync)).await?;
                    }
                    continue;
                }
                Ok(_) => verdict != Verdict::Undecided,
                Err(error) => {
                    error.kind() == ErrorKind::NotFound || matches!(verdict, Verdict::Verified(_))
                }
            };
            let file = self.targets.legs[number].root.join(path);
            if may_replace {
                tracing::warn!(file = %file.display(), "restoring a damaged or incomplete file from another drive");
                if let Ok(copy) = copy {
                    self.save_keys(path, copy).await?;
                }
                let bytes = right.clone();
                self.on(number, |leg| {
                    leg.job(path, |disk, path| replace(disk, path, bytes))
                })
                .await?;
            } else {
                tracing::warn!(file = %file.display(), "the copies of a file differ, and none is known to be right; keeping all");
                sum = recorded;
            }
        }
        Ok(sum)
    }

    /// A copy that loses may be one to which the operator has added a key.
    async fn save_keys(&self, path: &Path, copy: &Bytes) -> Result<(), Failure> {
        let Some(saved) = keys::saved_name(path, copy) else {
            return Ok(());
        };
        for number in 0..self.targets.in_sync {
            let bytes = copy.clone();
            self.on(number, |leg| {
                leg.job(&saved, |disk, path| replace(disk, path, bytes))
            })
            .await?;
            self.on(number, |leg| leg.sync_dir(Path::new(""))).await?;
        }
        tracing::warn!(saved = %saved.display(), "saved the differing copy of a file with keys");
        Ok(())
    }

    fn undecided(&self, path: &Path) -> MirrorError {
        let line = |leg: &Arc<Leg>| format!("\n  {}", leg.root.join(path).display());
        let copies: String = self.targets.legs.iter().map(line).collect();
        MirrorError::Io(io::Error::other(format!(
            "the copies of {} differ, and no checksum shows which is right, so none was changed{copies}\n  fix: compare \
             them with your own copy, move the damaged one off its drive, and start again",
            path.display()
        )))
    }

    /// The log grows the file again when there is space.
    async fn shrink_reserve(&self, path: &Path, lengths: &[Option<u64>]) -> Result<(), Failure> {
        let shortest = lengths.iter().copied().min().flatten().unwrap_or(0);
        let shrunk = self.mirror.run(&self.targets, |leg| {
            leg.job(path, move |disk, path| async move {
                let file = drive::open_or_create(&*disk, &path)?;
                file.set_len(shortest)?;
                file.sync_data().await
            })
        });
        all(shrunk.await).map(drop)
    }

    /// Gives all copies of a segment or SSTable the length that one of them confirms, or else the greatest.
    async fn level_lengths(&self, path: &Path, lengths: &[Option<u64>]) -> Result<(), Failure> {
        let confirmed = self.mirror.call(&self.targets, |leg| {
            leg.job(path, |disk, path| async move {
                evidence::confirms_length(&path, &*disk.open(&path, Open::Read)?)
            })
        });
        let is_confirmed = |leg: usize| matches!(confirmed[leg], Ok(true));
        let source = (0..lengths.len())
            .max_by_key(|leg| (is_confirmed(*leg), lengths[*leg]))
            .unwrap_or(0);
        let len = lengths[source].unwrap_or(0);
        for target in (0..lengths.len()).filter(|leg| lengths[*leg] != Some(len)) {
            let file = self.targets.legs[target].root.join(path);
            tracing::warn!(file = %file.display(), "restoring a damaged or incomplete file from another drive");
            // A copy that confirms another length is an unused segment that was being replaced by a longer one.
            if let Some(own) = lengths[target].filter(|_| !is_confirmed(target)) {
                self.copy((source, path), (target, path), own..len).await?;
                continue;
            }
            let draft = path.with_file_name(DRAFT);
            self.copy((source, path), (target, &draft), 0..len).await?;
            self.on(target, |leg| {
                leg.job(
                    &draft,
                    |disk, draft| async move { disk.rename(&draft, &file) },
                )
            })
            .await?;
        }
        Ok(())
    }

    /// Durably copies a range from one leg to another, where the file then ends with that range.
    async fn copy(
        &self,
        (source, from): (usize, &Path),
        (target, to): (usize, &Path),
        range: Range<u64>,
    ) -> Result<(), Failure> {
        let (mut at, len, mut pieces) = (range.start, range.end, 0);
        while at < len {
            let read = self.on(source, |leg| {
                leg.job(from, move |disk, path| async move {
                    let file = disk.open(&path, Open::Read)?;
                    let start = file.next_data(at)?.map_or(len, |next| next.max(at));
                    Ok((start, read_bytes(&*file, start, PIECE, true)?))
                })
            });
            let (start, piece) = match read.await {
                // If its drive still works, both legs stay. The file may be a leftover, and readers detect the gap.
                Err(Failure::Leg(_, error)) => {
                    self.on(source, |leg| leg.drive.probe()).await?;
                    tracing::warn!(file = %from.display(), offset = at, %error, "cannot copy an unreadable part of a file");
                    at += PIECE as u64;
                    continue;
                }
                read => read?,
            };
            (at, pieces) = (start + PIECE as u64, pieces + 1);
            let write = move |disk: Arc<dyn Disk>, path: PathBuf| async move {
                let file = drive::open_or_create(&*disk, &path)?;
                file.write_at(&[piece], start).await?;
                if pieces % PIECES_PER_SYNC == 0 {
                    file.sync_data().await?;
                }
                Ok(())
            };
            self.on(target, |leg| leg.job(to, write)).await?;
        }
        let finish = move |disk: Arc<dyn Disk>, path: PathBuf| async move {
            let file = drive::open_or_create(&*disk, &path)?;
            // The log relies on the allocated space.
            file.allocate(len)?;
            file.set_len(len)?;
            file.sync_data().await
        };
        self.on(target, |leg| leg.job(to, finish)).await
    }
}

async fn sync(disk: Arc<dyn Disk>, path: PathBuf) -> io::Result<()> {
    disk.open(&path, Open::ReadWrite)?.sync_data().await
}

/// Replaces a file atomically, or in place if the drive is full.
async fn replace(disk: Arc<dyn Disk>, path: PathBuf, bytes: Bytes) -> io::Result<()> {
    let draft = path.with_file_name(DRAFT);
    let renamed = async {
        fill(&*disk.open(&draft, Open::CreateNew)?, &bytes).await?;
        disk.rename(&draft, &path)
    };
    match renamed.await {
        Err(error) if is_full(&error) => {
            if_found(disk.remove(&draft))?;
            fill(&*drive::open_or_create(&*disk, &path)?, &bytes).await
        }
        renamed => renamed,
    }
}

async fn fill(file: &dyn File, bytes: &Bytes) -> io::Result<()> {
    file.write_at(std::slice::from_ref(bytes), 0).await?;
    file.set_len(bytes.len() as u64)?;
    file.sync_data().await
}
