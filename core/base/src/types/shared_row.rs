//! Gateway-defined rows that all nodes of a cluster share.

use bytes::Bytes;

/// Identifies a shared table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SharedTable {
    /// External servers that this server may connect to.
    Targets,
    /// The delivery position in the change feed for each target.
    Deliveries,
    /// External stores that buckets may be replicated to.
    Sites,
    /// Replication status per bucket: failures, and which existing objects have been scanned.
    Replications,
    /// The tenants that have replicated to each destination bucket.
    Destinations,
}

#[derive(Clone, PartialEq, Eq, Default)]
pub struct SharedRow {
    /// Incremented by every change.
    pub revision: u64,
    /// `Debug` does not print it.
    pub value: Bytes,
}

impl std::fmt::Debug for SharedRow {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SharedRow")
            .field("revision", &self.revision)
            .finish_non_exhaustive()
    }
}
