//! Collects the policies that apply to a user.
//!
//! ```text
//!   the user's own + its groups' + its provider's + those that its claims name + its claimed groups'
//! ```
//! Always true:
//! * they are read from the same view as the key, so a change to a group or provider takes effect
//!   like a change to the user;
//! * a disabled group's policies allow nothing, but still deny;
//! * a claim cannot give a user of another tenant than `default` access beyond that tenant.

use minikv_base::ids::TenantId;
use minikv_cluster::kv::{EngineError, IdentityView};
use minikv_config::users::is_word;
use minikv_model::auth::action::Action;
use minikv_model::auth::external_name;
use minikv_model::auth::member::UserProfile;
use minikv_model::auth::policy::Policy;
use minikv_model::auth::principal::DEFAULT_TENANT;

use super::rows::{self, Claims};
use super::{PolicyText, minio_names, parse, policy_text};

/// A user's row, and where it is stored.
#[derive(Clone, Copy)]
pub(super) struct StoredUser<'a> {
    pub tenant: TenantId,
    pub name: &'a str,
    pub row: &'a rows::User,
}

pub(super) enum PolicySource {
    User,
    Group { name: String, enabled: bool },
    Provider,
    Claim,
}

impl PolicySource {
    pub(crate) fn is_disabled(&self) -> bool {
        matches!(self, PolicySource::Group { enabled: false, .. })
    }
}

pub(super) struct Permissions {
    pub policies: Vec<(String, PolicyText)>,
    /// The policies that the user has only through disabled groups.
    pub of_disabled_groups: Vec<(String, PolicyText)>,
    pub profile: UserProfile,
}

impl StoredUser<'_> {
    fn provider(&self, view: &IdentityView<'_>) -> Result<Option<rows::Provider>, EngineError> {
        let Some(name) = external_name::provider_of(self.name) else {
            return Ok(None);
        };
        Ok(rows::provider(view, name)?.filter(|provider| provider.tenant == self.tenant.0))
    }

    fn claims<'a>(&'a self, key_claims: Option<&'a Claims>) -> Option<&'a Claims> {
        Some(key_claims.unwrap_or(&self.row.external.as_ref()?.claims))
    }

    /// The groups that the user was added to, and those that its provider reports. The latter need
    /// not exist.
    pub fn groups(&self, key_claims: Option<&Claims>) -> Vec<String> {
        let provider = external_name::provider_of(self.name).unwrap_or_default();
        let claimed = self
            .claims(key_claims)
            .into_iter()
            .flat_map(|claims| &claims.groups);
        let claimed = claimed
            .map(|group| external_name::join(provider, group))
            .filter(|name| name.len() <= external_name::MAX_NAME_BYTES);
        self.row.groups.iter().cloned().chain(claimed).collect()
    }

    /// The names of the user's policies, including those of disabled groups.
    pub fn policy_names(
        &self,
        view: &IdentityView<'_>,
        key_claims: Option<&Claims>,
    ) -> Result<Vec<(String, PolicySource)>, EngineError> {
        let mut names: Vec<_> = self
            .row
            .policies
            .iter()
            .map(|name| (name.clone(), PolicySource::User))
            .collect();
        for name in self.groups(key_claims) {
            if let Some(rows::Group {
                policies, enabled, ..
            }) = rows::group(view, self.tenant, &name)?
            {
                let source = || PolicySource::Group {
                    name: name.clone(),
                    enabled,
                };
                names.extend(policies.into_iter().map(|policy| (policy, source())));
            }
        }
        let Some(provider) = self.provider(view)? else {
            return Ok(names);
        };
        let resolve = |name: &String| {
            // A provider that was set up for MinIO means MinIO's policies. A role named `admin`, for
            // example, must not grant minikv's built-in policy of that name.
            if provider.from_environment || minio_names::is_import_alias(name) {
                minio_names::resolve(view, self.tenant, name)
            } else {
                Ok(name.clone())
            }
        };
        for name in &provider.settings.policies {
            names.push((resolve(name)?, PolicySource::Provider));
        }
        let claimed = self
            .claims(key_claims)
            .into_iter()
            // Earlier versions stored the items of a list without splitting them.
            .flat_map(|claims| rows::split_policy_claim(&claims.policies));
        for name in claimed.filter(|name| is_word(name)) {
            // The claim is often a list of groups or roles, of which only some are policies.
            let name = resolve(&name)?;
            if policy_text(view, self.tenant, &name)?.is_some() {
                names.push((name, PolicySource::Claim));
            }
        }
        Ok(names)
    }

    /// The user's permissions, or why all of its requests are rejected. `key_claims` replaces the user's
    /// claims.
    pub fn permissions(
        &self,
        view: &IdentityView<'_>,
        key_claims: Option<&Claims>,
    ) -> Result<Result<Permissions, String>, EngineError> {
        if !self.row.enabled {
            return Ok(Err("the user is disabled".to_owned()));
        }
        let mut profile = UserProfile {
            attributes: self
                .claims(key_claims)
                .map(|claims| claims.attributes.clone())
                .unwrap_or_default(),
            self_service_keys: self.row.self_service_keys,
            has_own_claims: key_claims.is_some(),
            ..UserProfile::default()
        };
        profile
            .attributes
            .insert("aws:groups".to_owned(), self.row.groups.clone());
        if external_name::provider_of(self.name).is_some() {
            let provider = self.provider(view)?.filter(|provider| provider.enabled);
            let (Some(provider), Some(external)) = (provider, &self.row.external) else {
                return Ok(Err("the user's identity provider is disabled".to_owned()));
            };
            settled!(check_standing(
                &provider,
                external,
                key_claims.unwrap_or(&external.claims)
            ));
            profile.self_service_keys &= provider.settings.self_service_keys;
            profile.is_from_minio = provider.from_environment;
            profile.display_name.clone_from(&external.display_name);
        }
        let mut names = self.policy_names(view, key_claims)?;
        // A policy that the user also has from another source applies in full.
        names.sort_by_key(|(_, source)| source.is_disabled());
        // All policies are read before one is found to be missing. A gateway then fetches them together.
        let mut found = Vec::<(String, PolicySource, Option<PolicyText>)>::new();
        for (name, source) in names {
            if found.iter().all(|(known, ..)| *known != name) {
                let text = policy_text(view, self.tenant, &name)?;
                found.push((name, source, text));
            }
        }
        let (mut policies, mut enabled) = (Vec::new(), 0);
        for (name, source, text) in found {
            enabled += usize::from(!source.is_disabled());
            let inherited_from = match &source {
                PolicySource::User => None,
                PolicySource::Group {
                    name,
                    enabled: false,
                } => Some(format!("the disabled group {name}")),
                PolicySource::Group { name, .. } => Some(format!("the group {name}")),
                PolicySource::Provider => Some("the identity provider's settings".to_owned()),
                PolicySource::Claim => Some("the user's claims".to_owned()),
            };
            // A missing policy cannot be skipped, because it could deny something.
            let text = match (text, source) {
                (Some(text), PolicySource::Claim)
                    if self.tenant != DEFAULT_TENANT && exceeds_tenant(&text) =>
                {
                    return Ok(Err(format!(
                        "the claims name the policy {name}, which grants access beyond the provider's tenant"
                    )));
                }
                (Some(text), _) => text,
                (None, PolicySource::Provider) => {
                    return Ok(Err(format!(
                        "the identity provider's policy {name} does not exist"
                    )));
                }
                (None, _) => {
                    return Err(EngineError::Damaged {
                        file: format!("the policy {name}"),
                        what: format!("it is missing, but is attached to user {}", self.name),
                    });
                }
            };
            profile
                .inherited
                .extend(inherited_from.map(|source| (name.clone(), source)));
            policies.push((name, text));
        }
        Ok(Ok(Permissions {
            of_disabled_groups: policies.split_off(enabled),
            policies,
            profile,
        }))
    }
}

/// Checks stored claims against the provider's current settings.
fn check_standing(
    provider: &rows::Provider,
    external: &rows::External,
    claims: &Claims,
) -> Result<(), String> {
    if external.removed {
        return Err("the user was removed from the directory, or disabled there".to_owned());
    }
    if claims.attributes.is_empty() {
        return Err("the identity provider has not confirmed the user yet".to_owned());
    }
    let Some(oidc) = provider.settings.oidc() else {
        return Ok(());
    };
    if !claims.fingerprint.is_empty() && claims.fingerprint != oidc.fingerprint() {
        return Err(
            "the identity provider's settings have changed since the user signed in".to_owned(),
        );
    }
    oidc.unmet_requirement(&claims.attributes)
        .map_or(Ok(()), |claim| {
            Err(format!("the claim {claim} does not have a required value"))
        })
}

fn exceeds_tenant(text: &PolicyText) -> bool {
    let exceeds = |policy: &Policy| {
        [
            Action::ReadStatus,
            Action::ManageCluster,
            Action::ManageTenants,
            Action::ManageQuotas,
        ]
        .into_iter()
        .any(|action| policy.can_allow(action))
    };
    match text {
        PolicyText::BuiltIn(builtin) => exceeds(&builtin.policy),
        PolicyText::Put(row) => {
            parse("", &row.text, row.dialect).map_or(true, |policy| exceeds(&policy))
        }
    }
}
