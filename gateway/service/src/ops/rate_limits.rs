//! The request and bandwidth limits that an administrator sets for a tenant.
//!
//! Elsewhere: enforcing them (`tenancy::rates`).

use std::sync::Arc;
use std::time::Duration;

use minikv_base::jobs::{JobProgress, Schedule};
use minikv_cluster::kv::{IdentityView, Kv, Tenant, TenantRates};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::ops::{OpContext, OpError, quotas};
use crate::store::{KvError, TenantId};
use crate::tenancy::rates::{RateChange, Rates};
use crate::tenancy::tenant::find_tenant;

/// How soon a change takes effect on other servers.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

fn failed(error: KvError) -> OpError {
    OpError::kv(error, "", "")
}

/// The tenants that have limits, sorted by name. `only` selects one of them.
pub async fn rate_limits(
    ctx: &OpContext,
    caller: &Caller,
    only: Option<TenantId>,
) -> Result<Vec<(Tenant, TenantRates)>, OpError> {
    let kv = quotas::open(ctx, caller, Action::ReadUsage).await?.kv();
    let ids = match only {
        Some(id) => vec![id],
        None => kv
            .tenant_rates()
            .await
            .map_err(failed)?
            .into_keys()
            .collect(),
    };
    let look = |view: &IdentityView<'_>| {
        let mut tenants = Vec::new();
        for id in &ids {
            tenants.extend(view.tenant(*id)?.zip(Some(view.rates(*id)?)));
        }
        Ok(tenants)
    };
    let mut tenants = kv.identities(look).await.map_err(failed)?;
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
    let found = kv.identities(|view| find_tenant(view, tenant)).await;
    let Some(tenant) = found.map_err(failed)? else {
        return Ok(None);
    };
    // Whether a change is valid does not depend on the old limits.
    change
        .apply(TenantRates::default())
        .map_err(|error| OpError::Request(error.to_string()))?;
    let apply = |old: TenantRates| change.apply(old).unwrap_or(old);
    let new = kv
        .change_tenant_rates(tenant.id, &apply)
        .await
        .map_err(failed)?;
    if let Err(error) = refresh(kv, ctx.rates()).await {
        tracing::debug!(%error, "the new rate limits take effect at the next refresh");
    }
    Ok(Some(new))
}

async fn refresh(kv: &Kv, rates: &Rates) -> Result<(), KvError> {
    rates.set_tenant_rates(kv.tenant_rates().await?);
    Ok(())
}

/// Keeps this server's copy of the limits current, until the node stops.
pub fn follow_rate_limits(ctx: &OpContext, kv: &Kv) {
    let start = Arc::new(Notify::new());
    start.notify_one();
    let schedule = Schedule::polling(REFRESH_INTERVAL).woken_by(start);
    let shared = (kv.clone(), ctx.rates.clone(), Arc::new(Mutex::new(None)));
    kv.jobs().spawn("rate-limits", schedule, move || {
        let (kv, rates, read_at) = shared.clone();
        async move {
            rates.set_round_trip(kv.longest_round_trip());
            let idle_at = kv.idle_directory();
            if idle_at.is_some() && idle_at == *read_at.lock() {
                return Ok(JobProgress::Idle);
            }
            match refresh(&kv, &rates).await {
                Ok(()) => {
                    *read_at.lock() = idle_at;
                    Ok(JobProgress::Idle)
                }
                // The last limits stay in force, and the readiness check reports the outage.
                Err(KvError::Unavailable(_) | KvError::SlowDown(_)) => Ok(JobProgress::Idle),
                Err(error) => Err(error.into()),
            }
        }
    });
}
