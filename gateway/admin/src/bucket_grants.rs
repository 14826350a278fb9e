//! `/admin/v1/buckets/BUCKET/access`: grants a user or group access to a bucket, and revokes it.

use minikv_service::tenancy::identity::bucket_grants::{
    AccessLevel, BucketGrant, set_bucket_grant,
};
use schemars::JsonSchema;
use serde::Deserialize;

use super::identity::{AdminContext, Answer, policy_holder};
use super::wire::{Json, Path, Query};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GrantQuery {
    /// Defaults to the caller's tenant.
    tenant: Option<String>,
    /// Specify either a user or a group.
    user: Option<String>,
    group: Option<String>,
    level: AccessLevel,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GranteeQuery {
    /// Defaults to the caller's tenant.
    tenant: Option<String>,
    /// Specify either a user or a group.
    user: Option<String>,
    group: Option<String>,
}

pub async fn grant(
    by: AdminContext,
    Path(bucket): Path<String>,
    Query(query): Query<GrantQuery>,
) -> Answer<BucketGrant> {
    let to = GranteeQuery {
        tenant: query.tenant,
        user: query.user,
        group: query.group,
    };
    set(&by, &bucket, to, Some(query.level)).await
}

pub async fn revoke(
    by: AdminContext,
    Path(bucket): Path<String>,
    Query(from): Query<GranteeQuery>,
) -> Answer<BucketGrant> {
    set(&by, &bucket, from, None).await
}

async fn set(
    by: &AdminContext,
    bucket: &str,
    of: GranteeQuery,
    level: Option<AccessLevel>,
) -> Answer<BucketGrant> {
    let user = by.canonical(of.user.as_deref()).await?;
    let group = by.canonical(of.group.as_deref()).await?;
    let holder = policy_holder(of.tenant.as_deref(), user.as_deref(), group.as_deref())?;
    Ok(Json(
        set_bucket_grant(by.directory(), by.rights(), holder, bucket, level).await?,
    ))
}
