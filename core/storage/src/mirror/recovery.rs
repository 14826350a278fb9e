//! Makes the legs equal after a crash, before the mirror is used.
//!
//! The first leg decides which files exist and how long they are. Every leg has all fsynced changes, so any of them is
//! a state that a crash of a single disk could have left.
//!
//! Always true:
//! * a file is removed from a leg only after all of the first leg's files are durable there;
//! * afterward, everything in all legs is durable.
//!
//! Elsewhere: which leg is first, and the vote on pages that differ (`rules`).

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::disk::{File, Open};

use super::MirrorError;
use super::drive::{self, Leg};
use super::file::read_bytes;
use super::legs::{Mirror, Targets};
use super::rules::{self, PAGE, Tree};
use super::workers::{self, Job};

/// The number of bytes that are read at once.
pub(super) const PIECE: usize = 1 << 20;
/// Files up to this length are compared at every start, because some of them have no checksum.
const SMALL_FILE: u64 = 64 << 10;

/// A leg that failed, by its position.
struct Failure(usize, io::Error);

fn all<T>(results: Vec<io::Result<T>>) -> Result<Vec<T>, Failure> {
    let numbered = results.into_iter().enumerate();
    numbered
        .map(|(leg, result)| result.map_err(|error| Failure(leg, error)))
        .collect()
}

/// Returns false if a recovery can repair a small file. That takes three legs: with two, it could destroy the good copy.
pub(super) fn small_files_agree(mirror: &Mirror, tree: &Tree) -> bool {
    let targets = mirror.in_sync();
    let mut agree = true;
    for (path, _) in tree
        .iter()
        .filter(|(_, len)| len.is_some_and(|len| len <= SMALL_FILE))
    {
        let copies = mirror.call(&targets, |leg| {
            leg.job(path, |disk, path| async move {
                read_bytes(
                    &*disk.open(&path, Open::Read)?,
                    0,
                    SMALL_FILE as usize,
                    false,
                )
            })
        });
        if copies
            .iter()
            .any(|copy| copy.as_ref().ok() != copies[0].as_ref().ok())
        {
            tracing::warn!(file = %path.display(), "the copies of a file in the data directory differ");
            agree = false;
        }
    }
    agree || targets.in_sync < 3
}

pub(super) fn make_equal(mirror: &Mirror) -> BoxFuture<'_, Result<(), MirrorError>> {
    Box::pin(async move {
        loop {
            let targets = mirror.in_sync();
            tracing::info!(
                copies = targets.in_sync,
                "comparing the copies of the data directory"
            );
            let Err(Failure(number, error)) = attempt(mirror, &targets).await else {
                return Ok(());
            };
            let leg = &targets.legs[number];
            if !mirror.strike(leg, &error.to_string()) {
                return Err(MirrorError::drive(&leg.drive.path)(error));
            }
            mirror.record().await?;
        }
    })
}

async fn attempt(mirror: &Mirror, targets: &Targets) -> Result<(), Failure> {
    let trees = all(mirror.call(targets, Leg::walk))?;
    let source = &trees[0];
    let dirs = drive::directories(source);
    for dir in &dirs {
        all(mirror.call(targets, |leg| {
            leg.job(dir, |disk, dir| async move { disk.create_dir_all(&dir) })
        }))?;
    }
    for (path, len) in source {
        if let Some(len) = len {
            make_file_equal(mirror, targets, &trees, path, *len).await?;
        }
    }
    sync_dirs(mirror, targets, &dirs).await?;
    let mut removed = false;
    for (number, (leg, tree)) in targets.legs.iter().zip(&trees).enumerate() {
        for extra in tree.keys().rev().filter(|path| !source.contains_key(*path)) {
            let remove = leg.job(extra, |disk, path| async move { disk.remove(&path) });
            remove
                .call(mirror.options.deadline)
                .map_err(|error| Failure(number, error))?;
            removed = true;
        }
    }
    if removed {
        sync_dirs(mirror, targets, &dirs).await?;
    }
    Ok(())
}

async fn sync_dirs(
    mirror: &Mirror,
    targets: &Targets,
    dirs: &[std::path::PathBuf],
) -> Result<(), Failure> {
    for dir in dirs {
        all(mirror.run(targets, |leg| leg.sync_dir(dir)).await)?;
    }
    Ok(())
}

/// One file on all legs.
struct Copies<'a> {
    mirror: &'a Mirror,
    targets: &'a Targets,
    files: Vec<Arc<dyn File>>,
}

impl Copies<'_> {
    async fn each<T: Send + 'static, F>(
        &self,
        work: impl Fn(usize, Arc<dyn File>) -> F,
    ) -> Vec<io::Result<T>>
    where
        F: Future<Output = io::Result<T>> + Send + 'static,
    {
        let mut jobs: Vec<Job<T>> = Vec::new();
        for (number, file) in self.files.iter().enumerate() {
            jobs.push(
                self.targets.legs[number]
                    .drive
                    .workers
                    .job(work(number, file.clone())),
            );
        }
        // A leg that needs no write finishes at once, so it says nothing about how long the others may take.
        let pacers = usize::from(jobs.len() == 1);
        workers::run(jobs, self.mirror.deadline(pacers)).await
    }
}

async fn make_file_equal(
    mirror: &Mirror,
    targets: &Targets,
    trees: &[Tree],
    path: &Path,
    len: u64,
) -> Result<(), Failure> {
    let files = all(mirror.call(targets, |leg| {
        leg.job(path, move |disk, path| async move {
            let file = drive::open_or_create(&*disk, &path)?;
            match file.len()?.cmp(&len) {
                std::cmp::Ordering::Less => file.allocate(len)?,
                std::cmp::Ordering::Equal => {}
                std::cmp::Ordering::Greater => file.set_len(len)?,
            }
            Ok(file)
        })
    }))?;
    let copies = Copies {
        mirror,
        targets,
        files,
    };
    // If a leg's directory differs from the first leg's, it may have another file under this name.
    let siblings = |tree: &Tree| -> Vec<_> {
        tree.keys()
            .filter(|other| other.parent() == path.parent())
            .cloned()
            .collect()
    };
    let is_same_file =
        |tree: &Tree| tree.get(path) == Some(&Some(len)) && siblings(tree) == siblings(&trees[0]);

    let (mut at, mut voters) = (0, None::<Vec<bool>>);
    while at < len && trees.len() > 1 {
        let next = all(copies
            .each(|_, file| async move { file.next_data(at) })
            .await)?;
        let Some(next) = next.into_iter().flatten().min() else {
            break;
        };
        at = at.max(next / PAGE as u64 * PAGE as u64);
        // The page cache may hold bytes that a failed fsync did not write.
        let mut pieces = copies
            .each(|_, file| async move { read_bytes(&*file, at, PIECE, true) })
            .await;
        let is_like_first = |piece: &io::Result<Bytes>| {
            piece.is_ok() && piece.as_ref().ok() == pieces[0].as_ref().ok()
        };
        if !pieces.iter().all(is_like_first) {
            let voters = voters.get_or_insert_with(|| trees.iter().map(is_same_file).collect());
            let votes = pieces
                .iter()
                .zip(voters.iter())
                .filter(|(_, votes)| **votes);
            let votes: Vec<&[u8]> = votes
                .filter_map(|(piece, _)| piece.as_deref().ok())
                .collect();
            let Some(merged) = rules::merge(&votes).map(Bytes::from) else {
                return all(vec![pieces.swap_remove(0)]).map(drop);
            };
            let write = |number: usize, file| {
                write_differences(
                    file,
                    at,
                    merged.clone(),
                    pieces[number].as_ref().ok().cloned(),
                )
            };
            all(copies.each(write).await)?;
        }
        at += PIECE as u64;
    }
    all(mirror
        .run(targets, |leg| {
            let number = targets
                .legs
                .iter()
                .position(|other| Arc::ptr_eq(other, leg))
                .unwrap_or(0);
            let file = copies.files[number].clone();
            leg.drive.workers.job(async move { file.sync_data().await })
        })
        .await)
    .map(drop)
}

/// Writes the range of pages in which `wanted` differs from `found`, which is `None` if it was unreadable.
async fn write_differences(
    file: Arc<dyn File>,
    at: u64,
    wanted: Bytes,
    found: Option<Bytes>,
) -> io::Result<()> {
    let page = |start: usize| start..wanted.len().min(start + PAGE);
    let differs = |start: &usize| {
        found.as_ref().and_then(|found| found.get(page(*start))) != Some(&wanted[page(*start)])
    };
    let differing: Vec<usize> = (0..wanted.len()).step_by(PAGE).filter(differs).collect();
    let (Some(first), Some(last)) = (differing.first(), differing.last()) else {
        return Ok(());
    };
    let parts = [wanted.slice(*first..page(*last).end)];
    file.write_at(&parts, at + *first as u64).await
}
