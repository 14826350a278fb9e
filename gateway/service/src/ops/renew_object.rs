//! Changes a key's time to live without creating a new version. S3 has no equivalent.

use std::time::Duration;

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::name::ObjectKey;

use crate::ops::authorize::{self, Actions};
use crate::ops::{OpContext, OpError};
use crate::store::{Conditions, Revision};
use crate::tenancy::bucket::BucketRef;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RenewObject {
    pub bucket: BucketRef,
    pub key: String,
    /// Checked when the renewal is applied.
    pub conditions: Conditions,
    /// `None` means that the key never expires.
    pub ttl: Option<Duration>,
}

/// A renewal requires permission to write the key and, if a time to live is set, to delete it.
pub(super) fn actions(ttl: Option<Duration>) -> Actions {
    Actions::from(Action::PutObject).and_if(ttl.is_some(), Action::DeleteObject)
}

/// Renews a key and returns its revision.
pub async fn renew_object(
    ctx: &OpContext,
    caller: &Caller,
    request: RenewObject,
) -> Result<Revision, OpError> {
    let action = actions(request.ttl);
    let bucket = authorize::open(ctx, caller, action, &request.bucket, Some(&request.key)).await?;
    let key = ObjectKey::new(request.key)?;
    let (name, revision) = (key.to_bytes(), request.conditions.if_match_revision);
    let conditions = Conditions {
        if_match_revision: None,
        ..request.conditions
    };
    let kv = bucket.store().kv();
    let renewed = kv.renew(&bucket, name, revision, conditions, request.ttl);
    let renewed = renewed.await;
    let renewed = renewed.map_err(|error| OpError::kv(error, &bucket.name, key.as_str()))?;
    Ok(renewed.revision())
}
