//! Reads only the part of a snapshot that a declared state refers to.
//!
//! Always true: the result has every row that the planner reads for this state.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use minikv_cluster::kv::{EngineError, IdentityView, Kv, SharedTable};
use minikv_config::targets::full_name;
use minikv_model::auth::external_name;
use minikv_model::auth::principal::DEFAULT_TENANT;

use super::snapshot::{Snapshot, is_reserved};
use crate::DeclaredState;
use minikv_service::store::{AccountId, KvError, TenantId};
use minikv_service::tenancy::identity::rows::{self, ALL_TENANTS};

/// For a state with more items, whole tables are read.
const MAX_ITEMS: usize = 1_000;

impl Snapshot {
    /// Reads everything if `is_whole`.
    pub(crate) async fn read_declared(
        kv: &Kv,
        state: &DeclaredState,
        is_whole: bool,
    ) -> Result<Snapshot, KvError> {
        let DeclaredState {
            tenants,
            policies,
            groups,
            users,
            keys,
            buckets,
            targets,
        } = state;
        let identities = policies.len() + groups.len() + users.len() + keys.len();
        if is_whole || identities + tenants.len() + buckets.len() + targets.len() > MAX_ITEMS {
            let has_quotas = tenants.iter().any(|tenant| tenant.quota.is_some())
                || buckets.iter().any(|bucket| bucket.quota.is_some());
            return Snapshot::read(kv, has_quotas).await;
        }
        let look = |view: &IdentityView<'_>| {
            let mut snapshot = Snapshot {
                tenants: BTreeMap::new(),
                rates: BTreeMap::new(),
                buckets: BTreeMap::new(),
                bucket_snapshots: BTreeMap::new(),
                rows: BTreeMap::new(),
                targets: BTreeMap::new(),
            };
            snapshot.fill(view, state)?;
            Ok(snapshot)
        };
        kv.identities(look).await
    }

    fn fill(&mut self, view: &IdentityView<'_>, state: &DeclaredState) -> Result<(), EngineError> {
        for name in tenant_names(state) {
            if let Some(tenant) = view.tenant_named(name)?.filter(|_| !is_reserved(name)) {
                let limit = view.limit(AccountId::Tenant(tenant.id))?;
                self.rates.insert(tenant.id, view.rates(tenant.id)?);
                self.tenants.insert(name.clone(), (tenant, limit));
            }
        }
        for one in &state.buckets {
            for name in [one.name.clone(), format!("{}/{}", one.tenant.0, one.name)] {
                if let Some(bucket) = view.bucket(&name)? {
                    let limit = view.limit(AccountId::Bucket(bucket.id))?;
                    self.buckets.insert(name, (bucket, limit));
                }
            }
        }
        for target in &state.targets {
            // The planner reports an invalid name.
            if let Ok(name) = full_name(&target.name, &target.url)
                && let Some(row) = view.shared_row(SharedTable::Targets, name.as_bytes())?
            {
                self.targets.insert(name, row);
            }
        }
        let mut keys = self.row_keys(state);
        for one in &state.keys {
            let stored = rows::key_of(view, &one.access_key)?;
            keys.extend(stored.map(|key| rows::user_key(TenantId(key.tenant), &key.user)));
        }
        for key in keys {
            self.rows.extend(view.get(&key)?.map(|row| (key, row)));
        }
        Ok(())
    }

    fn row_keys(&self, state: &DeclaredState) -> BTreeSet<Bytes> {
        // A new tenant has no rows, but can use the policies of all tenants.
        let id = |name: &String| {
            self.tenants
                .get(name)
                .map_or(ALL_TENANTS, |(tenant, _)| tenant.id)
        };
        let policy =
            |tenant, name: &String| [tenant, ALL_TENANTS].map(|of| rows::policy_key(of, name));
        let mut keys = BTreeSet::new();
        for one in &state.policies {
            keys.extend(policy(
                one.tenant.as_ref().map_or(DEFAULT_TENANT, id),
                &one.name,
            ));
        }
        for one in &state.groups {
            let tenant = id(&one.tenant.0);
            keys.extend(principal_keys(rows::group_key, tenant, &one.name));
            keys.extend(
                one.policies
                    .iter()
                    .flatten()
                    .flat_map(|name| policy(tenant, name)),
            );
        }
        for one in &state.users {
            let tenant = id(&one.tenant.0);
            keys.extend(principal_keys(rows::user_key, tenant, &one.name));
            keys.extend(
                one.policies
                    .iter()
                    .flatten()
                    .flat_map(|name| policy(tenant, name)),
            );
            keys.extend(
                one.groups
                    .iter()
                    .flatten()
                    .map(|name| rows::group_key(tenant, name)),
            );
        }
        for one in &state.keys {
            keys.extend(principal_keys(rows::user_key, id(&one.tenant.0), &one.user));
            keys.insert(rows::access_key(&one.access_key));
        }
        keys
    }
}

fn tenant_names(state: &DeclaredState) -> BTreeSet<&String> {
    let mut names: BTreeSet<&String> = state.tenants.iter().map(|one| &one.name).collect();
    names.extend(state.targets.iter().flat_map(|one| &one.tenants).flatten());
    names.extend(state.buckets.iter().map(|one| &one.tenant.0));
    names.extend(state.policies.iter().flat_map(|one| &one.tenant));
    names.extend(state.groups.iter().map(|one| &one.tenant.0));
    names.extend(state.users.iter().map(|one| &one.tenant.0));
    names.extend(state.keys.iter().map(|one| &one.tenant.0));
    names
}

/// The keys that a user or group may be stored under, and that of its identity provider.
fn principal_keys(key: fn(TenantId, &str) -> Bytes, tenant: TenantId, name: &str) -> Vec<Bytes> {
    let Some(provider) = external_name::provider_of(name) else {
        return vec![key(tenant, name)];
    };
    let stored = |is_dn| key(tenant, &external_name::canonical(name, is_dn));
    vec![rows::provider_key(provider), stored(false), stored(true)]
}
