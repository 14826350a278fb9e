//! Serializes the records that requests have queued in memory, and closes a batch every second.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::jobs::JobError;

use super::Audit;
use super::batch::Packed;
use super::journal::Journal;
use super::record::Lines;
use super::writer::AuditBatch;

/// A killed process loses the records of up to this interval.
const TICK: Duration = Duration::from_millis(100);
/// Ticks per batch.
const TICKS: u32 = 10;
/// How long to wait for new records after a failed batch.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Text length at which a batch is closed early. Once compressed, it usually fits in one log entry.
const MAX_TEXT: usize = 256 << 10;

pub async fn run(audit: Audit, journal: Arc<Journal>) {
    let inner = &audit.inner;
    let job = inner.store.kv().jobs().register("audit-buffer");
    let mut last_ms = inner.closed.lock().last_ms();
    let mut lost_before = 0;
    let mut is_losing = false;
    let mut has_failed = false;
    loop {
        if has_failed {
            // Runs again without new records, to record the loss and to clear the job's error.
            let _ = clock::timeout(RETRY_DELAY, inner.came.notified()).await;
        } else {
            inner.came.notified().await;
        }
        let now = audit.now_ms();
        // Two batches never have the same time, even if the clock was set back.
        let at_ms = now.max(last_ms + 1);
        last_ms = at_ms;
        let (mut lines, mut file, mut seen) = (Lines::default(), None, 0);
        let mut buffered = Ok(());
        for _ in 0..TICKS {
            if !inner.stopping.load(Ordering::Acquire) {
                clock::sleep(TICK).await;
            }
            let told = std::mem::take(&mut *inner.waiting.lock());
            for tell in told {
                tell(&mut lines);
            }
            let lost = audit.lost();
            lines.add_missing(now, "AuditRecordsLost", lost - lost_before);
            lost_before = lost;
            if lines.text().len() > seen {
                if let Some(cause) = journal.append(&mut file, at_ms, &lines.text()[seen..]) {
                    let why = format!("cannot write the audit journal: {cause}");
                    buffered = Err(JobError::transient(why));
                }
                seen = lines.text().len();
            }
            if seen >= MAX_TEXT || inner.stopping.load(Ordering::Acquire) {
                break;
            }
        }
        let left_out = lines.take_left_out();
        lines.add_missing(now, "RefusalsNotRecorded", left_out);
        let is_last = inner.stopping.load(Ordering::Acquire);
        let closed = Packed::new(lines.text());
        {
            let mut all = inner.closed.lock();
            let refused = match closed {
                Ok(_) if lines.records() == 0 => None,
                Ok(packed) => all.push(AuditBatch { at_ms, packed }),
                Err(_) => Some(lines.records()),
            };
            if let Some(records) = refused {
                inner.lost.fetch_add(records, Ordering::Relaxed);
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
        if is_last || !inner.waiting.lock().is_empty() {
            inner.came.notify_one();
        }
        if is_last && inner.waiting.lock().is_empty() {
            return;
        }
    }
}
