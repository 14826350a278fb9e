//! Writes several keys in one call, atomically (`transact`) or independently (`batch`).
//!
//! Always true:
//! * writes to the same key in a batch are applied in request order;
//! * an error identifies the item that caused it, if a single item did.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use minikv_model::auth::caller::{CallParams, Caller};
use minikv_model::object::name::KV_BUCKET;
use minikv_model::object::record::ContentHeaders;

use super::default_bucket::create_kv;
use super::read::failed_condition;
use super::write::count;
use super::{Delete, KeyName, KvCallError, KvErrorKind, Put, WritePrecondition, delete, put};
use crate::ops::{
    self, Batch, KeyCheck, KeyMust, KeyWrite, MAX_ITEMS, OpContext, OpError, PlainPut, Transact,
    TransactItem,
};
use crate::store::Revision;
use crate::tenancy::metering::TrafficCounts;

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
    fn plain_put(&self) -> Option<PlainPut<'_>> {
        let key = &self.name.key;
        match &self.change {
            KvMutation::Put {
                value,
                headers,
                ttl: None,
            } => Some(PlainPut {
                key,
                value,
                headers,
            }),
            _ => None,
        }
    }

    fn counts(&self) -> TrafficCounts {
        TrafficCounts::write(match &self.change {
            KvMutation::Put { value, .. } => value.len() as u64,
            KvMutation::Delete => 0,
        })
    }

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
    let counted = ctx.rates().take_batch(caller, checks.len() + writes.len());
    counted.await.map_err(|error| KvTransactionError {
        item: None,
        refused: KvCallError::rate_limited(error),
    })?;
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
        Ok(revisions) => {
            count_transaction(ctx, caller, checks, writes);
            return Ok(revisions);
        }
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

fn count_transaction(ctx: &OpContext, caller: &Caller, checks: &[Check], writes: &[Write]) {
    let checks = checks
        .iter()
        .map(|check| (&*check.name.bucket, TrafficCounts::read(0)));
    let writes = writes
        .iter()
        .map(|write| (&*write.name.bucket, write.counts()));
    ctx.meter().count_keys(caller, checks.chain(writes));
}

/// Counts the writes that have succeeded so far.
fn count_batch(
    ctx: &OpContext,
    caller: &Caller,
    writes: &[Write],
    results: &[Option<KvWriteResult>],
) {
    let done = writes
        .iter()
        .zip(results)
        .filter(|(_, result)| matches!(result, Some(Ok(_))));
    let done = done.map(|(write, _)| (&*write.name.bucket, write.counts()));
    ctx.meter().count_keys(caller, done);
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
    ctx.rates()
        .take_batch(caller, writes.len())
        .await
        .map_err(KvCallError::rate_limited)?;
    // The writes of one key keep their order.
    let mut order: Vec<usize> = (0..writes.len()).collect();
    order.sort_by_key(|number| &writes[*number].name);
    let by_key: Vec<_> = order
        .chunk_by(|one, next| writes[*one].name == writes[*next].name)
        .collect();
    let caller = &caller.saying(CallParams::default());
    let buckets = writes.iter().map(|write| write.name.bucket.as_str());
    let batch = &match Batch::new(ctx, caller, buckets.collect()).await {
        Ok(batch) => batch,
        Err(unavailable) => {
            let failed = |write: &Write| Err(KvCallError::of(unavailable.error(), &write.name));
            return Ok(writes.iter().map(failed).collect());
        }
    };
    let mut results: Vec<Option<KvWriteResult>> = vec![None; writes.len()];
    let mut plain: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for numbers in &by_key {
        if let [number] = **numbers
            && let Some(put) = writes[number].plain_put()
        {
            let bucket = &writes[number].name.bucket;
            plain.entry(bucket).or_default().push((number, put));
        }
    }
    let mut puts = Vec::with_capacity(plain.len());
    for (bucket, of_bucket) in &plain {
        puts.push(batch.put_plain(bucket, of_bucket));
    }
    for (number, result) in join_all(puts).await.into_iter().flatten() {
        let failed = |error| KvCallError::of(error, &writes[number].name);
        results[number] = Some(result.map(Some).map_err(failed));
    }
    count_batch(ctx, caller, writes, &results);
    let mut others = FuturesUnordered::new();
    for numbers in by_key {
        if results[numbers[0]].is_none() {
            others.push(in_order(ctx, caller, batch, writes, numbers));
        }
    }
    while let Some(done) = others.next().await {
        for (number, result) in done {
            results[number] = Some(result);
        }
    }
    let results: Vec<KvWriteResult> = results.into_iter().flatten().collect();
    if let Some(suspended) = caller.suspension_denial()
        && results.iter().all(Result::is_err)
    {
        return Err(KvCallError::new(KvErrorKind::Denied, suspended.to_string()));
    }
    Ok(results)
}

/// Applies the writes of one key.
async fn in_order(
    ctx: &OpContext,
    caller: &Caller,
    batch: &Batch<'_>,
    writes: &[Write],
    numbers: &[usize],
) -> Vec<(usize, KvWriteResult)> {
    let mut results = Vec::with_capacity(numbers.len());
    for number in numbers {
        results.push((*number, one(ctx, caller, batch, &writes[*number]).await));
    }
    results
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
    if written.is_ok() {
        count(ctx, caller, name, write.counts());
    }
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
