//! Shares the disks, the memory and the cores among this node's copies of fragments, and with clients.
//!
//! Copies take turns on each disk, and a turn issues one request of at most a MiB at a time. A client
//! therefore waits for one such request, while a hard disk seeks only once per turn.
//!
//! Always true: a request holds its turn for at most `MAX_HOLD`, so neither clients, a distant node nor
//! a hanging disk can stop the other copies.
//!
//! Elsewhere: the copy itself (`copy_fragment`).

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use minikv_base::env::{clock, host, task};
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, Semaphore, SemaphorePermit};

use crate::plan::topology::DriveInfo;

const MAX_HOLD: Duration = Duration::from_millis(50);
/// A disk that responds this quickly could keep the cores busy, so it rests while there are clients.
const FAST_REQUEST: Duration = Duration::from_millis(4);
const MAX_REQUESTS_PER_TURN: usize = 4;
/// After a longer step, there are fewer copies, with shorter steps. If too many share a slow link, a
/// file can go so long without a write that its drive deletes it.
const SLOW_STEP: Duration = Duration::from_secs(1);
/// Steps are shortened until this many fit into the memory.
const MIN_COPIES: usize = 4;
const MAX_COPIES: usize = 32;
const DRIVES_PER_COPY: usize = 3;

type DiskLock = Arc<tokio::sync::Mutex<()>>;

pub(super) struct CopyPace {
    /// By node and device.
    disks: Mutex<BTreeMap<(u64, u64), DiskLock>>,
    /// One permit per MiB of buffers. Packing has its own, because it holds them for a whole pack.
    memory: Semaphore,
    memory_mib: u32,
    decoders: Semaphore,
    is_slow: AtomicBool,
}

impl CopyPace {
    /// Links to peers count as slow until a step has been quick.
    pub(super) fn new(memory_mib: u32, has_peers: bool) -> CopyPace {
        CopyPace {
            disks: Mutex::default(),
            memory: Semaphore::new(memory_mib as usize),
            memory_mib,
            decoders: Semaphore::new((host::cores() / 2).max(1)),
            is_slow: AtomicBool::new(has_peers),
        }
    }

    /// How many packs a node with this many drives repairs at once.
    pub(super) fn concurrent_repairs(&self, drives: usize) -> usize {
        if self.is_slow.load(Ordering::Relaxed) {
            return MIN_COPIES;
        }
        (drives / DRIVES_PER_COPY).clamp(MIN_COPIES, MAX_COPIES)
    }

    /// The requests to each drive in a step that holds the blocks of this many fragments.
    pub(super) fn requests_per_turn(&self, fragments: usize) -> usize {
        if self.is_slow.load(Ordering::Relaxed) {
            return 1;
        }
        (self.memory_mib as usize / MIN_COPIES / fragments).clamp(1, MAX_REQUESTS_PER_TURN)
    }

    /// Records a step that has copied `bytes`, which are 0 if it failed.
    pub(super) fn note_step(&self, bytes: u64, took: Duration) {
        // A few bytes are quick on any link.
        if took >= SLOW_STEP || bytes >= 512 << 10 {
            self.is_slow.store(took >= SLOW_STEP, Ordering::Relaxed);
        }
    }

    /// Waits for the memory of a step. One that needs more than there is runs alone.
    pub(super) async fn reserve(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        let mib = bytes.div_ceil(1 << 20).min(self.memory_mib.into());
        // The semaphores are never closed.
        self.memory.acquire_many(mib as u32).await.ok()
    }

    /// Runs `work` on a blocking thread, using at most half of the cores.
    pub(super) async fn decode<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let _core = self.decoders.acquire().await;
        task::blocking(work).await
    }

    fn disk(&self, drive: &DriveInfo) -> DiskLock {
        let mut disks = self.disks.lock();
        disks.entry((drive.node, drive.device)).or_default().clone()
    }

    /// Grows with the copies that use or wait for the drive's disk.
    pub(super) fn demand(&self, drive: &DriveInfo) -> usize {
        Arc::strong_count(&self.disk(drive))
    }

    /// The turn begins with its first request, and ends when it is dropped.
    pub(super) fn turn(&self, drive: &DriveInfo, yields: bool) -> DiskTurn {
        DiskTurn {
            disk: self.disk(drive),
            held: None,
            yields,
        }
    }
}

pub(super) struct DiskTurn {
    disk: DiskLock,
    held: Option<OwnedMutexGuard<()>>,
    /// Whether a fast request is followed by a pause of the same length.
    yields: bool,
}

impl DiskTurn {
    pub(super) async fn run<T>(&mut self, request: impl Future<Output = T>) -> T {
        if self.held.is_none() {
            self.held = Some(self.disk.clone().lock_owned().await);
        }
        let (mut request, began) = (pin!(request), clock::now());
        let Ok(result) = clock::timeout(MAX_HOLD, &mut request).await else {
            self.held = None;
            return request.await;
        };
        let took = began.elapsed();
        if self.yields && !took.is_zero() && took < FAST_REQUEST {
            clock::sleep(took).await;
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use minikv_base::ids::DriveId;

    use super::*;
    use crate::plan::topology::Topology;

    /// The time until one request to each of these drives has finished. Drives 2 and 3 share a disk.
    async fn total_ms(drives: &[u64], each_ms: u64, yields: bool) -> u128 {
        let mut topology = Topology::uniform(1, 3);
        topology
            .drives
            .entry(DriveId(3))
            .and_modify(|drive| drive.device = 2);
        let (pace, began) = (CopyPace::new(12, false), clock::now());
        let requests = drives.iter().map(|drive| {
            let mut turn = pace.turn(&topology.drives[&DriveId(*drive)], yields);
            let request = async move { clock::sleep(Duration::from_millis(each_ms)).await };
            async move { turn.run(request).await }
        });
        join_all(requests).await;
        began.elapsed().as_millis()
    }

    #[test]
    fn each_disk_gets_one_request_at_a_time_and_only_a_fast_one_rests() {
        minikv_sim::run(1, async {
            assert_eq!(total_ms(&[1, 2], 15, true).await, 15);
            assert_eq!(total_ms(&[1, 2, 3], 15, true).await, 30);
            assert_eq!(total_ms(&[1, 1], 2, true).await, 8);
            assert_eq!(total_ms(&[1, 1], 2, false).await, 4);
        });
    }

    #[test]
    fn hanging_request_does_not_block_the_others() {
        let total = minikv_sim::run(1, total_ms(&[1, 1, 1], 10_000, true));
        assert_eq!(total, 10_000 + 2 * MAX_HOLD.as_millis());
    }

    #[test]
    fn copies_grow_with_the_drives_unless_steps_are_slow() {
        let pace = CopyPace::new(512, true);
        let sizes = || (pace.concurrent_repairs(60), pace.requests_per_turn(11));
        pace.note_step(4096, Duration::ZERO);
        assert_eq!(sizes(), (4, 1));
        pace.note_step(1 << 20, SLOW_STEP / 2);
        assert_eq!(sizes(), (20, 4));
        pace.note_step(4096, SLOW_STEP);
        assert_eq!(sizes(), (4, 1));
    }

    #[test]
    fn steps_stay_within_a_small_memory_budget() {
        minikv_sim::run(1, async {
            let pace = CopyPace::new(12, false);
            assert_eq!(pace.requests_per_turn(9), 1);
            let first = pace.reserve(9 << 20).await;
            assert!(
                clock::timeout(SLOW_STEP, pace.reserve(9 << 20))
                    .await
                    .is_err()
            );
            drop(first);
            assert!(pace.reserve(17 << 20).await.is_some());
        });
    }
}
