//! The response of `GET /admin/v1/cluster`: the current state of nodes and groups.
//!
//! Always true: fields are added, and never renamed or removed. A new field has a default, so that the response of an older server can
//! be read.
//!
//! Elsewhere: collecting the facts (`minikv_node::Node::overview`), the route (`cluster`).

use std::collections::BTreeMap;

use minikv_base::ids::GroupId;
use minikv_net::PeerLink;
use minikv_node::{GroupOverview, MemberRole, Node, NodeOverview, NodeState, Overview};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cluster_version::ClusterVersionStatus;

/// A connected gateway, as shown by `cluster status`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GatewayLine {
    /// Hexadecimal ID. It changes on every start.
    pub id: String,
    /// The client-facing address, as the gateway itself reports it.
    pub address: String,
    /// Number of the token with which it joined.
    pub token: u32,
}

impl GatewayLine {
    fn all(node: &Node) -> Vec<GatewayLine> {
        let present = node.gateways().into_iter();
        let present = present.map(|gateway| GatewayLine {
            id: format!("{:016x}", gateway.id),
            address: gateway.address,
            token: gateway.token,
        });
        present.collect()
    }
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterStatus {
    /// The responding node.
    pub this: u64,
    /// Whether group 0 has a quorum. If not, the cluster serves no requests, and the list of nodes is the last known one.
    #[serde(default = "assume_quorum")]
    pub quorum: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_version: Option<ClusterVersionStatus>,
    pub nodes: Vec<NodeLine>,
    /// The gateways that are currently present.
    #[serde(default)]
    pub gateways: Vec<GatewayLine>,
    pub groups: Vec<GroupLine>,
    /// The number of replicas that all data has or is about to get.
    pub copies: usize,
    /// The target number of replicas, once there are enough nodes.
    pub replicas: usize,
    /// What membership changes are waiting for, one line for each group, and for each draining node
    /// whose drives are not empty.
    pub waiting: Vec<String>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeLine {
    pub id: u64,
    /// `active`, `joining`, `draining` or `gone`.
    pub state: String,
    pub zone: String,
    /// Its relative share of the replicas. By default, the size of its disk in GiB.
    pub weight: u32,
    pub address: String,
    /// Whether it responded to a request just now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub up: Option<bool>,
    /// Whether the responding node has a direct connection to it.
    pub connected: bool,
    /// Why it is down or not connected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// Milliseconds by which its clock is ahead of those of the majority, if it is more than a minute off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_error_ms: Option<i64>,
    /// The groups that it is a member of now.
    pub groups: Vec<u16>,
    /// The groups that it will be a member of when all moves have finished.
    #[serde(default)]
    pub planned_groups: Vec<u16>,
    /// Absent: the node is down, is starting, or runs an older build.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk: Option<NodeDisk>,
    /// It rejects new data until space is freed.
    #[serde(default)]
    pub disk_full: bool,
    /// Its fsyncs do not finish.
    #[serde(default)]
    pub disk_stalled: bool,
    /// The newest cluster version that it supports. Absent: the node is down, is starting, or runs an older build.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub supported_version: Option<u32>,
    /// Its longest round trip to another node, in milliseconds. Absent: it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip_ms: Option<f64>,
    /// Its replicas and drives are not rebuilt elsewhere while it is down.
    #[serde(default)]
    pub maintenance: bool,
    /// It has been down for so long that its replicas are rebuilt on other nodes.
    #[serde(default)]
    pub evacuated: bool,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GroupLine {
    pub id: u16,
    /// Absent: it has no leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<u64>,
    /// Whether a majority of its voters is up and serves it.
    #[serde(default = "assume_quorum")]
    pub quorum: bool,
    /// The planned placement.
    pub placed: Vec<u64>,
    /// The actual placement: its members, each with its role. Empty: no member responded.
    pub members: BTreeMap<u64, String>,
    /// The planned nodes vote, and no others.
    pub settled: bool,
    /// Nodes that still have to fetch chunks of large objects, with the number of chunks for each.
    #[serde(default)]
    pub missing_copies: BTreeMap<u64, u64>,
    /// Why it is unknown which copies are missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_copies_unknown: Option<String>,
    /// Members that are up but do not serve the group, each with the reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub trouble: BTreeMap<u64, String>,
}

/// The file system of a node's data directory.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct NodeDisk {
    pub capacity_bytes: u64,
    pub used_bytes: u64,
    pub free_bytes: u64,
}

/// An older server responds only if it has a quorum.
fn assume_quorum() -> bool {
    true
}

fn state_word(state: NodeState) -> &'static str {
    match state {
        NodeState::Active => "active",
        NodeState::Joining => "joining",
        NodeState::Draining => "draining",
        NodeState::Gone => "gone",
    }
}

fn role_word(role: MemberRole) -> &'static str {
    match role {
        MemberRole::Learner => "learner",
        _ => "voter",
    }
}

impl ClusterStatus {
    /// `links`: this node's connections.
    pub fn of(node: &Node, links: &[PeerLink], overview: Overview) -> ClusterStatus {
        let this = node.id();
        let addresses: BTreeMap<u64, String> = node.addresses().into_iter().collect();
        let clock_errors = node.clock_errors();
        let line = |node: NodeOverview| {
            let id = node.planned.id;
            let link = links.iter().find(|link| link.node == id);
            let up = node.down.is_none();
            let connected = id == this || link.map_or(up, |link| link.connected);
            let link_error = link
                .filter(|_| !connected)
                .and_then(|link| link.error.clone());
            let space = node.disk.and_then(|disk| disk.space);
            NodeLine {
                id,
                state: state_word(node.planned.state).to_owned(),
                zone: node.planned.zone,
                weight: node.planned.weight,
                address: addresses.get(&id).cloned().unwrap_or_default(),
                up: Some(up),
                connected,
                trouble: link_error.or(node.down),
                clock_error_ms: clock_errors.get(&id).copied(),
                groups: node.groups,
                planned_groups: node.planned.groups,
                disk: space.map(|space| NodeDisk {
                    capacity_bytes: space.capacity,
                    used_bytes: space.capacity.saturating_sub(space.free),
                    free_bytes: space.free,
                }),
                disk_full: node.disk.is_some_and(|disk| disk.full),
                disk_stalled: node.disk.is_some_and(|disk| disk.stalled),
                supported_version: node.reads.map(|version| version.0),
                round_trip_ms: node.round_trip.map(|time| time.as_micros() as f64 / 1000.0),
                maintenance: node.in_maintenance,
                evacuated: node.evacuated,
            }
        };
        let copies = overview
            .groups
            .iter()
            .map(|group| group.planned.len())
            .min();
        let waiting = overview.groups.iter().filter_map(|group| {
            Some(format!(
                "{}: {}",
                GroupId(group.id),
                group.waits_for.as_ref()?
            ))
        });
        ClusterStatus {
            this,
            quorum: overview.quorum,
            cluster_version: Some(overview.version.into()),
            copies: copies.unwrap_or_default(),
            replicas: node.wanted_replicas(),
            waiting: waiting.collect(),
            groups: overview.groups.into_iter().map(GroupLine::of).collect(),
            nodes: overview.nodes.into_iter().map(line).collect(),
            gateways: GatewayLine::all(node),
        }
    }

    /// The nodes that have not been removed.
    pub fn present_nodes(&self) -> impl Iterator<Item = &NodeLine> + Clone {
        self.nodes.iter().filter(|node| node.state != "gone")
    }
}

impl NodeLine {
    pub fn is_up(&self) -> bool {
        self.up.unwrap_or(self.connected)
    }
}

impl GroupLine {
    fn of(group: GroupOverview) -> GroupLine {
        let members = group.members.into_iter();
        GroupLine {
            id: group.id,
            leader: group.leader,
            quorum: group.quorum,
            placed: group.planned,
            members: members
                .map(|(node, role)| (node, role_word(role).to_owned()))
                .collect(),
            settled: group.settled,
            missing_copies: group.missing_copies,
            missing_copies_unknown: group.missing_copies_unknown,
            trouble: group.trouble,
        }
    }
}
