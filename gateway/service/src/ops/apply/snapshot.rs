//! What the store contains of the things that can be declared.

use std::collections::BTreeMap;

use bytes::Bytes;
use minikv_cluster::kv::{ClusterVersion, Kv, SharedTable, Tenant, TenantRates};
use minikv_model::config::users::DEMO_TENANT;

use crate::store::{Bucket, KvError, Limit, TenantId};
use crate::tenancy::identity::rows;
use crate::tenancy::tenant::is_system;

pub(super) struct Snapshot {
    /// By name, without the server's own tenants.
    pub tenants: BTreeMap<String, (Tenant, Limit)>,
    pub rates: BTreeMap<TenantId, TenantRates>,
    /// By directory name.
    pub buckets: BTreeMap<String, (Bucket, Limit)>,
    /// Identity rows, by key.
    pub rows: BTreeMap<Bytes, Bytes>,
    /// The rows of notification targets, by full name.
    pub targets: BTreeMap<String, Bytes>,
    pub version: ClusterVersion,
}

pub(super) fn is_reserved(tenant: &str) -> bool {
    is_system(tenant) || tenant == DEMO_TENANT
}

impl Snapshot {
    /// Reading the quotas needs every group to respond. Without them, all limits are empty.
    pub async fn read(kv: &Kv, with_quotas: bool) -> Result<Snapshot, KvError> {
        let (tenants, buckets, rows) = kv
            .identities(|view| Ok((view.tenants()?, view.buckets()?, rows::all_encoded(view)?)))
            .await?;
        let usage = if with_quotas {
            kv.usage_of_all().await?
        } else {
            Vec::new()
        };
        let of_tenants: BTreeMap<_, _> = usage.iter().map(|one| (one.id, one.limit)).collect();
        let of_buckets: BTreeMap<_, _> = usage
            .iter()
            .flat_map(|tenant| &tenant.buckets)
            .map(|one| (one.id, one.limit))
            .collect();
        let tenants = tenants
            .into_iter()
            .filter(|tenant| !is_reserved(&tenant.name))
            .map(|tenant| {
                let limit = of_tenants.get(&tenant.id).copied().unwrap_or_default();
                (tenant.name.clone(), (tenant, limit))
            });
        let buckets = buckets.into_iter().map(|bucket| {
            let limit = of_buckets.get(&bucket.id).copied().unwrap_or_default();
            (bucket.name.clone(), (bucket, limit))
        });
        let targets = kv.shared_rows(SharedTable::Targets).await?.into_iter();
        Ok(Snapshot {
            targets: targets
                .map(|(name, row)| (String::from_utf8_lossy(&name).into_owned(), row))
                .collect(),
            tenants: tenants.collect(),
            rates: kv.tenant_rates().await?,
            buckets: buckets.collect(),
            rows,
            version: kv.cluster_version(),
        })
    }
}
