//! Drives with the timing of hard disks or NVMe drives, for benchmarks in simulated time.
//!
//! Each disk serves one request at a time, in order, without a cache or read-ahead. A request costs a
//! seek unless it continues the previous one. An NVMe drive's "seek" is the overhead of a request, and
//! it serves other requests between the pieces of a long write.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::disk::{DirEntry, DirLock, Disk, File, Open, Space};
use minikv_sim::SimMounts;

pub const BYTES_PER_SECOND: u64 = 150_000_000;
/// For a read that waits before its offset and length are known. It is corrected afterwards.
const ASSUMED_READ: u64 = 1 << 20;

#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub bytes_per_second: u64,
    seek: Duration,
    fsync: Duration,
    /// A longer write is split into requests of this length.
    max_write: u64,
}

impl Timing {
    pub const HARD_DISK: Timing = Timing {
        bytes_per_second: BYTES_PER_SECOND,
        seek: Duration::from_millis(8),
        fsync: Duration::from_millis(8),
        max_write: u64::MAX,
    };
    pub const NVME: Timing = Timing {
        bytes_per_second: 2_000_000_000,
        seek: Duration::from_micros(20),
        fsync: Duration::from_micros(100),
        max_write: 256 << 10,
    };

    fn transfer(&self, len: u64) -> Duration {
        Duration::from_nanos(len * 1_000_000_000 / self.bytes_per_second)
    }

    fn assumed_read(&self) -> Duration {
        self.seek + self.transfer(ASSUMED_READ)
    }
}

#[derive(Default)]
struct HeadState {
    busy_until: Option<Instant>,
    /// Where the last request ended.
    at: Option<(PathBuf, u64)>,
}

#[derive(Clone)]
struct Head {
    state: Arc<Mutex<HeadState>>,
    timing: Timing,
}

impl Head {
    fn new(timing: Timing) -> Head {
        let state = Arc::default();
        Head { state, timing }
    }

    fn with<T>(&self, change: impl FnOnce(&mut HeadState) -> T) -> T {
        change(&mut self.state.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Moves the head over these bytes, and returns the time that takes.
    fn pass(&self, path: &Path, at: u64, len: u64) -> Duration {
        let before = self.with(|head| head.at.replace((path.to_owned(), at + len)));
        let is_next = before.is_some_and(|before| before == (path.to_owned(), at));
        self.timing.transfer(len) + self.timing.seek * u32::from(!is_next)
    }

    async fn occupy(&self, time: Duration) {
        let done = self.with(|head| {
            let start = head
                .busy_until
                .map_or(clock::now(), |at| at.max(clock::now()));
            *head.busy_until.insert(start + time)
        });
        clock::sleep_until(done).await;
    }

    async fn flush(&self) {
        self.with(|head| head.at = None);
        self.occupy(self.timing.fsync).await;
    }
}

/// A machine whose mounted disks are hard disks, or have another timing. Its root disk keeps its own timing.
pub struct HardDisks {
    machine: SimMounts,
    heads: BTreeMap<PathBuf, Head>,
}

impl HardDisks {
    pub fn new(machine: SimMounts) -> HardDisks {
        HardDisks::with_timing(machine, Timing::HARD_DISK)
    }

    pub fn with_timing(machine: SimMounts, timing: Timing) -> HardDisks {
        let mounts = machine.mounts().into_iter();
        let heads = mounts.map(|(path, _)| (path, Head::new(timing))).collect();
        HardDisks { machine, heads }
    }

    /// Treats this directory as one disk with a timing of its own. It need not be a mount point.
    pub fn set_timing(&mut self, dir: impl Into<PathBuf>, timing: Timing) {
        self.heads.insert(dir.into(), Head::new(timing));
    }

    fn head(&self, path: &Path) -> Option<&Head> {
        path.ancestors().find_map(|mount| self.heads.get(mount))
    }
}

impl Disk for HardDisks {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        let file = self.machine.open(path, how)?;
        let Some(head) = self.head(path).cloned() else {
            return Ok(file);
        };
        let path = path.to_owned();
        Ok(Arc::new(HardFile {
            file,
            path,
            head,
            has_waited: AtomicBool::new(false),
        }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.machine.create_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.machine.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.machine.remove(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        self.machine.list(dir)
    }

    fn device(&self, dir: &Path) -> io::Result<u64> {
        self.machine.device(dir)
    }

    fn sync_dir<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            if let Some(head) = self.head(dir) {
                head.flush().await;
            }
            self.machine.sync_dir(dir).await
        })
    }

    fn space(&self, dir: &Path) -> io::Result<Space> {
        self.machine.space(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.machine.lock(path)
    }
}

struct HardFile {
    file: Arc<dyn File>,
    path: PathBuf,
    head: Head,
    /// The next read has already taken its exact time.
    has_waited: AtomicBool,
}

impl File for HardFile {
    fn readable(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.head.occupy(self.head.timing.assumed_read()))
    }

    fn readable_at(&self, at: u64, len: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.head.occupy(self.head.pass(&self.path, at, len)).await;
            self.has_waited.store(true, Ordering::Relaxed);
        })
    }

    fn read_at(&self, buf: &mut [u8], at: u64) -> io::Result<usize> {
        let has_waited = self.has_waited.swap(false, Ordering::Relaxed);
        // Labels and manifests are read without a wait, as from the page cache.
        if !has_waited && self.path.iter().any(|name| name == "fragments") {
            let time = self.head.pass(&self.path, at, buf.len() as u64);
            let assumed = self.head.timing.assumed_read();
            self.head
                .with(|head| head.busy_until = head.busy_until.map(|at| at + time - assumed));
        }
        self.file.read_at(buf, at)
    }

    fn try_read_at(&self, _: &mut [u8], _: u64) -> Option<io::Result<usize>> {
        None
    }

    fn write_at<'a>(&'a self, parts: &'a [Bytes], at: u64) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let end = at + parts.iter().map(|part| part.len() as u64).sum::<u64>();
            let (head, mut next) = (&self.head, at);
            while next < end {
                let len = head.timing.max_write.min(end - next);
                head.occupy(head.pass(&self.path, next, len)).await;
                next += len;
            }
            self.file.write_at(parts, at).await
        })
    }

    fn sync_data(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            self.head.flush().await;
            self.file.sync_data().await
        })
    }

    fn allocate(&self, len: u64) -> io::Result<()> {
        self.file.allocate(len)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
}
