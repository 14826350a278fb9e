//! Finds identity rows by their content: a user's keys, a group's members, a policy's holders.
//!
//! Always true:
//! * a result is what a scan of the same view would return;
//! * authenticating a request uses no index;
//! * the terms of an index do not change, because nodes of other versions read it.

use std::collections::BTreeSet;

use bytes::Bytes;
use minikv_base::ids::TenantId;
use minikv_cluster::kv::{
    DirectoryIndex, EXTERNAL_USER_ROWS, EngineError, IdentityView, IndexTerm, SESSION_ROWS,
};
use minikv_model::auth::external_name::provider_of;
use minikv_model::auth::policy::builtin;

use super::minio_attachments::holder_of;
use super::minio_names;
use super::permissions::StoredUser;
use super::rows::{self, Group, Key, TenantRows, User};

pub(super) const KEYS: DirectoryIndex = DirectoryIndex::Identities(b'k', key_terms);
pub(super) const SESSIONS: DirectoryIndex = DirectoryIndex::Identities(SESSION_ROWS, key_terms);
pub(super) const USERS: DirectoryIndex = DirectoryIndex::Identities(b'u', user_terms);
pub(super) const EXTERNAL_USERS: DirectoryIndex =
    DirectoryIndex::Identities(EXTERNAL_USER_ROWS, user_terms);
pub(super) const GROUPS: DirectoryIndex = DirectoryIndex::Identities(b'g', group_terms);
const MARKERS: DirectoryIndex = DirectoryIndex::Identities(b'm', marker_terms);
pub(super) const ALL: [DirectoryIndex; 6] =
    [KEYS, SESSIONS, USERS, EXTERNAL_USERS, GROUPS, MARKERS];

/// Selects access keys or sessions, including those that a deleted user has left behind.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum KeyOwner<'a> {
    Tenant(TenantId),
    User(TenantId, &'a str),
    Provider(&'a str),
}

impl KeyOwner<'_> {
    pub fn all_of(key: &Key) -> impl Iterator<Item = KeyOwner<'_>> {
        let tenant = TenantId(key.tenant);
        let owners = [KeyOwner::Tenant(tenant), KeyOwner::User(tenant, &key.user)];
        owners
            .into_iter()
            .chain(provider_of(&key.user).map(KeyOwner::Provider))
    }

    pub fn term(self) -> IndexTerm {
        match self {
            KeyOwner::Tenant(tenant) => IndexTerm::new("tenant", tenant.0.to_be_bytes()),
            KeyOwner::User(tenant, name) => KeyOwner::Tenant(tenant).term().and(name),
            KeyOwner::Provider(name) => IndexTerm::new("provider", name),
        }
    }
}

pub(super) fn owners(users: &[(TenantId, String, User)]) -> Vec<KeyOwner<'_>> {
    users
        .iter()
        .map(|(tenant, name, _)| KeyOwner::User(*tenant, name))
        .collect()
}

fn key_terms(_: &[u8], row: &[u8]) -> Option<Vec<IndexTerm>> {
    let key: Key = serde_json::from_slice(row).ok()?;
    Some(KeyOwner::all_of(&key).map(KeyOwner::term).collect())
}

/// Built-in policies are left out, because they cannot be deleted and most users have one.
fn policy_terms(policies: &[String]) -> Vec<IndexTerm> {
    let stored = policies.iter().filter(|name| builtin::find(name).is_none());
    stored.map(|name| IndexTerm::new("policy", name)).collect()
}

fn user_terms(key: &[u8], row: &[u8]) -> Option<Vec<IndexTerm>> {
    let (tenant, name) = key.split_first_chunk()?;
    let user = StoredUser {
        tenant: TenantId(u64::from_be_bytes(*tenant)),
        name: str::from_utf8(name).ok()?,
        row: &serde_json::from_slice(row).ok()?,
    };
    let mut terms = policy_terms(&user.row.policies);
    terms.push(IndexTerm::new("name", name));
    terms.extend(
        user.groups(None)
            .iter()
            .map(|group| IndexTerm::new("group", group)),
    );
    terms.extend(
        user.row
            .external
            .iter()
            .map(|known| IndexTerm::new("origin", &known.origin)),
    );
    Some(terms)
}

fn group_terms(_: &[u8], row: &[u8]) -> Option<Vec<IndexTerm>> {
    Some(policy_terms(
        &serde_json::from_slice::<Group>(row).ok()?.policies,
    ))
}

fn marker_terms(marker: &[u8], _: &[u8]) -> Option<Vec<IndexTerm>> {
    Some(vec![IndexTerm::new("holder", holder_of(marker)?)])
}

/// The rows of `KEYS` or `SESSIONS` that belong to one of the owners, sorted by access key.
pub(super) fn keys_of(
    view: &IdentityView<'_>,
    index: DirectoryIndex,
    owners: &[KeyOwner<'_>],
) -> Result<Vec<(String, Key)>, EngineError> {
    let terms: Vec<IndexTerm> = owners.iter().map(|owner| owner.term()).collect();
    let found = view.candidates(index, &[index.id()], &terms)?;
    let mut keys = rows::decode_named(found, "access key")?;
    let owners: BTreeSet<KeyOwner<'_>> = owners.iter().copied().collect();
    keys.retain(|(_, key)| KeyOwner::all_of(key).any(|owner| owners.contains(&owner)));
    Ok(keys)
}

/// The users with this name, in one tenant or in all.
pub(super) fn users_named(
    view: &IdentityView<'_>,
    of: Option<TenantId>,
    name: &str,
) -> TenantRows<User> {
    if let Some(tenant) = of {
        let user = rows::user(view, tenant, name)?;
        return Ok(Vec::from_iter(
            user.map(|user| (tenant, name.to_owned(), user)),
        ));
    }
    let mut users = rows::user_candidates(view, None, Some(&[IndexTerm::new("name", name)]))?;
    users.retain(|(_, other, _)| other == name);
    Ok(users)
}

/// The users that are in a group with one of these names.
pub(super) fn members(
    view: &IdentityView<'_>,
    of: Option<TenantId>,
    groups: &BTreeSet<&str>,
) -> TenantRows<User> {
    let terms: Vec<IndexTerm> = groups
        .iter()
        .map(|name| IndexTerm::new("group", name))
        .collect();
    let mut users = rows::user_candidates(view, of, Some(&terms))?;
    users.retain(|(tenant, name, row)| {
        let user = StoredUser {
            tenant: *tenant,
            name,
            row,
        };
        user.groups(None)
            .iter()
            .any(|group| groups.contains(group.as_str()))
    });
    Ok(users)
}

/// The users that come from this issuer or directory entry.
pub(super) fn users_from(
    view: &IdentityView<'_>,
    tenant: TenantId,
    origin: &str,
) -> TenantRows<User> {
    let mut users = rows::user_candidates(
        view,
        Some(tenant),
        Some(&[IndexTerm::new("origin", origin)]),
    )?;
    users.retain(|(.., user)| {
        user.external
            .as_ref()
            .is_some_and(|known| known.origin == origin)
    });
    Ok(users)
}

/// The first user, or else group, that has this stored policy: its kind, tenant and name.
pub(super) fn policy_holder(
    view: &IdentityView<'_>,
    of: Option<TenantId>,
    policy: &str,
) -> Result<Option<(&'static str, TenantId, String)>, EngineError> {
    // An attachment that follows a redefinition is stored under another name.
    let term = [IndexTerm::new("policy", policy)];
    let terms = minio_names::redefined_by(policy)
        .is_none()
        .then_some(&term[..]);
    let has_it = |policies: &[String]| policies.iter().any(|name| name == policy);
    let mut users = rows::user_candidates(view, of, terms)?.into_iter();
    if let Some((tenant, name, _)) = users.find(|(.., user)| has_it(&user.policies)) {
        return Ok(Some(("user", tenant, name)));
    }
    let mut groups = rows::group_candidates(view, of, terms)?.into_iter();
    let group = groups.find(|(.., group)| has_it(&group.policies));
    Ok(group.map(|(tenant, name, _)| ("group", tenant, name)))
}

/// The attachment markers of the user or group with this row key.
pub(super) fn markers_of(
    view: &IdentityView<'_>,
    holder: &[u8],
) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
    let mut markers = view.candidates(
        MARKERS,
        &[MARKERS.id()],
        &[IndexTerm::new("holder", holder)],
    )?;
    markers.retain(|(marker, _)| holder_of(marker) == Some(holder));
    Ok(markers)
}
