//! The file system: positioned reads and writes, fsync of files and directories.
//!
//! Writes and fsyncs are futures, so that a simulated disk can delay them or let them hang. On the real disk they
//! block inside `poll`: call them on an env thread (`task::spawn_thread`) or inside `task::blocking`, never from a
//! socket's task. Reads are plain calls, because most of them find their bytes in the page cache. `try_read_at` never
//! blocks.
//!
//! Always true:
//! * written bytes are durable only after `sync_data` returned `Ok`;
//! * a created, renamed or removed name is durable only after `sync_dir` of its directory returned `Ok`;
//! * a changed length is durable after the next `sync_data`;
//! * after a failed `sync_data` nothing is known of any byte written since the last successful one. Never retry it.

mod memory;
mod real;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

pub use memory::MemoryDisk;
pub use real::RealDisk;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Open {
    /// Must exist; reads only.
    Read,
    /// Must exist; reads and writes.
    ReadWrite,
    /// Must not exist; reads and writes.
    CreateNew,
}

/// Size of a file system, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    pub capacity: u64,
    /// For an unprivileged process.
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

/// The lock of [`Disk::lock`], until it is dropped.
pub trait DirLock: Send + Sync {}

/// The file system of one node.
pub trait Disk: Send + Sync + 'static {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>>;
    /// No error if the directory exists.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Replaces an existing file.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file or an empty directory. Open handles stay readable.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Sorted by name.
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>>;
    /// Makes the names in a directory durable.
    fn sync_dir<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<()>>;
    fn space(&self, dir: &Path) -> io::Result<Space>;
    /// Asks that files created in `dir` from now on are written in place, so that space from `File::allocate` stays writable on a full
    /// disk. It matters only on a copy-on-write file system, and does nothing where that cannot be turned off.
    fn disable_copy_on_write(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }
    /// Locks a file for this process, and creates it if it is absent. `WouldBlock`: another process has the lock.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>>;
}

/// An open file. All offsets and lengths in bytes.
#[allow(
    clippy::len_without_is_empty,
    reason = "a file is not a collection, and asking for its length can fail"
)]
pub trait File: Send + Sync + 'static {
    /// Reads up to `buf.len()` bytes; fewer only at the end of the file. May block on the device.
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize>;
    /// As `read_at`, but returns `None` instead of waiting for the device.
    fn try_read_at(&self, buf: &mut [u8], at: u64) -> Option<io::Result<usize>>;
    /// As `read_at`, but from the device where the file system allows it. The page cache neither hides damage on the device nor
    /// fills with bytes that are read only once.
    fn read_uncached_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.read_at(buf, at)
    }
    /// Writes all parts one after the other, from `at` on, with vectored writes.
    fn write_at<'a>(&'a self, parts: &'a [Bytes], at: u64) -> BoxFuture<'a, io::Result<()>>;
    /// fdatasync.
    fn sync_data<'a>(&'a self) -> BoxFuture<'a, io::Result<()>>;
    /// Reserves room up to `len` and makes the file at least that long (posix_fallocate). The new bytes read as zeros.
    fn allocate(&self, len: u64) -> io::Result<()>;
    fn set_len(&self, len: u64) -> io::Result<()>;
    fn len(&self) -> io::Result<u64>;
    /// A hint that read-ahead is useless.
    fn expect_random_reads(&self) {}
    /// A hint: from now on writes follow each other without gaps, and their bytes are seldom read soon, so they can
    /// bypass the page cache. It also gives a permission: after a write, the bytes from its end to the end of that
    /// block of 4 KiB may be zeros, whatever they were.
    fn expect_appends(&self) {}
    /// No more appends follow: releases the buffer and the descriptor that `expect_appends` took.
    fn end_appends(&self) {}
    /// Whether the file is known to have no name any more, so that its contents are lost when it is closed.
    fn is_deleted(&self) -> bool {
        false
    }
    /// The first byte at or after `at` that may have been written. `None`: no such byte follows. With it, recovery
    /// skips the unused rest of a segment. If the file system does not know, every byte counts as written.
    fn next_data(&self, at: u64) -> io::Result<Option<u64>> {
        Ok((at < self.len()?).then_some(at))
    }
}
