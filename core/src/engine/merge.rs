//! Background merging: a few runs of similar size become one. So reads look into few runs, and each row is rewritten
//! about log4 of (all bytes / bytes of one checkpoint) times.
//!
//! Only runs that are neighbours in age are merged, so that the newest row of a key still wins. Tombstones are left
//! out when the oldest run takes part: no older row is left that they would have to hide.
//!
//! Always true:
//! * a merge changes no row, no mark and no digest;
//! * a run that cannot be read is never merged, because a new run without its rows would look intact;
//! * merges of one store may overlap in time, each of runs that are newer than those of the merges in progress;
//! * a merge is abandoned for an install or a repair, and is not begun unless it fits into half of the free space.
//!
//! Elsewhere: when merges run (`merger`), who may replace which runs (`rewriting`).

use std::ops::Range;
use std::sync::Arc;

use super::EngineError;
use super::merged::{Merged, Source};
pub use super::merger::{Merger, RateLimit};
use super::run::{Run, RunMeta};
use super::run_cursor::RunCursor;
use super::run_store::{RunStore, io_error};
use super::run_writer::RowSource;

/// So many neighbours of similar size are merged.
const RUNS_PER_MERGE: usize = 4;
/// At most this many runs in a store, whatever their sizes.
const MAX_RUNS: usize = 8;
/// Smaller runs count as this long: each costs a lookup, and nearly nothing to rewrite.
const MIN_SIZE: u64 = 256 << 10;

#[derive(Clone, Copy, Debug)]
pub struct Size {
    pub len: u64,
    /// Without tombstones.
    pub rows: u64,
    pub tombstones: u64,
}

impl Size {
    fn of(meta: &RunMeta) -> Size {
        Size {
            len: meta.len,
            rows: meta.rows,
            tombstones: meta.tombstones,
        }
    }
}

/// Which runs to merge next. `runs`: newest first; `None`: none.
pub fn choose(runs: &[Size]) -> Option<Range<usize>> {
    let tombstones: u64 = runs.iter().map(|run| run.tombstones).sum();
    let rows: u64 = runs.iter().map(|run| run.rows).sum();
    if runs.len() > 1 && tombstones > 1000 && tombstones > rows / 4 {
        return Some(0..runs.len());
    }
    choose_by_size(runs)
}

fn choose_by_size(runs: &[Size]) -> Option<Range<usize>> {
    for from in 0..runs.len() {
        let mut sum = runs[from].len.max(MIN_SIZE);
        let mut to = from + 1;
        while to < runs.len() && runs[to].len.max(MIN_SIZE) <= sum + sum / 2 {
            sum += runs[to].len.max(MIN_SIZE);
            to += 1;
        }
        if to - from >= RUNS_PER_MERGE {
            return Some(from..to);
        }
    }
    // Runs whose sizes never match would pile up: merge the cheapest pair.
    let cost = |from: &usize| runs[*from].len + runs[*from + 1].len;
    let pairs = 0..runs.len().saturating_sub(1);
    if runs.len() > MAX_RUNS {
        pairs.min_by_key(cost).map(|from| from..from + 2)
    } else {
        None
    }
}

/// As `choose`, while only the first `idle` runs may be merged, into at most `space` bytes.
fn choose_within(runs: &[Size], idle: usize, space: u64) -> Option<Range<usize>> {
    (0..=idle).rev().find_map(|count| {
        // Without the oldest run no tombstone is dropped, so their number is no reason to merge.
        let range = if count == runs.len() {
            choose(runs)
        } else {
            choose_by_size(&runs[..count])
        }?;
        let output = output_len(&runs[range.clone()], range.end == runs.len());
        (output <= space).then_some(range)
    })
}

/// An estimate. A tombstone that is dropped takes a row with it.
fn output_len(inputs: &[Size], drops_tombstones: bool) -> u64 {
    let sum = |of: fn(&Size) -> u64| inputs.iter().map(of).sum::<u64>();
    let (len, rows) = (sum(|run| run.len), sum(|run| run.rows));
    if !drops_tombstones {
        return len;
    }
    let kept = rows.saturating_sub(sum(|run| run.tombstones));
    (u128::from(len) * u128::from(kept) / u128::from(rows.max(1))) as u64
}

/// All rows of these runs in one order.
pub fn merged(inputs: &[Arc<Run>], tombstones: bool) -> Result<Merged, EngineError> {
    let mut sources = Vec::with_capacity(inputs.len());
    for run in inputs {
        let mut cursor = RunCursor::new(run.clone(), false);
        cursor.seek(&[])?;
        sources.push(Source::Run(Box::new(cursor)));
    }
    Ok(Merged::new(sources, &[], tombstones))
}

impl RunStore {
    /// Merges once if a merge is due. Returns whether it was.
    pub async fn merge_once(&self, bytes_per_second: u64) -> Result<bool, EngineError> {
        self.merge_next(RateLimit::new(bytes_per_second)).await
    }

    /// As `merge_once`. An abandoned merge counts, because it is still due.
    pub(super) async fn merge_next(&self, limit: RateLimit) -> Result<bool, EngineError> {
        let mut claim = self.rewriting.for_merge().await;
        let space = self.disk.space(&self.dir);
        let free = space.map_err(io_error("measure the free space"))?.free;
        let copies = 1 + u64::from(self.twins);
        let set = self.set();
        let sizes: Vec<Size> = set.runs().iter().map(|run| Size::of(run.meta())).collect();
        let choose = |idle| choose_within(&sizes, idle, free / 2 / copies);
        let Some(range) = claim.take(set.runs(), choose) else {
            return Ok(false);
        };
        let inputs = set.runs()[range.clone()].to_vec();
        // It would keep the files that other merges replace meanwhile.
        drop(set);
        let mut rows = claim.interruptible(merged(&inputs, range.end < sizes.len())?);
        match self.replace_runs(&inputs, &mut rows, limit).await {
            Err(_) if rows.was_interrupted() => Ok(true),
            replaced => replaced.map(|()| true),
        }
    }

    /// Merges everything into one run without tombstones.
    pub async fn merge_all(&self, bytes_per_second: u64) -> Result<(), EngineError> {
        let _guard = self.rewriting.lock().await;
        let set = self.set();
        if set.runs().is_empty() {
            return Ok(());
        }
        let (mut rows, limit) = (merged(set.runs(), false)?, RateLimit::new(bytes_per_second));
        self.replace_runs(set.runs(), &mut rows, limit).await
    }

    async fn replace_runs(
        &self,
        inputs: &[Arc<Run>],
        rows: &mut dyn RowSource,
        mut limit: RateLimit,
    ) -> Result<(), EngineError> {
        let output = self.write_run(rows, Some(&mut limit)).await?;
        let gone: Vec<_> = inputs.iter().map(|run| run.meta().id).collect();
        let replace = |manifest: &mut super::manifest::Manifest| {
            // Checkpoints and merges may have changed the runs in front; the inputs are still neighbours.
            let at = manifest.runs.iter().position(|run| run.id == gone[0]);
            let at = at.expect(
                "only a merge or an install takes runs away, and this one has claimed them",
            );
            manifest.runs.splice(at..at + gone.len(), output);
        };
        self.switch(replace, RunStore::publish).await.map(|_| ())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn sizes(lens: &[u64]) -> Vec<Size> {
        lens.iter()
            .map(|len| Size {
                len: len << 20,
                rows: len * 1000,
                tombstones: 0,
            })
            .collect()
    }

    #[test]
    fn runs_of_like_size_are_merged_and_big_ones_left_alone() {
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
        let mut runs = sizes(&[1, 100]);
        runs[0].tombstones = 50_000;
        assert_eq!(choose(&runs), Some(0..2));
    }

    #[test]
    fn tombstones_above_a_merge_in_progress_are_not_rewritten_again_and_again() {
        let mut runs = sizes(&[1, 20, 400, 400, 400, 400]);
        runs[1].tombstones = 1_000_000;
        assert_eq!(choose_within(&runs, 6, u64::MAX), Some(0..6));
        assert_eq!(choose_within(&runs, 2, u64::MAX), None);
    }

    /// Ten thousand checkpoints of one size: the number of runs stays small and each byte is rewritten a few times.
    #[test]
    fn reads_stay_cheap_and_so_does_merging() {
        let (mut runs, mut rewritten, mut most) = (Vec::new(), 0, 0);
        for _ in 0..10_000 {
            runs.insert(
                0,
                Size {
                    len: 7 << 20,
                    rows: 50_000,
                    tombstones: 0,
                },
            );
            while let Some(range) = choose(&runs) {
                let len: u64 = runs[range.clone()].iter().map(|run| run.len).sum();
                rewritten += len;
                runs.splice(
                    range,
                    [Size {
                        len,
                        rows: len / 150,
                        tombstones: 0,
                    }],
                );
            }
            most = most.max(runs.len());
        }
        assert!(most <= MAX_RUNS + 4, "{most} runs");
        let times = rewritten as f64 / (10_000.0 * (7 << 20) as f64);
        assert!(times < 12.0, "each byte was rewritten {times} times");
    }
}
