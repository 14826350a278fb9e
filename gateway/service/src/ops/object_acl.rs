//! GetObjectAcl and PutObjectAcl. Both need only a version's metadata, not its encryption key.
//!
//! Always true: changing an ACL leaves the version and its tags unchanged.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::acl::{Acl, ObjectAcl, RequestedAcl};
use minikv_model::object::import::{are_tags_imported, mark_tags};
use minikv_model::object::requester::WriteMethod;

use crate::ops::authorize::{self, Actions, NewAcl};
use crate::ops::error::while_replaced;
use crate::ops::version::{VersionAccess, acl_of, record_of, tags_of};
use crate::ops::{OpContext, OpError, VersionRef};
use crate::store::{KvError, Refusal, Version};

/// Returns the object owner's canonical ID and the ACL.
pub async fn get_object_acl(
    ctx: &OpContext,
    caller: &Caller,
    request: VersionRef,
) -> Result<(String, Acl), OpError> {
    let actions = [Action::GetObjectAcl, Action::GetObjectVersionAcl];
    let access = VersionAccess::find(ctx, caller, actions, request.named()).await?;
    let version = access.look_up().await?;
    let owner = owner(&access, &version)?;
    let acl = match access.bucket.rules().has_acls() {
        true => acl_of(&access.bucket, &version)?.acl,
        false => None,
    };
    let acl = acl.unwrap_or_else(|| Acl::private(&owner));
    Ok((owner, acl))
}

/// Replaces the ACL. If ACLs are disabled, only an ACL that changes nothing is accepted.
pub async fn put_object_acl(
    ctx: &OpContext,
    caller: &Caller,
    request: VersionRef,
    asked: &RequestedAcl,
) -> Result<(), OpError> {
    let actions = [Action::PutObjectAcl, Action::PutObjectVersionAcl];
    let named = request.named();
    let caller = &caller.clone().writing_by(WriteMethod::Acl);
    let visit = authorize::find(ctx, caller, named.bucket).await?;
    let has_acls = visit.rules().has_acls();
    let new_acl = NewAcl {
        is_public: has_acls && asked.is_public(),
        ..NewAcl::default()
    };
    let visit = visit.with_acl(new_acl);
    let access = VersionAccess::within(visit, actions.map(Actions::from), named)?;
    if has_acls {
        return while_replaced(|| attempt(&access, asked)).await;
    }
    let version = access.look_up().await?;
    let owner = owner(&access, &version)?;
    asked
        .needs_acls(&owner)
        .map_or(Ok(()), |what| Err(OpError::AclsDisabled(what)))
}

async fn attempt(access: &VersionAccess<'_>, asked: &RequestedAcl) -> Result<(), OpError> {
    let bucket = &access.bucket;
    let version = access.look_up().await?;
    let owner = owner(access, &version)?;
    if asked.names_other_owner(&owner) {
        return Err(OpError::Denied);
    }
    let acl = ObjectAcl {
        acl: asked.acl(&owner, &bucket.owner),
        ..acl_of(bucket, &version)?
    };
    let kept = mark_tags(
        acl.encode_with(&tags_of(bucket, &version)?),
        are_tags_imported(&version.new.tags),
    );
    match bucket
        .store()
        .kv()
        .replace_tags(bucket, &version, kept)
        .await
    {
        Ok(_) => Ok(()),
        // The version was deleted, overwritten or tagged in the meantime.
        Err(KvError::Refused(
            Refusal::PreconditionFailed | Refusal::NoSuchKey | Refusal::NoSuchVersion,
        )) => Err(OpError::Replaced),
        Err(error) => Err(OpError::kv(error, &bucket.name, access.key.as_str())),
    }
}

fn owner(access: &VersionAccess<'_>, version: &Version) -> Result<String, OpError> {
    let record = record_of(&access.bucket, version)?;
    let owner = access.bucket.effective_owner(record.owner);
    Ok(owner.unwrap_or_else(|| access.bucket.owner.clone()))
}
