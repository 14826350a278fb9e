//! What tenants stored and transferred in a month, for invoices.
//!
//! ```text
//!   GET  /admin/v1/metering    ?month=2027-01&tenant=NAME
//! ```
//! Always true: a caller that is limited to its tenant sees only that tenant's ID, and so nothing of
//! a deleted tenant with the same name.

use axum::http::StatusCode;
use axum::response::Response;
use minikv_service::ops::OpError;
use minikv_service::tenancy::metering::Month;
use schemars::JsonSchema;
use serde::Deserialize;

use super::identity::AdminContext;
use super::quotas::{Kind, refused, unknown};
use super::wire::Query;
use super::{answer, refusal};

pub const ROUTE: &str = "/admin/v1/metering";

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MeteringQuery {
    /// Such as `2027-01`, in UTC. Defaults to the current month.
    #[schemars(regex(pattern = "^(19[7-9][0-9]|[2-9][0-9]{3})-(0[1-9]|1[0-2])$"))]
    month: Option<String>,
    /// Selects the existing and deleted tenants with this name. Defaults to all that are visible to
    /// the caller.
    tenant: Option<String>,
}

pub(super) async fn report(by: AdminContext, Query(query): Query<MeteringQuery>) -> Response {
    let month = match query.month.as_deref().map(str::parse::<Month>).transpose() {
        Ok(month) => month,
        Err(error) => {
            let why = error.to_string();
            return refusal(StatusCode::BAD_REQUEST, "InvalidArgument", &why);
        }
    };
    let metering = by.state.operations.metering();
    let report = metering.report(month, by.caller.only(), query.tenant.as_deref());
    match report.await {
        Ok(Some(report)) => answer(&report),
        Ok(None) => unknown(Kind::Tenants),
        Err(error) => refused(&OpError::kv(error, "", "")),
    }
}
