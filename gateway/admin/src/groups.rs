//! `/admin/v1/groups`: groups of users.
//!
//! Elsewhere: attaching a policy to a group (`identity`).

use minikv_service::tenancy::identity::change::StatusChange;
use minikv_service::tenancy::identity::groups::{GroupLine, GroupRef};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::identity::{AdminContext, Answer, Done, OfTenant, PRINCIPAL_NAME, Turn};
use super::wire::{Json, Path, Query};

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupRequest {
    /// `PROVIDER:GROUP` names a group of an identity provider.
    #[schemars(regex(pattern = PRINCIPAL_NAME))]
    pub name: String,
    /// Defaults to the caller's tenant.
    #[serde(default)]
    pub tenant: Option<String>,
    /// Names of policies.
    #[serde(default)]
    pub policies: Vec<String>,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct UserGroups {
    pub groups: Vec<GroupLine>,
}

pub async fn create(by: AdminContext, Json(new): Json<GroupRequest>) -> Answer<Done> {
    let name = by.directory().canonical_name(&new.name).await?;
    let group = GroupRef {
        tenant: new.tenant.as_deref(),
        name: &name,
    };
    by.directory()
        .create_group(by.rights(), group, &new.policies)
        .await?;
    Done::new("created").with_group(name)
}

async fn change_status(
    by: AdminContext,
    of: OfTenant,
    name: String,
    change: StatusChange,
) -> Answer<Done> {
    let name = by.directory().canonical_name(&name).await?;
    let group = GroupRef {
        tenant: of.tenant.as_deref(),
        name: &name,
    };
    by.directory()
        .change_group(by.rights(), group, change)
        .await?;
    Done::new(change.word()).with_group(name)
}

pub async fn delete(
    by: AdminContext,
    Path(name): Path<String>,
    Query(of): Query<OfTenant>,
) -> Answer<Done> {
    change_status(by, of, name, StatusChange::Delete).await
}

pub async fn change(
    by: AdminContext,
    Path((name, turn)): Path<(String, Turn)>,
    Query(of): Query<OfTenant>,
) -> Answer<Done> {
    change_status(by, of, name, turn.into()).await
}

async fn set_membership(
    by: AdminContext,
    of: OfTenant,
    (name, user): (String, String),
    is_member: bool,
) -> Answer<Done> {
    let user = by.directory().canonical_name(&user).await?;
    let group = GroupRef {
        tenant: of.tenant.as_deref(),
        name: &name,
    };
    by.directory()
        .set_membership(by.rights(), group, &user, is_member)
        .await?;
    let Json(done) = Done::new(if is_member { "added" } else { "removed" }).with_user(user)?;
    done.with_group(name)
}

pub async fn add_member(
    by: AdminContext,
    Path(names): Path<(String, String)>,
    Query(of): Query<OfTenant>,
) -> Answer<Done> {
    set_membership(by, of, names, true).await
}

pub async fn remove_member(
    by: AdminContext,
    Path(names): Path<(String, String)>,
    Query(of): Query<OfTenant>,
) -> Answer<Done> {
    set_membership(by, of, names, false).await
}
