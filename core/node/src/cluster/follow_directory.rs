//! Tracks the directory (group 0), which lists the cluster's nodes and the placement of groups, and
//! acts on it: this node leaves groups, or stops participating.
//! Responses from other nodes also carry their clock readings.
//!
//! Always true:
//! * a node with a replica of group 0 reads its own copy, and every other node queries one that has.
//!   All nodes also query each peer in turn, because a copy that no longer receives updates cannot
//!   tell that it is stale;
//! * a node that learns of its own removal stops participating.

use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::jobs::Job;
use minikv_cluster::group::cluster_cache::ClusterState;
use minikv_proto::peer::{self, peer_request, reply};
use minikv_state::cluster_version::{ClusterVersion, VersionRow};

use super::hosting::GroupHost;
use crate::exclusion::Exclusion;
use crate::migration;
use crate::transport::Transport;

const INTERVAL: Duration = Duration::from_millis(500);
/// Every fourth round, a node queries the next of all its peers.
const ROUNDS_PER_QUESTION: u64 = 4;
/// With more nodes, each queries the replicas of group 0 only every second round.
const MANY_NODES: usize = 32;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs until dropped. `first`: the nodes to query until the directory is known.
pub(crate) async fn run(
    host: Arc<GroupHost>,
    transport: Arc<Transport>,
    exclusion: Arc<Exclusion>,
    first: Vec<NodeId>,
) {
    let mut round = 0;
    // The applied index at which the local copy was last read.
    let mut read_at = None;
    let removal = host.router.jobs.register("replica-removal");
    loop {
        follow(
            &host,
            &transport,
            &exclusion,
            &first,
            round,
            &mut read_at,
            &removal,
        )
        .await;
        round += 1;
        clock::next_poll(INTERVAL).await;
    }
}

async fn follow(
    host: &GroupHost,
    transport: &Transport,
    exclusion: &Exclusion,
    first: &[NodeId],
    round: u64,
    read_at: &mut Option<u64>,
    removal: &Job,
) {
    let (cluster_cache, this) = (&host.router.cluster_cache, host.identity.node);
    let directory = host.router.groups.find(GroupId::DIRECTORY);
    let applied = directory
        .as_ref()
        .map(|directory| directory.replica.applied());
    if let Some(directory) = directory.as_ref().filter(|_| applied != *read_at) {
        let view = directory.replica.view();
        if let Ok(version) = VersionRow::read(&*view) {
            cluster_cache.learn_version(version.version());
        }
        *read_at = match ClusterState::read(&*view) {
            Ok(known) if known.data_groups > 0 => {
                cluster_cache.learn(known);
                applied
            }
            _ => None,
        };
    }
    let raft = directory.and_then(|directory| directory.raft());
    let is_current = read_at.is_some() && raft.is_some_and(|raft| raft.leader().is_some());
    // The founders and the nodes that admitted this one may have left. Nodes known from earlier
    // runs then provide a way to reach the cluster.
    let known_nodes = transport.boots().known_nodes();
    let recovered = transport.boots().recovered();
    let others = cluster_cache.with(|known| {
        let all = first
            .iter()
            .copied()
            .chain(known.present())
            .chain(known_nodes);
        let mut others: Vec<NodeId> = all.filter(|node| *node != this).collect();
        others.retain(|node| !known.is_gone(*node) && !recovered.refuses(*node));
        others.sort_unstable();
        others.dedup();
        others
    });
    transport.introduce_to(others.iter().copied());
    let is_turn = round % ROUNDS_PER_QUESTION == ROUNDS_PER_QUESTION - 1;
    // A node that does not know the groups yet cannot serve, so it tries a different peer in every
    // round instead of waiting for the same dead one.
    let knows_groups = cluster_cache.with(|known| known.data_groups > 0);
    let turn = if knows_groups {
        round / ROUNDS_PER_QUESTION
    } else {
        round
    };
    let hosts = cluster_cache
        .with(|known| known.wanted(GroupId::DIRECTORY))
        .unwrap_or_default();
    let hosts: Vec<NodeId> = others
        .iter()
        .copied()
        .filter(|node| hosts.contains(&node.0))
        .collect();
    // Nodes start at different peers, so that their requests are spread evenly.
    let nth = |nodes: &[NodeId], turn: u64| {
        nodes
            .get((turn.wrapping_add(this.0) % nodes.len().max(1) as u64) as usize)
            .copied()
    };
    let node = if is_turn || !knows_groups {
        nth(&others, turn)
    } else if is_current || (others.len() > MANY_NODES && round.wrapping_add(this.0) % 2 == 1) {
        None
    } else {
        nth(&hosts, round).or(nth(&others, round))
    };
    if let Some(node) = &node {
        let known_digest = cluster_cache.with(ClusterState::digest);
        let (question, asked) = (
            peer_request::What::Directory(peer::Directory { known_digest }),
            clock::now(),
        );
        let answer = transport
            .peers()
            .ask(*node, GroupId::DIRECTORY, question, ANSWER_TIMEOUT);
        if let Ok(reply::What::Directory(known)) = answer.await {
            if this.is_gateway()
                && !knows_groups
                && let Err(error) = migration::check_directory(&host.options, *node, &known)
            {
                return exclusion.exclude(error.to_string());
            }
            cluster_cache.note_clock(*node, known.now_ms, asked);
            cluster_cache.learn_version(ClusterVersion(known.version));
            cluster_cache.learn_drives_revision(known.drives_revision);
            cluster_cache.learn(ClusterState::of_wire(known));
        }
    }
    transport.update_network();
    transport.introduce_to(cluster_cache.with(|known| known.present().collect::<Vec<_>>()));
    if cluster_cache.with(|known| known.is_gone(this)) {
        return exclusion.exclude(format!(
            "node {} was removed from the cluster; empty its data directory to let it join as a new node",
            this.0
        ));
    }
    host.leave_groups(removal).await;
}
