//! The audit trail: who changed what, and who was denied.
//!
//! ```text
//!   request ends -> Audit::note   in memory; nothing is written out yet
//!                -> collector     every 0.1 s: records as JSON lines, into a small file (`journal`)
//!                -> writer        every second: one object (`batch`), into a bucket that clients cannot name
//! ```
//! Always true:
//! * nothing here delays or fails a request. Records that do not fit in the queue are counted, and
//!   the trail states how many are missing;
//! * each object contains the hash of the same node's previous object, so a gap is detected
//!   (`verify`);
//! * no secret, signature or URL query is recorded.
//!
//! Elsewhere: the contents of a record (`record`), reading records (`search`, `pages`), how long
//! they are kept (`retention`).

pub mod batch;
mod collector;
mod journal;
mod key_list;
pub mod objects;
pub mod pages;
pub mod record;
mod refusals;
pub mod retention;
pub mod search;
#[cfg(test)]
mod tests;
pub mod verify;
mod writer;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use journal::Journal;
use minikv_base::env::disk::DiskPath;
use minikv_base::env::{clock, host, memory, task};
use minikv_cluster::kv::Kv;
use parking_lot::Mutex;
use record::Lines;
use retention::AuditRetention;
use tokio::sync::Notify;
use writer::BatchQueue;

use crate::store::{Bucket, CreateBucket, CreateBucketError, GatewayStore, KvError, Versioning};

/// The bucket that stores the trail. No request can name it, and `ops::authorize` denies all access to
/// it.
pub const BUCKET: &str = minikv_base::types::AUDIT_BUCKET;
/// The requests whose records can wait to be serialized on any machine.
const MIN_WAITING: usize = 32_768;
/// More of them can wait if both the cores and the memory budget allow it.
const WAITING_PER_CORE: usize = 65_536;
const MEMORY_PER_WAITING: u64 = 32 << 10;

/// Writes the records of a request. Runs after the response.
type DeferredRecords = Box<dyn FnOnce(&mut Lines) + Send>;

/// A handle for adding to and reading the trail. Cheap to clone.
#[derive(Clone)]
pub struct Audit {
    inner: Arc<Inner>,
}

struct Inner {
    store: GatewayStore,
    /// The node's ID in records and object keys.
    node: u64,
    waiting: Mutex<Vec<DeferredRecords>>,
    max_waiting: usize,
    came: Notify,
    /// Batches that the collector has closed, oldest first.
    closed: Mutex<BatchQueue>,
    is_closed: Notify,
    stopping: AtomicBool,
    lost: AtomicU64,
    written: AtomicU64,
}

impl Audit {
    /// `data_dir` holds the records that are not in the store yet. A gateway has no data directory.
    pub fn start(
        store: GatewayStore,
        node: u64,
        data_dir: Option<&DiskPath>,
        keep: AuditRetention,
    ) -> Audit {
        let (journal, left) = Journal::open(data_dir);
        let affordable = (memory::budget() / MEMORY_PER_WAITING) as usize;
        let max_waiting = affordable.min(WAITING_PER_CORE * host::cores());
        let audit = Audit {
            inner: Arc::new(Inner {
                store,
                node,
                waiting: Mutex::default(),
                max_waiting: max_waiting.max(MIN_WAITING),
                came: Notify::new(),
                closed: Mutex::new(BatchQueue::from(left)),
                is_closed: Notify::new(),
                stopping: AtomicBool::new(false),
                lost: AtomicU64::new(0),
                written: AtomicU64::new(0),
            }),
        };
        let journal = Arc::new(journal);
        // Runs on its own thread because it writes files.
        task::spawn_thread(
            "audit",
            collector::run(audit.clone(), journal.clone(), keep),
        );
        task::spawn(writer::run(audit.clone(), journal));
        retention::start(audit.clone(), keep);
        audit
    }

    /// Queues `write`, which soon runs on another thread and adds its records.
    pub fn note(&self, write: impl FnOnce(&mut Lines) + Send + 'static) {
        let mut waiting = self.inner.waiting.lock();
        if waiting.len() >= self.inner.max_waiting {
            self.inner.lost.fetch_add(1, Ordering::Relaxed);
            return;
        }
        waiting.push(Box::new(write));
        if waiting.len() == 1 {
            self.inner.came.notify_one();
        }
    }

    /// Milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        // A record from 1970 would expire as soon as the clock is corrected.
        let kv = self.inner.store.kv();
        kv.clock()
            .trusted_ms()
            .unwrap_or_else(|| kv.now_ms().max(kv.clock().stamp_ms()))
    }

    /// Records written to the store since startup.
    pub fn written(&self) -> u64 {
        self.inner.written.load(Ordering::Relaxed)
    }

    /// Records dropped because the queue was full while the store was not accepting them.
    pub fn lost(&self) -> u64 {
        self.inner.lost.load(Ordering::Relaxed)
    }

    /// Writes the remaining records, waiting at most `within`. The journal keeps the rest for the
    /// next start.
    pub async fn stop(&self, within: Duration) {
        self.inner.stopping.store(true, Ordering::Release);
        self.inner.came.notify_one();
        let all_written = async {
            while !self.inner.closed.lock().is_done() {
                clock::sleep(Duration::from_millis(10)).await;
            }
        };
        if clock::timeout(within, all_written).await.is_err() {
            tracing::warn!("the last records of the audit trail are not in the store yet");
        }
    }

    /// Looks up the trail's bucket. Returns `None` if nothing was ever recorded.
    async fn bucket(&self) -> Result<Option<Bucket>, KvError> {
        self.inner.store.kv().bucket(BUCKET).await
    }
}

/// The bucket of the trail, created on first use.
pub(crate) async fn own_bucket(kv: &Kv) -> Result<Bucket, KvError> {
    if let Some(bucket) = kv.bucket(BUCKET).await? {
        return Ok(bucket);
    }
    let create = CreateBucket {
        name: BUCKET.to_owned(),
        tenant: kv.ensure_tenant(super::tenant::SYSTEM).await?,
        owner: super::tenant::SYSTEM.to_owned(),
        versioning: Versioning::Off,
        lock: false,
        settings: bytes::Bytes::new(),
    };
    match kv.create_bucket(create).await {
        Ok(bucket) => Ok(bucket),
        Err(CreateBucketError::Exists(bucket)) => Ok(*bucket),
        Err(CreateBucketError::Kv(error)) => Err(error),
    }
}
