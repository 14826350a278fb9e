//! Reads a segment piece by piece, for recovery.
//!
//! Always true:
//! * an unreadable page is treated as zeros and recorded, so that one bad sector does not hide its
//!   neighbors;
//! * a search skips space that was never written, if the file system can report it. Any unwritten
//!   space that a search does read enters the page cache, and the file system then reports it as
//!   written. All searches therefore stop at the same boundaries. If each search read one byte
//!   further than the previous one, every startup would read more of the preallocated space,
//!   eventually the whole segment.

use std::io;

use bytes::Bytes;

use super::location::{Position, Stream};
use super::options::MAX_RECORD;
use super::segment::Segment;

const PAGE: usize = 4096;
const ZEROS: [u8; PAGE] = [0; PAGE];

pub(super) struct Window<'a> {
    segment: &'a Segment,
    /// The minimum read size.
    ahead: usize,
    start: usize,
    buf: Vec<u8>,
    /// Bytes read so far.
    pub read: u64,
    /// Pages that could not be read.
    pub unreadable: Vec<Position>,
    /// Ranges that were taken from another copy of a mirrored file.
    pub from_mirror: Vec<(Position, Bytes)>,
}

impl<'a> Window<'a> {
    pub(super) fn new(segment: &'a Segment, stream: Stream) -> Window<'a> {
        Window {
            segment,
            ahead: match stream {
                // Recovery reads everything.
                Stream::Meta => 256 << 10,
                // Recovery reads only headers, about one per MiB.
                Stream::Blob => PAGE,
            },
            start: 0,
            buf: Vec::new(),
            read: 0,
            unreadable: Vec::new(),
            from_mirror: Vec::new(),
        }
    }

    /// `len` bytes at `at`; `None` if the segment ends before them.
    pub(super) fn get(&mut self, at: u32, len: usize) -> io::Result<Option<&[u8]>> {
        let at = at as usize;
        if at + len > self.segment.length as usize {
            return Ok(None);
        }
        // The segment's length comes from its header, so it does not limit the allocation.
        if len > MAX_RECORD && len as u64 > self.segment.file.len()? {
            return Ok(None);
        }
        if at < self.start || at + len > self.start + self.buf.len() {
            self.fill(at, len.max(self.ahead))?;
        }
        let from = at - self.start;
        Ok(self.buf.get(from..from + len))
    }

    /// Like `get`, but if the file is mirrored and `is_intact` rejects the bytes, takes them from another copy.
    pub(super) fn get_intact(
        &mut self,
        at: u32,
        len: usize,
        is_intact: impl Fn(&[u8]) -> bool,
    ) -> io::Result<Option<&[u8]>> {
        let file = &self.segment.file;
        if file.is_mirrored()
            && self.get(at, len)?.is_some_and(|bytes| !is_intact(bytes))
            && let Some(intact) = file.read_intact(u64::from(at), len, &is_intact)
        {
            let from = at as usize - self.start;
            self.buf[from..from + len].copy_from_slice(&intact);
            self.from_mirror
                .push((Position::new(self.segment.number, at), intact));
        }
        self.get(at, len)
    }

    fn fill(&mut self, at: usize, len: usize) -> io::Result<()> {
        let end = (at + len).min(self.segment.length as usize);
        self.start = at / PAGE * PAGE;
        self.buf.clear();
        self.buf.resize(
            end.next_multiple_of(PAGE).min(self.segment.length as usize) - self.start,
            0,
        );
        self.read += self.buf.len() as u64;
        match self.segment.file.read_at(&mut self.buf, self.start as u64) {
            // A short file reads as zeros, which the caller detects as damage.
            Ok(_) => Ok(()),
            Err(_) => self.fill_by_pages(),
        }
    }

    fn fill_by_pages(&mut self) -> io::Result<()> {
        let mut bad = 0;
        let mut last = None;
        let pages = self.buf.len().div_ceil(PAGE);
        for (number, page) in self.buf.chunks_mut(PAGE).enumerate() {
            let at = self.start + number * PAGE;
            page.fill(0);
            if let Err(error) = self.segment.file.read_at(page, at as u64) {
                page.fill(0);
                bad += 1;
                last = Some(error);
                let position = Position::new(self.segment.number, at as u32);
                if !self.unreadable.contains(&position) {
                    self.unreadable.push(position);
                }
            }
        }
        match last {
            // This is more than a bad sector: nothing can be read at all.
            Some(error) if bad == pages && pages > 1 => Err(error),
            _ => Ok(()),
        }
    }

    /// The first multiple of 8 at or after `from` where `is_it` accepts the next 8 bytes. `is_it`
    /// must not accept all zeros.
    pub(super) fn find(&mut self, from: u32, is_it: fn(&[u8]) -> bool) -> io::Result<Option<u32>> {
        const STEP: usize = 256 << 10;
        let mut at = (from as usize).next_multiple_of(8);
        while let Some(data) = self.next_data(at)? {
            at = data.max(at);
            let end = ((at / STEP + 1) * STEP).min(self.segment.length as usize);
            if at + 8 > end {
                return Ok(None);
            }
            let Some(bytes) = self.get(at as u32, end - at)? else {
                return Ok(None);
            };
            let mut start = at;
            for page in bytes.chunks(PAGE) {
                // Most pages past the end are zeros, and one comparison skips such a page.
                if *page != ZEROS[..page.len()]
                    && let Some(hit) = page.as_chunks::<8>().0.iter().position(|word| is_it(word))
                {
                    return Ok(Some((start + 8 * hit) as u32));
                }
                start += page.len();
            }
            at += (end - at) / 8 * 8;
        }
        Ok(None)
    }

    /// Whether any non-zero byte exists at or after `from`.
    pub(super) fn has_data(&mut self, from: u32) -> io::Result<bool> {
        let found = self.find(from, |bytes| bytes.iter().any(|byte| *byte != 0))?;
        Ok(found.is_some())
    }

    /// The first multiple of 8 at or after `at` that may have been written.
    fn next_data(&self, at: usize) -> io::Result<Option<usize>> {
        if at + 8 > self.segment.length as usize {
            return Ok(None);
        }
        let data = self.segment.file.next_data(at as u64)?;
        Ok(data.and_then(|data| usize::try_from(data / 8 * 8).ok()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    #![allow(
        clippy::disallowed_methods,
        reason = "only a real file system reports unwritten ranges"
    )]

    use std::sync::Arc;

    use minikv_base::env::disk::{Disk, MemoryDisk, Open, RealDisk};

    use super::*;

    #[test]
    fn long_read_of_a_short_file_allocates_nothing() {
        let path = std::path::PathBuf::from("/segment");
        let segment = Segment {
            stream: Stream::Meta,
            number: 1,
            length: u32::MAX,
            file: MemoryDisk::default().open(&path, Open::CreateNew).unwrap(),
            path,
        };
        let mut window = Window::new(&segment, Stream::Meta);
        assert!(window.get(4096, 64 << 20).unwrap().is_none());
        assert_eq!(window.read, 0);
    }

    /// Every startup searches past the end of the log. It must not read hundreds of MiB of
    /// preallocated space there, either the first time or when an earlier search has left pages in
    /// the cache.
    #[test]
    fn search_past_the_end_skips_preallocated_space() {
        const LENGTH: u32 = 64 << 20;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("meta-0000000001.seg");
        let file = RealDisk.open(&path, Open::CreateNew).unwrap();
        file.expect_random_reads();
        file.allocate(u64::from(LENGTH)).unwrap();
        let bytes = [Bytes::from(vec![7; 100_000])];
        futures::executor::block_on(file.write_at(&bytes, 0)).unwrap();
        if file.next_data(32 << 20).unwrap().is_some() {
            minikv_base::skipped::report("this file system does not report holes");
            return;
        }
        let segment = Segment {
            stream: Stream::Meta,
            number: 1,
            length: LENGTH,
            path,
            file: Arc::clone(&file),
        };
        for _ in 0..20 {
            let mut window = Window::new(&segment, Stream::Meta);
            assert!(!window.has_data(100_008).unwrap());
            assert_eq!(window.find(8, |bytes| bytes[0] == 1).unwrap(), None);
            assert!(window.read <= 2 << 20, "{} bytes read", window.read);
        }
    }
}
