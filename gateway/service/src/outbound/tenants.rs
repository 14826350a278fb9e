//! The tenants that may use a site or a notification target.
//!
//! Always true:
//! * an empty stored list allows every tenant. Only a request that names `*` creates one;
//! * a request that names no tenant keeps the stored ones. A new site or target belongs to `default`;
//! * a tenant is identified by its id, so a new tenant with the name of a deleted one inherits nothing.

use std::collections::{BTreeMap, BTreeSet};

use minikv_base::ids::TenantId;
use minikv_cluster::kv::Kv;
use minikv_model::auth::principal::DEFAULT_TENANT;
use serde::{Deserialize, Serialize};

use crate::tenancy::identity::change::ChangeError;
use crate::tenancy::tenant::{SHARED, is_system};

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct AllowedTenants(Vec<AllowedTenant>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
struct AllowedTenant {
    name: String,
    id: u64,
}

impl AllowedTenants {
    /// The tenants of a new site or target.
    pub(crate) fn only_default() -> AllowedTenants {
        AllowedTenants(vec![AllowedTenant {
            name: "default".to_owned(),
            id: DEFAULT_TENANT.0,
        }])
    }

    /// The tenants after a request that gives these `names`. `find` looks one up.
    pub fn choose(
        names: &[String],
        stored: Option<&AllowedTenants>,
        find: impl Fn(&str) -> Result<TenantId, ChangeError>,
    ) -> Result<AllowedTenants, ChangeError> {
        if names.is_empty() {
            return Ok(stored.cloned().unwrap_or_else(AllowedTenants::only_default));
        }
        if names == [SHARED] {
            return Ok(AllowedTenants::default());
        }
        let tenant = |name: &String| {
            let (name, TenantId(id)) = (name.clone(), find(name)?);
            Ok(AllowedTenant { name, id })
        };
        let tenants: Result<BTreeSet<_>, ChangeError> = names.iter().map(tenant).collect();
        Ok(AllowedTenants(tenants?.into_iter().collect()))
    }

    /// `choose`, with the directory's tenants.
    pub(super) async fn resolve(
        kv: &Kv,
        names: &[String],
        stored: Option<&AllowedTenants>,
    ) -> Result<AllowedTenants, ChangeError> {
        let mut ids = BTreeMap::new();
        for name in names.iter().filter(|name| !is_system(name)) {
            let found = kv.identities(|view| view.tenant_named(name)).await?;
            ids.extend(found.map(|tenant| (name.clone(), tenant.id)));
        }
        AllowedTenants::choose(names, stored, |name| {
            ids.get(name).copied().ok_or_else(|| {
                ChangeError::Invalid(format!(
                    "tenant `{name}` does not exist; `minikv tenant ls` lists all tenants"
                ))
            })
        })
    }

    pub fn is_unrestricted(&self) -> bool {
        self.0.is_empty()
    }

    pub fn allows(&self, tenant: TenantId) -> bool {
        self.is_unrestricted() || self.0.iter().any(|allowed| allowed.id == tenant.0)
    }

    pub fn names(&self) -> Vec<String> {
        self.0.iter().map(|tenant| tenant.name.clone()).collect()
    }
}
