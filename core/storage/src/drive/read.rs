//! Reads, verifies and lists the fragment files of a drive.
//!
//! Always true: every block that is returned has passed verification, and a file that fails it
//! becomes suspect.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::buffers::{Buffer, BufferPool};
use minikv_base::env::disk::{File, Open};
use minikv_base::env::{clock, descriptors, task};
use minikv_base::ids::VShard;
use parking_lot::Mutex;

use super::device::{DriveReadError, DriveState};
use super::layout::{BLOCK_BYTES, BLOCKS_PER_READ, PackLayout, SlotBlocks, blocks_per_read};
use super::name::{self, FRAGMENTS};
use super::trailer::FOOTER;
use super::{Caching, Drive, DriveError, FragmentName, PackTrailer};

/// Each holds the blocks of one read.
pub static READ_BUFFERS: BufferPool =
    BufferPool::new(BLOCKS_PER_READ as usize * BLOCK_BYTES as usize, 64);

const MAX_OPEN_FILES: usize = 64;
const MAX_STALLS: u32 = 2;

/// Why a fragment file could not be read.
#[derive(Debug, thiserror::Error)]
enum FileFault {
    #[error("the file is missing")]
    Missing,
    #[error("the file is too short")]
    TooShort,
    #[error("malformed: end of a fragment")]
    NoTrailer,
    #[error("{0}")]
    Corrupt(String),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Recently read files. A read of cached pages through one of them needs no thread.
#[derive(Default)]
pub(super) struct OpenFiles(Mutex<RecentFiles>);

#[derive(Default)]
struct RecentFiles {
    /// Each file with the value of `uses` when it was last used.
    files: BTreeMap<FragmentName, (Arc<dyn File>, u64)>,
    uses: u64,
}

impl OpenFiles {
    fn get(&self, name: &FragmentName) -> Option<Arc<dyn File>> {
        let RecentFiles { files, uses } = &mut *self.0.lock();
        let (file, used) = files.get_mut(name)?;
        *uses += 1;
        *used = *uses;
        Some(file.clone())
    }

    fn insert(&self, name: FragmentName, file: Arc<dyn File>) {
        let mut recent = self.0.lock();
        let oldest = recent.files.iter().min_by_key(|(_, (_, used))| *used);
        let evicted = oldest.map(|(name, _)| *name);
        let evicted =
            evicted.filter(|_| recent.files.len() >= descriptors::share(MAX_OPEN_FILES, 128));
        let evicted = evicted.and_then(|name| recent.files.remove(&name));
        let uses = recent.uses;
        recent.files.insert(name, (file, uses));
        // Closing a file can block.
        drop(recent);
        drop(evicted);
    }

    pub(super) fn close(&self, name: &FragmentName) {
        let closed = self.0.lock().files.remove(name);
        drop(closed);
    }

    pub(super) fn clear(&self) {
        let closed = std::mem::take(&mut self.0.lock().files);
        drop(closed);
    }
}

/// Blocks of one file, and how to verify them.
#[derive(Clone, Copy)]
struct BlockRead {
    blocks: SlotBlocks,
    offset: u64,
}

impl BlockRead {
    fn new(name: &FragmentName, block_bytes: u32, offset: u64) -> BlockRead {
        let blocks = SlotBlocks {
            pack: name.pack,
            slot: name.slot,
            block_bytes,
        };
        BlockRead { blocks, offset }
    }

    fn check(&self, buffer: &[u8], read: io::Result<usize>) -> Result<(), FileFault> {
        if read? < buffer.len() {
            return Err(FileFault::TooShort);
        }
        let verified = self.blocks.verify(self.offset, buffer);
        verified.map_err(|at| FileFault::Corrupt(format!("checksum mismatch at offset {at}")))
    }
}

impl Drive {
    /// Reads whole blocks, including their checksums.
    pub async fn read_blocks(
        &self,
        name: FragmentName,
        block_bytes: u32,
        range: Range<u64>,
    ) -> Result<Buffer, DriveError> {
        self.read_blocks_with(name, block_bytes, range, Caching::Always)
            .await
    }

    /// Like `read_blocks`, but may bypass the page cache.
    pub async fn read_blocks_with(
        &self,
        name: FragmentName,
        block_bytes: u32,
        range: Range<u64>,
        caching: Caching,
    ) -> Result<Buffer, DriveError> {
        self.require_online()?;
        let len = range.end.saturating_sub(range.start);
        if !(1..=BLOCK_BYTES).contains(&block_bytes)
            || len > blocks_per_read(block_bytes) * u64::from(block_bytes)
        {
            return Err(DriveError::Unavailable(
                "invalid range of blocks".to_owned(),
            ));
        }
        let (mut buffer, read) = (
            READ_BUFFERS.take(len as usize),
            BlockRead::new(&name, block_bytes, range.start),
        );
        if let Some(queued) = self.state.appends.read(&name, &range) {
            buffer.copy_from_slice(&queued);
            let checked = read.check(&buffer, Ok(queued.len()));
            return checked
                .map(|()| buffer)
                .map_err(|what| DriveError::Damaged(what.to_string()));
        }
        let open = self.state.files.get(&name);
        let uses_cache =
            caching == Caching::Always || self.state.recent_reads.lock().admit(&name, &range);
        // Even a nonblocking read that misses the cache makes the kernel fill it.
        if uses_cache
            && let Some(cached) = open
                .as_ref()
                .and_then(|file| file.try_read_at(&mut buffer, read.offset))
            && read.check(&buffer, cached).is_ok()
        {
            self.state.health.lock().read_bytes += len;
            return Ok(buffer);
        }
        let state = self.state.clone();
        self.on_read_thread(Box::pin(async move {
            let verified = async {
                let file = match open {
                    Some(file) => file,
                    None => {
                        let file = state.open(&name)?;
                        // Readers prefetch, and a small range must not pull in its neighbors.
                        file.expect_random_reads();
                        state.files.insert(name, file.clone());
                        file
                    }
                };
                file.readable_at(read.offset, len).await;
                let result = if uses_cache {
                    file.read_at(&mut buffer, read.offset)
                } else {
                    file.read_uncached_at(&mut buffer, read.offset)
                };
                read.check(&buffer, result)
            };
            verified
                .await
                .map_err(|what| state.suspect_after(name, what))?;
            state.health.lock().read_bytes += len;
            Ok(buffer)
        }))
        .await
    }

    /// Whether a file that is appended to has an intact block at this offset. Works before the drive
    /// is attached.
    pub async fn has_block_at(&self, name: FragmentName, offset: u64) -> Result<bool, DriveError> {
        let state = self.state.clone();
        self.on_read_thread(Box::pin(async move {
            let failed = |what: FileFault| state.read_failed(name, what);
            let file = state.open(&name).map_err(failed)?;
            let mut block = vec![0; super::PAGE_BLOCK_BYTES as usize];
            file.readable().await;
            let len = file.read_at(&mut block, offset);
            let len = len.map_err(|error| failed(FileFault::Io(error)))?;
            let read = BlockRead::new(&name, super::PAGE_BLOCK_BYTES, offset);
            Ok(read.check(&block, Ok(len)).is_ok())
        }))
        .await
    }

    /// Reads the trailer as it is stored. It has passed verification.
    pub async fn read_trailer(&self, name: FragmentName) -> Result<Bytes, DriveError> {
        self.require_online()?;
        let state = self.state.clone();
        self.on_read_thread(Box::pin(async move {
            let read = state.open_with_trailer(&name).await;
            let (_, _, bytes) = read.map_err(|what| {
                if !matches!(what, FileFault::NoTrailer) {
                    return state.suspect_after(name, what);
                }
                // It may be a file that was appended to, which is no fault of the drive.
                state.suspect(name);
                state.read_failed(name, what)
            })?;
            Ok(bytes.into())
        }))
        .await
    }

    /// Reads a whole file from the device, bypassing the page cache, and returns its length. It
    /// pauses for as long as it reads, so that clients have the drive half of the time.
    ///
    /// A file that stalls the drive repeatedly is damaged. A disk can retry a bad sector for longer
    /// than the deadline, and every scrub would otherwise end there.
    pub async fn verify(&self, name: FragmentName) -> Result<u64, DriveError> {
        self.verify_file(name, None).await
    }

    /// Like `verify`. A file that was appended to has no trailer, so `committed` gives its layout.
    /// Whatever follows those blocks is ignored.
    pub async fn verify_file(
        &self,
        name: FragmentName,
        committed: Option<PackLayout>,
    ) -> Result<u64, DriveError> {
        self.require_online()?;
        let stalled = *self.state.stalled.lock();
        let stalls = stalled
            .filter(|(file, _)| *file == name)
            .map_or(0, |(_, stalls)| stalls);
        if stalls >= MAX_STALLS {
            let path = name.path(self.path());
            return Err(DriveError::Damaged(format!(
                "{}: reading it times out",
                path.display()
            )));
        }
        let verified = self.verify_blocks(name, committed).await;
        if matches!(verified, Err(DriveReadError::TimedOut(_))) {
            *self.state.stalled.lock() = Some((name, stalls + 1));
        } else if stalls > 0 {
            *self.state.stalled.lock() = None;
        }
        verified.map_err(DriveReadError::into_inner)
    }

    async fn verify_blocks(
        &self,
        name: FragmentName,
        committed: Option<PackLayout>,
    ) -> Result<u64, DriveReadError> {
        let state = self.state.clone();
        let opened = self.read_with_deadline(Box::pin(async move {
            let opened = match committed {
                Some(layout) => state.open(&name).map(|file| (file, layout, 0)),
                None => {
                    let read = state.open_with_trailer(&name).await;
                    read.map(|(file, trailer, bytes)| (file, trailer.layout, bytes.len()))
                }
            };
            opened.map_err(|what| state.count_damage(name, what))
        }));
        let (file, layout, trailer_len) = opened.await?;
        for blocks in layout.block_ranges() {
            let (state, file, began) = (self.state.clone(), file.clone(), clock::now());
            let range = layout.file_range(&blocks);
            let read = BlockRead::new(&name, layout.block_bytes(), range.start);
            self.read_with_deadline(Box::pin(async move {
                let mut buffer = READ_BUFFERS.take((range.end - range.start) as usize);
                file.readable().await;
                let result = file.read_uncached_at(&mut buffer, read.offset);
                state.health.lock().read_bytes += buffer.len() as u64;
                let checked = read.check(&buffer, result);
                checked.map_err(|what| state.count_damage(name, what))
            }))
            .await?;
            task::yield_now().await;
            clock::sleep(began.elapsed()).await;
        }
        Ok(layout.body_len() + trailer_len as u64)
    }

    /// The files of a shard, each with its length. Files with other names are ignored.
    pub async fn list(&self, vshard: VShard) -> Result<Vec<(FragmentName, u64)>, DriveError> {
        self.require_online()?;
        let state = self.state.clone();
        self.on_read_thread(Box::pin(async move {
            let entries = state.listing(state.disk.list(&name::directory(&state.path, vshard)))?;
            let files = entries.into_iter().filter_map(|entry| {
                let name = FragmentName::parse(vshard, entry.path.file_name()?.to_str()?)?;
                Some((name, entry.len))
            });
            Ok(files.collect())
        }))
        .await
    }

    /// For each shard, the file that was placed last. Works before the drive is attached, and reads
    /// only directories.
    pub async fn newest_files(&self) -> Result<Vec<FragmentName>, DriveError> {
        self.newest_where(|_, _| true).await
    }

    /// The same among the files that were there at `track_inherited(true)`. Empty unless they are tracked.
    pub async fn newest_inherited_files(&self) -> Result<Vec<FragmentName>, DriveError> {
        if self.state.uploads.written.lock().is_none() {
            return Ok(Vec::new());
        }
        self.newest_where(|state, name| {
            let written = state.uploads.written.lock();
            written.as_ref().is_some_and(|names| !names.contains(name))
        })
        .await
    }

    /// Starts or stops telling the present files from those that are written later. Does no I/O.
    pub fn track_inherited(&self, is_on: bool) {
        *self.state.uploads.written.lock() = is_on.then(Default::default);
    }

    async fn newest_where(
        &self,
        counts: fn(&DriveState, &FragmentName) -> bool,
    ) -> Result<Vec<FragmentName>, DriveError> {
        let state = self.state.clone();
        let shards = self.on_read_thread(Box::pin(async move {
            let names = names_in(&state, &state.path.join(FRAGMENTS))?;
            let shards = names
                .iter()
                .filter_map(|name| u8::from_str_radix(name, 16).ok());
            Ok(shards.map(VShard).collect::<Vec<_>>())
        }));
        let mut newest = Vec::new();
        for vshard in shards.await? {
            let state = self.state.clone();
            let last = self.on_read_thread(Box::pin(async move {
                let names = names_in(&state, &name::directory(&state.path, vshard))?;
                let names = names
                    .iter()
                    .filter_map(|name| FragmentName::parse(vshard, name));
                let names = names.filter(|name| counts(&state, name));
                Ok(names.max_by_key(|name| (name.incarnation, name.index)))
            }));
            newest.extend(last.await?);
        }
        Ok(newest)
    }

    /// Closes the files that were kept open for reading.
    #[cfg(test)]
    pub(crate) async fn close_files(&self) -> Result<(), DriveError> {
        if self.state.files.0.lock().files.is_empty() {
            return Ok(());
        }
        let state = self.state.clone();
        self.on_read_thread(Box::pin(async move {
            state.files.clear();
            Ok(())
        }))
        .await
    }
}

fn names_in(state: &DriveState, dir: &std::path::Path) -> Result<Vec<String>, DriveError> {
    match state.disk.names(dir) {
        Ok(names) => Ok(names
            .into_iter()
            .filter_map(|name| name.into_string().ok())
            .collect()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(DriveError::Unavailable(format!(
            "it cannot be listed: {error}"
        ))),
    }
}

impl DriveState {
    fn open(&self, name: &FragmentName) -> Result<Arc<dyn File>, FileFault> {
        let opened = self.disk.open(&name.path(&self.path), Open::Read);
        opened.map_err(|error| match error.kind() {
            ErrorKind::NotFound => FileFault::Missing,
            _ => FileFault::Io(error),
        })
    }

    async fn open_with_trailer(
        &self,
        name: &FragmentName,
    ) -> Result<(Arc<dyn File>, PackTrailer, Vec<u8>), FileFault> {
        let file = self.open(name)?;
        file.readable().await;
        let len = file.len()?;
        let read_end = |buffer: &mut [u8]| {
            let at = len
                .checked_sub(buffer.len() as u64)
                .ok_or(FileFault::TooShort)?;
            file.read_uncached_at(buffer, at).map_err(FileFault::Io)
        };
        let mut footer = [0; FOOTER];
        read_end(&mut footer)?;
        let mut bytes =
            vec![0; PackTrailer::len_from_footer(&footer).map_err(|_| FileFault::NoTrailer)?];
        read_end(&mut bytes)?;
        let trailer =
            PackTrailer::decode(&bytes).map_err(|what| FileFault::Corrupt(what.to_string()))?;
        if trailer.pack != name.pack || trailer.layout.body_len() + bytes.len() as u64 != len {
            return Err(FileFault::Corrupt(
                "the trailer belongs to another file".to_owned(),
            ));
        }
        Ok((file, trailer, bytes))
    }

    /// An empty listing is believed only if the drive is still there.
    fn listing<T>(&self, listed: io::Result<Vec<T>>) -> Result<Vec<T>, DriveError> {
        self.require_label()?;
        match listed {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                self.health.lock().errors += 1;
                Err(DriveError::Unavailable(format!(
                    "it cannot be listed: {error}"
                )))
            }
            listed => Ok(listed.unwrap_or_default()),
        }
    }

    fn count_damage(&self, name: FragmentName, what: FileFault) -> DriveError {
        // A reader with an outdated row may ask for a file that has moved.
        self.health.lock().errors += u64::from(!matches!(what, FileFault::Missing));
        self.read_failed(name, what)
    }

    fn suspect_after(&self, name: FragmentName, what: FileFault) -> DriveError {
        let error = self.count_damage(name, what);
        if matches!(error, DriveError::Damaged(_)) {
            self.suspect_unreadable(name);
        }
        error
    }
}
