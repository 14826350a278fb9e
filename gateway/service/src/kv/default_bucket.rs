//! Finds and creates the bucket for a caller's bare keys.
//!
//! Elsewhere: which bucket that is (`ops::default_bucket`).

use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::PrincipalRole;
use minikv_model::object::name::KV_BUCKET;

use super::{KvCallError, KvErrorKind};
use crate::ops::{self, CreateBucketCall, DefaultBucket, OpContext, OpError};

/// The maximum number of lookups. Without concurrent changes, the second lookup finds the bucket.
const MAX_ATTEMPTS: usize = 4;

pub async fn default_bucket(
    ctx: &OpContext,
    caller: &Caller,
) -> Result<DefaultBucket, KvCallError> {
    let found = ops::default_bucket(ctx, caller).await;
    found.map_err(|error| match error {
        OpError::BucketTaken { bucket } => {
            let what = format!("your default bucket {bucket} belongs to another tenant");
            KvCallError::new(KvErrorKind::Denied, what)
                .fix("specify one of your own buckets: BUCKET/KEY")
        }
        error => KvCallError::of(error, &"the default bucket"),
    })
}

/// Whether the caller's first write would create a bucket of this name. Until then, it counts as
/// empty.
pub(super) fn is_default_name(caller: &Caller, bucket: &str) -> bool {
    caller.role != PrincipalRole::Nobody
        && ((bucket == KV_BUCKET && ops::defaults_to_kv(caller))
            || bucket == ops::private_default_bucket(caller))
}

/// Creates the default bucket if necessary. A writer must do this first: a name that is still free could be taken by another
/// tenant before the write arrives.
pub async fn ensure_default_bucket(
    ctx: &OpContext,
    caller: &Caller,
) -> Result<DefaultBucket, KvCallError> {
    for _ in 0..MAX_ATTEMPTS {
        let found = default_bucket(ctx, caller).await?;
        if found.exists {
            return Ok(found);
        }
        match create(ctx, caller, &found.name).await {
            // If another request created it first, the next lookup shows whose it is.
            Ok(()) | Err(OpError::BucketTaken { .. }) => {}
            Err(error) => return Err(not_created(error, &found.name)),
        }
    }
    let what = "the default bucket was created and deleted concurrently; try again";
    Err(KvCallError::new(KvErrorKind::NotDone, what))
}

/// Creates the bucket `kv` for a write that names it. Fails if this caller would take the name away
/// from root.
pub(super) async fn create_kv(ctx: &OpContext, caller: &Caller) -> Result<(), KvCallError> {
    if !ops::defaults_to_kv(caller) {
        let what = format!(
            "bucket {KV_BUCKET} does not exist, and only the default tenant creates it implicitly"
        );
        let fix = format!("minikv bucket create {KV_BUCKET}, or use another bucket");
        return Err(KvCallError::new(KvErrorKind::NoSuchBucket, what).fix(fix));
    }
    let created = create(ctx, caller, KV_BUCKET).await;
    created.map_err(|error| not_created(error, KV_BUCKET))
}

async fn create(ctx: &OpContext, caller: &Caller, name: &str) -> Result<(), OpError> {
    let call = CreateBucketCall {
        name: name.to_owned(),
        ..CreateBucketCall::default()
    };
    match ops::create_bucket(ctx, caller, call).await {
        Ok(_) | Err(OpError::BucketOwned { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

fn not_created(error: OpError, name: &str) -> KvCallError {
    let what = format!("bucket {name}, which does not exist yet");
    KvCallError::of(error, &what).fix(format!("minikv bucket create {name}"))
}
