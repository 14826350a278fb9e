//! Checkpoint bookkeeping of a replica: growth since the last checkpoint, which ones have started
//! and ended, and the log size at each.
//!
//! Always true: the locations that a checkpoint needs are durable before the checkpoint is
//! (`BeforeDurable`).
//!
//! Elsewhere: when a checkpoint is made and how much log is purged then (`group::checkpoint`); its
//! files (`engine`).

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::clock;
use minikv_base::types::KvError;
use minikv_storage::engine::{BeforeDurable, CheckpointInfo, EngineError};

use super::{AppliedMark, Replica};

/// The log that is retained for other replicas is purged in about this many steps.
const PURGE_STEPS: u64 = 16;
/// How many past checkpoints are tracked. They are a step apart, so they span more than that log.
const MAX_REMEMBERED: usize = 64;
/// How long one call waits for a checkpoint to end before the caller checks again.
const WAIT_INTERVAL: Duration = Duration::from_millis(100);

/// When a checkpoint is due.
#[derive(Clone, Copy, Debug)]
pub struct CheckpointLimits {
    pub log_bytes: u64,
    pub entries: u64,
    /// Log bytes retained behind a checkpoint for lagging replicas. One that lags further receives
    /// a snapshot.
    pub keep_bytes: u64,
}

/// The entries and bytes applied since the last checkpoint, which a crash would replay.
#[derive(Debug, Default)]
pub struct Growth {
    entries: AtomicU64,
    bytes: AtomicU64,
    /// Bytes that all groups had written to the meta stream when the last checkpoint began.
    meta_written_before: AtomicU64,
}

impl Growth {
    pub(super) fn reset(&self, meta_written: u64) {
        self.entries.store(0, Ordering::Relaxed);
        self.bytes.store(0, Ordering::Relaxed);
        self.meta_written_before
            .store(meta_written, Ordering::Relaxed);
    }

    pub(super) fn add(&self, entries: usize, bytes: usize) {
        self.entries.fetch_add(entries as u64, Ordering::Relaxed);
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn is_past(&self, limits: CheckpointLimits) -> bool {
        self.entries.load(Ordering::Relaxed) >= limits.entries
            || self.bytes.load(Ordering::Relaxed) >= limits.log_bytes
    }

    pub(crate) fn meta_written_before(&self) -> u64 {
        self.meta_written_before.load(Ordering::Relaxed)
    }
}

#[derive(Debug, Default)]
pub(super) struct CheckpointState {
    begun: u64,
    /// The number of checkpoints that have ended, including failed ones.
    ended: u64,
    made: u64,
    last_error: Option<String>,
    /// Indexes of past checkpoints, with the bytes that had been appended to the group's log when each began. Ascending.
    past: VecDeque<(u64, u64)>,
}

impl Replica {
    /// Begins a checkpoint of the rows as they are now, between two entries. The future writes it.
    pub(crate) fn begin_checkpoint(
        &self,
    ) -> BoxFuture<'static, Result<CheckpointInfo, EngineError>> {
        self.checkpoint.lock().begun += 1;
        self.growth.reset(self.store.meta_written());
        let ready = self.forget_until(None);
        // An engine may write more than its memtable, so after a failure, borrow all the reserved
        // space.
        let bytes = match self.checkpoint_error() {
            None => self.engine.overlay_bytes() as u64,
            Some(_) => u64::MAX,
        };
        let loan = match ready.and_then(|()| self.store.space_for_checkpoint(bytes)) {
            Ok(loan) => loan,
            Err(error) => return Box::pin(std::future::ready(Err(error))),
        };
        let store = self.store.clone();
        let before: BeforeDurable =
            Box::new(move || Box::pin(async move { store.checkpoint_places().await }));
        let writing = self.engine.checkpoint(Some(before));
        Box::pin(async move {
            let written = writing.await;
            drop(loan);
            written
        })
    }

    /// Whether this replica should write a checkpoint before it applies more entries. Proposers wait
    /// from twice the budget, but that does not slow down a replay, or a follower.
    pub(crate) fn is_far_over_budget(&self) -> bool {
        let budget = self.store.locations.overlay_budget();
        budget.used() > 3 * budget.limit()
            && self.engine.overlay_bytes() > budget.limit() / 8
            && self.checkpoint_error().is_none()
    }

    /// Records the outcome of a checkpoint.
    pub(crate) fn checkpoint_ended(&self, outcome: Result<CheckpointInfo, EngineError>) {
        let mut state = self.checkpoint.lock();
        state.ended += 1;
        match outcome {
            Ok(_) => {
                state.made += 1;
                state.last_error = None;
            }
            Err(error) => {
                tracing::warn!(group = %self.id, %error, "could not write a checkpoint");
                state.last_error = Some(error.to_string());
            }
        }
        drop(state);
        self.checkpoint_moved.notify_waiters();
    }

    /// How many checkpoints have begun, and how many have ended, written or not.
    pub fn checkpoints(&self) -> (u64, u64) {
        let state = self.checkpoint.lock();
        (state.begun, state.ended)
    }

    /// Waits briefly until more than `ended` checkpoints have ended. Returns whether they have.
    pub(crate) async fn checkpoint_after(&self, ended: u64) -> Result<bool, KvError> {
        let moved = self.checkpoint_moved.notified();
        tokio::pin!(moved);
        moved.as_mut().enable();
        if self.checkpoints().1 > ended {
            return Ok(true);
        }
        let _ = clock::timeout(WAIT_INTERVAL, moved).await;
        match self.stop_reason() {
            Some(why) => Err(KvError::Unavailable(why)),
            None => Ok(self.checkpoints().1 > ended),
        }
    }

    /// Checkpoints made since the process started.
    pub fn checkpoints_made(&self) -> u64 {
        self.checkpoint.lock().made
    }

    /// Why the last checkpoint was not written.
    pub(crate) fn checkpoint_error(&self) -> Option<String> {
        self.checkpoint.lock().last_error.clone()
    }

    /// Whether the log has grown by a step since the last tracked checkpoint.
    pub(crate) fn is_purge_step(&self, appended: u64) -> bool {
        let step = self.limits().keep_bytes / PURGE_STEPS;
        self.checkpoint
            .lock()
            .past
            .back()
            .is_none_or(|(_, at)| appended.abs_diff(*at) >= step)
    }

    /// Notes that the newest checkpoint began when `appended` bytes had been appended to the group's log.
    pub(crate) fn remember_checkpoint(&self, appended: u64) {
        if !self.is_purge_step(appended) {
            return;
        }
        let index = self.checkpoint_index();
        let past = &mut self.checkpoint.lock().past;
        past.push_back((index, appended));
        if past.len() > MAX_REMEMBERED {
            past.pop_front();
        }
    }

    /// Index of the newest checkpoint that began when at most `appended` bytes had been appended.
    pub(crate) fn checkpoint_before(&self, appended: u64) -> Option<u64> {
        let state = self.checkpoint.lock();
        let before = state.past.iter().take_while(|(_, at)| *at <= appended);
        before.last().map(|(index, _)| *index)
    }

    /// Index of the newest durable checkpoint.
    pub fn checkpoint_index(&self) -> u64 {
        let mark = AppliedMark::decode(self.engine.durable().applied.as_ref());
        mark.ok().and_then(|mark| mark.at).map_or(0, |at| at.index)
    }

    /// Whether entries were applied that the newest checkpoint lacks.
    pub(crate) fn is_ahead_of_checkpoint(&self) -> bool {
        self.applied() > self.checkpoint_index()
    }
}
