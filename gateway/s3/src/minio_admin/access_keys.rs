//! `mc admin accesskey` and `mc admin user svcacct`, which are the same calls.
//!
//! Always true: these calls neither show nor change a user's login, the key with the user's name.

use std::collections::BTreeMap;

use bytes::Bytes;
use http::{Method, StatusCode};
use minikv_model::auth::policy::Dialect;
use minikv_model::object::dates;
use minikv_service::tenancy::identity::list::{KeyLine, ListHint, UserLine};
use minikv_service::tenancy::identity::rows::ROOT_USER;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::json_text::{JsonEntries, object};
use super::ldap::{UserSource, create_if_missing};
use super::policies::PolicyTarget;
use super::port::{Admin, MinioAdminError, Path};
use super::{AdminQuery, AdminReply, read, users};

pub(crate) const NO_SUCH_KEY: &str = "XMinioAdminNoSuchAccessKey";

/// The expiration listed for a key that never expires. Some versions of mc crash without one.
const NEVER: &str = "1970-01-01T00:00:00Z";

/// The size of a user in a list of keys, without its name and its keys.
const USER_BYTES: usize = 64;

/// MinIO's access key fields, for both creation and updates.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct AccessKeyFields {
    target_user: String,
    access_key: String,
    #[serde(alias = "newSecretKey")]
    secret_key: String,
    #[serde(alias = "newPolicy")]
    policy: Option<Value>,
    #[serde(alias = "newExpiration")]
    expiration: Option<String>,
    #[serde(alias = "newStatus")]
    status: String,
    #[serde(alias = "newName")]
    name: String,
    #[serde(alias = "newDescription", alias = "comment")]
    description: String,
}

impl AccessKeyFields {
    fn status_change(&self) -> Result<Option<&'static str>, MinioAdminError> {
        match &*self.status {
            "" => Ok(None),
            "on" | "enabled" => Ok(Some("enable")),
            "off" | "disabled" => Ok(Some("disable")),
            other => Err(MinioAdminError::invalid(format!(
                "the status of an access key must be on or off, not `{other}`"
            ))),
        }
    }

    /// The fields that `/admin/v1/` accepts.
    fn fields(&self, now: u64) -> Result<Map<String, Value>, MinioAdminError> {
        let mut fields = Map::new();
        for (field, text) in [
            ("secret_key", &self.secret_key),
            ("name", &self.name),
            ("description", &self.description),
        ] {
            if !text.is_empty() {
                fields.insert(field.to_owned(), json!(text));
            }
        }
        if let Some(policy) = self.policy.as_ref().filter(|policy| !is_no_policy(policy)) {
            fields.insert("policy".to_owned(), json!(policy.to_string()));
        }
        if let Some(expires) = self.expiration.as_ref().filter(|at| !is_never(at)) {
            let at = dates::parse_rfc3339(expires)
                .filter(|ms| ms / 1_000 > now)
                .ok_or_else(|| {
                    MinioAdminError::invalid(format!(
                        "the expiration time {expires} is not a valid time in the future"
                    ))
                })?;
            fields.insert("expires_at_ms".to_owned(), json!(at));
        }
        Ok(fields)
    }
}

/// Whether this is Go's zero value, which clients send for a key without a policy. Other documents
/// without statements are rejected, because they could be meant to allow nothing.
fn is_no_policy(policy: &Value) -> bool {
    *policy == json!({ "Version": "", "Statement": null })
}

fn is_never(expiration: &str) -> bool {
    dates::parse_rfc3339(expiration) == Some(0)
}

async fn service_accounts(admin: &Admin, hint: ListHint) -> Result<Vec<KeyLine>, MinioAdminError> {
    let mut keys = listed(admin, hint).await?;
    keys.retain(|key| key.access_key != key.user);
    Ok(keys)
}

async fn listed(admin: &Admin, hint: ListHint) -> Result<Vec<KeyLine>, MinioAdminError> {
    admin
        .list(&admin.path(&["access-keys"]).with_hint(hint), "access_keys")
        .await
}

async fn find(admin: &Admin, access_key: &str) -> Result<KeyLine, MinioAdminError> {
    let mut keys = service_accounts(admin, ListHint::named(access_key))
        .await?
        .into_iter();
    keys.find(|key| key.access_key == access_key)
        .ok_or_else(|| {
            let words = format!(
                "there is no access key {access_key}; list access keys with mc admin accesskey ls"
            );
            MinioAdminError::new(StatusCode::NOT_FOUND, NO_SUCH_KEY, words)
        })
}

async fn has_login(admin: &Admin, user: &str) -> Result<bool, MinioAdminError> {
    let keys = listed(admin, ListHint::named(user)).await?;
    Ok(keys
        .iter()
        .any(|key| key.access_key == user && key.user == user))
}

/// Sets the secret of a user's login, creating the key if needed.
pub async fn set_secret(admin: &Admin, user: &str, secret: &str) -> Result<(), MinioAdminError> {
    if !has_login(admin, user).await? {
        let key = json!({ "user": user, "tenant": admin.tenant, "access_key": user, "secret_key": secret });
        let Err(error) = admin
            .change(Method::POST, &Path::of(&["access-keys"]), &key)
            .await
        else {
            return Ok(());
        };
        // A parallel call may have created it. Another user's key with this name is left alone.
        if error.code != "Exists" || !has_login(admin, user).await? {
            return Err(error);
        }
    }
    let path = Path::of(&["access-keys", user, "edit"]);
    let secret = json!({ "secret_key": secret });
    admin.change(Method::POST, &path, &secret).await.map(drop)
}

/// `dialect` is the dialect of the key's policy.
pub async fn add(
    admin: &Admin,
    text: &[u8],
    dialect: Dialect,
    source: UserSource,
) -> Result<AdminReply, MinioAdminError> {
    let new: AccessKeyFields = read(text)?;
    let mut fields = new.fields(admin.now)?;
    let status = new.status_change()?;
    if fields.contains_key("policy") {
        fields.insert("policy_dialect".to_owned(), json!(dialect));
    }
    if !new.access_key.is_empty() {
        fields.insert("access_key".to_owned(), json!(new.access_key));
    }
    let user = owner(admin, &source.resolve(admin, &new.target_user).await?);
    if new.access_key == user {
        return Err(MinioAdminError::invalid(
            "a service account cannot have the name of its user; set the user's secret with mc admin user add",
        ));
    }
    let is_for_directory_user = UserSource::Ldap.includes(admin, &user) && user != owner(admin, "");
    if is_for_directory_user {
        create_if_missing(admin, PolicyTarget::User(&user)).await?;
    }
    fields.insert("user".to_owned(), json!(user));
    fields.insert("tenant".to_owned(), json!(admin.tenant));
    let path = Path::of(&["access-keys"]);
    let made = admin
        .change(Method::POST, &path, &Value::Object(fields))
        .await;
    let made = made.map_err(|refusal| refusal.missing(users::NO_SUCH_USER))?;
    let access_key = made["access_key"].as_str().unwrap_or_default();
    if is_for_directory_user {
        admin.federation.sync_soon();
    }
    if status == Some("disable") {
        admin
            .ask(
                Method::POST,
                &Path::of(&["access-keys", access_key, "disable"]),
                Bytes::new(),
            )
            .await?;
    }
    let mut credentials = json!({ "accessKey": access_key, "secretKey": made["secret_key"] });
    // The new key can expire earlier than requested, because it cannot outlive the key that created
    // it.
    if let Some(expires) = find(admin, access_key).await?.expires {
        credentials["expiration"] = json!(expires);
    }
    Ok(AdminReply::Sealed(
        json!({ "credentials": credentials }).to_string(),
    ))
}

/// Updates a key. `dialect` is used only if the key has no policy yet. A replacement policy keeps
/// the existing dialect.
pub async fn edit(
    admin: &Admin,
    access_key: &str,
    text: &[u8],
    dialect: Dialect,
) -> Result<AdminReply, MinioAdminError> {
    let change: AccessKeyFields = read(text)?;
    let mut fields = change.fields(admin.now)?;
    let key = find(admin, access_key).await?;
    if fields.contains_key("policy") && key.policy.is_none() {
        fields.insert("policy_dialect".to_owned(), json!(dialect));
    }
    if change.expiration.as_deref().is_some_and(is_never) {
        fields.insert("remove_expiry".to_owned(), json!(true));
    }
    if change.policy.as_ref().is_some_and(is_no_policy) {
        fields.insert("remove_policy".to_owned(), json!(true));
    }
    let status = change.status_change()?;
    let missing = |refusal: MinioAdminError| refusal.missing(NO_SUCH_KEY);
    if !fields.is_empty() {
        let path = Path::of(&["access-keys", access_key, "edit"]);
        let done = admin
            .change(Method::POST, &path, &Value::Object(fields))
            .await;
        done.map_err(missing)?;
    }
    if let Some(status) = status {
        let path = Path::of(&["access-keys", access_key, status]);
        let done = admin.ask(Method::POST, &path, Bytes::new()).await;
        done.map_err(missing)?;
    }
    Ok(AdminReply::Nothing(StatusCode::NO_CONTENT))
}

pub async fn remove(admin: &Admin, access_key: &str) -> Result<AdminReply, MinioAdminError> {
    find(admin, access_key).await?;
    let path = Path::of(&["access-keys", access_key]);
    let done = admin.ask(Method::DELETE, &path, Bytes::new()).await;
    done.map_err(|refusal| refusal.missing(NO_SUCH_KEY))?;
    Ok(AdminReply::Nothing(StatusCode::NO_CONTENT))
}

fn described(admin: &Admin, key: &KeyLine) -> Value {
    json!({
        "accessKey": key.access_key,
        "parentUser": admin.shown_name(&key.user),
        "name": key.name,
        "description": key.description,
        "accountStatus": if key.enabled { "on" } else { "off" },
        "impliedPolicy": key.policy.is_none(),
        "expiration": key.expires.as_deref().unwrap_or(NEVER),
    })
}

pub async fn info(admin: &Admin, access_key: &str) -> Result<AdminReply, MinioAdminError> {
    let key = find(admin, access_key).await?;
    let mut described = described(admin, &key);
    described["expiration"] = json!(key.expires);
    described["policy"] = json!(key.policy.unwrap_or_default());
    // Clients released since 2025 also expect these.
    described["userType"] = json!("Service Account");
    described["userProvider"] = json!("builtin");
    Ok(AdminReply::Sealed(described.to_string()))
}

/// The user that a call refers to. It defaults to the caller, and root's name is its access key.
fn owner(admin: &Admin, named: &str) -> String {
    let caller = admin.key.principal();
    match &caller.member {
        Some(member) if named.is_empty() => member.user.to_string(),
        _ if named.is_empty() || admin.root_name.as_deref() == Some(named) => ROOT_USER.to_owned(),
        _ => admin.stored_name(named),
    }
}

/// The keys of one user, by default the caller.
pub async fn of_user(admin: &Admin, user: &str) -> Result<JsonEntries, MinioAdminError> {
    let user = owner(admin, user);
    let mut by_user = BTreeMap::from([(user.clone(), JsonEntries::default())]);
    add_service_accounts(admin, ListHint::OwnedBy([user].into()), &mut by_user).await?;
    Ok(by_user.into_values().next().unwrap_or_default())
}

async fn add_service_accounts(
    admin: &Admin,
    hint: ListHint,
    by_user: &mut BTreeMap<String, JsonEntries>,
) -> Result<(), MinioAdminError> {
    let mut keep = |key: KeyLine| match by_user.get_mut(&key.user) {
        Some(keys) if key.access_key != key.user => keys.push(described(admin, &key)),
        _ => 0,
    };
    admin.each("access-keys", hint, &mut keep).await
}

/// Temporary keys are not in the directory.
pub(crate) fn by_type(keys: JsonEntries) -> String {
    object([
        ("serviceAccounts", keys.into_array()),
        ("stsKeys", "[]".to_owned()),
    ])
}

/// Lists the keys of the specified users, of all users, or of the caller.
pub(crate) async fn list_by_user(
    admin: &Admin,
    asked: &AdminQuery,
    source: UserSource,
) -> Result<AdminReply, MinioAdminError> {
    let (own, wants_all) = (owner(admin, ""), asked.get("all") == "true");
    let wanted: Vec<String> = asked
        .all(if source == UserSource::Ldap {
            "userDNs"
        } else {
            "users"
        })
        .into_iter()
        .map(|name| owner(admin, name))
        .collect();
    let mut by_user: BTreeMap<String, JsonEntries> = BTreeMap::new();
    // A user who may manage only its own keys cannot list users.
    if wants_all || wanted.iter().any(|name| *name != own) {
        let hint = if wants_all {
            ListHint::All
        } else {
            ListHint::Named(wanted.iter().cloned().collect())
        };
        let mut keep = |user: UserLine| {
            let bytes = user.name.len() + USER_BYTES;
            by_user.entry(user.name).or_default();
            bytes
        };
        admin
            .each("users", hint, &mut keep)
            .await
            .map_err(MinioAdminError::with_minio_denial)?;
        by_user.retain(|name, _| wants_all || wanted.contains(name));
    }
    if wants_all || wanted.is_empty() || wanted.contains(&own) {
        by_user.entry(own).or_default();
    }
    if !wants_all && let Some(unknown) = wanted.iter().find(|name| !by_user.contains_key(*name)) {
        return Err(users::not_found(unknown));
    }
    by_user.retain(|name, _| source.includes(admin, name));
    if !["users-only", "sts-only"].contains(&asked.get("listType")) {
        let hint = if wants_all {
            ListHint::All
        } else {
            ListHint::OwnedBy(by_user.keys().cloned().collect())
        };
        add_service_accounts(admin, hint, &mut by_user).await?;
    }
    let mut all = JsonEntries::default();
    for (user, keys) in by_user {
        all.insert(&admin.shown_name(&user), by_type(keys));
    }
    Ok(AdminReply::Sealed(all.into_object()))
}
