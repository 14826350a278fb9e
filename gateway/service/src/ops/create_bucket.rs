//! CreateBucket.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::acl::{Ownership, RequestedAcl};
use minikv_model::object::bucket_settings::BucketSettings;
use minikv_model::object::name::check_bucket_name;
use minikv_model::object::tags::Tags;

use crate::ops::authorize::{self, Actions};
use crate::ops::bucket_acl::ownership_of;
use crate::ops::bucket_settings::settings_of;
use crate::ops::{OpContext, OpError};
use crate::store::{Bucket, CreateBucket, CreateBucketError, Versioning};
use crate::tenancy::tenant::may_name_tenants;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CreateBucketCall {
    pub name: String,
    /// `<LocationConstraint>`.
    pub location: Option<String>,
    /// Turns object lock on, and versioning with it.
    pub lock: bool,
    /// `x-amz-object-ownership`. If `None`, the setting `default-object-ownership` applies.
    pub ownership: Option<Ownership>,
    pub acl: RequestedAcl,
    pub tags: Tags,
}

/// S3's original region, where recreating a bucket that you already own succeeds.
const FORGIVING_REGION: &str = "us-east-1";

/// Creates a bucket in the caller's tenant, or in the one that root names as `TENANT:BUCKET`. Returns
/// after every group knows about it.
///
/// Many programs create their bucket on every start. In `us-east-1` that succeeds if the existing
/// bucket has every requested setting.
pub async fn create_bucket(
    ctx: &OpContext,
    caller: &Caller,
    mut request: CreateBucketCall,
) -> Result<Bucket, OpError> {
    let mut of_tenant = None;
    if let Some((tenant, name)) = request.name.split_once(':')
        && may_name_tenants(caller)
    {
        of_tenant = Some(authorize::as_tenant(ctx, caller, tenant).await?);
        request.name = name.to_owned();
    }
    let caller = of_tenant.as_ref().unwrap_or(caller);
    let enables_acls = request.ownership.is_some_and(Ownership::has_acls);
    let ownership = request.ownership.unwrap_or(ctx.default_ownership());
    let ownership = ownership.has_acls().then_some(ownership);
    let follows_minio = caller
        .member
        .as_ref()
        .is_some_and(|user| user.has_minio_policy());
    let actions = Actions::from(Action::CreateBucket)
        .and_if(enables_acls, Action::PutBucketOwnershipControls)
        .and_if(request.acl.opens(), Action::PutBucketAcl)
        .and_if(!request.tags.is_empty(), Action::PutBucketTagging)
        .and_if(request.lock, Action::PutBucketObjectLockConfiguration)
        .and_if(request.lock && follows_minio, Action::PutBucketVersioning);
    let service = authorize::open_service(ctx, caller, actions, Some(&request.name)).await?;
    check_bucket_name(&request.name)?;
    let owner = caller.owner_id();
    let acl = request.acl.acl(&owner, &owner);
    if ownership.is_none() && acl.is_some() {
        let what = request.acl.needs_acls(&owner);
        let what = what.unwrap_or_else(|| "x-amz-acl: public-read".to_owned());
        return Err(OpError::AclsDisabled(what));
    }
    if let Some(location) = request
        .location
        .as_deref()
        .filter(|location| !location.is_empty() && *location != ctx.region())
    {
        return Err(OpError::Location {
            asked: location.to_owned(),
        });
    }
    let name = service.directory_name(&request.name)?;
    let settings = BucketSettings {
        tags: request.tags.clone(),
        ownership,
        acl,
        ..BucketSettings::default()
    };
    let create = CreateBucket {
        name: name.into_owned(),
        tenant: caller.tenant,
        owner,
        versioning: match request.lock {
            true => Versioning::Enabled,
            false => Versioning::Off,
        },
        lock: request.lock,
        settings: settings.encode(),
    };
    // In AWS a bucket belongs to the account, whichever user created it.
    let is_own = |bucket: &Bucket| {
        caller.is_owner(&bucket.owner)
            || (bucket.tenant == caller.tenant && service.may_use(bucket))
    };
    match service.store().kv().create_bucket(create).await {
        Ok(bucket) => Ok(called(bucket, &request.name)),
        Err(CreateBucketError::Exists(bucket)) if is_own(&bucket) => {
            if ctx.region() == FORGIVING_REGION && has_all(&bucket, &request)? {
                return Ok(called(*bucket, &request.name));
            }
            Err(OpError::BucketOwned {
                bucket: request.name,
            })
        }
        Err(CreateBucketError::Exists(_)) => Err(OpError::BucketTaken {
            bucket: request.name,
        }),
        Err(CreateBucketError::Kv(error)) => Err(OpError::kv(error, &request.name, "")),
    }
}

/// Returns the bucket with the name that the caller uses for it.
fn called(bucket: Bucket, name: &str) -> Bucket {
    Bucket {
        name: name.to_owned(),
        ..bucket
    }
}

/// Whether an existing bucket has the requested lock, ownership, ACL and tags. Settings that the
/// request omits are ignored.
fn has_all(bucket: &Bucket, request: &CreateBucketCall) -> Result<bool, OpError> {
    let settings = settings_of(bucket)?;
    let lock = !request.lock || bucket.lock.is_some();
    let ownership = request.ownership.is_none() || request.ownership == ownership_of(&settings);
    let acl = request.acl == RequestedAcl::Nothing
        || request.acl.acl(&bucket.owner, &bucket.owner) == settings.acl;
    let tags = request.tags.is_empty() || request.tags.is_same_set(&settings.tags);
    Ok(lock && ownership && acl && tags)
}
