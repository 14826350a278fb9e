//! Proposes the expirations that a scan has found, and counts their results.
//!
//! Always true: if a shared entry has no effect, each of its expirations is proposed by itself.
//!
//! Elsewhere: which expirations may share an entry (`minikv_state::lifecycle`).

use std::time::Duration;

use futures::future::join_all;
use minikv_base::ids::GroupId;
use minikv_base::types::lifecycle::LifecycleCounts;
use minikv_base::types::{KvError, Refusal};
use minikv_proto::entry::{self as wire, expire::What};
use minikv_state::apply_result::{ApplyResult, Done, TryAgain};
use minikv_state::cluster_version::ClusterVersion;
use minikv_state::entry::Body;
use minikv_state::group_time::is_noncurrent;
use minikv_state::lifecycle::{MAX_EXPIRED, fits_batch, split_batches};

use super::{Walk, WalkOutcome};
use crate::time::TOLERANCE_MS;
use crate::txn::resolver;

/// Work charged per entry. Most of an entry's latency is spent waiting for the disk.
const ENTRY_COST: Duration = Duration::from_micros(100);
/// Work charged per version that shares an entry.
const ITEM_COST: Duration = Duration::from_micros(25);

impl Walk<'_> {
    /// Expires everything that is due.
    pub(super) async fn carry_out(
        &mut self,
        due: Vec<wire::Expire>,
    ) -> Result<WalkOutcome, KvError> {
        let mut ended = WalkOutcome::Whole;
        // An entry that may meet a lock is dated by the floor, which a delete marker must not be.
        let is_lagging = self.group.confirmed_ms().is_none();
        let (noncurrent, others): (Vec<_>, Vec<_>) = due
            .into_iter()
            .partition(|expire| is_lagging && is_noncurrent(expire));
        let entries = others.chunks(MAX_EXPIRED);
        for some in entries.chain(noncurrent.chunks(MAX_EXPIRED)) {
            if !self.has_valid_time() {
                return Ok(WalkOutcome::Stale);
            }
            let separate = self.expire_together(some).await?;
            let committed = separate.iter().map(|expire| self.expire(expire));
            for (expire, answer) in separate.iter().zip(join_all(committed).await) {
                ended = ended.and(self.count(expire, answer?));
            }
            self.pace.worked(ENTRY_COST * separate.len() as u32);
            if ended == WalkOutcome::Stale {
                break;
            }
            self.pace.pause().await;
        }
        Ok(ended)
    }

    /// Commits as many expirations as possible in shared entries. Returns those that need their own.
    async fn expire_together<'e>(
        &mut self,
        due: &'e [wire::Expire],
    ) -> Result<Vec<&'e wire::Expire>, KvError> {
        let may_count = self.router.has_version(ClusterVersion::V20);
        let fits = |expire: &wire::Expire| fits_batch(expire) && (may_count || expire.newer == 0);
        let (mut separate, mut shared, mut entries) = (Vec::new(), Vec::new(), Vec::new());
        for batch in split_batches(due) {
            let items: Vec<_> = batch.iter().filter(|item| fits(item)).cloned().collect();
            if items.len() < 2 {
                separate.extend(batch);
                continue;
            }
            self.pace
                .worked(ENTRY_COST + ITEM_COST * items.len() as u32);
            let body = Body::ExpireBatch(wire::ExpireBatch { items });
            entries.push(self.group.propose_idempotent(body));
            shared.push(batch);
        }
        for (batch, result) in shared.into_iter().zip(join_all(entries).await) {
            let is_done = matches!(result?, ApplyResult::Done(_));
            for expire in batch {
                if is_done && fits(expire) {
                    count_removed(&mut self.counts.lock(), expire);
                } else {
                    separate.push(expire);
                }
            }
        }
        Ok(separate)
    }

    /// Waits if a snapshot has closed the bucket. Otherwise each snapshot would repeat the whole walk.
    async fn expire(&self, expire: &wire::Expire) -> Result<ApplyResult, KvError> {
        let propose = || self.group.propose_idempotent(Body::Expire(expire.clone()));
        match propose().await? {
            ApplyResult::TryAgain(TryAgain::Blocked(txn))
                if txn.id.coordinator == GroupId::DIRECTORY =>
            {
                resolver::resolve_after_wait(self.router, self.group, &txn).await?;
                propose().await
            }
            result => Ok(result),
        }
    }

    fn count(&self, expire: &wire::Expire, answer: ApplyResult) -> WalkOutcome {
        let mut counts = self.counts.lock();
        match answer {
            ApplyResult::Done(Done::Deleted(deleted)) if deleted.existed => {
                count_removed(&mut counts, expire)
            }
            ApplyResult::Done(_) => counts.overtaken += 1,
            ApplyResult::Refused(Refusal::Locked) => counts.protected += 1,
            ApplyResult::Refused(Refusal::NoSuchBucket) => return WalkOutcome::Stale,
            ApplyResult::Refused(refusal) => {
                counts.overtaken += 1;
                tracing::warn!(%refusal, "a lifecycle expiration was rejected");
            }
            ApplyResult::TryAgain(
                TryAgain::StaleEpoch(_) | TryAgain::FactsBehind(_) | TryAgain::Moved(_),
            ) => return WalkOutcome::Stale,
            ApplyResult::TryAgain(_) => {
                counts.waiting += 1;
                return WalkOutcome::Waiting;
            }
        }
        WalkOutcome::Whole
    }

    /// A walk can take hours, and must not continue with a time that has since been corrected.
    fn has_valid_time(&self) -> bool {
        self.group
            .expiry_ms()
            .is_some_and(|now_ms| self.now_ms.saturating_sub(now_ms) <= TOLERANCE_MS)
    }
}

fn count_removed(counts: &mut LifecycleCounts, expire: &wire::Expire) {
    match expire.what {
        Some(What::Newest(_)) => counts.objects += 1,
        Some(What::Noncurrent(_)) => counts.noncurrent += 1,
        Some(What::LoneMarker(_)) => counts.markers += 1,
        Some(What::Upload(_)) => counts.uploads += 1,
        None => {}
    }
}
