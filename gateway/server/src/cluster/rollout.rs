//! When a rolling restart may continue with the next node.
//!
//! A node that is behind already serves requests, but writes would stop if the next node restarted.
//! `/readyz?rollout` therefore fails after a start until the node has caught up.
//!
//! It also differs from `/readyz` on the new nodes when a single node grows into a cluster, because a
//! StatefulSet updates its first pod once all the others are ready:
//! * it succeeds if they wait only for a standalone store, which admits them after its update;
//! * it fails while the first node has the only replica, because its restart would stop the store.
//!
//! Always true: the node with the only replica is never held back, so clients can reach the store.

use std::collections::BTreeMap;
use std::time::Duration;

use minikv_admin::health::Probes;
use minikv_node::{CheckedOverview, GroupOverview, MemberRole};

use super::initial::ProbeError;

const INTERVAL: Duration = Duration::from_secs(1);
/// Most nodes catch up within this many checks.
const QUIET_CHECKS: u64 = 5;
/// With fewer nodes or replicas, none may stop.
pub(crate) const MIN_REPLICAS: usize = 3;
pub(crate) const CATCHING_UP: &str = "waiting until this node has caught up";

/// Whether one listed node is a standalone store, and all the others are up.
pub(super) fn waits_only_for_restart<T>(replies: &[Result<T, ProbeError>]) -> bool {
    let errors = Vec::from_iter(replies.iter().filter_map(|reply| reply.as_ref().err()));
    matches!(errors[..], [ProbeError::Standalone(_)])
}

fn voters(group: &GroupOverview) -> Vec<u64> {
    let members = group.members.iter();
    let voters = members.filter(|(_, role)| **role != MemberRole::Learner);
    voters.map(|(node, _)| *node).collect()
}

/// Whether another node has the only replica of a group, and this one has no such replica.
fn depends_on_one_node(groups: &[GroupOverview], this: u64) -> bool {
    let mut all = groups.iter().map(voters);
    all.clone().any(|voters| voters.len() == 1) && all.all(|voters| voters != [this])
}

/// Holds the rollout back until the data is replicated. Ends at once in an established cluster.
pub(crate) async fn hold_until_replicated(probes: &Probes) {
    let node = probes.node();
    let mut is_growing = false;
    loop {
        match node.overview().await {
            Ok(overview) => {
                let groups = &overview.groups;
                if !is_growing && depends_on_one_node(groups, node.id()) {
                    is_growing = true;
                    probes.hold_rollout(Some("waiting until the data has three replicas"));
                    tracing::info!("/readyz?rollout fails until the data has three replicas");
                }
                let is_replicated =
                    |group: &GroupOverview| group.settled && voters(group).len() >= MIN_REPLICAS;
                if !is_growing || groups.iter().all(is_replicated) {
                    return;
                }
            }
            Err(error) => tracing::debug!(%error, "the number of replicas is not known yet"),
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Without a quorum, the replicas that are ahead may not have reported.
fn has_caught_up(groups: &[GroupOverview], lag: &BTreeMap<(u16, u64), u64>, this: u64) -> bool {
    let mut own = groups
        .iter()
        .filter(|group| group.members.contains_key(&this));
    own.all(|group| group.quorum && !lag.contains_key(&(group.id, this)))
}

/// Holds the rollout back until none of this node's replicas is behind.
pub(crate) async fn hold_until_caught_up(probes: &Probes) {
    let node = probes.node();
    probes.hold_rollout(Some(CATCHING_UP));
    for check in 1_u64.. {
        match node.checked_overview().await {
            Ok(CheckedOverview { overview, lag }) => {
                if overview.quorum && has_caught_up(&overview.groups, &lag, node.id()) {
                    return probes.hold_rollout(None);
                }
            }
            Err(error) => {
                tracing::debug!(%error, "it is not known yet whether this node is behind")
            }
        }
        if check == QUIET_CHECKS {
            tracing::info!("/readyz?rollout fails until this node has caught up");
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn standalone_store_is_restarted_only_when_all_new_nodes_are_up() {
        let standalone = || Err(ProbeError::Standalone(String::new()));
        let down = || Err(ProbeError::Failed(String::new()));
        assert!(waits_only_for_restart(&[standalone(), Ok(()), Ok(())]));
        assert!(!waits_only_for_restart(&[standalone(), Ok(()), down()]));
        assert!(!waits_only_for_restart(&[down(), Ok(()), Ok(())]));
    }

    #[test]
    fn node_waits_only_for_its_own_replicas_and_needs_their_quorum() {
        let group = |quorum| {
            [GroupOverview {
                members: [1, 2, 3].map(|node| (node, MemberRole::Member)).into(),
                quorum,
                ..GroupOverview::default()
            }]
        };
        let lag = [((0, 3), 643)].into();
        let released = |quorum| [2, 3, 4].map(|node| has_caught_up(&group(quorum), &lag, node));
        assert_eq!(released(true), [true, false, true]);
        assert_eq!(released(false), [false, false, true]);
    }

    #[test]
    fn only_new_nodes_wait_for_the_first_copies() {
        let with = |second| {
            [GroupOverview {
                members: [(1, MemberRole::Member), (2, second)].into(),
                ..GroupOverview::default()
            }]
        };
        assert!(depends_on_one_node(&with(MemberRole::Learner), 2));
        assert!(!depends_on_one_node(&with(MemberRole::Learner), 1));
        assert!(!depends_on_one_node(&with(MemberRole::Member), 2));
    }
}
