//! Users, groups, access keys, policies and identity providers as rows of group 0.
//!
//! ```text
//!   u TENANT NAME     user                 TENANT: 8 bytes; 0 for policies of all tenants
//!   x TENANT NAME     user of an identity provider
//!   g TENANT NAME     group
//!   k ACCESS-KEY      access key
//!   s ACCESS-KEY      sign-in session
//!   p TENANT NAME     policy
//!   i NAME            identity provider
//!   t TENANT          suspension (`suspensions`)
//!   m POLICY ROW-KEY  marker of an attachment that follows redefinitions (`minio_attachments`)
//!   o                 the nodes that have a cluster-wide setting (the server's `shared_settings`)
//! ```
//! Rows are JSON. Always true: a row with a field that this build does not know is unreadable, and
//! the caller it describes is rejected, because the field could be a restriction.

use std::collections::BTreeMap;

use bytes::Bytes;
use minikv_base::env::random;
use minikv_base::ids::TenantId;
use minikv_cluster::kv::{
    DirectoryIndex, DirectoryPage, EXTERNAL_USER_ROWS, EngineError, IdentityView, IndexTerm,
    ListWindow, SESSION_ROWS,
};
use minikv_config::provider::ProviderSettings;
use minikv_model::auth::external_name;
use minikv_model::auth::policy::Dialect;
use minikv_model::auth::principal::{DEFAULT_TENANT, owner_id};
use minikv_model::object::etag::hex;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::indexes::{EXTERNAL_USERS, GROUPS, USERS};
use super::minio_attachments::follow;
use super::sealed::Sealed;

/// The tenant ID that owns the policies that apply to all tenants. No real tenant has this ID.
pub const ALL_TENANTS: TenantId = TenantId(0);
/// The user name of root's additional access keys. No other user can have it.
pub const ROOT_USER: &str = "(root)";
/// The start of a sign-in session's access key. No other access key contains a tilde.
pub(crate) const SESSION_PREFIX: &str = "sso~";
/// Access keys, sign-in sessions and identity providers.
pub(crate) const KINDS_WITH_SECRETS: [u8; 3] = [b'k', SESSION_ROWS, b'i'];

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
    /// This field and the following ones require cluster version 10.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub self_service_keys: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external: Option<External>,
}

impl User {
    /// An enabled user with a new ID and no permissions.
    pub(super) fn new(created_ms: u64) -> User {
        let mut id = [0; 32];
        random::fill(&mut id);
        // Set the top bit, because IDs with many leading zeros belong to tenants.
        id[0] |= 0x80;
        User {
            id: hex(&id),
            enabled: true,
            policies: Vec::new(),
            created_ms,
            groups: Vec::new(),
            self_service_keys: false,
            external: None,
        }
    }

    /// A new user that does not come from a sign-in.
    pub fn created_by_admin(name: &str, created_ms: u64) -> User {
        User {
            self_service_keys: true,
            external: external_name::provider_of(name).map(|_| External::default()),
            ..User::new(created_ms)
        }
    }

    /// Whether an external user differs from one that a sign-in would create.
    pub fn has_settings(&self) -> bool {
        !(self.enabled
            && self.self_service_keys
            && self.policies.is_empty()
            && self.groups.is_empty())
    }

    /// The owner of root's additional keys. It is not stored.
    pub fn root() -> User {
        User {
            id: owner_id(DEFAULT_TENANT),
            policies: vec!["admin".to_owned()],
            ..User::new(0)
        }
    }
}

/// What an identity provider last reported about a user.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct External {
    /// The issuer, or the unique ID of the directory entry. Empty until the provider has reported one.
    pub origin: String,
    pub display_name: Option<String>,
    pub claims: Claims,
    /// Whether the user was removed from the LDAP directory, or disabled there.
    pub removed: bool,
}

/// The statements of an identity provider that affect permissions.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Claims {
    /// Names that match no policy have no effect.
    pub policies: Vec<String>,
    /// The provider's names for the user's groups.
    pub groups: Vec<String>,
    /// Values of condition keys such as `jwt:sub`, by the key in lowercase.
    pub attributes: BTreeMap<String, Vec<String>>,
    /// If set, the claims are valid only while the provider's settings have this fingerprint.
    pub fingerprint: String,
}

/// The policy names in the items of a claim, each of which can be a comma-separated list.
pub(crate) fn split_policy_claim(items: &[String]) -> Vec<String> {
    let names = items.iter().flat_map(|item| item.split(','));
    names.map(|name| name.trim().to_owned()).collect()
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    pub enabled: bool,
    pub policies: Vec<String>,
    pub created_ms: u64,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Provider {
    pub tenant: u64,
    pub enabled: bool,
    pub settings: ProviderSettings,
    pub secret: Option<Sealed>,
    /// Whether a server's `MINIO_IDENTITY_*` variables defined it.
    pub from_environment: bool,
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
    /// This field and the following ones require cluster version 10.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Used instead of the user's claims.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claims: Option<Claims>,
    /// Whether the key was disabled through self-service, which may then enable it again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disabled_by_owner: bool,
}

impl Key {
    /// An enabled key without restrictions.
    pub fn new(tenant: TenantId, user: &str, owner: &User, secret: Sealed, created_ms: u64) -> Key {
        Key {
            tenant: tenant.0,
            user: user.to_owned(),
            user_id: owner.id.clone(),
            secret,
            enabled: true,
            created_ms,
            expires_ms: None,
            policy: None,
            policy_dialect: Dialect::Aws,
            own_names: false,
            name: String::new(),
            description: String::new(),
            claims: None,
            disabled_by_owner: false,
        }
    }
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

pub(super) fn key(kind: u8, tenant: TenantId, name: &str) -> Bytes {
    [&[kind], &tenant.0.to_be_bytes()[..], name.as_bytes()]
        .concat()
        .into()
}

pub fn user_key(tenant: TenantId, name: &str) -> Bytes {
    key(
        external_name::provider_of(name).map_or(b'u', |_| EXTERNAL_USER_ROWS),
        tenant,
        name,
    )
}

pub fn group_key(tenant: TenantId, name: &str) -> Bytes {
    key(b'g', tenant, name)
}

pub fn provider_key(name: &str) -> Bytes {
    [b"i", name.as_bytes()].concat().into()
}

pub(crate) fn is_session(access_key: &str) -> bool {
    access_key.starts_with(SESSION_PREFIX)
}

pub fn policy_key(tenant: TenantId, name: &str) -> Bytes {
    key(b'p', tenant, name)
}

pub fn access_key(access_key: &str) -> Bytes {
    let kind = if is_session(access_key) {
        SESSION_ROWS
    } else {
        b'k'
    };
    [&[kind], access_key.as_bytes()].concat().into()
}

pub fn encode(row: &impl Serialize) -> Bytes {
    serde_json::to_vec(row)
        .expect("strings, numbers and lists of them serialize to JSON")
        .into()
}

/// Errors do not quote the row, because it may contain confidential data.
pub fn decode<T: DeserializeOwned>(what: &str, row: &[u8]) -> Result<T, EngineError> {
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
    let key = user_key(tenant, name);
    let mut row: Option<User> = get(view, &key, || format!("user {name}"))?;
    if let Some(row) = &mut row {
        follow(view, tenant, &key, row.created_ms, &mut row.policies)?;
    }
    Ok(row)
}

pub fn key_of(view: &IdentityView<'_>, id: &str) -> Result<Option<Key>, EngineError> {
    get(view, &access_key(id), || format!("access key {id}"))
}

/// The user that a key belongs to. `None` if it was deleted.
pub fn owner_of(view: &IdentityView<'_>, key: &Key) -> Result<Option<User>, EngineError> {
    let owner = if key.user == ROOT_USER {
        Some(User::root())
    } else {
        user(view, TenantId(key.tenant), &key.user)?
    };
    Ok(owner.filter(|owner| owner.id == key.user_id))
}

pub fn group(
    view: &IdentityView<'_>,
    tenant: TenantId,
    name: &str,
) -> Result<Option<Group>, EngineError> {
    let key = group_key(tenant, name);
    let mut row: Option<Group> = get(view, &key, || format!("group {name}"))?;
    if let Some(row) = &mut row {
        follow(view, tenant, &key, row.created_ms, &mut row.policies)?;
    }
    Ok(row)
}

pub fn provider(view: &IdentityView<'_>, name: &str) -> Result<Option<Provider>, EngineError> {
    get(view, &provider_key(name), || {
        format!("identity provider {name}")
    })
}

/// Looks only at this tenant's own policies.
pub fn policy(
    view: &IdentityView<'_>,
    tenant: TenantId,
    name: &str,
) -> Result<Option<PolicyRow>, EngineError> {
    get(view, &policy_key(tenant, name), || format!("policy {name}"))
}

/// Tenant, name and row.
pub(super) type TenantRows<T> = Result<Vec<(TenantId, String, T)>, EngineError>;

/// The start of the keys of a kind, of one tenant or of all.
fn prefix(kind: u8, of: Option<TenantId>) -> Bytes {
    of.map_or_else(
        || Bytes::copy_from_slice(&[kind]),
        |tenant| key(kind, tenant, ""),
    )
}

/// The rows of an index's kind. With terms, rows that have none of them may be omitted.
fn candidates<T: DeserializeOwned>(
    view: &IdentityView<'_>,
    index: DirectoryIndex,
    of: Option<TenantId>,
    terms: Option<&[IndexTerm]>,
    what: &str,
) -> TenantRows<T> {
    let prefix = prefix(index.id(), of);
    let found = match terms {
        Some(terms) => view.candidates(index, &prefix, terms)?,
        None => view.all(&prefix)?,
    };
    decode_all(found, of, what)
}

/// Decodes the rows that were found under `prefix`.
pub fn decode_all<T: DeserializeOwned>(
    found: Vec<(Bytes, Bytes)>,
    of: Option<TenantId>,
    what: &str,
) -> TenantRows<T> {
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
    found.into_iter().map(row).collect()
}

pub(super) fn count_users(view: &IdentityView<'_>, of: TenantId) -> Result<usize, EngineError> {
    let mut count = 0;
    for kind in [b'u', EXTERNAL_USER_ROWS] {
        view.each_key(&prefix(kind, Some(of)), &mut |_| count += 1)?;
    }
    Ok(count)
}

/// The users of a tenant, or of all.
pub fn users(
    view: &IdentityView<'_>,
    of: Option<TenantId>,
) -> Result<Vec<(TenantId, String, User)>, EngineError> {
    user_candidates(view, of, None)
}

pub(super) fn user_candidates(
    view: &IdentityView<'_>,
    of: Option<TenantId>,
    terms: Option<&[IndexTerm]>,
) -> TenantRows<User> {
    let mut users = candidates::<User>(view, USERS, of, terms, "user")?;
    users.extend(candidates(view, EXTERNAL_USERS, of, terms, "user")?);
    users.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
    for (tenant, name, row) in &mut users {
        follow(
            view,
            *tenant,
            &user_key(*tenant, name),
            row.created_ms,
            &mut row.policies,
        )?;
    }
    Ok(users)
}

/// The groups of a tenant, or of all.
pub fn groups(
    view: &IdentityView<'_>,
    of: Option<TenantId>,
) -> Result<Vec<(TenantId, String, Group)>, EngineError> {
    group_candidates(view, of, None)
}

pub(super) fn group_candidates(
    view: &IdentityView<'_>,
    of: Option<TenantId>,
    terms: Option<&[IndexTerm]>,
) -> TenantRows<Group> {
    let mut groups = candidates::<Group>(view, GROUPS, of, terms, "group")?;
    for (tenant, name, row) in &mut groups {
        follow(
            view,
            *tenant,
            &group_key(*tenant, name),
            row.created_ms,
            &mut row.policies,
        )?;
    }
    Ok(groups)
}

/// The policies of a tenant, or of all.
pub fn policies(
    view: &IdentityView<'_>,
    of: Option<TenantId>,
) -> Result<Vec<(TenantId, String, PolicyRow)>, EngineError> {
    decode_all(view.all(&prefix(b'p', of))?, of, "policy")
}

/// Decodes rows whose keys have no tenant.
pub(super) fn decode_named<T: DeserializeOwned>(
    found: Vec<(Bytes, Bytes)>,
    what: &str,
) -> Result<Vec<(String, T)>, EngineError> {
    let row = |(name, row): (Bytes, Bytes)| {
        let name = String::from_utf8_lossy(&name).into_owned();
        let row = decode(&format!("{what} {name}"), &row)?;
        Ok((name, row))
    };
    found.into_iter().map(row).collect()
}

/// The kinds of users, groups, policies, access keys and providers.
const DECLARED_KINDS: [u8; 6] = [b'u', EXTERNAL_USER_ROWS, b'g', b'p', b'k', b'i'];

/// The rows of all users, groups, policies, access keys and providers, by key.
pub fn all_encoded(view: &IdentityView<'_>) -> Result<BTreeMap<Bytes, Bytes>, EngineError> {
    let mut rows = BTreeMap::new();
    for kind in DECLARED_KINDS {
        for (rest, row) in view.all(&[kind])? {
            rows.insert([&[kind], &rest[..]].concat().into(), row);
        }
    }
    Ok(rows)
}

/// A page of `keys`.
pub fn key_page(
    view: &IdentityView<'_>,
    window: &ListWindow,
) -> Result<DirectoryPage<(String, Key)>, EngineError> {
    view.kind_page(b'k', window)?
        .and_then(|found| decode_named(found, "access key"))
}

/// The start of the IDs of a user's sessions.
pub(super) fn session_prefix(user: &User) -> String {
    format!("{SESSION_PREFIX}{:.16}", user.id)
}

pub(super) fn sessions_of(view: &IdentityView<'_>, user: &User) -> Result<Vec<Key>, EngineError> {
    let rows = view.all(&access_key(&session_prefix(user)))?;
    rows.iter()
        .map(|(_, row)| decode("a session", row))
        .collect()
}

pub fn providers(view: &IdentityView<'_>) -> Result<Vec<(String, Provider)>, EngineError> {
    decode_named(view.all(b"i")?, "identity provider")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A row of an earlier version must also be written unchanged, so that older nodes can read it.
    #[test]
    fn golden_rows_are_read_and_written_unchanged() {
        fn again<T: Serialize + DeserializeOwned>(row: &str) -> Bytes {
            encode(&decode::<T>(row, row.as_bytes()).unwrap())
        }
        for line in include_str!("golden/rows.txt").lines() {
            let (kind, row) = line.split_once(' ').unwrap();
            let written = match kind {
                "u" | "x" => again::<User>(row),
                "k" | "s" => again::<Key>(row),
                "g" => again::<Group>(row),
                _ => again::<Provider>(row),
            };
            assert_eq!(written, row);
        }
    }
}
