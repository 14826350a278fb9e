//! When a single node that grows into a cluster may be restarted.
//!
//! A StatefulSet updates its first pod once all the others are ready. `/readyz?rollout` therefore
//! differs from `/readyz` on the new nodes:
//! * it succeeds if they wait only for a standalone store, which admits them after its update;
//! * it fails while the first node has the only replica, because its restart would stop the store.
//!
//! Always true: the node with the only replica is never held back, so clients can reach the store.

use std::time::Duration;

use minikv_admin::http::health::Probes;
use minikv_node::{GroupOverview, MemberRole};

use super::initial::ProbeError;

const INTERVAL: Duration = Duration::from_secs(1);
/// With fewer nodes or replicas, none may stop.
pub(crate) const MIN_REPLICAS: usize = 3;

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
                    tracing::info!("/readyz?rollout fails until the data has three replicas");
                }
                let is_replicated =
                    |group: &GroupOverview| group.settled && voters(group).len() >= MIN_REPLICAS;
                if !is_growing || groups.iter().all(is_replicated) {
                    return probes.hold_rollout(false);
                }
            }
            Err(error) => tracing::debug!(%error, "the number of replicas is not known yet"),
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
