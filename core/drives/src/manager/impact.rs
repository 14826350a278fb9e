//! What an operator's command would cost the objects that are already stored.
//!
//! Always true: nothing is changed, and an effect that cannot be determined is an error.
//!
//! Elsewhere: whether a command is accepted (`commands`, `node::cluster::drain_and_remove`).

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use minikv_base::ids::{DriveId, NodeId};
use minikv_base::types::KvError;
use minikv_cluster::group::cluster_cache::{ClusterState, node_state};
use minikv_cluster::pack::DriveMap;
use minikv_proto::drive::GroupSurvey;
use minikv_proto::row::{DriveState, NodeState};

use super::DriveManager;
use super::status::planned_tolerance;
use crate::plan::outlook::rounded_size;
use crate::plan::scheme::{self, SchemeChoice};
use crate::plan::topology::{NodeReports, Topology};

/// A command that can lower redundancy. Drives and nodes are given by number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlannedChange {
    DrainDrive(u64),
    RemoveDrive(u64),
    DrainNode(u64),
    RemoveNode(u64),
    SetScheme(SchemeChoice),
}

impl PlannedChange {
    /// The drives after this change.
    fn topology(self, map: &DriveMap, cluster: &ClusterState, reports: &NodeReports) -> Topology {
        let (mut map, mut cluster, mut reports) = (map.clone(), cluster.clone(), reports.clone());
        let mut set_drive = |number, state| {
            let rows = map.drives.values_mut().filter(|row| row.number == number);
            rows.for_each(|row| row.set_state(state));
        };
        let mut set_node = |node, state| {
            cluster
                .nodes
                .entry(node)
                .and_modify(|row| row.set_state(state));
        };
        match self {
            PlannedChange::DrainDrive(number) => set_drive(number, DriveState::Draining),
            PlannedChange::RemoveDrive(number) => set_drive(number, DriveState::Removed),
            PlannedChange::DrainNode(node) => set_node(node, NodeState::Draining),
            PlannedChange::RemoveNode(node) => {
                set_node(node, NodeState::Gone);
                reports.remove(&NodeId(node));
            }
            PlannedChange::SetScheme(choice) => map.settings.choice = Some(choice.to_row()),
        }
        Topology::new(&map, &cluster, &reports)
    }

    /// Its effect on metadata, and on objects that are not packed.
    fn replica_warning(self, cluster: &ClusterState, before: &Topology) -> Option<String> {
        match self {
            PlannedChange::RemoveNode(node) => {
                let placements = cluster.placements.values();
                let held = placements
                    .filter(|placed| placed.nodes.contains(&node))
                    .count();
                (held > 0).then(|| {
                    format!(
                        "{held} of {} groups will lose a replica until another node takes it over",
                        cluster.placements.len()
                    )
                })
            }
            PlannedChange::DrainNode(node) => {
                let others = cluster.nodes.values().filter(|row| row.id != node);
                let active = others.filter(|row| node_state(row) == NodeState::Active);
                let zones: BTreeSet<_> = active.clone().map(|row| &row.zone).collect();
                let (old, new) = (before.needed.zones, zones.len().saturating_sub(1) / 2);
                // With fewer nodes, the drain is rejected.
                (new < old && active.count() > 2 * old)
                    .then(|| format!("objects will survive {new} instead of {old} zone failures"))
            }
            _ => None,
        }
    }
}

/// How many drives and nodes all packs survive. `None` if there are no packs.
fn surveyed_tolerance(surveys: &[GroupSurvey]) -> Option<(u32, u32)> {
    let drives = surveys.iter().filter_map(|one| one.drive_tolerance).min();
    drives.zip(surveys.iter().filter_map(|one| one.node_tolerance).min())
}

/// Describes a fall in the tolerated drives or nodes. The rows survive only `max_nodes`.
fn decline(old: Option<(u32, u32)>, new: Option<(u32, u32)>, max_nodes: u32) -> Option<String> {
    let (old, new) = old.zip(new)?;
    let figures = [
        ("node", old.1.min(max_nodes), new.1),
        ("drive", old.0, new.0),
    ];
    let lower = figures.into_iter().filter(|(_, old, new)| new < old);
    let lower: Vec<_> = lower
        .map(|(what, old, new)| format!("{new} instead of {old} {what} failures"))
        .collect();
    (!lower.is_empty()).then(|| format!("packed objects will survive {}", lower.join(" and ")))
}

/// The unreadable bytes of the groups that have fragments on this node.
fn unreadable_with(surveys: &[GroupSurvey], map: &DriveMap, node: u64) -> u64 {
    let affected = surveys.iter().filter(|survey| {
        let mut drives = survey.drives.iter();
        drives.any(|used| map.node_of(DriveId(used.drive)) == Some(NodeId(node)))
    });
    affected.map(|survey| survey.unreadable_bytes).sum()
}

impl DriveManager {
    /// One sentence for each way in which this change would make objects less safe.
    pub fn impact(&self, change: PlannedChange) -> BoxFuture<'_, Result<Vec<String>, KvError>> {
        Box::pin(async move {
            let map = self.node.drives().reload_map().await?;
            let cluster = self.node.router.cluster_cache.with(ClusterState::clone);
            let reports = self.verified_reports().await;
            let before = Topology::new(&map, &cluster, &reports);
            let mut warnings = Vec::from_iter(change.replica_warning(&cluster, &before));
            if map.drives.is_empty() {
                return Ok(warnings);
            }
            let after = change.topology(&map, &cluster, &reports);
            let max_nodes = self.metadata_tolerance(&reports);
            let now = surveyed_tolerance(&self.survey_all(&before).await.complete()?);
            if matches!(
                change,
                PlannedChange::RemoveDrive(_) | PlannedChange::RemoveNode(_)
            ) {
                let surveys = self.survey_all(&after).await.complete()?;
                if let PlannedChange::RemoveNode(node) = change
                    && let bytes @ 1.. = unreadable_with(&surveys, &map, node)
                {
                    warnings.push(format!(
                        "about {} of objects cannot be read without node {node}, and will be lost unless you attach its drives to another node with `minikv drive add PATH`",
                        rounded_size(bytes)
                    ));
                    return Ok(warnings);
                }
                let at_once = decline(now, surveyed_tolerance(&surveys), max_nodes);
                warnings.extend(at_once.map(|what| format!("{what} until they are rebuilt")));
            }
            if now.is_some() && scheme::why_not(&before).is_none() {
                let stuck = scheme::why_not(&after)
                    .filter(|_| matches!(change, PlannedChange::DrainNode(_)));
                warnings.extend(
                    stuck.map(|why| {
                        format!("the drain cannot finish, and packing will stop: {why}")
                    }),
                );
            }
            let (old, new) = (planned_tolerance(&before), planned_tolerance(&after));
            let lasting = decline(old.or(now), new, max_nodes).zip(scheme::target(&after));
            warnings
                .extend(lasting.map(|(what, scheme)| format!("{what}, with the scheme {scheme}")));
            Ok(warnings)
        })
    }

    /// The bytes of objects that cannot be read without this node. 0 if it does not respond.
    pub fn bytes_needing_running_node(&self, node: u64) -> BoxFuture<'_, Result<u64, KvError>> {
        Box::pin(async move {
            let map = self.node.drives().reload_map().await?;
            if !map.drives.values().any(|row| row.node == node) {
                return Ok(0);
            }
            let mut reports = self.verified_reports().await;
            if reports.remove(&NodeId(node)).is_none() {
                return Ok(0);
            }
            let surveys = self
                .survey_all(&self.node.topology_of(&map, &reports))
                .await;
            Ok(unreadable_with(&surveys.complete()?, &map, node))
        })
    }
}
