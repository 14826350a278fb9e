//! Measures the data directory, and protects its space on file systems that it shares with drives.
//!
//! Always true: while the data directory accepts writes, fragments cannot take the space that it needs
//! for that, except for what packing will return. Packing never takes the space for a checkpoint. The
//! drive checks this as it allocates each file, so it holds however many leaders write to it.
//!
//! Elsewhere: the wider margins that leaders keep (`plan::space`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock;
use minikv_base::ids::{DriveId, NodeId};
use minikv_proto::control::DataDirSpace;
use minikv_storage::drive::{Drive, DriveHealth};
use minikv_storage::log::{LogSpace, Stream};
use minikv_storage::mirror::LegState;

use crate::node::DriveNode;
use crate::plan::scheme;
use crate::plan::topology::{NodeReports, Topology};

type LocalDrive = (DriveId, Arc<Drive>);

/// A drive that takes longer keeps its last figure.
const MEASURE_TIMEOUT: Duration = Duration::from_millis(200);

/// The free space below which uploads wait. Once writes have stopped there is nothing to protect, and
/// repacking may need the rest to free space.
fn needed_for_writes(space: &LogSpace) -> u64 {
    if space.above_soft_mark() {
        space.soft_mark + space.soft_mark / 2
    } else {
        0
    }
}

/// Whether a data directory with this much free space has a limit of its own, although it is in the drive's
/// pool. Only datasets and subvolumes can, and their device numbers differ from the pool's.
fn has_lower_quota(free: u64, drive: &DriveHealth, pool: u64) -> bool {
    drive.device != pool && free < drive.free / 2
}

/// The free space that fragments must leave. Packed data returns its space only after a checkpoint,
/// and a checkpoint that borrowed from the ballast would lose that space to the next fragment.
fn kept_from_fragments(space: &LogSpace, returning: u64, overlay_budget: u64) -> u64 {
    let for_writes = needed_for_writes(space).saturating_sub(returning);
    // With less to return, packing stops earlier, and repacking may need all that is left.
    if returning < space.soft_mark {
        return for_writes;
    }
    let largest_checkpoint = 2 * overlay_budget;
    for_writes.max(largest_checkpoint)
}

/// The live bytes of this node's log.
#[derive(Clone, Copy, Default)]
pub(crate) struct LogContents {
    pub loose: u64,
    /// Everything else: mostly small objects, but also frames that are about to be claimed or released.
    pub small: u64,
    /// The part of both that is in the blob stream.
    blob: u64,
}

impl LogContents {
    /// Whether small objects take up over two thirds of the space that they can have, and enough
    /// for moving them to matter.
    fn is_crowded(&self, space: &LogSpace) -> bool {
        self.small / 2 > space.spare() + self.loose && self.small >= space.soft_mark / 4
    }

    pub(crate) fn is_mostly_loose(&self) -> bool {
        self.loose > self.blob / 2
    }
}

/// The bytes of this node's log that packing and compaction may free.
#[derive(Clone, Copy, Default)]
pub(crate) struct LogBacklog {
    pub loose: u64,
    /// The sealed segments of the blob stream.
    pub sealed: u64,
    /// Those of them without live items.
    pub dead: u64,
}

impl DriveNode {
    pub(crate) fn log_backlog(&self, loose: u64) -> LogBacklog {
        let mut backlog = LogBacklog {
            loose,
            ..LogBacklog::default()
        };
        let Some(group) = self.router.groups.data().next() else {
            return backlog;
        };
        let locations = &group.replica.store.locations;
        for segment in self.log.segments() {
            if segment.stream == Stream::Blob && !segment.open {
                backlog.sealed += u64::from(segment.length);
                if locations.live(segment.stream, segment.number).items == 0 {
                    backlog.dead += u64::from(segment.length);
                }
            }
        }
        backlog
    }

    pub(crate) fn log_contents(&self, loose: u64) -> LogContents {
        let group = self.router.groups.data().next();
        let segments = group.map(|group| group.replica.store.locations.segments());
        let (mut all, mut blob) = (0_u64, 0);
        for (stream, _, live) in segments.unwrap_or_default() {
            all += live.bytes;
            blob += if stream == Stream::Blob {
                live.bytes
            } else {
                0
            };
        }
        let small = all.saturating_sub(loose);
        LogContents { loose, small, blob }
    }

    /// While an outage prevents packing, keeps a quarter of the space for metadata and small objects.
    pub(crate) fn limit_loose_data(&self, topology: &Topology, space: &LogSpace, loose: u64) {
        let usable = space
            .free
            .saturating_sub(space.soft_mark)
            .saturating_add(loose);
        let kept = scheme::waits_for_a_node(topology).then_some(space.soft_mark + usable / 4);
        if let Some(group) = self.router.groups.data().next() {
            group.replica.store.keep_from_frames(kept);
        }
    }

    /// Those of the reporting nodes whose small objects should move to the drives.
    pub(crate) fn crowded_nodes(&self, reports: &NodeReports) -> BTreeSet<NodeId> {
        let data_dirs = self.data_dirs.lock();
        let is_crowded = |node: &NodeId| data_dirs.get(node).is_some_and(|dir| dir.crowded);
        reports.keys().copied().filter(is_crowded).collect()
    }

    /// Whether one disk failure can affect both the drive and a data directory that is not mirrored.
    pub(crate) fn is_beside_data_dir(&self, drive: &Drive) -> bool {
        let own = self.data_dir_backing.as_ref();
        own.is_some_and(|own| own.shares_disk(&drive.backing()))
    }

    /// The drives that hold the data directory, or are receiving a copy.
    fn data_dir_holders<'a>(&self, local: &'a [LocalDrive]) -> Vec<&'a LocalDrive> {
        let Some(mirror) = &self.options.mirror else {
            let pool = self.data_dir_backing.as_ref().map(|backing| backing.pool);
            let is_shared = |(_, drive): &&LocalDrive| Some(drive.backing().pool) == pool;
            return local.iter().filter(is_shared).collect();
        };
        let mut legs = mirror.status().drives;
        legs.retain(|drive| matches!(drive.leg, LegState::InSync | LegState::Copying));
        let is_leg = |(_, drive): &&LocalDrive| legs.iter().any(|leg| leg.path == drive.path());
        local.iter().filter(is_leg).collect()
    }

    /// Updates the limits and the free space of this node's drives, and returns its new report.
    /// `data_fragments` is the k of new packs.
    pub(crate) async fn protect_data_dir(
        &self,
        space: &LogSpace,
        contents: LogContents,
        data_fragments: usize,
    ) -> DataDirSpace {
        let map = self.drives().map();
        let own = map.drives.iter().filter(|(_, row)| row.node == self.id.0);
        let local: Vec<_> = own
            .filter_map(|(id, _)| Some((*id, self.drives().local(*id)?)))
            .collect();
        let holders = self.data_dir_holders(&local);
        let pools: BTreeSet<u64> = holders.iter().map(|one| one.1.backing().pool).collect();
        let is_shared = |(_, drive): &&LocalDrive| pools.contains(&drive.backing().pool);
        let drives: Vec<u64> = local.iter().filter(is_shared).map(|(id, _)| id.0).collect();
        let copies = self.options.mirror.as_ref().map_or(1, |_| holders.len());
        let has_own_quota = self.options.mirror.is_none()
            && holders.iter().all(|(_, drive)| {
                has_lower_quota(space.free, &drive.health(), drive.backing().pool)
            });
        // Otherwise a pack takes as much from these file systems as it frees there.
        let frees_space = drives.len() < data_fragments * copies || has_own_quota;
        let crowded = frees_space && contents.is_crowded(space);
        let returning = contents.loose + if crowded { space.soft_mark } else { 0 };
        let longest_run = self.reclaim.lock().longest_run();
        let reclaiming = self.reclaim.lock().is_active();
        // Whole segments return, with their garbage and unused ends. Those of small objects may not.
        let not_live = if drives.is_empty() {
            0
        } else {
            self.log_backlog(contents.loose)
                .sealed
                .saturating_sub(contents.blob)
        };
        let freed_per_copy = contents.loose + not_live.min(space.soft_mark / 2);
        let report = DataDirSpace {
            longest_run,
            reclaiming,
            drives,
            reserved: 2 * space.soft_mark,
            min_free: kept_from_fragments(space, returning, self.log.overlay_budget()),
            // Packing frees every copy, and a file system can hold several.
            loose_bytes: freed_per_copy * (copies / pools.len().max(1)).max(1) as u64,
            crowded,
            used: self.data_dir_bytes() * copies as u64 / holders.len().max(1) as u64,
            holders: holders.iter().map(|(id, _)| id.0).collect(),
            snapshots: self.snapshot_state(),
            pools: local
                .iter()
                .map(|(id, drive)| (id, drive.backing()))
                .filter(|(_, backing)| !backing.is_whole_disk())
                .map(|(id, backing)| (id.0, backing.pool))
                .collect(),
            quota_left: local
                .iter()
                .filter_map(|(id, drive)| Some((id.0, drive.quota_left()?)))
                .collect(),
        };
        let mut measurements = Vec::new();
        for (id, drive) in &local {
            let health = drive.health();
            let is_shared = report.drives.contains(&id.0);
            drive.set_min_free(if is_shared { report.min_free } else { 0 });
            // No write measures a drive that seems full, so freed space would go unnoticed.
            if is_shared || health.free <= health.capacity / 2 {
                measurements.push(clock::timeout(MEASURE_TIMEOUT, drive.measure_space()));
            }
        }
        // The outcome is part of each drive's health.
        join_all(measurements).await;
        self.data_dirs.lock().insert(self.id, report.clone());
        report
    }

    /// About how much space one copy of the data directory takes up.
    pub(crate) fn data_dir_bytes(&self) -> u64 {
        let segments = self.log.segments().into_iter();
        let log = segments.map(|segment| u64::from(segment.length));
        // Every SSTable is stored twice.
        log.sum::<u64>() + 2 * self.row_bytes() + self.log.overlay_budget()
    }

    /// The size of all groups' SSTables.
    pub(crate) fn row_bytes(&self) -> u64 {
        let groups = self.router.groups.all();
        groups
            .map(|group| group.replica.engine.durable().bytes)
            .sum()
    }

    /// About how much free space a drive needs to take a copy of the data directory without stopping
    /// writes.
    pub(crate) fn space_for_data_dir_copy(&self) -> u64 {
        self.data_dir_bytes() + needed_for_writes(&self.log.room())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dataset_with_much_less_space_than_its_pool_has_a_quota() {
        let drive = DriveHealth {
            device: 7,
            free: 1000,
            ..DriveHealth::default()
        };
        assert!(has_lower_quota(100, &drive, 99));
        assert!(!has_lower_quota(900, &drive, 99));
        assert!(!has_lower_quota(100, &drive, 7), "one file system");
    }

    #[test]
    fn packing_leaves_space_for_a_checkpoint() {
        let kept = |free, returning| {
            let space = LogSpace {
                free,
                soft_mark: 100,
                ballast_whole: true,
                ..LogSpace::default()
            };
            kept_from_fragments(&space, returning, 10)
        };
        assert_eq!([kept(200, 0), kept(200, 500), kept(99, 100)], [150, 20, 20]);
        assert_eq!(kept(9, 50), 0, "repacking can use the rest");
    }

    #[test]
    fn data_directory_is_crowded_only_by_small_objects() {
        let is_crowded = |small, loose, spare: u64| {
            let space = LogSpace {
                free: 200 + spare,
                soft_mark: 100,
                ballast_whole: true,
                ..LogSpace::default()
            };
            let blob = loose;
            LogContents { loose, small, blob }.is_crowded(&space)
        };
        assert!(is_crowded(700, 0, 300) && !is_crowded(600, 0, 400));
        assert!(!is_crowded(600, 400, 0), "packing the loose data is enough");
        assert!(is_crowded(25, 0, 0) && !is_crowded(24, 0, 0));
    }
}
