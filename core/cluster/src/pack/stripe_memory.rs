//! The memory for the stripes of direct writes, and how long a run waits for it.
//!
//! Always true:
//! * the stripes of all runs stay within a share of the machine's memory;
//! * clients that stall delay other runs, which then go to the log, but never block them.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::env::memory;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::store::frames::FRAME;

/// How long a run waits for memory before it goes to the log.
pub(super) struct MemoryTimeout {
    /// Slow clients may hold all buffers.
    usual: Duration,
    /// If the node itself is the bottleneck, the log would only add work.
    longest: Duration,
}

impl MemoryTimeout {
    /// For a run that has already waited this long.
    pub(super) fn after(self, waited: Duration) -> MemoryTimeout {
        let longest = self.longest.saturating_sub(waited);
        MemoryTimeout { longest, ..self }
    }
}

/// Clients usually time out after a minute.
pub(super) const FIRST_STRIPE: MemoryTimeout = MemoryTimeout {
    usual: Duration::from_secs(2),
    longest: Duration::from_secs(40),
};
pub(super) const LATER_STRIPE: MemoryTimeout = MemoryTimeout {
    usual: Duration::from_secs(10),
    longest: Duration::MAX,
};
/// The node counts as saturated for this long after a stripe had to wait for its turn to be written.
const WINDOW: Duration = Duration::from_secs(2);
/// A burst of uploads takes a moment to saturate the node, and must not all go to the log meanwhile.
const MAX_TIMEOUTS_PER_WINDOW: u32 = 16;

/// Memory that is handed out in the order of the requests.
struct MemoryBudget {
    free_kib: Arc<Semaphore>,
    total_kib: u64,
}

/// Returns to its budget when it is dropped.
pub(crate) struct MemoryShare {
    _permit: Option<OwnedSemaphorePermit>,
}

impl MemoryBudget {
    fn new(part_of_machine: u64) -> MemoryBudget {
        let total_kib = (memory::budget() / part_of_machine).clamp(16 << 20, 1 << 30) >> 10;
        MemoryBudget {
            free_kib: Arc::new(Semaphore::new(total_kib as usize)),
            total_kib,
        }
    }

    fn kib(&self, bytes: u64) -> u32 {
        bytes.div_ceil(1024).min(self.total_kib) as u32
    }

    fn try_take(&self, bytes: u64) -> Option<MemoryShare> {
        let permit = self
            .free_kib
            .clone()
            .try_acquire_many_owned(self.kib(bytes));
        Some(MemoryShare {
            _permit: Some(permit.ok()?),
        })
    }

    async fn take(&self, bytes: u64) -> MemoryShare {
        // The semaphore is never closed.
        let permit = self.free_kib.clone().acquire_many_owned(self.kib(bytes));
        MemoryShare {
            _permit: permit.await.ok(),
        }
    }
}

pub(super) struct StripeMemory {
    /// For stripes that clients are still sending.
    receiving: MemoryBudget,
    /// For stripes that are being encoded and written. No client can hold on to it.
    writing: MemoryBudget,
    /// When a stripe last got memory for writing after a wait.
    last_delayed_grant: Mutex<Option<Instant>>,
    /// When the current window began, and the timeouts in it.
    timeouts: Mutex<Option<(Instant, u32)>>,
}

impl Default for StripeMemory {
    fn default() -> StripeMemory {
        StripeMemory {
            receiving: MemoryBudget::new(256),
            writing: MemoryBudget::new(192),
            last_delayed_grant: Mutex::default(),
            timeouts: Mutex::default(),
        }
    }
}

impl StripeMemory {
    /// `None` if the wait is too long.
    pub(super) async fn for_receiving(
        &self,
        bytes: u64,
        timeout: MemoryTimeout,
    ) -> Option<MemoryShare> {
        let (mut memory, began) = (pin!(self.receiving.take(bytes)), clock::now());
        loop {
            if let Ok(memory) = clock::timeout(timeout.usual, &mut memory).await {
                return Some(memory);
            }
            if began.elapsed() >= timeout.longest || (!self.is_saturated() && self.count_timeout())
            {
                return None;
            }
        }
    }

    pub(super) fn try_for_receiving(&self, bytes: u64) -> Option<MemoryShare> {
        self.receiving.try_take(bytes)
    }

    /// Whether a throttled run, which holds its buffer for long, may begin.
    pub(super) fn is_mostly_free(&self) -> bool {
        self.receiving.free_kib.available_permits() as u64 > self.receiving.total_kib / 4 * 3
    }

    /// Whether each of this many bodies can gather a full frame.
    pub(super) fn has_frames_for(&self, bodies: usize) -> bool {
        bodies as u64 * u64::from(FRAME >> 10) <= self.receiving.total_kib
    }

    /// True while a run waits, because the first one in line takes all that is free.
    pub(super) fn is_exhausted(&self) -> bool {
        self.receiving.free_kib.available_permits() == 0
    }

    pub(super) async fn for_writing(&self, bytes: u64) -> MemoryShare {
        if let Some(memory) = self.writing.try_take(bytes) {
            return memory;
        }
        let memory = self.writing.take(bytes).await;
        *self.last_delayed_grant.lock() = Some(clock::now());
        memory
    }

    /// Whether stripes arrive faster than they are written, although the drives make progress.
    pub(super) fn is_saturated(&self) -> bool {
        let granted = *self.last_delayed_grant.lock();
        granted.is_some_and(|at| at.elapsed() < WINDOW)
    }

    /// Returns false if this window has had too many.
    fn count_timeout(&self) -> bool {
        let mut timeouts = self.timeouts.lock();
        timeouts.take_if(|(began, _)| began.elapsed() >= WINDOW);
        let (_, count) = timeouts.get_or_insert((clock::now(), 0));
        *count += 1;
        *count <= MAX_TIMEOUTS_PER_WINDOW
    }
}

#[cfg(test)]
mod tests {
    use futures::future::{join, join_all};

    use super::*;

    const ALL: u64 = 1 << 40;

    /// The seconds after which each of `count` runs gives up, while a stalled client holds all memory.
    async fn timeouts(memory: &StripeMemory, count: usize) -> Vec<u64> {
        let (_held, began) = (memory.try_for_receiving(ALL), clock::now());
        let wait = async |_| {
            assert!(memory.for_receiving(1, FIRST_STRIPE).await.is_none());
            began.elapsed().as_secs()
        };
        let mut seconds = join_all((0..count).map(wait)).await;
        seconds.sort_unstable();
        seconds
    }

    #[test]
    fn burst_of_runs_goes_to_the_log_gradually() {
        minikv_sim::run(1, async {
            let seconds = timeouts(&StripeMemory::default(), 500).await;
            assert_eq!([0, 15, 16, 499].map(|at| seconds[at]), [2, 2, 4, 40]);
        });
    }

    #[test]
    fn run_waits_longer_only_while_the_drives_make_progress() {
        minikv_sim::run(1, async {
            let memory = StripeMemory::default();
            let write = async |_| {
                let _stripe = memory.for_writing(ALL).await;
                clock::sleep(Duration::from_millis(900)).await;
            };
            let (seconds, _) = join(timeouts(&memory, 1), join_all((0..11).map(write))).await;
            assert_eq!(seconds, [12]);
        });
    }
}
