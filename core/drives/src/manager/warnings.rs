//! The warnings in the status of the drives.
//!
//! Always true: each states a problem and then, after a semicolon, its fix if there is one.
//!
//! Elsewhere: the figures (`status`), why work cannot finish (`plan::outlook`).

use std::collections::{BTreeMap, BTreeSet};

use super::{DriveCondition, ErasureOverview, ErasureStatus};
use crate::plan::outlook;
use crate::plan::topology::{NodeReports, Topology};

/// Says why the drives of a node without replicas are empty, or should be (`plan::home`). Returns
/// the node to which their fragments are moving, if they have any.
pub(super) fn explain_remote_drives(
    overview: &mut ErasureOverview,
    listed: &Topology,
    homes: &BTreeSet<u64>,
) -> Option<u64> {
    let home = *homes.first()?;
    let mut is_moving = false;
    let nodes: BTreeSet<u64> = listed.counted().iter().map(|drive| drive.node).collect();
    for node in nodes.difference(homes) {
        let mut drives = overview.status.drives.iter();
        if !drives.any(|drive| drive.node == *node && drive.fragments > 0) {
            overview.status.warnings.push(format!(
                "the drives of node {node} are not used while only node {home} has replicas; add a third node, which needs no drives"
            ));
            continue;
        }
        let fix = outlook::fix_for_move(home);
        overview.status.warnings.push(format!(
            "objects may need both nodes until their fragments have moved from node {node} to node {home}; if the move does not finish, {fix}"
        ));
        is_moving = true;
    }
    is_moving.then_some(home)
}

/// Repeats the overview's causes as warnings, and at the drives that wait because of them.
pub(super) fn add_causes(overview: &mut ErasureOverview, topology: &Topology) {
    let status = &mut overview.status;
    for drive in &mut status.drives {
        if drive.condition == DriveCondition::Draining && drive.problem.is_none() {
            drive.problem.clone_from(&overview.obstacle);
        }
    }
    status.warnings.extend(overview.obstacle.clone());
    if overview.is_full {
        status.warnings.push(outlook::why_not_placed(topology));
    }
    let snapshots = overview.snapshots.iter();
    status
        .warnings
        .extend(snapshots.flat_map(super::snapshots::warnings));
    if overview.is_data_dir_unprotected {
        let fix = super::snapshots::fix_for_unprotected(overview.snapshots.as_ref());
        status.warnings.push(format!(
            "minikv keeps one copy of the data directory, and losing it loses all objects, including those on drives; {fix}"
        ));
    }
}

pub(super) fn add_warnings(status: &mut ErasureStatus, topology: &Topology, reports: &NodeReports) {
    let mut devices: BTreeMap<(u64, u64), usize> = BTreeMap::new();
    for drive in topology.counted() {
        *devices.entry((drive.node, drive.device)).or_default() += 1;
    }
    for ((node, _), count) in devices.into_iter().filter(|(_, count)| *count > 1) {
        status.warnings.push(format!(
            "{count} drives of node {node} are on the same file system, pool or disk, and count as one failure; put each drive on its own disk, and check that all disks are mounted"
        ));
    }
    for (node, report) in reports {
        status.warnings.extend(
            report
                .warnings
                .iter()
                .map(|warning| format!("node {}: {warning}", node.0)),
        );
        status.orphan_bytes += report
            .drives
            .iter()
            .map(|drive| drive.orphan_bytes)
            .sum::<u64>();
    }
    if status.orphan_bytes > 0 {
        status.warnings.push(
            "the drives keep files that the data directories do not refer to; if you did not run a recovery, the data directories are old copies: put the current ones back, and do not purge. After a recovery, run `minikv drive purge` once `minikv verify` finds no damage".to_owned(),
        );
    }
}
