//! Applies many independent writes with few log entries.
//!
//! Writes of different keys share entries. Several writes of one key form *sequences*, each of
//! which is one entry.
//!
//! Always true:
//! * writes to the same key are applied in request order;
//! * with an idempotency key, each write or sequence has a receipt. Every attempt forms the same
//!   sequences, and stops a key's writes where a repeat could change their order.

use std::collections::BTreeMap;

use futures::StreamExt;
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use minikv_model::auth::caller::{CallParams, Caller};
use minikv_model::auth::permit::Action;
use minikv_model::object::name::KV_BUCKET;

use super::default_bucket::{create_kv, is_default_name};
use super::repeats::{Attempt, settle_one};
use super::transact::begin_attempt;
use super::write::count;
use super::{KeyName, KvCallError, KvErrorKind, KvMutation, Write, WritePrecondition};
use crate::ops::{self, Batch, KeyWrite, OpContext, OpError, PlainPut, Transact, TransactError};
use crate::store::{ClusterVersion, MAX_SEQUENCE, Revision};

/// Maximum writes per batch.
pub const MAX_BATCH: usize = 1_000;
/// The longest value in a sequence.
const MAX_SEQUENCE_VALUE: usize = 16 << 10;
/// The limit on the size of a sequence, which must fit in an entry.
const MAX_SEQUENCE_BYTES: usize = 640 << 10;
/// What a write adds to an entry besides its key, value and content type, at most.
const WRITE_OVERHEAD: usize = 1 << 10;

/// The revision that a write created. `None` if it deleted a key.
pub type KvWriteResult = Result<Option<Revision>, KvCallError>;

/// A batch in progress.
struct BatchCall<'a> {
    ctx: &'a OpContext,
    caller: &'a Caller,
    batch: Batch<'a>,
    writes: &'a [Write],
    attempt: Option<&'a Attempt>,
    /// Why the bucket `kv` could not be created.
    not_created: Option<KvCallError>,
}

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
    let caller = &caller.saying(CallParams::default());
    let attempt = begin_attempt(ctx, caller, "batch", &[], writes).await?;
    let call = match BatchCall::open(ctx, caller, writes, attempt.as_deref()).await {
        Ok(call) => call,
        Err(unavailable) => {
            let failed = |write: &Write| Err(KvCallError::of(unavailable.error(), &write.name));
            return Ok(writes.iter().map(failed).collect());
        }
    };
    // The writes of one key keep their order.
    let mut order: Vec<usize> = (0..writes.len()).collect();
    order.sort_by_key(|number| &writes[*number].name);
    let by_key: Vec<_> = order
        .chunk_by(|one, next| writes[*one].name == writes[*next].name)
        .collect();
    let mut results: Vec<Option<KvWriteResult>> = vec![None; writes.len()];
    match call.attempt {
        Some(attempt) => Box::pin(call.keep_fingerprint(attempt)).await?,
        None => call.put_plain(&by_key, &mut results).await,
    }
    let mut others = FuturesUnordered::new();
    for numbers in by_key {
        if results[numbers[0]].is_none() {
            others.push(call.in_order(numbers));
        }
    }
    while let Some((numbers, done)) = others.next().await {
        for (number, result) in numbers.iter().zip(done) {
            results[*number] = Some(result);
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

fn plain_put(write: &Write) -> Option<PlainPut<'_>> {
    match &write.change {
        KvMutation::Put {
            value,
            headers,
            ttl: None,
        } => Some(PlainPut {
            key: &write.name.key,
            value,
            headers,
        }),
        _ => None,
    }
}

/// How many of a key's remaining writes the next entry takes. The last one is never part of a
/// sequence, because its value would keep all others of the entry on disk.
fn sequence_len(writes: &[Write], numbers: &[usize]) -> usize {
    let mut bytes = 0;
    let fits = |number: &&usize| {
        let Write { name, change } = &writes[**number];
        bytes += WRITE_OVERHEAD + name.key.len();
        match change {
            KvMutation::Put { value, headers, .. } if value.len() <= MAX_SEQUENCE_VALUE => {
                bytes += value.len() + headers.content_type.as_ref().map_or(0, String::len);
            }
            KvMutation::Delete => {}
            _ => return false,
        }
        bytes <= MAX_SEQUENCE_BYTES
    };
    let most = MAX_SEQUENCE.min(numbers.len() - 1);
    numbers[..most].iter().take_while(fits).count().max(1)
}

impl<'a> BatchCall<'a> {
    /// Looks the buckets up, and creates `kv` if a write or its receipt needs it.
    async fn open(
        ctx: &'a OpContext,
        caller: &'a Caller,
        writes: &'a [Write],
        attempt: Option<&'a Attempt>,
    ) -> Result<BatchCall<'a>, ops::DirectoryError> {
        let buckets = || {
            writes
                .iter()
                .map(|write| write.name.bucket.as_str())
                .collect()
        };
        let (mut batch, mut not_created) = (Batch::new(ctx, caller, buckets()).await?, None);
        let needs_kv =
            |write: &Write| write.name.bucket == KV_BUCKET && (write.is_put() || attempt.is_some());
        if batch.lacks(KV_BUCKET) && writes.iter().any(needs_kv) {
            not_created = Box::pin(create_kv(ctx, caller)).await.err();
            batch = Box::pin(Batch::new(ctx, caller, buckets())).await?;
        }
        Ok(BatchCall {
            ctx,
            caller,
            batch,
            writes,
            attempt,
            not_created,
        })
    }

    /// Ties the idempotency key to this batch, so that another one is rejected before any write.
    async fn keep_fingerprint(&self, attempt: &Attempt) -> Result<(), KvCallError> {
        let mut writes = Vec::with_capacity(self.writes.len());
        for Write { name, change } in self.writes {
            let action = match change {
                KvMutation::Delete => Action::DeleteObject,
                _ => Action::PutObject,
            };
            writes.push((&*name.bucket, &*name.key, action));
        }
        let only_puts = self.writes.iter().all(Write::is_put);
        let kept = self
            .batch
            .keep_receipt(&writes, &attempt.request, only_puts);
        let Err((at, error)) = kept.await else {
            return Ok(());
        };
        let name = &self.writes[at].name;
        let first = attempt.stored_with(name);
        match first
            .settle(self.ctx, self.caller, TransactError::whole(error))
            .await
        {
            Ok(_) => Ok(()),
            Err(failed) => Err(KvCallError::of(failed.error, name)),
        }
    }

    /// Commits the puts that need nothing special, and are the only write of their key.
    async fn put_plain(&self, by_key: &[&[usize]], results: &mut [Option<KvWriteResult>]) {
        let writes = self.writes;
        let mut plain: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for numbers in by_key {
            if let [number] = **numbers
                && let Some(put) = plain_put(&writes[number])
            {
                let bucket = &writes[number].name.bucket;
                plain.entry(bucket).or_default().push((number, put));
            }
        }
        let mut puts = Vec::with_capacity(plain.len());
        for (bucket, of_bucket) in &plain {
            puts.push(self.batch.put_plain(bucket, of_bucket));
        }
        for (number, result) in join_all(puts).await.into_iter().flatten() {
            let failed = |error| KvCallError::of(error, &writes[number].name);
            results[number] = Some(result.map(Some).map_err(failed));
        }
        let done = writes.iter().zip(&*results);
        let done = done.filter(|(_, result)| matches!(result, Some(Ok(_))));
        let done = done.map(|(write, _)| (&*write.name.bucket, write.counts()));
        self.ctx.meter().count_keys(self.caller, done);
    }

    /// Applies the writes of one key.
    async fn in_order<'n>(&self, numbers: &'n [usize]) -> (&'n [usize], Vec<KvWriteResult>) {
        let has_sequences = ops::knows_version(self.ctx, ClusterVersion::V20);
        let mut results = Vec::with_capacity(numbers.len());
        while let rest @ [first, ..] = &numbers[results.len()..] {
            match sequence_len(self.writes, rest) {
                len @ 2.. if has_sequences => results.extend(self.sequence(&rest[..len]).await),
                _ => results.push(self.one(*first).await),
            }
            // A missing key is the only failure that has a receipt.
            if let (Some(_), Some(Err(failed))) = (self.attempt, results.last())
                && failed.why != KvErrorKind::NoSuchKey
            {
                let skipped = match failed.why {
                    KvErrorKind::Unknown => {
                        let what = "not attempted, because an earlier write of this key failed";
                        KvCallError::new(KvErrorKind::NotDone, what)
                    }
                    _ => failed.clone(),
                };
                results.resize(numbers.len(), Err(skipped));
            }
        }
        (numbers, results)
    }

    fn sequence<'s>(&'s self, numbers: &'s [usize]) -> BoxFuture<'s, Vec<KvWriteResult>> {
        Box::pin(async move {
            let (ctx, caller, name) = (self.ctx, self.caller, &self.writes[numbers[0]].name);
            let attempt = self.attempt.map(|batch| batch.part(numbers[0], name));
            let request = Transact {
                writes: numbers
                    .iter()
                    .map(|at| self.writes[*at].call(None))
                    .collect(),
                request: attempt.as_ref().map(|attempt| attempt.request),
                is_sequence: true,
                ..Transact::default()
            };
            let done = match (ops::transact(ctx, caller, request).await, &attempt) {
                (Ok(revisions), _) => {
                    for at in numbers {
                        count(ctx, caller, name, self.writes[*at].counts());
                    }
                    Ok(revisions)
                }
                (Err(failed), Some(attempt)) => attempt.settle(ctx, caller, failed).await,
                (failed, None) => failed,
            };
            let error = match done {
                Ok(revisions) => return revisions.into_iter().map(Ok).collect(),
                Err(failed) => failed.error,
            };
            if attempt.is_some() || matches!(error, OpError::Unknown(_) | OpError::Unavailable(_)) {
                return vec![Err(self.refused(error, name)); numbers.len()];
            }
            // Each write has the result that it would have alone.
            let mut results = Vec::with_capacity(numbers.len());
            for number in numbers {
                results.push(self.one(*number).await);
            }
            results
        })
    }

    async fn one(&self, number: usize) -> KvWriteResult {
        let (write, batch) = (&self.writes[number], &self.batch);
        let name = &write.name;
        let attempt = self.attempt.map(|batch| batch.part(number, name));
        let attempt = attempt.as_deref();
        let written = match write.call(attempt) {
            KeyWrite::Put(put) => batch.put(*put).await.map(|reply| Some(reply.revision)),
            KeyWrite::Renew(renew) => Box::pin(batch.renew(renew)).await.map(Some),
            KeyWrite::Delete { bucket, key } => {
                let conditions = WritePrecondition::Anything.conditions(attempt);
                match batch.delete(&bucket, key, conditions).await {
                    // The default bucket counts as empty until a put creates it.
                    Err(OpError::NoSuchBucket { bucket })
                        if attempt.is_none()
                            && (bucket == KV_BUCKET || is_default_name(self.caller, &bucket)) =>
                    {
                        return Ok(None);
                    }
                    deleted => deleted.map(|reply| reply.revision),
                }
            }
        };
        if written.is_ok() {
            count(self.ctx, self.caller, name, write.counts());
        }
        let written = settle_one(self.ctx, self.caller, attempt, written).await;
        written.map_err(|error| self.refused(error, name))
    }

    fn refused(&self, error: OpError, name: &KeyName) -> KvCallError {
        match (&error, &self.not_created) {
            (OpError::NoSuchBucket { bucket }, Some(why)) if bucket == KV_BUCKET => why.clone(),
            _ => KvCallError::of(error, name),
        }
    }
}
