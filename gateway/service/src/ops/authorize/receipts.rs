//! What requests with an idempotency key need from the store, besides their writes.
//!
//! Always true: a receipt's ID is derived from its caller, so no other caller can look it up.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::auth::principal::PrincipalRole;

use crate::ops::{OpContext, OpError};
use crate::store::{ClusterVersion, Receipt, RequestId};
use crate::tenancy::bucket::BucketRef;

/// The receipt of a request that writes this key first. The request must have been authorized.
pub(crate) async fn find_receipt(
    ctx: &OpContext,
    caller: &Caller,
    bucket: &BucketRef,
    key: &str,
    id: RequestId,
) -> Result<Option<Receipt>, OpError> {
    let bucket = super::find(ctx, caller, bucket).await?;
    let kv = bucket.vault.store.kv();
    let found = kv.receipt(bucket.id, key.as_bytes(), id).await;
    found.map_err(|error| OpError::kv(error, &bucket.name, key))
}

/// Whether this node knows that the cluster has this version.
pub(crate) fn knows_version(ctx: &OpContext, version: ClusterVersion) -> bool {
    ctx.inner.vault.store.kv().knows_version(version)
}

/// Whether the cluster has this version. A single node raises its version first. That prevents a
/// rollback, so it is done only for an authenticated caller that may write this key.
pub(crate) async fn reach_version(
    ctx: &OpContext,
    caller: &Caller,
    (bucket, key): (&BucketRef, &str),
    version: ClusterVersion,
) -> Result<bool, OpError> {
    let is_known = knows_version(ctx, version);
    if is_known || caller.role == PrincipalRole::Nobody {
        return Ok(is_known);
    }
    match super::find(ctx, caller, bucket).await {
        Err(OpError::NoSuchBucket { .. }) if caller.role == PrincipalRole::Root => {}
        Err(OpError::NoSuchBucket { .. }) => return Ok(false),
        found => {
            let found = found?;
            let may = |action: Action| found.store_for(action, Some(key)).is_ok();
            if !may(Action::PutObject) && !may(Action::DeleteObject) {
                return Ok(false);
            }
        }
    }
    let reached = ctx.inner.vault.store.kv().reach_version(version).await;
    reached.map_err(|error| OpError::kv(error, "", ""))
}
