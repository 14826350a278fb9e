//! Writes several keys atomically.
//!
//! Always true: an error identifies the item that caused it, if a single item did.
//!
//! Elsewhere: independent writes (`batch`).

use std::time::Duration;

use bytes::Bytes;
use minikv_model::auth::caller::{CallParams, Caller};
use minikv_model::object::name::KV_BUCKET;
use minikv_model::object::record::ContentHeaders;

use super::default_bucket::create_kv;
use super::repeats::{Attempt, Fingerprint, require_version};
use super::write::failed_write;
use super::{KeyName, KvCallError, KvErrorKind, Put, WritePrecondition};
use crate::ops::{
    self, KeyCheck, KeyMust, KeyWrite, MAX_ITEMS, OpContext, OpError, RenewObject, Transact,
    TransactError, TransactItem,
};
use crate::store::Revision;
use crate::tenancy::metering::TrafficCounts;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Check {
    pub name: KeyName,
    pub must: KeyMust,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Write {
    pub name: KeyName,
    pub change: KvMutation,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KvMutation {
    Put {
        value: Bytes,
        /// Stored with the value.
        headers: ContentHeaders,
        /// As in `Put`.
        ttl: Option<Duration>,
    },
    Delete,
    /// As in `Renew`.
    Renew(Option<Duration>),
}

impl Write {
    pub(super) fn is_put(&self) -> bool {
        matches!(self.change, KvMutation::Put { .. })
    }

    fn is_renewal(&self) -> bool {
        matches!(self.change, KvMutation::Renew(_))
    }

    pub(super) fn counts(&self) -> TrafficCounts {
        TrafficCounts::write(match &self.change {
            KvMutation::Put { value, .. } => value.len() as u64,
            KvMutation::Delete | KvMutation::Renew(_) => 0,
        })
    }

    /// The equivalent operation. `attempt` is set if the write is a request of its own.
    pub(super) fn call(&self, attempt: Option<&Attempt>) -> KeyWrite {
        match &self.change {
            KvMutation::Put {
                value,
                headers,
                ttl,
            } => {
                let put = Put {
                    headers: headers.clone(),
                    ttl: *ttl,
                    ..Put::of_value(self.name.clone(), value.clone())
                };
                KeyWrite::Put(Box::new(put.call(attempt)))
            }
            KvMutation::Delete => KeyWrite::Delete {
                bucket: self.name.bucket(),
                key: self.name.key.clone(),
            },
            KvMutation::Renew(ttl) => KeyWrite::Renew(RenewObject {
                bucket: self.name.bucket(),
                key: self.name.key.clone(),
                conditions: WritePrecondition::Anything.conditions(attempt),
                ttl: *ttl,
            }),
        }
    }
}

/// Begins an attempt of the call named `kind`, if it has an idempotency key and is not empty.
pub(super) async fn begin_attempt(
    ctx: &OpContext,
    caller: &Caller,
    kind: &str,
    checks: &[Check],
    writes: &[Write],
) -> Result<Option<Box<Attempt>>, KvCallError> {
    let names = writes.iter().map(|write| &write.name);
    let Some(first) = names.chain(checks.iter().map(|check| &check.name)).next() else {
        return Ok(None);
    };
    let describe = |all: &mut Fingerprint| {
        all.bytes(kind).number(checks.len() as u64);
        for check in checks {
            WritePrecondition::from(check.must).describe(all.name(&check.name));
        }
        for write in writes {
            all.name(&write.name);
            match &write.change {
                KvMutation::Put {
                    value,
                    headers,
                    ttl,
                } => all.bytes("put").ttl(*ttl).headers(headers).bytes(value),
                KvMutation::Delete => all.bytes("delete"),
                KvMutation::Renew(ttl) => all.bytes("renew").ttl(*ttl),
            };
        }
    };
    Attempt::begin(ctx, caller, first, describe).await
}

impl From<KeyMust> for WritePrecondition {
    fn from(must: KeyMust) -> WritePrecondition {
        match must {
            KeyMust::HaveRevision(revision) => WritePrecondition::Revision(revision),
            KeyMust::BePresent => WritePrecondition::Something,
            KeyMust::BeAbsent => WritePrecondition::Nothing,
        }
    }
}

/// Why a transaction failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KvTransactionError {
    /// `None` if no single item caused the failure.
    pub item: Option<TransactItem>,
    pub refused: KvCallError,
}

impl From<KvCallError> for KvTransactionError {
    fn from(refused: KvCallError) -> KvTransactionError {
        KvTransactionError {
            item: None,
            refused,
        }
    }
}

/// Applies all writes if all checks pass, and otherwise none. Returns the revision of each write in
/// order, or `None` for a delete that left no marker.
pub async fn transact(
    ctx: &OpContext,
    caller: &Caller,
    checks: &[Check],
    writes: &[Write],
) -> Result<Vec<Option<Revision>>, KvTransactionError> {
    if checks.len() + writes.len() > MAX_ITEMS {
        let what = format!("a transaction can have at most {MAX_ITEMS} checks and writes");
        let refused = KvCallError::new(KvErrorKind::TooLarge, what)
            .fix("use _batch for up to 1000 independent writes");
        return Err(refused.into());
    }
    let counted = ctx.rates().take_batch(caller, checks.len() + writes.len());
    counted.await.map_err(KvCallError::rate_limited)?;
    let caller = &caller.saying(CallParams::default());
    let attempt = begin_attempt(ctx, caller, "transaction", checks, writes).await?;
    if let Some(renewal) = writes.iter().find(|write| write.is_renewal()) {
        require_version(ctx, caller, &renewal.name, "a renewal in a transaction").await?;
    }
    let request = || Transact {
        checks: checks.iter().map(key_check).collect(),
        writes: writes.iter().map(|write| write.call(None)).collect(),
        request: attempt.as_ref().map(|attempt| attempt.request),
        is_sequence: false,
    };
    let mut done = ops::transact(ctx, caller, request()).await;
    let is_missing =
        |error: &OpError| matches!(error, OpError::NoSuchBucket { bucket } if bucket == KV_BUCKET);
    let puts_there = |write: &Write| write.name.bucket == KV_BUCKET && write.is_put();
    if done.as_ref().is_err_and(|failed| is_missing(&failed.error)) && writes.iter().any(puts_there)
    {
        Box::pin(create_kv(ctx, caller)).await?;
        done = ops::transact(ctx, caller, request()).await;
    }
    let done = match (done, &attempt) {
        (Ok(revisions), _) => {
            count_transaction(ctx, caller, checks, writes);
            Ok(revisions)
        }
        (Err(failed), Some(attempt)) => attempt.settle(ctx, caller, failed).await,
        (failed, None) => failed,
    };
    match done {
        Ok(revisions) => Ok(revisions),
        Err(failed) => Err(explain(ctx, caller, checks, writes, failed).await),
    }
}

async fn explain(
    ctx: &OpContext,
    caller: &Caller,
    checks: &[Check],
    writes: &[Write],
    TransactError { mut item, error }: TransactError,
) -> KvTransactionError {
    if let Some(TransactItem::Check(number)) = item
        && let Some(renewal) = number.checked_sub(checks.len())
    {
        let mut renewals = (0..writes.len()).filter(|at| writes[*at].is_renewal());
        item = renewals.nth(renewal).map(TransactItem::Write);
    }
    let is_unmet = matches!(
        error,
        OpError::Precondition { .. } | OpError::NoSuchKey { .. }
    );
    let refused = match item {
        Some(TransactItem::Check(at)) if is_unmet => {
            failed_write(ctx, caller, &checks[at].name).await
        }
        Some(TransactItem::Check(at)) => KvCallError::of(error, &checks[at].name),
        Some(TransactItem::Write(at)) if is_unmet => KvCallError::no_such_key(&writes[at].name),
        Some(TransactItem::Write(at)) => KvCallError::of(error, &writes[at].name),
        None => KvCallError::of(error, &"one of these keys"),
    };
    KvTransactionError { item, refused }
}

fn count_transaction(ctx: &OpContext, caller: &Caller, checks: &[Check], writes: &[Write]) {
    let checks = checks
        .iter()
        .map(|check| (&*check.name.bucket, TrafficCounts::read(0)));
    let writes = writes
        .iter()
        .map(|write| (&*write.name.bucket, write.counts()));
    ctx.meter().count_keys(caller, checks.chain(writes));
}

fn key_check(check: &Check) -> KeyCheck {
    KeyCheck {
        bucket: check.name.bucket(),
        key: check.name.key.clone(),
        must: check.must,
    }
}
