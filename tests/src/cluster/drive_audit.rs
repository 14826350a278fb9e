//! The audit of drives: an operator replaces the wiped ones and packs everything, the disks are
//! compared with the rows, and everything is read without the drives of one node. In some seeds those
//! drives stay dead until the packs have healed without them.

use std::path::Path;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_checks::PackRows;
use minikv_node::Node;
use minikv_node::drives::{DriveCommandError, DriveCondition, FlushMark, SchemeChoice};
use minikv_sim::MountHealth;

use super::Simulation;
use super::nodes::{DATA_GROUPS, Nodes};
use crate::invariants::packs::{self, PackDemands};
use crate::rng::Rng;

/// Time for rebuilds and conversions, and for abandoned files to be deleted.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(300);

/// Compares the drives of the intact nodes with the leaders' rows. Returns the violations.
pub fn compare(nodes: &Nodes, demands: PackDemands) -> Vec<String> {
    let (mut rows, mut disks) = (PackRows::default(), Vec::new());
    for node in nodes.intact() {
        let of_node = nodes.drives(node, |drives| drives.disks());
        disks.extend(of_node.into_iter().map(|disk| (node, disk)));
        if let Some(Err(error)) = nodes.running(node).map(|node| rows.collect(&node.kv())) {
            return vec![format!("node {node}: {error}")];
        }
    }
    if rows.groups != usize::from(DATA_GROUPS) {
        return vec![format!("{} data groups have a leader", rows.groups)];
    }
    packs::check(&rows, &disks, demands)
}

/// Waits until `compare` finds nothing.
pub async fn settle(nodes: &Nodes, demands: PackDemands) -> Result<(), String> {
    let deadline = clock::now() + SETTLE_TIMEOUT;
    loop {
        let mut left = compare(nodes, demands);
        if left.is_empty() {
            return Ok(());
        }
        if clock::now() > deadline {
            left.truncate(20);
            left.extend(describe(nodes).await);
            return Err(format!(
                "packs did not settle:\n    {}",
                left.join("\n    ")
            ));
        }
        clock::sleep(Duration::from_secs(2)).await;
    }
}

/// Packs everything that is loose.
pub async fn flush(nodes: &Nodes, through: u64) -> Result<(), String> {
    let (deadline, mut mark) = (clock::now() + SETTLE_TIMEOUT, FlushMark::default());
    loop {
        let sent = mark.clone();
        let flushed = nodes.command(
            through,
            |node| async move { node.drives().flush(sent).await },
        );
        match flushed.await {
            Some(Ok(progress)) if progress.is_done => return Ok(()),
            last if clock::now() > deadline => {
                let state = describe(nodes).await.join("\n    ");
                return Err(format!("the flush did not finish: {last:?}\n    {state}"));
            }
            Some(Ok(progress)) => mark = progress.mark,
            _ => {}
        }
        clock::sleep(Duration::from_millis(500)).await;
    }
}

/// Waits until some drives are lost, and no pack lacks a fragment any more.
pub async fn heal_without_lost_drives(nodes: &Nodes, through: u64) -> Result<(), String> {
    let deadline = clock::now() + SETTLE_TIMEOUT;
    loop {
        let status = nodes.command(through, |node| async move { node.drives().status().await });
        let status = status.await;
        if let Some(Ok(status)) = &status
            && status
                .drives
                .iter()
                .any(|drive| drive.condition == DriveCondition::Lost)
            && status.missing_groups.is_empty()
            && status.degraded_bytes + status.unreadable_bytes + status.rebuilding_bytes == 0
            && !status.is_packing_blocked
        {
            return Ok(());
        }
        if clock::now() > deadline {
            return Err(format!(
                "packs did not heal without the lost drives: {status:?}"
            ));
        }
        clock::sleep(Duration::from_secs(4)).await;
    }
}

async fn describe(nodes: &Nodes) -> Vec<String> {
    let mut lines = Vec::new();
    for node in nodes.intact() {
        let described = nodes.command(node, |running| async move {
            let (jobs, status) = (running.status().await.jobs, running.drives().status().await);
            let failing: Vec<_> = jobs.iter().filter(|job| !job.failing.is_empty()).collect();
            format!("node {node}: {failing:?}\n    {status:?}")
        });
        lines.extend(described.await);
    }
    lines
}

/// Puts this node's wiped and drained drives back into service. Returns whether all are online.
async fn restore_drives(running: &Node, node: u64) -> Result<bool, DriveCommandError> {
    let (drives, mut is_done) = (running.drives(), true);
    drives.set_scheme(SchemeChoice::Auto).await?;
    for drive in drives
        .status()
        .await?
        .drives
        .iter()
        .filter(|drive| drive.node == node)
    {
        let path = Path::new(&drive.path);
        match (drive.condition, drive.number) {
            (DriveCondition::Online | DriveCondition::Removed, _) => continue,
            (DriveCondition::Draining | DriveCondition::Drained, _) if drive.free.is_some() => {
                drives.add(None, path).await?
            }
            (_, Some(number)) => drives.replace(number, path, false).await?,
            (_, None) => drives.add(None, path).await?,
        };
        is_done = false;
    }
    Ok(is_done)
}

/// Restores this node's drives if all that are not drained have failed. Until then, the drain of
/// another node may have too few nodes to move its fragments to. Returns whether that was necessary.
pub async fn restore_if_all_failed(running: &Node) -> Result<bool, DriveCommandError> {
    let (node, status) = (running.id(), running.drives().status().await?);
    let own = || status.drives.iter().filter(|drive| drive.node == node);
    let leaving = [DriveCondition::Draining, DriveCondition::Drained];
    let has_usable = own().any(|drive| drive.free.is_some() && !leaving.contains(&drive.condition));
    if has_usable || own().all(|drive| drive.free.is_some()) {
        return Ok(false);
    }
    restore_drives(running, node).await.map(|_| true)
}

/// Chooses the automatic scheme if the status says that the drives cannot hold the fixed one, which
/// blocks the drain of a node. Returns whether that was necessary.
pub async fn reset_scheme_if_too_wide(running: &Node) -> Result<bool, DriveCommandError> {
    let drives = running.drives();
    let warnings = drives.status().await?.warnings;
    let is_too_wide = warnings
        .iter()
        .any(|warning| warning.contains("cannot hold the scheme"));
    if is_too_wide {
        drives.set_scheme(SchemeChoice::Auto).await?;
    }
    Ok(is_too_wide)
}

impl Simulation {
    pub(super) async fn audit_drives(&mut self) -> Result<(), String> {
        self.trace.say("audit of drives");
        self.abort_uploads().await?;
        let (nodes, intact) = (self.nodes.clone(), self.nodes.intact());
        if !nodes
            .lost_disks()
            .iter()
            .all(|node| nodes.is_removed(*node))
        {
            // The remaining nodes may be too few to hold the missing fragments.
            return settle(&nodes, PackDemands::Readable).await;
        }
        let deadline = clock::now() + SETTLE_TIMEOUT;
        for node in intact.iter().copied() {
            loop {
                let restore = |running: std::sync::Arc<Node>| async move {
                    restore_drives(&running, node).await
                };
                match nodes.command(node, restore).await {
                    Some(Ok(true)) => break,
                    last if clock::now() > deadline => {
                        return Err(format!(
                            "cannot restore the drives of node {node}: {last:?}"
                        ));
                    }
                    _ => clock::sleep(Duration::from_secs(2)).await,
                }
            }
        }
        flush(&nodes, intact[0]).await?;
        self.storage_settles().await?;
        let node_failures = (nodes.copies_of_a_group().min(intact.len()) - 1) / 2;
        settle(&nodes, PackDemands::Complete { node_failures }).await?;

        let failing = intact
            .iter()
            .cycle()
            .skip(self.seed as usize % intact.len());
        let failing: Vec<u64> = failing.copied().take(node_failures).collect();
        self.trace
            .say(format!("all drives of nodes {failing:?} fail"));
        for (node, drive) in failing
            .iter()
            .flat_map(|node| (0..self.plan.drives).map(move |drive| (*node, drive)))
        {
            nodes.drives(node, |drives| {
                drives.set_health(drive, MountHealth::Failing)
            });
        }
        self.read_keys().await?;
        let stay_dead = !failing.is_empty() && Rng::named(self.seed, "dead drives").percent(25);
        if stay_dead {
            heal_without_lost_drives(&nodes, intact[0]).await?;
            self.read_keys().await?;
        }
        failing
            .iter()
            .for_each(|node| nodes.drives(*node, |drives| drives.heal()));
        if stay_dead {
            // The audit that follows needs the packs to have been converted back.
            clock::sleep(Duration::from_secs(40)).await;
            settle(&nodes, PackDemands::Complete { node_failures }).await?;
        }
        Ok(())
    }
}
