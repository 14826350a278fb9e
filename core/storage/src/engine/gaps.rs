//! Key ranges in which scans found only tombstones, so that later scans can seek past them.
//!
//! A tombstone stays until a merge includes the oldest SSTable, which is rare in a large store. A
//! *gap* is a range without rows. Scans report gaps, and a write into a gap splits it.
//!
//! ```text
//!   keys   a  b  c  d  e  f  g      (b to f are deleted)
//!   gap       [------------)
//!   put d     [-----)[-----)
//! ```
//! Always true:
//! * gaps do not overlap, and none contains a row. They change together with the memtable, and a
//!   view has its own copy of both;
//! * gaps are only a cache in memory, of at most `MAX_BYTES`.
//!
//! Elsewhere: finding and skipping them (`merge_iterator`), checking a report against later writes
//! (`native`).

use std::cmp::Reverse;
use std::sync::Weak;

use minikv_base::env::memory;

use super::row::MemtableRow;
use super::tree::Tree;

/// The size limit is between these, depending on the memory budget.
const MIN_BYTES: usize = 64 << 10;
const MAX_BYTES: usize = 256 << 10;

/// The keys with `from <= key < to`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gap<'a> {
    pub from: &'a [u8],
    pub to: &'a [u8],
    /// An estimate of its tombstones, which decides what is evicted.
    weight: u32,
    /// Whether a write has moved this end.
    is_from_cut: bool,
    is_to_cut: bool,
}

impl<'a> Gap<'a> {
    pub fn new(from: &'a [u8], to: &'a [u8], tombstones: u32) -> Gap<'a> {
        Gap {
            from,
            to,
            weight: tombstones,
            is_from_cut: false,
            is_to_cut: false,
        }
    }

    fn from_row(row: &'a MemtableRow) -> Gap<'a> {
        let value = row.value().and_then(<[u8]>::split_first_chunk);
        let (&[cut_from, cut_to, weight @ ..], from): (&[u8; 6], _) =
            value.expect("only `to_row` creates the rows of gaps");
        Gap {
            from,
            to: row.key(),
            weight: u32::from_le_bytes(weight),
            is_from_cut: cut_from != 0,
            is_to_cut: cut_to != 0,
        }
    }

    fn to_row(self) -> MemtableRow {
        let value = [
            &[self.is_from_cut, self.is_to_cut].map(u8::from)[..],
            &self.weight.to_le_bytes(),
            self.from,
        ];
        MemtableRow::new(self.to, Some(&value.concat()), &mut Vec::new())
    }

    /// Many writes into a gap leave small pieces between them, and perhaps large ones at its ends.
    fn eviction_priority(self) -> u32 {
        if self.is_from_cut && self.is_to_cut {
            0
        } else {
            self.weight
        }
    }
}

/// Gaps by their ends. A clone is a cheap snapshot.
#[derive(Clone, Default)]
pub(super) struct Gaps(Tree);

impl Gaps {
    /// The end of the gap that contains `key`.
    pub fn end_of(&self, key: &[u8]) -> Option<&[u8]> {
        self.containing(key).map(MemtableRow::key)
    }

    fn containing(&self, key: &[u8]) -> Option<&MemtableRow> {
        self.0
            .first_after(key)
            .filter(|row| Gap::from_row(row).from <= key)
    }

    /// Adds a gap, and joins it with those that it overlaps or touches.
    pub fn add(&mut self, gap: Gap<'_>) {
        let mut joined: Vec<MemtableRow> = self.0.remove(gap.from).into_iter().collect();
        while let Some(row) = self.0.first_after(gap.from).cloned()
            && Gap::from_row(&row).from <= gap.to
        {
            joined.extend(self.0.remove(row.key()));
        }
        let mut whole = gap;
        for other in joined.iter().map(Gap::from_row) {
            whole.from = whole.from.min(other.from);
            whole.to = whole.to.max(other.to);
            // Not a sum, because each piece of a split gap has its whole weight.
            whole.weight = whole.weight.max(other.weight.saturating_add(gap.weight));
        }
        self.0.insert(whole.to_row());
        self.evict();
    }

    /// Takes `key` out of its gap, because it now has a row.
    #[inline]
    pub fn exclude(&mut self, key: &[u8]) {
        if !self.0.is_empty()
            && let Some(row) = self.containing(key).cloned()
        {
            self.split(Gap::from_row(&row), key);
        }
    }

    fn split(&mut self, gap: Gap<'_>, key: &[u8]) {
        let next_key = [key, &[0]].concat();
        let (mut below, mut above) = (gap, gap);
        (below.to, below.is_to_cut) = (key, true);
        (above.from, above.is_from_cut) = (&next_key, true);
        self.0.remove(gap.to);
        for piece in [below, above] {
            if piece.from < piece.to {
                self.0.insert(piece.to_row());
            }
        }
        self.evict();
    }

    /// Above the limit, keeps the heaviest gaps that fit into half of it. Their weights decay,
    /// because a merge may have dropped their tombstones.
    fn evict(&mut self) {
        let limit = memory::scaled(MAX_BYTES).max(MIN_BYTES);
        if self.0.bytes() <= limit {
            return;
        }
        let all = std::mem::take(&mut self.0);
        let rows = std::iter::successors(all.first_after(&[]), |row| all.first_after(row.key()));
        let mut gaps: Vec<Gap> = rows.map(Gap::from_row).collect();
        gaps.sort_unstable_by_key(|gap| Reverse(gap.eviction_priority()));
        for mut gap in gaps {
            if gap.eviction_priority() == 0 || self.0.bytes() > limit / 2 {
                break;
            }
            gap.weight -= gap.weight.div_ceil(8);
            self.0.insert(gap.to_row());
        }
    }
}

/// The engine, as the receiver of the gaps that scans find.
pub(super) trait GapSink: Send + Sync {
    /// `gap` has no rows in a view whose newest freeze has the number `freeze`.
    fn report(&self, gap: Gap<'_>, freeze: u64);
}

/// The gaps of one view, and where its scans report new ones.
#[derive(Clone)]
pub(super) struct ViewGaps {
    pub known: Gaps,
    pub sink: Weak<dyn GapSink>,
    /// The number of the view's newest freeze.
    pub freeze: u64,
}

impl ViewGaps {
    pub fn report(&self, gap: Gap<'_>) {
        if let Some(sink) = self.sink.upgrade() {
            sink.report(gap, self.freeze);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_bounded_and_large_gaps_survive() {
        let key = |number: u32| number.to_be_bytes();
        let mut gaps = Gaps::default();
        gaps.add(Gap::new(&key(0), &key(100_000), 100_000));
        for number in (50_000..70_000).step_by(2) {
            gaps.exclude(&key(number));
            gaps.add(Gap::new(&key(10 * number), &key(10 * number + 9), 9));
            assert!(gaps.0.bytes() <= MAX_BYTES);
        }
        assert!(
            (50_000..70_000)
                .step_by(2)
                .all(|number| gaps.end_of(&key(number)).is_none())
        );
        assert_eq!(gaps.end_of(&key(0)), Some(&key(50_000)[..]));
        assert_eq!(gaps.end_of(&key(70_000)), Some(&key(100_000)[..]));
    }
}
