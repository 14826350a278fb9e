//! A file that uses Linux's own calls: direct I/O, nonblocking reads, preallocation and hole
//! detection. It falls back to `portable` where the file system rejects one.

use std::fs;
use std::io::{self, IoSliceMut};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rustix::fs::{AtFlags, FallocateFlags, IFlags, SeekFrom, StatxFlags};
use rustix::io::{Errno, ReadWriteFlags};

use super::direct::{self, Appended, DirectWriter};
use super::portable::PortableFile;
use crate::env::disk::File;

pub(super) struct LinuxFile {
    portable: PortableFile,
    /// Whether the file system supports nonblocking reads. True until it rejects one.
    nowait: AtomicBool,
    /// Set by `expect_appends`, if the file system supports direct writes.
    direct: Mutex<Option<DirectWriter>>,
}

pub(super) fn disable_copy_on_write(dir: &Path) -> io::Result<()> {
    let dir = fs::File::open(dir)?;
    if rustix::fs::fstatfs(&dir)?.f_type as u64 & 0xFFFF_FFFF != super::btrfs::MAGIC {
        return Ok(());
    }
    let flags = rustix::fs::ioctl_getflags(&dir)?;
    if !flags.contains(IFlags::NOCOW) {
        // btrfs rejects this flag in combination with the compression flag.
        rustix::fs::ioctl_setflags(&dir, (flags - IFlags::COMPRESSED) | IFlags::NOCOW)?;
    }
    Ok(())
}

impl LinuxFile {
    pub(super) fn new(file: fs::File) -> LinuxFile {
        LinuxFile {
            portable: PortableFile::new(file),
            nowait: AtomicBool::new(true),
            direct: Mutex::new(None),
        }
    }

    /// Bypasses the page cache after `expect_appends`, if the file system allows it.
    fn write(&self, parts: &[Bytes], at: u64) -> io::Result<()> {
        let mut direct = self.direct.lock();
        if let Some(file) = direct.as_mut() {
            match file.append(&self.portable.file, parts, at)? {
                Appended::Done => return Ok(()),
                Appended::Unsupported => *direct = None,
            }
        }
        drop(direct);
        self.portable.write_all_at(parts, at)
    }
}

impl File for LinuxFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        self.portable.read_at(buf, at)
    }

    fn try_read_at(&self, buf: &mut [u8], at: u64) -> Option<io::Result<usize>> {
        if !self.nowait.load(Ordering::Relaxed) {
            return None;
        }
        let mut done = 0;
        while done < buf.len() {
            let mut slices = [IoSliceMut::new(&mut buf[done..])];
            match rustix::io::preadv2(
                &self.portable.file,
                &mut slices,
                at + done as u64,
                ReadWriteFlags::NOWAIT,
            ) {
                // Linux 5.9 and 5.10 may return 0 before the end of the file: see BUGS in readv(2).
                Ok(0) if at + done as u64 >= self.len().ok()? => break,
                Ok(0) => return None,
                Ok(read) => done += read,
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => return None,
                // A seccomp filter that does not know the call returns EPERM.
                Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::PERM) => {
                    self.nowait.store(false, Ordering::Relaxed);
                    return None;
                }
                Err(error) => return Some(Err(error.into())),
            }
        }
        Some(Ok(done))
    }

    fn read_uncached_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        match direct::read(&self.portable.file, buf, at)? {
            Some(read) => Ok(read),
            None => self.read_at(buf, at),
        }
    }

    fn write_at<'a>(&'a self, parts: &'a [Bytes], at: u64) -> BoxFuture<'a, io::Result<()>> {
        async move { self.write(parts, at) }.boxed()
    }

    fn sync_data<'a>(&'a self) -> BoxFuture<'a, io::Result<()>> {
        async move { Ok(rustix::fs::fdatasync(&self.portable.file)?) }.boxed()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        if len == 0 {
            return Ok(());
        }
        loop {
            return match rustix::fs::fallocate(&self.portable.file, FallocateFlags::empty(), 0, len)
            {
                Err(Errno::INTR) => continue,
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => self.portable.allocate(len),
                done => Ok(done?),
            };
        }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.portable.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.portable.len()
    }

    fn expect_random_reads(&self) {
        // Only a hint: the file system may ignore it.
        let _ = rustix::fs::fadvise(&self.portable.file, 0, None, rustix::fs::Advice::Random);
    }

    fn expect_appends(&self) {
        *self.direct.lock() = DirectWriter::open(&self.portable.file);
    }

    fn end_appends(&self) {
        *self.direct.lock() = None;
    }

    fn is_deleted(&self) -> bool {
        // Not fstat: querying the timestamps makes recent kernels update them on the next write.
        let stat = rustix::fs::statx(
            &self.portable.file,
            c"",
            AtFlags::EMPTY_PATH,
            StatxFlags::NLINK,
        );
        stat.is_ok_and(|stat| stat.stx_mask & StatxFlags::NLINK.bits() != 0 && stat.stx_nlink == 0)
    }

    fn next_data(&self, at: u64) -> io::Result<Option<u64>> {
        // This moves the descriptor's position, which no other call here uses.
        match rustix::fs::seek(&self.portable.file, SeekFrom::Data(at)) {
            Ok(found) => Ok(Some(found)),
            Err(Errno::NXIO) => Ok(None),
            Err(Errno::INVAL | Errno::OPNOTSUPP) => Ok((at < self.len()?).then_some(at)),
            Err(error) => Err(error.into()),
        }
    }
}
