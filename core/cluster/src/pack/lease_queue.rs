//! How a run waits while all leases of its shard are taken.
//!
//! The runs of one node take turns, and a shard has as many turns as leases. A run that has its turn
//! may still find no lease, because of other nodes or a claim that is under way. It then asks again.
//!
//! Always true:
//! * runs get their turns in order, and give up after `MAX_WAIT`;
//! * once a wait has timed out, no run of that shard waits until one gets a lease. The leases of a
//!   crashed node last for minutes.
//!
//! Elsewhere: the limit itself, which the leader enforces (`minikv-drives`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::VShard;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The most runs that append to the packs of one shard at once. All parts of an upload share a shard.
pub const MAX_LEASES: usize = 64;

/// Clients usually time out after a minute.
const MAX_WAIT: Duration = Duration::from_secs(30);
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const MAX_PAUSE: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct LeaseQueues(Mutex<BTreeMap<VShard, Arc<ShardQueue>>>);

struct ShardQueue {
    turns: Arc<Semaphore>,
    has_timed_out: AtomicBool,
}

impl Default for ShardQueue {
    fn default() -> ShardQueue {
        ShardQueue {
            turns: Arc::new(Semaphore::new(MAX_LEASES)),
            has_timed_out: AtomicBool::new(false),
        }
    }
}

/// Allows a run to ask for a lease.
pub(crate) struct LeaseTurn {
    queue: Arc<ShardQueue>,
    permit: OwnedSemaphorePermit,
    deadline: Instant,
    next_pause: Duration,
}

impl LeaseQueues {
    /// `None` if the wait is too long.
    pub(super) async fn turn(&self, vshard: VShard) -> Option<LeaseTurn> {
        let queue = self.0.lock().entry(vshard).or_default().clone();
        let mut deadline = clock::now();
        if !queue.has_timed_out.load(Ordering::Relaxed) {
            deadline += MAX_WAIT;
        }
        let permit = clock::timeout_at(deadline, queue.turns.clone().acquire_owned());
        // The semaphore is never closed.
        let Ok(Ok(permit)) = permit.await else {
            queue.has_timed_out.store(true, Ordering::Relaxed);
            return None;
        };
        Some(LeaseTurn {
            queue,
            permit,
            deadline,
            next_pause: FIRST_PAUSE,
        })
    }
}

impl LeaseTurn {
    /// Call it if all leases were taken. Returns whether the run should ask again.
    pub(crate) async fn pause(&mut self) -> bool {
        if clock::now() >= self.deadline {
            self.queue.has_timed_out.store(true, Ordering::Relaxed);
            return false;
        }
        clock::sleep(self.next_pause).await;
        self.next_pause = MAX_PAUSE.min(2 * self.next_pause);
        true
    }

    /// Call it once the run has a lease, and keep the result until the run ends.
    pub(crate) fn leased(self) -> OwnedSemaphorePermit {
        self.queue.has_timed_out.store(false, Ordering::Relaxed);
        self.permit
    }
}
