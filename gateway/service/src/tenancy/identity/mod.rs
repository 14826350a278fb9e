//! Users, access keys and policies in the directory: identifies the caller, and checks that its key
//! is still valid.
//!
//! ```text
//!   verify     does the signature match a key?         cached, else read; a failure is retried after rereading the key
//!   authorize  bucket and identity revision, in one read of group 0
//!   confirm    is the cached key still current?        same revision: yes; another revision: reread it
//! ```
//! Always true:
//! * a cached key is valid only at the revision at which it was read. A revocation therefore
//!   applies, on every node, to every request that starts after the revocation's response;
//! * a request signed with a replaced secret is rejected;
//! * an unreadable policy allows nothing, and neither do its user's other policies.
//!
//! Elsewhere: changing users, keys and policies (`change`), and what a caller may grant (`rights`).

/// Unwraps the value, or returns the rejection as the outcome of a directory read.
macro_rules! settled {
    ($result:expr) => {
        match $result {
            Ok(value) => value,
            Err(error) => return Ok(Err(error)),
        }
    };
}

/// Returns a rejection from a plan.
macro_rules! refuse {
    ($kind:ident: $cause:literal, $advice:literal) => {
        return Ok(Err($crate::advice::ErrorKind::$kind.error(format!($cause), format!($advice))))
    };
    ($kind:ident, $($words:tt)*) => {
        return Ok(Err($crate::tenancy::identity::change::ChangeError::$kind(format!($($words)*))))
    };
}

pub mod access_keys;
pub mod action_grants;
pub mod bucket_grants;
pub mod change;
pub(crate) mod departure;
pub mod groups;
mod indexes;
pub mod key_counts;
pub mod last_used;
pub mod list;
mod list_pages;
pub mod minio_attachments;
pub mod minio_names;
mod names;
mod permissions;
mod policies;
pub mod providers;
pub mod rights;
pub mod rows;
pub mod sealed;
pub mod sessions;
pub mod sign_in;
pub mod subject;
pub mod suspensions;
#[cfg(test)]
mod tests;
pub mod users;

use std::cell::RefCell;
use std::convert::identity;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use futures::future::BoxFuture;
use minikv_base::ids::TenantId;
use minikv_cluster::kv::{EngineError, IdentityView, Kv, KvError};
use minikv_model::auth::access_key::{AccessKey, KeyLookup, KeyStore};
use minikv_model::auth::authenticate::AuthError;
use minikv_model::auth::member::{AttachedPolicy, DirectoryUser};
use minikv_model::auth::policy::{Dialect, Policy, builtin};
use minikv_model::auth::principal::Principal;
use minikv_model::object::encryption::ring::{KeyRing, LOCKED};
use parking_lot::RwLock;
use permissions::{Permissions, StoredUser};
use rows::ALL_TENANTS;
use secrecy::ExposeSecret;

use crate::tenancy::tenant::TenantSettings;

/// The master keys, which may be replaced while the server runs.
pub type SharedRing = Arc<RwLock<Arc<KeyRing>>>;

/// Why a caller with a valid signature is rejected.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NotConfirmed {
    #[error("the access key {0} was revoked, has expired, or has a new secret")]
    Revoked(Arc<str>),
    #[error(transparent)]
    Kv(#[from] KvError),
}

impl From<NotConfirmed> for AuthError {
    fn from(error: NotConfirmed) -> AuthError {
        match error {
            NotConfirmed::Revoked(access_key) => AuthError::UnknownKey(access_key.to_string()),
            NotConfirmed::Kv(error) => AuthError::Unavailable(error.to_string()),
        }
    }
}

/// See the module documentation. Cheap to clone.
#[derive(Clone)]
pub struct Identities {
    kv: Kv,
    keys: Arc<KeyStore>,
    ring: SharedRing,
    /// When all keys and markers were last checked for deleted owners.
    swept_ms: Arc<AtomicU64>,
    key_counts: Arc<tokio::sync::Mutex<Arc<key_counts::KeyCounts>>>,
    suspensions: Arc<RwLock<suspensions::SuspensionCache>>,
}

/// An access key and its related rows, read from one view. Its policies are not parsed yet.
struct KeyRows {
    key: rows::Key,
    permissions: Permissions,
    /// The name of its tenant, if the tenant has its own bucket namespace.
    own_names: Option<String>,
    revision: u64,
}

enum PolicyText {
    BuiltIn(&'static builtin::Builtin),
    Put(rows::PolicyRow),
}

impl Identities {
    pub fn new(kv: Kv, keys: Arc<KeyStore>, ring: SharedRing) -> Identities {
        for index in indexes::ALL {
            kv.define_index(index);
        }
        Identities {
            kv,
            keys,
            ring,
            swept_ms: Arc::default(),
            key_counts: Arc::default(),
            suspensions: Arc::default(),
        }
    }

    /// Verifies a signature with `check`, which looks up its key in the given `KeyLookup`. If the key is
    /// unknown or the signature fails, the key is reread, because it may have been created or
    /// rotated on another node. Temporary credentials are rejected.
    pub fn verify<T>(
        &self,
        check: impl Fn(&dyn KeyLookup) -> Result<T, AuthError>,
    ) -> impl Future<Output = Result<T, AuthError>> {
        self.check_twice(check, false)
    }

    /// Like `verify`, but accepts temporary credentials. For callers whose every action goes
    /// through authorization.
    pub fn verify_with_sessions<T>(
        &self,
        check: impl Fn(&dyn KeyLookup) -> Result<T, AuthError>,
    ) -> impl Future<Output = Result<T, AuthError>> {
        self.check_twice(check, true)
    }

    async fn check_twice<T>(
        &self,
        check: impl Fn(&dyn KeyLookup) -> Result<T, AuthError>,
        sessions: bool,
    ) -> Result<T, AuthError> {
        let keys = || RecordingKeys {
            identities: self,
            sessions,
            asked: RefCell::default(),
        };
        let noted = keys();
        let error = match check(&noted) {
            Err(
                error @ (AuthError::UnknownKey(_)
                | AuthError::Signature
                | AuthError::SignatureV2
                | AuthError::Token),
            ) => error,
            checked => {
                if let (Ok(_), Some((_, Some(key)))) = (&checked, noted.asked.into_inner()) {
                    key.mark_used();
                }
                return checked;
            }
        };
        let Some((access_key, known)) = noted.asked.into_inner() else {
            return Err(error);
        };
        if self.keys.is_fixed(&access_key) {
            return Err(error);
        }
        let read = self.read(&access_key).await;
        let read = read.map_err(|error| AuthError::Unavailable(error.to_string()))?;
        let secret = |key: &Arc<AccessKey>| {
            let member = key.principal().member.as_ref();
            member.map(|member| member.secret.clone())
        };
        match read {
            Some(key) if known.as_ref().and_then(secret) != secret(&key) => {
                let checked = check(&keys());
                if checked.is_ok() {
                    key.mark_used();
                }
                checked
            }
            _ => Err(error),
        }
    }

    /// The key with this ID, from the cache or from group 0. `None` if no usable key exists.
    pub async fn find(&self, access_key: &str) -> Result<Option<Arc<AccessKey>>, KvError> {
        match self.keys.get(access_key) {
            Some(known) => Ok(Some(known)),
            None => self.read(access_key).await,
        }
    }

    /// Checks that a cached caller is still valid at an identity revision that was read after its
    /// signature was verified. Returns the caller's current state.
    pub async fn confirm(
        &self,
        who: &Arc<Principal>,
        revision: u64,
    ) -> Result<Arc<Principal>, NotConfirmed> {
        let Some(member) = &who.member else {
            return Ok(who.clone());
        };
        if member.revision >= revision {
            return match self.has_expired(member.expires_ms) {
                true => Err(NotConfirmed::Revoked(who.signs_with().clone())),
                false => Ok(who.clone()),
            };
        }
        let now = self.read(&who.access_key).await?;
        let same = now.filter(|key| {
            let now = key.principal().member.as_ref();
            now.is_some_and(|now| now.secret == member.secret)
        });
        let key = same.ok_or_else(|| NotConfirmed::Revoked(who.signs_with().clone()))?;
        Ok(match &who.session {
            None => key.principal().clone(),
            Some(session) => Arc::new(key.principal().in_session(session.clone())),
        })
    }

    /// As `confirm`, for a request that reads no bucket.
    pub async fn confirm_now(&self, who: &Arc<Principal>) -> Result<Arc<Principal>, NotConfirmed> {
        if who.member.is_none() {
            return Ok(who.clone());
        }
        let revision = self.kv.identities(|view| view.revision()).await?;
        self.confirm(who, revision).await
    }

    fn has_expired(&self, expires_ms: Option<u64>) -> bool {
        expires_ms.is_some_and(|at| at <= self.kv.now_ms())
    }

    /// Reads a key from the directory and caches it.
    fn read<'a>(
        &'a self,
        access_key: &'a str,
    ) -> BoxFuture<'a, Result<Option<Arc<AccessKey>>, KvError>> {
        Box::pin(async move {
            let found = self.kv.identities(|view| look_up(view, access_key)).await?;
            let Some(found) = found.filter(|found| !self.has_expired(found.key.expires_ms)) else {
                self.keys.forget(access_key);
                return Ok(None);
            };
            let known = self.keys.get(access_key);
            if found.key.secret.is_locked(&self.ring.read()) {
                return Err(KvError::Unavailable(LOCKED.to_owned()));
            }
            let key = self.to_key(access_key, found, known.as_deref());
            let key = key.map_err(KvError::Damaged)?;
            let key = Arc::new(key);
            self.keys.remember(&key);
            Ok(Some(key))
        })
    }

    /// `known`: the cached key. Its secret does not have to be decrypted again if it is unchanged.
    fn to_key(
        &self,
        access_key: &str,
        found: KeyRows,
        known: Option<&AccessKey>,
    ) -> Result<AccessKey, String> {
        let open = || {
            let ring = self.ring.read().clone();
            let secret = found.key.secret.open(access_key, &ring);
            secret.map_err(|error| error.to_string())
        };
        let mut secret: Arc<str> = found.key.secret.id().into();
        let mut unchanged = None;
        // A secret that is set again keeps its ID, because requests verified with it are still valid.
        if let Some(known) = known
            && let Some(cached) = &known.principal().member
            && known.principal().tenant == TenantId(found.key.tenant)
            && (cached.secret == secret || known.has_secret(open()?.expose_secret()))
        {
            secret = cached.secret.clone();
            unchanged = Some(known);
        }
        let member = DirectoryUser {
            user: found.key.user.as_str().into(),
            policies: parse_all(&found.permissions)?,
            profile: found.permissions.profile,
            narrowed_by: match &found.key.policy {
                Some(text) => Some(Arc::new(parse(
                    "of the access key",
                    text,
                    found.key.policy_dialect,
                )?)),
                None => None,
            },
            expires_ms: found.key.expires_ms,
            secret,
            revision: found.revision,
        };
        let (tenant, id) = (TenantId(found.key.tenant), &found.key.user_id);
        let principal = Principal::member(access_key, tenant, id, member)
            .with_own_names(found.own_names.as_deref());
        if found.key.user != rows::ROOT_USER {
            self.keys.name(id, &found.key.user);
        }
        Ok(match unchanged {
            Some(known) => known.with_principal(principal),
            None => AccessKey::new(principal, open()?),
        })
    }
}

/// `None` if the key, its user or its tenant is disabled or deleted.
fn look_up(view: &IdentityView<'_>, access_key: &str) -> Result<Option<KeyRows>, EngineError> {
    let revision = view.revision()?;
    let Some(key) = rows::key_of(view, access_key)?.filter(|key| key.enabled) else {
        return Ok(None);
    };
    let tenant = TenantId(key.tenant);
    let is_sign_in = rows::is_session(access_key);
    // Gateways can write sessions, and must not gain a local user's identity that way.
    let user = rows::owner_of(view, &key)?.filter(|user| !is_sign_in || user.external.is_some());
    let (Some(row), Some(of_tenant)) = (&user, view.tenant(tenant)?) else {
        return Ok(None);
    };
    let user = StoredUser {
        tenant,
        name: &key.user,
        row,
    };
    let Ok(mut permissions) = user.permissions(view, key.claims.as_ref())? else {
        return Ok(None);
    };
    permissions.profile.is_sign_in = is_sign_in;
    permissions.profile.is_from_minio |= access_key == key.user;
    let has_own_names = TenantSettings::decode(&of_tenant.settings).own_names;
    let own_names = has_own_names.then_some(of_tenant.name);
    Ok(Some(KeyRows {
        permissions,
        key,
        own_names,
        revision,
    }))
}

/// Resolves a policy name for a user of this tenant: a built-in policy, else the tenant's own, else
/// one for all tenants.
fn policy_text(
    view: &IdentityView<'_>,
    tenant: TenantId,
    name: &str,
) -> Result<Option<PolicyText>, EngineError> {
    if let Some(builtin) = builtin::find(name) {
        return Ok(Some(PolicyText::BuiltIn(builtin)));
    }
    for of in [tenant, ALL_TENANTS] {
        if let Some(row) = rows::policy(view, of, name)? {
            return Ok(Some(PolicyText::Put(row)));
        }
    }
    Ok(None)
}

fn parse_all(permissions: &Permissions) -> Result<Vec<AttachedPolicy>, String> {
    let attach = |(name, text): &(String, PolicyText), reduce: fn(Policy) -> Policy| {
        let policy = match text {
            PolicyText::BuiltIn(builtin) => builtin.policy.clone(),
            PolicyText::Put(row) => parse(name, &row.text, row.dialect)?,
        };
        Ok(AttachedPolicy {
            name: name.as_str().into(),
            policy: Arc::new(reduce(policy)),
        })
    };
    let whole = permissions.policies.iter().map(|one| attach(one, identity));
    let denials = permissions.of_disabled_groups.iter();
    whole
        .chain(denials.map(|one| attach(one, Policy::only_denials)))
        .collect()
}

fn parse(name: &str, text: &str, dialect: Dialect) -> Result<Policy, String> {
    let parsed = Policy::parse_user(text.as_bytes(), dialect);
    parsed.map_err(|error| format!("the policy {name} cannot be read: {error}"))
}

/// Records which key a signature needs. For a session, that is its parent key.
struct RecordingKeys<'a> {
    identities: &'a Identities,
    /// Whether temporary credentials are accepted.
    sessions: bool,
    asked: RefCell<Option<(String, Option<Arc<AccessKey>>)>>,
}

impl KeyLookup for RecordingKeys<'_> {
    fn get(&self, access_key: &str) -> Option<Arc<AccessKey>> {
        let found = self.identities.keys.get(access_key);
        *self.asked.borrow_mut() = Some((access_key.to_owned(), found.clone()));
        found
    }

    fn of_session(&self, access_key: &str, token: &str) -> Result<Arc<AccessKey>, AuthError> {
        match self.sessions {
            true => (self.identities).open_session(access_key, token, |parent| self.get(parent)),
            false => Err(AuthError::Token),
        }
    }
}
