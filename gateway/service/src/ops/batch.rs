//! Independent operations on many keys, which share their lookups and log entries.
//!
//! Always true:
//! * each key is authorized separately, and has the result of the operation on that key alone;
//! * a shared lookup is made after the call began, so it sees every earlier change.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::{TryStreamExt, stream};
use minikv_base::env::task::{Outputs, read_ahead_unordered};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::name::ObjectKey;

use crate::ops::authorize::{self, ResolvedBucket};
use crate::ops::delete_object::delete_one;
use crate::ops::get_object::read;
use crate::ops::head_object::permit_in;
use crate::ops::plain_values::{self, Lookups, PlainPut, PlainValues};
use crate::ops::put_object::put_in;
use crate::ops::renew_object::actions as renew_actions;
use crate::ops::version::VersionAccess;
use crate::ops::{
    DeleteReply, DeleteTarget, GetObject, GetReply, OpContext, OpError, PutObject, PutReply,
    RenewObject, get_object, renew_object,
};
use crate::store::{Conditions, IdempotentRequest, KvError, Revision, Version, WriteBatch};
use crate::tenancy::bucket::BucketRef;

const CONCURRENT_LOOKUPS: usize = 16;

pub(crate) struct Batch<'a> {
    ctx: &'a OpContext,
    caller: &'a Caller,
    /// A missing or inaccessible bucket is left out. Its keys look it up again and report the error.
    buckets: BTreeMap<String, ResolvedBucket<'a>>,
    /// The buckets that do not exist.
    missing: Vec<String>,
    writes: WriteBatch,
}

/// Every key of the call fails for this reason.
#[derive(Debug)]
pub(crate) enum DirectoryError {
    Unavailable(String),
    Busy(String),
}

impl DirectoryError {
    pub fn error(&self) -> OpError {
        match self {
            DirectoryError::Unavailable(why) => OpError::Unavailable(why.clone()),
            DirectoryError::Busy(why) => OpError::SlowDown(why.clone()),
        }
    }
}

/// A read whose content has not been opened yet.
pub(crate) struct PreparedGet<'a> {
    batch: &'a Batch<'a>,
    request: &'a GetObject,
    /// `None` if the read needs its own lookups, or is not authorized.
    found: Option<(VersionAccess<'a>, Result<Option<Version>, KvError>)>,
}

impl<'a> Batch<'a> {
    /// Looks each bucket up once. Fails at the first lookup that finds the directory unavailable or busy.
    pub async fn new(
        ctx: &'a OpContext,
        caller: &'a Caller,
        buckets: BTreeSet<&str>,
    ) -> Result<Batch<'a>, DirectoryError> {
        let mut lookups = Vec::with_capacity(buckets.len());
        for name in buckets {
            let bucket = BucketRef::named(name);
            lookups.push(async move {
                match authorize::find(ctx, caller, &bucket).await {
                    Err(OpError::Unavailable(why)) => Err(DirectoryError::Unavailable(why)),
                    Err(OpError::SlowDown(why)) => Err(DirectoryError::Busy(why)),
                    Err(OpError::NoSuchBucket { .. }) => Ok(Some((bucket.name, None))),
                    found => Ok(found.ok().map(|found| (bucket.name, Some(found)))),
                }
            });
        }
        let found: Vec<_> = read_ahead_unordered(
            stream::iter(lookups),
            CONCURRENT_LOOKUPS,
            Outputs::try_collect,
        )
        .await?;
        let (mut buckets, mut missing) = (BTreeMap::new(), Vec::new());
        for (name, found) in found.into_iter().flatten() {
            match found {
                Some(found) => _ = buckets.insert(name, found),
                None => missing.push(name),
            }
        }
        Ok(Batch {
            ctx,
            caller,
            buckets,
            missing,
            writes: WriteBatch::default(),
        })
    }

    fn bucket(&self, asked: &BucketRef) -> Option<&ResolvedBucket<'a>> {
        let bucket = self.buckets.get(&asked.name)?;
        asked
            .expects(&bucket.owner, bucket.tenant)
            .then_some(bucket)
    }

    /// Whether the bucket did not exist when the call began.
    pub fn lacks(&self, bucket: &str) -> bool {
        self.missing.iter().any(|name| name == bucket)
    }

    /// Whether the bucket is known not to exist now.
    pub async fn still_lacks(&self, bucket: &str) -> bool {
        let found = authorize::find(self.ctx, self.caller, &BucketRef::named(bucket)).await;
        matches!(found, Err(OpError::NoSuchBucket { .. }))
    }

    /// Records the call itself, with the first of its writes (bucket, key and action) that the caller
    /// may make. An error comes with the position of that write.
    pub async fn keep_receipt(
        &self,
        writes: &[(&str, &str, Action)],
        request: &IdempotentRequest,
        only_puts: bool,
    ) -> Result<(), (usize, OpError)> {
        for (at, &(name, key, action)) in writes.iter().enumerate() {
            if let Some(bucket) = self.buckets.get(name)
                && let Ok(store) = bucket.store_for(action, Some(key))
            {
                let bytes = Bytes::copy_from_slice(key.as_bytes());
                let kept = store
                    .kv()
                    .keep_receipt(bucket.id, &bytes, request, None, only_puts);
                return kept
                    .await
                    .map_err(|error| (at, OpError::kv(error, name, key)));
            }
        }
        Ok(())
    }

    pub async fn renew(&self, request: RenewObject) -> Result<Revision, OpError> {
        let Some(bucket) = self.bucket(&request.bucket) else {
            return renew_object(self.ctx, self.caller, request).await;
        };
        let store = bucket.store_for(renew_actions(request.ttl), Some(&request.key))?;
        let key = ObjectKey::new(request.key)?;
        let (kv, name) = (store.kv(), key.to_bytes());
        let renewed = (self.writes).renew(kv, bucket, name, request.conditions, request.ttl);
        match renewed.await {
            Ok(renewed) => Ok(renewed.revision()),
            Err(error) => Err(OpError::kv(error, &bucket.name, key.as_str())),
        }
    }

    pub async fn put(&self, request: PutObject) -> Result<PutReply, OpError> {
        let batch = self
            .bucket(&request.bucket)
            .map(|bucket| (bucket, &self.writes));
        put_in(self.ctx, self.caller, batch, request, None).await
    }

    /// Commits those of these puts that need nothing special, and returns their positions and results.
    /// The keys must differ.
    pub(crate) async fn put_plain(
        &self,
        bucket: &str,
        puts: &[(usize, PlainPut<'_>)],
    ) -> Vec<(usize, Result<Revision, OpError>)> {
        match self.buckets.get(bucket) {
            Some(bucket) if !self.ctx.auto_encryption() => plain_values::put(bucket, puts).await,
            _ => Vec::new(),
        }
    }

    /// Reads these buckets and keys, if none of them needs anything special.
    pub(crate) async fn get_plain(&self, names: Vec<(&str, &str)>, max_bytes: u64) -> PlainValues {
        let keys = names
            .into_iter()
            .map(|(bucket, key)| Some((self.buckets.get(bucket)?, key)));
        match keys.collect::<Option<Vec<_>>>() {
            Some(keys) => plain_values::get(&keys, max_bytes).await,
            None => PlainValues::Unhandled(None),
        }
    }

    /// Deletes the current version of a key.
    pub async fn delete(
        &self,
        bucket: &BucketRef,
        key: String,
        conditions: Conditions,
    ) -> Result<DeleteReply, OpError> {
        let target = DeleteTarget {
            key,
            conditions,
            ..DeleteTarget::default()
        };
        match self.bucket(bucket) {
            Some(bucket) => delete_one(bucket, target, false, Some(&self.writes), None).await,
            None => {
                let bucket = authorize::find(self.ctx, self.caller, bucket).await?;
                delete_one(&bucket, target, false, None, None).await
            }
        }
    }

    /// Authorizes the reads, and looks up their versions with one read of each group, unless
    /// `get_plain` has looked up those of all requests.
    pub(crate) async fn prepare_gets(
        &'a self,
        requests: &'a [GetObject],
        known: Option<Lookups>,
    ) -> Vec<PreparedGet<'a>> {
        let permit = |request: &'a GetObject| {
            let bucket = self.bucket(&request.bucket);
            permit_in(
                bucket.filter(|_| request.version.is_none())?.clone(),
                request,
            )
            .ok()
        };
        let accesses: Vec<_> = requests.iter().map(permit).collect();
        let mut keys = Vec::with_capacity(accesses.len());
        for access in accesses.iter().flatten() {
            keys.push((&**access.bucket, access.key.to_bytes()));
        }
        let store = accesses
            .iter()
            .find_map(|access| Some(access.as_ref()?.bucket.store()));
        let versions = match (known, store) {
            (Some(known), _) => {
                let of_accesses = known.into_iter().zip(&accesses);
                of_accesses
                    .filter_map(|(found, access)| access.as_ref().and(Some(found)))
                    .collect()
            }
            (None, Some(store)) => store.current_versions(&keys).await,
            (None, None) => Vec::new(),
        };
        let mut versions = versions.into_iter();
        let prepared = requests
            .iter()
            .zip(accesses)
            .map(|(request, access)| PreparedGet {
                batch: self,
                request,
                found: access.and_then(|access| Some((access, versions.next()?))),
            });
        prepared.collect()
    }
}

impl PreparedGet<'_> {
    /// `OpError::Replaced` means that all keys must be looked up again, because a transaction may
    /// have replaced several.
    pub async fn get(self) -> Result<GetReply, OpError> {
        let (Batch { ctx, caller, .. }, request) = (self.batch, self.request);
        let Some((access, found)) = self.found else {
            return Box::pin(get_object(ctx, caller, request.clone())).await;
        };
        let known = Some(Box::new(access.accept(found)?));
        Ok(read(ctx, &access, request, known).await?.reply)
    }
}
