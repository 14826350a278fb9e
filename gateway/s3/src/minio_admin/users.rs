//! `mc admin user`. A MinIO user maps to a user with an access key of the same name.

use bytes::Bytes;
use http::{Method, StatusCode};
use minikv_config::users::is_access_key;
use minikv_model::auth::external_name::provider_of;
use minikv_service::tenancy::identity::list::{ListHint, UserLine};
use serde::Deserialize;
use serde_json::{Value, json};

use super::json_text::JsonEntries;
use super::port::{Admin, MinioAdminError};
use super::{AdminReply, access_keys, policies, read};

pub(crate) const NO_SUCH_USER: &str = "XMinioAdminNoSuchUser";

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct NewUser {
    secret_key: String,
    /// Comma-separated policy names.
    policy: String,
    status: String,
}

pub async fn listed(admin: &Admin, hint: ListHint) -> Result<Vec<UserLine>, MinioAdminError> {
    admin
        .list(&admin.path(&["users"]).with_hint(hint), "users")
        .await
}

pub async fn find(admin: &Admin, name: &str) -> Result<UserLine, MinioAdminError> {
    let mut users = listed(admin, ListHint::named(name)).await?.into_iter();
    users
        .find(|user| user.name == name)
        .ok_or_else(|| not_found(name))
}

pub fn not_found(name: &str) -> MinioAdminError {
    let words = format!("there is no user {name}; list users with mc admin user ls");
    MinioAdminError::new(StatusCode::NOT_FOUND, NO_SUCH_USER, words)
}

/// The last path segment of the request that gives a user or group this status.
pub(crate) fn status_change(status: &str) -> Result<&'static str, MinioAdminError> {
    match status {
        "enabled" => Ok("enable"),
        "disabled" => Ok("disable"),
        _ => Err(MinioAdminError::invalid(format!(
            "the status must be enabled or disabled, not `{status}`"
        ))),
    }
}

fn status_of(user: &UserLine) -> &'static str {
    if user.enabled { "enabled" } else { "disabled" }
}

fn described(admin: &Admin, user: &UserLine) -> Value {
    let policies = admin.policy_names.all_shown(&user.policies);
    let mut described = json!({ "policyName": policies.join(","), "status": status_of(user) });
    // mc looks up each of these groups, and those of an identity provider need not exist.
    let groups: Vec<_> = user
        .groups
        .iter()
        .filter(|group| provider_of(group).is_none())
        .collect();
    if !groups.is_empty() {
        described["memberOf"] = json!(groups);
    }
    described
}

pub async fn list(admin: &Admin) -> Result<AdminReply, MinioAdminError> {
    let mut users = JsonEntries::default();
    let mut keep = |user: UserLine| users.insert(&user.name, described(admin, &user));
    admin.each("users", ListHint::All, &mut keep).await?;
    Ok(AdminReply::Sealed(users.into_object()))
}

pub async fn info(admin: &Admin, name: &str) -> Result<AdminReply, MinioAdminError> {
    let user = find(admin, name).await?;
    Ok(AdminReply::Json(described(admin, &user).to_string()))
}

/// Creates a user or, as in MinIO, gives an existing user a new secret.
pub async fn add(admin: &Admin, name: &str, text: &[u8]) -> Result<AdminReply, MinioAdminError> {
    let new: NewUser = read(text)?;
    if !is_access_key(name) {
        return Err(MinioAdminError::invalid(format!(
            "`{name}` is not a valid name for a user and its access key: use 3 to 128 letters, digits or any of `-_.@+`"
        )));
    }
    let names = new.policy.split(',').filter(|name| !name.is_empty());
    let policies: Vec<&str> = names.collect();
    // Changing one's own password needs only self-service.
    if is_caller(admin, name) && policies.is_empty() && new.status != "disabled" {
        access_keys::set_secret(admin, name, &new.secret_key).await?;
        return Ok(AdminReply::Nothing(StatusCode::OK));
    }
    let known = listed(admin, ListHint::named(name))
        .await?
        .into_iter()
        .find(|user| user.name == name);
    let is_new = known.is_none() && create(admin, name, &policies).await?;
    match access_keys::set_secret(admin, name, &new.secret_key).await {
        Err(refusal) if is_new => return Err(take_back(admin, name, refusal).await),
        set => set?,
    }
    if is_new {
        policies::follow(admin, name, &policies).await?;
    } else if !policies.is_empty() {
        policies::replace(admin, policies::PolicyTarget::User(name), &policies).await?;
    }
    let is_enabled = known.is_none_or(|user| user.enabled);
    match (&*new.status, is_enabled) {
        ("disabled", true) => set_status(admin, name, "disabled").await,
        ("enabled", false) => set_status(admin, name, "enabled").await,
        _ => Ok(AdminReply::Nothing(StatusCode::OK)),
    }
}

pub(super) fn is_caller(admin: &Admin, name: &str) -> bool {
    let member = admin.key.principal().member.as_ref();
    member.is_some_and(|member| *member.user == *name)
}

/// Returns false if the user exists.
async fn create(admin: &Admin, name: &str, policies: &[&str]) -> Result<bool, MinioAdminError> {
    let policies = policies::to_attach(admin, policies, &[])?;
    let user = json!({ "name": name, "tenant": admin.tenant, "policies": policies });
    admin.create("users", &user).await
}

/// Deletes a user whose access key could not be created, unless a parallel call has given it one.
/// Returns the original error.
async fn take_back(admin: &Admin, name: &str, refusal: MinioAdminError) -> MinioAdminError {
    let removed = match find(admin, name).await {
        Ok(user) if user.access_keys == 0 => remove(admin, name).await.map(drop),
        found => found.map(drop),
    };
    match removed {
        Ok(()) => refusal,
        Err(error) => MinioAdminError {
            message: format!(
                "{}. The user {name} now exists without an access key, because deleting it failed: {}",
                refusal.message, error.message
            ),
            ..refusal
        },
    }
}

pub async fn remove(admin: &Admin, name: &str) -> Result<AdminReply, MinioAdminError> {
    let path = admin.path(&["users", name]);
    let done = admin.ask(Method::DELETE, &path, Bytes::new()).await;
    done.map_err(|refusal| refusal.missing(NO_SUCH_USER))?;
    Ok(AdminReply::Nothing(StatusCode::OK))
}

pub async fn set_status(
    admin: &Admin,
    name: &str,
    status: &str,
) -> Result<AdminReply, MinioAdminError> {
    let path = admin.path(&["users", name, status_change(status)?]);
    let done = admin.ask(Method::POST, &path, Bytes::new()).await;
    done.map_err(|refusal| refusal.missing(NO_SUCH_USER))?;
    Ok(AdminReply::Nothing(StatusCode::OK))
}
