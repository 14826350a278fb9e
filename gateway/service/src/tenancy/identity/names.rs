//! Resolves the names in an admin call.

use minikv_base::ids::TenantId;
use minikv_cluster::kv::{EngineError, IdentityView, KvError};
use minikv_model::auth::external_name;

use super::rights::Rights;
use super::{Identities, rows};

impl Identities {
    /// The stored form of a user's or group's name. It differs only for names of an identity
    /// provider, in their escaping and in the spelling of a DN.
    pub async fn canonical_name(&self, name: &str) -> Result<String, KvError> {
        let Some(provider) = external_name::provider_of(name) else {
            return Ok(name.to_owned());
        };
        let row = self
            .kv
            .identities(|view| rows::provider(view, provider))
            .await?;
        let is_dn = row.is_some_and(|row| row.settings.ldap().is_some());
        Ok(external_name::canonical(name, is_dn))
    }

    pub async fn tenant_name(&self, id: TenantId) -> Result<Option<String>, KvError> {
        let tenant = self.kv.identities(|view| view.tenant(id)).await?;
        Ok(tenant.map(|tenant| tenant.name))
    }

    /// The user and tenant of an access key. `None` if the key does not exist or is outside the
    /// caller's scope.
    pub async fn key_owner(
        &self,
        by: Rights<'_>,
        access_key: &str,
    ) -> Result<Option<(String, String)>, KvError> {
        let look = |view: &IdentityView<'_>| -> Result<_, EngineError> {
            let key = rows::key_of(view, access_key)?;
            let Some(key) = key.filter(|key| by.reaches(TenantId(key.tenant))) else {
                return Ok(None);
            };
            let tenant = view.tenant(TenantId(key.tenant))?;
            Ok(tenant.map(|tenant| (key.user, tenant.name)))
        };
        self.kv.identities(look).await
    }
}
