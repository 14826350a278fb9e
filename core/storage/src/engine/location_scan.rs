//! Range scans over the location index: the frames of a stage, the items of a segment.
//!
//! The index may change during a scan. A range is read in pages, and each page is consistent in
//! itself.

use std::collections::btree_map::IntoIter;
use std::iter::Peekable;
use std::ops::{Bound, Range};

use minikv_base::ids::{StageId, VShard};

use super::EngineError;
use super::location_index::{Inner, LocationRows, decode};
use super::location_key::LocationKey;
use super::merge_iterator::MergeIterator;
use crate::log::LogLocation;

/// The number of rows copied from each memtable while the index is locked.
const PAGE: usize = if cfg!(test) { 7 } else { 4096 };

impl Inner {
    /// Frames of a stage after `after`, ascending.
    pub(super) fn stage_rows(
        &self,
        vshard: VShard,
        stage: StageId,
        ordinals: Range<u32>,
        after: Option<LocationKey>,
        limit: usize,
    ) -> Result<Vec<(LocationKey, LogLocation)>, EngineError> {
        if ordinals.is_empty() {
            return Ok(Vec::new());
        }
        let first = LocationKey::frame(vshard, stage, ordinals.start, 0);
        let last = LocationKey::frame(vshard, stage, ordinals.end - 1, u32::MAX);
        let from = after.map_or(Bound::Included(first), Bound::Excluded);
        self.collect(from, &last.behind(), |_| true, limit)
    }

    /// Rows of a range that `wanted` accepts, ascending.
    pub(super) fn collect(
        &self,
        mut from: Bound<LocationKey>,
        to: &[u8],
        wanted: impl Fn(&LogLocation) -> bool,
        limit: usize,
    ) -> Result<Vec<(LocationKey, LogLocation)>, EngineError> {
        let mut found = Vec::new();
        loop {
            let (page, last) = self.page(from, to)?;
            for row in page {
                let (key, location) = row?;
                found.extend(location.filter(&wanted).map(|location| (key, location)));
                if found.len() == limit {
                    return Ok(found);
                }
            }
            match last {
                Some(last) => from = Bound::Excluded(last),
                None => return Ok(found),
            }
        }
    }

    /// Returns the first page of a range, including dropped rows, and the page's last key if more
    /// rows may follow. Pages are short so that the index is locked only briefly.
    fn page(
        &self,
        from: Bound<LocationKey>,
        to: &[u8],
    ) -> Result<(Page, Option<LocationKey>), EngineError> {
        // Read the memtable before the SSTables, because a checkpoint moves rows from the memtable
        // to the SSTables.
        let (mut newer, mut last) = (LocationRows::new(), None::<LocationKey>);
        {
            let table = self.table.read();
            for rows in table
                .frozen
                .iter()
                .rev()
                .map(|rows| &**rows)
                .chain([&table.newest])
            {
                let rows = rows
                    .range((from, Bound::Unbounded))
                    .take_while(|(key, _)| to.is_empty() || key.bytes() < to);
                let taken: Vec<_> = rows
                    .take(PAGE)
                    .map(|(key, location)| (*key, *location))
                    .collect();
                if let (PAGE, Some((key, _))) = (taken.len(), taken.last()) {
                    last = Some(last.map_or(*key, |last| last.min(*key)));
                }
                newer.extend(taken);
            }
        }
        if let Some(last) = last {
            newer.retain(|key, _| *key <= last);
        }
        let sstable_from = match from {
            Bound::Included(key) => key.bytes().to_vec(),
            Bound::Excluded(key) => key.behind(),
            Bound::Unbounded => Vec::new(),
        };
        let sstable_to = last.map_or(to.to_vec(), |last| last.behind());
        let set = self.store.set();
        let mut sources = Vec::new();
        // A full scan must not evict the blocks that lookups need.
        set.add_sources(&sstable_from, &sstable_to, !to.is_empty(), &mut sources)?;
        Ok((
            Page {
                newer: newer.into_iter().peekable(),
                older: MergeIterator::new(sources, &sstable_to, false).peekable(),
            },
            last,
        ))
    }
}

/// Memtable rows layered over SSTable rows.
struct Page {
    newer: Peekable<IntoIter<LocationKey, Option<LogLocation>>>,
    older: Peekable<MergeIterator>,
}

impl Iterator for Page {
    type Item = Result<(LocationKey, Option<LogLocation>), EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        let older = match self.older.peek() {
            Some(Ok((key, _))) => Some(LocationKey::read(key)),
            Some(Err(error)) => Some(Err(error.clone())),
            None => None,
        };
        let older = match older.transpose() {
            Ok(older) => older,
            Err(error) => return Some(Err(error)),
        };
        match (self.newer.peek().map(|(key, _)| *key), older) {
            (Some(newer), older) if older.is_none_or(|older| newer <= older) => {
                if older == Some(newer) {
                    self.older.next();
                }
                self.newer.next().map(Ok)
            }
            (_, Some(key)) => {
                let row = self.older.next()?;
                Some(row.and_then(|(_, row)| Ok((key, Some(decode(&row)?)))))
            }
            _ => None,
        }
    }
}
