//! The drives of this node.
//!
//! | file | |
//! |---|---|
//! | `known` | the file `drives`: where this node has had a drive |
//! | `identify` | what to do with each path, given what it holds (pure) |
//! | `open` | formats and attaches drives, and detects a data directory that is older than they are |
//! | `register` | keeps their rows in group 0 up to date |
//! | `check` | compares their files with the rows, and scrubs them |
//! | `rollback` | keeps the files of entries that a whole group has lost |
//! | `scrub_pace` | when each part of a drive is scrubbed (pure) |

pub(crate) mod check;
mod identify;
pub(crate) mod known;
pub(crate) mod open;
pub(crate) mod register;
pub(crate) mod rollback;
mod scrub_pace;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::env::disk::Backing;
use minikv_base::env::task::JoinHandle;
use minikv_base::ids::{DriveId, VShard};
use minikv_proto::drive::{DriveReport, KnownDrives, NodeDrives};
use minikv_storage::drive::{Drive, FragmentName};
use parking_lot::Mutex;

use crate::node::DriveNode;
use crate::snapshots::SnapshotPoint;

/// Hard disks wait longer than this before they spin down.
const IDLE_AFTER: Duration = Duration::from_secs(120);

pub(crate) struct LocalDrives {
    node: Arc<DriveNode>,
    paths: Mutex<Vec<Arc<DrivePath>>>,
    /// The contents of the file `drives`. Held while drives are opened or registered.
    pub known: tokio::sync::Mutex<KnownDrives>,
    /// The drives in that file that have not been removed.
    in_use: Mutex<BTreeSet<DriveId>>,
    /// The drives that this process may have written to.
    opened: Mutex<BTreeSet<DriveId>>,
    /// Runs `rollback::record_start_positions`.
    start_reader: Mutex<Option<JoinHandle<()>>>,
    /// Mistakes in the options.
    warnings: Vec<String>,
}

/// A path that is listed, or at which this node has had a drive.
pub(crate) struct DrivePath {
    pub drive: Arc<Drive>,
    /// The drive that belongs here, or 0.
    expected: AtomicU64,
    /// Whether an operator has removed that drive.
    is_removed: AtomicBool,
    /// Whether it was last left unused because a missing drive may belong here.
    awaits_mount: AtomicBool,
    scrubbed_ms: AtomicU64,
    /// The sum of the drive's counters, and when it was last in use.
    last_use: Mutex<(u64, Instant)>,
    /// Files and bytes that are kept after a recovery or rollback.
    orphans: Mutex<BTreeMap<VShard, (u64, u64)>>,
    rollback: rollback::RollbackCheck,
    /// Garbage that a snapshot may still refer to, and since when it is garbage at the latest.
    deferred: Mutex<BTreeMap<FragmentName, SnapshotPoint>>,
    /// The drive's background jobs, once it has been attached.
    jobs: Mutex<Vec<JoinHandle<()>>>,
}

impl Drop for DrivePath {
    fn drop(&mut self) {
        self.stop_jobs();
    }
}

/// The form in which paths are compared and stored.
pub(crate) fn path_text(path: &Path) -> String {
    path.components()
        .collect::<PathBuf>()
        .to_string_lossy()
        .into_owned()
}

impl DrivePath {
    fn stop_jobs(&self) {
        self.jobs.lock().drain(..).for_each(|job| job.abort());
    }

    /// Notices transfers and errors since the last call. Does no I/O.
    pub(crate) fn track_use(&self) {
        let (health, mut last) = (self.drive.health(), self.last_use.lock());
        let counted = health.read_bytes + health.written_bytes + health.errors;
        if counted != last.0 || health.offline.is_some() {
            *last = (counted, clock::now());
        }
    }

    /// Whether its disk may be asleep.
    pub(crate) fn is_idle(&self) -> bool {
        self.track_use();
        self.last_use.lock().1.elapsed() >= IDLE_AFTER
    }

    pub(crate) fn text(&self) -> String {
        path_text(self.drive.path())
    }

    pub(crate) fn expected(&self) -> Option<DriveId> {
        Some(DriveId(self.expected.load(Ordering::Relaxed))).filter(|id| id.0 != 0)
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.is_removed.load(Ordering::Relaxed)
    }
}

impl LocalDrives {
    pub(crate) fn new(node: Arc<DriveNode>, known: KnownDrives) -> LocalDrives {
        let mut local = LocalDrives {
            node: node.clone(),
            paths: Mutex::default(),
            known: tokio::sync::Mutex::default(),
            in_use: Mutex::default(),
            opened: Mutex::default(),
            start_reader: Mutex::default(),
            warnings: Vec::new(),
        };
        for path in &node.options.paths {
            if local.find(path).is_some() {
                let warning = format!(
                    "{} is listed twice, and is used as one drive",
                    path.display()
                );
                tracing::warn!("{warning}");
                local.warnings.push(warning);
            }
            local.find_or_add(path);
        }
        for one in known.drives.iter().filter(|one| !one.removed) {
            local.find_or_add(Path::new(&one.path));
        }
        local.follow(&known);
        *local.known.get_mut() = known;
        local
    }

    pub(crate) fn paths(&self) -> Vec<Arc<DrivePath>> {
        self.paths.lock().clone()
    }

    pub(crate) fn find(&self, path: &Path) -> Option<Arc<DrivePath>> {
        self.paths()
            .into_iter()
            .find(|known| known.drive.path() == path)
    }

    pub(crate) fn find_or_add(&self, path: &Path) -> Arc<DrivePath> {
        self.find(path).unwrap_or_else(|| {
            let disk = self
                .node
                .options
                .read_only
                .as_ref()
                .unwrap_or(&self.node.disk);
            let added = Arc::new(DrivePath {
                drive: Arc::new(Drive::new(disk.clone(), path.components().collect())),
                expected: AtomicU64::new(0),
                is_removed: AtomicBool::new(false),
                awaits_mount: AtomicBool::new(false),
                scrubbed_ms: AtomicU64::new(0),
                last_use: Mutex::new((0, clock::now())),
                orphans: Mutex::default(),
                rollback: rollback::RollbackCheck::default(),
                deferred: Mutex::default(),
                jobs: Mutex::default(),
            });
            self.paths.lock().push(added.clone());
            added
        })
    }

    fn is_listed(&self, path: &Path) -> bool {
        self.node.options.paths.iter().any(|listed| listed == path)
    }

    /// Updates the paths from the file `drives`. Forgets those that are neither listed nor in use.
    pub(crate) fn follow(&self, known: &KnownDrives) {
        let in_use = known.drives.iter().filter(|one| !one.removed);
        *self.in_use.lock() = in_use.map(|one| DriveId(one.drive)).collect();
        let mut paths = self.paths.lock();
        paths.retain(|path| {
            let record = known.drives.iter().find(|one| one.path == path.text());
            let is_removed = record.is_some_and(|one| one.removed);
            path.expected
                .store(record.map_or(0, |one| one.drive), Ordering::Relaxed);
            path.is_removed.store(is_removed, Ordering::Relaxed);
            path.scrubbed_ms
                .store(record.map_or(0, |one| one.scrubbed_ms), Ordering::Relaxed);
            self.is_listed(path.drive.path()) || (record.is_some() && !is_removed)
        });
        self.node
            .drives()
            .set_local(paths.iter().map(|path| path.drive.clone()).collect());
    }

    /// Closes all drives, for shutdown.
    pub(crate) fn close(&self) {
        if let Some(reader) = self.start_reader.lock().take() {
            reader.abort();
        }
        for path in std::mem::take(&mut *self.paths.lock()) {
            path.stop_jobs();
            path.drive.close();
        }
        self.node.drives().set_local(Vec::new());
    }

    /// For each online drive, the lowest ID among the drives with which it counts as one failure.
    pub(crate) fn failure_domains(&self) -> BTreeMap<DriveId, DriveId> {
        let online = |path: Arc<DrivePath>| Some((path.drive.online_id()?, path.drive.backing()));
        let online: BTreeMap<DriveId, Backing> =
            self.paths().into_iter().filter_map(online).collect();
        let (ids, backings): (Vec<DriveId>, Vec<Backing>) = online.into_iter().unzip();
        let mut lowest = BTreeMap::new();
        let drives = ids.into_iter().zip(Backing::failure_domains(&backings));
        drives
            .map(|(id, domain)| (id, *lowest.entry(domain).or_insert(id)))
            .collect()
    }

    /// The state of the drives as it was last seen. Does no I/O.
    pub(crate) fn report(&self) -> NodeDrives {
        let map = self.node.drives().map();
        let paths = self.paths().into_iter().filter(|path| !path.is_removed());
        let drives = paths.map(|path| {
            let (health, orphans) = (path.drive.health(), path.orphans.lock());
            let id = path.expected();
            let owner = id.and_then(|id| map.node_of(id)).filter(|node| *node != self.node.id);
            let foreign = owner.map(|node| {
                format!(
                    "it has the label of a drive of node {}; if that drive was moved here, run `minikv drive add {}` on this node",
                    node.0,
                    path.text()
                )
            });
            DriveReport {
                drive: id.map_or(0, |id| id.0),
                path: path.text(),
                offline: health.offline.or(foreign).unwrap_or_default(),
                read_only: health.read_only.unwrap_or_default(),
                capacity: health.capacity,
                free: health.free,
                errors: health.errors,
                orphan_files: orphans.values().map(|(files, _)| files).sum(),
                orphan_bytes: orphans.values().map(|(_, bytes)| bytes).sum(),
                read_bytes: health.read_bytes,
                written_bytes: health.written_bytes,
                scrubbed_ms: path.scrubbed_ms.load(Ordering::Relaxed),
                fragment_bytes: health.fragment_bytes,
            }
        });
        NodeDrives {
            drives: drives.collect(),
            filling: self.node.is_filling.load(Ordering::Relaxed),
            freeing: self.node.is_freeing.load(Ordering::Relaxed),
            data_dir_copies: 0,
            warnings: self.warnings.clone(),
        }
    }
}
