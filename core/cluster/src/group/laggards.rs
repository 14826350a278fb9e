//! Tracks replicas whose disks cannot keep up with uploads.
//!
//! An upload continues once a majority has its frames. It waits briefly for a lagging replica,
//! which receives what it can and fetches the rest later from the list of missing copies. Only if
//! that list keeps growing do uploads wait for the replica, so that it can catch up.
//!
//! ```text
//!   missing copies   12   40   90  150  230  ...  900 | 880  850 ... 11 | 20  50 ...
//!                    |<--- above its minimum for 10 min ->| uploads wait  | they do not
//! ```
//! Always true: uploads never wait for an unresponsive replica.
//!
//! Elsewhere: frames in flight (`chunk::window`), fetching missing copies (`repair`).

use std::collections::BTreeMap;
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::{GroupId, NodeId};
use parking_lot::Mutex;

/// After a replica was late, uploads do not wait for it again for this long.
const LATE_FOR: Duration = Duration::from_secs(10);
/// A replica that has responded within this time is alive.
const ALIVE_FOR: Duration = Duration::from_secs(10);
/// The list of missing copies may grow for this long before uploads wait.
const MAY_GROW_FOR: Duration = Duration::from_secs(600);
/// How often the list is checked.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);

/// How long an upload waits for a replica that is behind the majority.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum WaitPolicy {
    Usual,
    /// Wait only briefly, because the replica was late recently.
    Little,
    /// Wait until the replica has stored everything that was sent.
    UntilStored,
}

#[derive(Default)]
struct Member {
    late_at: Option<Instant>,
    answered_at: Option<Instant>,
}

#[derive(Default)]
struct LagState {
    members: BTreeMap<NodeId, Member>,
    looked_at: BTreeMap<GroupId, Instant>,
    /// For each replica, the lowest number of missing copies since it first had any, and when that
    /// number was seen.
    fewest_missing: BTreeMap<(GroupId, NodeId), (u64, Instant)>,
}

/// The lag of other nodes as seen by this node's uploads. Tracked per node, because a node's groups
/// share its disks.
#[derive(Default)]
pub struct Laggards(Mutex<LagState>);

fn is_within(time: Duration, at: Option<Instant>) -> bool {
    at.is_some_and(|at| at.elapsed() < time)
}

impl Laggards {
    pub(crate) fn patience(&self, group: GroupId, node: NodeId) -> WaitPolicy {
        let known = self.0.lock();
        let Some(member) = known.members.get(&node) else {
            return WaitPolicy::Usual;
        };
        let fewest = known.fewest_missing.get(&(group, node));
        let grows = fewest.is_some_and(|(_, at)| at.elapsed() >= MAY_GROW_FOR);
        if grows && is_within(ALIVE_FOR, member.answered_at) {
            return WaitPolicy::UntilStored;
        }
        match is_within(LATE_FOR, member.late_at) {
            true => WaitPolicy::Little,
            false => WaitPolicy::Usual,
        }
    }

    /// Records that an upload timed out waiting for this node.
    pub(crate) fn note_late(&self, node: NodeId) {
        let mut known = self.0.lock();
        let member = known.members.entry(node).or_default();
        // Do not extend a running period, so that uploads periodically wait for the node again and
        // find out whether it still lags.
        if !is_within(LATE_FOR, member.late_at) {
            member.late_at = Some(clock::now());
        }
    }

    /// Records that the node responded, regardless of the outcome.
    pub(crate) fn note_answer(&self, node: NodeId) {
        let mut known = self.0.lock();
        known.members.entry(node).or_default().answered_at = Some(clock::now());
    }

    /// Whether it is time for `note_missing`.
    pub(crate) fn is_look_due(&self, group: GroupId) -> bool {
        let mut known = self.0.lock();
        let is_due = !is_within(LOOK_INTERVAL, known.looked_at.get(&group).copied());
        if is_due {
            known.looked_at.insert(group, clock::now());
        }
        is_due
    }

    /// Records how many entries in a group's list of missing copies currently refer to each node.
    pub(crate) fn note_missing(&self, group: GroupId, counts: &BTreeMap<u64, u64>) {
        let mut known = self.0.lock();
        let fewest_missing = &mut known.fewest_missing;
        fewest_missing.retain(|(of, node), _| *of != group || counts.contains_key(&node.0));
        for (node, count) in counts {
            let fewest = fewest_missing.entry((group, NodeId(*node)));
            let fewest = fewest.or_insert((*count, clock::now()));
            if *count <= fewest.0 {
                *fewest = (*count, clock::now());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use minikv_sim::run;

    use super::*;

    const GROUP: GroupId = GroupId(1);
    const SLOW: NodeId = NodeId(3);

    async fn minutes(laggards: &Laggards, minutes: u64, missing: impl Fn(u64) -> u64) {
        for minute in 0..minutes {
            clock::sleep(Duration::from_secs(60)).await;
            laggards.note_answer(SLOW);
            laggards.note_missing(GROUP, &[(SLOW.0, missing(minute))].into());
        }
    }

    /// A slow replica gets its copies later. If it keeps falling behind for ten minutes, uploads
    /// slow down to its pace until it is back where it started.
    #[test]
    fn uploads_wait_only_for_a_replica_that_cannot_catch_up() {
        run(1, async {
            let laggards = Laggards::default();
            minutes(&laggards, 60, |minute| 10 + minute % 3).await;
            assert_eq!(
                laggards.patience(GROUP, SLOW),
                WaitPolicy::Usual,
                "it keeps up"
            );
            minutes(&laggards, 6, |minute| 20 + 10 * minute).await;
            assert_eq!(
                laggards.patience(GROUP, SLOW),
                WaitPolicy::Usual,
                "it may recover"
            );
            minutes(&laggards, 5, |minute| 100 + 10 * minute).await;
            assert_eq!(laggards.patience(GROUP, SLOW), WaitPolicy::UntilStored);
            minutes(&laggards, 1, |_| 50).await;
            assert_eq!(laggards.patience(GROUP, SLOW), WaitPolicy::UntilStored);
            minutes(&laggards, 1, |_| 10).await;
            assert_eq!(
                laggards.patience(GROUP, SLOW),
                WaitPolicy::Usual,
                "it caught up"
            );
        });
    }

    /// A dead replica also falls behind, and waiting for it would block writes forever.
    #[test]
    fn uploads_do_not_wait_for_a_dead_replica() {
        run(2, async {
            let laggards = Laggards::default();
            for missing in 1..100 {
                clock::sleep(Duration::from_secs(60)).await;
                laggards.note_missing(GROUP, &[(SLOW.0, missing)].into());
                assert_eq!(laggards.patience(GROUP, SLOW), WaitPolicy::Usual);
            }
            laggards.note_late(SLOW);
            assert_eq!(laggards.patience(GROUP, SLOW), WaitPolicy::Little);
            clock::sleep(LATE_FOR).await;
            assert_eq!(
                laggards.patience(GROUP, SLOW),
                WaitPolicy::Usual,
                "it may be back"
            );
        });
    }
}
