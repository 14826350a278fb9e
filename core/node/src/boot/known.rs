//! The rules for tracking each node's latest boot and deciding which nodes may vote. No disk or
//! network access.
//!
//! A disk restored from an old copy has forgotten its latest votes and entries, as has an empty
//! disk with an old node ID. Such a node could vote twice in a term and be counted as holding
//! entries that it lost. It cannot detect this itself, but its peers can: they remember every
//! node's latest boot (number and nonce), and a node participates in a group only after enough
//! voters have confirmed its boot.
//!
//! Always true:
//! * a node's known boot only increases. Of two boots with the same number, the first one seen
//!   wins;
//! * a different boot is accepted only if it came after the known one: its number is higher, and
//!   the node lists the known one among its earlier boots. A higher number alone proves nothing,
//!   because a rejected disk keeps incrementing it on every start;
//! * "enough" means floor(voters / 2) *other* voters, in both sets of a joint configuration.
//!   Together with the node itself that is a majority, so a restart needs no more nodes than a
//!   commit.
//!
//! Limits: a copy that is taken and restored within one run of the node gets a new number and is
//! accepted (`vote_rules` makes that safe). If as many peers are unreachable as the group tolerates,
//! the others may never have seen the newer boot; that is one more failure than the group is
//! designed for.

use std::collections::{BTreeMap, BTreeSet};

use minikv_base::ids::NodeId;

use super::number::Boot;

/// The latest known boot of every node ever seen.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct KnownBoots(BTreeMap<NodeId, Boot>);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BootVerdict {
    /// The boot is the known one, or came after it.
    Accepted,
    /// The boot is rejected: nothing proves that it came after `known`, the node's latest known
    /// boot.
    Refused { known: Boot },
}

impl KnownBoots {
    /// Decides whether to accept a node's boot. `after` is the earlier boot that the node claims to
    /// follow.
    pub(crate) fn judge(&self, node: NodeId, boot: Boot, after: Option<Boot>) -> BootVerdict {
        let Some(known) = self.0.get(&node).copied() else {
            return BootVerdict::Accepted;
        };
        minikv_base::planted!("boot-number-ignored" => return BootVerdict::Accepted);
        let names_known = minikv_base::planted!("boot-lineage-ignored", true, after == Some(known));
        match known == boot || known.number < boot.number && names_known {
            true => BootVerdict::Accepted,
            false => BootVerdict::Refused { known },
        }
    }

    /// Remembers a boot if it is newer than the known one.
    pub(crate) fn learn(&mut self, node: NodeId, boot: Boot) {
        let known = self.0.entry(node).or_insert(boot);
        if known.number < boot.number {
            *known = boot;
        }
    }

    /// Whether a newer boot of this node is known.
    pub(crate) fn is_outdated(&self, node: NodeId, number: u64) -> bool {
        minikv_base::planted!("boot-number-ignored" => return false);
        let known = self.0.get(&node);
        known.is_some_and(|known| number < known.number)
    }

    /// Number of the newest known boot of this node. 0: none.
    pub(crate) fn newest(&self, node: NodeId) -> u64 {
        self.0.get(&node).map_or(0, |known| known.number)
    }

    /// Whether this is the newest known boot of the node.
    pub(crate) fn is_newest(&self, node: NodeId, number: u64) -> bool {
        let known = self.0.get(&node);
        known.is_some_and(|known| known.number == number)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, Boot)> + '_ {
        self.0.iter().map(|(node, boot)| (*node, *boot))
    }
}

impl FromIterator<(NodeId, Boot)> for KnownBoots {
    fn from_iter<I: IntoIterator<Item = (NodeId, Boot)>>(boots: I) -> KnownBoots {
        let mut all = KnownBoots::default();
        for (node, boot) in boots {
            all.learn(node, boot);
        }
        all
    }
}

/// Whether enough voters have confirmed this node's boot for it to participate: a majority of each
/// set, counting the node itself (a joint configuration has two sets). If the node is not a voter
/// in a set, more than half of that set is required, because a learner may have become a voter by
/// the time it acknowledges.
pub(crate) fn is_confirmed(
    voters: &[BTreeSet<NodeId>],
    this: NodeId,
    confirmed: &BTreeSet<NodeId>,
) -> bool {
    voters.iter().all(|set| {
        let others = set.iter().filter(|node| **node != this);
        others.filter(|node| confirmed.contains(node)).count() >= confirmations_needed(set, this)
    })
}

fn confirmations_needed(set: &BTreeSet<NodeId>, this: NodeId) -> usize {
    set.len() / 2 + usize::from(!set.contains(&this))
}

/// The voters that can confirm this node. `voters` come from its own log. If too many in a set have
/// left the cluster, the voters from the directory are used instead. Otherwise a node that was down
/// while the others were replaced would wait forever for the removed ones.
pub(crate) fn voters_to_ask(
    voters: Vec<BTreeSet<NodeId>>,
    this: NodeId,
    is_removed: impl Fn(NodeId) -> bool,
    in_directory: &BTreeSet<NodeId>,
) -> Vec<BTreeSet<NodeId>> {
    let can_confirm = |set: &BTreeSet<NodeId>| {
        let others = set
            .iter()
            .filter(|node| **node != this && !is_removed(**node));
        others.count() >= confirmations_needed(set, this)
    };
    let replace = |set| match can_confirm(&set) || in_directory.is_empty() {
        true => set,
        false => in_directory.clone(),
    };
    voters.into_iter().map(replace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(7);

    fn boot(number: u64, nonce: u128) -> Boot {
        Boot { number, nonce }
    }

    fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    /// An old copy of a disk starts with a used number: a lower one, or the same one with another nonce.
    #[test]
    fn disk_restored_from_an_old_copy_is_rejected() {
        let mut known = KnownBoots::default();
        known.learn(NODE, boot(5, 50));
        let judge = |number, nonce, after| known.judge(NODE, boot(number, nonce), after);
        assert_eq!(judge(5, 50, None), BootVerdict::Accepted);
        assert_eq!(judge(6, 60, Some(boot(5, 50))), BootVerdict::Accepted);
        let refused = BootVerdict::Refused { known: boot(5, 50) };
        assert_eq!(judge(5, 51, None), refused);
        assert_eq!(judge(5, 51, Some(boot(5, 50))), refused);
        assert_eq!(judge(4, 40, None), refused);
        assert_eq!(judge(1, 10, None), refused);
        // Repeated restarts kept increasing its number.
        assert_eq!(judge(6, 61, None), refused);
        assert_eq!(judge(7, 71, Some(boot(5, 51))), refused);
        assert_eq!(
            known.judge(NodeId(8), boot(1, 10), None),
            BootVerdict::Accepted
        );
    }

    /// Tables of boots arrive late and in any order.
    #[test]
    fn known_boot_of_a_node_only_increases() {
        let mut known = KnownBoots::default();
        for (number, nonce, then) in [(3, 30, 30), (2, 20, 30), (3, 31, 30), (4, 40, 40)] {
            known.learn(NODE, boot(number, nonce));
            assert_eq!(known.iter().next().map(|(_, boot)| boot.nonce), Some(then));
        }
        assert!(known.is_outdated(NODE, 3));
        assert!(!known.is_outdated(NODE, 4));
        assert!(!known.is_outdated(NodeId(8), 0));
    }

    /// Half of the voters, rounded down, besides the node itself; of both sets during a membership change.
    #[test]
    fn node_participates_once_half_of_the_voters_confirm_it() {
        let this = NodeId(1);
        let with = |sets: &[BTreeSet<NodeId>], by: &[u64]| is_confirmed(sets, this, &nodes(by));
        assert!(with(&[nodes(&[1])], &[]));
        assert!(!with(&[nodes(&[1, 2])], &[]));
        assert!(!with(&[nodes(&[1, 2, 3])], &[]));
        assert!(with(&[nodes(&[1, 2, 3])], &[3]));
        assert!(!with(&[nodes(&[1, 2, 3, 4, 5])], &[3]));
        assert!(with(&[nodes(&[1, 2, 3, 4, 5])], &[3, 5]));
        // The node itself and a node without a vote do not count.
        assert!(!with(&[nodes(&[1, 2, 3])], &[1, 9]));
        let joint = [nodes(&[1, 2, 3]), nodes(&[3, 4, 5])];
        assert!(!with(&joint, &[2]));
        // More than half of a set that the node does not belong to.
        assert!(!with(&joint, &[3]));
        assert!(with(&joint, &[3, 5]));
        assert!(!with(&[nodes(&[2])], &[]));
        assert!(with(&[nodes(&[2])], &[2]));
    }

    /// Node 3 was down while nodes 4 and 5 replaced nodes 1 and 2, which were removed. The log of node 3 still names them.
    #[test]
    fn removed_voters_are_not_waited_for() {
        let (log, now) = (vec![nodes(&[1, 2, 3])], nodes(&[3, 4, 5]));
        let asked = |removed: &[u64]| {
            let is_removed = |node: NodeId| removed.contains(&node.0);
            voters_to_ask(log.clone(), NodeId(3), is_removed, &now)
        };
        assert_eq!(asked(&[]), log);
        assert_eq!(asked(&[1]), log, "the other one is enough");
        assert_eq!(asked(&[1, 2]), std::slice::from_ref(&now));
        let none = voters_to_ask(log.clone(), NodeId(3), |_| true, &nodes(&[]));
        assert_eq!(none, log, "the directory names no voters");
    }
}
