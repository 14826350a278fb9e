//! Limits the connections of each port, and of all ports together.
//!
//! Always true:
//! * a new client replaces the connection that has been idle longest, if there is no free slot;
//! * one port leaves an eighth of the process's slots to the others, so that S3 clients cannot lock
//!   out probes and administrators.

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use minikv_base::env::descriptors;
use minikv_base::env::task::race;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// How often a waiting client looks for a connection that has become idle.
const EVICTION_INTERVAL: Duration = Duration::from_millis(50);

/// Like descriptors and memory, these slots belong to the whole process.
static ALL_PORTS: OnceLock<Arc<SlotPool>> = OnceLock::new();

/// Applies to ports that are opened later. Only the first call has an effect.
pub fn limit_all_ports(connections: usize) {
    ALL_PORTS.get_or_init(|| SlotPool::new(connections));
}

struct SlotPool {
    size: usize,
    free: Arc<Semaphore>,
    /// Idle connections wait here, in the order in which they became idle.
    wanted: Notify,
}

impl SlotPool {
    fn new(size: usize) -> Arc<SlotPool> {
        Arc::new(SlotPool {
            size,
            free: Arc::new(Semaphore::new(size)),
            wanted: Notify::new(),
        })
    }

    fn is_full(&self) -> bool {
        self.free.available_permits() == 0
    }

    async fn take(&self) -> OwnedSemaphorePermit {
        let mut slot = pin!(self.free.clone().acquire_owned());
        loop {
            if self.is_full() {
                self.wanted.notify_one();
            }
            if let Ok(slot) = tokio::time::timeout(EVICTION_INTERVAL, &mut slot).await {
                return slot.expect("the semaphore is never closed");
            }
        }
    }
}

/// The connection slots of one port.
#[derive(Clone)]
pub struct ConnectionSlots {
    port: Arc<SlotPool>,
    all_ports: Arc<SlotPool>,
}

pub(crate) type ConnectionSlot = [OwnedSemaphorePermit; 2];

impl ConnectionSlots {
    pub(crate) fn new(limit: usize) -> ConnectionSlots {
        let all_ports = ALL_PORTS.get().cloned();
        ConnectionSlots::within(all_ports.unwrap_or_else(|| SlotPool::new(2 * limit)), limit)
    }

    fn within(all_ports: Arc<SlotPool>, limit: usize) -> ConnectionSlots {
        ConnectionSlots {
            port: SlotPool::new(limit.min(all_ports.size - all_ports.size / 8)),
            all_ports,
        }
    }

    /// How many further connections may be open while they wait for a slot or read their rejection.
    pub(crate) fn max_excess(&self) -> usize {
        (self.all_ports.size / 16).clamp(4, 256)
    }

    /// Whether slots are so scarce that idle connections should be closed.
    pub(crate) fn is_dense(&self) -> bool {
        self.port.free.available_permits() < self.port.size.div_ceil(4)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.port.is_full() || self.all_ports.is_full()
    }

    pub(crate) fn try_take(&self) -> Option<ConnectionSlot> {
        let take = |pool: &SlotPool| pool.free.clone().try_acquire_owned().ok();
        Some([take(&self.port)?, take(&self.all_ports)?])
    }

    pub(crate) async fn take(&self) -> ConnectionSlot {
        [self.port.take().await, self.all_ports.take().await]
    }

    /// Resolves when the idle connection that calls it should close.
    pub(crate) async fn evicted(&self) {
        let (port, all_ports) = (
            self.port.wanted.notified(),
            self.all_ports.wanted.notified(),
        );
        race(race(port, all_ports), descriptors::shortage()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_share_one_limit_and_none_takes_all_of_it() {
        let all_ports = SlotPool::new(64);
        let taken = [(); 3].map(|()| {
            let slots = ConnectionSlots::within(all_ports.clone(), 1000);
            Vec::from_iter(std::iter::from_fn(|| slots.try_take()))
        });
        assert_eq!(taken.each_ref().map(Vec::len), [56, 8, 0]);
    }
}
