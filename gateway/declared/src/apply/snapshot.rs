//! What the store contains of the things that can be declared.

use std::collections::BTreeMap;

use bytes::Bytes;
use minikv_cluster::kv::snapshots::BucketSnapshots;
use minikv_cluster::kv::{Kv, SharedTable, Tenant, TenantRates};
use minikv_config::users::DEMO_TENANT;

use crate::{DeclaredState, DeclaredVersioning};
use minikv_service::store::{Bucket, KvError, Limit, TenantId};
use minikv_service::tenancy::identity::rows;
use minikv_service::tenancy::tenant::is_system;

pub(super) struct Snapshot {
    /// By name, without the server's own tenants.
    pub tenants: BTreeMap<String, (Tenant, Limit)>,
    pub rates: BTreeMap<TenantId, TenantRates>,
    /// By directory name.
    pub buckets: BTreeMap<String, (Bucket, Limit)>,
    /// By directory name, for the buckets whose plans depend on them.
    pub bucket_snapshots: BTreeMap<String, BucketSnapshots>,
    /// Identity rows, by key.
    pub rows: BTreeMap<Bytes, Bytes>,
    /// The rows of notification targets, by full name.
    pub targets: BTreeMap<String, Bytes>,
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
            bucket_snapshots: BTreeMap::new(),
            rows,
        })
    }

    pub(crate) async fn read_bucket_snapshots(
        &mut self,
        kv: &Kv,
        state: &DeclaredState,
    ) -> Result<(), KvError> {
        for one in &state.buckets {
            let suspends = one.versioning == Some(DeclaredVersioning::Suspended);
            if !suspends && one.snapshots.is_none() {
                continue;
            }
            for name in [one.name.clone(), format!("{}/{}", one.tenant.0, one.name)] {
                if let Some((bucket, _)) = self.buckets.get(&name) {
                    let mut stored = kv.bucket_snapshots(bucket.id).await?;
                    if !suspends {
                        // Only the schedule matters, and thousands of lists would take much memory.
                        stored.snapshots = Vec::new();
                    }
                    self.bucket_snapshots.insert(name, stored);
                }
            }
        }
        Ok(())
    }
}
