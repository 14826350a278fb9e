//! Users, access keys and policies as rows of group 0.
//!
//! ```text
//!   u TENANT NAME     user                 TENANT: 8 bytes; 0 for policies of all tenants
//!   k ACCESS-KEY      access key
//!   p TENANT NAME     policy
//! ```
//! Rows are JSON. Always true: a row with a field that this build does not know is unreadable, and
//! the caller it describes is rejected, because the field could be a restriction.

use bytes::Bytes;
use minikv_base::ids::TenantId;
use minikv_cluster::kv::{EngineError, IdentityView};
use minikv_model::auth::policy::Dialect;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::sealed::Sealed;

/// The tenant ID that owns the policies that apply to all tenants. No real tenant has this ID.
pub const ALL_TENANTS: TenantId = TenantId(0);

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct User {
    /// The canonical ID, generated at creation. A user that is recreated under the same name is a
    /// different user.
    pub id: String,
    pub enabled: bool,
    /// Names of policies: of the tenant, of all tenants, or built in.
    pub policies: Vec<String>,
    pub created_ms: u64,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Key {
    pub tenant: u64,
    pub user: String,
    /// The user's canonical ID. A deleted user's key stays invalid even if a new user gets the same
    /// name.
    pub user_id: String,
    pub secret: Sealed,
    pub enabled: bool,
    pub created_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<u64>,
    /// The text of a policy that restricts the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// The dialect of `policy`. Any dialect other than AWS requires cluster version 7.
    #[serde(default, skip_serializing_if = "Dialect::is_aws")]
    pub policy_dialect: Dialect,
    /// Whether the key's tenant has its own bucket namespace. Builds without that feature cannot
    /// read this row, and reject the key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own_names: bool,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyRow {
    pub text: String,
    pub changed_ms: u64,
    /// Any dialect other than AWS requires cluster version 7.
    #[serde(default, skip_serializing_if = "Dialect::is_aws")]
    pub dialect: Dialect,
}

fn key(kind: u8, tenant: TenantId, name: &str) -> Bytes {
    [&[kind], &tenant.0.to_be_bytes()[..], name.as_bytes()]
        .concat()
        .into()
}

pub fn user_key(tenant: TenantId, name: &str) -> Bytes {
    key(b'u', tenant, name)
}

pub fn policy_key(tenant: TenantId, name: &str) -> Bytes {
    key(b'p', tenant, name)
}

pub fn access_key(access_key: &str) -> Bytes {
    [b"k", access_key.as_bytes()].concat().into()
}

pub fn encode(row: &impl Serialize) -> Bytes {
    serde_json::to_vec(row)
        .expect("strings, numbers and lists of them serialize to JSON")
        .into()
}

/// Errors do not quote the row, because it may contain confidential data.
fn decode<T: DeserializeOwned>(what: &str, row: &[u8]) -> Result<T, EngineError> {
    serde_json::from_slice(row).map_err(|error| EngineError::Damaged {
        file: format!("the record of {what}"),
        what: format!(
            "a newer minikv wrote it, or it is damaged ({} at column {})",
            if error.is_data() {
                "unexpected content"
            } else {
                "invalid JSON"
            },
            error.column()
        ),
    })
}

fn get<T: DeserializeOwned>(
    view: &IdentityView<'_>,
    key: &[u8],
    what: impl Fn() -> String,
) -> Result<Option<T>, EngineError> {
    let row = view.get(key)?;
    row.map(|row| decode(&what(), &row)).transpose()
}

pub fn user(
    view: &IdentityView<'_>,
    tenant: TenantId,
    name: &str,
) -> Result<Option<User>, EngineError> {
    get(view, &user_key(tenant, name), || format!("user {name}"))
}

pub fn key_of(view: &IdentityView<'_>, id: &str) -> Result<Option<Key>, EngineError> {
    get(view, &access_key(id), || format!("access key {id}"))
}

/// Looks only at this tenant's own policies.
pub fn policy(
    view: &IdentityView<'_>,
    tenant: TenantId,
    name: &str,
) -> Result<Option<PolicyRow>, EngineError> {
    get(view, &policy_key(tenant, name), || format!("policy {name}"))
}

/// The rows of a kind, of one tenant or of all: tenant, name and row.
fn all<T: DeserializeOwned>(
    view: &IdentityView<'_>,
    kind: u8,
    of: Option<TenantId>,
    what: &str,
) -> Result<Vec<(TenantId, String, T)>, EngineError> {
    let prefix = match of {
        Some(tenant) => key(kind, tenant, ""),
        None => Bytes::copy_from_slice(&[kind]),
    };
    let row = |(rest, row): (Bytes, Bytes)| {
        let (tenant, name) = match of {
            Some(tenant) => (tenant, &rest[..]),
            None => {
                let (tenant, name) = rest.split_first_chunk().unwrap_or((&[0; 8], &rest[..]));
                (TenantId(u64::from_be_bytes(*tenant)), name)
            }
        };
        let name = String::from_utf8_lossy(name).into_owned();
        let row = decode(&format!("{what} {name}"), &row)?;
        Ok((tenant, name, row))
    };
    view.all(&prefix)?.into_iter().map(row).collect()
}

/// The users of a tenant, or of all.
pub fn users(
    view: &IdentityView<'_>,
    of: Option<TenantId>,
) -> Result<Vec<(TenantId, String, User)>, EngineError> {
    all(view, b'u', of, "user")
}

/// The policies of a tenant, or of all.
pub fn policies(
    view: &IdentityView<'_>,
    of: Option<TenantId>,
) -> Result<Vec<(TenantId, String, PolicyRow)>, EngineError> {
    all(view, b'p', of, "policy")
}

/// All access keys.
pub fn keys(view: &IdentityView<'_>) -> Result<Vec<(String, Key)>, EngineError> {
    let rows = view.all(b"k")?.into_iter();
    let row = |(id, row): (Bytes, Bytes)| {
        let id = String::from_utf8_lossy(&id).into_owned();
        let key = decode(&format!("access key {id}"), &row)?;
        Ok((id, key))
    };
    rows.map(row).collect()
}
