//! The delivery queue for one target. It follows the change feed from its saved position.
//!
//! ```text
//!   feed ── page ── filter for the receiver ── pass ── pass ── ... all delivered ── advance position ── next page
//!                                                 └─ back-off, up to a minute
//! ```
//! Always true:
//! * the queue advances past a change only if the receiver has accepted it or does not want it, so
//!   delivery is at least once;
//! * the position is saved at most every few seconds, and only if it moved;
//! * a queue waits only for its own target.
//!
//! Elsewhere: which node runs it (`runner`), ordering within a page (`attempt`), how a change is
//! delivered (`notifier`).

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use minikv_base::env::clock::{self, Instant};
use minikv_base::jobs::{Job, JobError};
use minikv_cluster::kv::{ChangeFilter, ChangesError, KeyChange, Kv, KvError};
use parking_lot::Mutex;

use super::attempt::{self, DeliveryAttempt, Queue};
use super::client::SendError;
use super::progress::{self, DeliveryProgress};

/// The number of changes read at once.
const PAGE: usize = 512;
/// The number of concurrent requests. It drops to one after a pass that delivered nothing.
const WORKERS: usize = 16;
const SHORTEST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
const SAVE_INTERVAL: Duration = Duration::from_secs(3);
/// The maximum length of a stored error message.
const MAX_ERROR: usize = 300;

/// Receives changes: a notification target or a remote store.
#[async_trait]
pub trait Receiver: Send + Sync + 'static {
    /// Reloads the rules with a linearizable read. Returns whether they changed.
    async fn refresh(&self) -> Result<bool, KvError>;

    /// Selects the changes to read from the feed.
    fn filter(&self) -> ChangeFilter;

    /// Whether the receiver wants this change. Checked again before each attempt.
    fn wants(&self, change: &KeyChange) -> bool;

    /// Called when changes that the receiver might have wanted were dropped from the feed. Delivery
    /// continues with newer changes.
    fn missed(&self) {}

    /// Returns `Ok` once the receiver has the change. A change may be delivered again, and always
    /// follows all earlier changes to its key.
    async fn take(&self, change: &KeyChange) -> Result<(), SendError>;
}

/// Counters for one target since this process started.
#[derive(Default, Debug)]
pub struct DeliveryCounts {
    pub delivered: AtomicU64,
    pub failed: AtomicU64,
    /// How many times changes were dropped before the target received them.
    pub gaps: AtomicU64,
    /// The time of the oldest pending change, in ms since 1970, or 0 if nothing is pending.
    pub oldest_ms: AtomicU64,
}

pub struct DeliveryQueue {
    kv: Kv,
    target: String,
    receiver: Arc<dyn Receiver>,
    counts: Arc<DeliveryCounts>,
    state: Mutex<State>,
}

struct State {
    now: DeliveryProgress,
    written: Option<DeliveryProgress>,
    /// The revision of the progress row.
    revision: u64,
    /// The time of the last attempt to save.
    written_at: Instant,
}

async fn wait_for_store(job: &Job, error: KvError) {
    job.failed(error);
    clock::sleep(SHORTEST_PAUSE).await;
}

impl DeliveryQueue {
    /// `progress` and `revision` come from the stored row, or give the start position.
    pub fn new(
        kv: Kv,
        target: &str,
        receiver: Arc<dyn Receiver>,
        counts: Arc<DeliveryCounts>,
        (now, revision): (DeliveryProgress, u64),
    ) -> DeliveryQueue {
        let state = State {
            now,
            written: None,
            revision,
            written_at: clock::now(),
        };
        DeliveryQueue {
            kv,
            target: target.to_owned(),
            receiver,
            counts,
            state: Mutex::new(state),
        }
    }

    /// Runs until it is aborted.
    pub async fn follow(self: Arc<Self>) {
        let job = self.kv.jobs().register_for("delivery", &self.target);
        let saving = self
            .kv
            .jobs()
            .register_for("delivery-position", &self.target);
        let mut changed = self.kv.changed();
        loop {
            let after = self.state.lock().now.token.clone();
            let page = self.kv.changes(&after, &self.receiver.filter(), PAGE).await;
            // A rule for changes in this page may have been added since the last refresh.
            match self.receiver.refresh().await {
                Ok(false) => {}
                Ok(true) => continue,
                Err(error) => {
                    wait_for_store(&job, error).await;
                    continue;
                }
            }
            let is_last = match page {
                Ok(page) => {
                    self.deliver(page.changes, &job, &saving).await;
                    job.succeeded();
                    self.state.lock().now.token = page.next;
                    !page.more
                }
                Err(ChangesError::TooOld) => {
                    if let Err(error) = self.skip_gap().await {
                        wait_for_store(&job, error).await;
                    }
                    false
                }
                Err(ChangesError::Kv(error)) => {
                    wait_for_store(&job, error).await;
                    false
                }
            };
            self.save_if_due(&saving).await;
            if is_last {
                match self.is_saved() {
                    true => changed.wait().await,
                    // A timeout and a change both mean that there is work.
                    false => _ = clock::timeout(SAVE_INTERVAL, changed.wait()).await,
                }
            }
        }
    }

    /// Resumes from the current end of the feed and reports the gap. Called when the target was
    /// offline for so long that changes it wants were dropped.
    async fn skip_gap(&self) -> Result<(), KvError> {
        let now = self.kv.feed_now().await?;
        self.receiver.missed();
        let mut state = self.state.lock();
        state.now.token = now;
        state.now.told.gaps += 1;
        state.now.told.gap_ms = Some(self.kv.now_ms());
        self.counts.gaps.fetch_add(1, Ordering::Relaxed);
        tracing::error!(
            to = %self.target,
            "events are missing: the target was offline for longer than changes are retained; delivery resumes with new events"
        );
        Ok(())
    }

    /// Returns once the receiver has accepted every change that it wants.
    async fn deliver(&self, changes: Vec<KeyChange>, job: &Job, saving: &Job) {
        let wanted = changes.into_iter();
        let wanted = wanted.filter(|change| self.receiver.wants(change));
        let mut queues = attempt::queues(wanted.collect());
        let (mut workers, mut pause) = (WORKERS, SHORTEST_PAUSE);
        while !queues.is_empty() {
            let oldest = attempt::oldest(&queues);
            let waits = oldest.unwrap_or_default();
            self.counts.oldest_ms.store(waits, Ordering::Relaxed);
            let tried = Mutex::new(DeliveryAttempt::new(queues, workers));
            join_all((0..workers).map(|_| self.work(&tried))).await;
            let tried = tried.into_inner();
            let (taken, error) = (tried.taken, tried.error.clone());
            queues = tried.rest();
            let Some(error) = error else { continue };
            (workers, pause) = match taken {
                0 => (1, pause),
                _ => (WORKERS, SHORTEST_PAUSE),
            };
            self.tell_failure(&queues, error);
            // The error itself may name the destination's address, which only root may see.
            job.failed(JobError::transient(
                "the destination does not accept changes; see `minikv target ls` or `minikv replication status`",
            ));
            self.save_if_due(saving).await;
            clock::sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
            // Rules may have been deleted. If the refresh fails, the previous rules still apply.
            if let Err(error) = self.receiver.refresh().await {
                job.failed(error);
            }
        }
        self.counts.oldest_ms.store(0, Ordering::Relaxed);
        let told = &mut self.state.lock().now.told;
        if told.error.take().is_some() {
            told.behind_since_ms = None;
            tracing::info!(to = %self.target, "the target is accepting events again");
        }
    }

    fn tell_failure(&self, queues: &VecDeque<Queue>, error: String) {
        let told = &mut self.state.lock().now.told;
        let error: String = error.chars().take(MAX_ERROR).collect();
        if told.error.as_ref() != Some(&error) {
            tracing::warn!(to = %self.target, error, "the target is not accepting events; they remain queued");
        }
        told.behind_since_ms = attempt::oldest(queues);
        told.error = Some(error);
    }

    async fn work(&self, pass: &Mutex<DeliveryAttempt>) {
        loop {
            let Some(mut queue) = pass.lock().next() else {
                return;
            };
            while let Some(change) = queue.front() {
                // The change's rule might have been deleted while the target was down.
                if self.receiver.wants(change) {
                    if let Err(error) = self.receiver.take(change).await {
                        self.counts.failed.fetch_add(1, Ordering::Relaxed);
                        pass.lock().fail(queue, error.to_string());
                        break;
                    }
                    self.counts.delivered.fetch_add(1, Ordering::Relaxed);
                    pass.lock().taken += 1;
                }
                queue.pop_front();
            }
        }
    }

    fn is_saved(&self) -> bool {
        let state = self.state.lock();
        state.written.as_ref() == Some(&state.now)
    }

    async fn save_if_due(&self, saving: &Job) {
        let is_due = self.state.lock().written_at.elapsed() >= SAVE_INTERVAL;
        if is_due {
            saving.report(self.save().await);
        }
    }

    /// Saves the target's position.
    pub async fn save(&self) -> Result<(), KvError> {
        if self.is_saved() {
            return Ok(());
        }
        let (now, revision) = {
            let mut state = self.state.lock();
            state.written_at = clock::now();
            (state.now.clone(), state.revision)
        };
        if progress::write(&self.kv, &self.target, revision, Some(&now)).await? {
            let mut state = self.state.lock();
            state.revision = revision + 1;
            state.written = Some(now);
            return Ok(());
        }
        // Another node briefly ran this queue, or the outcome of the last write was unknown.
        let (found, revision) = progress::read(&self.kv, &self.target).await?;
        let mut state = self.state.lock();
        state.revision = revision;
        if let Some(found) = found {
            state.now.token = state.now.token.later(&found.token);
        }
        Ok(())
    }
}
