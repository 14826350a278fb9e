//! The usage of the caller's tenant, and the summary of the caller's account.
//!
//! Sizes and counts include all versions, as quotas do.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use http::StatusCode;
use http::request::Parts;
use minikv_model::auth::action::Action;
use minikv_model::auth::caller::{Caller, ClientAddress, RequestFacts, Transport};
use minikv_model::object::dates;
use minikv_service::ops::{self, ListBuckets, OpContext, OpError};
use minikv_service::store::{Bucket, Versioning};
use minikv_service::tenancy::bucket::BucketRef;
use minikv_service::tenancy::identity::list::ListHint;
use minikv_service::tenancy::tenant::own_name;
use serde::Deserialize;
use serde_json::{Value, json};

use super::json_text::{JsonEntries, object};
use super::port::{Admin, CONCURRENT_READS, MinioAdminError, Path};
use super::{AdminReply, unavailable};
use crate::error::WireError;

/// About the size of a bucket in the summary of an account.
const BUCKET_BYTES: usize = 256;

/// The usage of a tenant, or of one of its buckets.
#[derive(Default, Deserialize)]
struct UsageLine {
    name: String,
    bytes: u64,
    objects: u64,
    limit_bytes: Option<u64>,
    #[serde(default)]
    buckets: Vec<UsageLine>,
}

impl UsageLine {
    async fn of_tenant(admin: &Admin) -> Result<UsageLine, MinioAdminError> {
        let path = Path::of(&["usage"]).with_hint(ListHint::OwnTenant);
        let tenants: Vec<UsageLine> = admin.list(&path, "tenants").await?;
        Ok(tenants
            .into_iter()
            .filter(|tenant| tenant.name == admin.tenant)
            .reduce(|mut tenant, continued| {
                tenant.buckets.extend(continued.buckets);
                tenant
            })
            .unwrap_or_default())
    }

    fn by_bucket(&self) -> BTreeMap<&str, &UsageLine> {
        self.buckets
            .iter()
            .map(|bucket| (own_name(&bucket.name), bucket))
            .collect()
    }
}

pub(crate) async fn data_usage(admin: &Admin) -> Result<AdminReply, MinioAdminError> {
    let tenant = UsageLine::of_tenant(admin).await?;
    let (mut details, mut sizes) = (JsonEntries::default(), JsonEntries::default());
    for (name, bucket) in tenant.by_bucket() {
        let line = json!({ "size": bucket.bytes, "objectsCount": bucket.objects });
        admin
            .memory
            .add(details.insert(name, line) + sizes.insert(name, bucket.bytes))?;
    }
    Ok(AdminReply::Json(object([
        (
            "lastUpdate",
            json!(dates::rfc3339(admin.now * 1_000)).to_string(),
        ),
        ("objectsCount", tenant.objects.to_string()),
        ("objectsTotalSize", tenant.bytes.to_string()),
        ("bucketsCount", tenant.buckets.len().to_string()),
        ("bucketsUsageInfo", details.into_object()),
        ("bucketsSizes", sizes.into_object()),
    ])))
}

/// Omits whatever the caller may not see.
pub async fn account(
    admin: &Admin,
    parts: &Parts,
    ctx: &OpContext,
) -> Result<AdminReply, MinioAdminError> {
    let (_, tls_version) = Transport::of(&parts.extensions, false);
    let facts = RequestFacts {
        headers: admin.headers.clone(),
        address: parts
            .extensions
            .get::<ClientAddress>()
            .map(|client| client.0),
        tls: Transport::of(&parts.extensions, tls_version.is_some()).0,
        tls_version,
        ..RequestFacts::of_server(ctx.region_name(), admin.now)
    };
    let who = ctx
        .identities()
        .confirm_now(admin.key.principal())
        .await
        .map_err(|error| WireError::from(OpError::from(error)))?;
    let caller = Caller::new(who, facts);
    let tenant = match UsageLine::of_tenant(admin).await {
        Err(error) if error.status == StatusCode::FORBIDDEN => UsageLine::default(),
        found => found?,
    };
    let usage = tenant.by_bucket();
    let listed = match ops::list_bucket_names(ctx, &caller, ListBuckets::default()).await {
        Err(OpError::Denied) => Vec::new(),
        listed => listed.map_err(WireError::from)?.buckets,
    };
    admin.memory.add(listed.len() * BUCKET_BYTES)?;
    let mut buckets = JsonEntries::default();
    for listed in listed.chunks(CONCURRENT_READS) {
        let lines = listed
            .iter()
            .map(|bucket| bucket_line(ctx, &caller, bucket, &usage));
        for line in try_join_all(lines).await.map_err(WireError::from)? {
            buckets.push(line);
        }
    }
    Ok(AdminReply::Json(object([
        (
            "AccountName",
            json!(admin.shown_name(caller.user_name())).to_string(),
        ),
        ("Policy", combined_policy(&caller)?.to_string()),
        ("Buckets", buckets.into_array()),
    ])))
}

async fn bucket_line(
    ctx: &OpContext,
    caller: &Caller,
    bucket: &Bucket,
    usage: &BTreeMap<&str, &UsageLine>,
) -> Result<Value, OpError> {
    let name = BucketRef::named(own_name(&bucket.name));
    let allowed = ops::allowed_actions(ctx, &caller.again(), &name, "object").await?;
    let mut line = json!({
        "name": name.name,
        "created": dates::rfc3339(bucket.created_ms),
        "access": { "read": allowed.contains(&Action::ListBucket), "write": allowed.contains(&Action::PutObject) },
    });
    if allowed.contains(&Action::GetBucketVersioning) {
        line["details"] = json!({
            "versioning": bucket.versioning == Versioning::Enabled,
            "versioningSuspended": bucket.versioning == Versioning::Suspended,
            "locking": bucket.lock.is_some(),
        });
    }
    if let Some(used) = usage.get(&*name.name) {
        let limit = used.limit_bytes.unwrap_or_default();
        line["size"] = json!(used.bytes);
        line["objects"] = json!(used.objects);
        line["details"]["quota"] = json!({ "quota": limit, "size": limit });
    }
    Ok(line)
}

/// The statements of all the user's policies. Null for root, whose access does not come from policies.
fn combined_policy(caller: &Caller) -> Result<Value, MinioAdminError> {
    let Some(user) = &caller.member else {
        return Ok(Value::Null);
    };
    let mut statements = Vec::new();
    for attached in &user.policies {
        let mut policy: Value =
            serde_json::from_str(attached.policy.text()).map_err(unavailable)?;
        match policy["Statement"].take() {
            Value::Array(several) => statements.extend(several),
            one => statements.push(one),
        }
    }
    Ok(json!({ "Version": "2012-10-17", "Statement": statements }))
}
