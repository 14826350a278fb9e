//! One path that is, or may become, a drive: its threads, its identity and its health.
//!
//! Always true:
//! * all I/O, including `open` and `statvfs`, runs on the drive's own threads and has a deadline;
//! * an error takes only this drive out of service, and an offline drive has no open files;
//! * a file counts as missing or corrupt only if the drive's label is readable at that moment.
//!   Otherwise an unmounted disk would look like the loss of all its files.
//!
//! Elsewhere: fragment files (`read`, `write`, `append`), when a drive is probed or attached (`minikv-drives`).

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::disk::{Backing, DirLock, Disk, Open};
use minikv_base::env::{descriptors, memory};
use minikv_base::ids::DriveId;
use minikv_proto::drive::Label;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::append::Appends;
use super::caching::RecentReads;
use super::label::{self, DriveContents};
use super::queue::IoQueue;
use super::read::OpenFiles;
use super::write::Uploads;
use super::{DriveError, FragmentName};
use crate::recent_fsyncs::RecentFsyncs;

const READ_THREADS: usize = 4;
/// Concurrent fsyncs share a commit of the file system's journal.
const WRITE_THREADS: usize = 4;
/// Long enough for a sleeping hard disk to spin up.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);
const NOT_RESPONDING: &str = "it is not responding";
/// With more suspect files than this, all files are checked instead.
const MAX_SUSPECTS: usize = 4096;
/// Small files may still fit after a quota has rejected a large one. If this much does, it was raised.
const QUOTA_RAISED_BYTES: u64 = 64 << 20;

/// What is known about a drive. Reading it does no I/O.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DriveHealth {
    /// The drive that was last attached at this path.
    pub id: Option<DriveId>,
    /// Why it cannot be read.
    pub offline: Option<String>,
    /// Why it takes no new fragments.
    pub read_only: Option<String>,
    pub capacity: u64,
    pub free: u64,
    /// See `Disk::device`.
    pub device: u64,
    pub errors: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
    /// Bytes in fragment files, as of the last listing and the changes since.
    pub fragment_bytes: u64,
}

pub(super) enum DriveReadError {
    TimedOut(DriveError),
    Failed(DriveError),
}

impl DriveReadError {
    pub(super) fn into_inner(self) -> DriveError {
        match self {
            Self::TimedOut(error) | Self::Failed(error) => error,
        }
    }
}

pub struct Drive {
    pub(super) state: Arc<DriveState>,
    reads: IoQueue,
    writes: IoQueue,
}

/// The part of a drive that its threads use.
pub(super) struct DriveState {
    pub disk: Arc<dyn Disk>,
    pub path: PathBuf,
    pub health: Mutex<DriveHealth>,
    pub files: OpenFiles,
    pub recent_reads: Mutex<RecentReads>,
    pub uploads: Uploads,
    pub appends: Appends,
    /// The fsyncs that complete a fragment or an upload.
    pub fsyncs: RecentFsyncs,
    /// The last file whose verification timed out, and how many times in a row.
    pub stalled: Mutex<Option<(FragmentName, u32)>>,
    backing: Mutex<Backing>,
    /// The bytes in fragment files and the capacity when a write last exceeded a quota.
    at_quota: Mutex<Option<(u64, u64)>>,
    lock: Mutex<Option<Box<dyn DirLock>>>,
    suspects: Mutex<Suspects>,
    changed: Notify,
}

#[derive(Default)]
struct Suspects {
    names: BTreeSet<FragmentName>,
    everything: bool,
    /// The files of which a read has failed.
    unreadable: BTreeSet<FragmentName>,
}

impl Drive {
    /// Does no I/O. The drive is offline until it is attached.
    pub fn new(disk: Arc<dyn Disk>, path: PathBuf) -> Drive {
        let health = DriveHealth {
            offline: Some("it has not been opened yet".to_owned()),
            ..DriveHealth::default()
        };
        Drive {
            state: Arc::new(DriveState {
                disk,
                path,
                health: Mutex::new(health),
                files: OpenFiles::default(),
                recent_reads: Mutex::new(RecentReads::new(memory::budget())),
                uploads: Uploads::default(),
                appends: Appends::default(),
                fsyncs: RecentFsyncs::default(),
                stalled: Mutex::default(),
                backing: Mutex::new(Backing::new(0, [])),
                at_quota: Mutex::default(),
                lock: Mutex::default(),
                suspects: Mutex::default(),
                changed: Notify::new(),
            }),
            reads: IoQueue::new("drive-read", READ_THREADS),
            writes: IoQueue::new("drive-write", WRITE_THREADS),
        }
    }

    pub fn path(&self) -> &Path {
        &self.state.path
    }

    pub fn health(&self) -> DriveHealth {
        self.state.health.lock().clone()
    }

    /// The pool and the disks that held it at the last probe.
    pub fn backing(&self) -> Backing {
        self.state.backing.lock().clone()
    }

    /// What was freed since a write exceeded a quota. The free space does not reflect every quota.
    /// `None`: no quota was exceeded, or it has changed since.
    pub fn quota_left(&self) -> Option<u64> {
        let (health, mut at_quota) = (self.health(), self.state.at_quota.lock());
        *at_quota = at_quota.filter(|(held, capacity)| {
            *capacity == health.capacity && health.fragment_bytes < held + QUOTA_RAISED_BYTES
        });
        at_quota.map(|(held, _)| held.saturating_sub(health.fragment_bytes))
    }

    /// The median fsync latency. `None`: there were too few recently.
    pub fn median_fsync(&self) -> Option<Duration> {
        self.state.fsyncs.median()
    }

    /// The drive's ID, while it is online.
    pub fn online_id(&self) -> Option<DriveId> {
        let health = self.state.health.lock();
        health.id.filter(|_| health.offline.is_none())
    }

    /// Finds out what is stored at the path, without writing to it.
    pub async fn inspect(&self) -> Result<DriveContents, DriveError> {
        let state = self.state.clone();
        let inspect = async move {
            label::inspect(&*state.disk, &state.path).map_err(|error| unreadable(&error))
        };
        self.on_read_thread(Box::pin(inspect)).await
    }

    /// Turns an empty directory into a drive. The label is durable when this returns.
    pub async fn format(&self, new: Label) -> Result<(), DriveError> {
        let state = self.state.clone();
        let format = async move {
            let (disk, path) = (&*state.disk, &state.path);
            let require_empty = || match label::inspect(disk, path)? {
                DriveContents::Empty => Ok(()),
                _ => Err(io::Error::other("it is no longer empty")),
            };
            // Also before the lock, whose file must not be left among another program's.
            require_empty()?;
            disk.create_dir_all(path)?;
            let _lock = disk.lock(&path.join(label::LOCK))?;
            require_empty()?;
            // The directory may be new. Its parent may belong to another user, and then it is not.
            match disk.sync_dir(path.parent().unwrap_or(path)).await {
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
                synced => synced?,
            }
            label::write(disk, path, &new).await
        };
        let failed = |error| DriveError::Unavailable(format!("it cannot be formatted: {error}"));
        self.on_write_thread(Box::pin(async move { format.await.map_err(failed) }))
            .await
    }

    /// Brings the drive online, and replaces its label with `current`, which has the same ID. A
    /// drive that cannot be written is still read.
    pub async fn attach(&self, current: Label) -> Result<(), DriveError> {
        let (id, state) = (DriveId(current.drive), self.state.clone());
        {
            let mut health = self.state.health.lock();
            // A replacement at the same path does not inherit the errors of the failed drive.
            if health.id.replace(id).is_some_and(|previous| previous != id) {
                health.errors = 0;
                self.state.fsyncs.clear();
            }
        }
        let was_offline = self.online_id().is_none();
        let open = async move {
            state.close_files();
            state.probe()?;
            match state.disk.lock(&state.path.join(label::LOCK)) {
                Ok(lock) => *state.lock.lock() = Some(lock),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    return Err(state.take_offline("another process is using it".to_owned()));
                }
                Err(error) => return Ok(Some(state.write_failed(&error))),
            }
            Ok(None)
        };
        if self.on_read_thread(Box::pin(open)).await?.is_none() {
            let state = self.state.clone();
            let prepare = async move {
                let prepared = async {
                    label::update(&*state.disk, &state.path, &current).await?;
                    state.uploads.reset(&state).await
                };
                prepared.await.or_else(|error| {
                    state.probe()?;
                    Err(state.write_failed(&error))
                })
            };
            let prepared = self.on_write_thread(Box::pin(prepare)).await;
            if self.state.lock.lock().is_none() {
                // It has failed again in the meantime.
                return self.require_online();
            }
            if prepared.is_ok() {
                self.state.health.lock().read_only = None;
            }
        }
        self.state.health.lock().offline = None;
        // Files may have been lost, or could not be deleted, in the meantime.
        if was_offline || self.health().read_only.is_none() {
            self.suspect_everything();
        }
        Ok(())
    }

    /// Brings the drive online without writing to it or locking it.
    pub fn attach_read_only(&self, id: DriveId) {
        let mut health = self.state.health.lock();
        (health.id, health.offline) = (Some(id), None);
        health.read_only = Some("it was opened for reading only".to_owned());
    }

    /// Takes the drive out of service, and closes its files so that it can be unmounted.
    pub fn detach(&self, why: String) {
        self.state.take_offline(why);
    }

    /// Like `detach`, without a warning.
    pub fn close(&self) {
        let why = "the node is stopping".to_owned();
        self.state.health.lock().offline = Some(why.clone());
        self.detach(why);
    }

    /// Reads the label and the free space. The drive goes offline if that fails.
    pub async fn probe(&self) -> Result<(), DriveError> {
        self.require_online()?;
        let state = self.state.clone();
        self.on_read_thread(Box::pin(async move { state.probe() }))
            .await
    }

    /// Like `probe`, but uses only what the kernel has in memory, so that a sleeping disk stays asleep.
    /// It detects a drive that was unmounted, wiped or shut down, but not a device that died silently.
    pub async fn probe_mount(&self) -> Result<(), DriveError> {
        self.measure_space().await?;
        let state = self.state.clone();
        self.on_read_thread(Box::pin(async move {
            let label = state.disk.open(&state.path.join(label::LABEL), Open::Read);
            label.map(drop).or_else(|_| state.probe())
        }))
        .await
    }

    /// Asks for a file to be compared with the rows: it may be corrupt, or no longer needed.
    pub fn suspect(&self, name: FragmentName) {
        self.state.suspect(name);
    }

    /// Asks for all files to be compared with the rows.
    pub fn suspect_everything(&self) {
        self.state.suspects.lock().everything = true;
        self.state.changed.notify_one();
    }

    /// The suspect files, and whether all files are suspect.
    pub fn take_suspects(&self) -> (BTreeSet<FragmentName>, bool) {
        let suspects = &mut *self.state.suspects.lock();
        (
            std::mem::take(&mut suspects.names),
            std::mem::take(&mut suspects.everything),
        )
    }

    /// Whether a read of this file has failed since the last call.
    pub fn take_failed_read(&self, name: &FragmentName) -> bool {
        self.state.suspects.lock().unreadable.remove(name)
    }

    /// Resolves when a file has become suspect. Supports one waiting task.
    pub async fn has_suspects(&self) {
        self.state.changed.notified().await;
    }

    pub fn set_fragment_bytes(&self, bytes: u64) {
        self.state.health.lock().fragment_bytes = bytes;
    }

    pub(super) fn require_online(&self) -> Result<(), DriveError> {
        match &self.state.health.lock().offline {
            Some(why) => Err(DriveError::Unavailable(why.clone())),
            None => Ok(()),
        }
    }

    pub(super) async fn on_read_thread<T: Send + 'static>(
        &self,
        work: BoxFuture<'static, Result<T, DriveError>>,
    ) -> Result<T, DriveError> {
        self.read_with_deadline(work)
            .await
            .map_err(DriveReadError::into_inner)
    }

    /// Like `on_read_thread`, but distinguishes a timeout from other errors.
    pub(super) async fn read_with_deadline<T: Send + 'static>(
        &self,
        work: BoxFuture<'static, Result<T, DriveError>>,
    ) -> Result<T, DriveReadError> {
        match self.reads.run(READ_TIMEOUT, work).await {
            Some(finished) => finished.map_err(DriveReadError::Failed),
            None if descriptors::are_exhausted() => Err(DriveReadError::Failed(no_descriptor())),
            None => {
                self.reads.take_overdue(READ_TIMEOUT);
                Err(DriveReadError::TimedOut(self.read_timed_out()))
            }
        }
    }

    /// Takes the drive offline if a read hangs whose caller no longer waits for it, usually because it
    /// has read other fragments instead. Does no I/O.
    pub fn enforce_deadline(&self) {
        if !descriptors::are_exhausted() && self.reads.take_overdue(READ_TIMEOUT) {
            self.read_timed_out();
        }
    }

    /// Whether a write is still running after its deadline. Does no I/O.
    pub fn has_hanging_write(&self) -> bool {
        self.writes.is_busy_for(WRITE_TIMEOUT) && !descriptors::are_exhausted()
    }

    fn read_timed_out(&self) -> DriveError {
        self.state.health.lock().errors += 1;
        self.state.take_offline(NOT_RESPONDING.to_owned())
    }

    pub(super) fn on_write_thread<T: Send + 'static>(
        &self,
        work: BoxFuture<'static, Result<T, DriveError>>,
    ) -> impl Future<Output = Result<T, DriveError>> + use<T> {
        let (writes, state) = (self.writes.clone(), self.state.clone());
        async move {
            let finished = writes.run(WRITE_TIMEOUT, work).await;
            if finished.is_none() && descriptors::are_exhausted() {
                return Err(no_descriptor());
            }
            finished.unwrap_or_else(|| Err(state.write_failed(&ErrorKind::TimedOut.into())))
        }
    }
}

fn no_descriptor() -> DriveError {
    DriveError::Unavailable("the server has too many open files".to_owned())
}

fn unreadable(error: &io::Error) -> DriveError {
    DriveError::Unavailable(format!("it cannot be read: {error}"))
}

impl DriveState {
    /// Like `require_label`, and also looks up what holds the path, which reads several files of sysfs.
    pub(super) fn probe(&self) -> Result<(), DriveError> {
        self.require_label()?;
        let failed = |error| self.probe_failed(unreadable(&error).to_string());
        let device = self.disk.device(&self.path).map_err(failed)?;
        *self.backing.lock() = self.disk.backing(&self.path).map_err(failed)?;
        self.health.lock().device = device;
        Ok(())
    }

    /// Checks that the path still holds this drive, and measures its free space.
    pub(super) fn require_label(&self) -> Result<(), DriveError> {
        let (disk, path) = (&*self.disk, &self.path);
        let probed = label::inspect(disk, path).and_then(|contents| {
            if let Ok(file) = disk.open(&path.join(label::LABEL), Open::Read) {
                // The page cache can outlive the device.
                file.read_uncached_at(&mut [0], 0)?;
            }
            Ok((contents, disk.space(path)?))
        });
        let mut health = self.health.lock();
        let why = match probed {
            Ok((DriveContents::Labeled(found), space))
                if Some(DriveId(found.drive)) == health.id =>
            {
                (health.capacity, health.free) = (space.capacity, space.free);
                return Ok(());
            }
            Ok((DriveContents::Labeled(_), _)) => "it now holds a different drive".to_owned(),
            Ok((DriveContents::Unusable(what), _)) => what,
            Ok((DriveContents::Empty, _)) => "the directory is empty".to_owned(),
            Err(error) => unreadable(&error).to_string(),
        };
        drop(health);
        Err(self.probe_failed(why))
    }

    fn probe_failed(&self, why: String) -> DriveError {
        self.health.lock().errors += 1;
        self.take_offline(why)
    }

    fn take_offline(&self, why: String) -> DriveError {
        if self.health.lock().offline.replace(why.clone()).is_none() {
            tracing::warn!(path = %self.path.display(), why, "a drive went offline");
        }
        self.close_files();
        DriveError::Unavailable(why)
    }

    /// Any open file would keep the disk from being unmounted.
    fn close_files(&self) {
        self.files.clear();
        self.uploads.close();
        self.appends.close();
        let lock = self.lock.lock().take();
        drop(lock);
    }

    /// Classifies a file that could not be read or verified.
    pub(super) fn read_failed(&self, name: FragmentName, what: impl Display) -> DriveError {
        self.files.close(&name);
        if let Err(offline) = self.probe() {
            return offline;
        }
        DriveError::Damaged(format!("{}: {what}", name.path(&self.path).display()))
    }

    pub(super) fn write_failed(&self, error: &io::Error) -> DriveError {
        let mut health = self.health.lock();
        let why = if error.kind() == ErrorKind::QuotaExceeded {
            health.free = 0;
            *self.at_quota.lock() = Some((health.fragment_bytes, health.capacity));
            "it is full; raise its disk quota, or add a drive".to_owned()
        } else if crate::mirrored_file::is_full(error) {
            health.free = 0;
            "it is full; free space on its file system, or add a drive".to_owned()
        } else {
            health.errors += 1;
            format!("it cannot be written: {error}")
        };
        if health.read_only.replace(why.clone()).is_none() {
            tracing::warn!(path = %self.path.display(), why, "a drive takes no new fragments");
        }
        DriveError::Unavailable(why)
    }

    pub(super) fn suspect_unreadable(&self, name: FragmentName) {
        let mut suspects = self.suspects.lock();
        if suspects.unreadable.len() >= MAX_SUSPECTS {
            suspects.unreadable.pop_first();
        }
        suspects.unreadable.insert(name);
        drop(suspects);
        self.suspect(name);
    }

    pub(super) fn suspect(&self, name: FragmentName) {
        let mut suspects = self.suspects.lock();
        if suspects.names.len() < MAX_SUSPECTS {
            suspects.names.insert(name);
        } else {
            suspects.everything = true;
        }
        self.changed.notify_one();
    }
}
