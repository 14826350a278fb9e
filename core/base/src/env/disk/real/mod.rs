//! The real file system.
//!
//! Writes, fsyncs and allocation block the calling thread inside `poll`, so they belong on env threads.
//!
//! Always true:
//! * a write returns `Ok` only when every byte has been written, however many system calls that
//!   takes;
//! * `sync_data` is not retried after an I/O error, because the kernel marks the pages as clean,
//!   and a second call would succeed without writing them;
//! * descriptors are closed on exec, so that no child process inherits the lock;
//! * only the owner can read a new file, because the rows of group 0 contain root credentials,
//!   master keys and the key of the cluster's CA.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the one place that touches real files"
)]

#[cfg(target_os = "linux")]
mod btrfs;
#[cfg(target_os = "linux")]
mod direct;
#[cfg(target_os = "linux")]
mod linux;
mod portable;
#[cfg(test)]
mod tests;
#[cfg(target_os = "linux")]
mod topology;

use std::ffi::OsString;
use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use rustix::fs::{FlockOperation, Mode, OFlags};
use rustix::io::Errno;

use super::{DirEntry, DirLock, Disk, File, Open, Space};
use crate::env::descriptors::open_when_free;

/// The feature `portable-disk` selects the fallback on Linux too, to test it there.
fn wrap(file: fs::File) -> Arc<dyn File> {
    #[cfg(target_os = "linux")]
    if !cfg!(feature = "portable-disk") {
        return Arc::new(linux::LinuxFile::new(file));
    }
    Arc::new(portable::PortableFile::new(file))
}

#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

struct RealLock {
    /// The lock is released when the last copy of this descriptor is closed.
    _file: fs::File,
}

impl DirLock for RealLock {}

impl Disk for RealDisk {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        let mut options = fs::OpenOptions::new();
        options.read(true);
        match how {
            Open::Read => {}
            Open::ReadWrite => {
                options.write(true);
            }
            Open::CreateNew => return self.create_with_mode(path, 0o600),
        }
        let file = open_when_free(|| options.open(path))?;
        // A directory can be opened for reading, but no read would succeed.
        if file.metadata()?.is_dir() {
            return Err(Errno::ISDIR.into());
        }
        Ok(wrap(file))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn create_with_mode(&self, path: &Path, mode: u32) -> io::Result<Arc<dyn File>> {
        let mut options = fs::OpenOptions::new();
        options.read(true).write(true).create_new(true).mode(mode);
        Ok(wrap(open_when_free(|| options.open(path))?))
    }

    fn create_dir_with_mode(&self, path: &Path, mode: u32) -> io::Result<()> {
        fs::DirBuilder::new()
            .recursive(true)
            .mode(mode)
            .create(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        match fs::remove_file(path) {
            // Linux reports EISDIR for a directory, and macOS EPERM.
            Err(_) if fs::symlink_metadata(path).is_ok_and(|found| found.is_dir()) => {
                fs::remove_dir(path)
            }
            done => done,
        }
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in open_when_free(|| fs::read_dir(dir))? {
            let entry = entry?;
            if super::is_system_entry(&entry.file_name()) {
                continue;
            }
            let metadata = match entry.metadata() {
                // The entry was removed after it was listed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                metadata => metadata?,
            };
            let is_dir = metadata.is_dir();
            entries.push(DirEntry {
                path: entry.path(),
                len: if is_dir { 0 } else { metadata.len() },
                is_dir,
            });
        }
        entries.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(entries)
    }

    fn names(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        let names = open_when_free(|| fs::read_dir(dir))?.map(|entry| Ok(entry?.file_name()));
        let mut names = names.collect::<io::Result<Vec<OsString>>>()?;
        names.retain(|name| !super::is_system_entry(name));
        names.sort();
        Ok(names)
    }

    fn device(&self, dir: &Path) -> io::Result<u64> {
        Ok(fs::metadata(dir)?.dev())
    }

    #[cfg(target_os = "linux")]
    fn backing(&self, dir: &Path) -> io::Result<super::Backing> {
        let (device, subvolume) = (self.device(dir)?, btrfs::subvolume(dir));
        Ok(topology::backing(
            &topology::read_text,
            device,
            subvolume.as_ref(),
        ))
    }

    fn sync_dir<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        async move {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
            let dir = open_when_free(|| Ok(rustix::fs::open(dir, flags, Mode::empty())?))?;
            fs::File::from(dir).sync_all()
        }
        .boxed()
    }

    fn space(&self, dir: &Path) -> io::Result<Space> {
        let stat = rustix::fs::statvfs(dir)?;
        // Not `f_bfree`, which includes space reserved for root.
        let space = Space {
            capacity: stat.f_blocks * stat.f_frsize,
            free: stat.f_bavail * stat.f_frsize,
        };
        #[cfg(target_os = "linux")]
        if let Some(subvolume) = btrfs::subvolume(dir) {
            return Ok(topology::within_quota(
                &topology::read_text,
                &subvolume,
                space,
            ));
        }
        Ok(space)
    }

    #[cfg(target_os = "linux")]
    fn disable_copy_on_write(&self, dir: &Path) -> io::Result<()> {
        linux::disable_copy_on_write(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        let mut tries = 0;
        loop {
            let file = fs::OpenOptions::new()
                .read(true)
                .write(true)
                .create(true)
                .truncate(false)
                .open(path)?;
            rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive)?;
            // The previous holder may have removed the lock file after this process opened it. The
            // next process would then create a new file, and a lock on the old one would not
            // exclude that process.
            let id = |file: &fs::Metadata| (file.dev(), file.ino());
            tries += 1;
            match fs::metadata(path) {
                // Some network file systems report a different inode number each time. There,
                // further retries would not help.
                Ok(named) if id(&named) == id(&file.metadata()?) || tries == 100 => {
                    return Ok(Box::new(RealLock { _file: file }));
                }
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
    }
}
