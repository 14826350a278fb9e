//! A node's cache of the directory's cluster rows: the nodes, and the nodes on which each group
//! should be placed.
//!
//! The cache lags behind group 0 and may be updated from any node, since each passes on what it
//! knows. So no decision relies on it alone. A leader that changes its group's members reads the
//! group's own rows (`leader::membership_driver`), and a node that drops its replica of a group
//! checks with the members first (`node::cluster::hosting`).
//!
//! Always true: the information about a node or a group is replaced only by a newer revision or
//! epoch, and the cluster version only increases.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::ids::{GroupId, NodeId};
use minikv_proto::peer;
use minikv_proto::row::{self, NodeState};
use minikv_state::cluster_version::ClusterVersion;
use minikv_state::read;
use minikv_state::replicas::Replicas;
use minikv_storage::engine::{EngineError, View};
use parking_lot::RwLock;
use tokio::sync::Notify;
use xxhash_rust::xxh3::Xxh3Default;

use super::clock_skew::Clocks;
use crate::time::NodeClock;

#[derive(Clone, PartialEq, Debug, Default)]
pub struct ClusterState {
    pub nodes: BTreeMap<u64, row::Node>,
    pub placements: BTreeMap<GroupId, row::Placement>,
    /// 0 if not known yet.
    pub data_groups: u16,
    pub replicas: Replicas,
}

/// The cached cluster state. See the module documentation.
#[derive(Default)]
pub struct ClusterCache {
    known: RwLock<ClusterState>,
    changed: Notify,
    /// The cluster version. 0 means unknown, which counts as the first version.
    version: AtomicU32,
    /// The newest version that an operation on this node would have used.
    wanted: AtomicU32,
    wanted_more: Notify,
    /// The newest revision of the drive rows that this node has heard of (`pack::map`).
    drives_revision: AtomicU64,
    pub(super) clocks: Clocks,
    clock: Arc<NodeClock>,
    saved_keys: RwLock<BTreeMap<u64, Bytes>>,
}

pub fn node_state(node: &row::Node) -> NodeState {
    // Nothing is placed on a node in a state that this version does not know.
    NodeState::try_from(node.state).unwrap_or(NodeState::Gone)
}

impl ClusterState {
    /// Reads group 0's rows.
    pub fn read(view: &dyn View) -> Result<ClusterState, EngineError> {
        let cluster = read::cluster(view)?;
        let nodes = read::nodes(view)?;
        let placements = read::placements(view)?;
        Ok(ClusterState {
            nodes: nodes.into_iter().map(|node| (node.id, node)).collect(),
            placements: placements.into_iter().collect(),
            data_groups: cluster.map_or(0, |cluster| cluster.data_groups as u16),
            replicas: Replicas::read(view)?,
        })
    }

    pub fn to_wire(&self) -> peer::DirectoryResponse {
        let placements = self.placements.iter();
        peer::DirectoryResponse {
            nodes: self.nodes.values().cloned().collect(),
            placements: placements
                .map(|(group, placement)| peer::GroupPlacement {
                    group: u32::from(group.0),
                    placement: Some(placement.clone()),
                })
                .collect(),
            data_groups: u32::from(self.data_groups),
            replicas: self.replicas.wanted as u32,
            replicas_revision: self.replicas.revision,
            // The other fields describe the sender, which fills them in.
            ..peer::DirectoryResponse::default()
        }
    }

    pub fn of_wire(said: peer::DirectoryResponse) -> ClusterState {
        let placements = said.placements.into_iter().filter_map(|placed| {
            let group = u16::try_from(placed.group).ok()?;
            Some((GroupId(group), placed.placement?))
        });
        ClusterState {
            nodes: said.nodes.into_iter().map(|node| (node.id, node)).collect(),
            placements: placements.collect(),
            data_groups: u16::try_from(said.data_groups).unwrap_or(0),
            replicas: match said.replicas_revision {
                0 => Replicas::default(),
                revision => Replicas {
                    wanted: said.replicas as usize,
                    revision,
                },
            },
        }
    }

    /// Equal for equal states, because every change to a row raises its revision or epoch. Never 0.
    pub fn digest(&self) -> u64 {
        let nodes = self.nodes.values().map(|node| (node.id, node.revision));
        let placements = self
            .placements
            .iter()
            .map(|(group, placed)| (u64::from(group.0), placed.epoch));
        let rest = [
            (self.nodes.len() as u64, 0),
            (u64::from(self.data_groups), self.replicas.revision),
        ];
        let mut hasher = Xxh3Default::new();
        for (id, revision) in nodes.chain(placements).chain(rest) {
            hasher.update(&id.to_le_bytes());
            hasher.update(&revision.to_le_bytes());
        }
        hasher.digest().max(1)
    }

    /// Nodes that were not removed.
    pub fn present(&self) -> impl Iterator<Item = NodeId> + '_ {
        let nodes = self.nodes.values();
        let present = nodes.filter(|node| node_state(node) != NodeState::Gone);
        present.map(|node| NodeId(node.id))
    }

    /// Whether a node was removed.
    pub fn is_gone(&self, node: NodeId) -> bool {
        let node = self.nodes.get(&node.0);
        node.is_some_and(|node| node_state(node) == NodeState::Gone)
    }

    /// The nodes on which a group should be placed, if known.
    pub fn wanted(&self, group: GroupId) -> Option<BTreeSet<u64>> {
        let placement = self.placements.get(&group)?;
        Some(placement.nodes.iter().copied().collect())
    }

    fn learn(&mut self, heard: ClusterState) -> bool {
        let mut news = false;
        for (id, node) in heard.nodes {
            let is_news = match self.nodes.get(&id) {
                Some(known) => known.revision < node.revision,
                None => true,
            };
            if is_news {
                self.nodes.insert(id, node);
                news = true;
            }
        }
        for (group, placement) in heard.placements {
            let is_news = match self.placements.get(&group) {
                Some(known) => known.epoch < placement.epoch,
                None => true,
            };
            if is_news {
                self.placements.insert(group, placement);
                news = true;
            }
        }
        if self.data_groups == 0 && heard.data_groups != 0 {
            self.data_groups = heard.data_groups;
            news = true;
        }
        if self.replicas.revision < heard.replicas.revision {
            self.replicas = heard.replicas;
            news = true;
        }
        news
    }
}

impl ClusterCache {
    pub fn clock(&self) -> &Arc<NodeClock> {
        &self.clock
    }

    /// The hashes of the nodes' keys that this node has on its disk (`node::peer_keys`).
    pub fn saved_keys(&self) -> &RwLock<BTreeMap<u64, Bytes>> {
        &self.saved_keys
    }

    /// Merges in whatever is newer in `heard`. Returns whether anything was newer.
    pub fn learn(&self, heard: ClusterState) -> bool {
        {
            let known = self.known.read();
            if known.nodes == heard.nodes
                && known.placements == heard.placements
                && known.data_groups == heard.data_groups
                && known.replicas == heard.replicas
            {
                return false;
            }
        }
        let is_newer = self.known.write().learn(heard);
        if is_newer {
            self.changed.notify_waiters();
        }
        is_newer
    }

    /// Resolves when the nodes or placements change after this call.
    pub(crate) fn next_change(&self) -> impl Future<Output = ()> {
        self.changed.notified()
    }

    pub fn known(&self) -> ClusterState {
        self.known.read().clone()
    }

    /// The cluster version, as far as this node knows. The actual version may be higher, but is
    /// never lower.
    pub fn version(&self) -> ClusterVersion {
        ClusterVersion(self.version.load(Ordering::Acquire)).max(ClusterVersion::FIRST)
    }

    pub fn drives_revision(&self) -> u64 {
        self.drives_revision.load(Ordering::Acquire)
    }

    pub fn learn_drives_revision(&self, heard: u64) {
        self.drives_revision.fetch_max(heard, Ordering::AcqRel);
    }

    pub fn learn_version(&self, heard: ClusterVersion) {
        self.version.fetch_max(heard.0, Ordering::AcqRel);
    }

    /// Whether entries may use the features of this version. If not, the caller must fall back to
    /// the current version or reject the request. A single node then raises the version, so the
    /// features become available shortly.
    pub fn may_write(&self, version: ClusterVersion) -> bool {
        if version <= self.version().max(ClusterVersion::OLDEST) {
            return true;
        }
        if self.wanted.fetch_max(version.0, Ordering::AcqRel) < version.0 {
            self.wanted_more.notify_one();
        }
        false
    }

    /// The newest version for which `may_write` returned false.
    pub fn wanted_version(&self) -> ClusterVersion {
        ClusterVersion(self.wanted.load(Ordering::Acquire))
    }

    /// Resolves when `wanted_version` increases. Supports one waiting task.
    pub async fn wants_more(&self) {
        self.wanted_more.notified().await;
    }

    /// The directory state for a peer, without the rows if the peer's digest shows that it has them.
    pub fn to_wire(&self, known_digest: u64) -> peer::DirectoryResponse {
        let rows = self.with(|known| (known.digest() != known_digest).then(|| known.to_wire()));
        peer::DirectoryResponse {
            version: self.version().0,
            now_ms: clock::wall_ms(),
            drives_revision: self.drives_revision(),
            ..rows.unwrap_or_default()
        }
    }

    /// Reads the state without copying it.
    pub fn with<T>(&self, look: impl FnOnce(&ClusterState) -> T) -> T {
        look(&self.known.read())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heard(revision: u64, state: NodeState, epoch: u64, nodes: &[u64]) -> ClusterState {
        let node = row::Node {
            id: 4,
            revision,
            state: state as i32,
            ..row::Node::default()
        };
        let placement = row::Placement {
            nodes: nodes.to_vec(),
            epoch,
        };
        ClusterState {
            nodes: [(4, node)].into(),
            placements: [(GroupId(1), placement)].into(),
            data_groups: 2,
            replicas: Replicas {
                wanted: 5,
                revision,
            },
        }
    }

    /// Messages about the cluster arrive late and in any order.
    #[test]
    fn stale_cluster_state_is_ignored() {
        let cluster_cache = ClusterCache::default();
        assert!(cluster_cache.learn(heard(2, NodeState::Active, 5, &[1, 2, 4])));
        assert!(!cluster_cache.learn(heard(1, NodeState::Joining, 4, &[1, 2, 3])));
        assert_eq!(
            cluster_cache.with(|known| known.wanted(GroupId(1))),
            Some([1, 2, 4].into())
        );
        assert!(cluster_cache.learn(heard(3, NodeState::Gone, 5, &[1, 2, 4])));
        assert!(cluster_cache.with(|known| known.is_gone(NodeId(4))));
        assert!(!cluster_cache.learn(heard(2, NodeState::Active, 5, &[1, 2, 4])));
        assert!(cluster_cache.with(|known| known.is_gone(NodeId(4))));
        let back = ClusterState::of_wire(cluster_cache.known().to_wire());
        assert_eq!(back, cluster_cache.known());
    }
}
