//! Limits the deliveries in flight to a share of the memory budget.
//!
//! Always true: each destination has one slot of its own, and takes at most half of the shared
//! ones. Destinations that do not respond can therefore slow the others, but never stop them.

use std::sync::Arc;

use futures::future::Either;
use minikv_base::env::memory;
use minikv_base::env::task::race;
use tokio::sync::{Semaphore, SemaphorePermit};

/// What a request holds: its connection, its state and a small body.
const REQUEST_BYTES: u64 = 256 << 10;
pub const MAX_SMALL_BODY: u64 = REQUEST_BYTES / 2;
/// What a streamed body holds: the frames that are being read and sent.
const STREAM_BYTES: u64 = 4 << 20;

/// The slots that all destinations share.
pub struct SlotPool {
    free: Arc<Semaphore>,
    size: usize,
}

impl SlotPool {
    fn new(size: u64) -> SlotPool {
        let size = size.clamp(2, 256) as usize;
        SlotPool {
            free: Arc::new(Semaphore::new(size)),
            size,
        }
    }

    pub(crate) fn for_requests() -> SlotPool {
        SlotPool::new(memory::budget() / 16 / REQUEST_BYTES)
    }

    pub(crate) fn for_streams() -> SlotPool {
        SlotPool::new(memory::budget() / 8 / STREAM_BYTES)
    }

    pub fn destination(&self) -> DeliverySlots {
        DeliverySlots {
            own: Semaphore::new(1),
            share: Semaphore::new(self.size / 2),
            pool: self.free.clone(),
        }
    }
}

/// The slots of one target or site.
pub struct DeliverySlots {
    own: Semaphore,
    share: Semaphore,
    pool: Arc<Semaphore>,
}

/// Frees its slot when it is dropped.
pub struct DeliverySlot<'a> {
    _permits: [Option<SemaphorePermit<'a>>; 2],
}

impl DeliverySlots {
    pub async fn acquire(&self) -> DeliverySlot<'_> {
        // The semaphores are never closed.
        let shared = async {
            [
                self.share.acquire().await.ok(),
                self.pool.acquire().await.ok(),
            ]
        };
        let _permits = match race(self.own.acquire(), shared).await {
            Either::Left(own) => [own.ok(), None],
            Either::Right(shared) => shared,
        };
        DeliverySlot { _permits }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn stalled_destinations_are_limited_and_leave_a_slot_for_others() {
        let pool = SlotPool::new(8);
        let destinations = [(); 3].map(|()| pool.destination());
        let held = destinations
            .each_ref()
            .map(|slots| std::iter::from_fn(|| slots.acquire().now_or_never()).collect::<Vec<_>>());
        assert_eq!(held.map(|slots| slots.len()), [5, 5, 1]);
    }
}
