//! The common case of a batch, without the machinery of an S3 operation for each key: small values
//! that are neither encrypted, compressed, locked nor given an ACL.
//!
//! Always true: these functions never reject a key. Whatever they do not handle, including every
//! denial, is left to the operation on that key alone (`batch`).

use bytes::Bytes;
use minikv_model::auth::permit::Action;
use minikv_model::object::etag::hex;
use minikv_model::object::name::MAX_KEY_BYTES;
use minikv_model::object::record::{ContentHeaders, ObjectRecord};

use crate::ops::OpError;
use crate::ops::authorize::ResolvedBucket;
use crate::store::{KvError, NewVersion, Revision, SmallPut, Version, Written, digests_of};
use crate::tenancy::request_memory::MemoryNeed;

/// An unconditional put without a time to live.
pub(crate) struct PlainPut<'a> {
    pub key: &'a str,
    pub value: &'a Bytes,
    pub headers: &'a ContentHeaders,
}

pub(super) type Lookups = Vec<Result<Option<Version>, KvError>>;

/// The outcome of `get`.
pub(crate) enum PlainValues {
    /// `None` for a missing key.
    All(Vec<Option<(Revision, Bytes)>>),
    /// With the versions of all keys, if they were looked up.
    Unhandled(Option<Lookups>),
}

fn allows(bucket: &ResolvedBucket, action: Action, key: &str) -> bool {
    (1..=MAX_KEY_BYTES).contains(&key.len())
        && !bucket.rules().is_moving
        && bucket.may(action, Some(key))
}

fn stores_plainly(bucket: &ResolvedBucket) -> bool {
    bucket.lock.is_none()
        && !bucket.may_have_acls()
        && matches!(bucket.default_encryption(), Ok(None))
        && matches!(bucket.codec(), Ok(None))
}

fn describe(put: &PlainPut) -> Option<SmallPut> {
    let digests = digests_of(put.value).ok()?;
    let record = ObjectRecord {
        headers: put.headers.clone(),
        checksum: Some(digests.checksum),
        ..ObjectRecord::default()
    };
    Some(SmallPut {
        key: Bytes::copy_from_slice(put.key.as_bytes()),
        new: NewVersion {
            etag: hex(&digests.md5),
            size: digests.len,
            meta: record.encode(),
            ..NewVersion::default()
        },
        value: put.value.clone(),
    })
}

/// Returns the position and result of each put that it has handled. The keys must differ.
pub(super) async fn put(
    bucket: &ResolvedBucket<'_>,
    puts: &[(usize, PlainPut<'_>)],
) -> Vec<(usize, Result<Revision, OpError>)> {
    let is_allowed = |(_, put): &&(usize, PlainPut)| allows(bucket, Action::PutObject, put.key);
    let first = puts
        .iter()
        .find(is_allowed)
        .filter(|_| stores_plainly(bucket));
    let store = first.map(|(_, put)| bucket.store_for(Action::PutObject, Some(put.key)));
    let Some(Ok(store)) = store else {
        return Vec::new();
    };
    let (mut handled, mut described) = (
        Vec::with_capacity(puts.len()),
        Vec::with_capacity(puts.len()),
    );
    for (at, put) in puts.iter().filter(is_allowed) {
        if put.value.len() <= store.kv().small_value_limit()
            && let Some(small) = describe(put)
        {
            handled.push((*at, put.key));
            described.push(small);
        }
    }
    let results = store.kv().put_small(bucket, &described).await;
    let result = |((at, key), result): ((usize, &str), Option<Result<Written, KvError>>)| {
        let result = result?.map_err(|error| OpError::kv(error, &bucket.name, key));
        Some((at, result.map(|written| written.revision())))
    };
    handled
        .into_iter()
        .zip(results)
        .filter_map(result)
        .collect()
}

/// Reads the current values of all keys, or of none. Together they have at most `max_bytes`.
pub(super) async fn get(keys: &[(&ResolvedBucket<'_>, &str)], max_bytes: u64) -> PlainValues {
    let is_allowed =
        |(bucket, key): &(&ResolvedBucket, &str)| allows(bucket, Action::GetObject, key);
    let first = keys.first().filter(|_| keys.iter().all(is_allowed));
    let store = first.map(|(bucket, key)| bucket.store_for(Action::GetObject, Some(key)));
    let Some(Ok(store)) = store else {
        return PlainValues::Unhandled(None);
    };
    let wanted: Vec<_> = keys
        .iter()
        .map(|(bucket, key)| (&***bucket, Bytes::copy_from_slice(key.as_bytes())))
        .collect();
    let lookups = store.current_versions(&wanted).await;
    let Some(versions) = plain_versions(keys, &lookups) else {
        return PlainValues::Unhandled(Some(lookups));
    };
    let found: Vec<&Version> = versions.iter().flatten().copied().collect();
    let len: u64 = found.iter().map(|version| version.new.size).sum();
    if len <= max_bytes
        && MemoryNeed::values(len).reserve().await.is_ok()
        && let Some(values) = store.kv().read_small(&found).await
    {
        let mut values = values.into_iter();
        let with_value = |version: Option<&Version>| Some((version?.revision(), values.next()?));
        return PlainValues::All(versions.into_iter().map(with_value).collect());
    }
    PlainValues::Unhandled(Some(lookups))
}

/// `None` unless every key either has a plain version, or may be reported as missing.
fn plain_versions<'v>(
    keys: &[(&ResolvedBucket<'_>, &str)],
    lookups: &'v Lookups,
) -> Option<Vec<Option<&'v Version>>> {
    let mut versions = Vec::with_capacity(keys.len());
    for ((bucket, key), lookup) in keys.iter().zip(lookups) {
        let version = lookup.as_ref().ok()?.as_ref();
        let version = version.filter(|version| !version.is_delete_marker);
        let is_plain = match version {
            None => bucket.may_learn_absence(key),
            Some(version) => ObjectRecord::decode(&version.new.meta)
                .is_ok_and(|record| record.encryption.is_none() && record.compression.is_none()),
        };
        versions.push(is_plain.then_some(version)?);
    }
    Some(versions)
}
