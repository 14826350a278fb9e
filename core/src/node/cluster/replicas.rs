//! Choosing how many copies the cluster keeps of everything (`state::replicas`).
//!
//! Always true:
//! * a server's setting counts while there is one node. Later it is the cluster's own number that counts, which an operator changes;
//! * nobody's copies are deleted: the number rises, and is lowered only before groups have as many copies.

use super::operator::ClusterError;
use crate::group::cluster_cache::ClusterState;
use crate::node::Node;
use crate::shard::router::Router;
use crate::state::answer::{Answer, TryAgain};
use crate::types::KvError;

/// The row may change between reading and writing it.
const MAX_TRIES: usize = 16;

/// What a server was told at its start: counts if it is alone.
pub(crate) async fn choose_at_start(router: &Router, wanted: usize) -> Result<(), ClusterError> {
    let known = router.directory()?.query(ClusterState::read).await?;
    let kept = known.replicas.wanted;
    if kept == wanted {
        return Ok(());
    }
    if known.present().count() > 1 {
        tracing::warn!(
            "replicas = {wanted} is ignored: this cluster keeps {kept} copies of everything; to change that: \
             minikv cluster replicas {wanted}"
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
        let copies = known.placements.values().map(|placed| placed.nodes.len());
        let has = copies.max().unwrap_or(0);
        if wanted < has {
            return Err(ClusterError::MoreCopies { has, wanted });
        }
        if known.replicas.wanted == wanted {
            return Ok(());
        }
        let entry = known.replicas.change(wanted);
        match directory.propose_idempotent(entry).await? {
            Answer::Done(_) => return Ok(()),
            Answer::TryAgain(TryAgain::StaleEpoch(_)) => {}
            other => return Err(KvError::Unavailable(format!("group 0: {other}")).into()),
        }
    }
    Err(KvError::Unavailable("the cluster changes too fast".to_owned()).into())
}

impl Node {
    /// Has the cluster keep so many copies of everything, once it has as many nodes. Returns when that is decided, not when it is done.
    pub async fn set_replicas(&self, wanted: usize) -> Result<(), ClusterError> {
        change(&self.router, wanted).await
    }

    /// How many copies the cluster keeps of everything once it has as many nodes, as far as this node knows.
    pub fn wanted_replicas(&self) -> usize {
        let known = &self.router.cluster_cache;
        known.with(|known| known.replicas.wanted)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::time::Duration;

    use super::*;
    use crate::env::sim::{SimDisk, run};
    use crate::node::NodeOptions;

    /// Nobody has to know the number before there is a second node.
    #[test]
    fn a_store_that_is_alone_takes_the_number_of_copies_of_its_last_start() {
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
