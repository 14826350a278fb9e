//! Deduplicates proposals from other nodes, so that one that the network delivers twice is handled
//! once.
//!
//! A rejection guarantees that the command was not proposed and never will be. If a duplicate
//! arrived later, when this node is the leader or has capacity again, the command would be
//! committed after its client had been told that it failed.
//!
//! Always true: a proposal that is too old to track counts as a duplicate. Its sender has stopped
//! waiting, so it cannot be misled.
//!
//! Elsewhere: a duplicate that arrives after this node restarts carries the boot that it was sent
//! to, and is rejected (`peer_requests`).

use std::collections::{BTreeMap, BTreeSet};

use minikv_base::ids::NodeId;

/// How many proposal numbers are tracked for each boot of a node, counting down from the highest
/// one seen.
const WINDOW: u64 = 1 << 16;

#[derive(Default)]
pub(super) struct ProposalDedup(BTreeMap<NodeId, BootProposals>);

#[derive(Default)]
struct BootProposals {
    boot: u64,
    /// Every lower number was already seen or is too old.
    from: u64,
    heard: BTreeSet<u64>,
}

impl ProposalDedup {
    /// Records a message. Returns `false` for a duplicate.
    pub(super) fn is_new(&mut self, node: NodeId, boot: u64, number: u64) -> bool {
        let run = self.0.entry(node).or_default();
        if boot > run.boot {
            *run = BootProposals {
                boot,
                ..BootProposals::default()
            };
        }
        if boot < run.boot || number < run.from || !run.heard.insert(number) {
            return false;
        }
        run.from = run.from.max(number.saturating_sub(WINDOW));
        while run.heard.first().is_some_and(|oldest| *oldest < run.from) {
            run.heard.pop_first();
        }
        true
    }

    /// Forgets nodes from which no more messages can arrive.
    pub(super) fn forget(&mut self, nodes: &[NodeId]) {
        self.0.retain(|node, _| !nodes.contains(node));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_proposal_is_accepted_once_in_any_order() {
        let mut heard = ProposalDedup::default();
        let (one, other) = (NodeId(1), NodeId(2));
        for number in [5, 3, 9] {
            assert!(heard.is_new(one, 1, number));
        }
        for number in [3, 5, 9] {
            assert!(!heard.is_new(one, 1, number));
        }
        assert!(heard.is_new(other, 1, 3), "each node has its own numbering");
        assert!(heard.is_new(one, 2, 3), "each boot has its own numbering");
        assert!(!heard.is_new(one, 1, 4), "an earlier boot has ended");
    }

    #[test]
    fn memory_is_bounded_and_duplicates_are_still_detected() {
        let mut heard = ProposalDedup::default();
        let node = NodeId(1);
        for number in 1..=3 * WINDOW {
            assert!(heard.is_new(node, 1, number));
        }
        assert!(heard.0[&node].heard.len() as u64 <= WINDOW + 1);
        for number in [1, WINDOW, 2 * WINDOW, 3 * WINDOW] {
            assert!(!heard.is_new(node, 1, number));
        }
    }
}
