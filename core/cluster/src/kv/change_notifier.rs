//! Wakes readers of the change feed when there are new changes. Each node runs one watcher, however
//! many readers are waiting.
//!
//! ```text
//!   a group with a local replica ── applied an entry ──┐
//!   a remote group ──────────────── a replica responds ┴──> has the end of its feed moved? ──> wake all readers
//! ```
//! Always true:
//! * a reader is woken by any change that it did not see before it started waiting;
//! * nothing is polled while there are no readers;
//! * only a reader that wants each change at once adds to the cost of a write. Without one, readers
//!   are woken at intervals, and the leader may hold back commits (`raft::held_commits`).
//!
//! Elsewhere: waiting for a remote group (`group::remote_feed`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{Either, join_all};
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task::{self, race};
use minikv_base::erased::{Erased, WeakErased};
use minikv_base::ids::GroupId;
use minikv_state::read;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Inner, Kv};
use crate::group::remote_feed::RemoteFeed;

/// The polling interval for a remote group, unless its replica waits for a change.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);
/// Without urgent readers, each group wakes readers at most once in this time.
const BATCH_PAUSE: Duration = Duration::from_millis(10);
/// How often the other replicas are queried. This is needed because a partitioned or removed
/// replica stops applying entries without knowing it.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);
/// Bounds how often a reader that calls `pause` reads, whatever the write rate.
const PAUSE_PER_READ: Duration = Duration::from_micros(250);
const MAX_IDLE_CREDIT: Duration = Duration::from_millis(4);

/// A node's watcher of the change feed.
#[derive(Default)]
pub struct FeedWatcher {
    /// Every reader has a clone.
    news: Arc<FeedSignal>,
    /// Every reader that wants each change at once has a clone.
    urgency: Arc<()>,
    is_running: Mutex<bool>,
}

/// The signal that wakes readers. It is not a `watch` channel, which wakes its receivers in a
/// random order and would make simulations nondeterministic.
#[derive(Default)]
struct FeedSignal {
    count: AtomicU64,
    more: Notify,
}

impl FeedSignal {
    fn signal(&self) {
        self.count.fetch_add(1, Ordering::SeqCst);
        self.more.notify_waiters();
    }
}

/// Wakes one reader. See `Kv::changed`.
pub struct ChangeNotifier {
    news: Arc<FeedSignal>,
    seen: u64,
    urgency: Option<Arc<()>>,
    paused_until: Instant,
}

impl ChangeNotifier {
    /// For a reader that can wait a tenth of a second for a change, which makes writes cheaper.
    #[must_use]
    pub fn batched(mut self) -> ChangeNotifier {
        self.urgency = None;
        self
    }

    /// Pauses after a read. Recent idle time counts toward the pause, because a timer takes at least a
    /// millisecond, which would otherwise be added to every part of a transaction.
    pub async fn pause(&mut self, pause: Duration) {
        let now = clock::now();
        self.paused_until = self.paused_until.max(now - MAX_IDLE_CREDIT) + PAUSE_PER_READ + pause;
        if self.paused_until > now {
            clock::sleep_until(self.paused_until).await;
        }
    }

    /// Waits until there may be new changes since the previous call returned, or since the notifier
    /// was created.
    pub async fn wait(&mut self) {
        // Register before reading the count, so that no notification is missed in between.
        let more = self.news.more.notified();
        if self.news.count.load(Ordering::SeqCst) == self.seen {
            more.await;
        }
        self.seen = self.news.count.load(Ordering::SeqCst);
    }
}

impl Kv {
    /// Creates a notifier for a reader of `changes`. Create it before reading the first page, then
    /// wait on it whenever a page reports no more changes.
    pub fn changed(&self) -> ChangeNotifier {
        let look_out = &self.inner.look_out;
        // Clone before checking whether a watcher is running, because a watcher counts the readers
        // before it exits.
        let news = look_out.news.clone();
        let seen = news.count.load(Ordering::SeqCst);
        let urgency = Some(look_out.urgency.clone());
        let mut is_running = look_out.is_running.lock();
        if !*is_running {
            *is_running = true;
            task::spawn(run(Erased::downgrade(&self.inner)));
        }
        ChangeNotifier {
            news,
            seen,
            urgency,
            paused_until: clock::now() - MAX_IDLE_CREDIT,
        }
    }
}

impl FeedWatcher {
    fn is_urgent(&self) -> bool {
        Arc::strong_count(&self.urgency) > 1
    }

    /// Whether no readers remain. If so, this watcher must exit, and the next reader starts a new
    /// one.
    fn ends(&self) -> bool {
        let mut is_running = self.is_running.lock();
        *is_running = Arc::strong_count(&self.news) > 1;
        !*is_running
    }
}

impl Drop for FeedWatcher {
    /// The node is stopping. Each reader finds that out from its next page.
    fn drop(&mut self) {
        self.news.signal();
    }
}

/// Watches all groups until no readers remain.
async fn run(kv: WeakErased<Inner>) {
    let mut groups = groups_of(&kv);
    while let Some(known) = groups {
        let looks = known.iter().map(|group| look_out(kv.clone(), *group));
        let looks = join_all(looks);
        let others = other_groups(&kv, &known);
        groups = match race(others, looks).await {
            Either::Left(others) => others,
            // The node has stopped.
            Either::Right(_) => None,
        };
    }
}

/// Returns `None` if the node has stopped, or if no readers remain, in which case the next reader
/// starts a new watcher.
fn groups_of(kv: &WeakErased<Inner>) -> Option<Vec<GroupId>> {
    let kv = kv.upgrade().filter(|kv| !kv.look_out.ends())?;
    Some(kv.router.map().groups().collect())
}

/// Returns when the set of groups to watch has changed.
async fn other_groups(kv: &WeakErased<Inner>, known: &[GroupId]) -> Option<Vec<GroupId>> {
    loop {
        clock::sleep(CONFIRM_INTERVAL).await;
        let groups = groups_of(kv);
        if groups.as_deref() != Some(known) {
            return groups;
        }
    }
}

/// Notifies readers whenever the end of one group's feed moves.
async fn look_out(kv: WeakErased<Inner>, id: GroupId) {
    let (mut known, mut applied, mut sure_at) = (None, 0, clock::now());
    let mut remote = RemoteFeed::default();
    loop {
        let looked_at = clock::now();
        let found = kv
            .upgrade()
            .map(|kv| (kv.router.groups.get(id), kv.look_out.is_urgent()));
        let (group, is_urgent) = match found {
            Some((Ok(group), is_urgent)) => (group, is_urgent),
            Some((Err(_), _)) => {
                clock::sleep(LOOK_INTERVAL).await;
                continue;
            }
            None => return,
        };
        let activity = group.next_activity();
        if group.replica.applied() != applied {
            applied = group.replica.applied();
            sure_at = looked_at;
        }
        if is_urgent {
            group.note_watched();
        }
        let polled = match known {
            Some(end) if is_urgent && group.is_remote() => {
                // A replica that lags has old changes for every poll. Only the first request after
                // `clear`, and a poll without a change, prove that it is current.
                if sure_at.elapsed() >= CONFIRM_INTERVAL {
                    remote.clear();
                    sure_at = looked_at;
                }
                let polled = group.poll_feed(&mut remote, end).await;
                if polled == known {
                    sure_at = clock::now();
                }
                polled
            }
            _ => None,
        };
        let end = if polled.is_some() {
            Ok(polled)
        } else {
            remote.clear();
            if sure_at.elapsed() < CONFIRM_INTERVAL {
                group.query_stale(read::end_of_feed).await
            } else {
                sure_at = looked_at;
                group.query(read::end_of_feed).await
            }
        };
        // If the query failed, readers keep waiting, because their reads would fail too.
        if let Ok(end) = end
            && end != known
        {
            known = end;
            let Some(kv) = kv.upgrade() else { return };
            kv.look_out.news.signal();
            if is_urgent && group.is_remote() {
                continue;
            }
        }
        // Nothing is applied locally for a remote group.
        let deadline = if group.is_remote() || group.is_older_than_answers() {
            polled.map_or_else(clock::now, |_| looked_at) + LOOK_INTERVAL
        } else {
            (clock::now() + LOOK_INTERVAL).max(sure_at + CONFIRM_INTERVAL)
        };
        _ = clock::timeout_at(deadline, activity).await;
        drop(group);
        if is_urgent {
            task::yield_now().await;
        } else {
            clock::sleep_until(looked_at + BATCH_PAUSE).await;
        }
    }
}
