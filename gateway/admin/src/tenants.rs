//! Suspending, resuming and purging a tenant.
//!
//! ```text
//!   PUT DELETE   /admin/v1/tenants/TENANT/suspension
//!   GET          /admin/v1/tenants/TENANT/purge        what a purge would delete
//!   POST         /admin/v1/tenants/TENANT/purge        one step; repeat it with `after` until `next` is null
//! ```
//! Elsewhere: creating and deleting an empty tenant (`identity`).

use minikv_service::ops::purge_tenant::{
    PurgePlan, PurgeRequest, PurgeStep, plan_purge, purge_tenant,
};
use minikv_service::tenancy::identity::list::ListedTenant;
use minikv_service::tenancy::identity::suspensions::SuspensionLine;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::declared::caller;
use super::identity::{AdminContext, Answer};
use super::wire::{Json, Path};

#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Tenants")]
pub struct TenantList {
    pub tenants: Vec<ListedTenant>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SuspensionRequest {
    /// Allows reads to continue.
    #[serde(default)]
    pub read_only: bool,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct TenantSuspension {
    pub tenant: String,
    /// Null unless the tenant is suspended.
    pub suspension: Option<SuspensionLine>,
}

pub async fn suspend(
    by: AdminContext,
    Path(tenant): Path<String>,
    Json(request): Json<SuspensionRequest>,
) -> Answer<TenantSuspension> {
    let suspension = by
        .directory()
        .suspend_tenant(by.rights(), &tenant, request.read_only)
        .await?;
    Ok(Json(TenantSuspension {
        tenant,
        suspension: Some(suspension.into()),
    }))
}

pub async fn resume(by: AdminContext, Path(tenant): Path<String>) -> Answer<TenantSuspension> {
    by.directory().resume_tenant(by.rights(), &tenant).await?;
    Ok(Json(TenantSuspension {
        tenant,
        suspension: None,
    }))
}

pub async fn plan(by: AdminContext, Path(tenant): Path<String>) -> Answer<PurgePlan> {
    let caller = caller(&by);
    let plan = plan_purge(&by.state.operations, &caller, &tenant).await?;
    Ok(Json(plan))
}

pub async fn purge(
    by: AdminContext,
    Path(tenant): Path<String>,
    Json(request): Json<PurgeRequest>,
) -> Answer<PurgeStep> {
    let caller = caller(&by);
    let step = purge_tenant(&by.state.operations, &caller, &tenant, &request).await?;
    Ok(Json(step))
}
