//! Startup options of a node: data directory, cluster, size limits and intervals.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::ids::NodeId;
use minikv_base::types::Credentials;
use minikv_base::types::lifecycle::Lifecycle;
use minikv_drives::{DriveOptions, PackLimits};
use minikv_state::cluster_version::ClusterVersion;
use minikv_storage::log::FsyncPolicy;

/// Options for starting a node. `NodeOptions::new(dir)` gives the defaults that users get.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// Created if missing.
    pub data_dir: PathBuf,
    /// The storage engine for rows.
    pub engine: EngineKind,
    /// Whether an acknowledged write is fsynced. A vote always is.
    pub fsync: FsyncPolicy,
    /// The number of data groups. Only used when the data directory is new.
    pub data_groups: u16,
    /// Root credentials: seeded when the directory is new, replaced when they differ. If `None`, a
    /// new directory gets random ones and an existing one keeps its own.
    pub root: Option<Credentials>,
    /// Size limits and intervals, for tests and small machines.
    pub limits: Limits,
    /// Decides which versions of a bucket are due to expire; `None`: nothing expires.
    pub lifecycle: Option<Arc<dyn Lifecycle>>,
    /// The cluster that this node belongs to; `None`: it is a single node.
    pub cluster: Option<Cluster>,
    /// The newest cluster version that this build supports. Tests change it to simulate an older or
    /// newer build.
    pub newest_version: ClusterVersion,
    /// Caps the version of a new cluster, so that a node with an older build can join it. If
    /// `None`, the cluster starts at the newest version that its founders support.
    pub max_initial_version: Option<ClusterVersion>,
    /// The details that this node advertises to its cluster.
    pub presence: Presence,
    /// The replica count once there are enough nodes: 3 or 5. If `None`, use the cluster's. Only
    /// takes effect while there is one node.
    pub replicas: Option<usize>,
    /// The drives for large objects. Without any, they stay in the data directory.
    pub drives: DriveOptions,
}

/// The details that a node advertises to its cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Presence {
    /// The `HOST:PORT` for other nodes. On a gateway: the one for clients.
    pub address: String,
    /// Nodes that fail together share a zone; the members of a group are spread over zones.
    pub zone: String,
    /// Share of the groups that this node takes, relative to the others. 0 means the size of its disk in GiB.
    pub weight: u32,
    /// Identifies the disk among all disks that a node has ever had. If empty, a new disk generates
    /// a random ID when it joins.
    pub disk: Vec<u8>,
    /// Addresses of other nodes, for when the stored ones are wrong or missing.
    pub peers: Vec<(u64, String)>,
}

/// How a node became a member of its cluster. Must be the same at every start.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Cluster {
    /// It founded the cluster, alone or with others.
    Found(Founders),
    /// It joined an existing cluster.
    Join(Joining),
}

/// Nodes that found a cluster together: each is a voter of every group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Founders {
    /// The cluster ID: the same on all founders, and unique to this cluster.
    pub cluster: u128,
    /// This node's id.
    pub this: u64,
    /// All ids, ascending. The first node writes the first entries.
    pub nodes: Vec<u64>,
}

/// The cluster that an empty disk joins, and its node ID there. If the ID is a gateway ID, the
/// process stores nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Joining {
    /// The cluster's id.
    pub cluster: u128,
    /// This node's ID. The cluster rejects an ID that another disk has used.
    pub this: u64,
    /// Cluster nodes to contact.
    pub seeds: Vec<u64>,
}

/// The engine that stores the rows. The log is the source of truth, so the engine may change
/// between starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum EngineKind {
    /// SSTables on disk, with a memtable.
    #[default]
    Native,
    /// All rows in memory, rebuilt at start.
    Memory,
    /// sled, with a memtable. It does its own I/O, so it needs a real disk.
    Sled,
    /// RocksDB, with a memtable. It does its own I/O, so it needs a real disk. Requires the
    /// `rocksdb` feature.
    Rocksdb,
}

/// A node's size limits and intervals.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The total memtable size of all groups that triggers a checkpoint.
    pub overlay_bytes: usize,
    /// Block cache shared by all groups.
    pub block_cache_bytes: usize,
    /// Log bytes since a group's last checkpoint that trigger the next one.
    pub checkpoint_log_bytes: u64,
    /// Entries since a group's last checkpoint that trigger the next one.
    pub checkpoint_entries: u64,
    /// Log bytes that a group retains behind its checkpoints. A replica that lags further receives
    /// a snapshot.
    pub keep_log_bytes: u64,
    /// The maximum log segment size; the first segments are at most 4 MiB. `None`: min(256 MiB,
    /// capacity / 64). At least 256 KiB. Entries and frames are at most half of it.
    pub segment_bytes: Option<u32>,
    /// The chunk size of large objects: 4 MiB, or smaller in tests.
    pub chunk_bytes: u32,
    /// Content of up to this many bytes is stored inline.
    pub inline_bytes: usize,
    /// Maximum bytes of entries in flight to the log. Further callers wait.
    pub propose_window_bytes: u32,
    /// Maximum bytes of frames in flight to the log. Further callers wait.
    pub frame_window_bytes: u32,
    /// A stage without progress for this long is abandoned.
    pub abandon_after: Duration,
    /// Chunks are released this long after their last reference was deleted.
    pub release_after: Duration,
    /// An upload is aborted this long after it was opened.
    pub upload_expiry: Duration,
    /// A session without commands for this long is ended.
    pub session_idle: Duration,
    /// Interval between two sweeps of stages, free lists, uploads and sessions.
    pub sweep_every: Duration,
    /// Interval between two rounds of compaction.
    pub compact_every: Duration,
    /// The scrubber reads everything on the disk once in this time.
    pub scrub_every: Duration,
    /// After this much idle time, a log writer appends an empty batch to record that its last batch
    /// is durable.
    pub empty_batch_delay: Duration,
    /// The disk counts as stalled once an fsync takes longer than this.
    pub stall_timeout: Duration,
    /// Interval between two checks of how evenly leaders are spread. `None`: they are moved only on an
    /// operator's request.
    pub balance_leaders_every: Option<Duration>,
    /// The replicas of a node that has been down for this long are rebuilt on other nodes.
    pub rebuild_nodes_after: Duration,
    pub packs: PackLimits,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            overlay_bytes: 64 << 20,
            block_cache_bytes: 64 << 20,
            checkpoint_log_bytes: 64 << 20,
            checkpoint_entries: 5_000,
            keep_log_bytes: 256 << 20,
            segment_bytes: None,
            chunk_bytes: 4 << 20,
            inline_bytes: 64 << 10,
            propose_window_bytes: 32 << 20,
            frame_window_bytes: 32 << 20,
            abandon_after: Duration::from_secs(600),
            release_after: Duration::from_secs(900),
            upload_expiry: Duration::from_secs(7 * 24 * 3600),
            session_idle: Duration::from_secs(600),
            sweep_every: Duration::from_secs(30),
            compact_every: Duration::from_secs(10),
            scrub_every: Duration::from_secs(14 * 24 * 3600),
            empty_batch_delay: Duration::from_millis(100),
            stall_timeout: Duration::from_secs(2),
            balance_leaders_every: Some(Duration::from_secs(15)),
            rebuild_nodes_after: PackLimits::default().rebuild_after,
            packs: PackLimits::default(),
        }
    }
}

impl NodeOptions {
    /// The defaults, on this directory.
    pub fn new(data_dir: impl Into<PathBuf>) -> NodeOptions {
        NodeOptions {
            data_dir: data_dir.into(),
            engine: EngineKind::default(),
            fsync: FsyncPolicy::default(),
            data_groups: 8,
            root: None,
            limits: Limits::default(),
            lifecycle: None,
            cluster: None,
            newest_version: ClusterVersion::NEWEST,
            max_initial_version: None,
            presence: Presence::default(),
            replicas: None,
            drives: DriveOptions::default(),
        }
    }

    /// The version that all nodes and gateways must support. It is lower than `OLDEST` only in tests
    /// that simulate an older build.
    pub(super) fn oldest_version(&self) -> ClusterVersion {
        ClusterVersion::OLDEST.min(self.newest_version)
    }

    /// The first voters of every group, ascending. A node that joins has none: it forms no group.
    pub(super) fn first_voters(&self, this: NodeId) -> Vec<NodeId> {
        match &self.cluster {
            Some(Cluster::Found(founders)) => founders.nodes.iter().copied().map(NodeId).collect(),
            Some(Cluster::Join(_)) => Vec::new(),
            None => vec![this],
        }
    }

    /// The cluster nodes that are known before any peer has responded.
    pub(super) fn first_peers(&self) -> Vec<NodeId> {
        let ids = match &self.cluster {
            Some(Cluster::Found(founders)) => &founders.nodes[..],
            Some(Cluster::Join(joining)) => &joining.seeds[..],
            None => &[],
        };
        ids.iter().copied().map(NodeId).collect()
    }
}

impl Cluster {
    /// The cluster's id and this node's.
    pub(super) fn ids(&self) -> (u128, u64) {
        match self {
            Cluster::Found(founders) => (founders.cluster, founders.this),
            Cluster::Join(joining) => (joining.cluster, joining.this),
        }
    }
}
