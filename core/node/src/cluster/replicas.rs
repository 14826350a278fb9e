//! Sets the cluster's replica count (`state::replicas`).
//!
//! Always true:
//! * a server's setting applies only while the cluster has one node. After that, the cluster's
//!   stored count applies, which an operator can change;
//! * replicas are never deleted: the count can be raised, but lowered only before groups have
//!   reached it.

use minikv_base::ids::GroupId;
use minikv_base::types::KvError;
use minikv_cluster::group::cluster_cache::ClusterState;
use minikv_cluster::shard::router::Router;
use minikv_state::apply_result::{ApplyResult, TryAgain};

use super::drain_and_remove::ClusterError;
use crate::Node;

/// The maximum number of attempts to update the row, which may change between the read and the
/// write.
const MAX_TRIES: usize = 16;

/// Applies the server's startup setting, if it is the only node.
pub(crate) async fn choose_at_start(router: &Router, wanted: usize) -> Result<(), ClusterError> {
    let known = router.directory()?.query(ClusterState::read).await?;
    let kept = known.replicas.wanted;
    if kept == wanted {
        return Ok(());
    }
    if known.present().count() > 1 {
        tracing::warn!(
            "replicas = {wanted} is ignored: this cluster's replica count is {kept}; to change it, run: minikv cluster replicas {wanted}"
        );
        return Ok(());
    }
    change(router, wanted).await
}

async fn change(router: &Router, wanted: usize) -> Result<(), ClusterError> {
    if ![3, 5].contains(&wanted) {
        return Err(ClusterError::NoReplicas(wanted));
    }
    let directory = router.directory()?;
    for _ in 0..MAX_TRIES {
        let known = directory.query(ClusterState::read).await?;
        // Group 0 may have more replicas than the setting.
        let data = known.placements.range(GroupId(1)..);
        let copies = data.map(|(_, placed)| placed.nodes.len());
        let has = copies.max().unwrap_or(0);
        if wanted < has {
            return Err(ClusterError::MoreCopies { has, wanted });
        }
        if known.replicas.wanted == wanted {
            return Ok(());
        }
        let entry = known.replicas.change(wanted);
        match directory.propose_idempotent(entry).await? {
            ApplyResult::Done(_) => return Ok(()),
            ApplyResult::TryAgain(TryAgain::StaleEpoch(_)) => {}
            other => return Err(KvError::Unavailable(format!("group 0: {other}")).into()),
        }
    }
    Err(KvError::Unavailable("the cluster is changing too quickly".to_owned()).into())
}

impl Node {
    /// Sets the replica count, which takes effect once the cluster has enough nodes. Returns once
    /// the change is committed, not when it completes.
    pub async fn set_replicas(&self, wanted: usize) -> Result<(), ClusterError> {
        change(&self.router, wanted).await
    }

    /// The replica count that the cluster keeps once it has enough nodes, as known to this node.
    pub fn wanted_replicas(&self) -> usize {
        let known = &self.router.cluster_cache;
        known.with(|known| known.replicas.wanted)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::time::Duration;

    use minikv_sim::{SimDisk, run};

    use super::*;
    use crate::NodeOptions;

    /// The count does not have to be final before a second node joins.
    #[test]
    fn standalone_node_uses_the_replica_count_of_its_last_start() {
        run(1, async {
            let disk = SimDisk::new(1);
            disk.plant_dir("/").unwrap();
            for (given, kept) in [(None, 3), (Some(5), 5), (None, 5), (Some(3), 3)] {
                let mut options = NodeOptions::new("/data");
                options.data_groups = 1;
                options.limits.segment_bytes = Some(512 << 10);
                options.limits.overlay_bytes = 1 << 20;
                options.replicas = given;
                let node = Node::start(disk.env(), options).await.unwrap();
                let known = node.router.directory().unwrap();
                let known = known.query(ClusterState::read).await.unwrap();
                assert_eq!(known.replicas.wanted, kept, "{given:?}");
                let refused = node.set_replicas(4).await.unwrap_err();
                assert!(refused.to_string().contains("3 or 5"), "{refused}");
                node.shutdown(Duration::from_secs(5)).await;
            }
        });
    }
}
