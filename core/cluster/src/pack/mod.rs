//! Access to packs from any node: where each drive is, and I/O on it, whether it is local or remote.
//!
//! | file | |
//! |---|---|
//! | `map` | this node's copy of group 0's drive rows |
//! | `rpc` | requests to a drive, and the handler on its node |
//! | `error` | why a fragment could not be read |
//! | `blocks` | reads blocks of a fragment, and decodes them from other fragments if that fails |
//! | `stripe` | reads whole stripes from the nearest fragments |
//! | `run` | reads a run from its pack, and follows it when it moves |
//! | `direct` | the memory and the pack for a run that bypasses the log |
//! | `stripe_memory` | how that memory is shared |
//! | `lease_queue` | how runs wait for the leases of a shard |
//! | `overflow` | which smaller bodies bypass a busy log |
//! | `append` | encodes such a run, and appends it to the pack |
//! | `space` | holds back writes while packing frees space in the data directories |
//!
//! Elsewhere: the files on a drive (`storage::drive`), the rows (`state::packs`), packing loose runs
//! and repairing packs (`minikv-drives`).

mod append;
mod blocks;
mod direct;
mod error;
mod lease_queue;
mod map;
mod overflow;
mod rpc;
mod run;
mod space;
mod stripe;
mod stripe_memory;

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use minikv_base::env::memory;
use minikv_base::ids::{DriveId, GroupId, NodeId, StageId};
use minikv_storage::drive::Drive;
use parking_lot::RwLock;
use tokio::sync::Semaphore;

pub(crate) use self::append::{RunAppender, read_back};
use self::blocks::Hedging;
use self::direct::DirectWrites;
pub use self::direct::{AppendService, DirectWriteCounts};
pub(crate) use self::direct::{NoPack, lease_command};
pub use self::error::FragmentError;
pub(crate) use self::lease_queue::LeaseTurn;
pub use self::lease_queue::MAX_LEASES;
pub use self::map::DriveMap;
use self::map::MapCache;
pub use self::rpc::{error_answer, piece_from_wire};
pub(crate) use self::run::RunReader;
pub use self::space::SpaceGate;
pub(crate) use self::stripe::{Stripe, in_stripes};
pub(crate) use self::stripe_memory::MemoryShare;
use crate::group::cluster_cache::ClusterCache;
use crate::group::registry::Registry;
use crate::replica::peers::Peers;

/// A stage that no entry opens. While it is pinned, the group's leader releases no packed run. A
/// backup uses it, because it cannot pin every run that it has yet to read.
pub fn all_packed_runs(group: GroupId) -> StageId {
    StageId {
        group,
        incarnation: 0,
        index: 0,
    }
}

/// This node's client for all drives of the cluster.
pub struct Drives {
    groups: Arc<Registry>,
    cluster_cache: Arc<ClusterCache>,
    link: OnceLock<DriveLink>,
    local: RwLock<Vec<Arc<Drive>>>,
    map: MapCache,
    hedging: Hedging,
    direct: DirectWrites,
    /// One permit for each read of about a MiB that downloads may start beyond their own share.
    pub(crate) reads_ahead: Arc<Semaphore>,
    pub space: SpaceGate,
    /// The recovered groups whose rows have not been compared with the drives yet. Data that seems
    /// lost may be in a newer pack.
    pub reattaching: RwLock<BTreeSet<GroupId>>,
    /// Reads that were decoded from parity since the process started.
    pub degraded_reads: AtomicU64,
}

/// How this node reaches drives.
pub struct DriveLink {
    pub node: NodeId,
    pub peers: Option<Arc<dyn Peers>>,
    /// Use every local drive, even one that group 0 assigns to another node. For reading a stopped
    /// store.
    pub uses_any_drive: bool,
}

impl Drives {
    pub fn new(groups: Arc<Registry>, cluster_cache: Arc<ClusterCache>) -> Drives {
        Drives {
            groups,
            cluster_cache,
            link: OnceLock::new(),
            local: RwLock::default(),
            map: MapCache::default(),
            hedging: Hedging::default(),
            direct: DirectWrites::default(),
            reads_ahead: Arc::new(Semaphore::new(
                ((memory::budget() >> 28) as usize).clamp(memory::scaled(32).min(16), 1024),
            )),
            space: SpaceGate::default(),
            reattaching: RwLock::default(),
            degraded_reads: AtomicU64::new(0),
        }
    }

    /// Only the first call has an effect.
    pub fn connect(&self, link: DriveLink) {
        _ = self.link.set(link);
    }

    pub fn set_local(&self, drives: Vec<Arc<Drive>>) {
        *self.local.write() = drives;
    }

    /// Whether the cluster has ever had a drive, as far as this node knows.
    pub fn exist(&self) -> bool {
        self.cluster_cache.drives_revision() > 0
    }

    /// The drives that `local` finds.
    pub fn local_ids(&self) -> Vec<DriveId> {
        let mut ids: Vec<_> = self
            .local
            .read()
            .iter()
            .filter_map(|drive| drive.online_id())
            .collect();
        ids.retain(|id| self.local(*id).is_some());
        ids
    }

    /// This node's drives that are online.
    pub fn online(&self) -> Vec<Arc<Drive>> {
        let mut drives = self.local.read().clone();
        drives.retain(|drive| drive.online_id().is_some());
        drives
    }

    /// The drive, if it is online here. A drive that group 0 assigns to another node is not used,
    /// because it may be a clone.
    pub fn local(&self, id: DriveId) -> Option<Arc<Drive>> {
        let link = self.link.get()?;
        let is_ours = link.uses_any_drive || self.map().node_of(id) == Some(link.node);
        let local = self.local.read();
        let found = local.iter().find(|drive| drive.online_id() == Some(id));
        found
            .filter(|_| minikv_base::planted!("cloned-drive-used", true, is_ours))
            .cloned()
    }
}
