//! Paces repair copies according to the node's client load, so that they yield to clients on the
//! network and on the disks.
//!
//! | load | budget | after each copy |
//! |---|---|---|
//! | none | `IDLE_BYTES` | no pause |
//! | full | `BUSY_BYTES` | a pause as long as the copy |
//!
//! Always true: a copy and its pause occupy their share of the budget for at most `MAX_HOLD`, and a slow
//! copy then continues without it. Neither clients nor a dead replica can therefore stop repair.

use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

const IDLE_BYTES: u32 = 8 << 20;
const BUSY_BYTES: u32 = 1 << 20;
const MAX_HOLD: Duration = Duration::from_millis(25);
/// Client operations are counted over at least this time.
const WINDOW: Duration = Duration::from_millis(500);
/// Client operations per window at which repair yields the most.
const FULL_LOAD: u32 = 16;

#[derive(Default)]
struct ClientLoad {
    /// Operations in the current window.
    operations: AtomicU32,
    /// When the last window ended, and its operations.
    last_window: Mutex<Option<(Instant, u32)>>,
}

impl ClientLoad {
    /// From 0 to `FULL_LOAD`.
    fn level(&self) -> u32 {
        let mut last = self.last_window.lock();
        if last.is_none_or(|(ended, _)| ended.elapsed() >= WINDOW) {
            *last = Some((clock::now(), self.operations.swap(0, Ordering::Relaxed)));
        }
        let before = last.map_or(0, |(_, operations)| operations);
        before
            .max(self.operations.load(Ordering::Relaxed))
            .min(FULL_LOAD)
    }
}

pub struct RepairBudget {
    shares: Semaphore,
    load: ClientLoad,
}

impl Default for RepairBudget {
    fn default() -> RepairBudget {
        RepairBudget {
            shares: Semaphore::new(IDLE_BYTES as usize),
            load: ClientLoad::default(),
        }
    }
}

impl RepairBudget {
    /// Records that this node is doing work for a client.
    pub(crate) fn note_request(&self) {
        // On a busy node most calls only read, so cores do not contend for the cache line.
        if self.load.operations.load(Ordering::Relaxed) < FULL_LOAD {
            self.load.operations.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Whether clients are active enough that copies with a pace of their own should yield too.
    pub fn has_clients(&self) -> bool {
        self.load.level() >= FULL_LOAD / 2
    }

    /// Runs `copy` once it is its turn.
    pub async fn run<T>(&self, bytes: u32, copy: impl Future<Output = T>) -> T {
        let load = self.load.level();
        let weight = (IDLE_BYTES / BUSY_BYTES * load / FULL_LOAD).max(1);
        let share = bytes.saturating_mul(weight).min(IDLE_BYTES);
        // The semaphore is never closed.
        let share = self.shares.acquire_many(share).await.ok();
        let (mut copy, began) = (pin!(copy), clock::now());
        let Ok(result) = clock::timeout(MAX_HOLD, &mut copy).await else {
            drop(share);
            return copy.await;
        };
        let took = began.elapsed();
        let pause = (took * load / FULL_LOAD).min(MAX_HOLD.saturating_sub(took));
        if !pause.is_zero() {
            clock::sleep(pause).await;
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    const QUICK: Duration = Duration::from_millis(5);

    /// The time that 16 copies of 1 MiB take together.
    async fn total(budget: &RepairBudget, each: Duration) -> Duration {
        let began = clock::now();
        let copy = |_| budget.run(1 << 20, async { clock::sleep(each).await });
        join_all((0..16).map(copy)).await;
        began.elapsed()
    }

    #[test]
    fn repair_follows_the_client_load() {
        minikv_sim::run(1, async {
            let node = RepairBudget::default();
            for (requests, copy_times) in [(0, 2), (1000, 32), (FULL_LOAD / 2, 12), (0, 2)] {
                clock::sleep(WINDOW).await;
                (0..requests).for_each(|_| node.note_request());
                let took = total(&node, QUICK).await;
                assert_eq!(took, copy_times * QUICK, "{requests} requests");
                assert_eq!(node.has_clients(), requests > 0);
            }
        });
    }

    #[test]
    fn slow_copy_does_not_block_the_others() {
        minikv_sim::run(1, async {
            let (budget, slow) = (RepairBudget::default(), 100 * MAX_HOLD);
            (0..FULL_LOAD).for_each(|_| budget.note_request());
            assert_eq!(total(&budget, slow).await, 15 * MAX_HOLD + slow);
        });
    }
}
