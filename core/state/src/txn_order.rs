//! Orders transactions against readers of several groups, and against requests that have waited for
//! long.
//!
//! A reader's views of two groups are taken at different times. If one shows a transaction, the
//! other must include its prepare entry, and so have either its intents or its result:
//!
//! ```text
//!   group 1   prepare (entry 7) ── commit      needs: 7 in group 1, 4 in group 2
//!   group 2   last prepare: 3                  this view is too old to be combined with that one
//! ```
//! A *reservation* is a transaction that changes nothing and is never committed. While it is prepared,
//! younger transactions wait for it. No result depends on one; it only lets its owner finish.
//!
//! Always true: only parts with `age_ms` are recorded here or yield to reservations.
//!
//! Elsewhere: comparing stamps (`kv::atomic_read`), who reserves (`txn::reservation`).

use std::collections::BTreeSet;

use minikv_base::ids::{BucketId, TxnId};
use minikv_base::types::{FeedPosition, FeedToken};
use minikv_proto::listing::TxnStamp;
use minikv_proto::{entry as wire, row};
use minikv_storage::engine::{EngineError, View};

use super::apply_context::{ApplyContext, Stop, unsupported};
use super::apply_result::TryAgain;
use super::content::of_row;
use super::entry::crc64;
use super::intent::{TxnRef, txn_name};
use super::transact::MAX_ITEMS;
use super::write_set::damaged;
use super::{keys, read};

/// Per bucket and group. A further reservation has no effect.
const MAX_RESERVATIONS: usize = 64;

/// Which transactions on these buckets the view includes.
pub fn stamp(view: &dyn View, buckets: &[BucketId]) -> Result<TxnStamp, EngineError> {
    let mut stamp = TxnStamp {
        prepared: read::row(view, &keys::last_prepare())?,
        ..TxnStamp::default()
    };
    for bucket in buckets {
        let key = keys::bucket_txns(*bucket);
        let Some(txns) = read::row::<row::BucketTxns>(view, &key)? else {
            continue;
        };
        stamp.applied = stamp.applied.max(txns.applied);
        let parse = |needs| FeedToken::from_row(Some(needs)).map_err(|why| damaged(&key, why.0));
        stamp.needs = match (&stamp.needs, &txns.needs) {
            (Some(one), Some(other)) => Some(parse(one)?.later(&parse(other)?).to_row()),
            _ => stamp.needs.or(txns.needs),
        };
    }
    Ok(stamp)
}

/// The keys that a part checks or writes.
pub fn targets(part: &wire::TxnPart) -> impl Iterator<Item = &wire::Target> {
    let checked = part.checks.iter().map(|check| &check.target);
    let written = part.writes.iter().map(|write| &write.target);
    checked.chain(written).flatten()
}

/// The reservations that cover these keys, one for each bucket.
pub fn reserve_keys<'a>(keys: impl Iterator<Item = (u64, &'a [u8])>) -> Vec<wire::Reserve> {
    let hashed: BTreeSet<_> = keys.map(|(bucket, key)| (bucket, crc64(key))).collect();
    let hashed = Vec::from_iter(hashed);
    let buckets = hashed.chunk_by(|one, next| one.0 == next.0);
    let reserve = |keys: &[(u64, u64)]| wire::Reserve {
        bucket: keys[0].0,
        keys: keys.iter().map(|key| key.1).collect(),
    };
    buckets.map(reserve).collect()
}

impl ApplyContext<'_> {
    fn change_bucket_txns(
        &mut self,
        bucket: u64,
        change: impl FnOnce(&mut row::BucketTxns) -> Result<(), Stop>,
    ) -> Result<(), Stop> {
        let key = keys::bucket_txns(BucketId(bucket));
        let mut txns = self.ledger.row(&key)?.unwrap_or_default();
        change(&mut txns)?;
        if txns == row::BucketTxns::default() {
            return Ok(self.ledger.delete(key)?);
        }
        Ok(self.ledger.put_row(key, &txns)?)
    }

    /// Records that this entry prepares changes, and returns its position.
    pub(crate) fn note_prepared(&mut self) -> Result<FeedToken, Stop> {
        let position = FeedPosition {
            incarnation: self.stage_id()?.incarnation,
            index: self.group.index,
            ordinal: 0,
        };
        let mut prepared = FeedToken::default();
        prepared.set(self.group.id, position);
        self.ledger
            .put_row(keys::last_prepare(), &prepared.to_row())?;
        Ok(prepared)
    }

    /// Records that this entry applies a transaction. `prepared` is empty for one within this group.
    pub(crate) fn note_applied(
        &mut self,
        buckets: BTreeSet<u64>,
        prepared: &FeedToken,
    ) -> Result<(), Stop> {
        let index = self.group.index;
        for bucket in buckets {
            self.change_bucket_txns(bucket, |txns| {
                let needs = of_row(FeedToken::from_row(txns.needs.as_ref()))?;
                (txns.applied, txns.needs) = (index, Some(needs.later(prepared).to_row()));
                Ok(())
            })?;
        }
        Ok(())
    }

    pub(crate) fn yield_to_reservations(&mut self, part: &wire::TxnPart) -> Result<(), Stop> {
        if part.age_ms == 0 {
            return Ok(());
        }
        for used in reserve_keys(targets(part).map(|target| (target.bucket, &target.key[..]))) {
            let key = keys::bucket_txns(BucketId(used.bucket));
            let txns: row::BucketTxns = self.ledger.row(&key)?.unwrap_or_default();
            for row::Reservation { txn, keys } in txns.reservations {
                let txn = of_row(TxnRef::of_row(&txn.unwrap_or_default()))?;
                let covers = keys.is_empty() || keys.iter().any(|key| used.keys.contains(key));
                if covers && txn.age_ms < part.age_ms {
                    return Err(TryAgain::Blocked(txn).into());
                }
            }
        }
        Ok(())
    }

    /// Prepares a part that only reserves.
    pub(crate) fn reserve(&mut self, txn: &TxnRef, wanted: &[wire::Reserve]) -> Result<(), Stop> {
        if wanted.len() > MAX_ITEMS || wanted.iter().any(|one| one.keys.len() > MAX_ITEMS) {
            return Err(unsupported("a reservation of more than 64 buckets or keys"));
        }
        for one in wanted {
            self.change_bucket_txns(one.bucket, |txns| {
                txns.reservations.push(row::Reservation {
                    txn: Some(txn.to_row()),
                    keys: one.keys.clone(),
                });
                txns.reservations.truncate(MAX_RESERVATIONS);
                Ok(())
            })?;
        }
        let prepared = row::Prepared {
            txn: Some(txn.to_row()),
            prepared_ms: self.now_ms,
            reserved_buckets: wanted.iter().map(|one| one.bucket).collect(),
            ..row::Prepared::default()
        };
        Ok(self.ledger.put_row(keys::prepared(txn.id), &prepared)?)
    }

    pub(crate) fn end_reservation(&mut self, id: TxnId, bucket: u64) -> Result<(), Stop> {
        let is_own = |txn: &row::TxnRef| txn.name == Some(txn_name(id));
        self.change_bucket_txns(bucket, |txns| {
            txns.reservations
                .retain(|one| !one.txn.as_ref().is_some_and(is_own));
            Ok(())
        })
    }
}
