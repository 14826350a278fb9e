//! The work on packs that the leader of their group does.
//!
//! | file | |
//! |---|---|
//! | `backfill` | starts packing in a shard, and queues the runs that were stored earlier |
//! | `pack_loose` | decides when loose runs are packed |
//! | `small_objects` | moves small objects out of crowded data directories |
//! | `on_request` | packs given runs during a restore |
//! | `write` | writes one pack |
//! | `appends` | offers packs to writers that append their own runs, and closes those packs |
//! | `lost_runs` | checks that such a pack holds no run that its group has lost |
//! | `release` | releases superseded locations, and tracks the space in the data directory |
//! | `maintain` | drops, repairs, repacks and rebalances |
//! | `repack` | rewrites packs as one |
//! | `salvage` | saves what is readable of a pack with fewer than k intact fragments |
//! | `moves` | rebuilds or moves fragments of one pack |
//! | `copy_fragment` | copies one of them |
//! | `copy_pace` | shares the disks, the memory and the cores among those copies |
//! | `reattach` | restores rows from fragment files after a recovery |
//! | `lost` | in group 0: declares offline drives lost |
//!
//! Always true: nothing here must survive a change of leader. Apply rejects entries that are out of
//! date, and the next leader abandons unfinished files.

mod appends;
mod backfill;
mod copy_fragment;
mod copy_pace;
mod lost;
mod lost_runs;
mod maintain;
mod moves;
mod on_request;
mod pack_loose;
mod reattach;
mod release;
mod repack;
mod salvage;
mod small_objects;
mod write;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::env::random;
use minikv_base::ids::{DriveId, GroupId, StageId};
use minikv_base::types::KvError;
use minikv_cluster::group::Group;
use minikv_proto::drive::GroupSurvey;
use minikv_proto::entry::Domains;
use minikv_proto::row::MemberRole;
use minikv_state::packs::tolerance::Tolerance;
use minikv_state::read::{self, StoredPack};
use minikv_storage::engine::unreadable;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::node::DriveNode;
use crate::plan::progress::RebuildHistory;
use crate::plan::topology::Topology;

/// The age of reports that is good enough for choosing drives.
const FRESH: Duration = Duration::from_secs(1);
/// The age of reports that is good enough for noticing that there is work.
const RECENT: Duration = Duration::from_secs(30);
/// Data that could not be read is left alone for this long, so that it does not block other work.
const RETRY_UNREADABLE_AFTER: Duration = Duration::from_secs(30);

pub(crate) struct Packer {
    node: Arc<DriveNode>,
    /// The upper half of this process's nonces (`state::packs::placers`).
    tag: u64,
    /// The nonces of the placements that this process is writing.
    writing: Mutex<BTreeSet<u64>>,
    offers: Mutex<appends::Offers>,
    checked: Mutex<lost_runs::CheckedPacks>,
    salvages: Mutex<salvage::SalvageAttempts>,
    small_objects: Mutex<small_objects::SmallObjectPasses>,
    /// `DriveNode::bytes_transferred` at the last round of packing.
    transferred: AtomicU64,
    /// One permit per MiB of buffers.
    memory: Semaphore,
    memory_mib: u32,
    pace: copy_pace::CopyPace,
    /// Runs that could not be read: since when, and why.
    unreadable: Mutex<BTreeMap<StageId, (Instant, String)>>,
    /// For each group that an operator is flushing: the last stage to pack, and when it was last asked for.
    flushes: Mutex<BTreeMap<GroupId, (StageId, Instant)>>,
    /// When all shards were last packed because one had old runs.
    packed_all_at: Mutex<Option<Instant>>,
    /// Why the last attempt to pack loose runs failed.
    blocked: Mutex<Option<String>>,
    space: Mutex<release::SpaceHistory>,
    maintenance: tokio::sync::Mutex<maintain::MaintenanceHistory>,
    /// In group 0: since when this leader has seen each drive offline.
    offline_since: Mutex<BTreeMap<DriveId, Instant>>,
    /// The last survey of each group that this node leads.
    pub surveys: Mutex<Vec<GroupSurvey>>,
    pub rebuild: Mutex<RebuildHistory>,
    pub counters: PackCounters,
    pub wake: PackerWakeups,
}

/// Bytes since the process started.
#[derive(Default)]
pub(crate) struct PackCounters {
    pub packed: AtomicU64,
    pub repacked: AtomicU64,
    pub rebuilt: AtomicU64,
}

#[derive(Default)]
pub(crate) struct PackerWakeups {
    pub backfill: Arc<Notify>,
    pub pack: Arc<Notify>,
    pub maintain: Arc<Notify>,
    pub small_objects: Arc<Notify>,
}

/// Protects new placements from being abandoned, until it is dropped.
struct Writing<'a> {
    packer: &'a Packer,
    nonce: u64,
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        self.packer.writing.lock().remove(&self.nonce);
    }
}

impl Packer {
    pub(crate) fn new(node: Arc<DriveNode>) -> Packer {
        let memory_mib = write::memory_mib();
        Packer {
            pace: copy_pace::CopyPace::new(memory_mib, !node.is_alone),
            node,
            tag: random::u64() >> 32,
            writing: Mutex::default(),
            offers: Mutex::default(),
            checked: Mutex::default(),
            salvages: Mutex::default(),
            small_objects: Mutex::default(),
            transferred: AtomicU64::new(0),
            memory: Semaphore::new(memory_mib as usize),
            memory_mib,
            unreadable: Mutex::default(),
            flushes: Mutex::default(),
            packed_all_at: Mutex::default(),
            blocked: Mutex::default(),
            space: Mutex::default(),
            maintenance: tokio::sync::Mutex::default(),
            offline_since: Mutex::default(),
            surveys: Mutex::default(),
            rebuild: Mutex::default(),
            counters: PackCounters::default(),
            wake: PackerWakeups::default(),
        }
    }

    fn begin_writing(&self) -> Writing<'_> {
        let nonce = self.tag << 32 | random::u64() >> 32;
        self.writing.lock().insert(nonce);
        Writing {
            packer: self,
            nonce,
        }
    }

    /// Whether this process has placed all files of a pack.
    fn has_placed(&self, pack: &StoredPack) -> bool {
        let mut files = pack.live_files();
        files.all(|(_, name)| name.nonce >> 32 == self.tag)
    }

    /// Why this run was recently unreadable, if it was.
    fn recently_unreadable(&self, stage: StageId) -> Option<String> {
        let unreadable = self.unreadable.lock();
        let (since, why) = unreadable.get(&stage)?;
        (since.elapsed() < RETRY_UNREADABLE_AFTER).then(|| why.clone())
    }

    fn note_unreadable(&self, stage: StageId, why: String) {
        let mut unreadable = self.unreadable.lock();
        unreadable.retain(|_, (since, _)| since.elapsed() < RETRY_UNREADABLE_AFTER);
        unreadable.insert(stage, (clock::now(), why));
    }
}

/// The members of a group, and what its packs must survive.
pub(crate) fn members_and_tolerance(
    group: &Group,
    topology: &Topology,
) -> Result<(Vec<Domains>, Tolerance), KvError> {
    let members = read::members(&*group.replica.view()).map_err(unreadable)?;
    let staying = members
        .iter()
        .filter(|member| matches!(member.role(), MemberRole::Member | MemberRole::Admitted));
    let members = topology.members(staying.map(|member| member.node));
    let needed = Tolerance::of_group(&members).higher(topology.needed);
    Ok((members, needed))
}
