//! Storage usage and quotas of tenants and buckets.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::auth::principal::PrincipalRole;

use crate::ops::{OpContext, OpError, authorize};
use crate::store::{AccountId, GatewayStore, KvError, Limit, TenantUsage, Usage};
use crate::tenancy::tenant::is_system;

/// The tenant or bucket that a quota applies to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum QuotaSubject {
    Tenant(String),
    Bucket(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Quota {
    pub name: String,
    pub usage: Usage,
    pub limit: Limit,
}

fn failed(error: KvError) -> OpError {
    OpError::kv(error, "", "")
}

/// Only root may see all tenants. The HTTP port acts as root for callers whose policies allow it
/// (`http::actions`).
pub(super) async fn open<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    action: Action,
) -> Result<&'a GatewayStore, OpError> {
    match caller.role {
        PrincipalRole::Root => {
            let service = authorize::open_service(ctx, caller, action, None).await?;
            Ok(service.store())
        }
        _ => Err(OpError::Denied),
    }
}

/// Removes the system tenant, which stores the audit trail.
fn of_users(mut tenants: Vec<TenantUsage>) -> Vec<TenantUsage> {
    tenants.retain(|tenant| !is_system(&tenant.name));
    tenants
}

/// The usage of all tenants and their buckets, sorted by name.
pub async fn usage(ctx: &OpContext, caller: &Caller) -> Result<Vec<TenantUsage>, OpError> {
    let store = open(ctx, caller, Action::ReadUsage).await?;
    store
        .kv()
        .usage_of_all()
        .await
        .map(of_users)
        .map_err(failed)
}

/// The usage of all tenants, without their buckets.
pub async fn usage_of_tenants(
    ctx: &OpContext,
    caller: &Caller,
) -> Result<Vec<TenantUsage>, OpError> {
    let store = open(ctx, caller, Action::ReadUsage).await?;
    let all = store.kv().usage_of_tenants().await;
    all.map(of_users).map_err(failed)
}

/// Returns the updated quota, or `None` if the tenant or bucket does not exist. Existing data is
/// kept even if it exceeds the limit.
pub async fn put_quota(
    ctx: &OpContext,
    caller: &Caller,
    whose: &QuotaSubject,
    limit: Limit,
) -> Result<Option<Quota>, OpError> {
    let store = open(ctx, caller, Action::ManageQuotas).await?;
    let Some((account, quota)) = find(store, whose).await? else {
        return Ok(None);
    };
    let limit = store.kv().set_limit(account, limit).await;
    let limit = limit.map_err(failed)?;
    Ok(Some(Quota { limit, ..quota }))
}

async fn find(
    store: &GatewayStore,
    whose: &QuotaSubject,
) -> Result<Option<(AccountId, Quota)>, OpError> {
    let tenants = store.kv().usage_of_all().await.map_err(failed)?;
    let mut tenants = of_users(tenants).into_iter();
    Ok(match whose {
        QuotaSubject::Tenant(name) => {
            let found = tenants.find(|tenant| tenant.name == *name);
            found.map(|tenant| {
                let quota = Quota {
                    name: tenant.name,
                    usage: tenant.usage,
                    limit: tenant.limit,
                };
                (AccountId::Tenant(tenant.id), quota)
            })
        }
        QuotaSubject::Bucket(name) => {
            let mut buckets = tenants.flat_map(|tenant| tenant.buckets);
            let found = buckets.find(|bucket| bucket.name == *name);
            found.map(|bucket| {
                let quota = Quota {
                    name: bucket.name,
                    usage: bucket.usage,
                    limit: bucket.limit,
                };
                (AccountId::Bucket(bucket.id), quota)
            })
        }
    })
}
