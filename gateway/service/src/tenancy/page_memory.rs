//! Memory for the pages that have no admission slot: those of the admin API, and of watches.
//!
//! Elsewhere: how tenants share it (`memory_pool`), S3 and key-value requests (`request_memory`).

use std::sync::Arc;

use bytes::Bytes;
use minikv_base::env::memory;
use minikv_base::ids::TenantId;

use super::memory_pool::{MemoryPool, Purpose, Reservation};
use super::request_memory::NoMemory;

/// What a watch holds besides its large pages. One gRPC connection can carry many.
const WATCHER_BYTES: u64 = 48 << 10;

pub(crate) struct PageMemory {
    watchers: Arc<MemoryPool>,
    admin: Arc<MemoryPool>,
    watches: Arc<MemoryPool>,
}

impl Default for PageMemory {
    fn default() -> PageMemory {
        PageMemory {
            watchers: MemoryPool::new(memory::budget() / 4),
            admin: MemoryPool::new(memory::budget() / 8),
            watches: MemoryPool::new(memory::budget() / 32),
        }
    }
}

impl PageMemory {
    pub(crate) async fn reserve(
        &self,
        tenant: TenantId,
        bytes: u64,
    ) -> Result<Reservation, NoMemory> {
        self.admin
            .reserve((tenant, Purpose::Response), bytes)
            .await
            .ok_or(NoMemory)
    }

    pub(crate) fn admit_watcher(&self, tenant: TenantId) -> Result<Reservation, NoMemory> {
        self.watchers
            .try_reserve((tenant, Purpose::Request), WATCHER_BYTES)
            .ok_or(NoMemory)
    }

    pub(crate) fn try_reserve_for_values(
        &self,
        tenant: TenantId,
        bytes: u64,
    ) -> Option<Reservation> {
        self.watches.try_reserve((tenant, Purpose::Download), bytes)
    }

    pub(crate) fn try_reserve_for_watch(
        &self,
        tenant: TenantId,
        bytes: u64,
    ) -> Option<Reservation> {
        self.watches.try_reserve((tenant, Purpose::Response), bytes)
    }
}

/// Returns the same bytes, which stay reserved until they are dropped, however slowly the client reads.
pub fn until_sent(bytes: Bytes, mut memory: Reservation) -> Bytes {
    memory.grow_to(bytes.len() as u64);
    memory.shrink_to(bytes.len() as u64);
    with_reservation(bytes, memory)
}

/// Returns the same bytes, and drops `memory` with their last clone.
pub fn with_reservation(bytes: Bytes, memory: impl Send + 'static) -> Bytes {
    Bytes::from_owner(ReservedBytes {
        bytes,
        _memory: memory,
    })
}

struct ReservedBytes<M> {
    bytes: Bytes,
    _memory: M,
}

impl<M> AsRef<[u8]> for ReservedBytes<M> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
