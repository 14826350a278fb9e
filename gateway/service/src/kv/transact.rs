//! Writes several keys in one call, atomically (`transact`) or independently (`batch`).
//!
//! Always true:
//! * writes to the same key in a batch are applied in request order;
//! * an error identifies the item that caused it, if a single item did.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use minikv_model::auth::caller::{CallParams, Caller};
use minikv_model::object::name::KV_BUCKET;
use minikv_model::object::record::ContentHeaders;

use super::default_bucket::create_kv;
use super::read::failed_condition;
use super::{Delete, KeyName, KvCallError, KvErrorKind, Put, WritePrecondition, delete, put};
use crate::ops::{
    self, Batch, KeyCheck, KeyMust, KeyWrite, MAX_ITEMS, OpContext, OpError, Transact, TransactItem,
};
use crate::store::Revision;

/// Maximum writes per batch.
pub const MAX_BATCH: usize = 1_000;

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
}

impl Write {
    /// The write as a standalone put. `None` for a delete.
    fn put(&self) -> Option<Put> {
        let KvMutation::Put {
            value,
            headers,
            ttl,
        } = &self.change
        else {
            return None;
        };
        Some(Put {
            headers: headers.clone(),
            ttl: *ttl,
            ..Put::of_value(self.name.clone(), value.clone())
        })
    }
}

/// Why a transaction failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KvTransactionError {
    /// `None` if no single item caused the failure.
    pub item: Option<TransactItem>,
    pub refused: KvCallError,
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
        return Err(KvTransactionError {
            item: None,
            refused,
        });
    }
    let caller = &caller.saying(CallParams::default());
    let request = || Transact {
        checks: checks.iter().map(key_check).collect(),
        writes: writes.iter().map(key_write).collect(),
    };
    let mut done = ops::transact(ctx, caller, request()).await;
    let is_missing =
        |error: &OpError| matches!(error, OpError::NoSuchBucket { bucket } if bucket == KV_BUCKET);
    let puts_there =
        |write: &Write| write.name.bucket == KV_BUCKET && write.change != KvMutation::Delete;
    if done.as_ref().is_err_and(|failed| is_missing(&failed.error)) && writes.iter().any(puts_there)
    {
        let made = Box::pin(create_kv(ctx, caller)).await;
        made.map_err(|refused| KvTransactionError {
            item: None,
            refused,
        })?;
        done = ops::transact(ctx, caller, request()).await;
    }
    let failed = match done {
        Ok(revisions) => return Ok(revisions),
        Err(failed) => failed,
    };
    let name = match failed.item {
        Some(TransactItem::Check(number)) => checks.get(number).map(|check| &check.name),
        Some(TransactItem::Write(number)) => writes.get(number).map(|write| &write.name),
        None => None,
    };
    let refused = match (name, failed.error) {
        (Some(name), OpError::Precondition { .. }) => failed_condition(ctx, caller, name).await,
        (Some(name), error) => KvCallError::of(error, name),
        (None, error) => KvCallError::of(error, &"one of these keys"),
    };
    Err(KvTransactionError {
        item: failed.item,
        refused,
    })
}

fn key_check(check: &Check) -> KeyCheck {
    KeyCheck {
        bucket: check.name.bucket(),
        key: check.name.key.clone(),
        must: check.must,
    }
}

fn key_write(write: &Write) -> KeyWrite {
    match write.put() {
        Some(put) => KeyWrite::Put(Box::new(put.call())),
        None => KeyWrite::Delete {
            bucket: write.name.bucket(),
            key: write.name.key.clone(),
        },
    }
}

/// The revision that a write created. `None` if it deleted a key.
pub type KvWriteResult = Result<Option<Revision>, KvCallError>;

/// Applies each write independently, so some may fail. Outcomes are in the order of the writes.
pub async fn batch(
    ctx: &OpContext,
    caller: &Caller,
    writes: &[Write],
) -> Result<Vec<KvWriteResult>, KvCallError> {
    if writes.len() > MAX_BATCH {
        let what = format!("a batch can have at most {MAX_BATCH} writes");
        return Err(KvCallError::new(KvErrorKind::TooLarge, what).fix("send several batches"));
    }
    let mut of_key: BTreeMap<&KeyName, Vec<usize>> = BTreeMap::new();
    for (number, write) in writes.iter().enumerate() {
        of_key.entry(&write.name).or_default().push(number);
    }
    let caller = &caller.saying(CallParams::default());
    let buckets = writes.iter().map(|write| write.name.bucket.as_str());
    let batch = &match Batch::new(ctx, caller, buckets.collect()).await {
        Ok(batch) => batch,
        Err(unavailable) => {
            let failed = |write: &Write| Err(KvCallError::of(unavailable.error(), &write.name));
            return Ok(writes.iter().map(failed).collect());
        }
    };
    let keys = of_key.into_values().map(|numbers| async move {
        let mut outcomes = Vec::with_capacity(numbers.len());
        for number in numbers {
            outcomes.push((number, one(ctx, caller, batch, &writes[number]).await));
        }
        outcomes
    });
    let done: Vec<Vec<(usize, KvWriteResult)>> = stream::iter(keys)
        .buffer_unordered(MAX_BATCH)
        .collect()
        .await;
    let mut outcomes: Vec<(usize, KvWriteResult)> = done.into_iter().flatten().collect();
    outcomes.sort_by_key(|(number, _)| *number);
    Ok(outcomes.into_iter().map(|(_, outcome)| outcome).collect())
}

async fn one(ctx: &OpContext, caller: &Caller, batch: &Batch<'_>, write: &Write) -> KvWriteResult {
    let name = &write.name;
    let written = match write.put() {
        Some(new) => batch
            .put(new.call())
            .await
            .map(|reply| Some(reply.revision)),
        None => {
            let deleted = batch.delete(&name.bucket(), name.key.clone()).await;
            deleted.map(|reply| reply.revision)
        }
    };
    match written {
        Err(OpError::NoSuchBucket { .. }) => Box::pin(without_bucket(ctx, caller, write)).await,
        written => written.map_err(|error| KvCallError::of(error, name)),
    }
}

/// The default bucket is created by a put, and counts as empty until then.
async fn without_bucket(ctx: &OpContext, caller: &Caller, write: &Write) -> KvWriteResult {
    match write.put() {
        Some(new) => put(ctx, caller, new).await.map(Some),
        None => {
            let gone = Delete {
                name: write.name.clone(),
                replaces: WritePrecondition::Anything,
            };
            delete(ctx, caller, gone).await
        }
    }
}
