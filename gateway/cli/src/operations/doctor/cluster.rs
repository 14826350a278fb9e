//! Checks the setup of a cluster for what works, but is probably not intended.

use minikv_admin::cluster::ClusterStatus;

use super::Finding;
use crate::operations::cluster::status_call;
use minikv_client::CliClient;
use minikv_client::connection::ServerConnection;

const NAME: &str = "cluster";

/// Reports nothing for a single node, or if the status cannot be read, which the summary covers.
pub async fn look(target: &ServerConnection) -> Vec<Finding> {
    let Ok(client) = CliClient::admin(target.clone()) else {
        return Vec::new();
    };
    let call = status_call().service("minikv");
    let Ok(status) = client.send_json::<ClusterStatus>(call).await else {
        return Vec::new();
    };
    let relayed = status
        .present_nodes()
        .filter(|node| node.is_up() && !node.connected);
    let relayed = relayed.map(|node| {
        let (id, address) = (node.id, &node.address);
        let why = node.trouble.as_deref().unwrap_or("not connected");
        let what = format!("no direct connection to node {id} ({address}): {why}");
        Finding::warns(NAME, what, "check the network and the firewall")
    });
    relayed.chain(unused_nodes(&status)).collect()
}

/// Warns about running nodes for which no replica of a data group is planned.
fn unused_nodes(status: &ClusterStatus) -> Option<Finding> {
    let groups = status.groups.iter().filter(|group| group.id > 0);
    let replicas: Vec<u64> = groups.flat_map(|group| group.placed.clone()).collect();
    let active = status.nodes.iter().filter(|node| node.state == "active");
    let unused = active
        .clone()
        .filter(|node| node.is_up() && !replicas.contains(&node.id));
    let ids: Vec<String> = unused.map(|node| node.id.to_string()).collect();
    let subject = match ids.as_slice() {
        _ if !status.quorum => return None,
        [] => return None,
        [id] => format!("node {id} receives"),
        _ => format!("nodes {} receive", ids.join(", ")),
    };
    let (why, fix) = why_unused(active.count(), status.copies, replicas.len());
    Some(Finding::warns(
        NAME,
        format!("{subject} no replica of the data, because {why}"),
        fix,
    ))
}

/// The cause and the fix. `replicas` is the total of all data groups.
fn why_unused(nodes: usize, copies: usize, replicas: usize) -> (&'static str, &'static str) {
    if nodes < 3 {
        (
            "replication needs three nodes",
            "add a third node, which needs no drives",
        )
    } else if copies > 1 && nodes > replicas {
        (
            "the cluster has too few groups for its nodes",
            "use such nodes for their drives, or copy the data to a new cluster with a higher --groups",
        )
    } else {
        (
            "free space, weights or zones do not allow it",
            "compare the nodes in minikv cluster status, and check --weight and --zone",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_without_replicas_is_explained() {
        assert!(why_unused(2, 1, 8).0.contains("three nodes"));
        assert!(why_unused(25, 3, 24).0.contains("too few groups"));
        assert!(why_unused(24, 3, 24).0.contains("free space"));
        assert!(why_unused(3, 1, 1).0.contains("free space"));
    }
}
