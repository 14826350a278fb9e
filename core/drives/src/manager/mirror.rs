//! Keeps the copies of a mirrored data directory on healthy drives, and reports how many there are.
//!
//! Always true:
//! * a copy is placed only on a drive that is online, writable, and neither draining nor removed,
//!   and only if it replaces a former copy there or leaves enough space to accept writes;
//! * a removed drive that still works keeps its copy until the other drives have enough;
//! * a copy is never erased because of its path: the label there must not be that of a drive in use.
//!
//! Elsewhere: copying, and the quorum of labels (`storage::mirror`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::DriveId;
use minikv_base::jobs::{JobError, JobProgress};
use minikv_proto::drive::NodeDrives;
use minikv_proto::row::DriveState;
use minikv_state::packs::tolerance::survivable;
use minikv_storage::drive::{Drive, DriveContents};
use minikv_storage::mirror::{LegState, MAX_COPIES, MirrorError, MirrorStatus, MirroredDisk};

use super::DriveManager;
use crate::plan::scheme;
use crate::plan::topology::NodeReports;

const LABEL_TIMEOUT: Duration = Duration::from_secs(5);

impl DriveManager {
    /// One round of the job `data-mirror`.
    pub(super) async fn maintain_mirror(self: Arc<Self>) -> Result<JobProgress, JobError> {
        if let Some(mirror) = &self.node.options.mirror
            && let Err(error) = self.follow_drives(mirror).await
        {
            // The mirror may be the first to notice that a drive is gone.
            self.probed_report().await;
            return Err(JobError::transient(error));
        }
        Ok(JobProgress::Idle)
    }

    /// Waits until a new drive counts toward the mirror's quorum. If a copy in progress delays that,
    /// the status has a warning.
    pub(super) async fn wait_for_mirror_label(&self, path: &Path) {
        let Some(mirror) = &self.node.options.mirror else {
            return;
        };
        let deadline = clock::now() + LABEL_TIMEOUT;
        self.wake_mirror.notify_one();
        while !is_member(&mirror.status(), path) && clock::now() < deadline {
            clock::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn follow_drives(&self, mirror: &MirroredDisk) -> Result<(), MirrorError> {
        let mut removed = mirror.status().drives;
        removed.retain(|drive| {
            self.local
                .find(&drive.path)
                .is_none_or(|path| path.is_removed())
        });
        // A dead drive counts against the quorum until it is forgotten.
        for drive in removed.iter().filter(|drive| !drive.online) {
            mirror.forget(&drive.path).await?;
        }
        mirror
            .maintain(
                &self.with_space_for_copies(&mirror.status()),
                self.wanted_copies(),
            )
            .await?;
        for drive in removed.iter().filter(|drive| drive.online) {
            // Copying takes a while, and the drive may have been added again.
            if self.holds_drive_in_use(&drive.path).await {
                mirror.release_if_failed(&drive.path).await?;
            } else {
                mirror.forget(&drive.path).await?;
            }
        }
        Ok(())
    }

    /// A label that cannot be read counts as in use.
    async fn holds_drive_in_use(&self, path: &Path) -> bool {
        let unlisted = || Arc::new(Drive::new(self.node.disk.clone(), path.to_owned()));
        let drive = self
            .local
            .find(path)
            .map_or_else(unlisted, |known| known.drive.clone());
        match drive.inspect().await {
            Ok(DriveContents::Labeled(label)) => {
                let map = self.node.drives().map();
                map.drives
                    .get(&DriveId(label.drive))
                    .is_none_or(|row| row.state() != DriveState::Removed)
            }
            Ok(DriveContents::Empty) => false,
            Ok(DriveContents::Unusable(_)) | Err(_) => true,
        }
    }

    /// The mirror rarely uses a drive without a copy, and would keep its files open after it has failed.
    pub(super) async fn release_failed_drives(&self) -> Result<(), JobError> {
        if let Some(mirror) = &self.node.options.mirror {
            for path in self.local.unattached() {
                let released = mirror.release_if_failed(path.drive.path()).await;
                released.map_err(JobError::transient)?;
            }
        }
        Ok(())
    }

    fn usable_for_copies(&self) -> Vec<PathBuf> {
        let (map, mut paths) = (self.node.drives().map(), self.local.paths());
        paths.retain(|path| {
            // A new drive has no row until it is registered.
            let is_in_service = path.drive.online_id().is_some_and(|id| {
                map.drives.get(&id).is_none_or(|row| {
                    row.node == self.node.id.0
                        && matches!(row.state(), DriveState::Active | DriveState::Lost)
                })
            });
            is_in_service && !path.is_removed() && path.drive.health().read_only.is_none()
        });
        paths
            .iter()
            .map(|path| path.drive.path().to_owned())
            .collect()
    }

    /// Like `usable_for_copies`, without the members that have no space for a new copy.
    fn with_space_for_copies(&self, status: &MirrorStatus) -> Vec<PathBuf> {
        let mut usable = self.usable_for_copies();
        if self.lacks_copies(status) {
            let needed = self.node.space_for_data_dir_copy();
            let spares = status.drives.iter();
            let spares = spares.filter(|drive| {
                drive.online && matches!(drive.leg, LegState::None | LegState::Outdated)
            });
            for spare in spares.filter_map(|drive| self.local.find(&drive.path)) {
                // A former copy is erased first, and the mirror checks the space after that.
                let mirror = self.node.options.mirror.as_ref();
                let frees_space =
                    mirror.is_some_and(|mirror| mirror.has_leftovers(spare.drive.path()));
                if !frees_space && spare.drive.health().free < needed {
                    usable.retain(|path| path != spare.drive.path());
                }
            }
        }
        usable
    }

    /// Whether the drives in service have fewer copies than they should and could.
    fn lacks_copies(&self, status: &MirrorStatus) -> bool {
        let (usable, mut copies) = (self.usable_for_copies(), status.in_sync());
        copies.retain(|path| usable.contains(path));
        copies.len() < self.wanted_copies().min(usable.len())
    }

    /// Whether this drive has a copy of the data directory that has yet to move to another drive.
    pub(super) fn has_needed_copy(&self, path: &Path) -> bool {
        self.node.options.mirror.as_ref().is_some_and(|mirror| {
            let status = mirror.status();
            status.in_sync().iter().any(|leg| leg == path) && self.lacks_copies(&status)
        })
    }

    /// One more than the drives that a pack may lose. A lost drive is no reason to keep fewer.
    fn wanted_copies(&self) -> usize {
        let topology = self
            .node
            .topology_of(&self.node.drives().map(), &NodeReports::new());
        scheme::chosen_for(&topology, &topology.counted()).map_or(MAX_COPIES, |scheme| {
            (scheme.parity() + 1).clamp(2, MAX_COPIES)
        })
    }

    /// Adds the state of a data directory that is stored on drives.
    pub(super) fn report_data_dir(&self, report: &mut NodeDrives) {
        match &self.node.options.mirror {
            Some(mirror) => self.report_mirror(&mirror.status(), report),
            None => self.report_single_copy(report),
        }
    }

    fn report_single_copy(&self, report: &mut NodeDrives) {
        let paths = self.local.paths();
        let is_on_a_drive = paths.iter().any(|path| {
            path.drive.online_id().is_some() && self.node.is_beside_data_dir(&path.drive)
        });
        report.data_dir_copies = is_on_a_drive.into();
        let mut paths = paths.iter().map(|path| path.drive.path());
        let Some(drive) = paths.find(|path| self.node.data_dir.starts_with(path)) else {
            return;
        };
        report.data_dir_copies = 1;
        if !self
            .usable_for_copies()
            .iter()
            .any(|usable| usable == drive)
        {
            report.warnings.push(format!(
                "{} is out of service as a drive, but still holds the data directory; the node stops if that disk is disconnected",
                drive.display()
            ));
        }
    }

    fn report_mirror(&self, status: &MirrorStatus, report: &mut NodeDrives) {
        let (in_sync, domains) = (status.in_sync(), self.local.failure_domains());
        // The mirror rarely accesses a drive without a copy, so it may not know that one has failed.
        let working_device = |path: &PathBuf| {
            let health = self.local.find(path)?.drive.health();
            let is_writable = health.read_only.is_none() || health.free == 0;
            let domain = domains.get(&health.id?)?;
            (health.offline.is_none() && is_writable).then_some(domain.0)
        };
        let devices: BTreeSet<u64> = in_sync.iter().filter_map(working_device).collect();
        let members = status.drives.iter().filter(|drive| drive.online);
        let (online, total) = (members.clone().count(), status.drives.len());
        let labels: Vec<u64> = members
            .filter_map(|drive| working_device(&drive.path))
            .collect();
        report.data_dir_copies = failures_to_lose(devices.len(), &labels, total);

        let usable = self.usable_for_copies();
        let copies = in_sync.iter().filter(|path| usable.contains(path)).count();
        let wanted = self.wanted_copies().min(total);
        if copies < wanted {
            let remedy = match status.copying {
                Some((done, all)) => format!("a new copy is {}% complete", done * 100 / all.max(1)),
                None if self.with_space_for_copies(status).len() > copies => {
                    "a new copy is about to be made".to_owned()
                }
                None if usable.len() > copies => {
                    "add a drive or delete objects, because no other drive has space for a copy"
                        .to_owned()
                }
                None => "add or replace a drive".to_owned(),
            };
            report.warnings.push(format!(
                "the data directory has {copies} of {wanted} copies on healthy drives; {remedy}"
            ));
        }
        if let Some(path) = usable.iter().find(|path| !is_member(status, path)) {
            report.warnings.push(format!(
                "{} does not count toward the quorum of the data directory yet",
                path.display()
            ));
        }
        if !status.has_quorum {
            report.warnings.push(format!(
                "only {online} of {total} drives are online, so a restart would need --accept-data-loss; replace or remove the others first"
            ));
        }
    }
}

fn is_member(status: &MirrorStatus, path: &Path) -> bool {
    let mut drives = status.drives.iter();
    drives.any(|drive| drive.online && drive.path == path)
}

/// The number of drive failures that make a mirrored data directory unavailable. Besides a copy, it
/// needs half of all drives, on which it records that a copy has failed. `labels` has the device of
/// each drive that works.
fn failures_to_lose(copies: usize, labels: &[u64], total: usize) -> u32 {
    let until_no_quorum = survivable(labels, labels.len().saturating_sub(total.div_ceil(2))) + 1;
    // 0 would mean that the data directory has a disk of its own.
    copies.min(until_no_quorum).max(1) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirror_needs_a_copy_and_half_of_the_drives() {
        assert_eq!(failures_to_lose(3, &[1, 2, 3, 4, 5, 6], 6), 3);
        assert_eq!(failures_to_lose(1, &[1, 2, 3, 4, 5, 6], 6), 1);
        assert_eq!(failures_to_lose(3, &[1, 2, 3, 4], 6), 2);
        assert_eq!(failures_to_lose(3, &[1, 2, 3], 3), 2);
        assert_eq!(failures_to_lose(0, &[1], 6), 1);
        assert_eq!(failures_to_lose(3, &[1, 1, 1, 1, 2, 3], 6), 1);
    }
}
