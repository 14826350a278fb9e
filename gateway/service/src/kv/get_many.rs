//! Reads several keys in one call. Each read is current, and together they never show part of a
//! transaction.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::{TryStreamExt, stream};
use minikv_base::env::task::{Outputs, read_ahead};
use minikv_model::auth::caller::{CallParams, Caller};
use minikv_model::object::record::ObjectRecord;

use super::default_bucket::is_default_name;
use super::{Get, KeyName, KvCallError, KvErrorKind, KvItem, KvValue};
use crate::ops::{Batch, MAX_VALUE_BYTES, OpContext, OpError, PlainValues, PreparedGet};
use crate::store::{Revision, Version};
use crate::tenancy::metering::TrafficCounts;
use crate::tenancy::request_memory::MemoryNeed;

/// Maximum keys per call.
pub const MAX_KEYS: usize = 1_000;
/// Maximum concurrent reads.
const AT_ONCE: usize = 16;
/// How often the keys are looked up, if a value is gone each time before it has been read.
const MAX_ATTEMPTS: usize = 8;

/// Why a multi-key read failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GetManyError {
    /// `None` if no single key caused the failure.
    pub name: Option<KeyName>,
    pub refused: KvCallError,
}

/// Returns items in the order of `names`, with `None` for missing keys. `most` limits the total
/// size of the values; values that do not fit are omitted.
pub async fn get_many(
    ctx: &OpContext,
    caller: &Caller,
    names: Vec<KeyName>,
    most: u64,
) -> Result<Vec<Option<KvItem>>, GetManyError> {
    if names.len() > MAX_KEYS {
        let what = format!(
            "a call can read at most {MAX_KEYS} keys, but this one has {}",
            names.len()
        );
        let refused = KvCallError::new(KvErrorKind::TooLarge, what).fix("send several calls");
        return Err(GetManyError {
            name: None,
            refused,
        });
    }
    let counted = ctx.rates().take_batch(caller, names.len());
    counted.await.map_err(|error| GetManyError {
        name: None,
        refused: KvCallError::rate_limited(error),
    })?;
    let caller = &caller.saying(CallParams::default());
    let buckets = names.iter().map(|name| name.bucket.as_str()).collect();
    let batch = Batch::new(ctx, caller, buckets).await;
    let batch = batch.map_err(|unavailable| GetManyError {
        name: names.first().cloned(),
        refused: KvCallError::of(unavailable.error(), &"these keys"),
    })?;
    let is_empty =
        |name: &KeyName| batch.lacks(&name.bucket) && is_default_name(caller, &name.bucket);
    let Some(missing) = names.iter().find(|name| is_empty(name)).cloned() else {
        return get_in(ctx, caller, &batch, names, most).await;
    };
    // The default bucket is empty until its first write.
    let are_empty: Vec<bool> = names.iter().map(is_empty).collect();
    let others: Vec<_> = names.into_iter().filter(|name| !is_empty(name)).collect();
    let mut found = Box::pin(get_in(ctx, caller, &batch, others, most))
        .await?
        .into_iter();
    // A transaction that has created it meanwhile may also have written the other keys.
    if found.len() > 0 && !Box::pin(batch.still_lacks(&missing.bucket)).await {
        let what = format!(
            "bucket {} was created during the read; try again",
            missing.bucket
        );
        return Err(GetManyError {
            name: Some(missing),
            refused: KvCallError::new(KvErrorKind::NotDone, what),
        });
    }
    let item = |is_empty: bool| if is_empty { None } else { found.next()? };
    Ok(are_empty.into_iter().map(item).collect())
}

async fn get_in(
    ctx: &OpContext,
    caller: &Caller,
    batch: &Batch<'_>,
    mut names: Vec<KeyName>,
    most: u64,
) -> Result<Vec<Option<KvItem>>, GetManyError> {
    let mut attempts = 1;
    let items = loop {
        match read(batch, &mut names, most).await {
            Ok(items) => break items,
            Err((_, OpError::Replaced)) if attempts < MAX_ATTEMPTS => attempts += 1,
            Err((name, error)) => {
                let refused = match &name {
                    Some(name) => KvCallError::of(error, name),
                    None => KvCallError::of(error, &"these keys"),
                };
                return Err(GetManyError { name, refused });
            }
        }
    };
    count(ctx, caller, &items);
    Ok(items)
}

/// Looks the keys up together, and reads those versions. Leaves `names` as it is if it fails.
async fn read(
    batch: &Batch<'_>,
    names: &mut Vec<KeyName>,
    most: u64,
) -> Result<Vec<Option<KvItem>>, (Option<KeyName>, OpError)> {
    let keys = names
        .iter()
        .map(|name| (name.bucket.as_str(), name.key.as_str()));
    let known = match batch.get_plain(keys.collect(), most).await {
        PlainValues::All(values) => return Ok(names.drain(..).zip(values).map(item).collect()),
        PlainValues::Unhandled(known) => known,
    };
    let len = match &known {
        Some(lookups) => lookups.iter().flatten().flatten().map(value_len).sum(),
        None => names.len() as u64 * MAX_VALUE_BYTES,
    };
    let memory = MemoryNeed::values(most.min(len));
    memory
        .reserve()
        .await
        .map_err(|error| (None, error.into()))?;
    let requests = names.iter().map(|name| Get::whole(name.clone()).call());
    let requests: Vec<_> = requests.collect();
    let gets = batch.prepare_gets(&requests, known).await;
    let taken = &AtomicU64::new(0);
    let mut reads = Vec::with_capacity(names.len());
    for (name, get) in names.iter().zip(gets) {
        reads.push(async move {
            // Boxed, so that only the reads in progress take up the space of their futures.
            let read = Box::pin(one(get, name.clone(), most, taken)).await;
            read.map_err(|error| (Some(name.clone()), error))
        });
    }
    read_ahead(stream::iter(reads), AT_ONCE, Outputs::try_collect).await
}

fn count(ctx: &OpContext, caller: &Caller, items: &[Option<KvItem>]) {
    let reads = items.iter().flatten().map(|item| {
        let len = item.value.as_ref().map_or(0, Bytes::len);
        (&*item.name.bucket, TrafficCounts::read(len as u64))
    });
    ctx.meter().count_keys(caller, reads);
}

/// The most that is returned for this version.
fn value_len(version: &Version) -> u64 {
    let record = ObjectRecord::decode(&version.new.meta);
    record.map_or(0, |record| {
        record.size(version.new.size).min(MAX_VALUE_BYTES)
    })
}

fn item((name, found): (KeyName, Option<(Revision, Bytes)>)) -> Option<KvItem> {
    let (revision, value) = found?;
    Some(KvItem {
        revision,
        size: value.len() as u64,
        value: Some(value),
        name,
    })
}

/// Reads one key. `taken` is the total size of the values read so far.
async fn one(
    get: PreparedGet<'_>,
    name: KeyName,
    most: u64,
    taken: &AtomicU64,
) -> Result<Option<KvItem>, OpError> {
    let found = match get.get().await {
        Err(OpError::NoSuchKey { .. } | OpError::NoSuchVersion { .. }) => return Ok(None),
        found => KvValue::of(found?),
    };
    let (size, revision) = (found.head.size, found.head.revision);
    let has_room = || taken.fetch_add(size, Ordering::Relaxed) + size <= most;
    let value = match size <= MAX_VALUE_BYTES && has_room() {
        true => {
            let value = found.content.collect().await;
            Some(value.map_err(|error| OpError::reading(error, &name.bucket, &name.key))?)
        }
        false => None,
    };
    Ok(Some(KvItem {
        revision,
        size,
        value,
        name,
    }))
}
