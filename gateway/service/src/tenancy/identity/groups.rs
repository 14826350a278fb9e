//! Creates, changes and lists groups of users.
//!
//! Membership is stored in the user's row, so authorization reads only the user's own groups. The
//! members of a group named `PROVIDER:GROUP` are those that the identity provider reports.
//!
//! Always true:
//! * a group with local members cannot be deleted, so a new group never inherits members;
//! * a caller can change a group only if it could make the same change to each member.

use minikv_base::ids::TenantId;
use minikv_cluster::kv::{IdentityChange, IdentityView, Tenant};
use minikv_model::auth::external_name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::change::{
    ChangeError, Delegation, Planned, StatusChange, UserRef, check_new_name, managed_user, tenant,
    without_duplicates,
};
use super::list::Listed;
use super::permissions::StoredUser;
use super::rights::Rights;
use super::{Identities, indexes, rows};

/// Every request evaluates the policies of all of a user's groups.
pub const MAX_GROUPS_PER_USER: usize = 256;

/// A group, as a caller names it.
#[derive(Clone, Copy)]
pub struct GroupRef<'a> {
    /// `None`: the caller's tenant.
    pub tenant: Option<&'a str>,
    pub name: &'a str,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "UserGroup")]
pub struct GroupLine {
    pub name: String,
    pub tenant: String,
    pub enabled: bool,
    pub policies: Vec<String>,
    /// For a group of an identity provider, only the members who have signed in.
    pub members: Vec<String>,
    pub created: String,
}

/// Looks up a group whose policies the caller may grant.
pub(super) fn grantable_group(
    view: &IdentityView<'_>,
    by: Rights<'_>,
    which: GroupRef<'_>,
) -> Listed<(Tenant, rows::Group)> {
    let tenant = settled!(tenant(view, by, which.tenant)?);
    let Some(group) = rows::group(view, tenant.id, which.name)? else {
        let (name, of) = (which.name, tenant.name);
        refuse!(
            Missing: "there is no group {name} in tenant {of}",
            "list groups with minikv group ls"
        );
    };
    settled!(Delegation::new(view, by).policies(tenant.id, &group.policies)?);
    Ok(Ok((tenant, group)))
}

/// The group's members, if the caller may manage all of them.
pub(super) fn managed_members(
    view: &IdentityView<'_>,
    by: Rights<'_>,
    tenant: TenantId,
    group: &str,
) -> Listed<Vec<String>> {
    let (mut delegation, mut members) = (Delegation::new(view, by), Vec::new());
    for (_, name, row) in indexes::members(view, Some(tenant), &[group].into())? {
        let user = StoredUser {
            tenant,
            name: &name,
            row: &row,
        };
        settled!(delegation.user(user)?);
        members.push(name);
    }
    Ok(Ok(members))
}

fn put(tenant: &Tenant, which: GroupRef<'_>, group: &rows::Group) -> Planned<()> {
    let key = rows::group_key(tenant.id, which.name);
    Ok(Ok((IdentityChange::Put(key, rows::encode(group)), ())))
}

impl Identities {
    pub async fn create_group(
        &self,
        by: Rights<'_>,
        which: GroupRef<'_>,
        policies: &[String],
    ) -> Result<(), ChangeError> {
        let group = rows::Group {
            enabled: true,
            policies: without_duplicates(policies),
            created_ms: self.kv.now_ms(),
        };
        self.change(&|view| {
            let tenant = settled!(tenant(view, by, which.tenant)?);
            settled!(check_new_name(view, &tenant, "a group", which.name)?);
            if rows::group(view, tenant.id, which.name)?.is_some() {
                let (name, of) = (which.name, tenant.name);
                refuse!(
                    NameTaken: "group {name} already exists in tenant {of}",
                    "list groups with minikv group ls"
                );
            }
            settled!(Delegation::new(view, by).policies(tenant.id, policies)?);
            if external_name::provider_of(which.name).is_some() {
                settled!(managed_members(view, by, tenant.id, which.name)?);
            }
            put(&tenant, which, &group)
        })
        .await
    }

    pub async fn change_group(
        &self,
        by: Rights<'_>,
        which: GroupRef<'_>,
        change: StatusChange,
    ) -> Result<(), ChangeError> {
        let name = which.name;
        self.change(&|view| {
            let (tenant, mut group) = settled!(grantable_group(view, by, which)?);
            let members = settled!(managed_members(view, by, tenant.id, name)?);
            if change != StatusChange::Delete {
                group.enabled = change == StatusChange::Enable;
                return put(&tenant, which, &group);
            }
            if let (Some(member), None) = (members.first(), external_name::provider_of(name)) {
                let of = tenant.name;
                refuse!(
                    GroupNotEmpty: "group {name} still has members",
                    "remove them first: minikv group remove {name} {member} --tenant {of}"
                );
            }
            Ok(Ok((
                IdentityChange::Delete(rows::group_key(tenant.id, name)),
                (),
            )))
        })
        .await
    }

    /// Adds a user to a group or removes it. Succeeds if there is nothing to change.
    pub async fn set_membership(
        &self,
        by: Rights<'_>,
        which: GroupRef<'_>,
        name: &str,
        is_member: bool,
    ) -> Result<(), ChangeError> {
        self.change(&|view| {
            settled!(grantable_group(view, by, which)?);
            if let Some(provider) = external_name::provider_of(which.name) {
                refuse!(Invalid, "the identity provider {provider} determines the members of {}; change them there", which.name);
            }
            let (tenant, mut user) = settled!(managed_user(view, by, UserRef { tenant: which.tenant, name })?);
            match (user.groups.iter().position(|group| group == which.name), is_member) {
                (None, true) if user.groups.len() >= MAX_GROUPS_PER_USER => {
                    refuse!(Invalid, "user {name} is already in {MAX_GROUPS_PER_USER} groups, which is the limit")
                }
                (None, true) => user.groups.push(which.name.to_owned()),
                (Some(at), false) => _ = user.groups.remove(at),
                _ => return Ok(Ok((IdentityChange::Nothing, ()))),
            }
            Ok(Ok((IdentityChange::Put(rows::user_key(tenant.id, name), rows::encode(&user)), ())))
        })
        .await
    }

    /// Attaches a policy to a group, or detaches it.
    pub(crate) async fn attach_group_policy(
        &self,
        by: Rights<'_>,
        which: GroupRef<'_>,
        policy: &str,
        attach: bool,
    ) -> Result<(), ChangeError> {
        self.change(&|view| {
            let (tenant, mut group) = settled!(grantable_group(view, by, which)?);
            settled!(Delegation::new(view, by).policy(tenant.id, policy)?);
            settled!(managed_members(view, by, tenant.id, which.name)?);
            match (
                group.policies.iter().position(|name| name == policy),
                attach,
            ) {
                (Some(_), true) => return Ok(Ok((IdentityChange::Nothing, ()))),
                (None, true) => group.policies.push(policy.to_owned()),
                (Some(at), false) => _ = group.policies.remove(at),
                (None, false) => refuse!(
                    NotFound,
                    "group {} does not have the policy {policy}; it has: {}",
                    which.name,
                    group.policies.join(", ")
                ),
            }
            put(&tenant, which, &group)
        })
        .await
    }
}
