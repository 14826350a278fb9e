//! Which drives hold snapshots, which snapshots they keep, and which deletions wait for them. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use minikv_base::ids::DriveId;

use super::format::SnapshotPoint;
use crate::data_dir::LogBacklog;
use crate::plan::scheme;
use crate::plan::topology::{DriveInfo, Topology};

/// Like a mirrored data directory, snapshots survive the loss of at most two drives.
const MAX_HOLDERS: usize = 3;
/// The older one helps if the newer one has copied damage.
const RETAINED: usize = 2;

/// Whether packing first would save over 3% of a drive. A snapshot keeps the frames that it has copied,
/// and a drive that fills up has no space for the smaller snapshot that would free them.
pub(super) fn is_worth_waiting(backlog: LogBacklog, drive_capacity: u64, is_waiting: bool) -> bool {
    // Frames that were just packed are neither loose nor dead.
    let sealed = if is_waiting { backlog.sealed } else { 0 };
    sealed.max(backlog.loose + backlog.dead) > drive_capacity / 32
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct SnapshotSummary {
    pub point: SnapshotPoint,
    pub time_ms: u64,
    /// Whether it has all key files that there are.
    pub has_keys: bool,
    pub has_key_ring: bool,
}

/// What the other drives' jobs know about one drive.
#[derive(Clone, Default, Debug)]
pub(super) struct DriveSnapshots {
    /// Oldest first.
    pub retained: Vec<SnapshotSummary>,
    pub bytes: u64,
    /// The snapshot that is being written.
    pub running: Option<SnapshotPoint>,
    /// Why the last attempt failed.
    pub failure: Option<String>,
    /// Whether that was the drive's fault, or the drive is short of space.
    pub is_excused: bool,
}

impl DriveSnapshots {
    pub(super) fn newest(&self) -> Option<SnapshotSummary> {
        self.retained.last().copied()
    }

    /// A drive that cannot take a new snapshot delays nothing. It may need the space itself.
    pub(super) fn permits_deletion(&self, garbage_at: SnapshotPoint) -> bool {
        let retained = self.retained.iter().filter(|_| !self.is_excused);
        let mut points = retained.map(|snapshot| snapshot.point).chain(self.running);
        points.all(|point| point >= garbage_at)
    }
}

/// The drives that should hold snapshots, each on a device of its own. Those `beside_data_dir` are on
/// its device, and are used only if all drives are.
pub(super) fn holders(
    topology: &Topology,
    beside_data_dir: &[DriveId],
    drives: &BTreeMap<DriveId, DriveSnapshots>,
) -> Vec<DriveId> {
    let count = scheme::target(topology).map_or(1, |scheme| scheme.parity() + 1);
    let mut candidates = topology.working();
    let is_elsewhere = |drive: &&DriveInfo| !beside_data_dir.contains(&drive.id);
    if topology.counted().iter().any(is_elsewhere) {
        candidates.retain(is_elsewhere);
    }
    candidates.sort_by_key(|drive| {
        let known = drives.get(&drive.id);
        let has_failed = known.is_some_and(|one| one.is_excused);
        let has_begun = known.is_some_and(|one| one.bytes > 0 || one.running.is_some());
        let free = if has_begun { 0 } else { drive.free };
        (has_failed, !has_begun, Reverse(free), drive.id)
    });
    let mut devices = BTreeSet::new();
    let distinct = candidates.iter().filter(|one| devices.insert(one.device));
    let chosen = distinct.take(count.min(MAX_HOLDERS));
    chosen.map(|drive| drive.id).collect()
}

/// Whether a drive that is not among the `holders` may remove its snapshots.
pub(super) fn is_replaced(
    own: SnapshotPoint,
    holders: &[DriveId],
    drives: &BTreeMap<DriveId, DriveSnapshots>,
) -> bool {
    let is_current = |holder| {
        let newest = drives.get(holder).and_then(DriveSnapshots::newest);
        newest.is_some_and(|newest| newest.point >= own)
    };
    !holders.is_empty() && holders.iter().all(is_current)
}

/// How many of the oldest snapshots to remove. The newest always stays.
pub(super) fn obsolete(retained: &[SnapshotSummary], wanted: SnapshotPoint) -> usize {
    let Some((newest, older)) = retained.split_last() else {
        return 0;
    };
    let delays_deletions = |one: &SnapshotSummary| one.point < wanted && newest.point >= wanted;
    let is_unwanted =
        |one: &SnapshotSummary| delays_deletions(one) || (one.has_keys && !newest.has_keys);
    let unwanted = older.iter().rposition(is_unwanted).map_or(0, |at| at + 1);
    unwanted.max(retained.len().saturating_sub(RETAINED))
}

/// The failure of a drive whose snapshots no other drive has taken over.
pub(super) fn problem(drives: &BTreeMap<DriveId, DriveSnapshots>) -> Option<String> {
    let is_healthy = |one: &&DriveSnapshots| one.failure.is_none() && one.newest().is_some();
    let healthy = drives.values().filter(is_healthy).count();
    let failure = drives.values().find_map(|one| one.failure.clone());
    failure.filter(|_| healthy < MAX_HOLDERS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(entries: u64) -> SnapshotPoint {
        SnapshotPoint {
            incarnations: 1,
            entries,
        }
    }

    fn drive(points: &[u64]) -> DriveSnapshots {
        let retained = points.iter().map(|entries| SnapshotSummary {
            point: point(*entries),
            time_ms: 0,
            has_keys: true,
            has_key_ring: true,
        });
        DriveSnapshots {
            retained: retained.collect(),
            ..DriveSnapshots::default()
        }
    }

    #[test]
    fn deletion_waits_for_running_snapshots_and_those_of_drives_that_work() {
        let mut one = drive(&[10, 20]);
        one.failure = Some("the data directory cannot be read".to_owned());
        assert!(one.permits_deletion(point(10)) && !one.permits_deletion(point(11)));
        one.is_excused = true;
        assert!(one.permits_deletion(point(26)));
        one.running = Some(point(25));
        assert!(one.permits_deletion(point(25)) && !one.permits_deletion(point(26)));
    }

    #[test]
    fn two_snapshots_stay_unless_the_older_delays_deletions_or_has_unwanted_keys() {
        let mut three = drive(&[10, 20, 30]).retained;
        let obsolete_at = |retained: &[_], wanted| obsolete(retained, point(wanted));
        assert_eq!(
            [0, 20, 21, 30, 31].map(|at| obsolete_at(&three, at)),
            [1, 1, 2, 2, 1]
        );
        three[2].has_keys = false;
        assert_eq!(obsolete_at(&three, 0), 2);
        assert_eq!(obsolete_at(&three[..1], 99), 0);
    }

    #[test]
    fn snapshot_waits_only_for_data_that_is_leaving_the_log() {
        let waits = |loose, sealed, dead| {
            let backlog = LogBacklog {
                loose,
                sealed,
                dead,
            };
            [false, true].map(|is_waiting| is_worth_waiting(backlog, 3200, is_waiting))
        };
        assert_eq!(waits(60, 120, 60), [true, true]);
        assert_eq!(waits(0, 900, 0), [false, true]);
        assert_eq!(waits(90, 90, 0), [false, false]);
    }

    #[test]
    fn former_holder_keeps_its_snapshots_until_all_holders_have_caught_up() {
        let ids = [DriveId(1), DriveId(2)];
        let drives = BTreeMap::from([(ids[0], drive(&[20])), (ids[1], drive(&[10]))]);
        assert!(is_replaced(point(10), &ids, &drives));
        assert!(!is_replaced(point(11), &ids, &drives));
        assert!(!is_replaced(point(1), &[ids[0], DriveId(3)], &drives));
        assert!(!is_replaced(point(1), &[], &drives));
    }
}
