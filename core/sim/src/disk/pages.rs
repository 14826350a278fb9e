//! The contents of a file: sparse pages of 4 KiB, which copies of a disk share until one of them writes.
//!
//! Always true:
//! * a page that is absent reads as zeros;
//! * a copy costs one pointer for 64 pages, and a write copies one page and the 64 pointers of its block.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// The unit of the page cache.
pub(super) const PAGE: usize = 4096;
/// A device writes a sector atomically.
pub(super) const SECTOR: usize = 512;

const PAGE_U64: u64 = PAGE as u64;

/// Pages in a block, whose pointers are copied together.
const BLOCK: u64 = 64;

/// A page never changes: a write creates a new one.
pub(super) struct Page {
    pub(super) bytes: [u8; PAGE],
    digest: OnceLock<u64>,
}

impl Page {
    pub(super) fn new(bytes: [u8; PAGE]) -> Arc<Page> {
        Arc::new(Page {
            bytes,
            digest: OnceLock::new(),
        })
    }

    /// A hash of the bytes, computed once. 0 for a page of zeros, which reads like an absent page.
    pub(super) fn digest(&self) -> u64 {
        *self.digest.get_or_init(|| {
            let zeros = self.bytes.iter().all(|byte| *byte == 0);
            if zeros {
                0
            } else {
                xxhash_rust::xxh3::xxh3_64(&self.bytes)
            }
        })
    }
}

type Block = [Option<Arc<Page>>; BLOCK as usize];

#[derive(Clone, Default)]
pub(super) struct SimFileContent {
    blocks: BTreeMap<u64, Arc<Block>>,
    len: u64,
    /// The number of preallocated pages from the start of the file, written or not.
    reserved: u64,
    /// The number of pages that occupy disk space.
    used: u64,
}

/// Number of pages for `len` bytes.
pub(super) fn pages(len: u64) -> u64 {
    len.div_ceil(PAGE_U64)
}

impl SimFileContent {
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn reserved(&self) -> u64 {
        self.reserved
    }

    pub(super) fn used(&self) -> u64 {
        self.used
    }

    pub(super) fn page(&self, number: u64) -> Option<&Arc<Page>> {
        self.blocks
            .get(&(number / BLOCK))
            .and_then(|block| block[(number % BLOCK) as usize].as_ref())
    }

    pub(super) fn page_bytes(&self, number: u64) -> [u8; PAGE] {
        self.page(number).map_or([0; PAGE], |page| page.bytes)
    }

    /// Whether writing this page needs space that is not preallocated.
    pub(super) fn needs_room(&self, number: u64) -> bool {
        number >= self.reserved && self.page(number).is_none()
    }

    /// Sets a page, even past the end of the file.
    pub(super) fn put(&mut self, number: u64, page: Arc<Page>) {
        self.used += u64::from(self.needs_room(number));
        let block = self
            .blocks
            .entry(number / BLOCK)
            .or_insert_with(|| Arc::new([const { None }; BLOCK as usize]));
        Arc::make_mut(block)[(number % BLOCK) as usize] = Some(page);
    }

    /// Truncated bytes are lost. If the file grows again, they read as zeros.
    pub(super) fn set_len(&mut self, len: u64) {
        let shrinks = len < self.len;
        self.len = len;
        if shrinks {
            self.trim();
        }
    }

    /// Sets the number of preallocated pages.
    pub(super) fn set_reserved(&mut self, reserved: u64) {
        if reserved != self.reserved {
            self.reserve(reserved);
        }
    }

    fn reserve(&mut self, reserved: u64) {
        self.reserved = reserved;
        let beyond = self.numbers().filter(|number| *number >= reserved).count();
        self.used = reserved + beyond as u64;
    }

    /// Drops the bytes past the end of the file.
    pub(super) fn trim(&mut self) {
        let keep = pages(self.len);
        let reserved = self.reserved.min(keep);
        self.blocks.retain(|block, _| block * BLOCK < keep);
        if let Some((last, block)) = self.blocks.iter_mut().next_back() {
            let first = last * BLOCK;
            if first + BLOCK > keep {
                let block = Arc::make_mut(block);
                block[(keep - first) as usize..].fill(None);
            }
        }
        // Old bytes in the last page must not show up when the file grows again.
        let tail = (self.len % PAGE_U64) as usize;
        if tail > 0
            && self
                .page(keep - 1)
                .is_some_and(|page| page.bytes[tail..].iter().any(|byte| *byte != 0))
        {
            let mut page = self.page_bytes(keep - 1);
            page[tail..].fill(0);
            self.put(keep - 1, Page::new(page));
        }
        self.reserve(reserved);
    }

    fn numbers(&self) -> impl Iterator<Item = u64> + '_ {
        self.written().map(|(number, _)| number)
    }

    /// The written pages, in ascending order.
    pub(super) fn written(&self) -> impl Iterator<Item = (u64, &Arc<Page>)> {
        self.blocks.iter().flat_map(|(block, pages)| {
            let first = block * BLOCK;
            pages
                .iter()
                .zip(first..)
                .filter_map(|(page, number)| page.as_ref().map(|page| (number, page)))
        })
    }

    /// The first byte at or after `at` that was written.
    pub(super) fn next_data(&self, at: u64) -> Option<u64> {
        let first = at / PAGE_U64;
        let blocks = self
            .blocks
            .range(first / BLOCK..)
            .map(|(block, pages)| (block * BLOCK, pages));
        let mut pages = blocks.flat_map(|(start, pages)| pages.iter().zip(start..));
        let (_, number) = pages.find(|(page, number)| *number >= first && page.is_some())?;
        let found = at.max(number * PAGE_U64);
        (found < self.len).then_some(found)
    }

    /// Reads up to the end of the file.
    pub(super) fn read(&self, buf: &mut [u8], at: u64) -> usize {
        let total = self.len.saturating_sub(at).min(buf.len() as u64) as usize;
        let mut done = 0;
        while done < total {
            let position = at + done as u64;
            let within = (position % PAGE_U64) as usize;
            let count = (PAGE - within).min(total - done);
            let part = &mut buf[done..done + count];
            match self.page(position / PAGE_U64) {
                Some(page) => part.copy_from_slice(&page.bytes[within..within + count]),
                None => part.fill(0),
            }
            done += count;
        }
        total
    }
}

/// The pages that a write of `parts` at `at` changes: number, offset within the page, new bytes.
pub(super) fn split(parts: &[bytes::Bytes], at: u64) -> Vec<(u64, usize, Vec<u8>)> {
    let mut touched: Vec<(u64, usize, Vec<u8>)> = Vec::new();
    let mut position = at;
    for part in parts {
        let mut rest = &part[..];
        while !rest.is_empty() {
            let (number, within) = (position / PAGE_U64, (position % PAGE_U64) as usize);
            let (now, later) = rest.split_at((PAGE - within).min(rest.len()));
            match touched.last_mut() {
                Some((last, _, bytes)) if *last == number => bytes.extend_from_slice(now),
                _ => touched.push((number, within, now.to_vec())),
            }
            position += now.len() as u64;
            rest = later;
        }
    }
    touched
}
