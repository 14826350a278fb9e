//! The state of all drives and packs of the cluster, and this node's metrics.
//!
//! Always true: a figure that depends on a group without a responsive leader is marked as incomplete,
//! never guessed.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use minikv_base::ids::{DriveId, NodeId};
use minikv_base::types::KvError;
use minikv_cluster::pack::DriveMap;
use minikv_proto::control::{Condition, DataDirSpace};
use minikv_proto::drive::{DriveReport, DriveUse, GroupSurvey};
use minikv_proto::row::DriveState;
use minikv_proto::snapshot;
use minikv_storage::erasure::Scheme;

use super::surveys::Surveys;
use super::warnings::{add_causes, add_warnings, explain_remote_drives};
use super::{DriveManager, Freshness};
use crate::plan::health::{self, lowest};
use crate::plan::outlook::{self, PackTotals};
use crate::plan::progress::{self, RebuildEstimate};
use crate::plan::projection::SpaceProjection;
use crate::plan::scheme::{self, SchemeChoice};
use crate::plan::space::DriveSpace;
use crate::plan::topology::{DriveInfo, NodeReports, Topology, report_of};
use crate::plan::{home, placement};

/// Drives that cannot take a pack of this size count as full.
const SMALL_PACK: u64 = 4 << 20;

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
    /// It or its node was removed, and some of its fragments are not rebuilt yet.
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
    /// Drives on one file system each report an equal share of its size and its free space.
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
    /// Packed bytes with fragments that are being rebuilt or moved, unless that work is stalled.
    pub rebuilding_bytes: u64,
    /// Packed bytes with a different scheme than new packs have.
    pub converting_bytes: u64,
    /// Bytes of files that are kept after a recovery or rollback until they are purged.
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

/// The status, with the causes behind some of its warnings.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ErasureOverview {
    pub status: ErasureStatus,
    /// Why a rebuild, drain or conversion cannot finish and then, after a semicolon, what it needs.
    pub obstacle: Option<String>,
    /// `None` unless fragments are being rebuilt or drained.
    pub rebuild: Option<RebuildEstimate>,
    /// Whether too few drives have free space for new packs.
    pub is_full: bool,
    /// About how many more bytes of objects fit on the drives. `None` if too few are online to tell.
    pub available_bytes: Option<u64>,
    space: DriveSpace,
    /// Whether the loss of one data directory loses the store.
    pub is_data_dir_unprotected: bool,
    /// `None` unless the store is a single node with a separate data directory.
    pub snapshots: Option<snapshot::State>,
    /// About how many bytes of each drive a data directory or its snapshots take up, by the drive's number.
    pub data_dir_bytes: BTreeMap<u64, u64>,
    /// The fewest drive failures that take down a node, if any data directory is on drives.
    failures_per_node: Option<u32>,
}

impl ErasureOverview {
    /// What fits on the drives, given the conditions of the nodes by their IDs.
    pub fn project(&self, conditions: &BTreeMap<u64, Condition>) -> SpaceProjection {
        self.space.clone().project(conditions)
    }

    /// Lowers the tolerances, given that metadata and loose data survive only this many more nodes.
    pub fn limit_to_replicas(&mut self, nodes: u32) {
        let status = &mut self.status;
        status.node_tolerance = status.node_tolerance.min(nodes);
        if let Some(failures) = self.failures_per_node {
            status.drive_tolerance = status.drive_tolerance.min(failures * (nodes + 1) - 1);
        }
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
        Box::pin(async move { Ok(self.overview().await?.status) })
    }

    /// Like `status`, with more detail.
    pub fn overview(self: &Arc<Self>) -> BoxFuture<'_, Result<ErasureOverview, KvError>> {
        self.overview_with(Freshness::Current)
    }

    pub fn overview_with(
        self: &Arc<Self>,
        freshness: Freshness,
    ) -> BoxFuture<'_, Result<ErasureOverview, KvError>> {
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
            let reports = self.reports(freshness).await;
            let space = self.node.space_of(self.node.topology_of(&map, &reports));
            let (topology, mut totals) = (&space.topology, PackTotals::default());
            let metadata_nodes = self.metadata_tolerance(&reports);
            status.node_tolerance = metadata_nodes;
            let mut rebuild = None;
            if !map.drives.is_empty() {
                self.start_pack_jobs();
                let surveys = self.surveys(topology, freshness).await;
                status.missing_groups = surveys.missing.iter().map(|group| group.0).collect();
                surveys
                    .found
                    .iter()
                    .for_each(|survey| add_survey(&mut status, survey));
                totals = PackTotals::new(&surveys.found);
                let has_all_groups = surveys.missing.is_empty();
                rebuild = progress::estimate(&surveys.found, &surveys.progress, has_all_groups);
                (status.drive_tolerance, status.node_tolerance) =
                    pack_tolerance(topology, &surveys);
                status.is_packing_blocked = scheme::writable(topology).is_none();
                status.warnings.extend(scheme::why_not(topology));
            }
            let (listed, homes) = self.node.router.cluster_cache.with(|known| {
                (
                    Topology::unconfined(&map, known, &reports),
                    home::nodes(known),
                )
            });
            (status.choice, status.scheme) = (listed.choice, scheme::target(topology));
            status.drives = list_drives(&map, &listed, &space, &reports, &totals.uses);
            self.correct_conditions(&mut status);
            let copies = reports.values().map(|report| report.data_dir_copies);
            let mut data_dirs = space.data_dirs.clone();
            data_dirs.retain(|node, _| reports.contains_key(node));
            if let Some(own) = data_dirs.get_mut(&self.node.id) {
                own.snapshots = self.node.snapshot_state();
            }
            let snapshots = data_dirs.values().find_map(|dir| dir.snapshots.clone());
            let snapshots = snapshots.filter(|_| !status.drives.is_empty());
            let has_snapshot = snapshots.as_ref().is_some_and(|state| state.time_ms > 0);
            let capacity = space.capacity();
            let is_known = capacity.total > 0 || scheme::writable(topology).is_some();
            let mut overview = ErasureOverview {
                available_bytes: is_known.then(|| capacity.free.saturating_sub(status.loose_bytes)),
                space: space.clone(),
                obstacle: None,
                rebuild,
                is_full: scheme::writable(topology).is_some() && !space.can_pack(SMALL_PACK, true),
                is_data_dir_unprotected: !status.drives.is_empty()
                    && self.node.has_one_data_dir()
                    && !has_snapshot,
                snapshots,
                data_dir_bytes: data_dir_bytes(&map, &data_dirs),
                failures_per_node: copies.filter(|copies| *copies > 0).min(),
                status,
            };
            overview.limit_to_replicas(metadata_nodes);
            let home = if topology.needed.nodes == 0 {
                explain_remote_drives(&mut overview, &listed, &homes)
            } else {
                None
            };
            overview.obstacle = outlook::obstacle(&space, &totals, home);
            add_causes(&mut overview, topology);
            add_warnings(&mut overview.status, topology, &reports);
            Ok(overview)
        })
    }

    /// Applies what the rows of the drives do not show.
    fn correct_conditions(&self, status: &mut ErasureStatus) {
        let is_complete = status.missing_groups.is_empty();
        let cache = &self.node.router.cluster_cache;
        status.drives.retain_mut(|drive| {
            // The rows outlive the node, so that its replacement can take over the drives.
            if cache.with(|known| known.is_gone(NodeId(drive.node))) {
                (drive.condition, drive.problem) = (DriveCondition::Removed, None);
                return drive.fragments > 0 || !is_complete;
            }
            if drive.condition == DriveCondition::Drained
                && (!is_complete || self.has_needed_copy(Path::new(&drive.path)))
            {
                drive.condition = DriveCondition::Draining;
            }
            true
        });
    }

    /// How many more nodes every group can lose and keep its quorum.
    pub(super) fn metadata_tolerance(&self, reports: &NodeReports) -> u32 {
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
}

fn data_dir_bytes(map: &DriveMap, dirs: &BTreeMap<NodeId, DataDirSpace>) -> BTreeMap<u64, u64> {
    let used = map.drives.values().filter_map(|row| {
        let dir = dirs.get(&NodeId(row.node))?;
        let snapshots = dir.snapshots.as_ref();
        let snapshots = snapshots.and_then(|state| state.drives.get(&row.id).copied());
        let bytes = dir.holders.contains(&row.id).then_some(dir.used);
        Some((
            row.number,
            bytes
                .into_iter()
                .chain(snapshots)
                .reduce(u64::saturating_add)?,
        ))
    });
    used.collect()
}

fn add_survey(status: &mut ErasureStatus, survey: &GroupSurvey) {
    status.loose_bytes += survey.loose_bytes;
    status.packs += survey.packs;
    status.packed_bytes += survey.packed_bytes;
    status.fragment_bytes += survey.fragment_bytes;
    status.degraded_bytes += survey.degraded_bytes;
    status.unreadable_bytes += survey.unreadable_bytes;
    status.rebuilding_bytes += survey.rebuilding_bytes;
    status.converting_bytes += survey.converting_bytes;
}

/// How many drives and nodes all packs survive. That includes the next one, because packing or a
/// conversion may move data to it at any moment.
fn pack_tolerance(topology: &Topology, surveys: &Surveys) -> (u32, u32) {
    if !surveys.missing.is_empty() {
        return (0, 0);
    }
    let (mut drives, mut nodes) = planned_tolerance(topology).unzip();
    for survey in &surveys.found {
        drives = lowest(drives, survey.drive_tolerance);
        nodes = lowest(nodes, survey.node_tolerance);
    }
    (drives.unwrap_or(0), nodes.unwrap_or(0))
}

/// The tolerance that a new pack would have.
pub(super) fn planned_tolerance(topology: &Topology) -> Option<(u32, u32)> {
    let scheme = scheme::target(topology)?;
    let place = |drives| placement::place(drives, scheme, topology.needed, 0);
    let (working, counted) = (topology.working(), topology.counted());
    let mut drives = place(&working).or_else(|| place(&counted))?;
    drives.retain(|drive| drive.is_online);
    let margin = drives.len().checked_sub(scheme.data())?;
    Some(health::tolerance(&drives, margin))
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
    space: &DriveSpace,
    reports: &NodeReports,
    uses: &BTreeMap<DriveId, DriveUse>,
) -> Vec<DriveStatus> {
    let mut per_pool: BTreeMap<(u64, u64), u64> = BTreeMap::new();
    for drive in topology.drives.values().filter(|drive| drive.is_online) {
        *per_pool.entry(space.pool_of(drive)).or_default() += 1;
    }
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
        let sharing = *per_pool.get(&space.pool_of(drive)).unwrap_or(&1);
        drives.push(DriveStatus {
            number: Some(row.number),
            node: row.node,
            is_node_up,
            path: row.path.clone(),
            condition: condition(drive, used.fragments),
            problem: report
                .map_or(Some(absent.to_owned()), problem)
                .filter(|_| drive.state != DriveState::Removed),
            capacity: row.capacity / sharing,
            free: drive.is_online.then_some(drive.free / sharing),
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
