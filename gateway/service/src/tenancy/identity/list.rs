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
use super::indexes::{self, KEYS, KeyOwner, keys_of};
use super::permissions::StoredUser;
use super::rights::Rights;
use super::rows::{self, ALL_TENANTS, TenantRows};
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

/// The part of a listing that a caller in this process needs. It may get more.
#[derive(Clone, Debug, Default)]
pub enum ListHint {
    #[default]
    All,
    Named(BTreeSet<String>),
    /// The access keys of these users.
    OwnedBy(BTreeSet<String>),
    /// The usage of the caller's tenant.
    OwnTenant,
}

impl ListHint {
    pub fn named(name: &str) -> ListHint {
        ListHint::Named([name.to_owned()].into())
    }

    /// Reads the named rows with `one`, or else all rows with `all`.
    pub(super) fn read<T>(
        &self,
        view: &IdentityView<'_>,
        of: Option<TenantId>,
        one: impl Fn(&IdentityView<'_>, TenantId, &str) -> Result<Option<T>, EngineError>,
        all: impl Fn(&IdentityView<'_>, Option<TenantId>) -> TenantRows<T>,
    ) -> TenantRows<T> {
        let (ListHint::Named(names), Some(tenant)) = (self, of) else {
            return all(view, of);
        };
        let mut found = Vec::new();
        for name in names {
            found.extend(one(view, tenant, name)?.map(|row| (tenant, name.clone(), row)));
        }
        Ok(found)
    }

    /// Includes keys of deleted users, and named keys of other tenants.
    fn keys(
        &self,
        view: &IdentityView<'_>,
        of: Option<TenantId>,
    ) -> Result<Vec<(String, rows::Key)>, EngineError> {
        match (self, of) {
            (_, None) => rows::keys(view),
            (ListHint::All | ListHint::OwnTenant, Some(of)) => {
                keys_of(view, KEYS, &[KeyOwner::Tenant(of)])
            }
            (ListHint::OwnedBy(users), Some(of)) => {
                let owners: Vec<_> = users.iter().map(|user| KeyOwner::User(of, user)).collect();
                keys_of(view, KEYS, &owners)
            }
            (ListHint::Named(ids), Some(_)) => {
                let mut found = Vec::new();
                for id in ids.iter().filter(|id| !rows::is_session(id)) {
                    found.extend(rows::key_of(view, id)?.map(|key| (id.clone(), key)));
                }
                Ok(found)
            }
        }
    }
}

/// Names of the tenants that the caller sees. Each is read once.
pub(super) struct Names<'a> {
    view: &'a IdentityView<'a>,
    by: Rights<'a>,
    known: BTreeMap<TenantId, Option<String>>,
}

impl<'a> Names<'a> {
    pub(super) fn new(view: &'a IdentityView<'a>, by: Rights<'a>) -> Names<'a> {
        Names {
            view,
            by,
            known: BTreeMap::new(),
        }
    }

    pub(super) fn get(&mut self, id: TenantId) -> Result<Option<String>, EngineError> {
        if let Some(name) = self.known.get(&id) {
            return Ok(name.clone());
        }
        let name = self.view.tenant(id)?.map(|tenant| tenant.name);
        let name = name.filter(|name| self.by.reaches(id) && !is_system(name));
        self.known.insert(id, name.clone());
        Ok(name)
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
            let own = (!by.all_tenants).then_some(by.who.tenant);
            let users = rows::count_users(view, own)?;
            let seen = match own {
                Some(own) => Vec::from_iter(view.tenant(own)?),
                None => view.tenants()?,
            };
            let seen = seen.into_iter().filter(|tenant| !is_system(&tenant.name));
            let line = seen.map(|tenant| TenantLine {
                account: minikv_model::auth::principal::account_number(tenant.id),
                users: users.get(&tenant.id).copied().unwrap_or(0),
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
        self.hinted_users(by, of, &ListHint::All).await
    }

    #[doc(hidden)]
    pub async fn hinted_users(
        &self,
        by: Rights<'_>,
        of: Option<&str>,
        hint: &ListHint,
    ) -> Result<Vec<UserLine>, ChangeError> {
        let look = |view: &IdentityView<'_>| -> Listed<Vec<UserLine>> {
            let of = settled!(only(view, by, of)?);
            let (mut names, mut delegation) = (Names::new(view, by), Delegation::new(view, by));
            let mut keys: BTreeMap<String, usize> = BTreeMap::new();
            let users = hint.read(view, of, rows::user, rows::users)?;
            let their_keys = match hint {
                ListHint::Named(_) => keys_of(view, KEYS, &indexes::owners(&users))?,
                _ => ListHint::All.keys(view, of)?,
            };
            for (_, key) in their_keys {
                *keys.entry(key.user_id).or_default() += 1;
            }
            let mut lines = Vec::new();
            for (id, name, row) in users {
                let Some(tenant) = names.get(id)? else {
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
        self.hinted_access_keys(by, of, user, &ListHint::All).await
    }

    #[doc(hidden)]
    pub async fn hinted_access_keys(
        &self,
        by: Rights<'_>,
        of: Option<&str>,
        user: Option<&str>,
        hint: &ListHint,
    ) -> Result<Vec<KeyLine>, ChangeError> {
        let look = |view: &IdentityView<'_>| -> Listed<Vec<KeyLine>> {
            let of = settled!(only(view, by, of)?);
            let root = rows::User::root();
            let sees_root = of.is_none_or(|of| of == DEFAULT_TENANT) && by.who.is_owner(&root.id);
            let keys = match user {
                None => hint.keys(view, of)?,
                Some(rows::ROOT_USER) if sees_root => keys_of(
                    view,
                    KEYS,
                    &[KeyOwner::User(DEFAULT_TENANT, rows::ROOT_USER)],
                )?,
                Some(name) => {
                    let users = indexes::users_named(view, of, name)?;
                    if users.is_empty() {
                        refuse!(
                            NotFound,
                            "there is no user {name}; list users with minikv user ls"
                        );
                    }
                    keys_of(view, KEYS, &indexes::owners(&users))?
                }
            };
            // One scan is cheaper than a read for each key.
            let is_everything = of.is_none() && user.is_none();
            let scanned = if is_everything {
                rows::users(view, None)?
            } else {
                Vec::new()
            };
            let mut live: BTreeSet<String> =
                scanned.into_iter().map(|(.., user)| user.id).collect();
            let (mut names, mut lines) = (Names::new(view, by), Vec::new());
            for (access_key, key) in keys {
                let is_seen = of.is_none_or(|of| of.0 == key.tenant)
                    && (sees_root || key.user != rows::ROOT_USER);
                let Some(tenant) = names.get(TenantId(key.tenant))?.filter(|_| is_seen) else {
                    continue;
                };
                // The rows of a deleted user's keys may still exist.
                if !live.contains(&key.user_id) && rows::owner_of(view, &key)?.is_none() {
                    continue;
                }
                live.insert(key.user_id);
                lines.push(KeyLine {
                    access_key,
                    tenant,
                    user: key.user,
                    enabled: key.enabled,
                    created: dates::rfc3339(key.created_ms),
                    expires: key.expires_ms.map(dates::rfc3339),
                    last_used: None,
                    policy_dialect: key.policy.is_some().then_some(key.policy_dialect),
                    policy: key.policy,
                    name: key.name,
                    description: key.description,
                });
            }
            Ok(Ok(lines))
        };
        self.list(look).await
    }

    /// Built-in policies come first.
    pub async fn policies(
        &self,
        by: Rights<'_>,
        of: Option<&str>,
    ) -> Result<Vec<PolicyLine>, ChangeError> {
        self.hinted_policies(by, of, &ListHint::All).await
    }

    #[doc(hidden)]
    pub async fn hinted_policies(
        &self,
        by: Rights<'_>,
        of: Option<&str>,
        hint: &ListHint,
    ) -> Result<Vec<PolicyLine>, ChangeError> {
        let look = |view: &IdentityView<'_>| -> Listed<Vec<PolicyLine>> {
            let of = settled!(only(view, by, of)?);
            let mut names = Names::new(view, by);
            let built_in = builtin::ALL.iter().map(|builtin| PolicyLine {
                name: builtin.name.to_owned(),
                tenant: None,
                built_in: true,
                about: Some(builtin.about.to_owned()),
                may_give: by.covers(&builtin.policy).is_ok(),
                dialect: Dialect::Aws,
                dialect_difference: None,
            });
            let mut put = hint.read(
                view,
                of.and(Some(ALL_TENANTS)),
                rows::policy,
                rows::policies,
            )?;
            if of.is_some() {
                put.extend(hint.read(view, of, rows::policy, rows::policies)?);
            }
            let mut lines: Vec<PolicyLine> = built_in.collect();
            for (id, name, row) in put {
                let tenant = names.get(id)?;
                if tenant.is_none() && id != ALL_TENANTS {
                    continue;
                }
                // An unreadable policy is still listed, so that it can be found.
                let policy = parse(row.text.as_bytes(), row.dialect).ok();
                let may_give = policy
                    .as_ref()
                    .is_some_and(|policy| by.covers(policy).is_ok());
                lines.push(PolicyLine {
                    name,
                    tenant,
                    built_in: false,
                    about: None,
                    may_give,
                    dialect: row.dialect,
                    dialect_difference: policy.and_then(|policy| policy.dialect_difference()),
                });
            }
            Ok(Ok(lines))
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
