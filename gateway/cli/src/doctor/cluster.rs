//! Checks the server's cluster: whether every node is up and every group has a quorum.

use minikv_admin::http::cluster::ClusterStatus;

use super::Finding;
use crate::client::CliClient;
use crate::cluster::status_call;
use crate::cluster_status::no_quorum;
use crate::connection::ServerConnection;
use crate::exit::{Exit, Failure};

const NAME: &str = "cluster";
const DETAILS: &str = "minikv cluster status";

/// Checks the cluster. Reports nothing for a single node, or if the keys are not allowed to read
/// the status.
pub async fn look(target: &ServerConnection) -> Vec<Finding> {
    let Ok(client) = CliClient::admin(target.clone()) else {
        return Vec::new();
    };
    let call = status_call().service("minikv");
    match client.send_json(call).await {
        Ok(status) => findings(&status),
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

fn findings(status: &ClusterStatus) -> Vec<Finding> {
    let fails = |what: String| Finding::fails(NAME, &Failure::new(Exit::Unavailable, what));
    let mut found = Vec::new();
    for node in status.present_nodes() {
        let (id, address) = (node.id, &node.address);
        let why = node.trouble.as_deref().unwrap_or("not connected");
        if !node.is_up() {
            let fix = format!(
                "start it; if it is lost permanently, replace it: minikv server --join TOKEN@HOST:9002 --replace {id}"
            );
            found.push(fails(format!("node {id} ({address}) is down: {why}")).fix(&fix));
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
        found.extend(
            unavailable
                .map(|group| fails(format!("group {} has no quorum", group.id)).fix(DETAILS)),
        );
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
    found
}
