//! The drives of the cluster at one moment, with their failure domains and their state.

use std::collections::BTreeMap;

use minikv_base::ids::{DriveId, NodeId};
use minikv_cluster::group::cluster_cache::{ClusterState, node_state};
use minikv_cluster::pack::DriveMap;
use minikv_proto::drive::{DriveReport, NodeDrives};
use minikv_proto::entry::Domains;
use minikv_proto::row::{DriveState, NodeState};
use minikv_state::packs::tolerance::Tolerance;

use super::home;
use super::scheme::SchemeChoice;

/// The reports of the nodes that responded.
pub type NodeReports = BTreeMap<NodeId, NodeDrives>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DriveInfo {
    pub id: DriveId,
    pub node: u64,
    pub zone: String,
    /// Drives of one node with the same value fail together.
    pub device: u64,
    /// The state in its row, unless that of its node is worse, or its node must hold no fragments.
    pub state: DriveState,
    /// Whether it is meant to hold fragments, even if it is offline or lost.
    pub is_counted: bool,
    pub is_online: bool,
    pub is_writable: bool,
    pub capacity: u64,
    pub free: u64,
    pub fragment_bytes: u64,
}

impl DriveInfo {
    pub fn domains(&self) -> Domains {
        Domains {
            drive: self.id.0,
            node: self.node,
            zone: self.zone.clone(),
        }
    }

    pub(crate) fn takes_fragments(&self) -> bool {
        self.state == DriveState::Active && self.is_online && self.is_writable
    }
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct Topology {
    /// Includes removed drives, because packs may still refer to them.
    pub drives: BTreeMap<DriveId, DriveInfo>,
    pub zones: BTreeMap<u64, String>,
    /// The highest tolerance of any data group.
    pub needed: Tolerance,
    pub choice: SchemeChoice,
}

/// What a drive's own node reports about it.
pub(crate) fn report_of(reports: &NodeReports, node: u64, drive: DriveId) -> Option<&DriveReport> {
    let reported = reports.get(&NodeId(node))?.drives.iter();
    // A path that has lost its drive still reports the drive's ID.
    reported
        .filter(|report| report.drive == drive.0)
        .min_by_key(|report| !report.offline.is_empty())
}

impl Topology {
    pub fn new(map: &DriveMap, cluster: &ClusterState, reports: &NodeReports) -> Topology {
        home::confine(
            Topology::unconfined(map, cluster, reports),
            &home::nodes(cluster),
        )
    }

    /// The drives and the choice as the operator knows them. Never plan with this.
    pub(crate) fn unconfined(
        map: &DriveMap,
        cluster: &ClusterState,
        reports: &NodeReports,
    ) -> Topology {
        let zones = cluster
            .nodes
            .values()
            .map(|node| (node.id, node.zone.clone()));
        let mut topology = Topology {
            zones: zones.collect(),
            choice: SchemeChoice::of_row(map.settings.choice),
            ..Topology::default()
        };
        for (group, placement) in &cluster.placements {
            if group.0 > 0 {
                let members = topology.members(placement.nodes.iter().copied());
                topology.needed = topology.needed.higher(Tolerance::of_group(&members));
            }
        }
        for (id, row) in &map.drives {
            let of_node = cluster
                .nodes
                .get(&row.node)
                .map_or(NodeState::Active, node_state);
            let state = match (row.state(), of_node) {
                (DriveState::Active | DriveState::Draining, NodeState::Gone) => DriveState::Lost,
                (DriveState::Active, NodeState::Draining) => DriveState::Draining,
                (state, _) => state,
            };
            let report =
                report_of(reports, row.node, *id).filter(|report| report.offline.is_empty());
            let info = DriveInfo {
                id: *id,
                node: row.node,
                zone: topology.zones.get(&row.node).cloned().unwrap_or_default(),
                device: row.device,
                state,
                is_counted: matches!(state, DriveState::Active | DriveState::Lost)
                    && !matches!(of_node, NodeState::Gone | NodeState::Draining),
                is_online: report.is_some() && state != DriveState::Removed,
                is_writable: report.is_some_and(|report| report.read_only.is_empty()),
                capacity: row.capacity.max(1),
                free: report.map_or(0, |report| report.free),
                fragment_bytes: report.map_or(0, |report| report.fragment_bytes),
            };
            topology.drives.insert(*id, info);
        }
        topology
    }

    /// A cluster of equal nodes that are all online, each in its own zone, with three replicas.
    pub fn uniform(nodes: u64, drives_per_node: u64) -> Topology {
        let mut topology = Topology {
            zones: (1..=nodes).map(|node| (node, node.to_string())).collect(),
            ..Topology::default()
        };
        topology.needed = Tolerance::of_group(&topology.members(1..=nodes.min(3)));
        for number in 0..nodes * drives_per_node {
            let (id, node) = (DriveId(number + 1), number / drives_per_node + 1);
            let info = DriveInfo {
                id,
                node,
                zone: node.to_string(),
                device: id.0,
                state: DriveState::Active,
                is_counted: true,
                is_online: true,
                is_writable: true,
                capacity: 1 << 40,
                free: 1 << 40,
                fragment_bytes: 0,
            };
            topology.drives.insert(id, info);
        }
        topology
    }

    pub fn members(&self, nodes: impl IntoIterator<Item = u64>) -> Vec<Domains> {
        let members = nodes.into_iter().map(|node| Domains {
            drive: 0,
            node,
            zone: self.zones.get(&node).cloned().unwrap_or_default(),
        });
        members.collect()
    }

    /// The domains of a slot's drive. A missing or unknown drive belongs to no node.
    pub fn domains(&self, drive: Option<DriveId>) -> Domains {
        let known = drive.and_then(|drive| self.drives.get(&drive));
        let unknown = || Domains {
            drive: drive.map_or(0, |drive| drive.0),
            ..Domains::default()
        };
        known.map_or_else(unknown, DriveInfo::domains)
    }

    pub fn is_online(&self, drive: DriveId) -> bool {
        self.drives.get(&drive).is_some_and(|drive| drive.is_online)
    }

    /// The counted drives that are not lost. The scheme is chosen for them.
    pub(crate) fn remaining(&self) -> Vec<&DriveInfo> {
        let mut drives = self.counted();
        drives.retain(|drive| drive.state != DriveState::Lost);
        drives
    }

    /// The drives that take fragments now, if they have space.
    pub(crate) fn working(&self) -> Vec<&DriveInfo> {
        let drives = self.drives.values();
        drives.filter(|drive| drive.takes_fragments()).collect()
    }

    pub fn counted(&self) -> Vec<&DriveInfo> {
        self.drives
            .values()
            .filter(|drive| drive.is_counted)
            .collect()
    }
}
