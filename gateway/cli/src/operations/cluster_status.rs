//! The text that `minikv cluster status` prints: a table of nodes, a table of groups, and what needs attention.

use comfy_table::{Table, presets};
use minikv_admin::cluster::{ClusterStatus, GroupLine, NodeLine, clock_error};
use minikv_admin::drives::waits_for_drives;

use super::status::size;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::visible;

/// Shown in a cell whose value is unknown.
const UNKNOWN: &str = "-";

pub(crate) fn no_quorum() -> Failure {
    Failure::new(Exit::Unavailable, "the cluster has no quorum and serves no requests")
        .fix("start the nodes that are down; if they are lost permanently: minikv cluster recover --lost NODE,...")
}

pub(crate) fn text(status: &ClusterStatus) -> String {
    let mut text = format!("{}\n\n{}\n\n", nodes(status), groups(status));
    for line in &status.waiting {
        text.push_str(&format!("waiting: {}\n", visible(line)));
    }
    let nodes = status.present_nodes();
    let up = nodes.clone().filter(|node| node.is_up()).count();
    text.push_str(&format!("{up} of {} nodes up", nodes.count()));
    if let Some(version) = status.cluster_version {
        text.push_str(&format!(", cluster version {}", version.current));
    }
    text.push('\n');
    text.extend(
        status
            .cluster_version
            .and_then(|version| version.pending_upgrade()),
    );
    text + copies(status)
}

fn nodes(status: &ClusterStatus) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header([
        "node", "status", "state", "address", "zone", "groups", "used", "free", "latency", "",
    ]);
    for node in status.present_nodes() {
        let bytes = |bytes: Option<u64>| bytes.map_or_else(|| UNKNOWN.to_owned(), size);
        table.add_row([
            node.id.to_string(),
            if node.is_up() { "up" } else { "down" }.to_owned(),
            node.state.clone(),
            node.address.clone(),
            node.zone.clone(),
            node.groups.len().to_string(),
            bytes(node.disk.map(|disk| disk.used_bytes)),
            bytes(node.disk.map(|disk| disk.free_bytes)),
            node.round_trip_ms
                .map_or_else(|| UNKNOWN.to_owned(), |ms| format!("{ms:.1} ms")),
            visible(&node_notes(node, status).join("; ")).to_string(),
        ]);
    }
    // Gateways store nothing, and are listed only while they are up.
    for gateway in &status.gateways {
        let token = format!("joined with token {}", gateway.token);
        table.add_row([
            "gateway",
            "up",
            "active",
            &gateway.address,
            "",
            "",
            "",
            "",
            "",
            &token,
        ]);
    }
    table.trim_fmt()
}

pub(crate) fn is_drained(node: &NodeLine, status: &ClusterStatus) -> bool {
    let is_empty = node.groups.is_empty() && node.planned_groups.is_empty();
    node.state == "draining" && is_empty && !waits_for_drives(status, node.id)
}

pub(crate) fn node_notes(node: &NodeLine, status: &ClusterStatus) -> Vec<String> {
    let mut notes = Vec::new();
    let mut note = |applies: bool, text: &str| notes.extend(applies.then(|| text.to_owned()));
    let trouble = node.trouble.as_deref().unwrap_or("not connected");
    note(node.id == status.this, "this node");
    note(!node.is_up(), trouble);
    note(
        node.is_up() && !node.connected,
        &format!("no direct connection: {trouble}"),
    );
    note(node.maintenance, "in maintenance");
    note(
        node.evacuated && node.groups.is_empty(),
        "its replicas were rebuilt on other nodes",
    );
    let waiting = node.planned_groups.len();
    note(
        waiting > 0 && (node.evacuated || node.state == "draining"),
        &format!(
            "{waiting} group(s) waiting for a node that is up, has space and is in a suitable zone"
        ),
    );
    note(node.disk_full, "disk full");
    note(node.disk_stalled, "disk stalled");
    let has_report = node.supported_version.is_some();
    note(node.is_up() && !has_report, "is starting");
    let supported = status.cluster_version.map(|version| version.supported);
    note(
        has_report && node.supported_version < supported,
        "runs an older minikv",
    );
    let count_missing =
        |groups: &[u16], from: &[u16]| groups.iter().filter(|group| !from.contains(group)).count();
    let leaving = count_missing(&node.groups, &node.planned_groups);
    let arriving = count_missing(&node.planned_groups, &node.groups);
    note(leaving > 0, &format!("{leaving} moving out"));
    note(arriving > 0, &format!("{arriving} moving in"));
    let waits = waits_for_drives(status, node.id);
    note(waits, "waiting for its drives");
    note(is_drained(node, status), "drained, ready to remove");
    if let Some(error) = node.clock_error_ms {
        note(
            true,
            &format!(
                "its CLOCK is {}: synchronize it with NTP",
                clock_error(error)
            ),
        );
    }
    notes
}

fn groups(status: &ClusterStatus) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(["group", "leader", "nodes", ""]);
    for group in &status.groups {
        table.add_row([
            group.id.to_string(),
            group
                .leader
                .map_or_else(|| "none".to_owned(), |leader| leader.to_string()),
            list(group.members.keys()),
            visible(&group_notes(group, status).join("; ")).to_string(),
        ]);
    }
    table.trim_fmt()
}

fn group_notes(group: &GroupLine, status: &ClusterStatus) -> Vec<String> {
    let mut notes = Vec::new();
    if !group.quorum {
        notes.push("no quorum".to_owned());
    }
    if group.members.is_empty() {
        notes.push(format!("planned on {}", list(&group.placed)));
    } else if !group.members.keys().eq(&group.placed) {
        notes.push(format!("moving to {}", list(&group.placed)));
    }
    for (id, role) in &group.members {
        match status.present_nodes().find(|node| node.id == *id) {
            None => notes.push(format!("node {id} was removed")),
            Some(node) if !node.is_up() => notes.push(format!("node {id} is down")),
            Some(_) if role == "learner" => notes.push(format!("node {id} is catching up")),
            Some(_) => {}
        }
    }
    let trouble = group.trouble.iter();
    notes.extend(trouble.map(|(node, why)| format!("node {node}: {why}")));
    let missing = group.missing_copies.iter();
    notes.extend(missing.map(|(node, count)| format!("missing copies on node {node}: {count}")));
    let unknown = group.missing_copies_unknown.iter();
    notes.extend(unknown.map(|why| format!("missing copies unknown: {why}")));
    notes
}

fn list<'a>(nodes: impl IntoIterator<Item = &'a u64>) -> String {
    let nodes: Vec<String> = nodes.into_iter().map(u64::to_string).collect();
    if nodes.is_empty() {
        return UNKNOWN.to_owned();
    }
    nodes.join(" ")
}

/// Describes the fault tolerance that more nodes would add.
fn copies(status: &ClusterStatus) -> &'static str {
    match (status.copies, status.replicas) {
        (1, _) => {
            "Each group has one replica. With three nodes it has three, and any one node may fail.\n"
        }
        (3, 5) => {
            "Each group has three replicas. With five nodes it has five, and any two nodes may fail.\n"
        }
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::{Value, json};

    use super::*;

    /// With single spaces between the columns.
    fn lines(status: Value) -> Vec<String> {
        let text = text(&serde_json::from_value(status).unwrap());
        let squeeze = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        text.lines().map(squeeze).collect()
    }

    fn node(id: u64, changes: Value) -> Value {
        let mut node = json!({
            "id": id, "state": "active", "zone": "z", "weight": 1, "address": "a:1", "connected": true, "groups": [0],
        });
        node.as_object_mut()
            .unwrap()
            .extend(changes.as_object().unwrap().clone());
        node
    }

    #[test]
    fn status_shows_full_disks_down_nodes_moves_and_a_pending_upgrade() {
        let disk = json!({ "capacity_bytes": 3072, "used_bytes": 2048, "free_bytes": 1024 });
        let shown = lines(json!({
            "this": 9, "copies": 3, "replicas": 3, "waiting": [],
            "cluster_version": { "current": 5, "supported": 6, "upgrade_pending": true },
            "nodes": [
                node(1, json!({ "up": true, "planned_groups": [0], "disk": disk, "disk_full": true, "supported_version": 6, "round_trip_ms": 0.42, "maintenance": true })),
                node(2, json!({ "up": false, "planned_groups": [0], "trouble": "no answer in time", "evacuated": true })),
                node(3, json!({ "up": true, "state": "draining" })),
            ],
            "groups": [{ "id": 0, "leader": 1, "placed": [1, 2, 4], "members": { "1": "voter", "2": "voter", "3": "voter" }, "settled": false }],
        }));
        for line in [
            "1 up active a:1 z 1 2.0 KiB 1.0 KiB 0.4 ms in maintenance; disk full",
            "2 down active a:1 z 1 - - - no answer in time; 1 group(s) waiting for a node",
            "3 up draining a:1 z 1 - - - is starting; 1 moving out",
            "0 1 1 2 3 moving to 1 2 4; node 2 is down",
            "2 of 3 nodes up, cluster version 5",
            "upgrade pending: cluster version 5 to 6.",
        ] {
            assert!(
                shown.iter().any(|shown| shown.starts_with(line)),
                "{line}: {shown:#?}"
            );
        }
    }

    #[test]
    fn node_is_ready_to_remove_only_once_its_drives_are_empty() {
        let drained =
            json!({ "up": true, "state": "draining", "groups": [], "supported_version": 8 });
        let shown = lines(json!({
            "this": 9, "copies": 3, "replicas": 3, "groups": [],
            "waiting": ["the drives of node 12 still hold 5 bytes"],
            "nodes": [node(1, drained.clone()), node(12, drained)],
        }));
        assert!(
            shown[1].ends_with("- drained, ready to remove"),
            "{shown:#?}"
        );
        assert!(shown[2].ends_with("- waiting for its drives"), "{shown:#?}");
    }
}
