//! A simulated disk in memory, with crashes and faults.
//!
//! Every mutating operation has a number, so that a test can crash at operation 17 or fail it with
//! EIO. Between two operations the disk can be copied as a crash would leave it:
//!
//! ```text
//!   let disk = SimDisk::new(seed);
//!   ... work on disk.env() ...
//!   for cut in disk.power_cuts() {
//!       let after = disk.after_power_cut(&cut);
//!       ... recover on after.env(), and check the contents ...
//!   }
//! ```
//! `record_states(true)` keeps the state before each operation, so one run of a workload yields all
//! its crash states: `state_before(n)` for a process kill, and from there `after_power_cut`.
//!
//! Only delays need a running simulation.
//!
//! Always true:
//! * after the crash point an operation changes nothing and returns an error, or never returns if
//!   `hang_after_crash` is set;
//! * copies are independent: a write to one does not change another;
//! * the same seed and the same calls give the same results.
//!
//! Elsewhere: the operations themselves (`ops`), their effect (`state`), durability (`sync`), what
//! a crash keeps (`crash`), the kinds of faults (`fault`).

mod crash;
mod digest;
mod directories;
mod fault;
mod mounts;
#[cfg(test)]
mod mounts_tests;
mod ops;
mod pages;
#[cfg(test)]
mod same_as_real;
mod state;
mod sync;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
pub use crash::{Fate, PowerCut, Unsynced};
use fault::FaultPlan;
pub use fault::{Fault, Latency, Op, OpKind};
use minikv_base::env::Env;
use minikv_base::env::task::race;
pub use mounts::{MountHealth, SimMounts};
use parking_lot::Mutex;
use rand::SeedableRng;
use rand::rngs::SmallRng;
use rustix::io::Errno;
use state::State;
use tokio::sync::Notify;

/// The default capacity, which is more than any test writes.
const CAPACITY: u64 = 1 << 40;

/// A simulated disk. Clones are the same disk.
#[derive(Clone)]
pub struct SimDisk {
    shared: Arc<Shared>,
}

struct Shared {
    inner: Mutex<Inner>,
    hook: Mutex<Option<Hook>>,
    /// Notified when the disk crashes or hanging operations are released.
    changed: Notify,
}

/// Called before each numbered operation.
type Hook = Box<dyn FnMut(&SimDisk, &Op) + Send>;

struct Inner {
    seed: u64,
    rng: SmallRng,
    state: State,
    plan: FaultPlan,
    count: u64,
    count_reads: bool,
    history: Vec<Op>,
    /// The state before each operation, if recorded.
    recorded: Option<BTreeMap<u64, State>>,
    /// The operation at which to crash and, for a write, the number of pages written first.
    crash_at: Option<(u64, usize)>,
    crashed: bool,
    hang_after_crash: bool,
    cold: bool,
    /// The number of calls of `try_read_at` since `set_short_reads` was turned on.
    short_reads: Option<u64>,
    /// The number of times that hanging operations were released.
    releases: u64,
}

/// The simulated machine has crashed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the simulated disk crashed")]
pub struct Crashed;

impl From<Crashed> for io::Error {
    fn from(crashed: Crashed) -> io::Error {
        io::Error::other(crashed)
    }
}

impl fmt::Debug for SimDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let inner = self.shared.inner.lock();
        let mut shown = f.debug_struct("SimDisk");
        shown
            .field("seed", &inner.seed)
            .field("ops", &inner.count)
            .field("crashed", &inner.crashed);
        shown
            .field("unsynced", &inner.state.pending.len())
            .finish_non_exhaustive()
    }
}

/// Setting up.
impl SimDisk {
    /// An empty disk. The seed decides random delays and faults.
    pub fn new(seed: u64) -> SimDisk {
        SimDisk::from_state(seed, State::new(CAPACITY))
    }

    fn from_state(seed: u64, state: State) -> SimDisk {
        let inner = Inner {
            seed,
            rng: SmallRng::seed_from_u64(seed),
            state,
            plan: FaultPlan::default(),
            count: 0,
            count_reads: false,
            history: Vec::new(),
            recorded: None,
            crash_at: None,
            crashed: false,
            hang_after_crash: false,
            cold: false,
            short_reads: None,
            releases: 0,
        };
        SimDisk {
            shared: Arc::new(Shared {
                inner: Mutex::new(inner),
                hook: Mutex::new(None),
                changed: Notify::new(),
            }),
        }
    }

    /// The environment of a node that has this disk and no peers.
    pub fn env(&self) -> Env {
        Env::alone(Arc::new(self.clone()))
    }

    /// Sets the disk's capacity, in bytes.
    pub fn set_capacity(&self, capacity: u64) {
        self.shared.inner.lock().state.capacity = capacity;
    }

    /// Sets the duration of writes and syncs in a simulation; 0 by default. A long simulation needs
    /// some latency, because the executor treats 100,000 polls without time passing as an infinite
    /// loop.
    pub fn set_latency(&self, latency: Latency) {
        self.shared.inner.lock().plan.latency = latency;
    }

    /// Limits writes to this many bytes per second on each file, in addition to their latency. The
    /// default, 0, means no limit.
    pub fn set_write_rate(&self, bytes_per_second: u32) {
        self.shared.inner.lock().plan.bytes_per_second = bytes_per_second;
    }

    /// Sets whether reads are numbered too.
    pub fn count_reads(&self, count: bool) {
        self.shared.inner.lock().count_reads = count;
    }

    /// Sets whether `try_read_at` sees an empty page cache, in which case it always returns `None`.
    pub fn set_cold(&self, cold: bool) {
        self.shared.inner.lock().cold = cold;
    }

    /// Sets whether `try_read_at` stops early, as readv(2) allows with `RWF_NOWAIT`. It then returns in turn: 0,
    /// one byte, the rest of a page, all but one byte, `None`, and everything. This uses no randomness.
    pub fn set_short_reads(&self, are_short: bool) {
        self.shared.inner.lock().short_reads = are_short.then_some(0);
    }

    /// Creates a durable directory and its parents, as an operator would before the start. It does not count as an
    /// operation.
    pub fn plant_dir(&self, path: impl AsRef<Path>) -> io::Result<()> {
        let mut inner = self.shared.inner.lock();
        inner.plant_dir(path.as_ref())
    }

    /// Creates a durable file with these bytes, and its directories. It does not count as an operation.
    pub fn plant(&self, path: impl AsRef<Path>, bytes: &[u8]) -> io::Result<()> {
        let path = path.as_ref();
        let mut inner = self.shared.inner.lock();
        if let Some(parent) = path.parent() {
            inner.plant_dir(parent)?;
        }
        let state = &mut inner.state;
        let file = state.create(path)?;
        state.write(file, &[Bytes::copy_from_slice(bytes)], 0, usize::MAX)?;
        let (dir, _) = state.cached.resolve_parent(path)?;
        let mark = state.mark();
        state.sync(file, mark);
        state.sync_names(dir, mark);
        Ok(())
    }
}

/// Faults and crashes.
impl SimDisk {
    /// Calls `hook` before each numbered operation. It may copy the disk, plan a fault or crash it. Operations of the
    /// hook itself do not call it.
    pub fn on_op(&self, hook: impl FnMut(&SimDisk, &Op) + Send + 'static) {
        *self.shared.hook.lock() = Some(Box::new(hook));
    }

    /// Number of operations so far, which is also the number of the next one.
    pub fn op_count(&self) -> u64 {
        self.shared.inner.lock().count
    }

    pub fn history(&self) -> Vec<Op> {
        self.shared.inner.lock().history.clone()
    }

    /// `fault` happens at the operation with this number.
    pub fn fail_at(&self, op: u64, fault: Fault) {
        self.shared.inner.lock().plan.at(op, fault);
    }

    /// `fault` happens at the next operation of this kind.
    pub fn fail_next(&self, kind: OpKind, fault: Fault) {
        self.shared.inner.lock().plan.next(kind, None, fault);
    }

    /// `fault` happens at the next operation of this kind on a path that contains `part`.
    pub fn fail_next_on(&self, kind: OpKind, part: impl Into<String>, fault: Fault) {
        self.shared
            .inner
            .lock()
            .plan
            .next(kind, Some(part.into()), fault);
    }

    /// `fault` happens at `per_million` of every million operations of this kind, chosen by the
    /// seed.
    pub fn fail_rate(&self, kind: OpKind, per_million: u32, fault: Fault) {
        self.shared.inner.lock().plan.rate(kind, per_million, fault);
    }

    /// Removes all faults that have not happened.
    pub fn clear_faults(&self) {
        self.shared.inner.lock().plan.clear();
    }

    /// Lets hanging operations continue.
    pub fn release_hangs(&self) {
        self.shared.inner.lock().releases += 1;
        self.shared.changed.notify_waiters();
    }

    /// The machine crashes before the operation with this number.
    pub fn crash_at(&self, op: u64) {
        self.shared.inner.lock().crash_at = Some((op, 0));
    }

    /// Like `crash_at`, but if the operation is a write, its first `pages` pages are written.
    pub fn crash_within(&self, op: u64, pages: usize) {
        self.shared.inner.lock().crash_at = Some((op, pages));
    }

    pub fn crash(&self) {
        self.shared.inner.lock().crashed = true;
        self.shared.changed.notify_waiters();
    }

    /// After a crash, operations hang forever instead of failing, because a dead process gets no
    /// errors. Drop their futures with `Scope::kill`.
    pub fn hang_after_crash(&self) {
        self.shared.inner.lock().hang_after_crash = true;
    }

    pub fn crashed(&self) -> bool {
        self.shared.inner.lock().crashed
    }

    pub async fn wait_crashed(&self) {
        self.wait_until(|inner| inner.crashed).await;
    }

    /// Runs `future` until it completes or the disk crashes.
    pub async fn until_crash<F: Future>(&self, future: F) -> Result<F::Output, Crashed> {
        let (future, crash) = (future, self.wait_crashed());
        match race(future, crash).await {
            futures::future::Either::Left(output) => Ok(output),
            futures::future::Either::Right(_) => Err(Crashed),
        }
    }

    async fn wait_until(&self, done: impl Fn(&Inner) -> bool) {
        loop {
            let mut changed = std::pin::pin!(self.shared.changed.notified());
            // Register for the notification before the check, so that a change right after the
            // check is not missed.
            changed.as_mut().enable();
            if done(&self.shared.inner.lock()) {
                return;
            }
            changed.await;
        }
    }
}

/// Contents, and what a crash would leave of them.
impl SimDisk {
    /// Keeps the state before each operation from now on.
    pub fn record_states(&self, record: bool) {
        let mut inner = self.shared.inner.lock();
        inner.recorded = record.then(|| inner.recorded.take().unwrap_or_default());
    }

    /// The disk as a process kill right before this operation would have left it. `None` if that
    /// state was not recorded.
    pub fn state_before(&self, op: u64) -> Option<SimDisk> {
        let inner = self.shared.inner.lock();
        let state = inner.recorded.as_ref()?.get(&op)?.after_kill();
        Some(inner.successor(state))
    }

    /// The disk after a process kill: everything written is readable but not yet durable.
    pub fn after_kill(&self) -> SimDisk {
        let inner = self.shared.inner.lock();
        inner.successor(inner.state.after_kill())
    }

    /// The changes that are not durable, oldest first.
    pub fn power_cut_choices(&self) -> Vec<Unsynced> {
        self.shared.inner.lock().state.unsynced()
    }

    /// A standard set of power cuts for the changes that are not durable now. Each cut keeps one of
    /// the following: nothing, a prefix of the changes (up to all of them), all changes but one, or
    /// a prefix whose last page is torn after 512, 2048 or 3584 bytes.
    pub fn power_cuts(&self) -> Vec<PowerCut> {
        crash::standard_cuts(&self.power_cut_choices())
    }

    /// The disk after a power cut.
    pub fn after_power_cut(&self, choice: &PowerCut) -> SimDisk {
        let inner = self.shared.inner.lock();
        inner.successor(inner.state.after_power_cut(choice))
    }

    /// Drops clean pages from the page cache, so that bytes lost by a failed sync can no longer be
    /// read.
    pub fn drop_caches(&self) {
        self.shared.inner.lock().state.drop_caches();
    }

    /// A hash of everything that can be read here, now or after any crash. Disks with equal digests need only one
    /// recovery.
    pub fn digest(&self) -> u128 {
        self.shared.inner.lock().state.digest()
    }

    /// All files and their lengths.
    pub fn files(&self) -> Vec<(PathBuf, u64)> {
        let inner = self.shared.inner.lock();
        let len = |file: &u64| {
            inner
                .state
                .inodes
                .get(file)
                .map_or(0, |inode| inode.cached.len())
        };
        inner
            .state
            .cached
            .files()
            .iter()
            .map(|(path, file)| (path.clone(), len(file)))
            .collect()
    }

    /// The bytes of a file, as a reader gets them now.
    pub fn contents(&self, path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
        let inner = self.shared.inner.lock();
        let file = inner.state.cached.resolve_file(path.as_ref())?;
        let content = &inner.state.inode(file)?.cached;
        let mut bytes = vec![0; content.len() as usize];
        content.read(&mut bytes, 0);
        Ok(bytes)
    }

    /// Flips a bit in the cache and on the device.
    pub fn flip_bit(&self, path: impl AsRef<Path>, byte: u64, bit: u8) -> io::Result<()> {
        self.damage(path, byte, |byte| *byte ^= 1 << (bit % 8))
    }

    /// Replaces bytes in the cache and on the device.
    pub fn overwrite(&self, path: impl AsRef<Path>, at: u64, bytes: &[u8]) -> io::Result<()> {
        let path = path.as_ref();
        bytes
            .iter()
            .zip(at..)
            .try_for_each(|(new, at)| self.damage(path, at, |byte| *byte = *new))
    }

    fn damage(&self, path: impl AsRef<Path>, at: u64, change: impl Fn(&mut u8)) -> io::Result<()> {
        let mut inner = self.shared.inner.lock();
        let file = inner.state.cached.resolve_file(path.as_ref())?;
        if at >= inner.state.inode(file)?.cached.len() {
            return Err(Errno::INVAL.into());
        }
        inner.state.damage(file, at, &change);
        Ok(())
    }
}

impl Inner {
    /// A disk that continues from `state`: same seed and size, no faults, numbers from 0.
    fn successor(&self, state: State) -> SimDisk {
        let disk = SimDisk::from_state(self.seed, state);
        {
            let mut inner = disk.shared.inner.lock();
            inner.count_reads = self.count_reads;
            inner.plan.latency = self.plan.latency;
            inner.plan.bytes_per_second = self.plan.bytes_per_second;
        }
        disk
    }

    fn plant_dir(&mut self, path: &Path) -> io::Result<()> {
        for missing in self.state.missing_dirs(path)? {
            self.state.make_dir(&missing)?;
            let (dir, _) = self.state.cached.resolve_parent(&missing)?;
            let mark = self.state.mark();
            self.state.sync_names(dir, mark);
        }
        Ok(())
    }
}
