//! Tracks the directory (group 0), which lists the cluster's nodes and the placement of groups, and
//! acts on it: this node leaves groups, plans placement if it leads group 0, or stops
//! participating. Responses from other nodes also carry their clock readings.
//!
//! Always true:
//! * a node with a replica of group 0 reads its own copy, and every other node queries a peer. A
//!   node with a replica also queries a peer periodically, because a copy that no longer receives
//!   updates cannot tell that it is stale;
//! * a node that learns of its own removal stops participating.

use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::jobs::Job;
use minikv_cluster::group::cluster_cache::ClusterState;
use minikv_cluster::shard::planner;
use minikv_proto::peer::{self, ask, reply};
use minikv_state::cluster_version::{ClusterVersion, VersionRow};

use super::hosting::GroupHost;
use crate::exclusion::Exclusion;
use crate::transport::Transport;

const INTERVAL: Duration = Duration::from_millis(500);
/// A node whose own copy is current still queries a peer every fourth round.
const ROUNDS_PER_QUESTION: u64 = 4;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs until dropped. `first`: the nodes to query until the directory is known.
pub(crate) async fn run(
    host: Arc<GroupHost>,
    transport: Arc<Transport>,
    exclusion: Arc<Exclusion>,
    first: Vec<NodeId>,
) {
    let mut round = 0;
    let placement = host.router.jobs.register("placement");
    let removal = host.router.jobs.register("replica-removal");
    loop {
        follow(
            &host, &transport, &exclusion, &first, round, &placement, &removal,
        )
        .await;
        round += 1;
        clock::sleep(INTERVAL).await;
    }
}

async fn follow(
    host: &GroupHost,
    transport: &Transport,
    exclusion: &Exclusion,
    first: &[NodeId],
    round: u64,
    placement: &Job,
    removal: &Job,
) {
    let (cluster_cache, this) = (&host.router.cluster_cache, host.identity.node);
    let directory = host.router.groups.find(GroupId::DIRECTORY);
    let mut is_current = false;
    if let Some(directory) = &directory
        && let Ok(version) = VersionRow::read(&*directory.replica.view())
    {
        cluster_cache.learn_version(version.version());
    }
    if let Some(directory) = &directory
        && let Ok(known) = ClusterState::read(&*directory.replica.view())
    {
        is_current =
            known.data_groups > 0 && directory.raft().is_some_and(|raft| raft.leader().is_some());
        cluster_cache.learn(known);
    }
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
    let next = turn as usize % others.len().max(1);
    if (!is_current || is_turn)
        && let Some(node) = others.get(next)
    {
        let (question, asked) = (ask::What::Directory(peer::Directory {}), clock::now());
        let answer = transport
            .peers()
            .ask(*node, GroupId::DIRECTORY, question, ANSWER_TIMEOUT);
        if let Ok(reply::What::Directory(known)) = answer.await {
            cluster_cache.note_clock(*node, known.now_ms, asked);
            cluster_cache.learn_version(ClusterVersion(known.version));
            cluster_cache.learn_drives_revision(known.drives_revision);
            cluster_cache.learn(ClusterState::of_wire(known));
        }
    }
    transport.tell_network();
    transport.introduce_to(cluster_cache.with(|known| known.present().collect::<Vec<_>>()));
    if cluster_cache.with(|known| known.is_gone(this)) {
        return exclusion.exclude(format!(
            "node {} was removed from the cluster; empty its data directory to let it join as a new node",
            this.0
        ));
    }
    if directory.is_some_and(|directory| directory.leads())
        && !cluster_cache.with(planner::plan).is_empty()
    {
        placement.report(planner::update_placements(&host.router).await);
    } else {
        placement.succeeded();
    }
    host.leave_groups(removal).await;
}
