//! Lists tenants, users, access keys and policies for administrators. No secrets are included.
//!
//! Always true: fields are added, and never renamed or removed.

use std::collections::{BTreeMap, BTreeSet};

use minikv_base::ids::TenantId;
use minikv_cluster::kv::{EngineError, IdentityView};
use minikv_model::auth::policy::{Dialect, builtin};
use minikv_model::auth::principal::DEFAULT_TENANT;
use minikv_model::object::dates;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::change::{ChangeError, Delegation, parse, scope, tenant};
use super::permissions::StoredUser;
use super::rights::Rights;
use super::rows::{self, ALL_TENANTS};
use super::{Identities, PolicyText, policy_text};
use crate::tenancy::tenant::is_system;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Tenant")]
pub struct TenantLine {
    pub name: String,
    /// As in ARNs: 12 digits.
    pub account: String,
    pub users: usize,
    pub created: String,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "User")]
pub struct UserLine {
    pub name: String,
    pub tenant: String,
    /// The owner ID in S3 responses.
    pub canonical_id: String,
    pub enabled: bool,
    pub policies: Vec<String>,
    pub access_keys: usize,
    pub created: String,
    /// Whether the caller may change the user and its keys. A caller cannot manage a user who has
    /// more permissions.
    #[serde(default)]
    pub may_manage: bool,
    /// The groups that the user was added to, and those that its identity provider reports.
    #[serde(default)]
    pub groups: Vec<String>,
    /// Whether the user may manage its own access keys. Its identity provider must also allow it.
    #[serde(default)]
    pub self_service_keys: bool,
    /// The name that the user's identity provider reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub display_name: Option<String>,
    /// Whether the user was removed from its LDAP directory, or disabled there.
    #[serde(default)]
    pub removed: bool,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AccessKey")]
pub struct KeyLine {
    pub access_key: String,
    pub user: String,
    pub tenant: String,
    pub enabled: bool,
    pub created: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// A day, such as `2026-12-24`. Absent: unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_used: Option<String>,
    /// The policy that restricts the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// The dialect of `policy`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy_dialect: Option<Dialect>,
    #[serde(default)]
    pub name: String,
    #[serde(default)]
    pub description: String,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Policy")]
pub struct PolicyLine {
    pub name: String,
    /// Absent if the policy applies to all tenants.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    pub built_in: bool,
    /// For a built-in policy, a description of what it allows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub about: Option<String>,
    /// Whether the caller may attach it to users and detach it.
    #[serde(default)]
    pub may_give: bool,
    #[serde(default)]
    pub dialect: Dialect,
    /// How the policy's meaning differs between the two dialects, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dialect_difference: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PolicyDocument {
    pub name: String,
    /// The text as it was submitted.
    pub policy: String,
}

pub(super) type Listed<T> = Result<Result<T, ChangeError>, EngineError>;

/// Names of the tenants that the caller sees.
pub(super) struct Names(Vec<(TenantId, String)>);

impl Names {
    pub(super) fn read(view: &IdentityView<'_>, by: Rights<'_>) -> Result<Names, EngineError> {
        let seen = view.tenants()?.into_iter();
        let seen = seen.filter(|tenant| by.reaches(tenant.id) && !is_system(&tenant.name));
        Ok(Names(seen.map(|tenant| (tenant.id, tenant.name)).collect()))
    }

    pub(super) fn get(&self, id: TenantId) -> Option<String> {
        let mut names = self.0.iter();
        let (_, name) = names.find(|(tenant, _)| *tenant == id)?;
        Some(name.clone())
    }
}

/// The tenant to list. `None`: all tenants that the caller can see.
pub(super) fn only(
    view: &IdentityView<'_>,
    by: Rights<'_>,
    name: Option<&str>,
) -> Listed<Option<TenantId>> {
    Ok(match name {
        None if by.all_tenants => Ok(None),
        name => tenant(view, by, name)?.map(|tenant| Some(tenant.id)),
    })
}

impl Identities {
    pub(super) async fn list<T>(
        &self,
        look: impl Fn(&IdentityView<'_>) -> Listed<T>,
    ) -> Result<T, ChangeError> {
        self.kv.identities(look).await?
    }

    /// Sorted by ID.
    pub async fn tenants(&self, by: Rights<'_>) -> Result<Vec<TenantLine>, ChangeError> {
        let look = |view: &IdentityView<'_>| -> Listed<Vec<TenantLine>> {
            let users = rows::users(view, None)?;
            let seen = view.tenants()?.into_iter();
            let seen = seen.filter(|tenant| by.reaches(tenant.id) && !is_system(&tenant.name));
            let line = seen.map(|tenant| TenantLine {
                account: minikv_model::auth::principal::account_number(tenant.id),
                users: users.iter().filter(|(of, ..)| *of == tenant.id).count(),
                created: dates::rfc3339(tenant.created_ms),
                name: tenant.name,
            });
            Ok(Ok(line.collect()))
        };
        self.list(look).await
    }

    /// Sorted by tenant and name.
    pub async fn users(
        &self,
        by: Rights<'_>,
        of: Option<&str>,
    ) -> Result<Vec<UserLine>, ChangeError> {
        let look = |view: &IdentityView<'_>| -> Listed<Vec<UserLine>> {
            let of = settled!(only(view, by, of)?);
            let (names, mut delegation) = (Names::read(view, by)?, Delegation::new(view, by));
            let mut keys: BTreeMap<String, usize> = BTreeMap::new();
            for (_, key) in rows::keys(view)? {
                *keys.entry(key.user_id).or_default() += 1;
            }
            let mut lines = Vec::new();
            for (id, name, row) in rows::users(view, of)? {
                let Some(tenant) = names.get(id) else {
                    continue;
                };
                let user = StoredUser {
                    tenant: id,
                    name: &name,
                    row: &row,
                };
                lines.push(UserLine {
                    may_manage: delegation.user(user)?.is_ok(),
                    groups: user.groups(None),
                    name,
                    tenant,
                    enabled: row.enabled,
                    access_keys: keys.get(&row.id).copied().unwrap_or(0),
                    policies: row.policies,
                    created: dates::rfc3339(row.created_ms),
                    canonical_id: row.id,
                    self_service_keys: row.self_service_keys,
                    removed: row
                        .external
                        .as_ref()
                        .is_some_and(|external| external.removed),
                    display_name: row.external.and_then(|external| external.display_name),
                });
            }
            Ok(Ok(lines))
        };
        self.list(look).await
    }

    /// Sorted by access key. `user`: list only this user's keys.
    pub async fn access_keys(
        &self,
        by: Rights<'_>,
        of: Option<&str>,
        user: Option<&str>,
    ) -> Result<Vec<KeyLine>, ChangeError> {
        let look = |view: &IdentityView<'_>| -> Listed<Vec<KeyLine>> {
            let of = settled!(only(view, by, of)?);
            let (names, mut users) = (Names::read(view, by)?, rows::users(view, of)?);
            let root = rows::User::root();
            if of.is_none_or(|of| of == DEFAULT_TENANT) && by.who.is_owner(&root.id) {
                users.push((DEFAULT_TENANT, rows::ROOT_USER.to_owned(), root));
            }
            if let Some(name) = user
                && !users
                    .iter()
                    .any(|(of, user, _)| by.reaches(*of) && user == name)
            {
                let words = format!("there is no user {name}; list users with minikv user ls");
                return Ok(Err(ChangeError::NotFound(words)));
            }
            // The rows of a deleted user's keys may still exist.
            let ids: BTreeSet<&String> = users.iter().map(|(_, _, user)| &user.id).collect();
            let keys = rows::keys(view)?.into_iter();
            let keys = keys.filter(|(_, key)| {
                ids.contains(&key.user_id) && user.is_none_or(|user| user == key.user)
            });
            let line = keys.filter_map(|(access_key, key)| {
                Some(KeyLine {
                    access_key,
                    tenant: names.get(TenantId(key.tenant))?,
                    user: key.user,
                    enabled: key.enabled,
                    created: dates::rfc3339(key.created_ms),
                    expires: key.expires_ms.map(dates::rfc3339),
                    last_used: None,
                    policy_dialect: key.policy.is_some().then_some(key.policy_dialect),
                    policy: key.policy,
                    name: key.name,
                    description: key.description,
                })
            });
            Ok(Ok(line.collect()))
        };
        self.list(look).await
    }

    /// Built-in policies come first.
    pub async fn policies(
        &self,
        by: Rights<'_>,
        of: Option<&str>,
    ) -> Result<Vec<PolicyLine>, ChangeError> {
        let look = |view: &IdentityView<'_>| -> Listed<Vec<PolicyLine>> {
            let of = settled!(only(view, by, of)?);
            let names = Names::read(view, by)?;
            let built_in = builtin::ALL.iter().map(|builtin| PolicyLine {
                name: builtin.name.to_owned(),
                tenant: None,
                built_in: true,
                about: Some(builtin.about.to_owned()),
                may_give: by.covers(&builtin.policy).is_ok(),
                dialect: Dialect::Aws,
                dialect_difference: None,
            });
            let put = rows::policies(view, None)?.into_iter();
            let put = put
                .filter(|(tenant, ..)| *tenant == ALL_TENANTS || of.is_none_or(|of| *tenant == of));
            let put = put.filter_map(|(tenant, name, row)| {
                // An unreadable policy is still listed, so that it can be found.
                let policy = parse(row.text.as_bytes(), row.dialect).ok();
                let may_give = policy
                    .as_ref()
                    .is_some_and(|policy| by.covers(policy).is_ok());
                Some(PolicyLine {
                    name,
                    tenant: match tenant {
                        ALL_TENANTS => None,
                        tenant => Some(names.get(tenant)?),
                    },
                    built_in: false,
                    about: None,
                    may_give,
                    dialect: row.dialect,
                    dialect_difference: policy.and_then(|policy| policy.dialect_difference()),
                })
            });
            Ok(Ok(built_in.chain(put).collect()))
        };
        self.list(look).await
    }

    /// The text of a policy, as resolved for a user of this tenant.
    pub async fn policy(
        &self,
        by: Rights<'_>,
        of: Option<&str>,
        name: &str,
    ) -> Result<PolicyDocument, ChangeError> {
        let look = |view: &IdentityView<'_>| -> Listed<PolicyDocument> {
            let of = settled!(scope(view, by, of)?);
            let policy = match policy_text(view, of, name)? {
                Some(PolicyText::BuiltIn(builtin)) => builtin.policy.text().to_owned(),
                Some(PolicyText::Put(row)) => row.text,
                None => return Ok(Err(super::change::no_policy(name))),
            };
            let name = name.to_owned();
            Ok(Ok(PolicyDocument { name, policy }))
        };
        self.list(look).await
    }
}
