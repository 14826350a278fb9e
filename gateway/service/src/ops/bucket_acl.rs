//! A bucket's ACL, and its ownership controls, which determine whether ACLs apply.
//!
//! Always true: ACLs cannot be disabled while the bucket's ACL grants access to others, so no one
//! loses access silently.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::acl::{Acl, Ownership, RequestedAcl};
use minikv_model::object::bucket_settings::BucketSettings;
use parking_lot::Mutex;

use crate::ops::authorize::{self, AuthorizedBucket, NewAcl};
use crate::ops::bucket_settings::{change_settings, settings_of};
use crate::ops::{Missing, OpContext, OpError};
use crate::tenancy::bucket::BucketRef;

/// Returns the bucket owner's canonical ID and the ACL.
pub async fn get_bucket_acl(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
) -> Result<(String, Acl), OpError> {
    let bucket = authorize::open(ctx, caller, Action::GetBucketAcl, asked, None).await?;
    let rules = bucket.rules();
    let acl = rules.acl.clone().filter(|_| rules.has_acls());
    let acl = acl.unwrap_or_else(|| Acl::private(&bucket.owner));
    Ok((bucket.owner.clone(), acl))
}

/// Replaces the ACL. If ACLs are disabled, only an ACL that changes nothing is accepted.
pub async fn put_bucket_acl(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
    acl: &RequestedAcl,
) -> Result<(), OpError> {
    let visit = authorize::find(ctx, caller, asked).await?;
    let has_acls = visit.rules().has_acls();
    let new_acl = NewAcl {
        is_public: has_acls && acl.is_public(),
        ..NewAcl::default()
    };
    let bucket = visit.with_acl(new_acl).open(Action::PutBucketAcl, None)?;
    let needs_acls = acl.needs_acls(&bucket.owner);
    if !has_acls {
        return needs_acls.map_or(Ok(()), |what| Err(OpError::AclsDisabled(what)));
    }
    if acl.names_other_owner(&bucket.owner) {
        return Err(OpError::Denied);
    }
    let new = acl.acl(&bucket.owner, &bucket.owner);
    let is_public = acl.is_public();
    change_if(&bucket, |settings| {
        let block = settings.public_access_block.unwrap_or_default();
        if is_public && block.block_public_acls {
            return Err(OpError::PublicAclBlocked);
        }
        if new.is_some() && !settings.ownership.is_some_and(Ownership::has_acls) {
            return Err(OpError::AclsDisabled("other grants".to_owned()));
        }
        settings.acl = new.clone();
        Ok(())
    })
    .await
}

/// Fails if the ownership controls were deleted. Every new bucket has them.
pub async fn get_ownership_controls(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
) -> Result<Ownership, OpError> {
    let bucket =
        authorize::open(ctx, caller, Action::GetBucketOwnershipControls, asked, None).await?;
    ownership_of(&settings_of(&bucket)?).ok_or(OpError::NotConfigured(Missing::OwnershipControls))
}

/// Returns `None` if the ownership controls were deleted.
pub(super) fn ownership_of(settings: &BucketSettings) -> Option<Ownership> {
    let ownership = settings.ownership;
    let ownership = ownership.unwrap_or(Ownership::BucketOwnerEnforced);
    (!settings.no_ownership_controls).then_some(ownership)
}

/// Replaces the ownership controls; `None` deletes them, which disables ACLs.
pub async fn put_ownership_controls(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
    ownership: Option<Ownership>,
) -> Result<(), OpError> {
    let bucket =
        authorize::open(ctx, caller, Action::PutBucketOwnershipControls, asked, None).await?;
    let owner = bucket.owner.clone();
    change_if(&bucket, |settings| {
        let has_acls = settings.ownership.is_some_and(Ownership::has_acls);
        let disables = ownership == Some(Ownership::BucketOwnerEnforced) && has_acls;
        let acl = settings.acl.as_ref();
        if disables && acl.is_some_and(|acl| acl.has_others(&owner)) {
            return Err(OpError::BucketHasAcl);
        }
        settings.no_ownership_controls = ownership.is_none();
        let new = ownership.unwrap_or(Ownership::BucketOwnerEnforced);
        // If ACLs were ever enabled, objects may still have one.
        if new.has_acls() || settings.ownership.is_some() {
            settings.ownership = Some(new);
        }
        Ok(())
    })
    .await
}

/// Changes the settings, unless `how` rejects the change given their current values.
async fn change_if(
    bucket: &AuthorizedBucket<'_>,
    how: impl Fn(&mut BucketSettings) -> Result<(), OpError> + Send + Sync,
) -> Result<(), OpError> {
    let refused = Mutex::new(None);
    change_settings(bucket, |settings| {
        let mut changed = settings.clone();
        *refused.lock() = how(&mut changed).err();
        if refused.lock().is_none() {
            *settings = changed;
        }
    })
    .await?;
    refused.into_inner().map_or(Ok(()), Err)
}
