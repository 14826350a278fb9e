//! Writes closed batches to the store sequentially, each chained to the previous one.
//!
//! Always true: a batch whose outcome is unknown is written again with the same bytes under the same key.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use minikv_base::env::{clock, memory};
use minikv_base::ids::NodeId;

use super::batch::{self, ChainLink, Name, Packed};
use super::journal::{Journal, Leftover};
use super::objects::{Backwards, put, read};
use super::retention::begin;
use super::{Audit, own_bucket};
use crate::store::{Bucket, Conditions, GatewayStore, KvError, Version, VersionSelector};

/// Maximum compressed bytes queued while the store is not accepting writes: a few hundred thousand
/// records. A small server queues a sixteenth of its memory.
const MAX_BYTES: usize = 16 << 20;
const RETRY: Duration = Duration::from_secs(1);

pub struct AuditBatch {
    pub at_ms: u64,
    pub packed: Packed,
}

/// Batches that are not in the store yet.
#[derive(Default)]
pub(crate) struct BatchQueue {
    batches: VecDeque<Arc<AuditBatch>>,
    bytes: usize,
    last_ms: u64,
    has_ended: bool,
}

impl From<Vec<Leftover>> for BatchQueue {
    fn from(left: Vec<Leftover>) -> BatchQueue {
        let mut closed = BatchQueue::default();
        for Leftover { at_ms, packed } in left {
            // They are in memory already, so the limit does not apply.
            closed.last_ms = closed.last_ms.max(at_ms);
            closed.bytes += packed.size();
            closed
                .batches
                .push_back(Arc::new(AuditBatch { at_ms, packed }));
        }
        closed
    }
}

impl BatchQueue {
    /// If the queue is full, drops the batch and returns its number of records.
    pub fn push(&mut self, batch: AuditBatch) -> Option<u64> {
        self.last_ms = self.last_ms.max(batch.at_ms);
        let most = MAX_BYTES.min((memory::budget() / 16) as usize);
        if self.bytes + batch.packed.size() > most {
            return Some(batch.packed.records);
        }
        self.bytes += batch.packed.size();
        self.batches.push_back(Arc::new(batch));
        None
    }

    pub fn last_ms(&self) -> u64 {
        self.last_ms
    }

    /// Marks that no more batches will arrive.
    pub fn end(&mut self) {
        self.has_ended = true;
    }

    /// Whether everything is in the store, and nothing more will come.
    pub fn is_done(&self) -> bool {
        self.has_ended && self.batches.is_empty()
    }

    fn first(&self) -> Option<Arc<AuditBatch>> {
        self.batches.front().cloned()
    }

    fn remove_first(&mut self) {
        if let Some(batch) = self.batches.pop_front() {
            self.bytes -= batch.packed.size();
        }
    }
}

pub async fn run(audit: Audit, journal: Arc<Journal>) {
    let mut chain = None;
    let job = audit.inner.store.kv().jobs().register("audit-trail");
    loop {
        let Some(batch) = audit.inner.closed.lock().first() else {
            if audit.inner.closed.lock().is_done() {
                return;
            }
            audit.inner.is_closed.notified().await;
            continue;
        };
        match write(&audit, &mut chain, &batch).await {
            Ok(()) => {
                journal.remove(batch.at_ms);
                audit.inner.closed.lock().remove_first();
                let records = batch.packed.records;
                audit.inner.written.fetch_add(records, Ordering::Relaxed);
                job.succeeded();
            }
            Err(error) => {
                job.failed(error);
                clock::sleep(RETRY).await;
            }
        }
    }
}

/// Where the chain of this node ends.
#[derive(Default)]
struct End {
    name: Option<Name>,
    link: ChainLink,
}

async fn write(audit: &Audit, chain: &mut Option<End>, batch: &AuditBatch) -> Result<(), KvError> {
    let store = &audit.inner.store;
    let bucket = own_bucket(store.kv()).await?;
    let end = match chain {
        Some(end) => end,
        None => {
            let (node, now_ms) = (audit.inner.node, audit.now_ms());
            chain.insert(find_end(store, &bucket, node, now_ms).await?)
        }
    };
    let mut name = Name {
        at_ms: batch.at_ms,
        node: audit.inner.node,
    };
    if let Some(last) = end.name
        && last >= name
    {
        // The previous process was killed after it wrote this batch.
        if store
            .version(&bucket, &name.key(), &VersionSelector::Current)
            .await?
            .is_some()
        {
            return Ok(());
        }
        // The clock was set back.
        name.at_ms = last.at_ms + 1;
    }
    let (object, link) = batch.packed.seal(&end.link);
    let anyway = Conditions::default();
    put(store, &bucket, name.key(), object, &link.hash, anyway).await?;
    *end = End {
        name: Some(name),
        link,
    };
    Ok(())
}

/// Where the chain of a node ends.
async fn find_end(
    store: &GatewayStore,
    bucket: &Bucket,
    node: u64,
    now_ms: u64,
) -> Result<End, KvError> {
    // A gateway gets a new node ID at each start, so it always begins a new chain.
    if NodeId(node).is_gateway() {
        return Ok(End::default());
    }
    let is_own =
        |version: &Version| Name::parse(&version.key).is_some_and(|name| name.node == node);
    let mut name = None;
    let mut backwards = Backwards::new(store, bucket, now_ms);
    while let Some(step) = backwards.next().await? {
        for version in step.into_iter().rev().filter(is_own) {
            name = name.or(Name::parse(&version.key));
            match read(store, &version).await {
                Ok(object) => {
                    if let Ok((_, link)) = batch::open(&object) {
                        return Ok(End { name, link });
                    }
                }
                Err(KvError::Damaged(_)) => {}
                Err(error) => return Err(error),
            }
            // The chain skips a damaged object, which `verify` reports.
        }
    }
    // The node has no objects, or all of them have expired.
    let link = begin(store, bucket, node).await?;
    Ok(End { name, link })
}
