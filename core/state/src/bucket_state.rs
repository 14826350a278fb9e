//! The bucket state in a group: the bucket settings that apply needs. The directory pushes it.
//!
//! Always true:
//! * The state is replaced as a whole, and only by a higher epoch.
//! * A bucket stays with its tenant: its ID is never given to another one.
//! * Once enabled, object lock stays enabled, and so does versioning.
//! * The row of a deleted bucket is kept, marked as gone, so that a late copy of its state cannot
//!   revive it.

use minikv_base::ids::BucketId;
use minikv_base::types::content::Malformed;
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop};
use super::apply_result::{Done, TryAgain};
use super::content::of_row;
use super::intent::TxnRef;
use super::lock::checked_default;

impl ApplyContext<'_> {
    pub(crate) fn set_facts(&mut self, set: &wire::SetFacts) -> Result<Done, Stop> {
        let facts = set.facts.ok_or(Malformed("no facts"))?;
        let numbers = facts.bucket != 0 && facts.epoch != 0 && facts.tenant != 0;
        // Deleting the bucket increments the epoch, so it must be below the maximum.
        if !numbers
            || facts.epoch == u64::MAX
            || row::Versioning::try_from(facts.versioning).is_err()
        {
            return Err(Malformed("facts").into());
        }
        let enabled = facts.versioning == row::Versioning::Enabled as i32;
        if (facts.lock && !enabled) || (facts.retention.is_some() && !facts.lock) {
            return Err(Malformed("facts of a bucket with object lock").into());
        }
        if facts.retention.map(checked_default).transpose()? == Some(None) {
            return Err(Malformed("a default retention without a mode").into());
        }
        let bucket = BucketId(facts.bucket);
        if let Some(known) = self.bucket(bucket)? {
            // A deleted bucket stays deleted: older state may still be in flight, with any epoch.
            let keeps = |known: row::Facts| known.gone || known.epoch >= facts.epoch;
            if known.facts.is_some_and(keeps) {
                return Ok(Done::Nothing);
            }
            // Usage is counted by tenant. If a bucket changed its tenant, both counts would be wrong.
            if known
                .facts
                .is_some_and(|known| known.tenant != facts.tenant)
            {
                return Err(Malformed("facts of another tenant's bucket").into());
            }
            if known.facts.is_some_and(|known| known.lock && !facts.lock) {
                return Err(Malformed("object lock, once enabled, stays").into());
            }
            if let Some(txn) = &known.closing {
                let txn = of_row(TxnRef::of_row(txn))?;
                return Err(TryAgain::Blocked(txn).into());
            }
        }
        if !enabled {
            // Group 0 allowed this, so its snapshots are deleted. Their cuts would no longer protect
            // anything, and must not look valid if `recover` brings the records back.
            self.drop_cuts(bucket, |_| true)?;
        }
        self.bucket_or_new(bucket)?.facts = Some(facts);
        Ok(Done::Nothing)
    }
}
