//! Transfers leadership to other nodes when this node's disk is stalled or nearly full, or its
//! clock is wrong.
//!
//! ```text
//!   an fsync is pending for 2 s ──> ask the voter with the longest log to lead ──> still leader: stop heartbeats
//!     ──> do not campaign ──> fsyncs complete: back to normal
//!   the disk is nearly full ──────> try each voter until one leads; then not again until this disk has had free space
//!   the clock is wrong ───────────> try the caught-up voters with correct clocks ──> do not campaign unless there is no leader
//!   no node took over, in any case ──> retry the voter with the longest log (`raft::transfer`)
//! ```
//! A leader with a stalled fsync still sends heartbeats, and its followers commit its proposals.
//! But the leader applies nothing and responds to no client until its disk recovers.
//!
//! Always true: this module only requests transfers or stops heartbeats. An election decides the
//! leader.
//!
//! Elsewhere: when a clock counts as wrong (`group::clock_skew`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::jobs::{JobError, Jobs};

use crate::group::Group;
use crate::group::cluster_cache::ClusterCache;
use crate::group::registry::Registry;
use crate::raft::handle::RaftHandle;

const CHECK_INTERVAL: Duration = clock::LIVENESS_TICK;
/// Time allowed for the other node to win an election before this one stops its heartbeats.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(600);

/// A node that is elected after its disk has been full for this long keeps leading, because the
/// other disks are probably full too.
const GIVES_UP_AFTER: Duration = Duration::from_secs(5);
/// How long this node's clock must appear wrong before leadership is transferred. Clocks that are
/// all adjusted at the same time appear wrong to each other until the nodes poll again.
const CLOCK_WRONG_FOR: Duration = Duration::from_secs(10);
/// Delay before a node with a wrong clock, or whose disk has stayed full, retries the transfer.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(10);
/// After this long without a leader, a node with a wrong clock is better than no leader, because it
/// gets the correct time from the other nodes.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a leadership transfer was requested for a group.
#[derive(Clone, Copy)]
enum TransferReason {
    /// The disk has been stalled since this time.
    DiskStalled(Instant),
    /// The disk is nearly full, and a transfer failed at this time. `None`: no transfer is due.
    DiskFull(Option<Instant>),
    /// The clock is wrong, and a transfer was requested at this time. `None`: this node was not the
    /// leader.
    ClockWrong(Option<Instant>),
}

/// Monitors the disk and the clock for all of a node's groups. Runs until dropped.
pub async fn run(
    groups: Arc<Registry>,
    cluster_cache: Arc<ClusterCache>,
    this: NodeId,
    jobs: Jobs,
) {
    let job = jobs.register("leadership-transfer");
    let mut asked: BTreeMap<GroupId, TransferReason> = BTreeMap::new();
    let mut wrong_since = None;
    loop {
        clock::sleep(clock::until_tick(CHECK_INTERVAL)).await;
        let wrong_clocks = wrong_clocks(&cluster_cache, this, &mut wrong_since);
        let mut transferred = Ok(());
        for group in groups.all() {
            let before = asked.get(&group.id).copied();
            let now = check(&group, before, wrong_clocks.as_ref()).await;
            transferred = transferred.and(check_transferred(&group, now));
            match now {
                Some(now) => _ = asked.insert(group.id, now),
                None => _ = asked.remove(&group.id),
            }
        }
        job.report(transferred);
    }
}

/// Fails while this node leads a group that another voter should have taken over.
fn check_transferred(group: &Group, reason: Option<TransferReason>) -> Result<(), JobError> {
    let why = match reason {
        Some(TransferReason::DiskStalled(_)) => "disk is stalled",
        Some(TransferReason::ClockWrong(_)) => "clock is wrong",
        // With a full disk, the node keeps leading on purpose if no other node takes over.
        Some(TransferReason::DiskFull(_)) | None => return Ok(()),
    };
    let Some(raft) = group.raft() else {
        return Ok(());
    };
    if !raft.status().leads || other_voters(group, &raft, &BTreeSet::new()).is_empty() {
        return Ok(());
    }
    Err(JobError::transient(format!(
        "this node's {why}, and no other node is known to have taken over {}",
        group.id
    )))
}

/// The nodes whose clocks are wrong, or `None` unless this node's clock has been wrong for
/// `CLOCK_WRONG_FOR`.
fn wrong_clocks(
    cluster_cache: &ClusterCache,
    this: NodeId,
    wrong_since: &mut Option<Instant>,
) -> Option<BTreeSet<NodeId>> {
    let Some(error) = cluster_cache.clock_error(clock::wall_ms()) else {
        if wrong_since.take().is_some() {
            tracing::info!("this node's clock is back in sync with the other nodes");
        }
        return None;
    };
    let since = *wrong_since.get_or_insert_with(|| {
        tracing::warn!(
            ahead_ms = error,
            "this node's clock differs from the other nodes by more than a minute; it will use their time and give up leadership until NTP corrects it"
        );
        clock::now()
    });
    let is_sure = since.elapsed() >= CLOCK_WRONG_FOR;
    is_sure.then(|| cluster_cache.clock_errors(this).into_keys().collect())
}

/// `wrong_clocks`: `None` if this node's clock is right.
async fn check(
    group: &Group,
    asked: Option<TransferReason>,
    wrong_clocks: Option<&BTreeSet<NodeId>>,
) -> Option<TransferReason> {
    let raft = group.raft()?;
    if let Some(to) = raft.overdue_transfer() {
        tracing::debug!(group = %group.id, to = to.0, "no node has taken over leadership; retrying the transfer");
        ask(group, &raft, to).await;
    }
    let leads = raft.status().leads;
    if group.log.is_stalled() {
        let since = match asked {
            Some(TransferReason::DiskStalled(since)) => since,
            _ => {
                raft.set_may_lead(false, true);
                if leads && let Some(to) = raft.transfer_target() {
                    tracing::warn!(group = %group.id, to = to.0, "the disk is stalled; transferring leadership to another node");
                    ask(group, &raft, to).await;
                }
                clock::now()
            }
        };
        if leads && clock::now() - since > TRANSFER_TIMEOUT {
            raft.set_may_lead(false, false);
        }
        return Some(TransferReason::DiskStalled(since));
    }
    if let Some(wrong_clocks) = wrong_clocks {
        let is_led = raft
            .led_at()
            .is_some_and(|at| at.elapsed() < LEADERLESS_TIMEOUT);
        raft.set_may_lead(group.may_vote() && !is_led, true);
        let before = match asked {
            Some(TransferReason::ClockWrong(before)) => before,
            _ => None,
        };
        if !leads || before.is_some_and(|at| at.elapsed() < ASK_AGAIN_AFTER) {
            return Some(TransferReason::ClockWrong(before));
        }
        // A transfer to a node that is down stops writes, and its election restarts the leader's timers.
        let caught_up = BTreeSet::from_iter(raft.caught_up());
        let others = &other_voters(group, &raft, wrong_clocks) & &caught_up;
        if others.is_empty() {
            return Some(TransferReason::ClockWrong(before));
        }
        tracing::warn!(group = %group.id, ?others, "the clock is wrong; transferring leadership to another node");
        raft.transfer_leadership(&others, TRANSFER_TIMEOUT).await;
        return Some(TransferReason::ClockWrong(Some(clock::now())));
    }
    if let Some(TransferReason::DiskStalled(_) | TransferReason::ClockWrong(_)) = asked {
        raft.set_may_lead(group.may_vote(), true);
    }
    let has_room = group.log.room().above_soft_mark();
    let full_for = group.note_room(has_room);
    if has_room {
        return None;
    }
    let is_new = full_for < GIVES_UP_AFTER;
    match asked {
        // A transfer that has failed expires, and this node is then elected again.
        Some(TransferReason::DiskFull(Some(failed))) if !raft.has_stepped_down() => {
            // Each attempt stops the deletes that would free space.
            let must_wait = failed.elapsed() < ASK_AGAIN_AFTER || raft.caught_up().is_empty();
            if !leads || (!is_new && must_wait) {
                return asked;
            }
        }
        None | Some(TransferReason::DiskStalled(_) | TransferReason::ClockWrong(_))
            if leads && is_new => {}
        _ => return Some(TransferReason::DiskFull(None)),
    }
    let others = other_voters(group, &raft, &BTreeSet::new());
    tracing::warn!(group = %group.id, ?others, "the disk is nearly full; transferring leadership to another node");
    let is_done = others.is_empty() || raft.transfer_leadership(&others, TRANSFER_TIMEOUT).await;
    Some(TransferReason::DiskFull((!is_done).then(clock::now)))
}

/// Requests a leadership transfer to `to`. Uses a timeout, because openraft might not respond while
/// the disk is stalled.
async fn ask(group: &Group, raft: &RaftHandle, to: NodeId) {
    if let Ok(Err(error)) = clock::timeout(CHECK_INTERVAL, raft.request_transfer(to)).await {
        tracing::debug!(group = %group.id, %error, "leadership was not transferred");
    }
}

/// All voters except this node and those in `besides`.
fn other_voters(group: &Group, raft: &RaftHandle, besides: &BTreeSet<NodeId>) -> BTreeSet<u64> {
    let voters = raft.voters().into_iter().flatten();
    let others = voters.filter(|node| *node != group.replica.node && !besides.contains(node));
    others.map(|node| node.0).collect()
}
