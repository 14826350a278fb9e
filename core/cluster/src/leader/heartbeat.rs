//! Sends one heartbeat to each other node for all idle groups that this node leads, and wakes the
//! sleeping replicas that have work to do.
//!
//! Always true: a leader sleeps only while every follower confirms every heartbeat. Otherwise it
//! sends openraft's own heartbeats, as do the leaders of older builds.
//!
//! Elsewhere: when a member may sleep (`raft::sleep`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, join_all};
use minikv_base::env::task::race;
use minikv_base::env::{clock, task};
use minikv_base::ids::{GroupId, NodeId};
use minikv_proto::peer::{self, peer_request, reply};

use crate::group::registry::Registry;
use crate::raft::handle::RaftHandle;
use crate::raft::sleep::IdleLeader;
use crate::replica::peers::Peers;

/// With the timeout, this is less than the lease. At the full rate, one heartbeat may be lost.
const INTERVAL: Duration = clock::LIVENESS_TICK;
/// After all idle groups have slept for this long, heartbeats skip every other tick. A dead leader is
/// replaced no later, but a late heartbeat has less time to spare.
const SLOW_DOWN_AFTER: Duration = Duration::from_secs(20);
/// In addition to the round trip.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(250);

struct IdleGroup {
    id: GroupId,
    raft: RaftHandle,
    leader: IdleLeader,
}

/// Runs until dropped.
pub async fn run(groups: Arc<Registry>, peers: Arc<dyn Peers>) {
    let mut awake_at = clock::now();
    loop {
        clock::sleep(clock::until_tick(INTERVAL)).await;
        let mut idle = Vec::new();
        for group in groups.all() {
            let Some(raft) = group.raft() else { continue };
            let voters = raft.voters().into_iter().flatten();
            let longest = voters.filter_map(|node| peers.round_trip(node)).max();
            raft.set_round_trip(longest.unwrap_or_default());
            raft.wake_if_needed();
            raft.probe_quorum(group.id);
            if let Some(leader) = raft.idle_leader() {
                idle.push(IdleGroup {
                    id: group.id,
                    raft,
                    leader,
                });
            }
        }
        if !idle.iter().all(|group| group.raft.is_asleep()) {
            awake_at = clock::now();
        }
        let interval = INTERVAL * (1 + u32::from(awake_at.elapsed() >= SLOW_DOWN_AFTER));
        let is_due = interval == INTERVAL || clock::until_tick(interval) > INTERVAL;
        if is_due && !idle.is_empty() {
            // A slow node must not delay the next heartbeat to the others.
            task::spawn(send(peers.clone(), idle, interval));
        }
    }
}

async fn send(peers: Arc<dyn Peers>, idle: Vec<IdleGroup>, interval: Duration) {
    let mut by_node: BTreeMap<NodeId, Vec<&IdleGroup>> = BTreeMap::new();
    for group in &idle {
        for follower in &group.leader.followers {
            by_node.entry(*follower).or_default().push(group);
        }
    }
    let sent = by_node
        .iter()
        .map(|(node, groups)| send_to(&*peers, *node, groups, interval));
    let awake = join_all(sent).await.concat();
    for group in idle.iter().filter(|group| !awake.contains(&group.id)) {
        group.raft.sleep_as_leader(&group.leader);
    }
}

/// Wakes and returns the groups that do not sleep on `node`.
async fn send_to(
    peers: &dyn Peers,
    node: NodeId,
    groups: &[&IdleGroup],
    interval: Duration,
) -> Vec<GroupId> {
    let idle = groups.iter().map(|group| peer::IdleGroup {
        group: u32::from(group.id.0),
        vote: Some(group.leader.vote),
        last: Some(group.leader.last),
    });
    let heartbeat = peer_request::What::Heartbeat(peer::Heartbeat {
        groups: idle.collect(),
    });
    let timeout = RESPONSE_TIMEOUT + peers.round_trip(node).unwrap_or_default();
    let ask = |timeout| peers.ask(node, GroupId::DIRECTORY, heartbeat, timeout);
    let response = if groups.iter().all(|group| group.raft.is_asleep()) {
        // The node may keep its response until it sends its own heartbeat.
        let silence = silence(peers, node, interval, timeout);
        match race(ask(interval + timeout), silence).await {
            Either::Left(response) => response.ok(),
            Either::Right(_) => None,
        }
    } else {
        ask(timeout).await.ok()
    };
    let sleeping = match response {
        Some(reply::What::Sleeping(sleeping)) => sleeping.groups,
        _ => Vec::new(),
    };
    let awake = groups
        .iter()
        .filter(|group| !sleeping.contains(&u32::from(group.id.0)));
    awake
        .map(|group| {
            group.raft.wake();
            group.id
        })
        .collect()
}

/// Resolves when the message that `node` sends in every interval is `timeout` late.
async fn silence(peers: &dyn Peers, node: NodeId, interval: Duration, timeout: Duration) {
    let left =
        || (interval + timeout).saturating_sub(peers.since_last_contact(node).unwrap_or_default());
    // If this node was paused, the other one has had no reason to send anything.
    let mut wait = left().max(timeout);
    while !wait.is_zero() {
        clock::sleep(wait).await;
        wait = left();
    }
}
