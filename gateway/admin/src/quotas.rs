//! Usage and quotas of tenants and buckets.
//!
//! ```text
//!   GET               /admin/v1/usage
//!   GET               /admin/v1/usage/history             ?tenant= or ?bucket=
//!   GET, PUT, DELETE  /admin/v1/quotas/tenants/TENANT    PUT: ?bytes=N&objects=N
//!   GET, PUT, DELETE  /admin/v1/quotas/buckets/BUCKET
//!   PATCH             either quota                       unlike PUT, keeps the limits that it does not name
//! ```
//! Always true: fields are added, but never renamed or removed. The `names` test enforces this.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use minikv_cluster::kv::{DirectoryPage, ListWindow};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::Principal;
use minikv_service::ops::{self, LimitChange, OpError, QuotaSubject};
use minikv_service::store::{AccountId, Limit, TenantUsage, Usage};
use minikv_service::tenancy::history::HistoryScope;
use minikv_service::tenancy::identity::list::ListHint;
use minikv_service::tenancy::tenant::own_name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::identity::AdminContext;
use super::wire::{Path, Query};
use super::{HttpState, answer, refusal};

/// `guard` has already authorized the request.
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
    /// The objects that a listing shows. Quotas do not use this number.
    #[serde(default)]
    pub current_objects: u64,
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
    // Stays the last field, so that `paging` can extend it.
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
            current_objects: usage.objects,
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
pub(super) async fn usage_page(
    by: &AdminContext,
    window: ListWindow,
) -> Result<DirectoryPage<Tenant>, Response> {
    let is_own = by.caller.only().is_some() || matches!(by.hint, ListHint::OwnTenant);
    let only = is_own.then_some(by.caller.principal.tenant);
    let mut page = ops::usage_page(&by.state.operations, &root(), only, &window)
        .await
        .map_err(|error| refused(&error))?;
    if by.caller.only().is_some() {
        for bucket in page.items.iter_mut().flat_map(|tenant| &mut tenant.buckets) {
            bucket.name = own_name(&bucket.name).to_owned();
        }
    }
    Ok(page.map(Tenant::from))
}

/// The account that the caller knows by this name, if the caller may see it.
async fn seen_account(by: &AdminContext, kind: Kind, name: &str) -> Result<AccountId, Response> {
    let name = match (kind, own_namespace(by)) {
        (Kind::Buckets, Some(tenant)) => format!("{tenant}/{name}"),
        _ => name.to_owned(),
    };
    match ops::find_account(&by.state.operations, &root(), &kind.named(name)).await {
        Ok(Some((account, tenant))) if by.rights().reaches(tenant) => Ok(account),
        Ok(_) => Err(unknown(kind)),
        Err(error) => Err(refused(&error)),
    }
}

fn own_namespace(by: &AdminContext) -> Option<&str> {
    by.caller
        .only()
        .and(by.caller.principal.own_names.as_deref())
}

/// Selects a tenant or bucket. Defaults to everything visible to the caller.
#[derive(Clone, PartialEq, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HistoryOf {
    /// Cannot be combined with `bucket`.
    tenant: Option<String>,
    /// Cannot be combined with `tenant`.
    bucket: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct UsageHistory {
    /// Sorted by time. An idle server adds no points.
    pub points: Vec<UsagePoint>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct UsagePoint {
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

async fn history_scope(by: &AdminContext, of: &HistoryOf) -> Result<HistoryScope, Response> {
    let account = match (&of.tenant, &of.bucket, by.caller.only()) {
        (None, None, None) => {
            let all = ops::tenant_ids(&by.state.operations, &root()).await;
            return all
                .map(HistoryScope::Tenants)
                .map_err(|error| refused(&error));
        }
        (None, None, Some(own)) => AccountId::Tenant(own),
        (Some(name), None, _) => seen_account(by, Kind::Tenants, name).await?,
        (None, Some(name), _) => seen_account(by, Kind::Buckets, name).await?,
        (Some(_), Some(_), _) => {
            let why = "specify either tenant or bucket, not both";
            return Err(refusal(StatusCode::BAD_REQUEST, "InvalidArgument", why));
        }
    };
    Ok(match account {
        AccountId::Tenant(id) => HistoryScope::Tenants(vec![id]),
        AccountId::Bucket(id) => HistoryScope::Bucket(id),
    })
}

pub async fn history(by: AdminContext, Query(of): Query<HistoryOf>) -> Response {
    let whose = match history_scope(&by, &of).await {
        Ok(whose) => whose,
        Err(response) => return response,
    };
    let is_of_all = of == HistoryOf::default() && by.caller.only().is_none();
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
    // `mc quota` uses the bucket's full name in the directory.
    let own = own_namespace(&by).and_then(|tenant| name.strip_prefix(tenant)?.strip_prefix('/'));
    let name = own.unwrap_or(&name);
    match seen_account(&by, kind, name).await {
        Ok(account) => {
            let found = ops::get_quota(&by.state.operations, &root(), account, name).await;
            answered(kind, found.map(Some))
        }
        Err(response) => response,
    }
}

/// Responds with the updated quota.
pub async fn set(
    State(state): State<HttpState>,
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

/// Responds with the updated quota.
pub(super) async fn change(
    State(state): State<HttpState>,
    Path((kind, name)): Path<(Kind, String)>,
    Query(change): Query<LimitChange>,
) -> Response {
    if (change.remove_bytes && change.bytes.is_some())
        || (change.remove_objects && change.objects.is_some())
    {
        let why = "a limit cannot be both set and removed";
        return refusal(StatusCode::BAD_REQUEST, "InvalidArgument", why);
    }
    let (whose, apply) = (kind.named(name), |old: Limit| change.apply(old));
    let changed = ops::change_quota(&state.operations, &root(), &whose, &apply).await;
    answered(kind, changed)
}

pub async fn unset(
    State(state): State<HttpState>,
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
    if let OpError::Advised(error) = error {
        return error.into_response();
    }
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
