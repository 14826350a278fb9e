//! Counts the objects of users. The audit trail's records are stored as objects too, and are left out.

use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use minikv_base::env::clock;
use minikv_base::ids::{GroupId, TenantId};
use minikv_base::types::{AUDIT_BUCKET, AccountId, KvError, Usage};
use minikv_cluster::group::Group;
use minikv_state::read;
use minikv_storage::engine::{EngineError, View};

use crate::Node;

/// A node must report its status even without a majority.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

fn find_audit_tenant(view: &dyn View) -> Result<Option<TenantId>, EngineError> {
    Ok(read::bucket_by_name(view, AUDIT_BUCKET)?.map(|bucket| bucket.tenant))
}

/// The usage of this node's replica of a group.
pub(crate) fn of_replica(group: &Group, audit: Option<TenantId>) -> Result<Usage, EngineError> {
    let mut usage = group.replica.usage()?;
    if let Some(audit) = audit.filter(|_| group.id != GroupId::DIRECTORY) {
        let (_, records) = read::account(&*group.replica.view(), AccountId::Tenant(audit))?;
        usage.bytes = usage.bytes.saturating_sub(records.bytes);
        usage.objects = usage.objects.saturating_sub(records.objects);
        usage.versions = usage.versions.saturating_sub(records.versions);
    }
    Ok(usage)
}

impl Node {
    /// The owner of the audit trail. `None` if there is no trail, or group 0 has not been readable yet.
    pub(crate) fn audit_tenant(&self) -> BoxFuture<'_, Option<TenantId>> {
        Box::pin(async move {
            if self.audit_tenant.get().is_some() || self.is_gateway() {
                return self.audit_tenant.get().copied();
            }
            let found = match self.router.groups.find(GroupId::DIRECTORY) {
                Some(directory) => find_audit_tenant(&*directory.replica.view()).ok()??,
                None => {
                    let directory = self.router.directory().ok()?;
                    let lookup = directory.query(find_audit_tenant);
                    clock::timeout(LOOKUP_TIMEOUT, lookup).await.ok()?.ok()??
                }
            };
            Some(*self.audit_tenant.get_or_init(|| found))
        })
    }

    /// The usage of all users, and that of the audit trail.
    pub fn store_usage(&self) -> BoxFuture<'_, Result<(Usage, Usage), KvError>> {
        Box::pin(async move {
            let audit = self.router.directory()?.query(find_audit_tenant).await?;
            let ids: Vec<GroupId> = self.router.map().groups().collect();
            let reads = ids.into_iter().map(|id| async move {
                self.router.groups.get(id)?.query(read::tenant_usages).await
            });
            let (mut users, mut trail) = (Usage::default(), Usage::default());
            for (tenant, row) in try_join_all(reads).await?.into_iter().flatten() {
                let sum = if Some(tenant) == audit {
                    &mut trail
                } else {
                    &mut users
                };
                sum.add(&Usage::of_row(&row));
            }
            Ok((users, trail))
        })
    }
}
