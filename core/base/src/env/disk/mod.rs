//! The file system: positioned reads and writes, fsync of files and directories.
//!
//! Writes and fsyncs are futures, so that a simulated disk can delay them or let them hang. On the
//! real disk they block inside `poll`: call them on an env thread (`task::spawn_thread`) or inside
//! `task::blocking`, never from a socket's task. Reads are synchronous, because most are served
//! from the page cache. `try_read_at` never blocks, and `read_in_task` blocks only its own task.
//!
//! Always true:
//! * written bytes are durable only after `sync_data` has returned `Ok`;
//! * creating, renaming or removing a file is durable only after `sync_dir` on its directory has
//!   returned `Ok`;
//! * a length change is durable after the next `sync_data`;
//! * after a failed `sync_data`, the state of every byte written since the last successful one is
//!   unknown. Never retry it.

mod backing;
mod memory;
mod path;
mod real;
mod slow_reads;
mod system_entries;

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use backing::Backing;
use bytes::Bytes;
use futures::future::BoxFuture;
pub use memory::MemoryDisk;
pub use path::DiskPath;
pub use real::RealDisk;
pub use slow_reads::read_in_task;
pub use system_entries::{is_system_entry, remove_all, remove_or_set_aside};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Open {
    /// Must exist; reads only.
    Read,
    /// Must exist; reads and writes.
    ReadWrite,
    /// Must not exist; reads and writes.
    CreateNew,
}

/// Size of a file system, or of a quota within it, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    pub capacity: u64,
    /// The space available to an unprivileged process.
    pub free: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirEntry {
    /// The full path.
    pub path: PathBuf,
    /// 0 for directories.
    pub len: u64,
    pub is_dir: bool,
}

/// Holds the lock from [`Disk::lock`] until it is dropped.
pub trait DirLock: Send + Sync {}

/// The file system of one node.
pub trait Disk: Send + Sync + 'static {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>>;
    /// No error if the directory exists.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Like `Open::CreateNew`, but with these permissions instead of 0600, if the disk has permissions.
    fn create_with_mode(&self, path: &Path, _mode: u32) -> io::Result<Arc<dyn File>> {
        self.open(path, Open::CreateNew)
    }
    /// Like `create_dir_all`, but with these permissions, if the disk has permissions.
    fn create_dir_with_mode(&self, path: &Path, _mode: u32) -> io::Result<()> {
        self.create_dir_all(path)
    }
    /// Replaces an existing file.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file or an empty directory. Open handles stay readable.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Sorted by name. Omits what file systems and desktops leave behind, such as `lost+found`.
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>>;
    /// The names in a directory, sorted. Faster than `list` on a cold disk, because it reads no
    /// inodes.
    fn names(&self, dir: &Path) -> io::Result<Vec<OsString>> {
        let entries = self.list(dir)?.into_iter();
        let names = entries.filter_map(|entry| entry.path.file_name().map(ToOwned::to_owned));
        Ok(names.collect())
    }
    /// Identifies the file system that holds `dir`, until the machine restarts.
    fn device(&self, _dir: &Path) -> io::Result<u64> {
        Ok(0)
    }
    /// The pool and the disks that hold `dir`. Does not wake a sleeping disk.
    fn backing(&self, dir: &Path) -> io::Result<Backing> {
        Ok(Backing::new(self.device(dir)?, []))
    }
    /// Makes a directory's entries durable.
    fn sync_dir<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<()>>;
    fn space(&self, dir: &Path) -> io::Result<Space>;
    /// Requests that files created in `dir` from now on be written in place, so that space from
    /// `File::allocate` stays writable on a full disk. This matters only on a copy-on-write file
    /// system, and does nothing if copy-on-write cannot be disabled.
    fn disable_copy_on_write(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }
    /// Locks a file for this process, creating it if needed. Fails with `WouldBlock` if another
    /// process holds the lock.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>>;
    /// The real paths of the current copies of `path`, or `None` if it is not mirrored. A mirrored
    /// path exists only on this disk, and its copies must not be written directly.
    fn mirror_copies(&self, _path: &Path) -> Option<Vec<PathBuf>> {
        None
    }
    /// Whether the files exist only in this process.
    fn is_in_memory(&self) -> bool {
        false
    }
}

/// An open file. All offsets and lengths in bytes.
#[allow(
    clippy::len_without_is_empty,
    reason = "a file is not a collection, and asking for its length can fail"
)]
pub trait File: Send + Sync + 'static {
    /// Reads up to `buf.len()` bytes; fewer only at the end of the file. May block on the device.
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize>;
    /// Like `read_at`, but instead of waiting for the device it returns `None` or fewer bytes, even
    /// 0. A short result therefore does not mean that the file ends there.
    fn try_read_at(&self, buf: &mut [u8], at: u64) -> Option<io::Result<usize>>;
    /// Like `read_at`, but bypasses the page cache if the file system allows it. The cache then
    /// neither hides damage on the device nor fills up with data that is read only once.
    fn read_uncached_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.read_at(buf, at)
    }
    /// Whether `read_intact` has copies to read.
    fn is_mirrored(&self) -> bool {
        false
    }
    /// Reads a range from every copy of a mirrored file, bypassing the page cache, and returns the
    /// first that `is_intact` accepts. Later reads return these bytes too, and the other copies are
    /// repaired. Returns `None` if no copy is accepted, or if the file is not mirrored.
    fn read_intact(
        &self,
        _at: u64,
        _len: usize,
        _is_intact: &dyn Fn(&[u8]) -> bool,
    ) -> Option<Bytes> {
        None
    }
    /// Resolves when the device serves reads. A real device blocks inside the read instead, so this
    /// only lets a simulated one be slow or hang.
    fn readable(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }
    /// Like `readable`, directly before a read of these bytes, whose time may depend on them.
    fn readable_at(&self, _at: u64, _len: u64) -> BoxFuture<'_, ()> {
        self.readable()
    }
    /// Writes all parts consecutively, starting at `at`, with vectored writes.
    fn write_at<'a>(&'a self, parts: &'a [Bytes], at: u64) -> BoxFuture<'a, io::Result<()>>;
    /// fdatasync.
    fn sync_data<'a>(&'a self) -> BoxFuture<'a, io::Result<()>>;
    /// Allocates space up to `len` and makes the file at least that long (posix_fallocate). The new
    /// bytes read as zeros.
    fn allocate(&self, len: u64) -> io::Result<()>;
    fn set_len(&self, len: u64) -> io::Result<()>;
    fn len(&self) -> io::Result<u64>;
    /// A hint that read-ahead is useless.
    fn expect_random_reads(&self) {}
    /// A hint that writes are contiguous from now on and rarely read soon, so they can bypass the
    /// page cache. It also permits a write to zero the bytes from its end to the end of that 4 KiB
    /// block.
    fn expect_appends(&self) {}
    /// Signals that no more appends follow, and releases the descriptor that `expect_appends`
    /// acquired.
    fn end_appends(&self) {}
    /// Whether the file is known to be unlinked, so that its contents are lost when it is closed.
    fn is_deleted(&self) -> bool {
        false
    }
    /// The first byte at or after `at` that may have been written, if any. Recovery uses it to skip
    /// the unused tail of a segment. If the file system cannot tell, every byte counts as written.
    fn next_data(&self, at: u64) -> io::Result<Option<u64>> {
        Ok((at < self.len()?).then_some(at))
    }
}
