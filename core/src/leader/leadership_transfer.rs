//! A node whose disk is stalled or nearly full, or whose clock is wrong, gives its leaderships to other nodes.
//!
//! ```text
//!   an fsync is older than 2 s ──> ask the voter with most of the log to lead ──> still the leader: send no heartbeats
//!     ──> do not campaign ──> fsyncs return: as before
//!   the disk is nearly full ─────> ask the voters until one leads: its disk may have room. Not again before this one had room
//!   the clock is wrong ──────────> ask the voters whose clocks are right ──> do not campaign, unless nobody else leads
//!   nobody took over, whatever the reason was ──> ask the voter with most of the log again (`raft::transfer`)
//! ```
//! A leader whose fsync hangs still sends heartbeats, and its followers commit what it proposes. But it applies nothing and
//! answers nobody until the disk returns.
//!
//! Always true: this only asks, or stops heartbeats. An election decides who leads.
//!
//! Elsewhere: when a clock is wrong, and what that means for entries (`group::clocks`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::env::clock::{self, Instant};
use crate::group::Group;
use crate::group::cluster_cache::ClusterCache;
use crate::group::registry::Registry;
use crate::ids::{GroupId, NodeId};
use crate::raft::handle::RaftHandle;

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// For the other node to win an election, before this one stops its heartbeats.
const TRANSFER_TIMEOUT: Duration = Duration::from_millis(600);

/// A node whose disk has been full for so long leads on if nobody else does.
const GIVES_UP_AFTER: Duration = Duration::from_secs(5);
/// Clocks that are all set at the same moment look wrong to each other until the nodes have asked again.
const CLOCK_WRONG_FOR: Duration = Duration::from_secs(10);
/// Before the voters are asked again to take over from a wrong clock.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(10);
/// Without any leader for so long, one with a wrong clock is better: it knows the right time from the others.
const NOBODY_LEADS_FOR: Duration = Duration::from_secs(5);

/// Why another node was asked to lead a group.
#[derive(Clone, Copy)]
enum Asked {
    /// The disk has been stalled since then.
    DiskStalled(Instant),
    /// The disk is nearly full, and this node does not lead any more or found nobody else.
    DiskFull,
    /// The clock is wrong, and the voters were asked then. `None`: this node did not lead.
    ClockWrong(Option<Instant>),
}

/// Watches disk and clock for all groups of a node. Runs until dropped.
pub(crate) async fn run(groups: Arc<Registry>, cluster_cache: Arc<ClusterCache>, this: NodeId) {
    let mut asked: BTreeMap<GroupId, Asked> = BTreeMap::new();
    let mut wrong_since = None;
    loop {
        clock::sleep(CHECK_INTERVAL).await;
        let wrong_clocks = wrong_clocks(&cluster_cache, this, &mut wrong_since);
        for group in groups.all() {
            let before = asked.get(&group.id).copied();
            let now = check(&group, before, wrong_clocks.as_ref()).await;
            match now {
                Some(now) => _ = asked.insert(group.id, now),
                None => _ = asked.remove(&group.id),
            }
        }
    }
}

/// The nodes whose clocks are wrong, if this one's has been among them for a while.
fn wrong_clocks(
    cluster_cache: &ClusterCache,
    this: NodeId,
    wrong_since: &mut Option<Instant>,
) -> Option<BTreeSet<NodeId>> {
    let Some(error) = cluster_cache.clock_error(clock::wall_ms()) else {
        if wrong_since.take().is_some() {
            tracing::info!("this node's clock agrees with those of the others again");
        }
        return None;
    };
    let since = *wrong_since.get_or_insert_with(|| {
        tracing::warn!(
            ahead_ms = error,
            "this node's clock is more than a minute off those of the others; nothing expires here, and others lead, until NTP has set it"
        );
        clock::now()
    });
    let is_sure = since.elapsed() >= CLOCK_WRONG_FOR;
    is_sure.then(|| cluster_cache.clock_errors(this).into_keys().collect())
}

/// `wrong_clocks`: `None` if this node's clock is right.
async fn check(
    group: &Group,
    asked: Option<Asked>,
    wrong_clocks: Option<&BTreeSet<NodeId>>,
) -> Option<Asked> {
    let raft = group.raft()?;
    if let Some(to) = raft.overdue_transfer() {
        tracing::debug!(group = %group.id, to = to.0, "nobody has taken over: asks again");
        ask(group, &raft, to).await;
    }
    let leads = raft.status().leads;
    if group.log.is_stalled() {
        let since = match asked {
            Some(Asked::DiskStalled(since)) => since,
            _ => {
                raft.set_may_lead(false, true);
                if leads && let Some(to) = raft.transfer_target() {
                    tracing::warn!(group = %group.id, to = to.0, "the disk hangs: another one is to lead");
                    ask(group, &raft, to).await;
                }
                clock::now()
            }
        };
        if leads && clock::now() - since > TRANSFER_TIMEOUT {
            raft.set_may_lead(false, false);
        }
        return Some(Asked::DiskStalled(since));
    }
    if let Some(wrong_clocks) = wrong_clocks {
        let is_led = raft
            .led_at()
            .is_some_and(|at| at.elapsed() < NOBODY_LEADS_FOR);
        raft.set_may_lead(group.may_vote() && !is_led, true);
        let before = match asked {
            Some(Asked::ClockWrong(before)) => before,
            _ => None,
        };
        if !leads || before.is_some_and(|at| at.elapsed() < ASK_AGAIN_AFTER) {
            return Some(Asked::ClockWrong(before));
        }
        let others = other_voters(group, &raft, wrong_clocks);
        tracing::warn!(group = %group.id, ?others, "the clock is wrong: another node is to lead");
        raft.transfer_leadership(&others, TRANSFER_TIMEOUT).await;
        return Some(Asked::ClockWrong(Some(clock::now())));
    }
    if let Some(Asked::DiskStalled(_) | Asked::ClockWrong(_)) = asked {
        raft.set_may_lead(group.may_vote(), true);
    }
    let has_room = group.log.room().above_soft_mark();
    let full_for = group.note_room(has_room);
    if has_room {
        return None;
    }
    let is_tried = matches!(asked, Some(Asked::DiskFull));
    if leads && !is_tried && full_for < GIVES_UP_AFTER {
        let others = other_voters(group, &raft, &BTreeSet::new());
        tracing::warn!(group = %group.id, ?others, "the disk is nearly full: another node is to lead");
        if !raft.transfer_leadership(&others, TRANSFER_TIMEOUT).await {
            return None;
        }
    }
    Some(Asked::DiskFull)
}

/// With a timeout: openraft may not answer while the disk hangs.
async fn ask(group: &Group, raft: &RaftHandle, to: NodeId) {
    if let Ok(Err(error)) = clock::timeout(CHECK_INTERVAL, raft.request_transfer(to)).await {
        tracing::debug!(group = %group.id, %error, "leadership was not transferred");
    }
}

/// The voters besides this node and these.
fn other_voters(group: &Group, raft: &RaftHandle, besides: &BTreeSet<NodeId>) -> BTreeSet<u64> {
    let voters = raft.voters().into_iter().flatten();
    let others = voters.filter(|node| *node != group.replica.node && !besides.contains(node));
    others.map(|node| node.0).collect()
}
