//! The leader's view of free space on the other members. Each append response says whether the
//! member is below the soft mark.
//!
//! Always true: a command that needs space is not proposed while every possible majority includes a
//! member whose disk is nearly full. Such a command would use up that member's reserved space, and
//! then no delete could be committed either.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::NodeId;
use minikv_base::types::KvError;
use parking_lot::Mutex;

/// How long a member's report stays valid. Heartbeats are more frequent, even on the slowest disks.
const BELIEVED_FOR: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct MemberDiskSpace {
    known: Mutex<SpaceReports>,
}

#[derive(Default)]
struct SpaceReports {
    /// Members whose disks are nearly full, and when they reported it.
    full: BTreeMap<NodeId, Instant>,
    /// Members that did not respond to the last message.
    away: BTreeSet<NodeId>,
}

impl MemberDiskSpace {
    pub(super) fn heard(&self, from: NodeId, is_full: bool) {
        let mut known = self.known.lock();
        known.away.remove(&from);
        match is_full {
            true => known.full.insert(from, clock::now()),
            false => known.full.remove(&from),
        };
    }

    pub(super) fn not_heard(&self, from: NodeId) {
        self.known.lock().away.insert(from);
    }

    pub(super) fn any_full(&self) -> bool {
        let known = self.known.lock();
        known.full.values().any(|at| at.elapsed() < BELIEVED_FOR)
    }

    /// Checks whether a command that needs space may be proposed. `voters` has two sets during a
    /// joint membership change.
    pub(super) fn check(
        &self,
        voters: impl FnOnce() -> Vec<BTreeSet<NodeId>>,
    ) -> Result<(), KvError> {
        let mut known = self.known.lock();
        known.full.retain(|_, at| at.elapsed() < BELIEVED_FOR);
        if known.full.is_empty() {
            return Ok(());
        }
        let (full, away) = (known.full.keys().copied().collect(), known.away.clone());
        drop(known);
        let mut sets = voters().into_iter();
        sets.try_for_each(|voters| check_majority(&voters, &full, &away))
    }
}

/// Returns `Unavailable` if a member with free space is unreachable, because it may be back soon.
fn check_majority(
    voters: &BTreeSet<NodeId>,
    full: &BTreeSet<NodeId>,
    away: &BTreeSet<NodeId>,
) -> Result<(), KvError> {
    let is_majority = |count: usize| 2 * count > voters.len();
    let (full, with_room) = (voters & full, voters - full);
    if full.is_empty() || is_majority(with_room.difference(away).count()) {
        return Ok(());
    }
    let full: Vec<String> = full.iter().map(|node| format!("node {}", node.0)).collect();
    let what = format!("the disk is nearly full on {}", full.join(" and "));
    Err(match is_majority(with_room.len()) {
        true => KvError::Unavailable(format!("{what}, and another node is not responding")),
        false => KvError::NoRoom(format!("{what}; delete data or add disk space")),
    })
}

#[cfg(test)]
mod tests {
    use minikv_sim as sim;

    use super::*;

    fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    fn told(checked: Result<(), KvError>) -> &'static str {
        match checked {
            Ok(()) => "accepted",
            Err(KvError::NoRoom(_)) => "disk full",
            Err(_) => "later",
        }
    }

    #[test]
    fn write_needs_a_majority_with_free_space() {
        let check = |voters: &[u64], full: &[u64], away: &[u64]| {
            told(check_majority(&nodes(voters), &nodes(full), &nodes(away)))
        };
        assert_eq!(check(&[1, 2, 3], &[2], &[]), "accepted");
        assert_eq!(check(&[1, 2, 3], &[2], &[2]), "accepted");
        assert_eq!(check(&[1, 2, 3], &[2], &[3]), "later");
        assert_eq!(check(&[1, 2, 3], &[2, 3], &[]), "disk full");
        assert_eq!(check(&[1, 2, 3], &[4, 5], &[2, 3]), "accepted", "learners");
        assert_eq!(check(&[1, 2, 3, 4, 5], &[2, 3], &[]), "accepted");
        assert_eq!(check(&[1, 2, 3, 4, 5], &[2, 3, 4], &[]), "disk full");
    }

    /// Reports must expire, because this node may lead again much later.
    #[test]
    fn disk_counts_as_full_until_the_report_is_replaced_or_expires() {
        sim::run(1, async {
            let room = MemberDiskSpace::default();
            let joint = || vec![nodes(&[1, 4, 5]), nodes(&[1, 2, 3])];
            room.heard(NodeId(2), true);
            room.heard(NodeId(3), true);
            assert_eq!(told(room.check(joint)), "disk full");
            room.heard(NodeId(3), false);
            assert_eq!(told(room.check(joint)), "accepted");
            room.not_heard(NodeId(3));
            assert_eq!(told(room.check(joint)), "later");
            clock::sleep(BELIEVED_FOR).await;
            assert_eq!(told(room.check(joint)), "accepted");
        });
    }
}
