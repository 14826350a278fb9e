//! An open file of a mirror. Changes go to all legs in parallel, and reads to the first leg that works, starting
//! with the one that the file prefers.
//!
//! Always true:
//! * writes to one file happen one at a time, so all legs see them in the same order;
//! * after a write or an allocation that did not fit on some leg, all legs have the same bytes;
//! * a damaged range is served from memory until it is repaired, and a repair never overwrites a later write.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use minikv_base::env::disk::File;
use minikv_base::env::memory;
use rustix::io::Errno;

use super::drive::Leg;
use super::inode::{Inode, Patch};
use super::label::MirrorDriveId;
use super::legs::{Mirror, Targets};
use super::rules::{Effect, Outcome, PAGE};
use super::workers::{self, Job};

/// The maximum total size of the repairs that are waiting. Further damage is found again by a later read.
const MAX_PATCH_BYTES: usize = 64 << 20;
/// The same for their number in one file, because each read looks at all of them.
const MAX_PATCHES: usize = 4096;

pub(super) struct MirroredFile {
    mirror: Arc<Mirror>,
    pub inode: Arc<Inode>,
    /// The key of this file's descriptor in each leg.
    pub handle: u64,
    pub is_writable: bool,
}

impl Drop for MirroredFile {
    fn drop(&mut self) {
        self.mirror.state.lock().handles.remove(&self.handle);
        let close = |leg: &Arc<Leg>| {
            let file = leg.files.lock().remove(&self.handle);
            // Closing a removed file frees its blocks, which waits for the device.
            let file = file.filter(|_| self.inode.is_unlinked())?;
            Some(leg.drive.workers.job(async move {
                drop(file);
                Ok(())
            }))
        };
        let jobs = self
            .mirror
            .targets()
            .legs
            .iter()
            .filter_map(close)
            .collect();
        // A drive that misses the deadline fails its next operation, and is struck out then.
        workers::call(jobs, self.mirror.deadline(0));
    }
}

/// Reads up to `len` bytes.
pub(super) fn read_bytes(
    file: &dyn File,
    at: u64,
    len: usize,
    uncached: bool,
) -> io::Result<Bytes> {
    let mut bytes = vec![0; len];
    let read = if uncached {
        file.read_uncached_at(&mut bytes, at)?
    } else {
        file.read_at(&mut bytes, at)?
    };
    bytes.truncate(read);
    Ok(bytes.into())
}

impl MirroredFile {
    pub(super) fn register(
        mirror: &Arc<Mirror>,
        inode: Arc<Inode>,
        is_writable: bool,
    ) -> Arc<MirroredFile> {
        let mut state = mirror.state.lock();
        state.last_handle += 1;
        let handle = state.last_handle;
        let file = Arc::new(MirroredFile {
            mirror: mirror.clone(),
            inode,
            handle,
            is_writable,
        });
        state.handles.insert(handle, Arc::downgrade(&file));
        file
    }

    /// The legs that have this file. One that was added after the file was removed does not.
    fn among(&self, all: Targets) -> Targets {
        let has_file = |leg: &&Arc<Leg>| leg.file(self.handle).is_some();
        Targets {
            in_sync: all.legs[..all.in_sync].iter().filter(has_file).count(),
            legs: all.legs.iter().filter(has_file).cloned().collect(),
        }
    }

    fn readers(&self) -> Targets {
        self.among(self.mirror.in_sync())
    }

    /// Which of `count` legs is read first.
    fn first_leg(&self, count: usize) -> usize {
        self.inode.preferred_leg.checked_rem(count).unwrap_or(0)
    }

    fn writers(&self) -> io::Result<Targets> {
        self.mirror.check_writable()?;
        Ok(self.among(self.mirror.targets()))
    }

    /// A job that gets this file's descriptor on `leg`.
    pub(super) fn job<T, F>(
        &self,
        leg: &Leg,
        work: impl FnOnce(Arc<dyn File>) -> F + Send + 'static,
    ) -> Job<T>
    where
        F: Future<Output = io::Result<T>> + Send,
    {
        let file = leg.file(self.handle);
        leg.drive.workers.job(async move {
            let file = file.ok_or(Errno::STALE)?;
            work(file).await
        })
    }

    /// Writes or fsyncs on each leg. That can take long for an SSTable, but no request waits for it.
    fn run<J: Fn(&Arc<Leg>) -> Job<()>>(
        &self,
        targets: &Targets,
        job: J,
    ) -> impl Future<Output = Vec<io::Result<()>>> + use<J> {
        let deadline = if self.inode.is_sstable {
            self.mirror.deadline(targets.in_sync)
        } else {
            self.mirror.urgent(targets.in_sync)
        };
        workers::run(targets.legs.iter().map(job).collect(), deadline)
    }

    /// The result of the first leg on which `query` succeeds, and the drives on which it failed before.
    fn first<T: Send + 'static>(
        &self,
        query: impl Fn(&dyn File) -> io::Result<T> + Copy + Send + 'static,
    ) -> io::Result<(T, Vec<MirrorDriveId>)> {
        let mut legs = self.readers().legs;
        let first = self.first_leg(legs.len());
        legs.rotate_left(first);
        let mut error = io::Error::other("the mirror is closed, or no leg has this file any more");
        let mut failed = Vec::new();
        for (number, leg) in legs.iter().enumerate() {
            let job = self.job(leg, move |file| async move { query(&*file) });
            // The last leg has no deadline, because there is no alternative.
            let deadline = self.mirror.deadline(usize::from(number + 1 == legs.len()));
            error = match workers::call(vec![job], deadline).swap_remove(0) {
                Ok(value) => return Ok((value, failed)),
                Err(error) => error,
            };
            if error.kind() == io::ErrorKind::TimedOut {
                self.mirror.strike(leg, &error.to_string());
            } else {
                failed.push(leg.drive.id);
            }
        }
        Err(error)
    }

    /// A leg with an unreadable sector stays in sync, because it may have the only good copy of another range.
    fn read(&self, at: u64, len: usize, uncached: bool) -> io::Result<Vec<u8>> {
        let ended = self.inode.ended();
        let (bytes, drives) = self.first(move |file| read_bytes(file, at, len, uncached))?;
        let mut bytes = Vec::from(bytes);
        self.inode.apply_patches(&mut bytes, at);
        if !drives.is_empty() {
            self.queue_repair(
                Patch {
                    at,
                    bytes: Bytes::copy_from_slice(&bytes),
                    drives,
                },
                ended,
            );
        }
        Ok(bytes)
    }

    /// The next piece with data at or after `at`, and its offset. Takes it from `source` if that leg is in sync and works.
    pub(super) fn next_piece(
        &self,
        source: Option<MirrorDriveId>,
        at: u64,
        len: usize,
    ) -> io::Result<Option<(u64, Vec<u8>)>> {
        let read = move |file: &dyn File| -> io::Result<_> {
            let Some(next) = file.next_data(at)? else {
                return Ok(None);
            };
            let at = at.max(next / PAGE as u64 * PAGE as u64);
            Ok(Some((at, Vec::from(read_bytes(file, at, len, true)?))))
        };
        let legs = self.readers().legs;
        let source = legs.iter().find(|leg| Some(leg.drive.id) == source);
        let job = source.map(|leg| self.job(leg, move |file| async move { read(&*file) }));
        let Some(Ok(mut piece)) = job.map(|job| job.call(self.mirror.options.deadline)) else {
            return read(self);
        };
        if let Some((at, bytes)) = &mut piece {
            self.inode.apply_patches(bytes, *at);
        }
        Ok(piece)
    }

    fn read_into(&self, buf: &mut [u8], at: u64, uncached: bool) -> io::Result<usize> {
        let bytes = self.read(at, buf.len(), uncached)?;
        buf[..bytes.len()].copy_from_slice(&bytes);
        Ok(bytes.len())
    }

    /// `ended` is the number of changes that had ended before the bytes were read.
    fn queue_repair(&self, patch: Patch, ended: u64) {
        let mut mirror = self.mirror.state.lock();
        let waiting: usize = mirror.damaged.iter().map(|inode| inode.patch_bytes()).sum();
        let mut state = self.inode.state.lock();
        let is_current = state.begun == ended && !state.patches.contains(&patch);
        let fits = waiting + patch.bytes.len() <= memory::scaled(MAX_PATCH_BYTES)
            && state.patches.len() < MAX_PATCHES;
        if !is_current || patch.bytes.is_empty() || !fits {
            return;
        }
        let file = state.path.as_deref().unwrap_or(Path::new("")).display();
        let drives = patch
            .drives
            .iter()
            .filter_map(|id| mirror.layout.member(*id));
        for drive in drives.map(|member| member.path.display()) {
            tracing::warn!(%drive, %file, offset = patch.at, "a copy of the data directory is damaged; using another");
        }
        state.patches.push(patch);
        if !mirror
            .damaged
            .iter()
            .any(|inode| Arc::ptr_eq(inode, &self.inode))
        {
            mirror.damaged.push(self.inode.clone());
        }
    }

    /// Rewrites the damaged ranges of this file.
    pub(super) async fn repair(&self) {
        let _writing = self.inode.writing.lock().await;
        loop {
            let truncations = self.inode.truncations();
            let Some(patch) = self.inode.state.lock().patches.first().cloned() else {
                return;
            };
            let mut legs = self.readers().legs;
            legs.retain(|leg| patch.drives.contains(&leg.drive.id));
            let damaged = Targets { legs, in_sync: 0 };
            let results = self.mirror.run(&damaged, |leg| {
                let (parts, at) = ([patch.bytes.clone()], patch.at);
                self.job(leg, move |file| async move {
                    file.write_at(&parts, at).await?;
                    file.sync_data().await
                })
            });
            for (leg, result) in damaged.legs.iter().zip(results.await) {
                match result {
                    Ok(()) if truncations == self.inode.truncations() => {
                        self.mirror.state.lock().repaired += 1
                    }
                    Ok(()) => drop(
                        self.mirror
                            .strike(leg, "a file was truncated during its repair"),
                    ),
                    Err(error) => drop(self.mirror.strike(leg, &error.to_string())),
                }
            }
            self.inode
                .state
                .lock()
                .patches
                .retain(|other| *other != patch);
        }
    }

    /// After running out of space: truncates the file to its shortest length on any leg.
    fn level_lengths(&self) -> io::Result<()> {
        let targets = self.readers();
        let lengths = self.mirror.call(&targets, |leg| {
            self.job(leg, |file| async move { file.len() })
        });
        let lengths = self
            .mirror
            .conclude(&targets, lengths, Effect::Irreversible)?;
        let shortest = lengths.into_iter().min().unwrap_or(0);
        let results = self.mirror.call(&targets, |leg| {
            self.job(leg, move |file| async move {
                if file.len()? > shortest {
                    file.set_len(shortest)
                } else {
                    Ok(())
                }
            })
        });
        self.mirror
            .conclude(&targets, results, Effect::Irreversible)
            .map(drop)
    }

    /// After a write that ran out of space on `full`: gives all legs the bytes that this leg has in the range.
    async fn level_bytes(&self, full: &Leg, at: u64, len: usize) -> io::Result<()> {
        self.level_lengths()?;
        let read = self.job(full, move |file| async move {
            read_bytes(&*file, at, len, false)
        });
        let model = read.call(self.mirror.options.deadline)?;
        let targets = self.readers();
        let results = self.mirror.run(&targets, |leg| {
            let parts = [model.clone()];
            self.job(leg, move |file| async move {
                if read_bytes(&*file, at, len, false)? == parts[0] {
                    return Ok(());
                }
                file.write_at(&parts, at).await
            })
        });
        let results = results.await;
        self.mirror
            .conclude(&targets, results, Effect::Irreversible)
            .map(drop)
    }

    /// Stops the mirror if the legs could not be made equal again.
    fn stop_unless(&self, leveled: io::Result<()>) {
        if let Err(error) = leveled {
            let why = format!(
                "the copies of the data directory differ after a drive filled up ({error}); restart the server"
            );
            self.mirror.state.lock().stopped.get_or_insert(why);
        }
    }

    async fn write(&self, parts: &[Bytes], at: u64) -> io::Result<()> {
        let _writing = self.inode.writing.lock().await;
        let targets = self.writers()?;
        let len: usize = parts.iter().map(Bytes::len).sum();
        let _change = self.inode.begin_change(at..at + len as u64);
        let parts: Arc<[Bytes]> = parts.into();
        let results = self.run(&targets, |leg| {
            let parts = parts.clone();
            self.job(
                leg,
                move |file| async move { file.write_at(&parts, at).await },
            )
        });
        let results = results.await;
        let full = results
            .iter()
            .position(|result| Outcome::of(result) == Outcome::Exhausted);
        let concluded = self.mirror.conclude(&targets, results, Effect::Reversible);
        if let (Outcome::Exhausted, Some(full)) = (Outcome::of(&concluded), full) {
            self.stop_unless(self.level_bytes(&targets.legs[full], at, len).await);
        }
        concluded.map(drop)
    }

    pub(super) async fn sync(&self) -> io::Result<()> {
        let ended = self.inode.ended();
        let targets = self.among(self.mirror.targets());
        let results = self.run(&targets, |leg| {
            let (inode, checked) = (self.inode.clone(), leg.clone());
            self.job(leg, move |file| async move {
                file.sync_data().await?;
                // An fsync also succeeds on a file that another program has removed.
                checked.check()?;
                if file.is_deleted() && !inode.is_unlinked() {
                    return Err(io::Error::new(
                        io::ErrorKind::NotFound,
                        "an open file was removed",
                    ));
                }
                Ok(())
            })
        });
        let results = results.await;
        match self
            .mirror
            .conclude(&targets, results, Effect::Irreversible)
        {
            Ok(_) => {}
            // It is gone from all legs. As on a plain disk, the caller finds out with `is_deleted`.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                self.mirror.state.lock().may_differ = true;
                return Err(error);
            }
        }
        {
            let mut state = self.inode.state.lock();
            state.synced = state.synced.max(ended);
        }
        self.mirror.acknowledge().await
    }

    /// Passes a hint to the in-sync legs. A joining leg must not get `expect_appends`, because it would keep rewriting
    /// the last block with what it held before the copy.
    fn hint(&self, hint: fn(&dyn File)) {
        self.mirror.call(&self.readers(), |leg| {
            self.job(leg, move |file| async move {
                hint(&*file);
                Ok(())
            })
        });
    }
}

impl File for MirroredFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        match self.try_read_at(buf, at) {
            Some(Ok(read)) => Ok(read),
            _ => self.read_into(buf, at, false),
        }
    }

    fn try_read_at(&self, buf: &mut [u8], at: u64) -> Option<io::Result<usize>> {
        let file = {
            let state = self.mirror.state.lock();
            let first = self.first_leg(state.legs.len());
            state.legs.get(first)?.file(self.handle)?
        };
        // After an error, `read_at` tries the other legs.
        let read = file.try_read_at(buf, at)?.ok()?;
        // `read_at` returns this count, and may be short only at the end of the file.
        if read < buf.len() && at + (read as u64) < file.len().ok()? {
            return None;
        }
        self.inode.apply_patches(&mut buf[..read], at);
        Some(Ok(read))
    }

    fn read_uncached_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.read_into(buf, at, true)
    }

    fn is_mirrored(&self) -> bool {
        true
    }

    fn read_intact(&self, at: u64, len: usize, is_intact: &dyn Fn(&[u8]) -> bool) -> Option<Bytes> {
        minikv_base::planted!("mirror-damage-not-retried" => return None);
        let ended = self.inode.ended();
        let targets = self.readers();
        let copies = self.mirror.call_patiently(&targets, |leg| {
            self.job(
                leg,
                move |file| async move { read_bytes(&*file, at, len, true) },
            )
        });
        let bytes = copies
            .iter()
            .flatten()
            .find(|bytes| bytes.len() == len && is_intact(bytes))?;
        let differing = targets
            .legs
            .iter()
            .zip(&copies)
            .filter(|(_, copy)| copy.as_ref().ok() != Some(bytes));
        let drives: Vec<_> = differing.map(|(leg, _)| leg.drive.id).collect();
        if !drives.is_empty() {
            self.queue_repair(
                Patch {
                    at,
                    bytes: bytes.clone(),
                    drives,
                },
                ended,
            );
        }
        Some(bytes.clone())
    }

    fn write_at<'a>(&'a self, parts: &'a [Bytes], at: u64) -> BoxFuture<'a, io::Result<()>> {
        self.write(parts, at).boxed()
    }

    fn sync_data<'a>(&'a self) -> BoxFuture<'a, io::Result<()>> {
        async move {
            self.mirror.check_writable()?;
            self.sync().await
        }
        .boxed()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        let _resizing = self.inode.resizing.lock();
        let targets = self.writers()?;
        let _change = self.inode.begin_change(0..0);
        let results = self.mirror.call(&targets, |leg| {
            self.job(leg, move |file| async move { file.allocate(len) })
        });
        let concluded = self.mirror.conclude(&targets, results, Effect::Reversible);
        if Outcome::of(&concluded) == Outcome::Exhausted {
            self.stop_unless(self.level_lengths());
        }
        concluded.map(drop)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let _resizing = self.inode.resizing.lock();
        let targets = self.writers()?;
        let _change = self.inode.begin_change(len..u64::MAX);
        // Counted before and after, so that a copy or repair notices any overlap with this call.
        self.inode.state.lock().truncations += 1;
        let results = self.mirror.call(&targets, |leg| {
            self.job(leg, move |file| async move { file.set_len(len) })
        });
        self.inode.state.lock().truncations += 1;
        self.mirror
            .conclude(&targets, results, Effect::Irreversible)
            .map(drop)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.first(|file| file.len())?.0)
    }

    fn expect_random_reads(&self) {
        self.hint(|file| file.expect_random_reads());
    }

    fn expect_appends(&self) {
        self.hint(|file| file.expect_appends());
    }

    fn end_appends(&self) {
        self.hint(|file| file.end_appends());
    }

    fn is_deleted(&self) -> bool {
        let legs = self.readers().legs;
        legs.iter()
            .filter_map(|leg| leg.file(self.handle))
            .all(|file| file.is_deleted())
    }

    fn next_data(&self, at: u64) -> io::Result<Option<u64>> {
        Ok(self.first(move |file| file.next_data(at))?.0)
    }
}
