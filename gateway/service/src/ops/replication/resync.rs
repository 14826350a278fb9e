//! Scans all versions of a bucket and sends those that the destination is missing.
//!
//! ```text
//!   page of versions ── by key ── check destination ── send newer versions, oldest first ── next page
//! ```
//! Always true:
//! * the scan resumes where it left off after a restart;
//! * no version is inserted below a newer version of the same key, because S3 has no call for that;
//! * the saved position never passes a key that is still to be retried, but later keys are
//!   attempted in the meantime.
//!
//! Elsewhere: what is done for each key (`compare`).

use std::time::Duration;

use futures::{StreamExt, stream};
use minikv_base::env::clock;
use minikv_base::env::task::read_ahead_unordered;
use minikv_base::jobs::JobError;

use super::link::ReplicationLink;
use super::local::{Keys, LocalKey};
use super::report::{Report, Resync};
use super::skipped::Skipped;
use super::tries::Timing;
use crate::ops::OpError;
use crate::outbound::client::SendError;
use crate::outbound::lookahead::EarlyReceiver;

/// The number of keys processed concurrently. A new key takes two requests, so this is twice a queue's number.
const AT_ONCE: usize = 32;
const SHORTEST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
const SAVE_INTERVAL: Duration = Duration::from_secs(3);

impl ReplicationLink {
    /// Runs until the scan is complete or another resync is requested.
    pub async fn walk(&self, mut resync: Resync) {
        let jobs = self.ctx.outbound().kv().jobs();
        let job = jobs.register_for("replication-resync", &self.bucket.name);
        let mut saved_at = clock::now();
        // Keys up to this one have had an early attempt. `None` once all have.
        let mut ahead = Some(String::new());
        let mut has_rechecked = false;
        // What was skipped since the last save. It is saved with the position, so that it counts once.
        let mut skipped = Skipped::default();
        loop {
            let page = self.page(&resync.after).await;
            let Some((mut keys, is_last)) = job.report(page.map_err(JobError::transient)) else {
                clock::sleep(SHORTEST_PAUSE).await;
                continue;
            };
            let last = keys.back().map(|key| key.name.clone());
            let mut pause = SHORTEST_PAUSE;
            ahead = ahead
                .filter(|_| !is_last)
                .map(|ahead| ahead.max(last.clone().unwrap_or_default()));
            loop {
                let count = keys.len();
                let mut done = self
                    .try_keys(&mut keys, &mut resync, &mut skipped, Timing::InOrder)
                    .await;
                resync.keys += (count - keys.len()) as u64;
                if is_last && done.is_ok() {
                    done = self.recheck_all().await;
                } else if ahead.is_none() && !has_rechecked {
                    // Keys that keep waiting must not delay the repair of others.
                    let rechecked = self.recheck_all().await;
                    has_rechecked = rechecked.is_ok();
                    done = done.and(rechecked);
                }
                resync.error = done.err().map(|error| error.to_string());
                if resync.error.is_none() {
                    break;
                }
                if !self.save_walk(&resync, &mut Skipped::default()).await {
                    return;
                }
                let paused_at = clock::now();
                job.report(
                    self.scan_ahead(&mut ahead, &mut resync, pause)
                        .await
                        .map_err(JobError::transient),
                );
                clock::sleep(pause.saturating_sub(paused_at.elapsed())).await;
                pause = (pause * 2).min(LONGEST_PAUSE);
            }
            if let Some(last) = last {
                resync.after = last;
            }
            if is_last {
                resync.ended_ms = self.ctx.now_ms();
            }
            if is_last || saved_at.elapsed() >= SAVE_INTERVAL {
                saved_at = clock::now();
                if !self.save_walk(&resync, &mut skipped).await {
                    return;
                }
            }
            if is_last {
                return self.end_resync();
            }
        }
    }

    /// Returns `false` if another resync was requested.
    async fn save_walk(&self, resync: &Resync, skipped: &mut Skipped) -> bool {
        let is_same = |known: &Resync| known.begun_ms == resync.begun_ms;
        loop {
            let kv = self.ctx.outbound().kv();
            let saved = Report::change(kv, &self.name, |report| {
                if report.resync.as_ref().is_some_and(is_same) {
                    report.resync = Some(resync.clone());
                    report.skipped.add_all(skipped);
                }
            });
            match saved.await {
                Ok(report) => {
                    *skipped = Skipped::default();
                    self.set_listed(&report);
                    return report.resync.as_ref().is_some_and(is_same);
                }
                // Completion must be recorded, or the next node to run this link would resume in
                // the middle of the scan.
                Err(_) if resync.ended_ms > 0 => clock::sleep(SHORTEST_PAUSE).await,
                Err(_) => return true,
            }
        }
    }

    /// Spends a pause on the pages after `ahead`, until a key in them fails.
    async fn scan_ahead(
        &self,
        ahead: &mut Option<String>,
        resync: &mut Resync,
        pause: Duration,
    ) -> Result<(), OpError> {
        let began = clock::now();
        while let Some(after) = ahead
            && self.may_accept_others()
            && began.elapsed() < pause
        {
            let (mut keys, is_last) = self.page(after).await?;
            let last = keys.back().filter(|_| !is_last).map(|key| key.name.clone());
            // The scan reports the error if it recurs when it reaches this page.
            let has_failed = self
                .try_keys(&mut keys, resync, &mut Skipped::default(), Timing::Early)
                .await
                .is_err();
            if self.may_accept_others() {
                *ahead = last;
            }
            if has_failed {
                break;
            }
        }
        Ok(())
    }

    /// Attempts each key once, and leaves those that failed in `keys`. Returns the last error.
    async fn try_keys(
        &self,
        keys: &mut Keys,
        resync: &mut Resync,
        skipped: &mut Skipped,
        timing: Timing,
    ) -> Result<(), SendError> {
        let scan = &resync.clone();
        let tried = stream::iter(std::mem::take(keys)).map(|key| self.try_key(key, scan, timing));
        let mut result = Ok(());
        read_ahead_unordered(tried, AT_ONCE, async |mut tried| {
            while let Some((key, sent)) = tried.next().await {
                match sent {
                    Ok((sent, of_key)) => {
                        resync.sent += sent;
                        skipped.add_all(&of_key);
                    }
                    Err(error) => {
                        keys.push_back(key);
                        result = Err(error);
                    }
                }
            }
        })
        .await;
        result
    }

    async fn try_key(
        &self,
        key: LocalKey,
        scan: &Resync,
        timing: Timing,
    ) -> (LocalKey, Result<(u64, Skipped), SendError>) {
        let _turn = self.turn(key.name.as_bytes()).await;
        let _slot = self.site.bulk.acquire().await;
        let sent = Box::pin(self.compare_key(&key, scan, timing)).await;
        if sent.is_ok() && timing == Timing::InOrder {
            self.tries.lock().forget_resync(Some(&key.name));
        }
        (key, sent)
    }
}
