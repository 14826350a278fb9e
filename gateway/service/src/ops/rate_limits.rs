//! The request and bandwidth limits that an administrator sets for a tenant.
//!
//! Elsewhere: enforcing them (`tenancy::rates`).

use std::sync::Arc;
use std::time::Duration;

use minikv_base::jobs::{JobProgress, Schedule};
use minikv_cluster::kv::{Kv, TENANT_RATES, Tenant, TenantRates};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use tokio::sync::Notify;

use crate::ops::{OpContext, OpError, quotas};
use crate::store::KvError;
use crate::tenancy::rates::{RateChange, Rates};
use crate::tenancy::tenant::is_system;

/// How soon a change takes effect on other servers.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

fn failed(error: KvError) -> OpError {
    OpError::kv(error, "", "")
}

async fn tenants(kv: &Kv) -> Result<Vec<(Tenant, TenantRates)>, OpError> {
    let tenants = kv.identities(|view| view.tenants()).await.map_err(failed)?;
    let rates = kv.tenant_rates().await.map_err(failed)?;
    let tenants = tenants
        .into_iter()
        .filter(|tenant| !is_system(&tenant.name));
    let with_rates = tenants.map(|tenant| {
        let rates = rates.get(&tenant.id).copied().unwrap_or_default();
        (tenant, rates)
    });
    Ok(with_rates.collect())
}

/// The tenants that have limits, sorted by name.
pub async fn rate_limits(
    ctx: &OpContext,
    caller: &Caller,
) -> Result<Vec<(Tenant, TenantRates)>, OpError> {
    let store = quotas::open(ctx, caller, Action::ReadUsage).await?;
    let mut tenants = tenants(store.kv()).await?;
    tenants.retain(|(_, rates)| *rates != TenantRates::default());
    tenants.sort_by(|(one, _), (other, _)| one.name.cmp(&other.name));
    Ok(tenants)
}

/// Returns the new limits, or `None` if the tenant does not exist.
pub async fn change_rate_limits(
    ctx: &OpContext,
    caller: &Caller,
    tenant: &str,
    change: RateChange,
) -> Result<Option<TenantRates>, OpError> {
    let kv = quotas::open(ctx, caller, Action::ManageQuotas).await?.kv();
    let tenants = tenants(kv).await?;
    let Some((tenant, old)) = tenants.into_iter().find(|(one, _)| one.name == tenant) else {
        return Ok(None);
    };
    let new = change
        .apply(old)
        .map_err(|error| OpError::Request(error.to_string()))?;
    kv.set_tenant_rates(tenant.id, new).await.map_err(failed)?;
    if let Err(error) = refresh(kv, ctx.rates()).await {
        tracing::debug!(%error, "the new rate limits take effect at the next refresh");
    }
    Ok(Some(new))
}

async fn refresh(kv: &Kv, rates: &Rates) -> Result<(), KvError> {
    rates.set_round_trip(kv.longest_round_trip());
    if kv.cluster_version() >= TENANT_RATES {
        rates.set_tenant_rates(kv.tenant_rates().await?);
    }
    Ok(())
}

/// Keeps this server's copy of the limits current, until the node stops.
pub fn follow_rate_limits(ctx: &OpContext, kv: &Kv) {
    let start = Arc::new(Notify::new());
    start.notify_one();
    let schedule = Schedule::every(REFRESH_INTERVAL).woken_by(start);
    let shared = (kv.clone(), ctx.rates.clone());
    kv.jobs().spawn("rate-limits", schedule, move || {
        let (kv, rates) = shared.clone();
        async move {
            match refresh(&kv, &rates).await {
                // The last limits stay in force, and the readiness check reports the outage.
                Ok(()) | Err(KvError::Unavailable(_) | KvError::SlowDown(_)) => {
                    Ok(JobProgress::Idle)
                }
                Err(error) => Err(error.into()),
            }
        }
    });
}
