//! The segments of an open log, and a bounded cache of their file descriptors.
//!
//! A node with 20 TB has about 75,000 segments, so a sealed segment is opened only when it is read.
//! Eviction uses CLOCK: a read sets a flag under the shared lock, and a segment whose flag is clear
//! when the hand reaches it is closed.
//!
//! Always true:
//! * the cache holds at most `capacity` descriptors, besides that of the newest segment of each stream, which is never evicted;
//! * a reader keeps its descriptor through eviction and deletion;
//! * a deleted segment is not in the cache, so its space is freed when the last reader finishes.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use minikv_base::env::disk::{Disk, Open};
use parking_lot::RwLock;

use super::growth::SegmentLengths;
use super::location::Stream;
use super::loss::SegmentFault;
use super::segment::{Segment, is_out_of_resources, usable_length};

/// Metadata of a segment file that is available without opening it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct SegmentFile {
    /// The file's length when it was last seen.
    pub length: u64,
    /// Whether the segment's header has been read and compared with the file.
    pub checked: bool,
    pub fault: Option<SegmentFault>,
}

impl SegmentFile {
    pub(super) fn unchecked(length: u64) -> SegmentFile {
        SegmentFile {
            length,
            checked: false,
            fault: None,
        }
    }
}

struct Entry {
    file: SegmentFile,
    open: Option<Arc<Segment>>,
    recently_read: AtomicBool,
}

#[derive(Default)]
struct Inner {
    streams: [BTreeMap<u32, Entry>; 2],
    /// Exactly the open segments, in eviction order.
    clock: VecDeque<(Stream, u32)>,
}

pub(super) struct Catalog {
    inner: RwLock<Inner>,
    capacity: usize,
}

impl Inner {
    /// Returns the replaced entry so that it is dropped outside the lock: closing a deleted file
    /// frees its blocks, which is slow.
    fn put(&mut self, stream: Stream, number: u32, entry: Option<Entry>) -> Option<Entry> {
        let is_open = entry.as_ref().is_some_and(|entry| entry.open.is_some());
        let old = match entry {
            Some(entry) => self.streams[stream.at()].insert(number, entry),
            None => self.streams[stream.at()].remove(&number),
        };
        if old.as_ref().is_some_and(|old| old.open.is_some()) {
            self.clock.retain(|open| *open != (stream, number));
        }
        if is_open {
            self.clock.push_back((stream, number));
        }
        old
    }

    fn evict(&mut self, capacity: usize) -> Vec<Arc<Segment>> {
        let mut closed = Vec::new();
        while self.clock.len() > capacity + Stream::ALL.len()
            && let Some((stream, number)) = self.clock.pop_front()
        {
            let entries = &mut self.streams[stream.at()];
            let is_newest = entries.keys().next_back() == Some(&number);
            let Some(entry) = entries.get_mut(&number) else {
                continue;
            };
            if is_newest || std::mem::take(entry.recently_read.get_mut()) {
                self.clock.push_back((stream, number));
            } else {
                closed.extend(entry.open.take());
            }
        }
        closed
    }
}

impl Catalog {
    pub(super) fn new(capacity: usize) -> Catalog {
        Catalog {
            inner: RwLock::default(),
            capacity,
        }
    }

    /// Adds a closed segment, or replaces an existing segment's metadata and closes it.
    pub(super) fn insert_closed(&self, stream: Stream, number: u32, file: SegmentFile) {
        let entry = Entry {
            file,
            open: None,
            recently_read: AtomicBool::new(false),
        };
        let replaced = self.inner.write().put(stream, number, Some(entry));
        drop(replaced);
    }

    /// Adds a complete segment that this process has opened for writing.
    pub(super) fn insert(&self, segment: Arc<Segment>) {
        let (stream, number) = (segment.stream, segment.number);
        let entry = Entry {
            file: SegmentFile {
                checked: true,
                ..SegmentFile::unchecked(u64::from(segment.length))
            },
            open: Some(segment),
            recently_read: AtomicBool::new(false),
        };
        let mut inner = self.inner.write();
        let replaced = inner.put(stream, number, Some(entry));
        let closed = inner.evict(self.capacity);
        drop(inner);
        drop((replaced, closed));
    }

    /// Returns whether the segment existed.
    pub(super) fn remove(&self, stream: Stream, number: u32) -> bool {
        let removed = self.inner.write().put(stream, number, None);
        removed.is_some()
    }

    /// Updates a segment's metadata, if the segment still exists.
    pub(super) fn update(
        &self,
        stream: Stream,
        number: u32,
        change: impl FnOnce(&mut SegmentFile),
    ) {
        if let Some(entry) = self.inner.write().streams[stream.at()].get_mut(&number) {
            change(&mut entry.file);
        }
    }

    /// The segment, if it is open. Never blocks on the disk.
    pub(super) fn cached(&self, stream: Stream, number: u32) -> Option<Arc<Segment>> {
        let inner = self.inner.read();
        let entry = inner.streams[stream.at()].get(&number)?;
        entry.recently_read.store(true, Ordering::Relaxed);
        entry.open.clone()
    }

    /// The segment, opened if necessary. `None`: it does not exist. May block on the disk.
    pub(super) fn open(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        stream: Stream,
        number: u32,
    ) -> io::Result<Option<Arc<Segment>>> {
        if let Some(segment) = self.cached(stream, number) {
            return Ok(Some(segment));
        }
        let Some(known) = self.file(stream, number) else {
            return Ok(None);
        };
        let path = dir.join(Segment::name(stream, number));
        let mut opened = disk.open(&path, Open::Read);
        if opened.as_ref().is_err_and(is_out_of_resources) {
            let closed = self.inner.write().evict(0);
            drop(closed);
            opened = disk.open(&path, Open::Read);
        }
        let file = match opened {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.remove(stream, number);
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        file.expect_random_reads();
        let segment = Arc::new(Segment {
            stream,
            number,
            length: usable_length(known.length.next_multiple_of(4096)),
            path,
            file,
        });
        let mut inner = self.inner.write();
        // In the meantime, the segment may have been deleted, or opened by another reader.
        if let Some(entry) = inner.streams[stream.at()].get_mut(&number)
            && entry.open.is_none()
        {
            entry.open = Some(Arc::clone(&segment));
            inner.clock.push_back((stream, number));
        }
        let closed = inner.evict(self.capacity);
        drop(inner);
        drop(closed);
        Ok(Some(segment))
    }

    pub(super) fn file(&self, stream: Stream, number: u32) -> Option<SegmentFile> {
        let inner = self.inner.read();
        Some(inner.streams[stream.at()].get(&number)?.file.clone())
    }

    /// The segment's known fault, if any. A segment that compaction has deleted counts as missing.
    pub(super) fn fault(&self, stream: Stream, number: u32) -> Option<SegmentFault> {
        let file = self.file(stream, number);
        file.map_or(Some(SegmentFault::Missing), |file| file.fault)
    }

    /// All segments of a stream, by number.
    pub(super) fn files(&self, stream: Stream) -> Vec<(u32, SegmentFile)> {
        let inner = self.inner.read();
        let entries = inner.streams[stream.at()].iter();
        entries
            .map(|(number, entry)| (*number, entry.file.clone()))
            .collect()
    }

    /// The length of the next segment of each stream.
    pub(super) fn next_lengths(&self, lengths: &SegmentLengths) -> [u32; 2] {
        let inner = self.inner.read();
        lengths.next(Stream::ALL.into_iter().flat_map(|stream| {
            let newest_first = inner.streams[stream.at()].values().rev();
            newest_first.map(move |entry| (stream, usable_length(entry.file.length)))
        }))
    }

    #[cfg(test)]
    pub(super) fn open_count(&self) -> usize {
        self.inner.read().clock.len()
    }
}
