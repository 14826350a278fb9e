//! Runs the merges of all stores of a node on a few threads.
//!
//! The merges on a thread yield to each other after every write, and all share one rate limit. A merge that
//! takes hours therefore slows a short one, in the same store or another, by only a small factor.
//!
//! Elsewhere: what is merged, and how (`merge`).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task::race;
use minikv_base::env::task::{self, JoinHandle};
use minikv_base::jobs::{Job, JobError, Jobs};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use super::EngineError;
use super::sstable_store::SstableStore;

/// Up to this much time spent working is credited against the rate limit.
const MAX_CREDIT: Duration = Duration::from_millis(100);

/// Limits writers to a number of bytes per second.
pub struct RateLimit {
    bytes_per_second: u64,
    /// The earliest time by which the rate limit allows all bytes that the writers have written so
    /// far.
    due: Arc<Mutex<Instant>>,
    /// Bytes of this writer that are counted in `due`.
    counted: u64,
}

impl RateLimit {
    /// Creates a rate limit. 0 means no limit.
    pub fn new(bytes_per_second: u64) -> RateLimit {
        RateLimit {
            bytes_per_second,
            due: Arc::new(Mutex::new(clock::now())),
            counted: 0,
        }
    }

    /// A handle for another writer under the same limit.
    fn share(&self) -> RateLimit {
        RateLimit {
            bytes_per_second: self.bytes_per_second,
            due: self.due.clone(),
            counted: 0,
        }
    }

    /// Waits until the limit allows this writer a total of `bytes`, and yields to the other
    /// writers.
    pub async fn wait_for(&mut self, bytes: u64) {
        let new = bytes.saturating_sub(std::mem::replace(&mut self.counted, bytes));
        let micros = new.saturating_mul(1_000_000);
        let cost = Duration::from_micros(micros.checked_div(self.bytes_per_second).unwrap_or(0));
        let now = clock::now();
        let due = {
            let mut due = self.due.lock();
            *due = (*due).max(now - MAX_CREDIT) + cost;
            *due
        };
        if due > now {
            clock::sleep_until(due).await;
        }
        task::yield_now().await;
    }
}

/// Merges the stores of a node.
pub struct Merger {
    bytes_per_second: u64,
    threads: usize,
    queue: Mutex<Vec<Weak<SstableStore>>>,
    wake: Notify,
    closed: AtomicBool,
}

impl Merger {
    /// `bytes_per_second` limits all merges combined; 0 means no limit.
    pub fn new(bytes_per_second: u64) -> Arc<Merger> {
        Merger::with_threads(bytes_per_second, 1)
    }

    /// Like `new`. `run` starts all threads but the first.
    pub fn with_threads(bytes_per_second: u64, threads: usize) -> Arc<Merger> {
        Arc::new(Merger {
            bytes_per_second,
            threads,
            queue: Mutex::default(),
            wake: Notify::new(),
            closed: AtomicBool::new(false),
        })
    }

    /// Queues a store that has a new SSTable.
    pub fn ask(&self, store: &Arc<SstableStore>) {
        let mut queue = self.queue.lock();
        if !queue
            .iter()
            .any(|known| std::ptr::eq(known.as_ptr(), Arc::as_ptr(store)))
        {
            queue.push(Arc::downgrade(store));
        }
        drop(queue);
        self.wake.notify_one();
    }

    /// Ends `run` after the merges in progress.
    pub fn close(&self) {
        self.closed.store(true, Ordering::Relaxed);
        self.wake.notify_one();
    }

    /// Runs merges until the merger is closed, and reports each store whose last merge failed to `jobs`.
    /// This blocks on a real disk, so run it on an env thread.
    pub async fn run(self: Arc<Self>, jobs: Jobs) {
        let failures = Arc::new(Failures {
            jobs,
            by_store: Mutex::default(),
        });
        let limit = RateLimit::new(self.bytes_per_second);
        // A merge gets a thread of its own if one is spare, and otherwise shares this one.
        let spare = Arc::new(Semaphore::new(self.threads.saturating_sub(1)));
        let start = |store: Arc<SstableStore>| {
            let merge = self
                .clone()
                .merge(store.clone(), limit.share(), failures.clone());
            let Ok(thread) = spare.clone().try_acquire_owned() else {
                return merge.boxed();
            };
            let merging = task::spawn_thread("merger", merge.map(|()| drop(thread)));
            MergeThread(merging).join(store, failures.clone()).boxed()
        };
        let mut running = FuturesUnordered::new();
        while !self.closed.load(Ordering::Relaxed) {
            let asked = std::mem::take(&mut *self.queue.lock());
            running.extend(asked.iter().filter_map(Weak::upgrade).map(start));
            if running.is_empty() {
                self.wake.notified().await;
            } else {
                race(self.wake.notified(), running.next()).await;
            }
        }
        running.count().await;
    }

    /// Runs the next merge of a store. After an error, the next checkpoint queues the store again.
    /// Until then, reads touch more SSTables.
    async fn merge(
        self: Arc<Self>,
        store: Arc<SstableStore>,
        limit: RateLimit,
        failures: Arc<Failures>,
    ) {
        let merged = store.merge_next(limit).await;
        failures.report(&store, merged.as_ref().err());
        if matches!(merged, Ok(true)) {
            self.ask(&store);
        }
    }
}

/// Dropping it ends the merge, as it would on the merger's own thread.
struct MergeThread(JoinHandle<()>);

impl MergeThread {
    async fn join(mut self, store: Arc<SstableStore>, failures: Arc<Failures>) {
        if let Err(error) = (&mut self.0).await {
            let error = EngineError::GivenUp(format!("a merge did not finish: {error}"));
            failures.report(&store, Some(&error));
        }
    }
}

impl Drop for MergeThread {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// One job for each store whose last merge failed, so that a success in another store does not
/// clear the failure.
struct Failures {
    jobs: Jobs,
    by_store: Mutex<Vec<(Weak<SstableStore>, Job)>>,
}

impl Failures {
    fn report(&self, store: &Arc<SstableStore>, error: Option<&EngineError>) {
        let mut by_store = self.by_store.lock();
        by_store.retain(|(known, _)| known.strong_count() > 0);
        let store_id = Arc::downgrade(store);
        let at = by_store.iter().position(|(id, _)| id.ptr_eq(&store_id));
        let job = at.map(|at| by_store.swap_remove(at).1);
        match (job, error) {
            (job, Some(error)) => {
                let job =
                    job.unwrap_or_else(|| self.jobs.register_for("merge", store.dir.display()));
                job.failed(JobError::persistent(error));
                by_store.push((store_id, job));
            }
            (Some(job), None) => job.succeeded(),
            (None, None) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use bytes::Bytes;
    use minikv_base::env::disk::Disk;
    use minikv_sim::{self as sim, Fault, OpKind, SimDisk};

    use super::super::block_cache::BlockCache;
    use super::super::budget::OverlayBudget;
    use super::super::native::Native;
    use super::super::sstable_store::{IfMissing, StoreOptions};
    use super::super::{Engine, EngineBatch, View, digest};
    use super::*;

    /// The long merge of these tests takes 16 seconds at this rate.
    const RATE: u64 = 512 << 10;
    const LARGE_RUN: u32 = 500;

    async fn open(disk: &SimDisk, name: &str, merger: &Arc<Merger>) -> Native {
        disk.plant_dir("/data").unwrap();
        let options = StoreOptions {
            disk: disk.env().disk,
            dir: format!("/data/{name}").into(),
            twins: false,
            if_missing: IfMissing::Create,
            cache: Arc::new(BlockCache::new(0)),
        };
        let opened = Native::open(options, OverlayBudget::new(64 << 20), merger.clone());
        opened.await.unwrap()
    }

    async fn add_sstable(engine: &Native, keys: std::ops::Range<u32>, row: Option<Bytes>) {
        let change = |key: u32| (Bytes::copy_from_slice(&key.to_be_bytes()), row.clone());
        let batch = EngineBatch {
            changes: keys.map(change).collect(),
            ..EngineBatch::default()
        };
        engine.write(batch).unwrap();
        engine.checkpoint(None).await.unwrap();
    }

    /// A store with four SSTables of 2 MiB that are due to be merged.
    async fn large_store(disk: &SimDisk, merger: &Arc<Merger>) -> Native {
        let engine = open(disk, "large", merger).await;
        for run in 0..4 {
            let keys = run * LARGE_RUN..(run + 1) * LARGE_RUN;
            add_sstable(&engine, keys, Some(vec![7; 4096].into())).await;
        }
        engine
    }

    #[test]
    fn long_merge_does_not_block_short_ones() {
        sim::run(1, async {
            let (disk, merger) = (SimDisk::new(1), Merger::new(RATE));
            let large = large_store(&disk, &merger).await;
            let small = open(&disk, "small", &merger).await;
            task::spawn_thread("merge", merger.clone().run(Default::default()));
            for key in 0..30 {
                clock::sleep(Duration::from_millis(100)).await;
                add_sstable(&large, key..key + 1, None).await;
                add_sstable(&small, key..key + 1, Some("row".into())).await;
            }
            assert!(
                large.written().merges < 1 << 20,
                "the long merge has already finished"
            );
            assert!(
                small.durable().sstables <= 4,
                "{}",
                small.durable().sstables
            );
            assert!(
                large.durable().sstables <= 4 + 4,
                "{}",
                large.durable().sstables
            );

            clock::sleep(Duration::from_secs(60)).await;
            assert!(large.durable().sstables <= 4);
            for key in 0..40u32 {
                let row = large.get(&key.to_be_bytes()).unwrap();
                assert_eq!(row.is_some(), key >= 30, "key {key}");
            }
            assert_eq!(digest::recompute(&large).unwrap(), large.digest());
        });
    }

    #[test]
    fn merges_on_several_threads_share_the_limit_and_end_with_the_merger() {
        sim::run(1, async {
            let (disk, merger) = (SimDisk::new(1), Merger::with_threads(RATE, 2));
            let other_disk = SimDisk::new(2);
            let stores = [
                large_store(&disk, &merger).await,
                large_store(&other_disk, &merger).await,
            ];
            let sstables = || stores.each_ref().map(|store| store.durable().sstables);
            let merging = task::spawn_thread("merge", merger.clone().run(Default::default()));
            clock::sleep(Duration::from_secs(24)).await;
            merging.abort();
            clock::sleep(Duration::from_secs(60)).await;
            assert_eq!(sstables(), [4, 4]);

            stores.iter().for_each(|store| merger.ask(store.store()));
            task::spawn_thread("merge", merger.clone().run(Default::default()));
            clock::sleep(Duration::from_secs(40)).await;
            assert_eq!(sstables(), [1, 1]);
        });
    }

    #[test]
    fn repair_does_not_wait_for_a_long_merge() {
        sim::run(1, async {
            let (disk, merger) = (SimDisk::new(1), Merger::new(RATE));
            let large = large_store(&disk, &merger).await;
            task::spawn_thread("merge", merger.clone().run(Default::default()));
            clock::sleep(Duration::from_secs(1)).await;
            let repaired = clock::timeout(Duration::from_secs(2), large.repair()).await;
            repaired.expect("the repair waited for the merge").unwrap();
            clock::sleep(Duration::from_secs(60)).await;
            assert_eq!(large.durable().sstables, 1, "the merge began again");
        });
    }

    #[test]
    fn failed_merge_is_reported_until_its_own_store_merges() {
        sim::run(1, async {
            let (disk, merger, jobs) = (SimDisk::new(1), Merger::new(0), Jobs::default());
            let failing = || {
                jobs.statuses()
                    .iter()
                    .map(|job| job.failing.len())
                    .sum::<usize>()
            };
            let large = large_store(&disk, &merger).await;
            let small = open(&disk, "small", &merger).await;
            disk.fail_next_on(OpKind::Write, "large", Fault::Eio);
            task::spawn_thread("merge", merger.clone().run(jobs.clone()));
            clock::sleep(Duration::from_secs(5)).await;
            add_sstable(&small, 0..1, None).await;
            clock::sleep(Duration::from_secs(5)).await;
            assert_eq!(failing(), 1);
            add_sstable(&large, 0..1, None).await;
            clock::sleep(Duration::from_secs(5)).await;
            assert_eq!(failing(), 0);
        });
    }

    /// Otherwise it would fill the disk and fail after every checkpoint.
    #[test]
    fn merge_that_does_not_fit_on_disk_is_not_started() {
        sim::run(1, async {
            let (disk, merger) = (SimDisk::new(1), Merger::new(0));
            let large = large_store(&disk, &merger).await;
            let space = disk.space("/data".as_ref()).unwrap();
            disk.set_capacity(space.capacity - space.free + (6 << 20));
            assert!(!large.store().merge_once(0).await.unwrap());
            for key in 0..4 {
                add_sstable(&large, key..key + 1, None).await;
            }
            assert!(large.store().merge_once(0).await.unwrap());
            assert_eq!(large.durable().sstables, 5, "the small runs are merged");
        });
    }
}
