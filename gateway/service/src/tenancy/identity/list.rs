//! Lists tenants, users, access keys and policies for administrators. No secrets are included.
//!
//! Always true: fields are added, and never renamed or removed.
//!
//! Elsewhere: reading the rows (`list_pages`).

use std::collections::{BTreeMap, BTreeSet};

use minikv_base::ids::TenantId;
use minikv_cluster::kv::{EngineError, IdentityView, ListWindow};
use minikv_model::auth::policy::Dialect;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::change::{ChangeError, scope, tenant};
use super::rights::Rights;
use super::suspensions::SuspensionLine;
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
#[schemars(rename = "Tenant")]
pub struct ListedTenant {
    #[serde(flatten)]
    pub line: TenantLine,
    /// Null unless the tenant is suspended.
    pub suspension: Option<SuspensionLine>,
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
    /// Describes a Deny that has no effect. Only a policy from an earlier release can have one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ignored_denial: Option<String>,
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
}

/// Selects a page of a listing.
pub struct ListQuery<'a> {
    pub by: Rights<'a>,
    /// `None`: all tenants that the caller can see.
    pub tenant: Option<&'a str>,
    pub hint: &'a ListHint,
    pub window: ListWindow,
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

    /// The text of a policy, as resolved for a user of this tenant.
    pub async fn policy(
        &self,
        by: Rights<'_>,
        of: Option<&str>,
        name: &str,
    ) -> Result<PolicyDocument, ChangeError> {
        let look = |view: &IdentityView<'_>| -> Listed<PolicyDocument> {
            let of = settled!(scope(view, by, of, name)?);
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
