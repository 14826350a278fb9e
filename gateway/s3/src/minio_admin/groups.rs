//! `mc admin group`.

use bytes::Bytes;
use http::{Method, StatusCode};
use minikv_service::tenancy::identity::groups::GroupLine;
use minikv_service::tenancy::identity::list::ListHint;
use serde::Deserialize;
use serde_json::json;

use super::json_text::JsonEntries;
use super::port::{Admin, MinioAdminError};
use super::{AdminReply, read, users};

pub(crate) const NO_SUCH_GROUP: &str = "XMinioAdminNoSuchGroup";

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct MembershipChange {
    group: String,
    members: Vec<String>,
    is_remove: bool,
}

pub async fn listed(admin: &Admin, hint: ListHint) -> Result<Vec<GroupLine>, MinioAdminError> {
    admin
        .list(&admin.path(&["groups"]).with_hint(hint), "groups")
        .await
}

pub async fn find(admin: &Admin, name: &str) -> Result<GroupLine, MinioAdminError> {
    listed(admin, ListHint::named(name))
        .await?
        .into_iter()
        .find(|group| group.name == name)
        .ok_or_else(|| {
            let words =
                format!("the group {name} does not exist; list groups with mc admin group ls");
            MinioAdminError::new(StatusCode::NOT_FOUND, NO_SUCH_GROUP, words)
        })
}

pub async fn list(admin: &Admin) -> Result<AdminReply, MinioAdminError> {
    let mut names = JsonEntries::default();
    let mut keep = |group: GroupLine| names.push(json!(group.name));
    admin.each("groups", ListHint::All, &mut keep).await?;
    Ok(AdminReply::Json(names.into_array()))
}

pub async fn info(admin: &Admin, name: &str) -> Result<AdminReply, MinioAdminError> {
    let group = find(admin, name).await?;
    let status = if group.enabled { "enabled" } else { "disabled" };
    let policy = admin.policy_names.all_shown(&group.policies).join(",");
    let described =
        json!({ "name": name, "status": status, "members": group.members, "policy": policy });
    Ok(AdminReply::Json(described.to_string()))
}

async fn send(admin: &Admin, method: Method, path: &[&str]) -> Result<AdminReply, MinioAdminError> {
    let done = admin.ask(method, &admin.path(path), Bytes::new()).await;
    done.map_err(|refusal| refusal.missing(NO_SUCH_GROUP))?;
    Ok(AdminReply::Nothing(StatusCode::OK))
}

/// As in MinIO, adding members creates the group, and removing no members deletes it.
pub async fn update(admin: &Admin, text: &[u8]) -> Result<AdminReply, MinioAdminError> {
    let MembershipChange {
        group,
        members,
        is_remove,
    } = read(text)?;
    if is_remove && members.is_empty() {
        return send(admin, Method::DELETE, &["groups", &group]).await;
    }
    let known = users::listed(admin, ListHint::Named(members.iter().cloned().collect())).await?;
    if let Some(unknown) = members
        .iter()
        .find(|name| known.iter().all(|user| user.name != **name))
    {
        return Err(users::not_found(unknown));
    }
    if !is_remove
        && listed(admin, ListHint::named(&group))
            .await?
            .iter()
            .all(|known| known.name != group)
    {
        let new = json!({ "name": group, "tenant": admin.tenant });
        admin.create("groups", &new).await?;
    }
    for member in &members {
        let method = if is_remove {
            Method::DELETE
        } else {
            Method::PUT
        };
        send(admin, method, &["groups", &group, "members", member]).await?;
    }
    Ok(AdminReply::Nothing(StatusCode::OK))
}

pub async fn set_status(
    admin: &Admin,
    name: &str,
    status: &str,
) -> Result<AdminReply, MinioAdminError> {
    send(
        admin,
        Method::POST,
        &["groups", name, users::status_change(status)?],
    )
    .await
}
