//! What all work on drives needs from its node, and the reports of the other nodes.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::disk::{Backing, Disk};
use minikv_base::ids::{GroupId, NodeId, PackId, VShard};
use minikv_base::types::KvError;
use minikv_cluster::group::Group;
use minikv_cluster::pack::{DriveMap, Drives};
use minikv_cluster::shard::router::Router;
use minikv_cluster::store::log_failed;
use minikv_proto::control::DataDirSpace;
use minikv_proto::drive::{self as wire, drive_request::What};
use minikv_proto::entry::{self, change_packs::Change};
use minikv_proto::row;
use minikv_state::apply_result::{ApplyResult, Done, TryAgain};
use minikv_state::entry::Body;
use minikv_storage::drive::{BLOCK_BYTES, CELL_BLOCKS, DriveError, PAGE_BLOCK_BYTES};
use minikv_storage::log::Log;
use minikv_storage::mirror::MirroredDisk;
use parking_lot::Mutex;
use prost::Message;

use crate::local::rollback::GroupPosition;
use crate::plan::space::DriveSpace;
use crate::plan::topology::{NodeReports, Topology};
use crate::reclaim::ReclaimState;
use crate::recovery::Recovered;
use crate::snapshots::Snapshots;

/// A node that takes longer to report counts as offline.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for a node whose drives are all lost, so that it does not slow their rebuild.
const LOST_NODE_TIMEOUT: Duration = Duration::from_millis(500);

/// How often a choice of drives for a client refreshes the reports, and how long it waits for them.
const REFRESH_EVERY: Duration = Duration::from_secs(1);
const REFRESH_TIMEOUT: Duration = Duration::from_millis(300);

/// The drives that a node is started with.
#[derive(Clone, Default)]
pub struct DriveOptions {
    /// An empty or missing directory is formatted, unless the node has had a drive there.
    pub paths: Vec<PathBuf>,
    /// Use the widest scheme with this many parity fragments, unless an operator has set a scheme.
    pub parity: Option<usize>,
    /// Read the drives on this disk, and never write to them. For reading a stopped store.
    pub read_only: Option<Arc<dyn Disk>>,
    /// The data directory, if it is mirrored over the drives. Its copies then follow them.
    pub mirror: Option<Arc<MirroredDisk>>,
    /// Can forbid formatting a path, for reasons that lie outside that directory.
    pub check_location: Option<LocationCheck>,
    /// Set if the data directory holds the store's key ring. Snapshots then check that file.
    pub key_ids: Option<KeyIdReader>,
}

/// Returns the IDs of the keys in a key ring file.
pub type KeyIdReader = fn(&[u8]) -> std::collections::BTreeSet<String>;

/// May block.
pub type LocationCheck = fn(&Path) -> io::Result<()>;

impl std::fmt::Debug for DriveOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut shown = f.debug_struct("DriveOptions");
        shown
            .field("paths", &self.paths)
            .field("parity", &self.parity);
        shown.finish_non_exhaustive()
    }
}

/// Sizes and delays of packing and rebuilding.
#[derive(Clone, Copy, Debug)]
pub struct PackLimits {
    /// The largest pack, unless a single run is larger. A shard is packed once it has a quarter of this.
    pub pack_bytes: u64,
    /// All loose data is packed once some of it has waited this long.
    pub pack_after: Duration,
    /// A drive's fragments are rebuilt once it has been offline this long.
    pub rebuild_after: Duration,
    /// How often each drive's files are compared with the rows.
    pub check_every: Duration,
    /// Smaller in tests.
    pub block_bytes: u32,
    pub cell_blocks: u32,
}

impl Default for PackLimits {
    fn default() -> PackLimits {
        PackLimits {
            pack_bytes: 1 << 30,
            pack_after: Duration::from_secs(4 * 3600),
            rebuild_after: Duration::from_secs(30 * 60),
            check_every: Duration::from_secs(24 * 3600),
            block_bytes: BLOCK_BYTES,
            cell_blocks: CELL_BLOCKS,
        }
    }
}

/// This start of the node.
pub struct NodeBoot {
    pub number: u64,
    pub nonce: u128,
    /// Whether a start with this number and nonce is known not to be in this data directory's past.
    pub is_foreign: Box<dyn Fn(u64, u128) -> bool + Send + Sync>,
}

/// The parts of a node that drives use.
pub struct NodeContext {
    pub disk: Arc<dyn Disk>,
    pub data_dir: PathBuf,
    pub cluster: u128,
    pub id: NodeId,
    pub boot: NodeBoot,
    /// Whether the node has no peers, which would detect an old data directory.
    pub is_alone: bool,
    pub router: Arc<Router>,
    pub log: Arc<Log>,
    /// Whether entries are acknowledged before they are fsynced.
    pub has_relaxed_fsync: bool,
    pub options: DriveOptions,
    pub limits: PackLimits,
    pub release_after: Duration,
    pub scrub_every: Duration,
}

/// Builds this node's own report.
pub(crate) type OwnReport = Box<dyn Fn() -> wire::NodeDrives + Send + Sync>;

/// See the file header.
pub(crate) struct DriveNode {
    pub context: NodeContext,
    /// Whether loose data takes up much of the data directory's free space.
    pub is_filling: AtomicBool,
    /// Whether this node's data directory has space, or is gaining some.
    pub is_freeing: AtomicBool,
    pub own_report: std::sync::OnceLock<OwnReport>,
    /// What the data directory is stored on, if that is known and there is no mirror.
    pub data_dir_backing: Option<Backing>,
    /// What each node, including this one, last reported about its data directory.
    pub data_dirs: Mutex<BTreeMap<NodeId, DataDirSpace>>,
    /// Each group's position when this process first read it.
    pub start_positions: Mutex<BTreeMap<GroupId, GroupPosition>>,
    pub snapshots: Snapshots,
    pub reclaim: Mutex<ReclaimState>,
    pub recovered: Recovered,
    /// When the other nodes were last asked for their reports. Held while they are asked.
    asked_at: tokio::sync::Mutex<Option<Instant>>,
    reports: Mutex<NodeReports>,
    refreshed_for_client_at: Mutex<Option<Instant>>,
}

impl std::ops::Deref for DriveNode {
    type Target = NodeContext;

    fn deref(&self) -> &NodeContext {
        &self.context
    }
}

pub(crate) fn drive_failed(error: impl Into<DriveError>) -> KvError {
    match error.into() {
        DriveError::Damaged(what) => KvError::Damaged(what),
        DriveError::Unavailable(why) => KvError::Unavailable(why),
    }
}

/// Commits an entry. Anything but success is an error.
pub(crate) async fn commit(group: &Group, body: Body) -> Result<Done, KvError> {
    match group.propose_idempotent(body).await? {
        ApplyResult::Done(done) => Ok(done),
        ApplyResult::Refused(refusal) => Err(refusal.into()),
        ApplyResult::TryAgain(again) => Err(KvError::Unavailable(format!("{}: {again}", group.id))),
    }
}

pub(crate) async fn change_packs(
    group: &Group,
    vshard: VShard,
    pack: Option<PackId>,
    change: Change,
) -> Result<Done, KvError> {
    let change = entry::ChangePacks {
        vshard: u32::from(vshard.0),
        pack: pack.map(PackId::to_row),
        change: Some(change),
    };
    commit(group, Body::ChangePacks(change)).await
}

fn has_only_lost_drives(map: &DriveMap, node: NodeId) -> bool {
    let rows = map.drives.values().filter(|row| row.node == node.0);
    let states = rows.map(row::Drive::state);
    let mut states = states
        .filter(|state| *state != row::DriveState::Removed)
        .peekable();
    states.peek().is_some() && states.all(|state| state == row::DriveState::Lost)
}

impl DriveNode {
    pub(crate) fn new(context: NodeContext, recovered: Recovered) -> DriveNode {
        let is_plain = context.options.mirror.is_none() && !context.id.is_gateway();
        let backing = is_plain.then(|| context.disk.backing(&context.data_dir));
        let data_dir_backing = backing.transpose().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot tell whether drives share the data directory's file system");
            None
        });
        DriveNode {
            snapshots: Snapshots::load(&*context.disk, &context.data_dir),
            context,
            reclaim: Mutex::default(),
            recovered,
            data_dir_backing,
            data_dirs: Mutex::default(),
            start_positions: Mutex::default(),
            is_filling: AtomicBool::new(false),
            is_freeing: AtomicBool::new(true),
            own_report: std::sync::OnceLock::new(),
            asked_at: tokio::sync::Mutex::default(),
            reports: Mutex::default(),
            refreshed_for_client_at: Mutex::default(),
        }
    }

    pub(crate) fn drives(&self) -> &Arc<Drives> {
        &self.router.drives
    }

    pub(crate) fn group_of(&self, vshard: VShard) -> Result<Arc<Group>, KvError> {
        self.router.groups.get(self.router.map().home(vshard).group)
    }

    /// The data groups that this node leads. Damaged rows may hide references, so a group that has
    /// any is left alone.
    pub(crate) fn led_groups(&self) -> Vec<Arc<Group>> {
        let groups = self.router.groups.data();
        groups
            .filter(|group| group.leads() && !group.has_unreadable_rows())
            .collect()
    }

    /// Makes the committed entries durable before files are created or deleted because of them.
    pub(crate) async fn sync_log(&self) -> Result<(), KvError> {
        if self.has_relaxed_fsync {
            self.log.sync().await.map_err(log_failed)?;
        }
        Ok(())
    }

    /// The nodes of the cluster other than this one.
    pub(crate) fn other_nodes(&self) -> Vec<NodeId> {
        let cache = &self.router.cluster_cache;
        cache.with(|known| known.present().filter(|node| *node != self.id).collect())
    }

    /// The reports of all nodes. Those of other nodes are at most `max_age` old.
    pub(crate) async fn reports(&self, max_age: Duration) -> NodeReports {
        self.refresh_reports(max_age).await;
        self.latest_reports()
    }

    async fn refresh_reports(&self, max_age: Duration) {
        let wanted_at = clock::now();
        let mut asked_at = self.asked_at.lock().await;
        if asked_at.is_none_or(|at| at + max_age < wanted_at) {
            let (began, reports) = (clock::now(), self.request_reports(false).await);
            (*asked_at, *self.reports.lock()) = (Some(began), reports);
        }
    }

    pub(crate) fn latest_reports(&self) -> NodeReports {
        let mut reports = self.reports.lock().clone();
        if let Some(own) = self.own_report.get().filter(|_| !self.id.is_gateway()) {
            reports.insert(self.id, own());
        }
        reports
    }

    /// The current reports of the other nodes. With `probe`, they check their drives first.
    pub(crate) async fn request_reports(&self, probe: bool) -> NodeReports {
        let map = &self.drives().map();
        let asked = self.other_nodes().into_iter().map(|node| async move {
            let timeout = if !probe && has_only_lost_drives(map, node) {
                LOST_NODE_TIMEOUT
            } else {
                REPORT_TIMEOUT
            };
            let what = What::Report(wire::Report { probe });
            let answer = self.drives().ask(node, what, timeout).await.ok()?;
            let data_dir = DataDirSpace::decode(answer.bytes).ok()?;
            self.data_dirs.lock().insert(node, data_dir);
            Some((node, answer.report?))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    pub(crate) fn topology_of(&self, map: &DriveMap, reports: &NodeReports) -> Topology {
        self.router
            .cluster_cache
            .with(|cluster| Topology::new(map, cluster, reports))
    }

    /// The drives, with reports that are at most `max_age` old.
    pub(crate) async fn topology(&self, max_age: Duration) -> Result<Topology, KvError> {
        let map = self.drives().refresh_map().await?;
        Ok(self.topology_of(&map, &self.reports(max_age).await))
    }

    /// Like `topology`, for a client that is waiting. A silent node delays few clients, and those
    /// only briefly.
    pub(crate) async fn latest_topology(&self) -> Result<Topology, KvError> {
        let map = self.drives().refresh_map().await?;
        let is_due = {
            let mut at = self.refreshed_for_client_at.lock();
            let is_due = at.is_none_or(|at| at.elapsed() >= REFRESH_EVERY);
            if is_due {
                *at = Some(clock::now());
            }
            is_due
        };
        if is_due {
            // Older reports cost at most a retry in the log.
            _ = clock::timeout(REFRESH_TIMEOUT, self.refresh_reports(REFRESH_EVERY)).await;
        }
        Ok(self.topology_of(&map, &self.latest_reports()))
    }

    /// Changes while this node reads or writes fragments.
    pub(crate) fn bytes_transferred(&self) -> u64 {
        let own = self.own_report.get().map(|own| own()).unwrap_or_default();
        let local = own.drives.iter();
        let local: u64 = local.map(|one| one.read_bytes + one.written_bytes).sum();
        local + self.drives().direct_write_counts().bytes
    }

    /// Longer runs are written straight to the drives: 4 MiB, unless a test has smaller cells. So are
    /// runs of at least a quarter of this, while the log is busy.
    pub(crate) fn direct_threshold(&self) -> u64 {
        u64::from(self.limits.block_bytes) * u64::from(self.limits.cell_blocks)
    }

    /// The cells of such runs are smaller, because a writer holds a whole stripe in memory.
    pub(crate) fn appended_cell_blocks(&self) -> u32 {
        (self.direct_threshold() / 4 / u64::from(PAGE_BLOCK_BYTES)).max(2) as u32
    }

    /// Smaller contents stay in the data directory: 1 KiB, unless a test has smaller blocks. Their rows
    /// in a pack would take up much of what they free.
    pub(crate) fn min_packed_len(&self) -> u32 {
        self.limits.block_bytes / 64
    }

    pub(crate) fn space_of(&self, topology: Topology) -> DriveSpace {
        let data_dirs = self.data_dirs.lock().clone();
        DriveSpace {
            topology,
            data_dirs,
        }
    }

    /// Like `topology`, for work that writes fragments.
    pub(crate) async fn space(&self, max_age: Duration) -> Result<DriveSpace, KvError> {
        Ok(self.space_of(self.topology(max_age).await?))
    }

    /// Whether any node's data directory is filling up.
    pub(crate) async fn is_any_filling(&self, max_age: Duration) -> bool {
        self.is_filling.load(Ordering::Relaxed)
            || self
                .reports(max_age)
                .await
                .values()
                .any(|report| report.filling)
    }

    /// Changes drive rows, unless they differ from `map` by now. Returns whether it did.
    pub(crate) async fn change_drives(
        &self,
        map: &DriveMap,
        drives: Vec<row::Drive>,
        choice: Option<row::SchemeChoice>,
    ) -> Result<bool, KvError> {
        let revision = map.settings.revision;
        let body = Body::ChangeDrives(entry::ChangeDrives {
            revision,
            drives,
            choice,
        });
        let changed = match self.router.directory()?.propose_idempotent(body).await? {
            ApplyResult::Done(_) => true,
            ApplyResult::TryAgain(TryAgain::StaleEpoch(_)) => false,
            other => return Err(KvError::Unavailable(format!("group 0: {other}"))),
        };
        self.drives().reload_map().await?;
        Ok(changed)
    }
}
