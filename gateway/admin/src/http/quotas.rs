//! Usage and quotas of tenants and buckets.
//!
//! ```text
//!   GET               /admin/v1/usage
//!   GET               /admin/v1/usage/history             ?tenant= or ?bucket=
//!   GET, PUT, DELETE  /admin/v1/quotas/tenants/TENANT    PUT: ?bytes=N&objects=N
//!   GET, PUT, DELETE  /admin/v1/quotas/buckets/BUCKET
//! ```
//! Always true: fields are added, but never renamed or removed. The `names` test enforces this.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::Principal;
use minikv_service::ops::{self, OpError, QuotaSubject};
use minikv_service::store::{Limit, TenantUsage, Usage};
use minikv_service::tenancy::history::HistoryScope;
use minikv_service::tenancy::tenant::own_name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::identity::AdminContext;
use super::wire::{Path, Query};
use super::{HttpState, answer, refusal};

/// `access` has already authorized the request.
pub(super) fn root() -> Caller {
    Caller::alone(Principal::root(""))
}

/// Usage as counted toward quotas, and the limits.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Quota {
    pub name: String,
    /// Bytes of all versions and parts, plus the space reserved by uploads in progress.
    pub bytes: u64,
    /// Versions, delete markers and open uploads.
    pub objects: u64,
    /// Absent: there is no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_objects: Option<u64>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "TenantUsage")]
pub struct Tenant {
    #[serde(flatten)]
    pub quota: Quota,
    /// Sorted by name.
    pub buckets: Vec<Quota>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct AllUsage {
    /// Sorted by name.
    pub tenants: Vec<Tenant>,
}

/// A new limit.
#[derive(Clone, PartialEq, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Change")]
pub struct QuotaChange {
    bytes: Option<u64>,
    objects: Option<u64>,
}

impl Quota {
    pub fn is_limited(&self) -> bool {
        self.limit_bytes.is_some() || self.limit_objects.is_some()
    }

    fn of(name: String, usage: &Usage, limit: Limit) -> Quota {
        let counted = usage.counted();
        Quota {
            name,
            bytes: counted.bytes,
            objects: counted.objects,
            limit_bytes: limit.bytes,
            limit_objects: limit.objects,
        }
    }
}

impl From<TenantUsage> for Tenant {
    fn from(tenant: TenantUsage) -> Tenant {
        let buckets = tenant.buckets.into_iter();
        let buckets = buckets.map(|bucket| Quota::of(bucket.name, &bucket.usage, bucket.limit));
        Tenant {
            quota: Quota::of(tenant.name, &tenant.usage, tenant.limit),
            buckets: buckets.collect(),
        }
    }
}

/// The kind of quota owner in a path.
#[derive(Clone, Copy, PartialEq, Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Tenants,
    Buckets,
}

impl Kind {
    fn named(self, name: String) -> QuotaSubject {
        match self {
            Kind::Tenants => QuotaSubject::Tenant(name),
            Kind::Buckets => QuotaSubject::Bucket(name),
        }
    }
}

/// The usage visible to a caller: all tenants, or its own tenant with tenant-local bucket names.
async fn seen(by: &AdminContext) -> Result<Vec<TenantUsage>, OpError> {
    let mut tenants = ops::usage(&by.state.operations, &root()).await?;
    if let Some(own) = by.who.only() {
        tenants.retain(|tenant| tenant.id == own);
        for bucket in tenants.iter_mut().flat_map(|tenant| &mut tenant.buckets) {
            bucket.name = own_name(&bucket.name).to_owned();
        }
    }
    Ok(tenants)
}

pub async fn usage(by: AdminContext) -> Response {
    match seen(&by).await {
        Ok(tenants) => answer(&AllUsage {
            tenants: tenants.into_iter().map(Tenant::from).collect(),
        }),
        Err(error) => refused(&error),
    }
}

/// Selects a tenant or bucket. Defaults to everything visible to the caller.
#[derive(Clone, PartialEq, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HistoryOf {
    tenant: Option<String>,
    bucket: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct UsageHistory {
    /// Sorted by time. An idle server adds no points.
    pub points: Vec<UsagePoint>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct UsagePoint {
    /// In seconds since 1970.
    pub at: u64,
    pub bytes: u64,
    pub objects: u64,
    /// Requests that this server handled for all tenants from `since` to `at`. Absent for a single
    /// tenant or bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
}

pub async fn history(by: AdminContext, Query(of): Query<HistoryOf>) -> Response {
    let tenants = match seen(&by).await {
        Ok(tenants) => tenants,
        Err(error) => return refused(&error),
    };
    let whose = match (&of.tenant, &of.bucket) {
        (None, None) => HistoryScope::Tenants(tenants.iter().map(|tenant| tenant.id).collect()),
        (Some(name), None) => match tenants.iter().find(|tenant| tenant.name == *name) {
            Some(tenant) => HistoryScope::Tenants(vec![tenant.id]),
            None => return unknown(Kind::Tenants),
        },
        (None, Some(name)) => {
            let mut buckets = tenants.iter().flat_map(|tenant| &tenant.buckets);
            match buckets.find(|bucket| bucket.name == *name) {
                Some(bucket) => HistoryScope::Bucket(bucket.id),
                None => return unknown(Kind::Buckets),
            }
        }
        (Some(_), Some(_)) => {
            let why = "specify either tenant or bucket, not both";
            return refusal(StatusCode::BAD_REQUEST, "InvalidArgument", why);
        }
    };
    let is_of_all = of == HistoryOf::default() && by.who.only().is_none();
    let points = by.state.usage_history.lock().points(&whose);
    let points = points.into_iter().map(|point| UsagePoint {
        at: point.at,
        bytes: point.stored.0,
        objects: point.stored.1,
        requests: is_of_all.then_some(point.requests),
        since: is_of_all.then_some(point.since),
    });
    answer(&UsageHistory {
        points: points.collect(),
    })
}

pub async fn get(by: AdminContext, Path((kind, name)): Path<(Kind, String)>) -> Response {
    let tenants = match seen(&by).await {
        Ok(tenants) => tenants.into_iter().map(Tenant::from),
        Err(error) => return refused(&error),
    };
    // `mc quota` uses the bucket's full name in the directory.
    let own_names = by.who.only().and(by.who.who.own_names.as_deref());
    let own = own_names.and_then(|tenant| name.strip_prefix(tenant)?.strip_prefix('/'));
    let name = own.unwrap_or(&name);
    let found = match kind {
        Kind::Tenants => tenants
            .map(|tenant| tenant.quota)
            .find(|quota| quota.name == *name),
        Kind::Buckets => tenants
            .flat_map(|tenant| tenant.buckets)
            .find(|quota| quota.name == *name),
    };
    found.map_or_else(|| unknown(kind), |found| answer(&found))
}

/// Responds with the updated quota.
pub async fn set(
    State(state): State<Arc<HttpState>>,
    Path((kind, name)): Path<(Kind, String)>,
    Query(change): Query<QuotaChange>,
) -> Response {
    let limit = Limit {
        bytes: change.bytes,
        objects: change.objects,
    };
    if limit == Limit::NONE {
        let why = "a quota needs bytes, objects or both";
        return refusal(StatusCode::BAD_REQUEST, "InvalidArgument", why);
    }
    let put = ops::put_quota(&state.operations, &root(), &kind.named(name), limit).await;
    answered(kind, put)
}

pub async fn unset(
    State(state): State<Arc<HttpState>>,
    Path((kind, name)): Path<(Kind, String)>,
) -> Response {
    let (ctx, whose) = (&state.operations, kind.named(name));
    let removed = ops::put_quota(ctx, &root(), &whose, Limit::NONE).await;
    answered(kind, removed)
}

fn answered(kind: Kind, found: Result<Option<ops::Quota>, OpError>) -> Response {
    match found {
        Ok(Some(found)) => answer(&Quota::of(found.name, &found.usage, found.limit)),
        Ok(None) => unknown(kind),
        Err(error) => refused(&error),
    }
}

pub(super) fn unknown(kind: Kind) -> Response {
    let (code, why) = match kind {
        Kind::Tenants => ("NoSuchTenant", "the specified tenant does not exist"),
        Kind::Buckets => ("NoSuchBucket", "The specified bucket does not exist"),
    };
    refusal(StatusCode::NOT_FOUND, code, why)
}

/// Converts an error from an operation that is shared with S3.
pub(super) fn refused(error: &OpError) -> Response {
    let (status, code) = status_and_code(error);
    refusal(status, code, &error.to_string())
}

pub(super) fn status_and_code(error: &OpError) -> (StatusCode, &'static str) {
    match error {
        OpError::Denied => (StatusCode::FORBIDDEN, "AccessDenied"),
        OpError::NoSuchBucket { .. } => (StatusCode::NOT_FOUND, "NoSuchBucket"),
        OpError::Unavailable(_) | OpError::Unknown(_) | OpError::SlowDown(_) => {
            (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable")
        }
        _ => (StatusCode::CONFLICT, "NotPossible"),
    }
}
