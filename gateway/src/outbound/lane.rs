//! Follows the feed of changes for one target, from where it stopped.
//!
//! ```text
//!   feed ── page ── what the receiver wants ── pass ── pass ── ... all taken ── the position moves ── next page
//!                                                 └─ back-off, up to a minute
//! ```
//! Always true:
//! * a change is passed over only when the receiver has taken it, or does not want it. So each comes at least once;
//! * the position is written at most every few seconds, and only when it moved;
//! * a lane waits for its own target alone.
//!
//! Elsewhere: which node runs it (`runner`), the order within a page (`pass`), what taking a change means (`webhook`).

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use minikv_core::env::clock::{self, Instant};
use minikv_core::jobs::{Job, JobError};
use minikv_core::kv::{ChangeFilter, ChangesError, KeyChange, Kv, KvError};
use parking_lot::Mutex;

use super::client::SendError;
use super::pass::{self, Pass, Queue};
use super::progress::{self, Progress};

/// Changes that are read together.
const PAGE: usize = 512;
/// Requests at a time. One after a pass in which nothing was taken.
const WORKERS: usize = 16;
const SHORTEST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
const SAVE_INTERVAL: Duration = Duration::from_secs(3);
/// Of the text of an error that is kept.
const MAX_ERROR: usize = 300;

/// Takes changes: a webhook, or a store elsewhere.
#[async_trait]
pub trait Receiver: Send + Sync + 'static {
    /// Learns what is wanted now, from a linearizable read. Whether it is something else than before.
    async fn refresh(&self) -> Result<bool, KvError>;

    /// Which changes are read at all.
    fn filter(&self) -> ChangeFilter;

    /// Asked again before each attempt.
    fn wants(&self, change: &KeyChange) -> bool;

    /// Changes are gone that it may have wanted. Newer ones follow.
    fn missed(&self) {}

    /// `Ok` once the change is safe there. It may come again, and comes after all earlier ones of its key.
    async fn take(&self, change: &KeyChange) -> Result<(), SendError>;
}

/// Of one target, since this process started.
#[derive(Default, Debug)]
pub struct Counts {
    pub delivered: AtomicU64,
    pub failed: AtomicU64,
    /// How often changes were gone before the target took them.
    pub gaps: AtomicU64,
    /// When the oldest change happened that waits, in ms since 1970. 0: none.
    pub oldest_ms: AtomicU64,
}

pub struct Lane {
    kv: Kv,
    target: String,
    receiver: Arc<dyn Receiver>,
    counts: Arc<Counts>,
    state: Mutex<State>,
}

struct State {
    now: Progress,
    written: Option<Progress>,
    /// Of the row.
    revision: u64,
    /// Since the last attempt to write.
    written_at: Instant,
}

async fn wait_for_store(job: &Job, error: KvError) {
    job.failed(error);
    clock::sleep(SHORTEST_PAUSE).await;
}

impl Lane {
    /// `progress` and `revision`: as the row has them, or where to begin.
    pub fn new(
        kv: Kv,
        target: &str,
        receiver: Arc<dyn Receiver>,
        counts: Arc<Counts>,
        (now, revision): (Progress, u64),
    ) -> Lane {
        let state = State {
            now,
            written: None,
            revision,
            written_at: clock::now(),
        };
        Lane {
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
            // Somebody may have asked for changes of this page before they happened, and after the last look.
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
                    // Either way there is something to do.
                    false => _ = clock::timeout(SAVE_INTERVAL, changed.wait()).await,
                }
            }
        }
    }

    /// The target was away for so long that changes it wants are gone: go on from now, and say so.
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
            "events are missing: the target was away for so long that older changes are not kept any more; it gets events from now on"
        );
        Ok(())
    }

    /// Returns when the receiver has taken all that it wants of them.
    async fn deliver(&self, changes: Vec<KeyChange>, job: &Job, saving: &Job) {
        let wanted = changes.into_iter();
        let wanted = wanted.filter(|change| self.receiver.wants(change));
        let mut queues = pass::queues(wanted.collect());
        let (mut workers, mut pause) = (WORKERS, SHORTEST_PAUSE);
        while !queues.is_empty() {
            let oldest = pass::oldest(&queues);
            let waits = oldest.unwrap_or_default();
            self.counts.oldest_ms.store(waits, Ordering::Relaxed);
            let tried = Mutex::new(Pass::new(queues, workers));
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
            // Rules may have been deleted. If nobody knows, those that were there count.
            if let Err(error) = self.receiver.refresh().await {
                job.failed(error);
            }
        }
        self.counts.oldest_ms.store(0, Ordering::Relaxed);
        let told = &mut self.state.lock().now.told;
        if told.error.take().is_some() {
            told.behind_since_ms = None;
            tracing::info!(to = %self.target, "the target takes events again");
        }
    }

    fn tell_failure(&self, queues: &VecDeque<Queue>, error: String) {
        let told = &mut self.state.lock().now.told;
        let error: String = error.chars().take(MAX_ERROR).collect();
        if told.error.as_ref() != Some(&error) {
            tracing::warn!(to = %self.target, error, "the target takes no events; they wait");
        }
        told.behind_since_ms = pass::oldest(queues);
        told.error = Some(error);
    }

    async fn work(&self, pass: &Mutex<Pass>) {
        loop {
            let Some(mut queue) = pass.lock().next() else {
                return;
            };
            while let Some(change) = queue.front() {
                // Its rule may have been deleted while the target was down.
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

    /// Writes how far the target has come.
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
        // Another node did this work for a moment, or the outcome of the last write was not known.
        let (found, revision) = progress::read(&self.kv, &self.target).await?;
        let mut state = self.state.lock();
        state.revision = revision;
        if let Some(found) = found {
            state.now.token = state.now.token.later(&found.token);
        }
        Ok(())
    }
}
