//! Stores identity providers.
//!
//! Always true:
//! * a provider never changes its tenant or protocol;
//! * a provider's row is deleted after its users and groups, so a new provider with the same name
//!   inherits none of them.
//!
//! Elsewhere: validating the settings, and talking to the provider (`federation`).

use bytes::Bytes;
use minikv_base::ids::TenantId;
use minikv_cluster::kv::{EngineError, IdentityChange, IdentityView, KvError};
use minikv_config::provider::ProviderDefinition;
use minikv_model::auth::principal::Principal;
use secrecy::{ExposeSecret, SecretString};
use sha2::{Digest, Sha256};

use super::change::{ChangeError, Delegation, tenant};
use super::indexes::KeyOwner;
use super::rights::Rights;
use super::{Identities, rows};

/// Each sign-in reads all providers.
const MAX_PROVIDERS: usize = 256;

#[derive(Clone, PartialEq, Debug)]
pub struct StoredProvider {
    pub name: String,
    pub row: rows::Provider,
}

impl StoredProvider {
    pub fn tenant(&self) -> TenantId {
        TenantId(self.row.tenant)
    }
}

/// What a provider's secret is bound to, so that it cannot be sent to another server.
fn secret_holder(name: &str, url: &str) -> String {
    format!("identity provider {name} {url}")
}

pub(crate) fn no_provider(name: &str) -> ChangeError {
    ChangeError::NotFound(format!(
        "there is no identity provider {name}; list providers with minikv idp ls"
    ))
}

/// The keys of a provider's users and groups.
fn dependents(view: &IdentityView<'_>, name: &str) -> Result<Vec<Bytes>, EngineError> {
    let Some(provider) = rows::provider(view, name)? else {
        return Ok(Vec::new());
    };
    let (tenant, start) = (TenantId(provider.tenant), format!("{name}:"));
    let mut keys = Vec::new();
    for prefix in [
        rows::user_key(tenant, &start),
        rows::group_key(tenant, &start),
    ] {
        for (rest, _) in view.all(&prefix)? {
            keys.push([&prefix[..], &rest[..]].concat().into());
        }
    }
    Ok(keys)
}

impl Identities {
    /// Sorted by name.
    pub async fn providers(&self) -> Result<Vec<StoredProvider>, KvError> {
        let rows = self.kv.identities(rows::providers).await?;
        Ok(rows
            .into_iter()
            .map(|(name, row)| StoredProvider { name, row })
            .collect())
    }

    /// The client secret or bind password.
    pub(crate) fn provider_secret(
        &self,
        name: &str,
        row: &rows::Provider,
    ) -> Result<Option<SecretString>, String> {
        let (ring, holder) = (
            self.ring.read().clone(),
            secret_holder(name, row.settings.url()),
        );
        let opened = row
            .secret
            .as_ref()
            .map(|sealed| sealed.open(&holder, &ring));
        opened.transpose().map_err(|_| {
            "its secret cannot be decrypted with this server's key ring; add the provider again"
                .to_owned()
        })
    }

    /// Creates or replaces a provider. Writes nothing if it is unchanged.
    pub(crate) async fn put_provider(
        &self,
        new: &ProviderDefinition,
        from_environment: bool,
    ) -> Result<(), ChangeError> {
        let (name, root) = (&new.name, Principal::root(""));
        let by = Rights {
            principal: &root,
            all_tenants: true,
        };
        let secret = new
            .secret
            .as_ref()
            .map(|secret| SecretString::from(secret.expose()));
        let holder = secret_holder(name, new.settings.url());
        let sealed = secret
            .as_ref()
            .map(|secret| self.seal(&holder, secret))
            .transpose()?;
        let digest = |secret: &Option<SecretString>| {
            secret
                .as_ref()
                .map(|secret| Sha256::digest(secret.expose_secret()))
        };
        self.change(&|view| {
            let tenant = settled!(tenant(view, by, new.tenant.as_deref())?);
            // A server that replaces MinIO starts before its policies are imported.
            if !from_environment {
                settled!(Delegation::new(view, by).policies(tenant.id, &new.settings.policies)?);
            }
            let mut row = rows::Provider {
                tenant: tenant.id.0,
                enabled: true,
                settings: new.settings.clone(),
                secret: sealed.clone(),
                from_environment,
            };
            if let Some(old) = rows::provider(view, name)? {
                // As with other settings, minikv's own take precedence over MinIO's variables.
                if from_environment && !old.from_environment {
                    tracing::warn!(provider = name, "MINIO_IDENTITY_* is not used, because minikv idp add has defined this provider");
                    return Ok(Ok((IdentityChange::Nothing, ())));
                }
                if old.tenant != row.tenant || old.settings.kind() != row.settings.kind() {
                    refuse!(Exists, "identity provider {name} already exists with another tenant or protocol, which cannot change; choose another name");
                }
                if old.settings == row.settings && self.provider_secret(name, &old).is_ok_and(|old| digest(&old) == digest(&secret)) {
                    row.secret.clone_from(&old.secret);
                }
                if old == row {
                    return Ok(Ok((IdentityChange::Nothing, ())));
                }
            } else if rows::providers(view)?.len() >= MAX_PROVIDERS {
                refuse!(Invalid, "there are already {MAX_PROVIDERS} identity providers, which is the limit");
            }
            Ok(Ok((IdentityChange::Put(rows::provider_key(name), rows::encode(&row)), ())))
        })
        .await
    }

    /// Rejects the provider's users, with all their sessions and keys, until it is defined again.
    pub async fn disable_provider(&self, name: &str) -> Result<(), ChangeError> {
        self.change(&|view| {
            let mut row = settled!(rows::provider(view, name)?.ok_or_else(|| no_provider(name)));
            row.enabled = false;
            Ok(Ok((
                IdentityChange::Put(rows::provider_key(name), rows::encode(&row)),
                (),
            )))
        })
        .await
    }

    /// Deletes a provider with its users and groups. If this is interrupted, the provider stays
    /// disabled, and the call can be repeated.
    pub async fn delete_provider(&self, name: &str) -> Result<(), ChangeError> {
        self.disable_provider(name).await?;
        let mut keys = self.kv.identities(|view| dependents(view, name)).await?;
        let own = rows::provider_key(name);
        keys.push(own.clone());
        for key in keys {
            self.change(&|view| {
                let is_enabled = rows::provider(view, name)?.is_some_and(|row| row.enabled);
                if is_enabled || (key == own && !dependents(view, name)?.is_empty()) {
                    refuse!(
                        InUse,
                        "identity provider {name} was changed while it was being deleted; try again"
                    );
                }
                Ok(Ok((IdentityChange::Delete(key.clone()), ())))
            })
            .await?;
        }
        self.remove_dead_keys(Some(KeyOwner::Provider(name))).await
    }
}
