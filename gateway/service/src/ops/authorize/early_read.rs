//! Looks up a key while its bucket is being confirmed, so that a read in a cluster takes one round
//! trip instead of two.
//!
//! Always true:
//! * the lookup has no effect on the response until the caller has been authorized with the confirmed
//!   bucket. A denied request does not wait for it;
//! * its result is used only if the directory has not changed since before the request arrived.
//!
//! Elsewhere: why that condition is needed (`minikv_cluster::kv::CachedBucket`).

use std::pin::pin;

use futures::future::{Either, maybe_done};
use minikv_base::env::task::race;
use minikv_model::auth::caller::Caller;
use minikv_model::object::name::ObjectKey;

use super::{ResolvedBucket, find};
use crate::ops::{OpContext, OpError};
use crate::store::{KvError, Version, VersionSelector};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::tenant::directory_name;

/// The requested version of a key. `None` if it still has to be looked up.
pub(in crate::ops) type EarlyRead = Option<Result<Option<Version>, KvError>>;

/// Whether an early read can save time.
pub(in crate::ops) fn reads_early(ctx: &OpContext) -> bool {
    ctx.inner.vault.store.kv().is_clustered()
}

/// Like `find` followed by `permit`, and also returns the version `which` of `key`.
pub(in crate::ops) async fn find_with_version<'a, T>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    asked: &BucketRef,
    key: &str,
    which: &VersionSelector,
    permit: impl FnOnce(ResolvedBucket<'a>) -> Result<T, OpError>,
) -> Result<(T, EarlyRead), OpError> {
    let store = &ctx.inner.vault.store;
    let cached =
        directory_name(caller, &asked.name).and_then(|name| store.kv().cached_bucket(&name));
    let mut found = pin!(find(ctx, caller, asked));
    let Some(cached) = cached.filter(|_| ObjectKey::new(key).is_ok()) else {
        return Ok((permit(found.await?.for_reading(key).await?)?, None));
    };
    let mut version = pin!(maybe_done(store.version(
        &cached.bucket,
        key.as_bytes(),
        which
    )));
    minikv_base::planted!("error-sent-before-confirmation" => {
        version.as_mut().await;
        if let Some(Ok(None)) = version.as_mut().output_mut() {
            return Err(OpError::NoSuchKey { key: key.to_owned(), marker: None });
        }
    });
    let bucket = match race(&mut found, version.as_mut()).await {
        Either::Left(bucket) => bucket,
        Either::Right(()) => found.await,
    };
    let bucket = bucket?;
    // The key may have been moved after it was looked up.
    if bucket.rules.is_moving {
        return Ok((permit(bucket.for_reading(key).await?)?, None));
    }
    let permitted = permit(bucket)?;
    if !cached.is_current() {
        return Ok((permitted, None));
    }
    version.as_mut().await;
    Ok((permitted, version.take_output()))
}
