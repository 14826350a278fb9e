//! Storage usage and quotas of tenants and buckets.

use minikv_cluster::kv::{BucketUsage, IdentityView};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::auth::principal::PrincipalRole;

use crate::ops::{OpContext, OpError, authorize};
use crate::store::{AccountId, GatewayStore, KvError, Limit, TenantId, TenantUsage, Usage};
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
    let Some((account, _)) = find(store, whose).await? else {
        return Ok(None);
    };
    let (QuotaSubject::Tenant(name) | QuotaSubject::Bucket(name)) = whose;
    let quota = read(store, account, name).await?;
    let limit = store.kv().set_limit(account, limit).await;
    let limit = limit.map_err(failed)?;
    Ok(Some(Quota { limit, ..quota }))
}

/// The account of a tenant or bucket, and the tenant that it belongs to.
pub async fn find_account(
    ctx: &OpContext,
    caller: &Caller,
    whose: &QuotaSubject,
) -> Result<Option<(AccountId, TenantId)>, OpError> {
    find(open(ctx, caller, Action::ReadUsage).await?, whose).await
}

/// The quota of an account, under the name that the caller has for it.
pub async fn get_quota(
    ctx: &OpContext,
    caller: &Caller,
    account: AccountId,
    name: &str,
) -> Result<Quota, OpError> {
    read(open(ctx, caller, Action::ReadUsage).await?, account, name).await
}

/// The IDs of the tenants that `usage` lists.
pub async fn tenant_ids(ctx: &OpContext, caller: &Caller) -> Result<Vec<TenantId>, OpError> {
    let kv = open(ctx, caller, Action::ReadUsage).await?.kv();
    let all = kv.identities(|view| view.tenants()).await.map_err(failed)?;
    Ok(all
        .iter()
        .filter(|tenant| !is_system(&tenant.name))
        .map(|tenant| tenant.id)
        .collect())
}

/// The usage of one tenant and its buckets. `None` if it does not exist.
pub async fn usage_of_tenant(
    ctx: &OpContext,
    caller: &Caller,
    id: TenantId,
) -> Result<Option<TenantUsage>, OpError> {
    let kv = open(ctx, caller, Action::ReadUsage).await?.kv();
    let Some(name) = ctx.identities().tenant_name(id).await.map_err(failed)? else {
        return Ok(None);
    };
    let buckets = kv.buckets(id).await.map_err(failed)?;
    let accounts = buckets.iter().map(|bucket| AccountId::Bucket(bucket.id));
    let accounts: Vec<AccountId> = accounts.chain([AccountId::Tenant(id)]).collect();
    let quotas = kv.quotas(&accounts).await.map_err(failed)?;
    let (usage, limit) = quotas[buckets.len()];
    let buckets = buckets.into_iter().zip(quotas);
    let buckets = buckets.map(|(bucket, (usage, limit))| BucketUsage {
        id: bucket.id,
        name: bucket.name,
        usage,
        limit,
    });
    Ok(Some(TenantUsage {
        id,
        name,
        usage,
        limit,
        buckets: buckets.collect(),
    }))
}

async fn read(store: &GatewayStore, account: AccountId, name: &str) -> Result<Quota, OpError> {
    let (usage, limit) = store.kv().quotas(&[account]).await.map_err(failed)?[0];
    Ok(Quota {
        name: name.to_owned(),
        usage,
        limit,
    })
}

async fn find(
    store: &GatewayStore,
    whose: &QuotaSubject,
) -> Result<Option<(AccountId, TenantId)>, OpError> {
    let look = |view: &IdentityView<'_>| {
        let (bucket, tenant) = match whose {
            QuotaSubject::Tenant(name) => (None, view.tenant_named(name)?),
            QuotaSubject::Bucket(name) => match view.bucket(name)? {
                Some(bucket) => (Some(bucket.id), view.tenant(bucket.tenant)?),
                None => return Ok(None),
            },
        };
        let tenant = tenant.filter(|tenant| !is_system(&tenant.name));
        Ok(tenant.map(|tenant| {
            (
                bucket.map_or(AccountId::Tenant(tenant.id), AccountId::Bucket),
                tenant.id,
            )
        }))
    };
    store.kv().identities(look).await.map_err(failed)
}
