//! Commits concurrent small puts to one bucket in rounds. A round has about one entry per group, and
//! proposes them all at once, so that they also share writes to the network and fsyncs.
//!
//! ```text
//!   round:   |-- commit --|-- linger --|-- commit --|-- linger --|
//!   puts:      a  b         c d e f g   (a to g)
//! ```
//! After a commit, the next round lingers for the clients that have just received their responses.
//! Otherwise they would form two halves that take turns, with twice the rounds and twice the latency.
//!
//! Always true:
//! * puts to a bucket with only a few in progress are not delayed, whatever other buckets do;
//! * no put waits longer than `MAX_COMMIT_WAIT` plus `MAX_LINGER`;
//! * values of different buckets never share an entry, so a bucket's deleted data is not kept for
//!   the sake of another bucket.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::task::race;
use minikv_base::env::{clock, task};
use minikv_base::types::NewVersion;
use minikv_proto::entry as wire;
use minikv_storage::log::WriteKind;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::shared_entry::{MAX_SHARED_VALUE_BYTES, OpenEntry, SharedResult};
use crate::group::Group;

/// For larger values, the cost of a round is small beside that of their bytes.
pub(crate) const MAX_QUEUED_BYTES: usize = 16 << 10;
/// Larger values may move to drives, which values in a shared entry cannot.
const MAX_SHARED_WITH_DRIVES: usize = 1 << 10;
/// Bounds the wait behind a slow or distant group.
const MAX_COMMIT_WAIT: Duration = Duration::from_millis(30);
const MAX_LINGER: Duration = Duration::from_millis(10);
const FIRST_LINGER: Duration = Duration::from_millis(1);
/// Raft already sends and fsyncs concurrent entries together, so rounds pay off only beyond a few puts.
const MAX_UNSHARED: usize = 6;
/// A round with this many puts waits for nothing.
const FULL_ROUND: usize = 128;

/// By bucket. A bucket has a queue only while it has puts or a round.
#[derive(Clone, Default)]
pub(crate) struct PutQueues(Arc<Mutex<BTreeMap<u64, Queue>>>);

#[derive(Default)]
struct Queue {
    /// Puts that are waiting or being committed.
    active: usize,
    /// The highest `active` since the last round began, which estimates the number of clients.
    peak: usize,
    /// Set while `run_rounds` runs.
    next: Option<Round>,
}

#[derive(Default)]
struct Round {
    puts: usize,
    /// The number of puts at which `complete` is notified.
    expected: usize,
    complete: Arc<Notify>,
    entries: Vec<(Arc<Group>, OpenEntry)>,
    unshared: Vec<oneshot::Sender<RoundGuard>>,
}

/// The next round waits until all of these are dropped.
pub(crate) type RoundGuard = Arc<oneshot::Sender<()>>;

pub(crate) enum QueuedPut {
    /// The caller proposes the put now.
    Alone,
    /// The caller proposes the put when it receives the guard, and holds that meanwhile.
    InRound(oneshot::Receiver<RoundGuard>),
    Shared(BoxFuture<'static, SharedResult>),
}

/// Counts a put until it is dropped.
pub(crate) struct ActivePut<'a>(&'a PutQueues, u64);

impl Drop for ActivePut<'_> {
    fn drop(&mut self) {
        self.0.update(self.1, |queue| queue.active -= 1);
    }
}

impl Round {
    fn expect(&mut self, puts: usize) -> Arc<Notify> {
        self.expected = puts.min(FULL_ROUND);
        if self.puts >= self.expected {
            self.complete.notify_one();
        }
        self.complete.clone()
    }

    fn join(
        &mut self,
        group: &Arc<Group>,
        target: wire::Target,
        put: (&NewVersion, &[u8]),
        is_shared: bool,
    ) -> QueuedPut {
        self.puts += 1;
        if self.puts == self.expected {
            self.complete.notify_one();
        }
        if !is_shared {
            let (sender, guard) = oneshot::channel();
            self.unshared.push(sender);
            return QueuedPut::InRound(guard);
        }
        let newest = self.entries.iter().rposition(|(of, _)| of.id == group.id);
        let open = newest.filter(|at| self.entries[*at].1.accepts(&target, Some(put)));
        let at = open.unwrap_or_else(|| {
            self.entries.push((group.clone(), OpenEntry::default()));
            self.entries.len() - 1
        });
        QueuedPut::Shared(Box::pin(self.entries[at].1.join(target, Some(put))))
    }

    /// The result resolves when all puts have finished.
    fn propose(self) -> oneshot::Receiver<()> {
        let (sender, finished) = oneshot::channel();
        let guard = Arc::new(sender);
        for (group, entry) in self.entries {
            let guard = guard.clone();
            // In its own task, so that no put depends on the client of another.
            task::spawn(async move {
                entry.propose(&group, WriteKind::Ordinary).await;
                drop(guard);
            });
        }
        for put in self.unshared {
            // That put may have been canceled.
            let _ = put.send(guard.clone());
        }
        finished
    }
}

impl Queue {
    /// Takes the next round. Opens another one, and returns its notification, if the bucket is still busy.
    fn begin_round(&mut self) -> (Round, Option<Arc<Notify>>) {
        let round = self.next.take().unwrap_or_default();
        let is_busy = round.puts > 0 && self.peak > MAX_UNSHARED;
        self.peak = self.active;
        (round, is_busy.then(|| self.expect(FULL_ROUND)))
    }

    fn expect(&mut self, puts: usize) -> Arc<Notify> {
        self.next.get_or_insert_default().expect(puts)
    }
}

impl PutQueues {
    pub fn join(
        &self,
        group: &Arc<Group>,
        target: wire::Target,
        put: (&NewVersion, &[u8]),
        has_drives: bool,
    ) -> (ActivePut<'_>, QueuedPut) {
        let max_shared = if has_drives {
            MAX_SHARED_WITH_DRIVES
        } else {
            MAX_SHARED_VALUE_BYTES
        };
        let is_shared = put.1.len() <= max_shared;
        let bucket = target.bucket;
        let (first_round, queued) = self.update(bucket, |queue| {
            queue.active += 1;
            queue.peak = queue.peak.max(queue.active);
            let becomes_busy = queue.next.is_none() && queue.active > MAX_UNSHARED;
            let first_round = becomes_busy.then(|| queue.expect(FULL_ROUND));
            let queued = queue
                .next
                .as_mut()
                .map(|round| round.join(group, target, put, is_shared));
            (first_round, queued.unwrap_or(QueuedPut::Alone))
        });
        if let Some(complete) = first_round {
            task::spawn(self.clone().run_rounds(bucket, complete));
        }
        (ActivePut(self, bucket), queued)
    }

    fn update<T>(&self, bucket: u64, change: impl FnOnce(&mut Queue) -> T) -> T {
        let mut queues = self.0.lock();
        let queue = queues.entry(bucket).or_default();
        let result = change(queue);
        if queue.active == 0 && queue.next.is_none() {
            queues.remove(&bucket);
        }
        result
    }

    async fn run_rounds(self, bucket: u64, mut complete: Arc<Notify>) {
        let mut linger = FIRST_LINGER;
        loop {
            _ = clock::timeout(linger, complete.notified()).await;
            let (round, next) = self.update(bucket, Queue::begin_round);
            let (began, finished) = (clock::now(), round.propose());
            let Some(full) = next else { return };
            _ = clock::timeout(MAX_COMMIT_WAIT, race(finished, full.notified())).await;
            linger = began.elapsed().min(MAX_LINGER);
            complete = self.update(bucket, |queue| queue.expect(queue.peak));
        }
    }
}
