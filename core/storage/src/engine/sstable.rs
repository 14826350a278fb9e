//! An SSTable: an immutable file of sorted rows, searched in place.
//!
//! A lookup reads the root (in memory), a filter, an index block and a data block. Blocks are
//! verified and then cached. With a mirror copy, a block that is damaged in one file is read from
//! the other, and the damaged file is recorded for repair. An SSTable that is entirely unreadable
//! stays in the store, and reads within its key range fail.
//!
//! Always true:
//! * a row is returned only from a block whose checksum, SSTable ID and offset are correct;
//! * a key is reported as absent only after the blocks that would hold it have been read.
//!
//! Elsewhere: writing (`sstable_writer`), the list of SSTables (`manifest`), repair from the mirror
//! copy (`repair`).

use std::path::Path;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use minikv_base::env::disk::{Disk, File, Open, read_in_task};
use parking_lot::RwLock;

use super::EngineError;
use super::block::{BadBlock, BlockKind, HEADER, SstableId, peek, u32_at, u64_at, unseal};
use super::block_cache::{BlockCache, CachedBlock, FileId};
use super::damage::{DamageList, damaged};
use super::filter::{self, KeyHash};
use super::row_block::{RowBlock, take_varint};
use super::sstable_index::{IndexPartition, Root};

/// The format this version writes, and the newest it reads.
pub const FORMAT: u32 = 1;
/// Length of a footer's body. The last bytes are zero, reserved for later versions.
pub(crate) const FOOTER_BODY: usize = 88;
pub(crate) const FOOTER_LEN: usize = HEADER + FOOTER_BODY;
/// The maximum block length. A header that claims a greater length is damaged.
const MAX_BLOCK_LEN: usize = 1 << 30;

/// A way to read a file: through the page cache, or from the device.
type ReadAt = fn(&dyn File, &mut [u8], u64) -> std::io::Result<usize>;
const CACHED: ReadAt = read_in_task;
const UNCACHED: ReadAt = |file, buf, at| file.read_uncached_at(buf, at);

/// An SSTable as the manifest describes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SstableMeta {
    pub id: SstableId,
    /// Length of the file.
    pub len: u64,
    /// CRC-64/NVME of the whole file.
    pub crc64: u64,
    /// The number of rows, excluding tombstones.
    pub rows: u64,
    pub tombstones: u64,
    /// The smallest key.
    pub min: Bytes,
    /// The largest key.
    pub max: Bytes,
}

impl SstableMeta {
    /// The name of the file or of its mirror copy.
    pub fn file_name(&self, twin: bool) -> String {
        format!("{}.run{}", self.id, if twin { ".twin" } else { "" })
    }
}

/// An open SSTable.
pub struct Sstable {
    meta: SstableMeta,
    /// The file and its mirror copy, if the store keeps them. `None` if a copy could not be opened.
    copies: RwLock<Vec<Option<Arc<dyn File>>>>,
    /// `Err` if the SSTable is entirely unreadable.
    root: Result<Root, BadBlock>,
    pub(super) cache: Arc<BlockCache>,
    pub(super) file: FileId,
    damage_list: Arc<DamageList>,
}

impl Drop for Sstable {
    fn drop(&mut self) {
        self.cache.forget(self.file);
        if let Ok(root) = &self.root {
            self.cache
                .unpin(root.parts.iter().map(IndexPartition::held).sum());
        }
    }
}

impl Sstable {
    /// Opens an SSTable and its mirror copy. Never fails: a damaged or missing file is recorded,
    /// and reads that need it get the error.
    pub fn open(
        disk: &dyn Disk,
        dir: &Path,
        meta: SstableMeta,
        twins: bool,
        cache: Arc<BlockCache>,
        damage_list: Arc<DamageList>,
    ) -> Sstable {
        let mut faults = Vec::new();
        let copies: Vec<_> = (0..=usize::from(twins))
            .map(|copy| {
                let name = meta.file_name(copy == 1);
                let opened = disk
                    .open(&dir.join(&name), Open::Read)
                    .and_then(|file| Ok((file.len()?, file)));
                match opened {
                    Ok((len, file)) => {
                        if len != meta.len {
                            faults.push((
                                name,
                                format!("length mismatch: expected {}, found {len}", meta.len),
                            ));
                        }
                        Some(file)
                    }
                    Err(cause) => {
                        faults.push((name, format!("cannot be opened: {cause}")));
                        None
                    }
                }
            })
            .collect();
        let file = cache.new_file();
        let mut sstable = Sstable {
            meta,
            copies: RwLock::new(copies),
            root: Ok(Root::default()),
            cache,
            file,
            damage_list,
        };
        sstable.root = sstable
            .read_root()
            .map_err(|error| BadBlock(error.to_string()));
        if let Err(bad) = &sstable.root {
            faults.push((sstable.meta.file_name(false), bad.0.clone()));
        }
        for (name, what) in faults {
            sstable.damage_list.note(
                &name,
                &what,
                sstable.root.is_ok() && sstable.copies.read().len() > 1,
            );
        }
        sstable
    }

    fn read_root(&self) -> Result<Root, EngineError> {
        let at = self.meta.len.checked_sub(FOOTER_LEN as u64);
        let at = at.ok_or_else(|| self.damage("too short for a footer"))?;
        let footer = self.read_block(BlockKind::Footer, at, FOOTER_LEN)?;
        if u32_at(&footer, 0) != FORMAT {
            return Err(self.damage(&format!(
                "it has format {}, but this version reads format {FORMAT}",
                u32_at(&footer, 0)
            )));
        }
        if (u64_at(&footer, 16), u64_at(&footer, 24)) != (self.meta.rows, self.meta.tombstones) {
            return Err(self.damage("footer and manifest disagree"));
        }
        let root = self.read_block(
            BlockKind::Root,
            u64_at(&footer, 8),
            u32_at(&footer, 4) as usize,
        )?;
        Root::parse(root).map_err(|bad| self.damage(&bad.0))
    }

    fn damage(&self, what: &str) -> EngineError {
        damaged(self.meta.file_name(false), what)
    }

    pub(super) fn bad(&self, bad: BadBlock) -> EngineError {
        self.damage(&bad.0)
    }

    pub(super) fn root(&self) -> Result<&Root, EngineError> {
        self.root.as_ref().map_err(|bad| self.damage(&bad.0))
    }

    pub fn meta(&self) -> &SstableMeta {
        &self.meta
    }

    /// The reason, if the SSTable is entirely unreadable.
    pub fn broken(&self) -> Option<&str> {
        self.root.as_ref().err().map(|bad| bad.0.as_str())
    }

    /// Replaces a damaged copy with its repaired file.
    pub(super) fn replace_copy(&self, copy: usize, file: Arc<dyn File>) {
        if let Some(slot) = self.copies.write().get_mut(copy) {
            *slot = Some(file);
        }
    }

    fn read_copy(&self, copy: usize, at: u64, len: usize, read: ReadAt) -> Result<Bytes, BadBlock> {
        let file = self.copies.read().get(copy).cloned().flatten();
        let file = file.ok_or_else(|| BadBlock("file is missing".to_owned()))?;
        if at.saturating_add(len as u64) > self.meta.len {
            return Err(BadBlock(format!(
                "block at {at}: its {len} bytes extend past the end of the file"
            )));
        }
        let mut block = vec![0; len];
        match read(&*file, &mut block, at) {
            Ok(read) if read == len => Ok(Bytes::from(block)),
            Ok(read) => {
                let end = at + read as u64;
                Err(BadBlock(format!(
                    "truncated at {end} of {} bytes",
                    self.meta.len
                )))
            }
            Err(cause) => Err(BadBlock(format!("block at {at} cannot be read: {cause}"))),
        }
    }

    /// The verified body of a block, from the first copy in which it is intact.
    fn read_block(&self, kind: BlockKind, at: u64, len: usize) -> Result<Bytes, EngineError> {
        self.first_good(|copy| {
            let block = self.read_copy(copy, at, len, CACHED)?;
            unseal(kind, self.meta.id, at, &block).or_else(|bad| {
                let block = self.intact_block(copy, kind, at, len).ok_or(bad)?;
                unseal(kind, self.meta.id, at, &block)
            })
        })
    }

    /// On a mirrored disk: the block from any leg that has it intact. Checks every leg, and has the others repaired.
    fn intact_block(&self, copy: usize, kind: BlockKind, at: u64, len: usize) -> Option<Bytes> {
        let file = self.copies.read().get(copy).cloned().flatten()?;
        let is_intact =
            |block: &[u8]| unseal(kind, self.meta.id, at, &Bytes::copy_from_slice(block)).is_ok();
        file.read_intact(at, len, &is_intact)
    }

    fn first_good<T>(
        &self,
        mut read: impl FnMut(usize) -> Result<T, BadBlock>,
    ) -> Result<T, EngineError> {
        let copies = self.copies.read().len();
        let mut faults: Vec<(usize, BadBlock)> = Vec::new();
        for copy in 0..copies {
            // Read twice before declaring damage, because read errors can be transient.
            match read(copy).or_else(|_| read(copy)) {
                Ok(found) => {
                    for (copy, bad) in faults {
                        self.damage_list
                            .note(&self.meta.file_name(copy == 1), &bad.0, true);
                    }
                    return Ok(found);
                }
                Err(bad) => faults.push((copy, bad)),
            }
        }
        let first = faults
            .first()
            .map_or_else(String::new, |(_, bad)| bad.0.clone());
        for (copy, bad) in faults {
            self.damage_list
                .note(&self.meta.file_name(copy == 1), &bad.0, false);
        }
        Err(self.damage(&first))
    }

    fn read_whole_block(&self, copy: usize, at: u64, read: ReadAt) -> Result<Bytes, BadBlock> {
        let bad = |what: &str| BadBlock(format!("block at {at}: {what}"));
        let header = self.read_copy(copy, at, HEADER, read)?;
        let (kind, len) = peek(&header).ok_or_else(|| bad("no header"))?;
        if len > MAX_BLOCK_LEN || at + len as u64 > self.meta.len {
            return Err(bad(&format!(
                "its {len} bytes extend past the end of the file"
            )));
        }
        if let Some(block) = self.intact_block(copy, kind, at, len) {
            return Ok(block);
        }
        let block = self.read_copy(copy, at, len, read)?;
        unseal(kind, self.meta.id, at, &block)?;
        Ok(block)
    }

    /// The complete, verified block at `at`, including its header, for copying or sending an
    /// SSTable.
    pub(crate) fn raw_block(&self, at: u64) -> Result<Bytes, EngineError> {
        self.first_good(|copy| self.read_whole_block(copy, at, CACHED))
    }

    /// Verifies the block at `at` in every copy and records damage. Returns the offset of the next
    /// block.
    pub(crate) fn scrub_block(&self, at: u64) -> Result<u64, EngineError> {
        let copies = self.copies.read().len();
        let read: Vec<_> = (0..copies)
            .map(|copy| {
                let read = || self.read_whole_block(copy, at, UNCACHED);
                read().or_else(|_| read())
            })
            .collect();
        let good = read.iter().find_map(|block| block.as_ref().ok());
        for (copy, block) in read.iter().enumerate() {
            if let Err(bad) = block {
                self.damage_list
                    .note(&self.meta.file_name(copy == 1), &bad.0, good.is_some());
            }
        }
        good.map(|block| at + block.len() as u64)
            .ok_or_else(|| self.damage(&format!("block at {at} is corrupt")))
    }

    fn cached(
        &self,
        kind: BlockKind,
        at: u64,
        len: usize,
        keep: bool,
    ) -> Result<CachedBlock, EngineError> {
        if let Some(found) = self.cache.get(self.file, at) {
            return Ok(found);
        }
        if len > MAX_BLOCK_LEN {
            return Err(self.damage(&format!("invalid block length {len}")));
        }
        let body = self.read_block(kind, at, len)?;
        let block = match kind {
            BlockKind::Filter => CachedBlock::Filter(body),
            _ => CachedBlock::Rows(RowBlock::parse(body).map_err(|bad| self.bad(bad))?),
        };
        if keep {
            self.cache.put(self.file, at, block.clone());
        }
        Ok(block)
    }

    pub(super) fn rows(
        &self,
        kind: BlockKind,
        at: u64,
        len: usize,
        keep: bool,
    ) -> Result<RowBlock, EngineError> {
        match self.cached(kind, at, len, keep)? {
            CachedBlock::Rows(rows) => Ok(rows),
            CachedBlock::Filter(_) => Err(self.damage(&format!("unexpected filter block at {at}"))),
        }
    }

    fn may_hold(&self, part: &IndexPartition, hash: KeyHash) -> Result<bool, EngineError> {
        if let Some(held) = part.held_filter.get() {
            return Ok(filter::may_hold(held, hash));
        }
        let block = self.cached(BlockKind::Filter, part.filter.0, part.filter.1, false)?;
        let CachedBlock::Filter(body) = &block else {
            return Ok(true);
        };
        if !self.hold(&part.held_filter, body, body.len()) {
            self.cache.put(self.file, part.filter.0, block.clone());
        }
        Ok(filter::may_hold(body, hash))
    }

    /// Reads an index block. With `keep`, it stays in memory, either pinned by the SSTable or in
    /// the cache.
    pub(super) fn index(&self, part: &IndexPartition, keep: bool) -> Result<RowBlock, EngineError> {
        if let Some(held) = part.held_index.get() {
            return Ok(held.clone());
        }
        let rows = self.rows(BlockKind::Index, part.index.0, part.index.1, false)?;
        if keep && !self.hold(&part.held_index, &rows, rows.bytes()) {
            let block = CachedBlock::Rows(rows.clone());
            self.cache.put(self.file, part.index.0, block);
        }
        Ok(rows)
    }

    /// Pins a block for as long as the SSTable is open, if capacity allows. Returns whether it is
    /// pinned.
    fn hold<T: Clone>(&self, slot: &OnceLock<T>, block: &T, bytes: usize) -> bool {
        if !self.cache.pin(bytes) {
            return false;
        }
        // Another reader was faster. Keep its block and count it only once.
        if slot.set(block.clone()).is_err() {
            self.cache.unpin(bytes);
        }
        true
    }

    pub(super) fn block_location(
        &self,
        block_location: &[u8],
    ) -> Result<(u64, usize), EngineError> {
        let mut at = 0;
        match (
            take_varint(block_location, &mut at),
            take_varint(block_location, &mut at),
        ) {
            (Some(offset), Some(len)) => Ok((offset, len as usize)),
            _ => Err(self.damage("a block location in the index is truncated")),
        }
    }

    /// Returns `None` if the key is not in the SSTable, and `Some(None)` for a tombstone.
    pub fn get(&self, key: &[u8], hash: KeyHash) -> Result<Option<Option<Bytes>>, EngineError> {
        if *key < *self.meta.min || *key > *self.meta.max {
            return Ok(None);
        }
        let root = self.root()?;
        let Some(part) = root.parts.get(root.find(key)) else {
            return Ok(None);
        };
        if part.filter.1 > 0 && !self.may_hold(part, hash)? {
            return Ok(None);
        }
        let index = self.index(part, true)?;
        let Some(block_location) = index.at_or_after(key).map_err(|bad| self.bad(bad))? else {
            return Ok(None);
        };
        let (at, len) = self.block_location(&index.slice(block_location))?;
        let data = self.rows(BlockKind::Data, at, len, true)?;
        let found = data.find(key).map_err(|bad| self.bad(bad))?;
        Ok(found.map(|row| row.map(|row| data.slice(row))))
    }
}
