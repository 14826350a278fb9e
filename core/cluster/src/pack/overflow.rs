//! Lets bodies of 1 to 4 MiB *overflow* to the drives while the log's queue is full.
//!
//! The log has the speed of one disk. But a run costs every drive of its pack a write and an fsync, which
//! pays only on drives that do not seek. Runs therefore spend credit, and earn it by being fast. Their
//! number doubles while they are, and halves once the drives are saturated. Without credit, a rare run
//! probes the drives.
//!
//! Always true: such a body never waits for memory or a lease, and leaves most memory to larger ones.

use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::env::memory;
use minikv_storage::log::Log;

use super::{Drives, MemoryShare};

/// A hard disk takes longer for a write and an fsync.
const FAST: Duration = Duration::from_millis(10);
const PROBE_EVERY: Duration = Duration::from_secs(10);
const RUN_COST: u32 = 2;
const MAX_CREDIT: u32 = 64 * RUN_COST;

#[derive(Default)]
pub(super) struct Overflow {
    credit: u32,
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

    fn note_run(&mut self, took: Duration) {
        let earned = if took < FAST {
            RUN_COST * 2
        } else {
            RUN_COST / 2
        };
        self.credit = MAX_CREDIT.min(self.credit + earned);
    }
}

impl Drives {
    /// The memory for a body that is not above the threshold, if it should go to the drives anyway.
    pub(crate) fn admit_overflow(&self, log: &Log, len: u64) -> Option<MemoryShare> {
        if len < self.direct_threshold()? / 4 || !log.is_blob_queue_full(len) {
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

    /// Records how long a run took to become durable after its last byte.
    pub(crate) fn note_finished_run(&self, len: u64, took: Duration) {
        if self.direct_threshold().is_some_and(|most| len <= most) {
            self.direct.overflow.lock().note_run(took);
        }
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
                (0..runs).for_each(|_| overflow.note_run(Duration::from_millis(ms)));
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
}
