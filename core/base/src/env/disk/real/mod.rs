//! The real file system.
//!
//! Writes, fsyncs and allocation block the calling thread inside `poll`, so they belong on env threads.
//!
//! Always true:
//! * a write returns `Ok` only when every byte has been written, however many system calls that
//!   takes;
//! * `sync_data` calls fdatasync once. After an error the kernel marks the pages as clean, and a
//!   second call would succeed without writing them;
//! * descriptors are closed on exec, so that no child process inherits the lock;
//! * only the owner can read a new file, because the rows of group 0 contain root credentials,
//!   master keys and the key of the cluster's CA.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the one place that touches real files"
)]

mod direct;

use std::ffi::OsString;
use std::fs;
use std::io::{self, IoSlice, IoSliceMut};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rustix::fs::{
    AtFlags, FallocateFlags, FlockOperation, IFlags, Mode, OFlags, SeekFrom, StatxFlags,
};
use rustix::io::{Errno, ReadWriteFlags};

use self::direct::{Appended, DirectWriter};
use super::{DirEntry, DirLock, Disk, File, Open, Space};

/// The maximum number of buffers that Linux accepts in one vectored write.
const IOV_MAX: usize = 1024;

#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

struct RealFile {
    file: fs::File,
    /// Whether the file system supports nonblocking reads. True until it rejects one.
    nowait: AtomicBool,
    /// Set by `expect_appends`, if the file system supports direct writes.
    direct: Mutex<Option<DirectWriter>>,
}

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
        let file = options.open(path)?;
        // Linux opens a directory for reading, but no read would succeed.
        if file.metadata()?.is_dir() {
            return Err(Errno::ISDIR.into());
        }
        Ok(Arc::new(RealFile::new(file)))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn create_with_mode(&self, path: &Path, mode: u32) -> io::Result<Arc<dyn File>> {
        let mut options = fs::OpenOptions::new();
        options.read(true).write(true).create_new(true).mode(mode);
        Ok(Arc::new(RealFile::new(options.open(path)?)))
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
            Err(error) if error.kind() == io::ErrorKind::IsADirectory => fs::remove_dir(path),
            done => done,
        }
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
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
        let names = fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name()));
        let mut names = names.collect::<io::Result<Vec<OsString>>>()?;
        names.sort();
        Ok(names)
    }

    fn device(&self, dir: &Path) -> io::Result<u64> {
        Ok(fs::metadata(dir)?.dev())
    }

    fn sync_dir<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        async move {
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
            let dir = rustix::fs::open(dir, flags, Mode::empty())?;
            Ok(rustix::fs::fsync(dir)?)
        }
        .boxed()
    }

    fn space(&self, dir: &Path) -> io::Result<Space> {
        let stat = rustix::fs::statvfs(dir)?;
        // Not `f_bfree`, which includes space reserved for root.
        Ok(Space {
            capacity: stat.f_blocks * stat.f_frsize,
            free: stat.f_bavail * stat.f_frsize,
        })
    }

    fn disable_copy_on_write(&self, dir: &Path) -> io::Result<()> {
        const BTRFS: u64 = 0x9123_683E;
        let dir = fs::File::open(dir)?;
        if rustix::fs::fstatfs(&dir)?.f_type as u64 & 0xFFFF_FFFF != BTRFS {
            return Ok(());
        }
        let flags = rustix::fs::ioctl_getflags(&dir)?;
        if !flags.contains(IFlags::NOCOW) {
            // btrfs rejects this flag in combination with the compression flag.
            rustix::fs::ioctl_setflags(&dir, (flags - IFlags::COMPRESSED) | IFlags::NOCOW)?;
        }
        Ok(())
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

impl RealFile {
    fn new(file: fs::File) -> RealFile {
        RealFile {
            file,
            nowait: AtomicBool::new(true),
            direct: Mutex::new(None),
        }
    }

    /// Bypasses the page cache after `expect_appends`, if the file system allows it.
    fn write(&self, parts: &[Bytes], at: u64) -> io::Result<()> {
        let mut direct = self.direct.lock();
        if let Some(file) = direct.as_mut() {
            match file.append(&self.file, parts, at)? {
                Appended::Done => return Ok(()),
                Appended::Unsupported => *direct = None,
            }
        }
        drop(direct);
        self.write_all_at(parts, at)
    }

    fn write_all_at(&self, parts: &[Bytes], mut at: u64) -> io::Result<()> {
        let mut slices: Vec<IoSlice<'_>> = parts
            .iter()
            .filter(|part| !part.is_empty())
            .map(|part| IoSlice::new(part))
            .collect();
        let mut rest = slices.as_mut_slice();
        while !rest.is_empty() {
            let count = rest.len().min(IOV_MAX);
            match rustix::io::pwritev(&self.file, &rest[..count], at) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => {
                    at += written as u64;
                    IoSlice::advance_slices(&mut rest, written);
                }
                Err(Errno::INTR) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Allocates space by writing zeros, as glibc does if the file system cannot preallocate.
    fn write_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        let zeros = vec![0; 1 << 20];
        let mut at = from;
        while at < to {
            let len = (to - at).min(zeros.len() as u64);
            self.file.write_all_at(&zeros[..len as usize], at)?;
            at += len;
        }
        Ok(())
    }
}

impl File for RealFile {
    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buf.len() {
            match self.file.read_at(&mut buf[done..], at + done as u64) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn try_read_at(&self, buf: &mut [u8], at: u64) -> Option<io::Result<usize>> {
        if !self.nowait.load(Ordering::Relaxed) {
            return None;
        }
        let mut done = 0;
        while done < buf.len() {
            let mut slices = [IoSliceMut::new(&mut buf[done..])];
            // A short read means either the end of the file or the end of the cached pages. Only
            // another call can tell which.
            match rustix::io::preadv2(
                &self.file,
                &mut slices,
                at + done as u64,
                ReadWriteFlags::NOWAIT,
            ) {
                Ok(0) => break,
                Ok(read) => done += read,
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => return None,
                Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => {
                    self.nowait.store(false, Ordering::Relaxed);
                    return None;
                }
                Err(error) => return Some(Err(error.into())),
            }
        }
        Some(Ok(done))
    }

    fn read_uncached_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        match direct::read(&self.file, buf, at)? {
            Some(read) => Ok(read),
            None => self.read_at(buf, at),
        }
    }

    fn write_at<'a>(&'a self, parts: &'a [Bytes], at: u64) -> BoxFuture<'a, io::Result<()>> {
        async move { self.write(parts, at) }.boxed()
    }

    fn sync_data<'a>(&'a self) -> BoxFuture<'a, io::Result<()>> {
        async move { Ok(rustix::fs::fdatasync(&self.file)?) }.boxed()
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        if len == 0 {
            return Ok(());
        }
        loop {
            return match rustix::fs::fallocate(&self.file, FallocateFlags::empty(), 0, len) {
                Err(Errno::INTR) => continue,
                Err(Errno::OPNOTSUPP | Errno::NOSYS) => self.write_zeros(self.len()?, len),
                done => Ok(done?),
            };
        }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn expect_random_reads(&self) {
        // Only a hint: the file system may ignore it.
        let _ = rustix::fs::fadvise(&self.file, 0, None, rustix::fs::Advice::Random);
    }

    fn expect_appends(&self) {
        *self.direct.lock() = DirectWriter::open(&self.file);
    }

    fn end_appends(&self) {
        *self.direct.lock() = None;
    }

    fn is_deleted(&self) -> bool {
        // Not fstat: querying the timestamps makes recent kernels update them on the next write.
        let stat = rustix::fs::statx(&self.file, c"", AtFlags::EMPTY_PATH, StatxFlags::NLINK);
        stat.is_ok_and(|stat| stat.stx_mask & StatxFlags::NLINK.bits() != 0 && stat.stx_nlink == 0)
    }

    fn next_data(&self, at: u64) -> io::Result<Option<u64>> {
        // This moves the descriptor's position, which no other call here uses.
        match rustix::fs::seek(&self.file, SeekFrom::Data(at)) {
            Ok(found) => Ok(Some(found)),
            Err(Errno::NXIO) => Ok(None),
            Err(Errno::INVAL | Errno::OPNOTSUPP) => Ok((at < self.len()?).then_some(at)),
            Err(error) => Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use futures::executor::block_on;

    use super::*;

    fn new_file(dir: &tempfile::TempDir, name: &str) -> Arc<dyn File> {
        RealDisk
            .open(&dir.path().join(name), Open::CreateNew)
            .unwrap()
    }

    /// A batch has far more parts than one system call accepts, some of them empty.
    #[test]
    fn write_of_many_parts_reads_back_intact() {
        let dir = tempfile::tempdir().unwrap();
        let file = new_file(&dir, "f");
        let parts: Vec<Bytes> = (0..3000_usize)
            .map(|n| Bytes::from(vec![n as u8; n % 7]))
            .collect();
        let whole: Vec<u8> = parts.iter().flatten().copied().collect();
        block_on(file.write_at(&parts, 5)).unwrap();
        block_on(file.sync_data()).unwrap();
        assert_eq!(file.len().unwrap(), 5 + whole.len() as u64);

        let mut back = vec![1; whole.len() + 100];
        assert_eq!(
            file.read_at(&mut back, 5).unwrap(),
            whole.len(),
            "only the end of the file makes a read short"
        );
        assert_eq!(back[..whole.len()], whole);
        // The data just written is cached. A file system without RWF_NOWAIT returns `None`, which
        // is also fine.
        let mut cached = vec![1; whole.len() + 100];
        if let Some(read) = file.try_read_at(&mut cached, 5) {
            assert_eq!(read.unwrap(), whole.len());
            assert_eq!(cached[..whole.len()], whole);
        }
        assert_eq!(file.read_at(&mut back, 1 << 40).unwrap(), 0);
    }

    /// Direct writes cover whole blocks. The file must contain the given bytes wherever a write
    /// starts.
    #[test]
    fn appends_of_any_length_read_back_intact() {
        let dir = tempfile::tempdir().unwrap();
        let file = new_file(&dir, "f");
        file.allocate(16 << 20).unwrap();
        block_on(file.write_at(&[Bytes::from(vec![9; 5000])], 0)).unwrap();
        block_on(file.sync_data()).unwrap();
        file.expect_appends();
        let mut whole = vec![9; 5000];
        let lengths = [
            1,
            64,
            4031,
            4096,
            3,
            100_000,
            3 << 20,
            4096 - 64,
            2 << 20,
            1,
        ];
        for (n, len) in lengths.into_iter().enumerate() {
            let piece: Vec<u8> = (0..len).map(|at| (at % 251 + n) as u8).collect();
            let parts: Vec<Bytes> = piece.chunks(70_001).map(|c| c.to_vec().into()).collect();
            block_on(file.write_at(&parts, whole.len() as u64)).unwrap();
            whole.extend_from_slice(&piece);
            let mut back = vec![1; whole.len() + 4096];
            assert_eq!(file.read_at(&mut back, 0).unwrap(), back.len());
            assert!(
                back[..whole.len()] == whole[..],
                "append {n} of {len} bytes"
            );
            assert!(back[whole.len()..].iter().all(|byte| *byte == 0));
        }
        block_on(file.sync_data()).unwrap();
        assert_eq!(
            file.len().unwrap(),
            16 << 20,
            "appends never lengthen a file"
        );
        // A direct write cannot extend the file, so this one goes through the page cache.
        let rest = vec![7; (16 << 20) - whole.len()];
        block_on(file.write_at(&[rest.clone().into()], whole.len() as u64)).unwrap();
        block_on(file.write_at(&[Bytes::from_static(b"longer")], 16 << 20)).unwrap();
        let mut back = vec![0; 6];
        assert_eq!(file.read_at(&mut back, 16 << 20).unwrap(), 6);
        assert_eq!(&back, b"longer");
    }

    #[test]
    fn uncached_reads_return_any_range() {
        let dir = tempfile::tempdir().unwrap();
        let file = new_file(&dir, "f");
        let bytes: Vec<u8> = (0..20_001).map(|at| (at % 251) as u8).collect();
        block_on(file.write_at(&[bytes.clone().into()], 0)).unwrap();
        for (at, len) in [(0, 4096), (1, 1), (4095, 4098), (19_000, 5000), (30_000, 9)] {
            let mut back = vec![0; len];
            let read = file.read_uncached_at(&mut back, at as u64).unwrap();
            let expected = bytes.get(at..bytes.len().min(at + len)).unwrap_or_default();
            assert_eq!(&back[..read], expected, "{len} bytes at {at}");
        }
    }

    #[test]
    fn open_file_detects_its_deletion() {
        let dir = tempfile::tempdir().unwrap();
        let file = new_file(&dir, "f");
        assert!(!file.is_deleted());
        RealDisk.remove(&dir.path().join("f")).unwrap();
        assert!(file.is_deleted());
    }

    #[test]
    fn allocation_reads_as_zeros_and_never_shortens_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = new_file(&dir, "f");
        block_on(file.write_at(&[Bytes::from_static(b"abc")], 0)).unwrap();
        file.allocate(1 << 20).unwrap();
        assert_eq!(file.len().unwrap(), 1 << 20);
        file.allocate(10).unwrap();
        assert_eq!(file.len().unwrap(), 1 << 20);
        let mut back = [9; 6];
        assert_eq!(file.read_at(&mut back, 0).unwrap(), 6);
        assert_eq!(&back, b"abc\0\0\0");
        file.set_len(2).unwrap();
        assert_eq!(file.read_at(&mut back, 0).unwrap(), 2);
    }

    /// If the file system cannot preallocate, zeros are written instead.
    #[test]
    fn allocating_by_writing_zeros_keeps_existing_data() {
        let dir = tempfile::tempdir().unwrap();
        let file = fs::File::create_new(dir.path().join("f")).unwrap();
        let file = RealFile::new(file);
        block_on(file.write_at(&[Bytes::from_static(b"abc")], 0)).unwrap();
        file.write_zeros(3, (2 << 20) + 7).unwrap();
        assert_eq!(file.len().unwrap(), (2 << 20) + 7);
        assert_eq!(fs::read(dir.path().join("f")).unwrap()[..4], *b"abc\0");
    }

    /// Recovery searches past a torn tail, through space that was only preallocated.
    #[test]
    fn next_data_is_found_past_preallocated_space() {
        let dir = tempfile::tempdir().unwrap();
        let file = new_file(&dir, "f");
        file.allocate(64 << 20).unwrap();
        block_on(file.write_at(&[Bytes::from_static(b"abc")], 40 << 20)).unwrap();
        let found = file.next_data(0).unwrap().unwrap();
        assert!(found <= 40 << 20, "never past data: {found}");
        assert!(file.next_data(64 << 20).unwrap().is_none());
        block_on(file.sync_data()).unwrap();
        assert!(file.next_data(0).unwrap().unwrap() <= 40 << 20);
        assert!(
            file.next_data((40 << 20) + 1).unwrap().is_some(),
            "within the same page"
        );
    }

    /// Users who can list the data directory must not be able to read root credentials and master
    /// keys.
    #[test]
    fn only_its_owner_can_read_a_new_file() {
        let dir = tempfile::tempdir().unwrap();
        new_file(&dir, "f");
        let mode = fs::metadata(dir.path().join("f")).unwrap().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn names_are_created_renamed_listed_and_removed() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("a/b");
        RealDisk.create_dir_all(&deep).unwrap();
        RealDisk.create_dir_all(&deep).unwrap();
        for name in ["z", "m"] {
            let file = RealDisk.open(&deep.join(name), Open::CreateNew).unwrap();
            block_on(file.write_at(&[Bytes::from(name)], 0)).unwrap();
        }
        RealDisk.create_dir_all(&deep.join("d")).unwrap();
        assert_eq!(
            RealDisk
                .open(&deep.join("z"), Open::CreateNew)
                .err()
                .unwrap()
                .kind(),
            io::ErrorKind::AlreadyExists
        );
        assert_eq!(
            RealDisk
                .open(&deep.join("none"), Open::Read)
                .err()
                .unwrap()
                .kind(),
            io::ErrorKind::NotFound
        );
        assert!(
            RealDisk.open(&deep, Open::Read).is_err(),
            "a directory is not a file"
        );

        let replaced = RealDisk.open(&deep.join("m"), Open::Read).unwrap();
        RealDisk.rename(&deep.join("z"), &deep.join("m")).unwrap();
        block_on(RealDisk.sync_dir(&deep)).unwrap();
        let names: Vec<_> = RealDisk.list(&deep).unwrap();
        assert_eq!(
            names,
            [
                DirEntry {
                    path: deep.join("d"),
                    len: 0,
                    is_dir: true
                },
                DirEntry {
                    path: deep.join("m"),
                    len: 1,
                    is_dir: false
                }
            ]
        );
        let mut byte = [0];
        replaced.read_at(&mut byte, 0).unwrap();
        assert_eq!(&byte, b"m", "an open handle keeps reading what it opened");
        RealDisk.remove(&deep.join("m")).unwrap();
        RealDisk.remove(&deep.join("d")).unwrap();
        assert!(RealDisk.list(&deep).unwrap().is_empty());
    }

    /// Two servers on one directory would destroy it.
    #[test]
    fn second_lock_attempt_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let held = RealDisk.lock(&path).unwrap();
        assert_eq!(
            RealDisk.lock(&path).err().unwrap().kind(),
            io::ErrorKind::WouldBlock
        );
        drop(held);
        RealDisk.lock(&path).unwrap();
    }

    /// A failed start removes its lock file while other processes are trying to acquire it.
    #[test]
    fn lock_has_one_holder_even_if_holders_remove_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let held = AtomicBool::new(false);
        let had: usize = std::thread::scope(|scope| {
            let holders: Vec<_> = (0..4)
                .map(|_| {
                    scope.spawn(|| {
                        let mut had = 0;
                        for _ in 0..20_000 {
                            let Ok(lock) = RealDisk.lock(&path) else {
                                continue;
                            };
                            assert!(!held.swap(true, Ordering::SeqCst), "two holders");
                            had += 1;
                            held.store(false, Ordering::SeqCst);
                            RealDisk.remove(&path).unwrap();
                            drop(lock);
                        }
                        had
                    })
                })
                .collect();
            holders.into_iter().map(|one| one.join().unwrap()).sum()
        });
        assert!(had > 1000, "{had}");
    }

    #[test]
    fn space_is_what_the_file_system_reports() {
        let dir = tempfile::tempdir().unwrap();
        let space = RealDisk.space(dir.path()).unwrap();
        assert!(
            space.free <= space.capacity && space.capacity > 0,
            "{space:?}"
        );
    }

    /// A bug in a reader must not be able to change sealed segments.
    #[test]
    fn file_opened_for_reading_rejects_writes() {
        let dir = tempfile::tempdir().unwrap();
        drop(new_file(&dir, "f"));
        let file = RealDisk.open(&dir.path().join("f"), Open::Read).unwrap();
        assert!(block_on(file.write_at(&[Bytes::from_static(b"x")], 0)).is_err());
    }
}
