//! Checks the server's cluster: whether every node is up and every group has a quorum.

use minikv_admin::http::cluster::ClusterStatus;
use minikv_admin::http::drives::offline_node_subject;

use super::Finding;
use crate::client::CliClient;
use crate::cluster::status_call;
use crate::cluster_status::no_quorum;
use crate::connection::ServerConnection;
use crate::exit::{Exit, Failure};

const NAME: &str = "cluster";
const DETAILS: &str = "minikv cluster status";

/// Checks the cluster. Reports nothing for a single node, or if the keys are not allowed to read
/// the status. The finding about a node that is down absorbs the one in `of_drives`.
pub async fn look(target: &ServerConnection, of_drives: &mut Vec<Finding>) -> Vec<Finding> {
    let Ok(client) = CliClient::admin(target.clone()) else {
        return Vec::new();
    };
    let call = status_call().service("minikv");
    match client.send_json(call).await {
        Ok(status) => findings(&status, of_drives),
        Err(failure) => match failure.code.as_deref() {
            // A failure without a code means that there was no response. The server check reports
            // that.
            None if failure.exit == Exit::Unavailable => Vec::new(),
            Some("NotInCluster") => Vec::new(),
            _ if failure.exit == Exit::Denied => Vec::new(),
            _ => vec![Finding::fails(NAME, &failure)],
        },
    }
}

/// Removes the finding about the drives of a node that is down, and returns the effects that it lists.
fn take_effects(of_drives: &mut Vec<Finding>, node: u64) -> Option<String> {
    let subject = offline_node_subject(node);
    let index = of_drives
        .iter()
        .position(|finding| finding.what.starts_with(&subject))?;
    let what = of_drives.remove(index).what;
    what.split_once("; ")
        .map(|(_, effects)| format!("; {effects}"))
}

fn findings(status: &ClusterStatus, of_drives: &mut Vec<Finding>) -> Vec<Finding> {
    let fails = |what: String| Finding::fails(NAME, &Failure::new(Exit::Unavailable, what));
    let mut found = Vec::new();
    for node in status.present_nodes() {
        let (id, address) = (node.id, &node.address);
        let why = node.trouble.as_deref().unwrap_or("not connected");
        if !node.is_up() {
            let fix = format!(
                "start it; if it is lost permanently, replace it: minikv server --join TOKEN@HOST:9002 --replace {id}"
            );
            let effects = take_effects(of_drives, id).unwrap_or_default();
            found.push(fails(format!("node {id} ({address}) is down: {why}{effects}")).fix(&fix));
        } else if !node.connected {
            let what = format!("no direct connection to node {id} ({address}): {why}");
            found.push(Finding::warns(
                NAME,
                what,
                "check the network and the firewall",
            ));
        }
        if node.disk_full {
            let what = format!("node {id}: disk full");
            found.push(Finding::warns(NAME, what, "delete objects, or add a node"));
        }
        if node.disk_stalled {
            let what = format!("node {id}: disk stalled");
            found.push(Finding::warns(NAME, what, "run minikv doctor on that node"));
        }
    }
    if status.quorum {
        let unavailable = status.groups.iter().filter(|group| !group.quorum);
        let ids: Vec<String> = unavailable.map(|group| group.id.to_string()).collect();
        let what = match ids.as_slice() {
            [] => None,
            [id] => Some(format!("group {id} has no quorum")),
            _ => Some(format!("groups {} have no quorum", ids.join(", "))),
        };
        found.extend(what.map(|what| fails(what).fix(DETAILS)));
    } else {
        found.push(Finding::fails(NAME, &no_quorum()));
    }
    if found.is_empty() {
        let count = status.present_nodes().count();
        found.push(Finding::ok(
            NAME,
            format!("{count} of {count} nodes are up"),
        ));
    }
    found.extend(unused_nodes(status));
    found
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

    #[test]
    fn node_that_is_down_absorbs_only_the_finding_about_its_own_drives() {
        let about = |node| {
            let what = format!(
                "{}1 drive, is not responding; an effect",
                offline_node_subject(node)
            );
            Finding::warns("drives", what, "")
        };
        let mut of_drives = vec![about(31), about(3)];
        assert_eq!(
            take_effects(&mut of_drives, 3).as_deref(),
            Some("; an effect")
        );
        assert_eq!(of_drives, [about(31)]);
    }
}
