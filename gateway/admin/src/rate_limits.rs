//! Request and bandwidth limits of tenants.
//!
//! ```text
//!   GET  /admin/v1/rate-limits
//!   PUT  /admin/v1/rate-limits/TENANT    ?requests_per_second=N&bytes_per_second=N
//! ```

use axum::http::StatusCode;
use axum::response::Response;
use minikv_cluster::kv::TenantRates;
use minikv_service::ops::{self, OpError};
use minikv_service::tenancy::rates::{MIN_BYTES_PER_SECOND, RateChange};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::identity::AdminContext;
use super::quotas::{Kind, refused, root, unknown};
use super::wire::{Path, Query};
use super::{answer, refusal};

/// Each server enforces these separately. An absent limit is not set.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct TenantRateLimits {
    pub tenant: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requests_per_second: Option<u32>,
    /// For uploads, and separately for downloads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_per_second: Option<u64>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct AllRateLimits {
    /// The tenants that have limits, sorted by name.
    pub tenants: Vec<TenantRateLimits>,
}

/// An absent limit stays as it is, and 0 removes it.
#[derive(Clone, PartialEq, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RateLimitChange {
    /// 0 removes the limit. Required unless `bytes_per_second` is given.
    requests_per_second: Option<u32>,
    /// 0 removes the limit. Required unless `requests_per_second` is given.
    #[schemars(extend("anyOf" = valid_bandwidths()))]
    bytes_per_second: Option<u64>,
}

fn valid_bandwidths() -> Value {
    json!([{ "maximum": 0 }, { "minimum": MIN_BYTES_PER_SECOND }])
}

impl TenantRateLimits {
    fn new(tenant: String, rates: TenantRates) -> TenantRateLimits {
        let limits = RateChange::setting(rates);
        TenantRateLimits {
            tenant,
            requests_per_second: limits.requests_per_second,
            bytes_per_second: limits.bytes_per_second,
        }
    }
}

pub async fn list(by: AdminContext) -> Response {
    let tenants = match ops::rate_limits(&by.state.operations, &root(), by.caller.only()).await {
        Ok(tenants) => tenants,
        Err(error) => return refused(&error),
    };
    let limits = |(tenant, rates): (minikv_cluster::kv::Tenant, _)| {
        TenantRateLimits::new(tenant.name, rates)
    };
    answer(&AllRateLimits {
        tenants: tenants.into_iter().map(limits).collect(),
    })
}

/// Responds with the updated limits.
pub async fn set(
    by: AdminContext,
    Path(tenant): Path<String>,
    Query(change): Query<RateLimitChange>,
) -> Response {
    let invalid = |why: &str| refusal(StatusCode::BAD_REQUEST, "InvalidArgument", why);
    let change = RateChange {
        requests_per_second: change.requests_per_second,
        bytes_per_second: change.bytes_per_second,
    };
    if change == RateChange::default() {
        return invalid("specify requests_per_second, bytes_per_second or both");
    }
    match ops::change_rate_limits(&by.state.operations, &root(), &tenant, change).await {
        Ok(Some(rates)) => answer(&TenantRateLimits::new(tenant, rates)),
        Ok(None) => unknown(Kind::Tenants),
        Err(OpError::Request(why)) => invalid(&why),
        Err(error) => refused(&error),
    }
}
