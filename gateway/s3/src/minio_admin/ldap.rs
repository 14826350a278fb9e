//! Translates between the DNs that MinIO's clients use and the names of a directory's users and groups.

use http::StatusCode;
use minikv_base::ids::TenantId;
use minikv_model::auth::external_name::{join, normalize_dn, provider_of, subject_of};
use minikv_service::ops::OpContext;
use minikv_service::tenancy::identity::rows::ROOT_USER;
use serde_json::json;

use super::policies::PolicyTarget;
use super::port::{Admin, MinioAdminError};
use super::{unavailable, users};

pub(crate) const NEEDS_PROVIDER: &str =
    "the tenant must have exactly one LDAP provider, or one named ldap";

/// The users and groups that a call refers to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum UserSource {
    Any,
    Ldap,
}

impl UserSource {
    /// The stored name of a user. In an LDAP call, the directory resolves a name that is not a DN.
    pub async fn resolve(self, admin: &Admin, user: &str) -> Result<String, MinioAdminError> {
        let stored = admin.stored_name(user);
        if user.is_empty() || self.includes(admin, &stored) {
            return Ok(stored);
        }
        let provider = admin
            .ldap_provider
            .as_deref()
            .ok_or_else(|| MinioAdminError::invalid(NEEDS_PROVIDER))?;
        // Only a caller who may list users may search the directory.
        admin.may_list("users").await?;
        let dn = admin
            .federation
            .dn_of(provider, user)
            .await
            .map_err(unavailable)?;
        Ok(admin.stored_name(&dn.ok_or_else(|| users::not_found(user))?))
    }

    pub fn includes(self, admin: &Admin, name: &str) -> bool {
        self == UserSource::Any || admin.is_in_directory(name)
    }
}

/// The tenant's only LDAP provider, or the one named `ldap`.
pub async fn provider(
    ctx: &OpContext,
    tenant: TenantId,
) -> Result<Option<String>, MinioAdminError> {
    let mut providers = ctx.identities().providers().await.map_err(unavailable)?;
    providers
        .retain(|provider| provider.tenant() == tenant && provider.row.settings.ldap().is_some());
    let is_unique = providers.len() == 1;
    Ok(providers
        .into_iter()
        .map(|provider| provider.name)
        .find(|name| is_unique || name == "ldap"))
}

impl Admin {
    fn is_in_directory(&self, name: &str) -> bool {
        self.ldap_provider.is_some() && provider_of(name) == self.ldap_provider.as_deref()
    }

    /// Converts a DN. No other name has an equals sign before its first colon.
    pub fn stored_name(&self, name: &str) -> String {
        match &self.ldap_provider {
            Some(provider) if provider_of(name).unwrap_or(name).contains('=') => {
                join(provider, &normalize_dn(name))
            }
            _ => name.to_owned(),
        }
    }

    pub(crate) fn shown_name(&self, name: &str) -> String {
        if self.is_in_directory(name) {
            subject_of(name)
        } else if let (ROOT_USER, Some(root)) = (name, &self.root_name) {
            root.clone()
        } else {
            name.to_owned()
        }
    }
}

/// Creates a user or group of the directory that is not known yet, so that it can be given policies.
pub async fn create_if_missing(
    admin: &Admin,
    holder: PolicyTarget<'_>,
) -> Result<(), MinioAdminError> {
    let (kind, name) = holder.kind_and_name();
    if !admin.is_in_directory(name) {
        return Ok(());
    }
    match holder.policies(admin).await {
        Err(error) if error.status == StatusCode::NOT_FOUND => {
            let new = json!({ "name": name, "tenant": admin.tenant });
            admin.create(&format!("{kind}s"), &new).await.map(drop)
        }
        found => found.map(drop),
    }
}
