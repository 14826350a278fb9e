//! Storage usage and quotas of tenants and buckets.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_cluster::kv::{BucketUsage, DirectoryPage, IdentityView, Kv, ListWindow};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::auth::principal::PrincipalRole;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::ops::{OpContext, OpError, authorize};
use crate::store::{AccountId, GatewayStore, KvError, Limit, TenantId, TenantUsage, Usage};
use crate::tenancy::history::{Sample, StoredUsage};
use crate::tenancy::paging::TableReader;
use crate::tenancy::tenant::{bucket_for_root, is_system};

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

/// A change of some of a quota's limits. An absent limit stays as it is.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LimitChange {
    pub bytes: Option<u64>,
    pub objects: Option<u64>,
    pub remove_bytes: bool,
    /// A remaining limit on bytes still allows only one object per KiB, and at least 1,000.
    pub remove_objects: bool,
}

impl LimitChange {
    /// An object limit that follows from the old byte limit is dropped, so that it follows the new one.
    pub fn apply(self, old: Limit) -> Limit {
        Limit {
            bytes: self.bytes.or(old.bytes.filter(|_| !self.remove_bytes)),
            objects: self
                .objects
                .or(old.chosen_objects().filter(|_| !self.remove_objects)),
        }
    }
}

fn failed(error: KvError) -> OpError {
    OpError::kv(error, "", "")
}

/// Only root may see all tenants. The HTTP port acts as root for callers whose policies allow it
/// (`http::actions`).
pub async fn open<'a>(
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
    change_quota(ctx, caller, whose, &|_| limit).await
}

/// Like `put_quota`, with a limit that is atomically derived from the current one.
pub async fn change_quota(
    ctx: &OpContext,
    caller: &Caller,
    whose: &QuotaSubject,
    change: &(dyn Fn(Limit) -> Limit + Sync),
) -> Result<Option<Quota>, OpError> {
    let store = open(ctx, caller, Action::ManageQuotas).await?;
    let Some((account, _)) = find(store, whose).await? else {
        return Ok(None);
    };
    let (QuotaSubject::Tenant(name) | QuotaSubject::Bucket(name)) = whose;
    let quota = read(store, account, name).await?;
    let limit = store.kv().change_limit(account, change).await;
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
    let (mut reader, mut ids) = (TableReader::new(kv, ListWindow::FIRST), Vec::new());
    while let Some(mut tenants) = reader
        .read(|view, window| view.tenant_page(window))
        .await
        .map_err(failed)?
    {
        tenants.retain(|tenant| !is_system(&tenant.name));
        ids.extend(tenants.iter().map(|tenant| tenant.id));
    }
    Ok(ids)
}

/// The totals of `usage` for the history, without times or requests. It reads the buckets in pages.
pub fn usage_sample<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
) -> BoxFuture<'a, Result<Sample, OpError>> {
    Box::pin(async move {
        let kv = open(ctx, caller, Action::ReadUsage).await?.kv();
        let mut accounts = Vec::from_iter(
            tenant_ids(ctx, caller)
                .await?
                .into_iter()
                .map(AccountId::Tenant),
        );
        let (mut sample, mut reader) = (Sample::default(), TableReader::unlimited(kv));
        loop {
            for (account, (usage, _)) in accounts
                .iter()
                .zip(kv.quotas(&accounts).await.map_err(failed)?)
            {
                let stored = StoredUsage(usage.counted().bytes, usage.counted().objects);
                match account {
                    AccountId::Tenant(id) => sample.tenants.insert(id.0, stored),
                    AccountId::Bucket(id) => sample.buckets.insert(id.0, stored),
                };
            }
            let page = reader.read(|view, window| view.bucket_page(None, window));
            let Some(mut buckets) = page.await.map_err(failed)? else {
                return Ok(sample);
            };
            buckets.retain(|bucket| sample.tenants.contains_key(&bucket.tenant.0));
            accounts = buckets
                .iter()
                .map(|bucket| AccountId::Bucket(bucket.id))
                .collect();
        }
    })
}

/// The tenant whose buckets a page of `usage_page` continues, and where.
pub fn continued_tenant(window: &ListWindow) -> Option<(Bytes, Bytes)> {
    let at = window.from.iter().position(|byte| *byte == 0)?;
    Some((window.from.slice(..at), window.from.slice(at + 1..)))
}

/// A page of `usage`, of one tenant or of all. A tenant with many buckets spans several pages, and is
/// alone on each.
pub async fn usage_page(
    ctx: &OpContext,
    caller: &Caller,
    only: Option<TenantId>,
    window: &ListWindow,
) -> Result<DirectoryPage<TenantUsage>, OpError> {
    let kv = open(ctx, caller, Action::ReadUsage).await?.kv();
    let continued = continued_tenant(window);
    let look = |view: &IdentityView<'_>| match (only, &continued) {
        (Some(id), _) => Ok(DirectoryPage::last(Vec::from_iter(
            view.tenant(id)?.map(|tenant| (tenant.name, id)),
        ))),
        (None, None) => view.tenant_name_page(window),
        (None, Some((name, _))) => {
            let mut page = view.tenant_name_page(&ListWindow {
                rows: 1,
                ..window.at(name.clone())
            })?;
            // The tenant has been deleted since the previous page.
            if let Some((other, _)) = page.items.pop_if(|(other, _)| name != other.as_str()) {
                page.next = Some(other.into());
            }
            Ok(page)
        }
    };
    let tenants = kv.identities(look).await.map_err(failed)?;
    let mut page = tenants.map(|(name, id)| TenantUsage {
        id,
        name,
        usage: Usage::default(),
        limit: Limit::NONE,
        buckets: Vec::new(),
    });
    page.items = of_users(page.items);
    let from = continued.unwrap_or_default().1;
    add_buckets(kv, &mut page, window.at(from))
        .await
        .map_err(failed)?;
    let (mut accounts, mut fields) = (Vec::new(), Vec::new());
    for tenant in &mut page.items {
        accounts.push(AccountId::Tenant(tenant.id));
        fields.push((&mut tenant.usage, &mut tenant.limit));
        for bucket in &mut tenant.buckets {
            accounts.push(AccountId::Bucket(bucket.id));
            fields.push((&mut bucket.usage, &mut bucket.limit));
        }
    }
    let quotas = kv.quotas(&accounts).await.map_err(failed)?;
    for ((usage, limit), quota) in fields.into_iter().zip(quotas) {
        (*usage, *limit) = quota;
    }
    Ok(page)
}

/// Adds the buckets without their usage, and shortens the page if there are too many.
async fn add_buckets(
    kv: &Kv,
    page: &mut DirectoryPage<TenantUsage>,
    window: ListWindow,
) -> Result<(), KvError> {
    let mut ids: Vec<TenantId> = page.items.iter().map(|tenant| tenant.id).collect();
    let positions: BTreeMap<TenantId, usize> = ids.iter().copied().zip(0..).collect();
    let (mut remaining, mut reader) = (window.rows, TableReader::new(kv, window));
    while let Some(buckets) = reader
        .read(|view, window| view.bucket_page_of(&ids, window))
        .await?
    {
        for bucket in buckets {
            let Some(&at) = positions.get(&bucket.tenant) else {
                continue;
            };
            while remaining == 0
                && page.items.len() > at.max(1)
                && let Some(last) = page.items.pop()
            {
                remaining += last.buckets.len();
                page.next = Some(last.name.into());
            }
            let Some(tenant) = page.items.get_mut(at) else {
                continue;
            };
            if remaining == 0 {
                page.next = Some(format!("{}\0{}", tenant.name, bucket.name).into());
                return Ok(());
            }
            remaining -= 1;
            tenant.buckets.push(BucketUsage {
                id: bucket.id,
                name: bucket.name,
                usage: Usage::default(),
                limit: Limit::NONE,
            });
        }
        ids.truncate(page.items.len());
    }
    Ok(())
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
            QuotaSubject::Bucket(name) => match bucket_for_root(view, name)? {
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

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeSet;

    use minikv_model::auth::principal::Principal;

    use super::*;
    use crate::ops::lookup_count_tests::World;
    use crate::ops::{CreateBucketCall, create_bucket};

    #[tokio::test(flavor = "multi_thread")]
    async fn usage_pages_of_any_size_add_up_to_the_whole_report() {
        let world = World::start().await;
        let (ctx, root, kv) = (&world.ctx, &world.who, world.node.kv());
        for (tenant, buckets) in [("a", 1), ("ab", 0), ("m", 5), ("z", 2)] {
            let id = kv
                .create_tenant(tenant, Bytes::new())
                .await
                .unwrap()
                .unwrap();
            let owner = Caller::alone(Principal::tenant_admin("KEY", id));
            for number in 0..buckets {
                let call = CreateBucketCall {
                    name: format!("{number}-{tenant}"),
                    ..CreateBucketCall::default()
                };
                create_bucket(ctx, &owner, call).await.unwrap();
            }
        }
        let whole = of_users(kv.usage_of_all().await.unwrap());
        let sample = usage_sample(ctx, root).await.unwrap();
        let buckets = whole.iter().flat_map(|tenant| &tenant.buckets);
        let tenants = BTreeSet::from_iter(whole.iter().map(|tenant| tenant.id.0));
        let buckets = BTreeSet::from_iter(buckets.map(|bucket| bucket.id.0));
        assert!(sample.tenants.keys().eq(&tenants) && sample.buckets.keys().eq(&buckets));
        for rows in 1..=6 {
            let (mut joined, mut next) = (Vec::<TenantUsage>::new(), Some(Bytes::new()));
            while let Some(from) = next {
                let window = ListWindow {
                    from,
                    rows,
                    ..ListWindow::FIRST
                };
                let page = usage_page(ctx, root, None, &window).await.unwrap();
                assert!(page.items.iter().flat_map(|one| &one.buckets).count() <= rows);
                for tenant in page.items {
                    if continued_tenant(&window).is_some() {
                        joined.last_mut().unwrap().buckets.extend(tenant.buckets);
                    } else {
                        joined.push(tenant);
                    }
                }
                next = page.next;
            }
            assert_eq!(joined, whole, "{rows} rows");
        }
    }
}
