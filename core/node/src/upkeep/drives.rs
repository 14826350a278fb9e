//! The part of `minikv verify` and `repair` that concerns drives and packed objects.
//!
//! ```text
//!   this node's drives ── missing or corrupt files ──> their groups mark them, and rebuild them
//!   a packed run ── enough intact fragments online? ── no ── only a damaged one can help? ── yes ── read it
//! ```
//! Always true:
//! * a packed object is judged by its fragments alone, never by its frames;
//! * an object is reported only if it cannot be read. A degraded pack shows as its drive or its file;
//! * while a drive is offline, no advice gives a large object up.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::TryStreamExt;
use minikv_base::types::KvError;
use minikv_cluster::chunk::get::{self, Extent};
use minikv_cluster::group::Group;
use minikv_cluster::store::ReadItemError;
use minikv_cluster::store::ReadSource;
use minikv_drives::plan::readable::{Readability, intact_fragments, readability};
use minikv_drives::plan::topology::Topology;
use minikv_drives::{DriveCondition, DriveStatus};
use minikv_proto::row::DriveState;
use minikv_state::read::PackedRun;

use super::inspect::{DamageFinding, DamageSubject};
use super::{Phase, UpkeepProgress};
use crate::Node;

const REPORT_AGE: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct DriveInspection {
    /// `None` if the store has no drives, or if their state is unknown.
    pub topology: Option<Arc<Topology>>,
    /// Drives that are offline, and checks that failed.
    pub drives: Vec<DamageFinding>,
    pub fragments: Vec<DamageFinding>,
    pub waits: Vec<String>,
}

fn finding(subject: DamageSubject, what: String) -> DamageFinding {
    DamageFinding {
        subject,
        what,
        object: None,
    }
}

/// Why a packed run may be unreadable, if it may.
pub(super) fn suspicion(at: &PackedRun, topology: &Topology) -> Option<String> {
    let is_online = |drive| topology.is_online(drive);
    if readability(at, is_online) == Readability::Readable {
        return None;
    }
    let scheme = at.pack.layout.scheme;
    Some(format!(
        "{} of the {} fragments of {} are online and intact, and {} are needed",
        intact_fragments(&at.pack, is_online),
        scheme.width(),
        at.pack.id,
        scheme.data()
    ))
}

/// Whether a drive may return with data that is missing now.
pub(super) fn has_offline_drive(topology: &Topology) -> bool {
    let mut drives = topology.drives.values();
    drives.any(|drive| !drive.is_online && drive.state != DriveState::Removed)
}

impl Node {
    /// `None` in a store without drives.
    pub(super) async fn drive_topology(&self) -> Result<Option<Topology>, KvError> {
        if self.router.drives.refresh_map().await?.drives.is_empty() {
            return Ok(None);
        }
        self.drives.topology(REPORT_AGE).await.map(Some)
    }

    pub(super) async fn inspect_drives(&self, run: &UpkeepProgress, deep: bool) -> DriveInspection {
        let mut inspection = DriveInspection::default();
        if let Err(error) = self.try_inspect_drives(run, deep, &mut inspection).await {
            let what = format!("the objects on the drives could not be checked: {error}");
            inspection
                .drives
                .push(finding(DamageSubject::Unchecked, what));
        }
        inspection
    }

    async fn try_inspect_drives(
        &self,
        run: &UpkeepProgress,
        deep: bool,
        inspection: &mut DriveInspection,
    ) -> Result<(), KvError> {
        if self.drive_topology().await?.is_none() {
            return Ok(());
        }
        let local = self.drives.metrics().drives;
        let total = local.iter().map(|(_, report)| report.fragment_bytes).sum();
        let done = AtomicU64::new(0);
        let on_read = |len| {
            run.progress(
                Phase::Reading,
                done.fetch_add(len, Ordering::Relaxed) + len,
                total,
            );
            run.note(|report| report.read_bytes += len);
        };
        let checked = self.drives.check_fragments(deep, &on_read).await;
        for what in checked.failures {
            inspection
                .drives
                .push(finding(DamageSubject::Unchecked, what));
        }
        for fragment in checked.damaged {
            let what = fragment.what.clone();
            inspection
                .fragments
                .push(finding(DamageSubject::Fragment(fragment), what));
        }
        for drive in self.drives.status().await?.drives {
            if drive.node == self.id() && drive.fragments > 0 {
                note_condition(&drive, inspection);
            }
        }
        // The local replicas must include the damage that was just reported.
        for group in self.router.groups.data() {
            if let Err(error) = group.read().await {
                let what = format!("{}: this node's copy may be out of date: {error}", group.id);
                inspection.waits.push(what);
            }
        }
        inspection.topology = self.drive_topology().await?.map(Arc::new);
        Ok(())
    }

    /// Whether a packed run can be read now. It is read only if the rows leave that open.
    pub(super) async fn can_read_packed(
        &self,
        group: &Arc<Group>,
        at: &PackedRun,
        topology: &Topology,
    ) -> bool {
        match readability(at, |drive| topology.is_online(drive)) {
            Readability::Readable => return true,
            Readability::Unreadable => return false,
            Readability::Doubtful => {}
        }
        let run = at.extent.run.clone();
        let wanted = 0..run.len;
        let extents = vec![Extent::Chunks { run, wanted }];
        let mut content = pin!(get::content(
            self.router.drives.clone(),
            group.clone(),
            extents,
            ReadSource::Cache
        ));
        loop {
            match content.try_next().await {
                Ok(Some(_)) => {}
                // An absent run was deleted in the meantime.
                Ok(None) | Err(ReadItemError::Absent(_)) => return true,
                Err(ReadItemError::Other(_)) => return false,
            }
        }
    }
}

fn note_condition(drive: &DriveStatus, inspection: &mut DriveInspection) {
    let Some(number) = drive.number else { return };
    let (path, fragments) = (&drive.path, drive.fragments);
    if drive.condition == DriveCondition::Removed {
        let what = format!(
            "drive {number} was removed, and {fragments} of its fragments are not rebuilt yet"
        );
        inspection.waits.push(what);
    } else if drive.free.is_none() {
        let why = drive.problem.as_deref().unwrap_or("it is not responding");
        let what =
            format!("drive {number} at {path} holds {fragments} fragments and is offline: {why}");
        inspection
            .drives
            .push(finding(DamageSubject::Drive(number), what));
    }
}
