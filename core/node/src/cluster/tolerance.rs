//! How many more failures the store survives, given the actual state of its replicas.
//!
//! Always true: a replica counts only if it votes and serves now. One that is planned, catching up or
//! out of service does not.
//!
//! Elsewhere: the tolerance of packs and of a mirror (`minikv-drives`).

use futures::future::{BoxFuture, try_join};
use minikv_base::types::KvError;
use minikv_drives::ErasureOverview;
use minikv_proto::row::MemberRole;
use minikv_state::packs::tolerance::survivable;

use super::lag::CheckedOverview;
use super::overview::GroupOverview;
use crate::Node;

impl Node {
    /// The state of drives and packs, with tolerances that also hold for metadata and loose data.
    pub fn erasure_overview(&self) -> BoxFuture<'_, Result<ErasureOverview, KvError>> {
        Box::pin(async move {
            if self.host.peers.is_none() {
                return self.drives.overview().await;
            }
            let (mut erasure, cluster) =
                try_join(self.drives.overview(), self.checked_overview()).await?;
            erasure.limit_to_replicas(cluster.node_tolerance());
            Ok(erasure)
        })
    }
}

impl CheckedOverview {
    /// How many more nodes the replicas can lose.
    pub fn node_tolerance(&self) -> u32 {
        let groups = self.overview.groups.iter();
        let spare = groups.map(|group| spare_nodes(group, &self.working_nodes(group)));
        spare.min().unwrap_or(0) as u32
    }

    /// How many more zones the replicas can lose.
    pub fn zone_tolerance(&self) -> u32 {
        let spare = self.overview.groups.iter().map(|group| {
            let up = self.working_nodes(group);
            let nodes = self.overview.nodes.iter().map(|node| &node.planned);
            let members =
                nodes.filter(|node| group.members.contains_key(&node.id) && up.contains(&node.id));
            survivable(members.map(|node| &node.zone), spare_nodes(group, &up))
        });
        spare.min().unwrap_or(0) as u32
    }

    fn working_nodes(&self, group: &GroupOverview) -> Vec<u64> {
        let nodes = self.overview.nodes.iter();
        let up =
            nodes.filter(|node| node.down.is_none() && !node.disk.is_some_and(|disk| disk.stalled));
        let up = up.map(|node| node.planned.id);
        up.filter(|node| !self.lag.contains_key(&(group.id, *node)))
            .collect()
    }
}

/// How many more nodes a group can lose and keep both its quorum and all its data.
fn spare_nodes(group: &GroupOverview, up: &[u64]) -> usize {
    // During a change, the old and the new voters each need a majority.
    let [old, new] = [MemberRole::Retiring, MemberRole::Admitted].map(|changing| {
        let members = group.members.iter();
        let voters = members.filter(|(_, role)| [MemberRole::Member, changing].contains(role));
        let mut voters: Vec<u64> = voters.map(|(node, _)| *node).collect();
        let majority = voters.len() / 2 + 1;
        voters.retain(|node| up.contains(node) && !group.trouble.contains_key(node));
        let spare = voters.len().saturating_sub(majority);
        // Only in a settled group is every chunk known to be on a majority of the voters.
        voters.retain(|node| group.settled || !group.missing_copies.contains_key(node));
        spare.min(voters.len().saturating_sub(1))
    });
    old.min(new)
}

#[cfg(test)]
mod tests {
    use MemberRole::{Admitted, Learner, Member, Retiring};

    use super::*;

    fn group(roles: &[MemberRole]) -> GroupOverview {
        GroupOverview {
            members: (1..).zip(roles.iter().copied()).collect(),
            ..GroupOverview::default()
        }
    }

    #[test]
    fn only_voters_that_serve_and_have_the_data_count() {
        let all = [1, 2, 3, 4, 5];
        assert_eq!(spare_nodes(&group(&[Member; 5]), &all), 2);
        assert_eq!(spare_nodes(&group(&[Member; 5]), &all[1..]), 1);
        assert_eq!(spare_nodes(&group(&[Member, Learner, Learner]), &all), 0);

        let mut changing = group(&[Retiring, Member, Member, Admitted]);
        assert_eq!(spare_nodes(&changing, &all), 1);
        assert_eq!(spare_nodes(&changing, &all[1..]), 0);
        changing.missing_copies = [(3, 1), (4, 1)].into();
        assert_eq!(spare_nodes(&changing, &all), 0);

        let mut damaged = group(&[Member; 3]);
        damaged.trouble.insert(2, "out of service".to_owned());
        assert_eq!(spare_nodes(&damaged, &all), 0);
    }
}
