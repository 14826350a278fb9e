//! Quota limits and usage, and the quota check before a write's body is read.

use std::collections::BTreeMap;

use futures::future::{BoxFuture, try_join_all};
use minikv_base::ids::TenantId;
use minikv_base::types::{
    AccountId, Bucket, BucketUsage, KvError, Limit, QuotaAmount, TenantUsage, Usage,
    VersionSelector, Versioning,
};
use minikv_proto::row;
use minikv_state::read;
use minikv_storage::engine::{EngineError, View};

use super::Kv;

/// Accounts per read, which may go through another node.
const ACCOUNT_PAGE: usize = 1_024;

/// The usage reported by one group.
type UsageOf<Id> = Result<Vec<(Id, row::Usage)>, EngineError>;

impl Kv {
    /// Replaces the limit of a bucket or tenant and returns it. A limit on bytes alone implies a
    /// limit on objects. Later writes that exceed it are rejected; existing data is kept. Fails
    /// with `Refused(NoSuchBucket | NoSuchTenant)`.
    pub async fn set_limit(&self, account: AccountId, limit: Limit) -> Result<Limit, KvError> {
        self.change_limit(account, &|_| limit).await
    }

    /// Like `set_limit`, with a limit that is atomically derived from the current one. `change` must
    /// be idempotent.
    pub async fn change_limit(
        &self,
        account: AccountId,
        change: &(dyn Fn(Limit) -> Limit + Sync),
    ) -> Result<Limit, KvError> {
        let with_objects = |old: Limit| change(old).with_objects();
        self.router().change_limit(account, &with_objects).await
    }

    /// Usage and limits of all tenants, sorted by tenant name. Does not include their buckets.
    pub fn usage_of_tenants(&self) -> BoxFuture<'_, Result<Vec<TenantUsage>, KvError>> {
        Box::pin(async move {
            let directory = self.router().directory()?;
            let look = |view: &dyn View| Ok((read::tenants(view)?, read::tenant_deals(view)?));
            let (tenants, deals) = directory.query(look).await?;
            let used = self.sum_up(read::tenant_usages).await?;
            let mut all: Vec<TenantUsage> = tenants
                .into_iter()
                .map(|tenant| {
                    let id = TenantId(tenant.id);
                    TenantUsage {
                        id,
                        name: tenant.name,
                        usage: used.get(&id).copied().unwrap_or_default(),
                        limit: limit_of(&deals, AccountId::Tenant(id)),
                        buckets: Vec::new(),
                    }
                })
                .collect();
            all.sort_by(|one, other| one.name.cmp(&other.name));
            Ok(all)
        })
    }

    /// Usage and limits of all tenants and their buckets, in name order.
    pub fn usage_of_all(&self) -> BoxFuture<'_, Result<Vec<TenantUsage>, KvError>> {
        Box::pin(async move {
            let mut all = self.usage_of_tenants().await?;
            let directory = self.router().directory()?;
            let look = |view: &dyn View| {
                let buckets: Result<Vec<Bucket>, EngineError> = read::buckets(view, "").collect();
                Ok((buckets?, read::deals(view)?))
            };
            let (buckets, deals) = directory.query(look).await?;
            let used = self.sum_up(read::usages).await?;
            let mut by_id: BTreeMap<TenantId, &mut TenantUsage> =
                all.iter_mut().map(|tenant| (tenant.id, tenant)).collect();
            for bucket in buckets {
                // A tenant created since the first read appears in the next call.
                if let Some(tenant) = by_id.get_mut(&bucket.tenant) {
                    tenant.buckets.push(BucketUsage {
                        id: bucket.id,
                        usage: used.get(&bucket.id).copied().unwrap_or_default(),
                        limit: limit_of(&deals, AccountId::Bucket(bucket.id)),
                        name: bucket.name,
                    });
                }
            }
            Ok(all)
        })
    }

    /// The usage and the limit of each account.
    pub fn quotas<'a>(
        &'a self,
        accounts: &'a [AccountId],
    ) -> BoxFuture<'a, Result<Vec<(Usage, Limit)>, KvError>> {
        Box::pin(async move {
            let (directory, groups) = (self.router().directory()?, self.router().data_groups()?);
            let mut all = Vec::with_capacity(accounts.len());
            for page in accounts.chunks(ACCOUNT_PAGE) {
                let deals = |view: &dyn View| page.iter().map(|of| read::deal(view, *of)).collect();
                let deals: Vec<row::Deal> = directory.query(deals).await?;
                let used = |view: &dyn View| {
                    page.iter()
                        .map(|of| Ok(read::account(view, *of)?.1))
                        .collect()
                };
                let used: Vec<Vec<row::Usage>> =
                    try_join_all(groups.iter().map(|group| group.query(used))).await?;
                for (at, deal) in deals.iter().enumerate() {
                    let mut sum = Usage::default();
                    for of_group in &used {
                        sum.add(&Usage::of_row(&of_group[at]));
                    }
                    all.push((sum, Limit::of_row(deal)));
                }
            }
            Ok(all)
        })
    }

    /// Sums the usage reported by all groups.
    async fn sum_up<Id: Ord>(
        &self,
        look: fn(&dyn View) -> UsageOf<Id>,
    ) -> Result<BTreeMap<Id, Usage>, KvError> {
        let groups = self.router().data_groups()?;
        let reads = groups.iter().map(|group| group.query(look));
        let mut sums: BTreeMap<Id, Usage> = BTreeMap::new();
        for (id, usage) in try_join_all(reads).await?.into_iter().flatten() {
            sums.entry(id).or_default().add(&Usage::of_row(&usage));
        }
        Ok(sums)
    }

    /// Rejects an over-quota write with `Refused(QuotaExceeded)` before its body is read. Nothing
    /// is reserved, so the write itself may still be rejected.
    pub async fn check_room(
        &self,
        bucket: &Bucket,
        key: &[u8],
        needs: QuotaAmount,
    ) -> Result<(), KvError> {
        let accounts = [
            AccountId::Bucket(bucket.id),
            AccountId::Tenant(bucket.tenant),
        ];
        let group = self.router().route(bucket.id, key)?.group;
        // Without a local replica, the check costs a request to another node. Only writes under a
        // quota pay that cost.
        let waiting = &self.router().waiting;
        if group.is_remote() && !accounts.iter().any(|account| waiting.knows(*account)) {
            return Ok(());
        }
        let look = |view: &dyn View| {
            let lacks = |account: &AccountId| {
                let found = read::account(view, *account)?.0;
                Ok(found.is_some_and(|found| !read::holds(&found, needs)))
            };
            let lacking = accounts.iter().map(lacks);
            let lacking: Result<Vec<bool>, EngineError> = lacking.collect();
            lacking
        };
        let lacking = group.query_stale(look).await?;
        if !lacking.contains(&true) {
            return Ok(());
        }
        // On the heap, to keep the future of other writes small.
        Box::pin(async {
            let needs = self.more_than_there_is(bucket, key, needs).await?;
            if needs == QuotaAmount::default() {
                return Ok(());
            }
            for (account, lacks) in accounts.iter().zip(lacking) {
                if lacks {
                    self.router().make_room(*account, group.id, needs).await?;
                }
            }
            Ok(())
        })
        .await
    }

    /// The quota that a write needs, allowing for the object that it replaces. A small write is
    /// charged only for its growth over that object. A large write is charged in full, because it
    /// is initially stored alongside that object.
    async fn more_than_there_is(
        &self,
        bucket: &Bucket,
        key: &[u8],
        needs: QuotaAmount,
    ) -> Result<QuotaAmount, KvError> {
        let is_large = needs.bytes > self.inline_limit() as u64;
        if needs.objects == 0 || bucket.versioning != Versioning::Off || is_large {
            return Ok(needs);
        }
        let replaced = self.head(bucket, key, &VersionSelector::Current).await?;
        Ok(replaced.map_or(needs, |replaced| QuotaAmount {
            bytes: needs.bytes.saturating_sub(replaced.new.size),
            objects: 0,
        }))
    }
}

fn limit_of(deals: &[(AccountId, row::Deal)], account: AccountId) -> Limit {
    let deal = deals.binary_search_by_key(&account, |(known, _)| *known);
    deal.map_or(Limit::NONE, |at| Limit::of_row(&deals[at].1))
}
