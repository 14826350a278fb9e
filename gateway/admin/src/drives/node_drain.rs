//! What the drives of a draining node add to the cluster's status.
//!
//! Always true: a draining node has a line in `waiting` unless its drives are known to be empty.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_node::Node;
use minikv_node::drives::ErasureOverview;

use crate::cluster_status::ClusterStatus;

/// Longer than the reports of the nodes and the survey of the packs may take.
const TIMEOUT: Duration = Duration::from_secs(25);

fn subject(node: u64) -> String {
    format!("the drives of node {node} ")
}

/// Whether a draining node cannot be removed yet because of its drives.
pub fn waits_for_drives(status: &ClusterStatus, node: u64) -> bool {
    let subject = subject(node);
    status.waiting.iter().any(|line| line.starts_with(&subject))
}

pub(crate) async fn add_draining_nodes(this: &Node, status: &mut ClusterStatus) {
    let draining = status.nodes.iter().filter(|node| node.state == "draining");
    let draining: Vec<u64> = draining.map(|node| node.id).collect();
    if draining.is_empty() || !this.drives().has_drives() {
        return;
    }
    let overview = if status.quorum {
        read_drives(this).await
    } else {
        Err("the cluster has no quorum".to_owned())
    };
    for node in draining {
        let line = match &overview {
            Ok(overview) => what_is_left(overview, node),
            Err(why) => Some(format!("could not be checked: {why}")),
        };
        status
            .waiting
            .extend(line.map(|line| subject(node) + &line));
    }
}

async fn read_drives(this: &Node) -> Result<ErasureOverview, String> {
    match clock::timeout(TIMEOUT, this.drives().overview()).await {
        Ok(Ok(overview)) if overview.status.missing_groups.is_empty() => Ok(overview),
        Ok(Err(error)) => Err(error.to_string()),
        _ => Err("some groups did not respond".to_owned()),
    }
}

fn what_is_left(overview: &ErasureOverview, node: u64) -> Option<String> {
    let drives = overview.status.drives.iter();
    let drives = drives.filter(|drive| drive.node == node);
    let bytes: u64 = drives.map(|drive| drive.fragment_bytes).sum();
    (bytes > 0).then(|| match &overview.obstacle {
        Some(obstacle) => format!("still hold {bytes} bytes: {obstacle}"),
        None => format!("still hold {bytes} bytes"),
    })
}
