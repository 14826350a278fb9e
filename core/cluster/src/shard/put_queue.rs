//! Lets concurrent small puts to one bucket and group share entries. A put waits until an earlier
//! entry is committed, and others join it meanwhile.
//!
//! Always true:
//! * a put that finds only a few others in progress is not delayed, and none waits longer than `MAX_DELAY`;
//! * values of different buckets never share an entry, so a bucket's deleted data is not kept for
//!   the sake of another bucket.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::{clock, task};
use minikv_base::ids::GroupId;
use minikv_base::types::NewVersion;
use minikv_proto::entry as wire;
use minikv_storage::log::WriteKind;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::shared_entry::{OpenEntry, SharedResult};
use crate::group::Group;

/// Bounds the wait behind a slow or distant group.
const MAX_DELAY: Duration = Duration::from_millis(10);
/// Raft already sends and fsyncs concurrent entries together, so sharing pays off only beyond a few.
const MAX_UNSHARED: usize = 4;

type QueueKey = (GroupId, u64);

/// Has an entry only while puts are in progress.
#[derive(Clone, Default)]
pub(crate) struct PutQueues(Arc<Mutex<BTreeMap<QueueKey, Queue>>>);

#[derive(Default)]
struct Queue {
    /// Entries that are collecting puts or are being committed.
    entries: usize,
    /// The entry that collects puts. Dropping the sender makes its task propose it.
    open: Option<(Arc<Mutex<OpenEntry>>, oneshot::Sender<()>)>,
}

pub(crate) enum QueuedPut {
    /// The caller proposes the put by itself, and holds the guard meanwhile.
    Alone(EntryGuard),
    Shared(BoxFuture<'static, SharedResult>),
}

/// Counts an entry until it is dropped.
pub(crate) struct EntryGuard(PutQueues, QueueKey);

impl Drop for EntryGuard {
    fn drop(&mut self) {
        let mut queues = self.0.0.lock();
        let Some(queue) = queues.get_mut(&self.1) else {
            return;
        };
        (queue.entries, queue.open) = (queue.entries - 1, None);
        if queue.entries == 0 {
            queues.remove(&self.1);
        }
    }
}

impl PutQueues {
    pub fn join(
        &self,
        group: &Arc<Group>,
        target: wire::Target,
        put: (&NewVersion, &[u8]),
    ) -> QueuedPut {
        let key = (group.id, target.bucket);
        let mut queues = self.0.lock();
        let queue = queues.entry(key).or_default();
        if let Some((open, _)) = &queue.open
            && let mut open = open.lock()
            && open.accepts(&target, Some(put))
        {
            return QueuedPut::Shared(Box::pin(open.join(target, Some(put))));
        }
        queue.entries += 1;
        let guard = EntryGuard(self.clone(), key);
        if queue.entries <= MAX_UNSHARED {
            return QueuedPut::Alone(guard);
        }
        let mut entry = OpenEntry::default();
        let result = entry.join(target, Some(put));
        let (entry, (close, closed)) = (Arc::new(Mutex::new(entry)), oneshot::channel());
        queue.open = Some((entry.clone(), close));
        drop(queues);
        // In its own task, so that no put depends on the client of another.
        let group = group.clone();
        task::spawn(async move {
            _ = clock::timeout(MAX_DELAY, closed).await;
            let entry = std::mem::take(&mut *entry.lock());
            entry.propose(&group, WriteKind::Ordinary).await;
            drop(guard);
        });
        QueuedPut::Shared(Box::pin(result))
    }
}
