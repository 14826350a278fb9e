//! The default bucket: where a caller's bare keys (keys without a bucket name) are stored.
//!
//! It is `kv` for the default tenant and for tenants with their own bucket namespace, and
//! `kv-ACCOUNT` for other tenants. A tenant that owns `kv` keeps using it, and the default tenant
//! then uses `kv-ACCOUNT` too.
//!
//! Always true:
//! * the default bucket never belongs to another tenant;
//! * once it exists, creating a bucket with the other name does not change it.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::{DEFAULT_TENANT, Principal, PrincipalRole, account_number};
use minikv_model::auth::suspension::AccessKind;
use minikv_model::object::etag::hex;
use minikv_model::object::name::KV_BUCKET;
use sha2::{Digest, Sha256};

use crate::ops::{OpContext, OpError, authorize};
use crate::store::Bucket;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DefaultBucket {
    pub name: String,
    pub exists: bool,
}

/// Finds the caller's default bucket. This needs no permission, because it reveals only whether two
/// bucket names are taken. Fails with `BucketTaken` if both names belong to other owners.
pub async fn default_bucket(ctx: &OpContext, caller: &Caller) -> Result<DefaultBucket, OpError> {
    if caller.role == PrincipalRole::Nobody {
        return Err(OpError::Denied);
    }
    let who = authorize::confirm_caller(ctx, caller, AccessKind::Read).await?;
    let mut owned = Vec::new();
    let mut free = None;
    for name in [KV_BUCKET.to_owned(), private_default_bucket(&who)] {
        match authorize::look_up(ctx, &who, &name).await {
            Ok(bucket) if is_own(&who, &bucket) => owned.push((bucket.created_ms, name)),
            Ok(_) => {}
            Err(OpError::NoSuchBucket { .. }) if name != KV_BUCKET || defaults_to_kv(&who) => {
                free = free.or(Some(name));
            }
            Err(OpError::NoSuchBucket { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    let oldest = owned.into_iter().min().map(|(_, name)| name);
    let exists = oldest.is_some();
    let name = oldest.or(free).ok_or_else(|| OpError::BucketTaken {
        bucket: private_default_bucket(&who),
    })?;
    Ok(DefaultBucket { name, exists })
}

/// Whether a write by this caller may create `kv` implicitly. Other callers would take the name
/// from root.
pub fn defaults_to_kv(who: &Principal) -> bool {
    who.own_names.is_some() || (who.tenant == DEFAULT_TENANT && who.role != PrincipalRole::User)
}

/// The name of the default bucket of a caller that cannot use `kv`.
pub fn private_default_bucket(who: &Principal) -> String {
    let name = format!("{KV_BUCKET}-{}", account_number(who.tenant));
    if who.role != PrincipalRole::User {
        return name;
    }
    // Users defined in the config file own their buckets individually, even within one tenant.
    format!("{name}-{}", hex(&Sha256::digest(who.canonical_id())[..4]))
}

fn is_own(who: &Principal, bucket: &Bucket) -> bool {
    bucket.tenant == who.tenant && (who.role != PrincipalRole::User || who.is_owner(&bucket.owner))
}
