//! Receipts: the recorded results of requests with an idempotency key.
//!
//! Receipts are filed under the *period* in which they were written, and expire together. The
//! group's leader counts the minutes, so no wall clock is involved:
//!
//! ```text
//!   minute    0 ... 4 | 5 ... 9 | 10 ... 14 | 15 ...
//!   period       0    |    1    |     2     |  3       period 0 expires when period 3 begins
//! ```
//! Always true:
//! * a receipt is written by the entry that decides its request: the write itself, or the commit of
//!   a transaction across groups;
//! * a request that has a receipt changes nothing;
//! * a receipt lasts for ten whole minutes after the one in which it was written, however full the
//!   space is.
//!
//! Elsewhere: counting the minutes (`leader::sweep`), what a repeat returns (the gateway's `kv::repeats`).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::slice;

use bytes::Bytes;
use minikv_base::types::content::Malformed;
use minikv_base::types::{IdempotentRequest, Receipt, Refusal, RequestId, Revision, Written};
use minikv_proto::{entry as wire, row};
use minikv_storage::engine::{EngineError, View};
use prost::Message;

use super::apply_context::{ApplyContext, Stop};
use super::apply_result::Done;
use super::entry::Body;
use super::keys::{self, KeyRange};
use super::read;
use super::transact::{MAX_ITEMS, MAX_SEQUENCE};
use super::write_set::decode;

const MINUTES_PER_PERIOD: u64 = 5;
/// The number of whole periods for which a receipt outlasts its own.
const PERIODS_KEPT: u64 = 2;
/// The space for receipts in one group. A tenant may take more only while it has less than what is
/// still free, so one tenant leaves at least half to the others.
pub(crate) const MAX_BYTES: u64 = 128 << 20;
/// Receipts that one entry deletes. Each takes up to four engine operations.
const MAX_EXPIRED: usize = 200;

fn live_periods(all: &row::Receipts) -> RangeInclusive<u64> {
    let period = all.minute / MINUTES_PER_PERIOD;
    period.saturating_sub(PERIODS_KEPT)..=period
}

/// The age and size of the group's receipts.
pub fn totals(view: &dyn View) -> Result<row::Receipts, EngineError> {
    Ok(read::row(view, &keys::receipts())?.unwrap_or_default())
}

pub fn find(view: &dyn View, id: &RequestId) -> Result<Option<Receipt>, EngineError> {
    for period in live_periods(&totals(view)?) {
        if let Some(found) = read::row::<row::Receipt>(view, &keys::receipt(period, id))? {
            let revisions = found.revisions.iter();
            let revisions = revisions.map(|seq| (*seq != 0).then_some(Revision(*seq)));
            return Ok(Some(Receipt {
                fingerprint: found.fingerprint,
                outcome: found.failed.map_or_else(|| Ok(revisions.collect()), Err),
            }));
        }
    }
    Ok(None)
}

/// A receipt without a result.
pub fn to_wire(request: &IdempotentRequest) -> row::Receipt {
    row::Receipt {
        id: Bytes::copy_from_slice(&request.id),
        tenant: request.tenant.0,
        fingerprint: request.fingerprint,
        ..row::Receipt::default()
    }
}

/// The result of a write, as a receipt stores it.
pub fn revision_of(written: &Option<Written>) -> u64 {
    written.as_ref().map_or(0, |written| written.revision().0)
}

/// The requests that must have no receipt for the entry to be applied.
pub(crate) fn requests_of(body: &Body) -> &[row::Receipt] {
    match body {
        Body::Put(wire::Put { conditions, .. })
        | Body::Delete(wire::Delete { conditions, .. })
        | Body::Renew(wire::Renew { conditions, .. }) => {
            let request = conditions.as_ref().and_then(|all| all.request.as_deref());
            request.map_or(&[], slice::from_ref)
        }
        Body::Transact(wire::Transact { part: Some(part) })
        | Body::Pending(wire::Pending {
            own: Some(part), ..
        }) => &part.requests,
        Body::KeepReceipt(receipt) => slice::from_ref(receipt),
        _ => &[],
    }
}

impl ApplyContext<'_> {
    fn receipt_totals(&mut self) -> Result<row::Receipts, Stop> {
        Ok(self.ledger.row(&keys::receipts())?.unwrap_or_default())
    }

    fn receipt_share(&mut self, tenant: u64) -> Result<u64, Stop> {
        Ok(self.ledger.row(&keys::receipt_share(tenant))?.unwrap_or(0))
    }

    pub(crate) fn has_receipt(&mut self, request: &row::Receipt) -> Result<bool, Stop> {
        if request.id.len() != size_of::<RequestId>() || request.revisions.len() > MAX_SEQUENCE {
            return Err(Malformed("receipt").into());
        }
        for period in live_periods(&self.receipt_totals()?) {
            let key = keys::receipt(period, &request.id);
            if self.ledger.get(&key)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Rejects an entry if one of its requests has a receipt, or there is no space for one.
    pub(crate) fn admit_requests(&mut self, body: &Body) -> Result<(), Stop> {
        let requests = requests_of(body);
        let Some(first) = requests.first() else {
            return Ok(());
        };
        if requests.len() > MAX_ITEMS || requests.iter().any(|one| one.tenant != first.tenant) {
            return Err(Malformed("requests of an entry").into());
        }
        for request in requests {
            if self.has_receipt(request)? {
                return Err(Refusal::Repeated.into());
            }
        }
        if self.receipt_totals()?.bytes + self.receipt_share(first.tenant)? >= MAX_BYTES {
            return Err(Refusal::ReceiptsFull.into());
        }
        Ok(())
    }

    /// Records the result of an entry that was applied.
    pub(crate) fn keep_success(&mut self, body: &Body, done: &Done) -> Result<(), Stop> {
        let requests = requests_of(body);
        if requests.is_empty() {
            return Ok(());
        }
        let revisions = match (body, done) {
            (Body::KeepReceipt(receipt), _) => return self.keep_receipt(receipt.clone()),
            (Body::Transact(_), Done::Transacted(all)) => all.iter().map(revision_of).collect(),
            (_, Done::Written(written)) => vec![written.revision().0],
            (_, Done::Deleted(deleted)) => vec![deleted.marker.map_or(0, |id| id.seq())],
            // The commit records the result of a `Pending`.
            _ => return Ok(()),
        };
        // Receipts may use up the operations that are left for trimming the change feed.
        self.changes.is_long_entry |= requests.len() > 1;
        for (at, request) in requests.iter().enumerate() {
            let own = match requests {
                [_] => revisions.clone(),
                _ => revisions.get(at).copied().into_iter().collect(),
            };
            self.keep_receipt(row::Receipt {
                revisions: own,
                failed: None,
                ..request.clone()
            })?;
        }
        Ok(())
    }

    /// Records a failed condition. Otherwise a delayed attempt could take effect after its client
    /// was told that the request had failed.
    pub(crate) fn keep_failure(&mut self, body: &Body, refusal: &Refusal) -> Result<(), Stop> {
        let check = match (body, refusal) {
            // Only the proposer knows the index of this check in the whole transaction.
            (Body::Pending(_), _) => return Ok(()),
            (_, Refusal::PreconditionFailed | Refusal::NoSuchKey) => 0,
            (_, Refusal::CheckFailed(check)) => *check,
            _ => return Ok(()),
        };
        match requests_of(body) {
            [request] => self.keep_receipt(row::Receipt {
                failed: Some(check),
                ..request.clone()
            }),
            _ => Ok(()),
        }
    }

    pub(crate) fn keep_receipt(&mut self, mut receipt: row::Receipt) -> Result<(), Stop> {
        let mut all = self.receipt_totals()?;
        let id = std::mem::take(&mut receipt.id);
        let key = keys::receipt(*live_periods(&all).end(), &id);
        let bytes = (key.len() + receipt.encoded_len()) as u64;
        let share = self.receipt_share(receipt.tenant)? + bytes;
        all.bytes += bytes;
        self.ledger.put_row(key, &receipt)?;
        self.ledger
            .put_row(keys::receipt_share(receipt.tenant), &share)?;
        Ok(self.ledger.put_row(keys::receipts(), &all)?)
    }

    /// Counts a minute, and deletes expired receipts. Returns whether more of them remain.
    pub(crate) fn age_receipts(&mut self, age: &wire::AgeReceipts) -> Result<Done, Stop> {
        let mut all = self.receipt_totals()?;
        all.minute += u64::from(all.minute == age.minute);
        let expired = KeyRange {
            // The cursor saves scanning the tombstones of earlier entries.
            from: all.swept.clone().max(keys::receipt(0, &[])),
            to: keys::receipt(*live_periods(&all).start(), &[]),
        };
        let found = self.ledger.scan(&expired, MAX_EXPIRED)?;
        let last = found.get(MAX_EXPIRED - 1).map(|(key, _)| key.clone());
        let mut freed: BTreeMap<u64, u64> = BTreeMap::new();
        for (key, row) in found {
            let receipt: row::Receipt = decode(&key, row.clone())?;
            *freed.entry(receipt.tenant).or_default() += (key.len() + row.len()) as u64;
            self.ledger.delete_found(key, row);
        }
        for (tenant, bytes) in freed {
            all.bytes = all.bytes.saturating_sub(bytes);
            let key = keys::receipt_share(tenant);
            match self.receipt_share(tenant)?.saturating_sub(bytes) {
                0 => self.ledger.delete(key)?,
                share => self.ledger.put_row(key, &share)?,
            }
        }
        let has_more = last.is_some();
        all.swept = last.unwrap_or(expired.to);
        self.ledger.put_row(keys::receipts(), &all)?;
        Ok(Done::More(has_more))
    }
}
