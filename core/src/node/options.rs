//! What a node is started with: its data directory, its cluster, its sizes and times.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::ids::NodeId;
use crate::log::FsyncPolicy;
use crate::state::cluster_version::ClusterVersion;
use crate::types::Credentials;
use crate::types::lifecycle::Lifecycle;

/// How a node is started. `NodeOptions::new(dir)` is what a user gets.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// Made when absent.
    pub data_dir: PathBuf,
    /// Where rows live.
    pub engine: EngineKind,
    /// Whether an acknowledged write is fsynced. A vote always is.
    pub fsync: FsyncPolicy,
    /// Data groups; only used when the data directory is new.
    pub data_groups: u16,
    /// Root credentials: seeded when the directory is new, replaced when they differ. `None`: random ones when new, else kept.
    pub root: Option<Credentials>,
    /// Sizes and times, for tests and small machines.
    pub limits: Limits,
    /// Decides which versions of a bucket are due to expire; `None`: nothing expires.
    pub lifecycle: Option<Arc<dyn Lifecycle>>,
    /// The cluster that this node belongs to; `None`: it is a single node.
    pub cluster: Option<Cluster>,
    /// The newest cluster version that this build reads. Tests take another one to be an older or a newer build.
    pub newest_version: ClusterVersion,
    /// A new cluster starts at this version at most, because a node of an older build is to join it. `None`: at the newest version that
    /// its founders read.
    pub max_initial_version: Option<ClusterVersion>,
    /// What this node tells its cluster of itself.
    pub presence: Presence,
    /// Copies of everything, once there are as many nodes: 3 or 5. `None`: what the cluster has. Counts while there is one node.
    pub replicas: Option<usize>,
}

/// What a node tells its cluster of itself.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Presence {
    /// `HOST:PORT` at which other nodes reach it. Of a gateway: at which clients do.
    pub address: String,
    /// Nodes that fail together share a zone; the members of a group are spread over zones.
    pub zone: String,
    /// Share of the groups that this node takes, relative to the others; 0 counts as 1.
    pub weight: u32,
    /// Names the disk among all that ever belonged to a node. Empty: a new disk that joins draws a name.
    pub disk: Vec<u8>,
    /// Addresses of other nodes, for a start at which the known ones are wrong or none is known.
    pub peers: Vec<(u64, String)>,
}

/// How a node came to its cluster. The same at every start.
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
    /// The same on all of them, and on no node of another cluster.
    pub cluster: u128,
    /// This node's id.
    pub this: u64,
    /// All ids, ascending. The first node writes the first entries.
    pub nodes: Vec<u64>,
}

/// The cluster that an empty disk joins, and the node that it becomes there. With an id of a gateway it holds nothing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Joining {
    /// The cluster's id.
    pub cluster: u128,
    /// This node's id. The cluster refuses one that another disk had before.
    pub this: u64,
    /// Nodes of the cluster to ask.
    pub seeds: Vec<u64>,
}

/// Which engine holds the rows. The log is the truth, so the engine may change between starts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum EngineKind {
    /// Runs on disk under an overlay.
    #[default]
    Native,
    /// All rows in memory, rebuilt at start.
    Memory,
    /// sled under an overlay. It does its own I/O: only on the real disk.
    Sled,
    /// RocksDB under an overlay. It does its own I/O: only on the real disk, and only when built with feature `rocksdb`.
    Rocksdb,
}

/// Sizes and times that a node keeps to.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Overlays of all groups together, before a checkpoint is made.
    pub overlay_bytes: usize,
    /// Block cache shared by all groups.
    pub block_cache_bytes: usize,
    /// Log of a group since its last checkpoint, before the next one is made.
    pub checkpoint_log_bytes: u64,
    /// Entries of a group since its last checkpoint, before the next one is made.
    pub checkpoint_entries: u64,
    /// Log that a group keeps behind its checkpoints. A member that lags further gets a snapshot.
    pub keep_log_bytes: u64,
    /// Size of the longest log segments; the first have 4 MiB at most. `None`: min(256 MiB, capacity / 64). At least 256 KiB; entries
    /// and frames are at most half of it.
    pub segment_bytes: Option<u32>,
    /// Chunks of large objects: 4 MiB; smaller in tests.
    pub chunk_bytes: u32,
    /// Content of up to this many bytes travels inline.
    pub inline_bytes: usize,
    /// Bytes of entries on their way to the log, before callers wait.
    pub propose_window_bytes: u32,
    /// Bytes of frames on their way to the log, before callers wait.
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
    /// An idle log writer covers its last batch after this long.
    pub empty_batch_delay: Duration,
    /// The disk counts as stalled once an fsync takes longer than this.
    pub stall_timeout: Duration,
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
        }
    }

    /// The first voters of every group, ascending. A node that joins has none: it forms no group.
    pub(super) fn first_voters(&self, this: NodeId) -> Vec<NodeId> {
        match &self.cluster {
            Some(Cluster::Found(founders)) => founders.nodes.iter().copied().map(NodeId).collect(),
            Some(Cluster::Join(_)) => Vec::new(),
            None => vec![this],
        }
    }

    /// Nodes of the cluster that are known before any peer answered.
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
