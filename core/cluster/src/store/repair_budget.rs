//! Limits the bytes that all repairs of a node copy at the same time, so that a client's write waits
//! behind little of that work, on the network and on the disk.
//!
//! Always true: a copy occupies its share for at most `MAX_HOLD`. A distant or dead replica, or a slow
//! disk, therefore cannot reduce repair below `MAX_BYTES` in that time.

use std::pin::pin;
use std::time::Duration;

use minikv_base::env::clock;
use tokio::sync::Semaphore;

const MAX_BYTES: u32 = 2 << 20;
const MAX_HOLD: Duration = Duration::from_millis(50);

pub(crate) struct RepairBudget(Semaphore);

impl Default for RepairBudget {
    fn default() -> RepairBudget {
        RepairBudget(Semaphore::new(MAX_BYTES as usize))
    }
}

impl RepairBudget {
    /// Runs `copy` once it is its turn.
    pub(crate) async fn run<T>(&self, bytes: u32, copy: impl Future<Output = T>) -> T {
        let share = self.0.acquire_many(bytes.min(MAX_BYTES)).await;
        let mut copy = pin!(copy);
        let done = clock::timeout(MAX_HOLD, &mut copy).await;
        drop(share);
        match done {
            Ok(result) => result,
            Err(_) => copy.await,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    /// The time that eight copies of half the budget take together.
    async fn total(each: Duration) -> Duration {
        let (budget, began) = (RepairBudget::default(), clock::now());
        let copy = |_| budget.run(MAX_BYTES / 2, async { clock::sleep(each).await });
        join_all((0..8).map(copy)).await;
        began.elapsed()
    }

    #[test]
    fn copies_take_turns_but_a_slow_one_does_not_block_the_others() {
        minikv_sim::run(1, async {
            let (quick, slow) = (MAX_HOLD / 5, 100 * MAX_HOLD);
            assert_eq!(total(quick).await, 4 * quick);
            assert_eq!(total(slow).await, 3 * MAX_HOLD + slow);
        });
    }
}
