//! Protects the data directory's space on file systems that it shares with drives.
//!
//! Always true: while the data directory accepts writes, fragments cannot take the space that it needs
//! for that, except for as much as its loose data takes up. The drive checks this as it
//! allocates each file, so it holds however many leaders write to it.
//!
//! Elsewhere: the wider margins that leaders keep (`plan::space`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock;
use minikv_base::ids::DriveId;
use minikv_proto::control::DataDirSpace;
use minikv_storage::drive::Drive;
use minikv_storage::log::LogSpace;
use minikv_storage::mirror::LegState;

use crate::node::DriveNode;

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

impl DriveNode {
    /// The file systems that hold the data directory, or are receiving a copy.
    fn data_dir_devices(&self, local: &[(DriveId, Arc<Drive>)]) -> BTreeSet<u64> {
        let Some(mirror) = &self.options.mirror else {
            return self.data_dir_device.into_iter().collect();
        };
        let mut legs = mirror.status().drives;
        legs.retain(|drive| matches!(drive.leg, LegState::InSync | LegState::Copying));
        let drives = local.iter().map(|(_, drive)| drive);
        let drives = drives.filter(|drive| legs.iter().any(|leg| leg.path == drive.path()));
        drives.map(|drive| drive.health().device).collect()
    }

    /// Updates the limits and the free space of this node's drives. Returns whether any shares a file
    /// system with the data directory.
    pub(crate) async fn protect_data_dir(&self, space: &LogSpace, loose_bytes: u64) -> bool {
        let map = self.drives().map();
        let own = map.drives.iter().filter(|(_, row)| row.node == self.id.0);
        let local: Vec<_> = own
            .filter_map(|(id, _)| Some((*id, self.drives().local(*id)?)))
            .collect();
        let devices = self.data_dir_devices(&local);
        let mut report = DataDirSpace {
            drives: Vec::new(),
            reserved: 2 * space.soft_mark,
            min_free: needed_for_writes(space).saturating_sub(loose_bytes),
            loose_bytes,
        };
        let mut measurements = Vec::new();
        for (id, drive) in &local {
            let health = drive.health();
            let is_shared = devices.contains(&health.device);
            drive.set_min_free(if is_shared { report.min_free } else { 0 });
            report.drives.extend(is_shared.then_some(id.0));
            // No write measures a drive that seems full, so freed space would go unnoticed.
            if is_shared || health.free <= health.capacity / 2 {
                measurements.push(clock::timeout(MEASURE_TIMEOUT, drive.measure_space()));
            }
        }
        // The outcome is part of each drive's health.
        join_all(measurements).await;
        let is_shared = !report.drives.is_empty();
        self.data_dirs.lock().insert(self.id, report);
        is_shared
    }

    /// About how much free space a drive needs to take a copy of the data directory without stopping
    /// writes.
    pub(crate) fn space_for_data_dir_copy(&self) -> u64 {
        let segments = self.log.segments().into_iter();
        let log = segments.map(|segment| u64::from(segment.length));
        // Every SSTable is stored twice.
        let groups = self.router.groups.all();
        let rows = groups.map(|group| 2 * group.replica.engine.durable().bytes);
        let ballast = self.log.overlay_budget();
        log.chain(rows).sum::<u64>() + ballast + needed_for_writes(&self.log.room())
    }
}
