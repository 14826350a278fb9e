//! Background merging (size-tiered compaction): a few SSTables of similar size become one. Reads
//! therefore touch few SSTables, and each row is rewritten about log4(total bytes / bytes per
//! checkpoint) times.
//!
//! Only SSTables that are adjacent in age are merged, so the newest row of a key still wins.
//! Tombstones are dropped when the oldest SSTable is included, because no older row remains for
//! them to hide.
//!
//! Always true:
//! * a merge changes no row, mark or digest;
//! * an unreadable SSTable is never merged, because a new SSTable without its rows would look
//!   intact;
//! * merges of one store may run concurrently, each on SSTables newer than those of the merges
//!   already in progress;
//! * a merge is abandoned for an install or a repair, and starts only if it fits into half of the
//!   free space.
//!
//! Elsewhere: when merges run (`merger`), which task may replace which SSTables (`rewrite_lock`).

use std::ops::Range;
use std::sync::Arc;

use super::EngineError;
use super::merge_iterator::{MergeIterator, MergeSource};
pub use super::merger::{Merger, RateLimit};
use super::sstable::{Sstable, SstableMeta};
use super::sstable_cursor::SstableCursor;
use super::sstable_store::{SstableStore, io_error};
use super::sstable_writer::RowSource;

/// The number of adjacent SSTables of similar size that triggers a merge.
const RUNS_PER_MERGE: usize = 4;
/// The maximum number of SSTables in a store, regardless of their sizes.
const MAX_RUNS: usize = 8;
/// The minimum size that an SSTable counts as. Each smaller one still costs a lookup, but is nearly
/// free to rewrite.
const MIN_SIZE: u64 = 256 << 10;

#[derive(Clone, Copy, Debug)]
pub struct SstableSize {
    pub len: u64,
    /// The number of rows, excluding tombstones.
    pub rows: u64,
    pub tombstones: u64,
}

impl SstableSize {
    fn of(meta: &SstableMeta) -> SstableSize {
        SstableSize {
            len: meta.len,
            rows: meta.rows,
            tombstones: meta.tombstones,
        }
    }
}

/// Chooses the SSTables to merge next, if any. `sstables` is ordered newest first.
pub fn choose(sstables: &[SstableSize]) -> Option<Range<usize>> {
    let tombstones: u64 = sstables.iter().map(|sstable| sstable.tombstones).sum();
    let rows: u64 = sstables.iter().map(|sstable| sstable.rows).sum();
    if sstables.len() > 1 && tombstones > 1000 && tombstones > rows / 4 {
        return Some(0..sstables.len());
    }
    choose_by_size(sstables)
}

fn choose_by_size(sstables: &[SstableSize]) -> Option<Range<usize>> {
    for from in 0..sstables.len() {
        let mut sum = sstables[from].len.max(MIN_SIZE);
        let mut to = from + 1;
        while to < sstables.len() && sstables[to].len.max(MIN_SIZE) <= sum + sum / 2 {
            sum += sstables[to].len.max(MIN_SIZE);
            to += 1;
        }
        if to - from >= RUNS_PER_MERGE {
            return Some(from..to);
        }
    }
    // SSTables whose sizes never match would pile up, so merge the cheapest pair.
    let cost = |from: &usize| sstables[*from].len + sstables[*from + 1].len;
    let pairs = 0..sstables.len().saturating_sub(1);
    if sstables.len() > MAX_RUNS {
        pairs.min_by_key(cost).map(|from| from..from + 2)
    } else {
        None
    }
}

/// Like `choose`, but merges only among the first `idle` SSTables, into at most `space` bytes.
fn choose_within(sstables: &[SstableSize], idle: usize, space: u64) -> Option<Range<usize>> {
    (0..=idle).rev().find_map(|count| {
        // Tombstones are dropped only if the oldest SSTable is included. If it cannot be, ignore
        // the tombstone count and choose by size.
        let range = if count == sstables.len() {
            choose(sstables)
        } else {
            choose_by_size(&sstables[..count])
        }?;
        let output = output_len(&sstables[range.clone()], range.end == sstables.len());
        (output <= space).then_some(range)
    })
}

/// Estimates the output size, assuming that each dropped tombstone removes one row.
fn output_len(inputs: &[SstableSize], drops_tombstones: bool) -> u64 {
    let sum = |of: fn(&SstableSize) -> u64| inputs.iter().map(of).sum::<u64>();
    let (len, rows) = (sum(|sstable| sstable.len), sum(|sstable| sstable.rows));
    if !drops_tombstones {
        return len;
    }
    let kept = rows.saturating_sub(sum(|sstable| sstable.tombstones));
    (u128::from(len) * u128::from(kept) / u128::from(rows.max(1))) as u64
}

/// All rows of these SSTables, merged by key.
pub fn merged(inputs: &[Arc<Sstable>], tombstones: bool) -> Result<MergeIterator, EngineError> {
    let mut sources = Vec::with_capacity(inputs.len());
    for sstable in inputs {
        let mut cursor = SstableCursor::new(sstable.clone(), false);
        cursor.seek(&[])?;
        sources.push(MergeSource::Sstable(Box::new(cursor)));
    }
    Ok(MergeIterator::new(sources, &[], tombstones))
}

impl SstableStore {
    /// Runs one merge if one is due. Returns whether a merge was due.
    #[cfg(test)]
    pub(crate) async fn merge_once(&self, bytes_per_second: u64) -> Result<bool, EngineError> {
        self.merge_next(RateLimit::new(bytes_per_second)).await
    }

    /// Like `merge_once`. An abandoned merge returns true, because it is still due.
    pub(super) async fn merge_next(&self, limit: RateLimit) -> Result<bool, EngineError> {
        let mut claim = self.rewriting.for_merge().await;
        let space = self.disk.space(&self.dir);
        let free = space.map_err(io_error("measure the free space"))?.free;
        let copies = 1 + u64::from(self.twins);
        let choose = |sstables: &[Arc<Sstable>], idle| {
            let sizes: Vec<SstableSize> = sstables
                .iter()
                .map(|sstable| SstableSize::of(sstable.meta()))
                .collect();
            choose_within(&sizes, idle, free / 2 / copies)
        };
        let Some((set, range)) = claim.take(|| self.set(), choose) else {
            return Ok(false);
        };
        let (has_older, inputs) = (
            range.end < set.sstables().len(),
            set.sstables()[range].to_vec(),
        );
        // Holding the set would keep files open that other merges replace in the meantime.
        drop(set);
        let mut rows = claim.interruptible(merged(&inputs, has_older)?);
        match self.replace_sstables(&inputs, &mut rows, limit).await {
            Err(_) if rows.was_interrupted() => Ok(true),
            replaced => replaced.map(|()| true),
        }
    }

    /// Merges everything into one SSTable without tombstones.
    pub async fn merge_all(&self, bytes_per_second: u64) -> Result<(), EngineError> {
        let _guard = self.rewriting.lock().await;
        let set = self.set();
        if set.sstables().is_empty() {
            return Ok(());
        }
        let (mut rows, limit) = (
            merged(set.sstables(), false)?,
            RateLimit::new(bytes_per_second),
        );
        self.replace_sstables(set.sstables(), &mut rows, limit)
            .await
    }

    async fn replace_sstables(
        &self,
        inputs: &[Arc<Sstable>],
        rows: &mut dyn RowSource,
        mut limit: RateLimit,
    ) -> Result<(), EngineError> {
        let output = self.write_sstable(rows, Some(&mut limit)).await?;
        let gone: Vec<_> = inputs.iter().map(|sstable| sstable.meta().id).collect();
        let replace = |manifest: &mut super::manifest::EngineManifest| {
            // Checkpoints and merges may have changed the newer SSTables, but the inputs are still
            // adjacent.
            let is_inputs =
                |sstables: &[SstableMeta]| sstables.iter().map(|sstable| &sstable.id).eq(&gone);
            let at = manifest.sstables.windows(gone.len()).position(is_inputs);
            let at = at.expect(
                "only a merge or an install removes SSTables, and this merge has claimed its inputs",
            );
            manifest.sstables.splice(at..at + gone.len(), output);
        };
        self.switch(replace, SstableStore::publish)
            .await
            .map(|_| ())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn sizes(lens: &[u64]) -> Vec<SstableSize> {
        lens.iter()
            .map(|len| SstableSize {
                len: len << 20,
                rows: len * 1000,
                tombstones: 0,
            })
            .collect()
    }

    #[test]
    fn similar_sizes_are_merged_and_large_sstables_are_left_alone() {
        assert_eq!(choose(&[]), None);
        assert_eq!(choose(&sizes(&[7, 7, 7])), None);
        assert_eq!(choose(&sizes(&[7, 7, 7, 7, 300])), Some(0..4));
        assert_eq!(choose(&sizes(&[1, 28, 30, 26, 33])), Some(1..5));
        assert_eq!(choose(&sizes(&[1, 4, 16, 64, 256])), None);
        assert_eq!(
            choose(&sizes(&[1, 3, 8, 20, 60, 160, 400, 1000, 2500])),
            Some(0..2)
        );
    }

    #[test]
    fn many_deletes_lead_to_a_full_merge() {
        let mut sstables = sizes(&[1, 100]);
        sstables[0].tombstones = 50_000;
        assert_eq!(choose(&sstables), Some(0..2));
    }

    #[test]
    fn tombstones_above_a_running_merge_are_not_rewritten_repeatedly() {
        let mut sstables = sizes(&[1, 20, 400, 400, 400, 400]);
        sstables[1].tombstones = 1_000_000;
        assert_eq!(choose_within(&sstables, 6, u64::MAX), Some(0..6));
        assert_eq!(choose_within(&sstables, 2, u64::MAX), None);
    }

    /// With ten thousand checkpoints of equal size, the number of SSTables stays small and each
    /// byte is rewritten only a few times.
    #[test]
    fn read_and_write_amplification_stay_bounded() {
        let (mut sstables, mut rewritten, mut most) = (Vec::new(), 0, 0);
        for _ in 0..10_000 {
            sstables.insert(
                0,
                SstableSize {
                    len: 7 << 20,
                    rows: 50_000,
                    tombstones: 0,
                },
            );
            while let Some(range) = choose(&sstables) {
                let len: u64 = sstables[range.clone()]
                    .iter()
                    .map(|sstable| sstable.len)
                    .sum();
                rewritten += len;
                sstables.splice(
                    range,
                    [SstableSize {
                        len,
                        rows: len / 150,
                        tombstones: 0,
                    }],
                );
            }
            most = most.max(sstables.len());
        }
        assert!(most <= MAX_RUNS + 4, "{most} runs");
        let times = rewritten as f64 / (10_000.0 * (7 << 20) as f64);
        assert!(times < 12.0, "each byte was rewritten {times} times");
    }
}
