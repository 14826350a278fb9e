//! Serializes the records that requests have queued in memory, and closes a batch every second.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::jobs::JobError;

use super::batch::Packed;
use super::journal::Journal;
use super::record::Lines;
use super::refusals::Refusals;
use super::retention::AuditRetention;
use super::writer::AuditBatch;
use super::{Audit, DeferredRecords};

/// How often queued records are written to the journal. A killed process loses the records of at
/// most this interval.
const TICK: Duration = Duration::from_millis(100);
/// With this many requests in the queue, a tick begins at once.
const BACKLOG: usize = 4096;
/// Ticks per batch.
const TICKS: u32 = 10;
/// How long to wait for new records after a failed batch.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Text length at which a batch is closed early. Once compressed, it usually fits in one log entry.
const MAX_TEXT: usize = 256 << 10;
/// Text length at which the remaining requests of a tick are left to the next batch.
const SPLIT_TEXT: usize = 1 << 20;
/// The same for the text with one line per key, which a search must decompress.
const SPLIT_EXPANDED: usize = 4 << 20;

/// Tracks the `AuditRecordsLost` markers, so that a dropped batch does not take their counts with it.
#[derive(Default)]
struct LossMarkers {
    /// The lost records that markers in queued batches account for.
    queued: u64,
    /// The same, including the markers in the open batch.
    written: u64,
    in_open_batch: u64,
}

impl LossMarkers {
    /// The count for a new marker in the open batch, given the total lost so far. Zero means no marker.
    fn unreported(&mut self, lost: u64) -> u64 {
        let count = lost - std::mem::replace(&mut self.written, lost);
        self.in_open_batch += u64::from(count > 0);
        count
    }

    /// Returns the number of markers in the batch.
    fn end_batch(&mut self, is_queued: bool) -> u64 {
        if is_queued {
            self.queued = self.written;
        } else {
            self.written = self.queued;
        }
        std::mem::take(&mut self.in_open_batch)
    }
}

pub async fn run(audit: Audit, journal: Arc<Journal>, keep: AuditRetention) {
    let inner = &audit.inner;
    let job = inner.store.kv().jobs().register("audit-buffer");
    let mut last_ms = inner.closed.lock().last_ms();
    let mut losses = LossMarkers::default();
    let (began, mut refusals) = (clock::now(), Refusals::new(keep));
    let mut is_losing = false;
    let mut has_failed = false;
    // The requests that were taken from the queue, but are in no batch yet.
    let mut taken = Vec::<DeferredRecords>::new().into_iter();
    loop {
        if has_failed || refusals.has_unreported() {
            // Runs again without new records, to record what is missing and to clear the job's error.
            let _ = clock::timeout(RETRY_DELAY, inner.came.notified()).await;
        } else {
            inner.came.notified().await;
        }
        let now = audit.now_ms();
        // Two batches never have the same time, even if the clock was set back.
        let at_ms = now.max(last_ms + 1);
        last_ms = at_ms;
        let mut lines = Lines::new(refusals.allowance(began.elapsed()));
        let (mut file, mut seen) = (None, 0);
        let mut buffered = Ok(());
        for _ in 0..TICKS {
            if taken.len() == 0 {
                let has_backlog = inner.waiting.lock().len() >= BACKLOG;
                if !has_backlog && !inner.stopping.load(Ordering::Acquire) {
                    clock::sleep(TICK).await;
                }
                taken = std::mem::take(&mut *inner.waiting.lock()).into_iter();
            }
            while lines.text().len() < SPLIT_TEXT
                && lines.expanded_len() < SPLIT_EXPANDED
                && let Some(write) = taken.next()
            {
                write(&mut lines);
            }
            lines.add_missing(now, "AuditRecordsLost", losses.unreported(audit.lost()));
            if lines.text().len() > seen {
                if let Some(cause) = journal
                    .append(&mut file, at_ms, &lines.text()[seen..])
                    .await
                {
                    let why = format!("cannot write the audit journal: {cause}");
                    buffered = Err(JobError::transient(why));
                }
                seen = lines.text().len();
            }
            if seen >= MAX_TEXT
                || lines.expanded_len() >= SPLIT_EXPANDED
                || inner.stopping.load(Ordering::Acquire)
            {
                break;
            }
        }
        let is_last = inner.stopping.load(Ordering::Acquire) && taken.len() == 0;
        let left_out = refusals.end_batch(&mut lines, is_last);
        lines.add_missing(now, "RefusalsNotRecorded", left_out);
        let closed = Packed::new(lines.text());
        {
            let mut all = inner.closed.lock();
            let refused = match closed {
                Ok(_) if lines.records() == 0 => None,
                Ok(packed) => all.push(AuditBatch { at_ms, packed }),
                Err(_) => Some(lines.records()),
            };
            let markers = losses.end_batch(refused.is_none());
            if let Some(records) = refused {
                inner.lost.fetch_add(records - markers, Ordering::Relaxed);
                journal.remove(at_ms);
                buffered = Err(JobError::transient(
                    "audit records cannot be queued and are dropped",
                ));
                if !is_losing {
                    tracing::warn!(
                        "cannot write the audit trail to the store; records are dropped until writes succeed"
                    );
                }
            }
            is_losing = refused.is_some();
            if is_last && inner.waiting.lock().is_empty() {
                all.end();
            }
        }
        has_failed = job.report(buffered).is_none();
        inner.is_closed.notify_one();
        // Records that arrived after the last check did not trigger a notification.
        if is_last || taken.len() > 0 || !inner.waiting.lock().is_empty() {
            inner.came.notify_one();
        }
        if is_last && inner.waiting.lock().is_empty() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loss_is_reported_again_if_its_marker_was_dropped() {
        let mut losses = LossMarkers::default();
        assert_eq!((losses.unreported(40), losses.unreported(40)), (40, 0));
        assert_eq!(losses.end_batch(false), 1);
        assert_eq!(losses.unreported(45), 45);
        assert_eq!(losses.end_batch(true), 1);
        assert_eq!(losses.unreported(47), 2);
    }
}
