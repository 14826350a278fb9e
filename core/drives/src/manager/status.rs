//! The state of all drives and packs of the cluster, and this node's metrics.
//!
//! Always true: a figure that depends on a group without a responsive leader is marked as incomplete,
//! never guessed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::task;
use minikv_base::ids::{DriveId, GroupId, NodeId};
use minikv_base::types::KvError;
use minikv_cluster::pack::DriveMap;
use minikv_proto::drive::{self as wire, DriveReport, DriveUse, GroupSurvey, ask::What};
use minikv_proto::row::DriveState;
use minikv_storage::engine::unreadable;
use minikv_storage::erasure::Scheme;

use super::DriveManager;
use crate::plan::health::{self, lowest};
use crate::plan::placement;
use crate::plan::scheme::{self, SchemeChoice};
use crate::plan::topology::{DriveInfo, NodeReports, Topology, report_of};

/// A survey reads every pack row of the node's groups.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DriveCondition {
    Online,
    /// It is read, but takes no new fragments.
    ReadOnly,
    /// It is unreachable, and its fragments are not being rebuilt yet.
    Offline,
    /// It has been offline for so long that its fragments are rebuilt.
    Lost,
    Draining,
    /// It holds no fragments, and can be removed.
    Drained,
    /// It was removed, and some of its fragments are not rebuilt yet.
    Removed,
    /// A listed path that is not a drive of this cluster.
    Unusable,
}

impl DriveCondition {
    pub fn name(self) -> &'static str {
        match self {
            DriveCondition::Online => "online",
            DriveCondition::ReadOnly => "read-only",
            DriveCondition::Offline => "offline",
            DriveCondition::Lost => "lost",
            DriveCondition::Draining => "draining",
            DriveCondition::Drained => "drained",
            DriveCondition::Removed => "removed",
            DriveCondition::Unusable => "unusable",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DriveStatus {
    /// The ID that commands take. `None` if the path is not a drive of this cluster.
    pub number: Option<u64>,
    pub node: u64,
    pub is_node_up: bool,
    pub path: String,
    pub condition: DriveCondition,
    /// What is wrong with it.
    pub problem: Option<String>,
    pub capacity: u64,
    /// `None` while it is offline.
    pub free: Option<u64>,
    pub fragments: u64,
    pub fragment_bytes: u64,
    /// The part of `fragment_bytes` that has yet to be rebuilt or moved.
    pub rebuild_bytes: u64,
    /// I/O and checksum errors since its node started.
    pub errors: u64,
    /// When its last scrub ended or it was added, in milliseconds since 1970.
    pub scrubbed_ms: Option<u64>,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct ErasureStatus {
    /// Sorted by number. Empty in a store without drives.
    pub drives: Vec<DriveStatus>,
    pub choice: SchemeChoice,
    /// The scheme of new packs. `None` if the drives cannot hold one.
    pub scheme: Option<Scheme>,
    /// Bytes of large objects that are only in the data directories.
    pub loose_bytes: u64,
    pub packs: u64,
    /// Bytes of objects in packs, including deleted ones that are not released yet.
    pub packed_bytes: u64,
    pub fragment_bytes: u64,
    /// Packed bytes that lack fragments and can still be read.
    pub degraded_bytes: u64,
    pub unreadable_bytes: u64,
    /// Packed bytes with fragments that are being rebuilt or moved.
    pub rebuilding_bytes: u64,
    /// Packed bytes with a different scheme than new packs have.
    pub converting_bytes: u64,
    /// Bytes of files that are kept after a recovery until they are purged.
    pub orphan_bytes: u64,
    /// How many more drives, or nodes, may fail now without making any object unavailable.
    pub drive_tolerance: u32,
    pub node_tolerance: u32,
    /// Whether too few drives take new fragments for `scheme`, so that data stays loose.
    pub is_packing_blocked: bool,
    /// Each states a problem and then, after a semicolon, its fix if there is one.
    pub warnings: Vec<String>,
    /// Groups that the figures do not include, because their leaders did not respond.
    pub missing_groups: Vec<u16>,
}

impl ErasureStatus {
    /// Bytes in fragment files per packed byte.
    pub fn overhead(&self) -> Option<f64> {
        (self.packed_bytes > 0).then(|| self.fragment_bytes as f64 / self.packed_bytes as f64)
    }
}

/// This node's figures. Those of all nodes add up to the cluster's.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct DriveMetrics {
    /// This node's drives, each with its number.
    pub drives: Vec<(Option<u64>, DriveReport)>,
    /// The groups that this node leads, as of their last scan.
    pub groups: Vec<GroupSurvey>,
    /// Since the process started: bytes of objects that were packed and repacked, and bytes of
    /// fragments that were rebuilt or moved.
    pub packed_bytes: u64,
    pub repacked_bytes: u64,
    pub rebuilt_bytes: u64,
    pub degraded_reads: u64,
}

/// The surveys of the groups whose leaders responded.
pub(super) struct Surveys {
    found: Vec<GroupSurvey>,
    missing: Vec<GroupId>,
}

impl Surveys {
    pub(super) fn complete(self) -> Result<Vec<GroupSurvey>, KvError> {
        match self.missing.first() {
            Some(group) => Err(KvError::Unavailable(format!(
                "the leader of {group} is not responding"
            ))),
            None => Ok(self.found),
        }
    }
}

impl DriveManager {
    /// Whether this node lists a drive, or the cluster has ever had one. Does no I/O.
    pub fn has_drives(&self) -> bool {
        self.node.drives().exist() || !self.local.paths().is_empty()
    }

    /// Does no I/O and sends no request.
    pub fn metrics(&self) -> DriveMetrics {
        let (map, counters) = (self.node.drives().map(), &self.packer.counters);
        let number =
            |report: &DriveReport| map.drives.get(&DriveId(report.drive)).map(|row| row.number);
        let drives = self.local.report().drives.into_iter();
        DriveMetrics {
            drives: drives.map(|report| (number(&report), report)).collect(),
            groups: self.packer.surveys.lock().clone(),
            packed_bytes: counters.packed.load(Ordering::Relaxed),
            repacked_bytes: counters.repacked.load(Ordering::Relaxed),
            rebuilt_bytes: counters.rebuilt.load(Ordering::Relaxed),
            degraded_reads: self.node.drives().degraded_reads.load(Ordering::Relaxed),
        }
    }

    /// Has every node check its drives, and every leader scan its packs.
    pub fn status(self: &Arc<Self>) -> BoxFuture<'_, Result<ErasureStatus, KvError>> {
        Box::pin(async move {
            let mut status = ErasureStatus::default();
            // Drives that were listed at startup may not be registered yet.
            status.warnings.extend(
                self.local
                    .register(false)
                    .await
                    .err()
                    .map(|error| error.to_string()),
            );
            let map = self.node.drives().reload_map().await?;
            let reports = self.probed_reports().await;
            let topology = self.node.topology_of(&map, &reports);
            let mut uses: BTreeMap<DriveId, DriveUse> = BTreeMap::new();
            let mut tolerance = (None, None);
            if !map.drives.is_empty() {
                let surveys = self.survey_all(&topology).await;
                status.missing_groups = surveys.missing.iter().map(|group| group.0).collect();
                for survey in &surveys.found {
                    add_survey(&mut status, &mut uses, survey);
                    tolerance = (
                        lowest(tolerance.0, survey.drive_tolerance),
                        lowest(tolerance.1, survey.node_tolerance),
                    );
                }
                status.warnings.extend(scheme::why_not(&topology));
            }
            (status.choice, status.scheme) = (topology.choice, scheme::target(&topology));
            let mut writable = topology.counted();
            writable.retain(|drive| drive.takes_fragments());
            let fits = |scheme| scheme::fits(scheme, &writable, topology.needed);
            status.is_packing_blocked = !map.drives.is_empty() && !status.scheme.is_some_and(fits);
            let (drives, nodes) = match tolerance {
                (Some(drives), Some(nodes)) => (drives, nodes),
                _ => planned_tolerance(&topology),
            };
            let metadata_nodes = self.metadata_tolerance(&reports);
            status.node_tolerance = if map.drives.is_empty() {
                metadata_nodes
            } else {
                nodes.min(metadata_nodes)
            };
            // Where the data directory is on drives, losing all of its copies is like losing the node.
            let copies = reports
                .values()
                .map(|report| report.data_dir_copies)
                .filter(|copies| *copies > 0);
            status.drive_tolerance = copies
                .map(|copies| copies * (metadata_nodes + 1) - 1)
                .fold(drives, u32::min);
            status.drives = list_drives(&map, &topology, &reports, &uses);
            add_warnings(&mut status, &topology, &reports);
            Ok(status)
        })
    }

    /// How many more nodes every group can lose and keep its quorum.
    fn metadata_tolerance(&self, reports: &NodeReports) -> u32 {
        self.node.router.cluster_cache.with(|known| {
            let spare = known.placements.values().map(|placement| {
                let up = placement
                    .nodes
                    .iter()
                    .filter(|node| reports.contains_key(&NodeId(**node)));
                up.count().saturating_sub(placement.nodes.len() / 2 + 1) as u32
            });
            spare.min().unwrap_or(0)
        })
    }

    pub(super) async fn probed_reports(&self) -> NodeReports {
        let (own, mut reports) =
            futures::join!(self.probed_report(), self.node.request_reports(true));
        if !self.node.id.is_gateway() {
            reports.insert(self.node.id, own);
        }
        reports
    }

    pub(super) async fn survey_all(self: &Arc<Self>, topology: &Topology) -> Surveys {
        let online = topology.drives.values().filter(|drive| drive.is_online);
        let what = What::Survey(wire::Survey {
            online: online.map(|drive| drive.id.0).collect(),
        });
        let mut found = BTreeMap::new();
        let mut asked: futures::stream::FuturesUnordered<BoxFuture<_>> = Default::default();
        asked.push(Box::pin(self.serve(what.clone())));
        for node in self.node.other_nodes() {
            asked.push(Box::pin(self.node.drives().ask(
                node,
                what.clone(),
                SURVEY_TIMEOUT,
            )));
        }
        let mut missing: Vec<GroupId> = self.node.router.map().groups().collect();
        // A node that is down is not waited for once the leaders have responded.
        while !missing.is_empty()
            && let Some(answer) = futures::StreamExt::next(&mut asked).await
        {
            let surveys = answer.map(|answer| answer.surveys).unwrap_or_default();
            found.extend(surveys.into_iter().map(|survey| (survey.group, survey)));
            missing.retain(|group| !found.contains_key(&u32::from(group.0)));
        }
        let found = found.into_values().collect();
        Surveys { found, missing }
    }

    /// Surveys the groups that this node leads.
    pub(super) async fn survey_led(
        &self,
        asked: &wire::Survey,
    ) -> Result<Vec<GroupSurvey>, KvError> {
        let mut topology = self
            .node
            .topology_of(&self.node.drives().map(), &NodeReports::new());
        for drive in topology.drives.values_mut() {
            drive.is_online = asked.online.contains(&drive.id.0);
        }
        let (topology, mut surveys) = (Arc::new(topology), Vec::new());
        for group in self.node.led_groups() {
            let (view, topology, id) = (group.read().await?, topology.clone(), group.id);
            let surveyed = task::blocking(move || health::survey(&*view, id, &topology));
            surveys.push(surveyed.await.map_err(unreadable)?);
        }
        Ok(surveys)
    }
}

fn add_survey(
    status: &mut ErasureStatus,
    uses: &mut BTreeMap<DriveId, DriveUse>,
    survey: &GroupSurvey,
) {
    status.loose_bytes += survey.loose_bytes;
    status.packs += survey.packs;
    status.packed_bytes += survey.packed_bytes;
    status.fragment_bytes += survey.fragment_bytes;
    status.degraded_bytes += survey.degraded_bytes;
    status.unreadable_bytes += survey.unreadable_bytes;
    status.rebuilding_bytes += survey.rebuilding_bytes;
    status.converting_bytes += survey.converting_bytes;
    for used in &survey.drives {
        let total = uses.entry(DriveId(used.drive)).or_default();
        total.fragments += used.fragments;
        total.bytes += used.bytes;
        total.rebuild_bytes += used.rebuild_bytes;
    }
}

/// The tolerance that a new pack would have.
fn planned_tolerance(topology: &Topology) -> (u32, u32) {
    let planned = scheme::target(topology).and_then(|scheme| {
        let mut drives = placement::place(&topology.counted(), scheme, topology.needed, 0)?;
        drives.retain(|drive| drive.is_online);
        Some(health::tolerance(
            &drives,
            drives.len().checked_sub(scheme.data())?,
        ))
    });
    planned.unwrap_or_default()
}

fn condition(drive: &DriveInfo, fragments: u64) -> DriveCondition {
    match drive.state {
        DriveState::Removed => DriveCondition::Removed,
        DriveState::Draining if fragments == 0 => DriveCondition::Drained,
        DriveState::Draining => DriveCondition::Draining,
        DriveState::Lost if !drive.is_online => DriveCondition::Lost,
        _ if !drive.is_online => DriveCondition::Offline,
        _ if !drive.is_writable => DriveCondition::ReadOnly,
        _ => DriveCondition::Online,
    }
}

fn problem(report: &DriveReport) -> Option<String> {
    [&report.offline, &report.read_only]
        .into_iter()
        .find(|why| !why.is_empty())
        .cloned()
}

fn list_drives(
    map: &DriveMap,
    topology: &Topology,
    reports: &NodeReports,
    uses: &BTreeMap<DriveId, DriveUse>,
) -> Vec<DriveStatus> {
    let mut drives = Vec::new();
    for (row, drive) in map.drives.values().zip(topology.drives.values()) {
        let used = uses.get(&drive.id).copied().unwrap_or_default();
        let report = report_of(reports, row.node, drive.id);
        let is_node_up = reports.contains_key(&NodeId(row.node));
        let absent = if is_node_up {
            "it was not found on its node"
        } else {
            "its node is not responding"
        };
        if drive.state == DriveState::Removed && used.fragments == 0 {
            continue;
        }
        drives.push(DriveStatus {
            number: Some(row.number),
            node: row.node,
            is_node_up,
            path: row.path.clone(),
            condition: condition(drive, used.fragments),
            problem: report
                .map_or(Some(absent.to_owned()), problem)
                .filter(|_| drive.state != DriveState::Removed),
            capacity: row.capacity,
            free: drive.is_online.then_some(drive.free),
            fragments: used.fragments,
            fragment_bytes: used.bytes,
            rebuild_bytes: used.rebuild_bytes,
            errors: report.map_or(0, |report| report.errors),
            scrubbed_ms: report.map(|report| report.scrubbed_ms),
        });
    }
    drives.sort_by_key(|drive| drive.number);
    for (node, of_node) in reports {
        let is_listed = |report: &&DriveReport| {
            let id = DriveId(report.drive);
            map.node_of(id) == Some(*node) && report_of(reports, node.0, id) == Some(report)
        };
        drives.extend(
            of_node
                .drives
                .iter()
                .filter(|report| !is_listed(report))
                .map(|report| DriveStatus {
                    number: None,
                    node: node.0,
                    is_node_up: true,
                    path: report.path.clone(),
                    condition: DriveCondition::Unusable,
                    problem: problem(report)
                        .or_else(|| Some("it is not registered with the cluster yet".to_owned())),
                    capacity: report.capacity,
                    free: None,
                    fragments: 0,
                    fragment_bytes: 0,
                    rebuild_bytes: 0,
                    errors: report.errors,
                    scrubbed_ms: None,
                }),
        );
    }
    drives
}

fn add_warnings(status: &mut ErasureStatus, topology: &Topology, reports: &NodeReports) {
    let mut devices: BTreeMap<(u64, u64), usize> = BTreeMap::new();
    for drive in topology.counted() {
        *devices.entry((drive.node, drive.device)).or_default() += 1;
    }
    for ((node, _), count) in devices.into_iter().filter(|(_, count)| *count > 1) {
        status.warnings.push(format!(
            "{count} drives of node {node} are on the same file system, and count as one failure; put each drive on its own disk, and check that all disks are mounted"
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
            "the drives keep files from before a recovery; once `minikv verify` finds no damage, delete them with `minikv drive purge`".to_owned(),
        );
    }
}
