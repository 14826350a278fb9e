//! A merge iterator over sorted sources: for each key, it returns the row of the newest source that
//! has it.
//!
//! The sources are kept sorted by their current keys, and a source is repositioned when it
//! advances. Most rows come from one large SSTable whose next key is nearly always still the
//! smallest, so a step usually costs one comparison.
//!
//! Always true:
//! * each key appears once, in ascending order, with the row of the newest source that has it (a
//!   tombstone counts as a row);
//! * an error ends the iteration.

use std::cmp::Ordering;

use bytes::Bytes;

use super::EngineError;
use super::gaps::{Gap, ViewGaps};
use super::row::MemtableRow;
use super::sstable_cursor::SstableCursor;
use super::sstable_writer::RowSource;
use super::tree::TreeCursor;

/// Consecutive tombstones that a scan steps over before it looks for a gap.
const TOMBSTONES_BEFORE_GAP: u32 = 2;
/// Stepping over fewer tombstones is cheaper than a seek.
const MIN_REPORTED: u32 = 8;
/// A long gap is reported in pieces, because the engine is locked while it checks one.
const MAX_REPORTED: u32 = 256;

pub enum MergeSource {
    Tree(TreeCursor),
    Sstable(Box<SstableCursor>),
}

impl MergeSource {
    fn on_row(&self) -> bool {
        match self {
            MergeSource::Tree(cursor) => cursor.row().is_some(),
            MergeSource::Sstable(cursor) => cursor.on_row(),
        }
    }

    fn key(&self) -> &[u8] {
        match self {
            MergeSource::Tree(cursor) => cursor.row().map_or(&[], MemtableRow::key),
            MergeSource::Sstable(cursor) => cursor.key(),
        }
    }

    fn row(&self) -> Option<&[u8]> {
        match self {
            MergeSource::Tree(cursor) => cursor.row().and_then(MemtableRow::value),
            MergeSource::Sstable(cursor) => cursor.row(),
        }
    }

    /// The current row as owned bytes. An SSTable's row shares the memory of its block. A tree's
    /// row is copied, so that it does not keep the writer's nodes alive.
    fn owned_row(&self) -> Option<Bytes> {
        match self {
            MergeSource::Tree(cursor) => cursor
                .row()
                .and_then(MemtableRow::value)
                .map(Bytes::copy_from_slice),
            MergeSource::Sstable(cursor) => cursor.shared_row(),
        }
    }

    fn advance(&mut self) -> Result<(), EngineError> {
        match self {
            MergeSource::Tree(cursor) => cursor.advance(),
            MergeSource::Sstable(cursor) => cursor.advance()?,
        }
        Ok(())
    }

    /// Advances to the first key not less than `key`. The current key must be less than `key`.
    fn skip_to(&mut self, key: &[u8]) -> Result<(), EngineError> {
        match self {
            MergeSource::Tree(cursor) => cursor.skip_to(key),
            MergeSource::Sstable(cursor) => cursor.skip_to(key)?,
        }
        Ok(())
    }
}

pub struct MergeIterator {
    /// Newest first.
    sources: Vec<MergeSource>,
    /// The sources that are positioned on a row, sorted by key and then by age.
    order: Vec<usize>,
    /// The exclusive end of the range. Empty means no upper bound.
    to: Vec<u8>,
    tombstones: bool,
    state: State,
    gaps: Option<ViewGaps>,
    /// Steps and skips so far.
    #[cfg(test)]
    pub(super) moves: usize,
}

enum State {
    /// The sources are positioned on a row that has not been returned yet.
    Fresh,
    OnRow,
    Ended,
}

impl MergeIterator {
    /// `sources` must be ordered newest first, each positioned on its first row. If `tombstones` is
    /// false, deleted keys are left out.
    pub fn new(sources: Vec<MergeSource>, to: &[u8], tombstones: bool) -> MergeIterator {
        let mut order: Vec<usize> = (0..sources.len())
            .filter(|at| sources[*at].on_row())
            .collect();
        order.sort_by(|a, b| sources[*a].key().cmp(sources[*b].key()).then(a.cmp(b)));
        MergeIterator {
            sources,
            order,
            to: to.to_vec(),
            tombstones,
            state: State::Fresh,
            gaps: None,
            #[cfg(test)]
            moves: 0,
        }
    }

    /// An iterator without deleted keys that skips the view's gaps, and reports new ones.
    pub(super) fn with_gaps(sources: Vec<MergeSource>, to: &[u8], gaps: ViewGaps) -> MergeIterator {
        let mut rows = MergeIterator::new(sources, to, false);
        rows.gaps = Some(gaps);
        rows
    }

    fn compare(&self, a: usize, b: usize) -> Ordering {
        self.sources[a]
            .key()
            .cmp(self.sources[b].key())
            .then(a.cmp(&b))
    }

    /// Advances every source past the smallest key.
    fn step(&mut self) -> Result<(), EngineError> {
        #[cfg(test)]
        {
            self.moves += 1;
        }
        let key = self.sources[self.order[0]].key();
        let same = 1 + self.order[1..]
            .iter()
            .take_while(|at| self.sources[**at].key() == key)
            .count();
        for at in (0..same).rev() {
            let moved = self.order[at];
            self.sources[moved].advance()?;
            if !self.sources[moved].on_row() {
                self.order.remove(at);
                continue;
            }
            let mut at = at;
            while at + 1 < self.order.len()
                && self.compare(self.order[at + 1], self.order[at]) == Ordering::Less
            {
                self.order.swap(at, at + 1);
                at += 1;
            }
        }
        Ok(())
    }

    /// Continues at the first key not less than `key`. Never moves backward.
    pub fn skip_to(&mut self, key: &[u8]) -> Result<(), EngineError> {
        if let State::Ended = self.state {
            return Ok(());
        }
        #[cfg(test)]
        {
            self.moves += 1;
        }
        let MergeIterator { sources, order, .. } = self;
        let below = order
            .iter()
            .take_while(|at| sources[**at].key() < key)
            .count();
        if below == 0 {
            return Ok(());
        }
        for &at in &order[..below] {
            if let Err(error) = sources[at].skip_to(key) {
                self.state = State::Ended;
                return Err(error);
            }
        }
        order.retain(|at| sources[*at].on_row());
        order.sort_by(|a, b| sources[*a].key().cmp(sources[*b].key()).then(a.cmp(b)));
        self.state = State::Fresh;
        Ok(())
    }

    fn current(&self) -> &MergeSource {
        &self.sources[self.order[0]]
    }

    #[inline]
    fn is_past_end(&self) -> bool {
        self.order.is_empty() || (!self.to.is_empty() && *self.current().key() >= *self.to)
    }

    /// Moves from a tombstone to the next row, or past the end.
    #[cold]
    fn pass_tombstones(&mut self, gaps: &ViewGaps) -> Result<(), EngineError> {
        // The gap ends right after its last tombstone, so that a queue's next key does not split it.
        let (mut from, mut to) = (self.current().key().to_vec(), Vec::new());
        let (mut steps, mut skips) = (0, 0);
        while !self.is_past_end() && self.current().row().is_none() {
            let key = self.current().key();
            to.clear();
            if let Some(end) = gaps.known.end_of(key) {
                to.extend_from_slice(end);
                self.skip_to(end)?;
                skips += 1;
            } else {
                to.extend_from_slice(key);
                to.push(0);
                self.step()?;
                steps += 1;
            }
            if steps == MAX_REPORTED {
                gaps.report(Gap::new(&from, &to, steps));
                from.clone_from(&to);
                (steps, skips) = (0, 0);
            }
        }
        if steps >= MIN_REPORTED || skips > 1 {
            gaps.report(Gap::new(&from, &to, steps));
        }
        self.state = State::Fresh;
        Ok(())
    }

    fn next_row(&mut self) -> Result<bool, EngineError> {
        let mut passed = 0;
        loop {
            match self.state {
                State::Fresh => self.state = State::OnRow,
                State::OnRow => self.step()?,
                State::Ended => return Ok(false),
            }
            if self.is_past_end() {
                self.state = State::Ended;
                return Ok(false);
            }
            if self.tombstones || self.current().row().is_some() {
                return Ok(true);
            }
            if passed < TOMBSTONES_BEFORE_GAP {
                passed += 1;
            } else if let Some(gaps) = self.gaps.clone() {
                self.pass_tombstones(&gaps)?;
            }
        }
    }
}

impl RowSource for MergeIterator {
    fn advance(&mut self) -> Result<bool, EngineError> {
        let next = self.next_row();
        if next.is_err() {
            self.state = State::Ended;
        }
        next
    }

    fn key(&self) -> &[u8] {
        self.current().key()
    }

    fn row(&self) -> Option<&[u8]> {
        self.current().row()
    }
}

impl Iterator for MergeIterator {
    type Item = Result<(Bytes, Bytes), EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.advance() {
                Ok(true) => {
                    let source = self.current();
                    if let Some(row) = source.owned_row() {
                        return Some(Ok((Bytes::copy_from_slice(source.key()), row)));
                    }
                }
                Ok(false) => return None,
                Err(error) => return Some(Err(error)),
            }
        }
    }
}
