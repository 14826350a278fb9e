//! Snapshots of a single node's data directory on its drives, from which it can be restored.
//!
//! | file | |
//! |---|---|
//! | `format` | manifests, file names and the settings file |
//! | `capture` | the files of the data directory at one instant |
//! | `copies` | the snapshots on one drive |
//! | `job` | when a drive takes, keeps and removes them |
//! | `rules` | which drives hold them, and which deletions wait for them (pure) |
//! | `restore` | builds a data directory from one |
//!
//! Always true:
//! * a snapshot is what a power cut would have left of the data directory;
//! * each drive's snapshots are complete without the other drives;
//! * no fragment is deleted while a snapshot refers to it, unless that snapshot's drive is offline or
//!   cannot take a newer one.

mod capture;
mod copies;
mod format;
pub(crate) mod job;
mod restore;
mod rules;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::env::disk::Disk;
use minikv_base::ids::{DriveId, GroupId};
use minikv_base::types::SharedSecret;
use minikv_cluster::group::damaged_log;
use minikv_proto::snapshot::{Settings, State};
use minikv_state::cluster_version::{KEYS_IN_SNAPSHOTS, VersionRow};
use minikv_state::read;
use parking_lot::Mutex;
use tokio::sync::Notify;

pub use self::capture::TRIAL_MARKER;
pub(crate) use self::format::{SnapshotPoint, write_settings};
pub use self::restore::{
    KEY_RING_REQUIRED, RestoredSnapshot, SnapshotRestoreError, restore_snapshot,
};
use self::rules::DriveSnapshots;
use crate::node::DriveNode;

const DEFAULT_INTERVAL_SECONDS: u32 = 300;
pub(crate) const KEYS_IN_ROWS: &str = "the metadata of this node contains its keys";

/// What the jobs of a node's drives share.
pub(crate) struct Snapshots {
    /// Set once the node serves, unless its data directory is mirrored.
    pub is_enabled: AtomicBool,
    /// Held while the settings change.
    pub changing: tokio::sync::Mutex<()>,
    pub settings: Mutex<Settings>,
    are_settings_lost: bool,
    /// The drives whose snapshots have been read.
    drives: Mutex<BTreeMap<DriveId, DriveSnapshots>>,
    /// Deletions wait for snapshots from this point on.
    wanted: Mutex<SnapshotPoint>,
    /// When the newest snapshot was last seen to have all changes.
    current_at_ms: AtomicU64,
    started: Instant,
    /// When each drive last began a slice of its scrub, in milliseconds since 1970.
    pub scrub_slices: Mutex<BTreeMap<DriveId, u64>>,
    has_key_ring: AtomicBool,
    /// Set when a snapshot waits for the loose data to be packed, or would have fit without it.
    pub needs_packing: AtomicBool,
    pub wake: Notify,
}

impl Snapshots {
    pub(crate) fn load(disk: &dyn Disk, data_dir: &Path) -> Snapshots {
        let settings = format::read_settings(disk, data_dir).inspect_err(|error| {
            tracing::error!(%error, "cannot read the snapshot settings; run `minikv drive snapshot set`");
        });
        Snapshots {
            is_enabled: AtomicBool::new(false),
            changing: tokio::sync::Mutex::default(),
            are_settings_lost: settings.is_err(),
            settings: Mutex::new(settings.unwrap_or_default()),
            drives: Mutex::default(),
            wanted: Mutex::default(),
            current_at_ms: AtomicU64::new(0),
            started: clock::now(),
            scrub_slices: Mutex::default(),
            has_key_ring: AtomicBool::new(false),
            needs_packing: AtomicBool::new(false),
            wake: Notify::new(),
        }
    }

    /// Zero if the operator has turned snapshots off.
    pub(crate) fn interval(&self) -> Duration {
        let seconds = self.settings.lock().interval_seconds;
        Duration::from_secs(seconds.unwrap_or(DEFAULT_INTERVAL_SECONDS).into())
    }
}

impl DriveNode {
    /// Whether some group has a single replica, in a data directory that is not mirrored.
    pub(crate) fn has_one_data_dir(&self) -> bool {
        let replicas = self.router.cluster_cache.with(|known| {
            let placements = known.placements.values();
            placements.map(|placement| placement.nodes.len()).min()
        });
        self.options.mirror.is_none() && replicas.unwrap_or(1) == 1
    }

    /// Whether this node's data directory is the whole store, and the drives could protect it.
    pub(crate) fn can_take_snapshots(&self) -> bool {
        self.snapshots.is_enabled.load(Ordering::Relaxed)
            && self.has_one_data_dir()
            && (self.other_nodes().is_empty() || self.has_all_replicas())
    }

    fn has_all_replicas(&self) -> bool {
        self.router.cluster_cache.with(|known| {
            let mut placements = known.placements.values();
            placements.len() > 0 && placements.all(|placement| placement.nodes == [self.id.0])
        })
    }

    fn incarnations(&self) -> impl Iterator<Item = u32> {
        let groups = self.router.groups.all();
        // A new group has no rows before its log is replayed. One with damaged rows reports that itself.
        groups.map(|group| {
            read::incarnation(&*group.replica.view())
                .ok()
                .flatten()
                .unwrap_or(1)
        })
    }

    /// The entries that this node has applied.
    pub(crate) fn snapshot_point(&self) -> SnapshotPoint {
        let groups = self.router.groups.all();
        SnapshotPoint {
            incarnations: self.incarnations().map(u64::from).sum(),
            entries: groups.map(|group| group.replica.applied()).sum(),
        }
    }

    /// Whether one of these snapshot files has entries that the data directory lacks.
    pub(crate) fn is_behind_snapshots(&self, files: &[(String, u64)]) -> bool {
        let mut entries = 0;
        for group in self.router.groups.all() {
            if damaged_log::reason_not_to_vote(&group).is_some() {
                // It serves nothing until it is recovered.
                return false;
            }
            let logged = self.log.log_state(group.id).last.map_or(0, |at| at.index);
            entries += logged.max(group.replica.applied());
        }
        let incarnations = self.snapshot_point().incarnations;
        let mut points = files
            .iter()
            .filter_map(|(name, _)| SnapshotPoint::parse(name));
        points.any(|point| point.incarnations >= incarnations && point.entries > entries)
    }

    /// Whether snapshots include the key files. `None` if the operator has yet to decide.
    fn snapshots_have_keys(&self) -> Option<bool> {
        let chosen = self.snapshots.settings.lock().keys;
        chosen.or_else(|| {
            let directory = self.router.groups.find(GroupId::DIRECTORY)?;
            let version = VersionRow::read(&*directory.replica.view()).ok()?;
            let is_new = version.was_created_with(KEYS_IN_SNAPSHOTS);
            (is_new && !self.snapshots.are_settings_lost).then_some(true)
        })
    }

    /// A node that is or was in a cluster has the keys in group 0, so no snapshot can leave them out.
    pub(crate) fn rows_have_keys(&self) -> bool {
        self.router
            .groups
            .find(GroupId::DIRECTORY)
            .is_some_and(|directory| {
                let (table, key) = (SharedSecret::TABLE, SharedSecret::KEYRING.as_bytes());
                let ring = read::opaque(&*directory.replica.view(), table, key);
                directory.peers.is_some() || ring.is_ok_and(|ring| ring.is_some())
            })
    }

    /// Whether no snapshot needs a file that was garbage at `point`. If one may, asks for newer ones.
    pub(crate) fn snapshots_permit_deletion(&self, point: SnapshotPoint) -> bool {
        if !self.can_take_snapshots() {
            return true;
        }
        let online = self.drives().local_ids();
        let drives = self.snapshots.drives.lock();
        let permits = |drive| {
            drives
                .get(drive)
                .is_some_and(|one| one.permits_deletion(point))
        };
        let is_permitted = online.iter().all(permits);
        let mut wanted = self.snapshots.wanted.lock();
        if !is_permitted && *wanted < point {
            *wanted = point;
            self.snapshots.wake.notify_waiters();
        }
        is_permitted
    }

    /// `None` unless this node can take snapshots. Does no I/O.
    pub(crate) fn snapshot_state(&self) -> Option<State> {
        if !self.can_take_snapshots() {
            return None;
        }
        let (snapshots, online) = (&self.snapshots, self.drives().local_ids());
        let mut drives = snapshots.drives.lock().clone();
        drives.retain(|drive, _| online.contains(drive));
        let newest = drives.values().filter_map(DriveSnapshots::newest);
        let newest = newest.max_by_key(|snapshot| snapshot.point);
        let now_ms = clock::wall_ms();
        if newest.is_some_and(|newest| newest.point >= self.snapshot_point()) {
            snapshots.current_at_ms.store(now_ms, Ordering::Relaxed);
        }
        let time_ms = newest.map_or(0, |newest| newest.time_ms);
        let current_at_ms = time_ms.max(snapshots.current_at_ms.load(Ordering::Relaxed));
        let holders = drives.iter().filter(|(_, one)| one.newest().is_some());
        let lag_ms = match newest {
            Some(_) => now_ms.saturating_sub(current_at_ms),
            None if snapshots.interval().is_zero() => 0,
            None => snapshots.started.elapsed().as_millis() as u64,
        };
        let (keys, has_keys_in_rows) = (self.snapshots_have_keys(), self.rows_have_keys());
        let needs_consent = (has_keys_in_rows && keys != Some(true) && newest.is_none())
            .then(|| format!("{KEYS_IN_ROWS}, so it needs `minikv drive snapshot set --keys yes`"));
        Some(State {
            interval_seconds: snapshots.interval().as_secs() as u32,
            drives: holders.map(|(drive, one)| (drive.0, one.bytes)).collect(),
            time_ms,
            lag_ms,
            keys: newest.is_some_and(|newest| newest.has_key_ring),
            reserved: self.row_bytes(),
            keys_undecided: keys.is_none() && snapshots.has_key_ring.load(Ordering::Relaxed),
            problem: needs_consent
                .or_else(|| rules::problem(&drives))
                .unwrap_or_default(),
        })
    }
}
