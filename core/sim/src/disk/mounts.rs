//! The file system of a machine with several disks: a root [`SimDisk`], and further ones mounted at paths.
//!
//! ```text
//!   let machine = SimMounts::new(SimDisk::new(1));
//!   machine.mount("/mnt/d1", SimDisk::new(2))?;        "/mnt/d1/a" is "/a" on that disk
//!   machine.set_health("/mnt/d1", MountHealth::Hanging)?;
//!   let disk = machine.unmount("/mnt/d1")?;
//!   machine.mount("/mnt/other", disk)?;
//! ```
//! Always true:
//! * a path belongs to the innermost mount that contains it, and otherwise to the root disk;
//! * a file stays with the mount on which it was opened, and fails with EIO once that is unmounted;
//! * only futures can hang or be slow: writes, syncs and `File::readable`;
//! * no random number is drawn here.
//!
//! Elsewhere: faults of single operations, capacity and damage, which are set on each `SimDisk`.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use minikv_base::env::disk::{DirEntry, DirLock, Disk, File, Open, Space};
use minikv_base::env::{Env, clock, sim};
use parking_lot::Mutex;
use rustix::io::Errno;
use tokio::sync::Notify;

use super::ops::SimFile;
use super::{PowerCut, SimDisk};

/// How a mounted disk behaves.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum MountHealth {
    #[default]
    Healthy,
    /// Every operation fails with EIO.
    Failing,
    /// Changes fail with EROFS.
    ReadOnly,
    /// Writes, syncs and `File::readable` wait until the health changes, and `try_read_at` returns `None`.
    Hanging,
    /// Writes, syncs and `File::readable` take this much longer, and `try_read_at` returns `None`.
    Slow(Duration),
}

/// The disks of one machine. Clones are the same machine.
#[derive(Clone)]
pub struct SimMounts {
    shared: Arc<Shared>,
}

struct Shared {
    root: Arc<Mount>,
    table: Mutex<Table>,
    /// The machine before each change, if recorded.
    recorded: Mutex<Option<Vec<SimMounts>>>,
}

#[derive(Default)]
struct Table {
    mounts: BTreeMap<PathBuf, Arc<Mount>>,
    last_device: u64,
}

struct Mount {
    disk: SimDisk,
    device: u64,
    health: Mutex<MountHealth>,
    changed: Notify,
}

impl fmt::Debug for SimMounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let root = (PathBuf::from("/"), self.root());
        f.debug_map()
            .entries([root])
            .entries(self.mounts())
            .finish()
    }
}

/// Mounting, and faults.
impl SimMounts {
    pub fn new(root: SimDisk) -> SimMounts {
        SimMounts {
            shared: Arc::new(Shared {
                root: Mount::new(root, 0),
                table: Mutex::default(),
                recorded: Mutex::default(),
            }),
        }
    }

    /// The environment of a node that has these disks and no peers.
    pub fn env(&self) -> Env {
        Env::alone(Arc::new(self.clone()))
    }

    pub fn root(&self) -> SimDisk {
        self.shared.root.disk.clone()
    }

    /// Every mount point with its disk, sorted by path.
    pub fn mounts(&self) -> Vec<(PathBuf, SimDisk)> {
        let table = self.shared.table.lock();
        let mounts = table.mounts.iter();
        mounts
            .map(|(at, mount)| (at.clone(), mount.disk.clone()))
            .collect()
    }

    /// The disk that is mounted at `at`. Its paths are relative to the mount point.
    pub fn disk(&self, at: impl AsRef<Path>) -> io::Result<SimDisk> {
        Ok(self.mount_at(at.as_ref())?.disk.clone())
    }

    /// Mounts a healthy disk, and creates the mount point if needed. Fails with EBUSY if `at` is in use.
    pub fn mount(&self, at: impl AsRef<Path>, disk: SimDisk) -> io::Result<()> {
        let at = at.as_ref();
        if self.mount_at(at).is_ok() {
            return Err(Errno::BUSY.into());
        }
        let (parent, within) = self.resolve(at);
        parent.disk.plant_dir(within)?;
        let mut table = self.shared.table.lock();
        table.last_device += 1;
        let mount = Mount::new(disk, table.last_device);
        table.mounts.insert(at.to_owned(), mount);
        Ok(())
    }

    /// Detaches a disk and leaves its mount point behind. Unsynced changes stay pending on the returned disk: to model
    /// a pulled cable, mount its `after_power_cut` later.
    pub fn unmount(&self, at: impl AsRef<Path>) -> io::Result<SimDisk> {
        let mount = self.shared.table.lock().mounts.remove(at.as_ref());
        let mount = mount.ok_or(Errno::INVAL)?;
        mount.set_health(MountHealth::Failing);
        Ok(mount.disk.clone())
    }

    /// Operations that hang continue under the new health.
    pub fn set_health(&self, at: impl AsRef<Path>, health: MountHealth) -> io::Result<()> {
        self.mount_at(at.as_ref())?.set_health(health);
        Ok(())
    }

    pub fn heal(&self, at: impl AsRef<Path>) -> io::Result<()> {
        self.set_health(at, MountHealth::Healthy)
    }

    /// Durably removes everything in `dir`, like `rm -r DIR/*`. Open files keep working, and report `is_deleted`.
    pub fn wipe(&self, dir: impl AsRef<Path>) -> io::Result<()> {
        let (mount, dir) = self.resolve(dir.as_ref());
        wipe(&mount.disk, &dir)
    }

    fn mount_at(&self, at: &Path) -> io::Result<Arc<Mount>> {
        let mount = self.shared.table.lock().mounts.get(at).cloned();
        mount.ok_or_else(|| Errno::INVAL.into())
    }

    /// The mount that holds `path`, and the path on its disk.
    fn resolve(&self, path: &Path) -> (Arc<Mount>, PathBuf) {
        let table = self.shared.table.lock();
        // An inner mount point sorts after the one that contains it.
        for (at, mount) in table.mounts.iter().rev() {
            if let Ok(within) = path.strip_prefix(at) {
                let within = Path::new("/").components().chain(within.components());
                return (mount.clone(), within.collect());
            }
        }
        (self.shared.root.clone(), path.to_owned())
    }
}

fn wipe(disk: &SimDisk, dir: &Path) -> io::Result<()> {
    for entry in disk.list(dir)? {
        if entry.is_dir {
            wipe(disk, &entry.path)?;
        }
        disk.shared.inner.lock().state.remove(&entry.path)?;
    }
    let state = &mut disk.shared.inner.lock().state;
    let (number, mark) = (state.cached.resolve_dir(dir)?, state.mark());
    state.sync_names(number, mark);
    Ok(())
}

/// Crashes. The machine that follows a crash has the same mounts, all of them healthy.
impl SimMounts {
    /// Calls `SimDisk::crash` on every disk.
    pub fn crash(&self) {
        self.shared.root.disk.crash();
        for (_, disk) in self.mounts() {
            disk.crash();
        }
    }

    /// The machine after a process kill: everything written is readable but not yet durable.
    pub fn after_kill(&self) -> SimMounts {
        self.map_disks(|_, disk| disk.after_kill())
    }

    /// The machine after a power cut. `choose` gets each mount point (`/` for the root) and its disk.
    pub fn after_power_cut(
        &self,
        mut choose: impl FnMut(&Path, &SimDisk) -> PowerCut,
    ) -> SimMounts {
        self.map_disks(|at, disk| disk.after_power_cut(&choose(at, disk)))
    }

    /// From now on, keeps `after_kill` from before each change to any disk.
    pub fn record_states(&self) {
        *self.shared.recorded.lock() = Some(Vec::new());
    }

    /// Stops recording, and returns the recorded states, oldest first.
    pub fn take_states(&self) -> Vec<SimMounts> {
        self.shared.recorded.lock().take().unwrap_or_default()
    }

    fn record(&self) {
        if let Some(recorded) = &mut *self.shared.recorded.lock() {
            recorded.push(self.after_kill());
        }
    }

    fn map_disks(&self, mut map: impl FnMut(&Path, &SimDisk) -> SimDisk) -> SimMounts {
        let after = SimMounts::new(map(Path::new("/"), &self.shared.root.disk));
        let mut table = Table::default();
        for (at, disk) in self.mounts() {
            table.last_device += 1;
            let mount = Mount::new(map(&at, &disk), table.last_device);
            table.mounts.insert(at, mount);
        }
        *after.shared.table.lock() = table;
        after
    }

    fn for_reading(&self, path: &Path) -> io::Result<(Arc<Mount>, PathBuf)> {
        let (mount, path) = self.resolve(path);
        mount.check_readable()?;
        Ok((mount, path))
    }

    fn for_writing(&self, path: &Path) -> io::Result<(Arc<Mount>, PathBuf)> {
        let (mount, path) = self.resolve(path);
        mount.check_writable()?;
        self.record();
        Ok((mount, path))
    }
}

impl Mount {
    fn new(disk: SimDisk, device: u64) -> Arc<Mount> {
        Arc::new(Mount {
            disk,
            device,
            health: Mutex::default(),
            changed: Notify::new(),
        })
    }

    fn health(&self) -> MountHealth {
        *self.health.lock()
    }

    fn set_health(&self, health: MountHealth) {
        *self.health.lock() = health;
        self.changed.notify_waiters();
    }

    fn check_readable(&self) -> io::Result<()> {
        if self.health() == MountHealth::Failing {
            return Err(Errno::IO.into());
        }
        Ok(())
    }

    fn check_writable(&self) -> io::Result<()> {
        if self.health() == MountHealth::ReadOnly {
            return Err(Errno::ROFS.into());
        }
        self.check_readable()
    }

    /// Waits while the disk hangs, and for the delay of a slow one.
    async fn respond(&self) {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            match self.health() {
                MountHealth::Hanging => changed.await,
                MountHealth::Slow(delay) if sim::active() => return clock::sleep(delay).await,
                _ => return,
            }
        }
    }
}

impl Disk for SimMounts {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        let (mount, path) = match how {
            Open::Read => self.for_reading(path)?,
            Open::ReadWrite | Open::CreateNew => self.for_writing(path)?,
        };
        let file = mount.disk.open_file(&path, how)?;
        let machine = self.clone();
        Ok(Arc::new(MountedFile {
            machine,
            mount,
            file,
        }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let (mount, within) = self.for_reading(path)?;
        // An existing directory is no error on a read-only disk.
        if mount.disk.list(&within).is_err() {
            self.for_writing(path)?;
        }
        mount.disk.create_dir_all(&within)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let (mount, from) = self.for_writing(from)?;
        let (target, to) = self.resolve(to);
        if mount.device != target.device {
            return Err(Errno::XDEV.into());
        }
        mount.disk.rename(&from, &to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        if self.mount_at(path).is_ok() {
            return Err(Errno::BUSY.into());
        }
        let (mount, path) = self.for_writing(path)?;
        mount.disk.remove(&path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let (mount, within) = self.for_reading(dir)?;
        let mut entries = mount.disk.list(&within)?;
        for entry in &mut entries {
            entry.path = dir.join(entry.path.file_name().unwrap_or_default());
        }
        Ok(entries)
    }

    fn device(&self, dir: &Path) -> io::Result<u64> {
        let (mount, dir) = self.for_reading(dir)?;
        mount.disk.shared.inner.lock().state.cached.resolve(&dir)?;
        Ok(mount.device)
    }

    fn sync_dir<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        async move {
            let (mount, dir) = self.resolve(dir);
            mount.respond().await;
            mount.check_writable()?;
            self.record();
            mount.disk.sync_dir(&dir).await
        }
        .boxed()
    }

    fn space(&self, dir: &Path) -> io::Result<Space> {
        let (mount, dir) = self.for_reading(dir)?;
        mount.disk.space(&dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        let (mount, path) = self.for_writing(path)?;
        mount.disk.lock(&path)
    }
}

struct MountedFile {
    machine: SimMounts,
    mount: Arc<Mount>,
    file: SimFile,
}

impl MountedFile {
    fn for_reading(&self) -> io::Result<&SimFile> {
        self.mount.check_readable()?;
        Ok(&self.file)
    }

    fn for_writing(&self) -> io::Result<&SimFile> {
        self.mount.check_writable()?;
        self.machine.record();
        Ok(&self.file)
    }
}

impl File for MountedFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.for_reading()?.read_at(buf, at)
    }

    fn try_read_at(&self, buf: &mut [u8], at: u64) -> Option<io::Result<usize>> {
        match self.mount.health() {
            MountHealth::Failing => Some(Err(Errno::IO.into())),
            MountHealth::Hanging | MountHealth::Slow(_) => None,
            MountHealth::Healthy | MountHealth::ReadOnly => self.file.try_read_at(buf, at),
        }
    }

    fn readable(&self) -> BoxFuture<'_, ()> {
        self.mount.respond().boxed()
    }

    fn write_at<'a>(&'a self, parts: &'a [Bytes], at: u64) -> BoxFuture<'a, io::Result<()>> {
        async move {
            self.mount.respond().await;
            self.for_writing()?.write_at(parts, at).await
        }
        .boxed()
    }

    fn sync_data<'a>(&'a self) -> BoxFuture<'a, io::Result<()>> {
        async move {
            self.mount.respond().await;
            self.for_writing()?.sync_data().await
        }
        .boxed()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.for_writing()?.allocate(len)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.for_writing()?.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.for_reading()?.len()
    }

    fn expect_appends(&self) {
        self.file.expect_appends();
    }

    /// The root disk behaves like a plain `SimDisk`, which never reports this.
    fn is_deleted(&self) -> bool {
        self.mount.device != 0 && self.file.is_unlinked()
    }

    fn next_data(&self, at: u64) -> io::Result<Option<u64>> {
        self.for_reading()?.next_data(at)
    }
}
