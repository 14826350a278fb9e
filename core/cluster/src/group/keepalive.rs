//! Reports to leaders on other nodes which stages and chunks this node's requests are using.
//!
//! A leader keeps this information in memory only (`leader_memory`). Without these reports it would
//! abandon an upload that comes through another node, and release chunks that a download on another
//! node is still reading.
//!
//! Always true:
//! * reports are frequent enough that a leader receives several before an earlier one expires;
//! * a node that drops its replica keeps reporting, because its requests in progress continue.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::{GroupId, NodeId, StageId};
use minikv_base::jobs::{JobError, Jobs};
use minikv_proto::peer::{self, peer_request, reply};
use minikv_proto::row;

use super::Group;
use super::registry::Registry;
use crate::replica::peers::{PeerError, Peers};

/// A leader treats a message as valid for this many intervals.
const BELIEVED_INTERVALS: u32 = 3;
/// Stages in one message.
const BATCH: usize = 1000;
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The interval between reports: a quarter of the shorter of `abandon_after` and `release_after`,
/// clamped to between a second and a minute.
pub fn interval(abandon_after: Duration, release_after: Duration) -> Duration {
    let shortest = abandon_after.min(release_after) / (BELIEVED_INTERVALS + 1);
    shortest.clamp(Duration::from_secs(1), Duration::from_secs(60))
}

/// Within this time a leader learns of every reader on another node.
pub fn heard_within(interval: Duration) -> Duration {
    interval + ANSWER_TIMEOUT
}

/// Reports to all leaders on other nodes once per interval. Runs until dropped.
pub async fn run(groups: std::sync::Arc<Registry>, interval: Duration, jobs: Jobs) {
    let job = jobs.register("keepalive");
    loop {
        let since = clock::now();
        clock::sleep(interval).await;
        let sent = groups.asked().into_iter().map(|group| async move {
            let (stages, pins) = group.memory.in_use(since);
            if stages.is_empty() && pins.is_empty() {
                return Ok(());
            }
            report(&group, stages, pins, interval).await
        });
        let sent = futures::future::join_all(sent).await;
        job.report(sent.into_iter().collect::<Result<(), JobError>>());
    }
}

/// Reports to the current leader. A node that is not the leader responds with the leader's ID.
async fn report(
    group: &Group,
    stages: Vec<StageId>,
    pins: Vec<StageId>,
    interval: Duration,
) -> Result<(), JobError> {
    let (Some(peers), Some(others)) = (&group.peers, group.others()) else {
        return Ok(());
    };
    let this = group.replica.node;
    let known = match group.is_remote() {
        true => others.next(group.id),
        false => group.raft().and_then(|raft| raft.leader()),
    };
    if known == Some(this) {
        // This node is the leader and already has the information.
        return Ok(());
    }
    let mut next: VecDeque<NodeId> = known.into_iter().chain(others.nodes(group.id)).collect();
    let mut asked = BTreeSet::new();
    while let Some(node) = next.pop_front() {
        if !asked.insert(node) {
            continue;
        }
        let leader = report_to(&**peers, node, group.id, (&stages, &pins), interval).await;
        match leader {
            Ok(leader) if leader == node || leader == this => return Ok(()),
            // The node knows no leader.
            Ok(NodeId(0)) => {}
            Ok(leader) => next.push_front(leader),
            Err(error) => {
                tracing::debug!(group = %group.id, %error, "could not report stages and chunks in use to a node");
            }
        }
    }
    Err(JobError::transient(format!(
        "cannot reach the leader of {} to report the uploads and downloads in progress",
        group.id
    )))
}

/// Returns the leader according to `node`.
async fn report_to(
    peers: &dyn Peers,
    node: NodeId,
    group: GroupId,
    (stages, pins): (&[StageId], &[StageId]),
    interval: Duration,
) -> Result<NodeId, PeerError> {
    let (mut stages, mut pins) = (stages.chunks(BATCH), pins.chunks(BATCH));
    let mut leader = NodeId(0);
    loop {
        let (some_stages, some_pins) = (stages.next(), pins.next());
        if some_stages.is_none() && some_pins.is_none() {
            return Ok(leader);
        }
        let touch = peer_request::What::Touch(peer::Touch {
            stages: names(some_stages),
            pins: names(some_pins),
            believe_ms: (interval * BELIEVED_INTERVALS).as_millis() as u64,
        });
        let answer = peers.ask(node, group, touch, ANSWER_TIMEOUT).await?;
        if let reply::What::Touched(touched) = answer {
            leader = NodeId(touched.leader);
        }
    }
}

fn names(stages: Option<&[StageId]>) -> Vec<row::StageName> {
    let stages = stages.unwrap_or_default().iter();
    stages.map(|stage| stage.to_row()).collect()
}

/// On the leader: records what another node is using.
pub fn for_peer(group: &Group, touch: peer::Touch) -> peer::Touched {
    let stages = |names: &[row::StageName]| -> Vec<StageId> {
        let stages = names.iter().map(|name| StageId::of_row(Some(name)));
        stages.filter_map(Result::ok).collect()
    };
    for stage in stages(&touch.stages) {
        group.memory.touch(stage);
    }
    for stage in stages(&touch.pins) {
        let time = Duration::from_millis(touch.believe_ms.min(600_000));
        group.memory.pin_for(stage, time);
    }
    let raft = group.raft();
    let leader = raft.as_ref().and_then(|raft| raft.leader());
    peer::Touched {
        leader: leader.map_or(0, |leader| leader.0),
        term: raft.map_or(0, |raft| raft.status().term),
    }
}
