//! Shares the memory for requests and responses between tenants, and between kinds of requests.
//!
//! A *holder* is one tenant's requests of one purpose. Stalled downloads therefore leave memory for
//! other tenants, and for their own tenant's uploads and listings.
//!
//! Always true:
//! * a holder gets more only while it has at most three times as much as is free. If it is alone,
//!   that is three quarters;
//! * a holder that has nothing may overdraw the pool, so a request of any size can run;
//! * a holder's requests get memory in the order of their arrival.
//!
//! Elsewhere: how much a request needs (`request_memory`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::TenantId;
use parking_lot::Mutex;
use tokio::sync::Notify;

const HELD_PER_FREE: u64 = 3;
/// With the wait for its tenant's turn, a request stays within the 30 s that some SDKs allow.
const TIMEOUT: Duration = Duration::from_secs(20);
/// One request may wait for this much of the pool, because each occupies a connection and its socket
/// buffer. Beyond that, only holders with a short queue may add to it.
const BYTES_PER_WAITING: u64 = 256 << 10;
const SHORT_QUEUE: u64 = 4;

/// A request that needs several of these reserves them in this order, so that none waits in a cycle.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Purpose {
    /// A body that is read whole, or a listing.
    Request,
    Upload,
    Download,
    /// Values that are sent whole.
    Response,
}

pub(super) type Holder = (TenantId, Purpose);

#[derive(Debug)]
pub(super) struct MemoryPool {
    size: u64,
    state: Mutex<PoolState>,
    /// Each waiting request has a clone.
    waiting: Arc<()>,
    freed: Notify,
}

// Keeps exported response bodies unwind safe.
impl std::panic::RefUnwindSafe for MemoryPool {}

#[derive(Default, Debug)]
struct PoolState {
    used: u64,
    holders: BTreeMap<Holder, Holding>,
}

#[derive(Default, Debug)]
struct Holding {
    bytes: u64,
    /// Each waiting request has a clone, and the first one holds the lock.
    queue: Arc<tokio::sync::Mutex<()>>,
}

impl Holding {
    fn waiting(&self) -> u64 {
        Arc::strong_count(&self.queue) as u64 - 1
    }
}

/// Returns to its pool when it is dropped.
#[derive(Debug)]
pub struct Reservation {
    pool: Arc<MemoryPool>,
    holder: Holder,
    bytes: u64,
}

fn may_take(bytes: u64, held: u64, free: u64) -> bool {
    (held == 0 && free > 0) || held + bytes <= HELD_PER_FREE * free.saturating_sub(bytes)
}

impl MemoryPool {
    pub fn new(size: u64) -> Arc<MemoryPool> {
        Arc::new(MemoryPool {
            size,
            state: Mutex::default(),
            waiting: Arc::default(),
            freed: Notify::new(),
        })
    }

    /// A larger request counts as this much, so that one slow client cannot stop all others.
    fn largest(&self) -> u64 {
        self.size / (HELD_PER_FREE + 1) * HELD_PER_FREE
    }

    pub(crate) fn try_reserve(self: &Arc<Self>, holder: Holder, bytes: u64) -> Option<Reservation> {
        self.take(holder, bytes, false)
    }

    fn take(self: &Arc<Self>, holder: Holder, bytes: u64, is_next: bool) -> Option<Reservation> {
        let bytes = bytes.min(self.largest());
        let PoolState { used, holders } = &mut *self.state.lock();
        let holding = holders.entry(holder).or_default();
        // Requests that hold memory may need a response to finish, so responses can exceed a full pool.
        let extra = if holder.1 == Purpose::Response && holding.bytes == 0 {
            self.size / 4
        } else {
            0
        };
        if (holding.waiting() > 0 && !is_next)
            || !may_take(
                bytes,
                holding.bytes,
                (self.size + extra).saturating_sub(*used),
            )
        {
            return None;
        }
        *used += bytes;
        holding.bytes += bytes;
        Some(Reservation {
            pool: self.clone(),
            holder,
            bytes,
        })
    }

    /// `None` if the queue is full, or the wait is too long.
    pub async fn reserve(self: &Arc<Self>, holder: Holder, bytes: u64) -> Option<Reservation> {
        let queue = {
            let mut state = self.state.lock();
            let holding = state.holders.entry(holder).or_default();
            let all_waiting = Arc::strong_count(&self.waiting) as u64 - 1;
            (holding.waiting() < SHORT_QUEUE || all_waiting < self.size / BYTES_PER_WAITING)
                .then(|| holding.queue.clone())?
        };
        let _waiting = self.waiting.clone();
        let granted = async {
            let _first = queue.lock().await;
            loop {
                let freed = self.freed.notified();
                if let Some(reservation) = self.take(holder, bytes, true) {
                    return reservation;
                }
                freed.await;
            }
        };
        clock::timeout(TIMEOUT, granted).await.ok()
    }
}

impl Reservation {
    pub(super) fn purpose(&self) -> Purpose {
        self.holder.1
    }

    pub(super) fn grow_to(&mut self, bytes: u64) {
        self.change(self.holder, bytes.clamp(self.bytes, self.pool.largest()));
    }

    pub(super) fn shrink_to(&mut self, bytes: u64) {
        self.change(self.holder, bytes.min(self.bytes));
    }

    pub(super) fn move_to(&mut self, tenant: TenantId) {
        self.change((tenant, self.purpose()), self.bytes);
    }

    fn change(&mut self, holder: Holder, bytes: u64) {
        let mut state = self.pool.state.lock();
        state.used = state.used - self.bytes + bytes;
        state.holders.entry(self.holder).or_default().bytes -= self.bytes;
        state.holders.entry(holder).or_default().bytes += bytes;
        drop(state);
        (self.holder, self.bytes) = (holder, bytes);
        self.pool.freed.notify_waiters();
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use minikv_base::env::sim;

    use super::*;

    const MIB: u64 = 1 << 20;
    const DOWNLOADS: Holder = (TenantId(1), Purpose::Download);

    fn take_all(pool: &Arc<MemoryPool>, holder: Holder, bytes: u64) -> Vec<Reservation> {
        std::iter::from_fn(|| pool.try_reserve(holder, bytes)).collect()
    }

    #[test]
    fn stalled_downloads_leave_memory_for_other_purposes_and_tenants() {
        let pool = MemoryPool::new(64 * MIB);
        let holders = [
            DOWNLOADS,
            (TenantId(1), Purpose::Upload),
            (TenantId(2), Purpose::Download),
        ];
        let held = holders.map(|holder| take_all(&pool, holder, MIB));
        assert_eq!(held.each_ref().map(Vec::len), [48, 12, 3]);
        drop(held);
        assert_eq!(pool.state.lock().used, 0);
    }

    #[test]
    fn request_larger_than_the_pool_runs_alone_in_its_holder() {
        let pool = MemoryPool::new(64 * MIB);
        let large = take_all(&pool, DOWNLOADS, 500 * MIB);
        let others = take_all(&pool, (TenantId(2), Purpose::Download), MIB);
        assert_eq!((large.len(), others.len()), (1, 12));
    }

    #[test]
    fn requests_that_fill_the_pool_can_still_respond() {
        let pool = MemoryPool::new(64 * MIB);
        let _held = [1, 2, 3, 4]
            .map(|tenant| take_all(&pool, (TenantId(tenant), Purpose::Request), 4 * MIB));
        assert!(pool.try_reserve(DOWNLOADS, 1).is_none());
        assert!(
            pool.try_reserve((TenantId(1), Purpose::Response), MIB)
                .is_some()
        );
    }

    #[test]
    fn excess_waits_in_order_and_is_rejected_beyond_the_queue() {
        sim::run(1, async {
            let (pool, began) = (MemoryPool::new(MIB), clock::now());
            let request = async |_| {
                let reservation = pool.reserve(DOWNLOADS, MIB).await;
                let waited = began.elapsed().as_secs();
                clock::sleep(Duration::from_secs(8)).await;
                (reservation.is_some(), waited)
            };
            let expected = [
                (true, 0),
                (true, 8),
                (true, 16),
                (false, 20),
                (false, 20),
                (false, 0),
            ];
            assert_eq!(join_all((0..6).map(request)).await, expected);
        });
    }
}
