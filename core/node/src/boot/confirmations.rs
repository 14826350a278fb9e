//! The peers that have confirmed this boot, and the groups for which they are enough.
//!
//! Elsewhere: how many are enough (`known`), obtaining them (`exchange`).

use std::collections::BTreeSet;

use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::{GroupId, NodeId};

use super::known::is_confirmed;

pub(super) struct Confirmations {
    node: NodeId,
    /// They act as the voters of a group whose log names none yet.
    founders: BTreeSet<NodeId>,
    by: BTreeSet<NodeId>,
    /// Groups in which enough voters have confirmed this boot. This holds for the rest of the run.
    groups: BTreeSet<GroupId>,
    pub latest: Option<Instant>,
}

impl Confirmations {
    pub(super) fn new(node: NodeId, founders: BTreeSet<NodeId>) -> Confirmations {
        Confirmations {
            node,
            founders,
            by: BTreeSet::new(),
            groups: BTreeSet::new(),
            latest: None,
        }
    }

    pub(super) fn add(&mut self, peer: NodeId) {
        self.by.insert(peer);
        self.latest = Some(clock::now());
    }

    /// Whether they are enough for a group. `voters` come from its log.
    ///
    /// `catching_up`: the node has rejoined the group and is missing entries that were committed
    /// without it. Its log names old voters or none, so the voters from the leader's request are
    /// used instead, once the leader has named any.
    pub(super) fn suffice(
        &mut self,
        group: GroupId,
        catching_up: Option<BTreeSet<NodeId>>,
        voters: impl FnOnce() -> Vec<BTreeSet<NodeId>>,
    ) -> bool {
        if self.groups.contains(&group) {
            return true;
        }
        let is_catching_up = catching_up.is_some();
        let named = catching_up.filter(|named| !named.is_empty());
        let mut voters = named.map_or_else(voters, |named| vec![named]);
        if voters.iter().all(BTreeSet::is_empty) {
            if is_catching_up {
                return false;
            }
            voters = vec![self.founders.clone()];
        }
        let is_confirmed = is_confirmed(&voters, self.node, &self.by);
        // Once the node has caught up, its log may name other voters.
        if is_confirmed && !is_catching_up {
            self.groups.insert(group);
        }
        is_confirmed
    }
}
