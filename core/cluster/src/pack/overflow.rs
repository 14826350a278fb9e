//! Lets bodies of 1 to 4 MiB *overflow* to the drives while the log's queue is full.
//!
//! The log has the speed of one disk. But a run costs every drive of its pack a write and an fsync, which
//! pays only on drives that do not seek. Runs therefore spend credit, and earn it by being fast. Their
//! number doubles while they are, and halves once the drives are saturated. Without credit, a rare run
//! probes the drives.
//!
//! A mirrored log shares its drives with the packs, and a body costs them several times more in the log
//! than as a run. It is therefore bypassed for as long as many runs are being written.
//!
//! Always true: such a body never waits for memory or a lease, and leaves most memory to larger ones.

use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::env::memory;
use minikv_storage::log::Log;
use parking_lot::Mutex;

use super::{Drives, MemoryShare};

/// A hard disk takes longer for a write and an fsync.
const FAST: Duration = Duration::from_millis(10);
/// A run may also wait for earlier ones, if the drives write those at this rate: 2 GB/s, like a log on NVMe.
const FAST_BYTES_PER_MICROSECOND: u64 = 2000;
/// This much in unfinished runs would fill the log's queue again.
const BUSY_BYTES: u64 = 32 << 20;
const PROBE_EVERY: Duration = Duration::from_secs(10);
const RUN_COST: u32 = 2;
const MAX_CREDIT: u32 = 64 * RUN_COST;

#[derive(Default)]
pub(super) struct Overflow {
    credit: u32,
    /// The bytes of small runs that are complete, and not durable yet.
    finishing: u64,
    probed_at: Option<Instant>,
    has_warned: bool,
}

impl Overflow {
    fn admit(&mut self, now: Instant) -> bool {
        if let Some(left) = self.credit.checked_sub(RUN_COST) {
            self.credit = left;
            return true;
        }
        let is_due = self.probed_at.is_none_or(|at| now.since(at) >= PROBE_EVERY);
        if is_due {
            self.probed_at = Some(now);
        }
        is_due
    }

    /// `ahead` is the value of `finishing` before the run.
    fn note_run(&mut self, took: Duration, ahead: u64) {
        let queued = Duration::from_micros(ahead / FAST_BYTES_PER_MICROSECOND);
        let earned = if took < FAST + queued {
            RUN_COST * 2
        } else {
            RUN_COST / 2
        };
        self.credit = MAX_CREDIT.min(self.credit + earned);
    }
}

/// Counts a run in `Overflow::finishing` until it is dropped.
struct FinishingRun<'a> {
    overflow: &'a Mutex<Overflow>,
    len: u64,
    ahead: u64,
}

impl<'a> FinishingRun<'a> {
    fn new(overflow: &'a Mutex<Overflow>, len: u64) -> FinishingRun<'a> {
        let mut state = overflow.lock();
        let ahead = state.finishing;
        state.finishing += len;
        FinishingRun {
            overflow,
            len,
            ahead,
        }
    }
}

impl Drop for FinishingRun<'_> {
    fn drop(&mut self) {
        self.overflow.lock().finishing -= self.len;
    }
}

impl Drives {
    /// The memory for a body that is not above the threshold, if it should go to the drives anyway.
    pub(crate) fn admit_overflow(&self, log: &Log, len: u64) -> Option<MemoryShare> {
        if len < self.direct_threshold()? / 4 {
            return None;
        }
        let is_busy = self.direct.overflow.lock().finishing >= BUSY_BYTES;
        let is_bypassed = is_busy && log.is_mirrored();
        if !is_bypassed && !log.is_blob_queue_full(len) {
            return None;
        }
        let mut overflow = self.direct.overflow.lock();
        if !overflow.has_warned
            && let Some(fsync) = log.median_fsync().filter(|fsync| *fsync >= FAST)
        {
            overflow.has_warned = true;
            tracing::warn!(
                fsync_ms = fsync.as_millis() as u64,
                "uploads of up to 4 MiB are waiting for the data directory; if it is on hard disks, an SSD would be faster"
            );
        }
        // A small budget cannot fill both the log's queue and the stripes.
        if memory::is_small() || !self.has_spare_stripe_memory() {
            return None;
        }
        let share = self.direct.memory.try_for_receiving(len)?;
        overflow.admit(clock::now()).then_some(share)
    }

    /// Awaits `finish`, which makes a run durable after its last byte, and records how long that took.
    pub(crate) async fn time_run<T, E>(
        &self,
        len: u64,
        finish: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let is_small = self.direct_threshold().is_some_and(|most| len <= most);
        let (overflow, began) = (&self.direct.overflow, clock::now());
        let run = is_small.then(|| FinishingRun::new(overflow, len));
        let finished = finish.await?;
        if let Some(run) = &run {
            overflow.lock().note_run(began.elapsed(), run.ahead);
        }
        Ok(finished)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_multiply_while_they_are_fast_and_otherwise_only_probe() {
        minikv_sim::run(1, async {
            let mut overflow = Overflow::default();
            let mut round = |at: Instant, ms: u64| {
                let runs = (0..1000).filter(|_| overflow.admit(at)).count();
                (0..runs).for_each(|_| overflow.note_run(Duration::from_millis(ms), 0));
                runs
            };
            let now = clock::now();
            assert_eq!(
                [1; 8].map(|ms| round(now, ms)),
                [1, 2, 4, 8, 16, 32, 64, 64]
            );
            assert_eq!(
                [16; 8].map(|ms| round(now, ms)),
                [64, 32, 16, 8, 4, 2, 1, 0]
            );
            assert_eq!(round(now + PROBE_EVERY, 16), 1);
        });
    }

    #[test]
    fn run_that_waits_for_others_is_fast_if_the_drives_outrun_a_log() {
        for (ms, ahead_mib, is_fast) in [(16, 100, true), (16, 4, false), (80, 100, false)] {
            let mut overflow = Overflow::default();
            overflow.note_run(Duration::from_millis(ms), ahead_mib << 20);
            assert_eq!(overflow.credit > RUN_COST, is_fast, "{ms} ms");
        }
    }

    #[test]
    fn run_counts_as_finishing_until_it_is_dropped() {
        let overflow = Mutex::new(Overflow::default());
        let first = FinishingRun::new(&overflow, 3);
        let second = FinishingRun::new(&overflow, 4);
        assert_eq!((first.ahead, second.ahead), (0, 3));
        drop(first);
        assert_eq!(overflow.lock().finishing, 4);
    }
}
