//! The tenants that may use a site or a notification target.
//!
//! Always true:
//! * an empty list allows every tenant;
//! * a tenant is identified by its id, so a new tenant with the name of a deleted one inherits nothing.

use std::collections::BTreeMap;

use minikv_base::ids::TenantId;
use minikv_cluster::kv::{Kv, TENANT_DESTINATIONS};
use serde::{Deserialize, Serialize};

use crate::tenancy::identity::change::ChangeError;
use crate::tenancy::tenant::is_system;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct AllowedTenants(Vec<AllowedTenant>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
struct AllowedTenant {
    name: String,
    id: u64,
}

impl AllowedTenants {
    pub(crate) fn new(tenants: BTreeMap<String, TenantId>) -> AllowedTenants {
        let tenant = |(name, TenantId(id))| AllowedTenant { name, id };
        AllowedTenants(tenants.into_iter().map(tenant).collect())
    }

    /// Looks up the tenants by name. A restriction requires a minimum cluster version, because
    /// older nodes would ignore it.
    pub async fn resolve(kv: &Kv, names: &[String]) -> Result<AllowedTenants, ChangeError> {
        if names.is_empty() {
            return Ok(AllowedTenants::default());
        }
        let mut allowed = BTreeMap::new();
        for name in names {
            let found = kv.identities(|view| view.tenant_named(name)).await?;
            let Some(tenant) = found.filter(|_| !is_system(name)) else {
                return Err(ChangeError::Invalid(format!(
                    "tenant `{name}` does not exist; `minikv tenant ls` lists all tenants"
                )));
            };
            allowed.insert(name.clone(), tenant.id);
        }
        kv.require_version(TENANT_DESTINATIONS).await?;
        Ok(AllowedTenants::new(allowed))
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
