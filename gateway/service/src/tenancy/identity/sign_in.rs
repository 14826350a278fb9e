//! Turns an identity that a provider has verified into a user and a session.
//!
//! ```text
//!   verified identity ── create or update the user PROVIDER:SUBJECT ── any policies? ── session
//! ```
//! A session is an access key that expires. Authorization, auditing and revocation therefore treat it
//! like any other key.
//!
//! Always true:
//! * a user belongs to one issuer or directory entry. Another one with the same subject gets neither
//!   its keys nor its policies;
//! * an identity without policies creates no rows;
//! * programs with the same identity and claims share a session per hour, so the number of writes
//!   does not grow with the number of programs.
//!
//! Elsewhere: verifying the identity (`federation`).

use std::sync::Arc;

use minikv_base::env::random;
use minikv_base::ids::TenantId;
use minikv_cluster::kv::{IdentityChange, IdentityView, KvError};
use minikv_model::auth::external_name::{self, MAX_NAME_BYTES};
use minikv_model::auth::principal::Principal;
use minikv_model::object::etag::hex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::access_keys::{CreatedKey, draw_secret};
use super::change::{ChangeError, Delegation, Planned};
use super::list::Listed;
use super::list_pages::key_rows;
use super::permissions::StoredUser;
use super::providers::StoredProvider;
use super::rights::Rights;
use super::rows::{self, Claims};
use super::{Identities, indexes, suspensions};
use crate::tenancy::paging::TableReader;

const HOUR_MS: u64 = 3_600_000;
const INTERACTIVE_MS: u64 = 12 * HOUR_MS;
const MAX_SESSIONS_PER_USER: usize = 1_000;
/// Leaves space for the rest of a row, which is limited to 256 KiB.
const MAX_CLAIMS_BYTES: usize = 192 << 10;

/// What a provider has confirmed about a user.
#[derive(Clone, PartialEq, Debug)]
pub struct VerifiedIdentity {
    /// The `sub` claim, or the normalized DN.
    pub subject: String,
    /// The issuer, or the unique ID of the directory entry.
    pub origin: String,
    pub display_name: Option<String>,
    pub claims: Claims,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SignInPurpose {
    /// The console or `minikv login`.
    Interactive,
    /// Temporary credentials that last this many seconds.
    Program(u64),
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SignInSession")]
pub struct SessionLine {
    pub id: String,
    pub user: String,
    pub tenant: String,
    /// `interactive` or `program`.
    pub kind: String,
    pub created: String,
    pub expires: String,
}

pub(crate) fn are_too_large(claims: &Claims) -> bool {
    rows::encode(claims).len() > MAX_CLAIMS_BYTES
}

/// Applies what the provider reports to a user's row. `has_user_claims`: whether the claims describe
/// the user, and not just one token.
fn updated(
    provider: &StoredProvider,
    old: Option<&rows::User>,
    identity: &VerifiedIdentity,
    has_user_claims: bool,
    now_ms: u64,
) -> Result<rows::User, ChangeError> {
    let is_same = |user: &rows::User| {
        user.external
            .as_ref()
            .is_some_and(|known| known.origin.is_empty() || known.origin == identity.origin)
    };
    if old.is_some_and(|old| !is_same(old)) {
        return Err(ChangeError::Denied(format!(
            "the user {} belongs to an earlier issuer or directory entry; an administrator must delete it with minikv user delete",
            external_name::join(&provider.name, &identity.subject)
        )));
    }
    if are_too_large(&identity.claims) {
        return Err(ChangeError::Denied(format!(
            "the user's claims and groups exceed the limit of {MAX_CLAIMS_BYTES} bytes"
        )));
    }
    let mut user = old.cloned().unwrap_or_else(|| rows::User {
        self_service_keys: true,
        ..rows::User::new(now_ms)
    });
    let external = user.external.get_or_insert_default();
    external.origin.clone_from(&identity.origin);
    if has_user_claims {
        external.display_name.clone_from(&identity.display_name);
        external.claims.clone_from(&identity.claims);
        external.removed = false;
    }
    Ok(user)
}

fn admit(view: &IdentityView<'_>, user: StoredUser<'_>, key_claims: Option<&Claims>) -> Listed<()> {
    if settled!(
        user.permissions(view, key_claims)?
            .map_err(ChangeError::Denied)
    )
    .policies
    .is_empty()
    {
        refuse!(
            Denied,
            "no policy applies to {}; ask an administrator for access",
            user.name
        );
    }
    Ok(Ok(()))
}

/// Moving a directory entry changes its DN, and must not shed the restrictions of its user.
fn check_not_moved(view: &IdentityView<'_>, new: StoredUser<'_>, origin: &str) -> Listed<()> {
    for (_, name, old) in indexes::users_from(view, new.tenant, origin)? {
        let is_same = external_name::provider_of(&name) == external_name::provider_of(new.name)
            && !origin.is_empty();
        if is_same && old.has_settings() {
            refuse!(
                Denied,
                "this directory entry has settings under its earlier name {name}; an administrator must create {} or delete that user",
                new.name
            );
        }
    }
    Ok(Ok(()))
}

/// Rejects a result that was obtained with settings that have been replaced since.
fn check_current(view: &IdentityView<'_>, provider: &StoredProvider) -> Listed<()> {
    if rows::provider(view, &provider.name)?.as_ref() != Some(&provider.row) {
        refuse!(
            Denied,
            "the settings of identity provider {} have just changed; try again",
            provider.name
        );
    }
    Ok(Ok(()))
}

fn put_if_changed(user: StoredUser<'_>, old: Option<&rows::User>) -> Planned<()> {
    let change = if old == Some(user.row) {
        IdentityChange::Nothing
    } else {
        IdentityChange::Put(
            rows::user_key(user.tenant, user.name),
            rows::encode(user.row),
        )
    };
    Ok(Ok((change, ())))
}

impl Identities {
    /// Returns the session's key. The secret of a program's session must not leave the server.
    pub(crate) async fn sign_in(
        &self,
        provider: &StoredProvider,
        identity: &VerifiedIdentity,
        purpose: SignInPurpose,
    ) -> Result<(Arc<Principal>, CreatedKey), ChangeError> {
        let (tenant, now_ms) = (provider.tenant(), self.kv.now_ms());
        let name = &external_name::join(&provider.name, &identity.subject);
        if identity.subject.is_empty() || name.len() > MAX_NAME_BYTES {
            return Err(ChangeError::Denied(format!(
                "the subject is empty, or the user name would exceed {MAX_NAME_BYTES} bytes"
            )));
        }
        // Tokens for one subject can differ, for example by the branch that a CI job runs on.
        let has_user_claims =
            purpose == SignInPurpose::Interactive || provider.row.settings.ldap().is_some();
        let key_claims = (!has_user_claims).then_some(&identity.claims);
        self.change(&|view| {
            settled!(check_current(view, provider)?);
            settled!(suspensions::check_sign_in(view, tenant)?);
            let old = rows::user(view, tenant, name)?;
            let row = &settled!(updated(
                provider,
                old.as_ref(),
                identity,
                has_user_claims,
                now_ms
            ));
            let user = StoredUser { tenant, name, row };
            // A known user is updated even if it is rejected, so that its keys lose access too.
            if old.is_none() {
                if provider.row.settings.ldap().is_some() {
                    settled!(check_not_moved(view, user, &identity.origin)?);
                }
                settled!(admit(view, user, key_claims)?);
            }
            put_if_changed(user, old.as_ref())
        })
        .await?;

        let mut suffix = [0; 16];
        let (kind, expires_ms) = match purpose {
            SignInPurpose::Interactive => {
                random::fill(&mut suffix);
                ("interactive", now_ms + INTERACTIVE_MS)
            }
            SignInPurpose::Program(seconds) => {
                let expires_ms = (now_ms + seconds * 1_000).next_multiple_of(HOUR_MS);
                suffix.copy_from_slice(
                    &Sha256::digest(rows::encode(&(expires_ms, key_claims)))[..16],
                );
                ("program", expires_ms)
            }
        };
        let (access_key, sealed) = self
            .change(&|view| {
                let row = rows::user(view, tenant, name)?.filter(|row| {
                    row.external.as_ref().is_some_and(|known| known.origin == identity.origin)
                });
                let Some(row) = &row else {
                    refuse!(Denied, "the user {name} has just been deleted");
                };
                settled!(admit(view, StoredUser { tenant, name, row }, key_claims)?);
                let of_user = rows::session_prefix(row);
                let id = format!("{of_user}{}", hex(&suffix));
                if let Some(shared) = rows::key_of(view, &id)?.filter(|key| key.user_id == row.id) {
                    return Ok(Ok((IdentityChange::Nothing, (id, shared.secret))));
                }
                if view.all(&rows::access_key(&of_user))?.len() >= MAX_SESSIONS_PER_USER {
                    refuse!(Denied, "{name} already has {MAX_SESSIONS_PER_USER} sessions, which is the limit; wait for some to expire, or end them with minikv session revoke");
                }
                let key = rows::Key {
                    expires_ms: Some(expires_ms),
                    name: kind.to_owned(),
                    claims: key_claims.cloned(),
                    ..rows::Key::new(tenant, name, row, settled!(self.seal(&id, &draw_secret())), now_ms)
                };
                let put = IdentityChange::Put(rows::access_key(&id), rows::encode(&key));
                Ok(Ok((put, (id, key.secret))))
            })
            .await?;
        // The cache may hold a revoked session with the same ID.
        let key = self.read(&access_key).await?;
        let key =
            key.ok_or_else(|| ChangeError::Denied("the session has just been revoked".to_owned()))?;
        let secret_key = sealed
            .open(&access_key, &self.ring.read())
            .map_err(|error| KvError::Unavailable(error.to_string()))?;
        Ok((
            key.principal().clone(),
            CreatedKey {
                access_key,
                secret_key,
            },
        ))
    }

    /// The provider's users, by subject.
    pub(crate) async fn external_users(
        &self,
        provider: &StoredProvider,
    ) -> Result<Vec<(String, rows::External)>, KvError> {
        let users = self
            .kv
            .identities(|view| rows::users(view, Some(provider.tenant())))
            .await?;
        let users = users
            .into_iter()
            .filter(|(_, name, _)| external_name::provider_of(name) == Some(&provider.name));
        Ok(users
            .filter_map(|(_, name, user)| Some((external_name::subject_of(&name), user.external?)))
            .collect())
    }

    /// Records what the provider now reports about a known user. `None`: the user was removed.
    /// Does nothing if the user has changed since `known` was read, because a sign-in may have stored
    /// a newer report.
    pub(crate) async fn refresh_external_user(
        &self,
        provider: &StoredProvider,
        subject: &str,
        known: &rows::External,
        now: Option<&VerifiedIdentity>,
    ) -> Result<(), ChangeError> {
        let (tenant, name) = (
            provider.tenant(),
            &external_name::join(&provider.name, subject),
        );
        self.change(&|view| {
            settled!(check_current(view, provider)?);
            let old = rows::user(view, tenant, name)?;
            let Some(old) = old.filter(|old| old.external.as_ref() == Some(known)) else {
                return Ok(Ok((IdentityChange::Nothing, ())));
            };
            // An identity that could not sign in counts as removed.
            let row =
                now.and_then(|now| updated(provider, Some(&old), now, true, old.created_ms).ok());
            let row = &row.unwrap_or_else(|| {
                let mut row = old.clone();
                row.external.get_or_insert_default().removed = true;
                row
            });
            put_if_changed(StoredUser { tenant, name, row }, Some(&old))
        })
        .await
    }

    /// Ends a session, and the temporary credentials that were derived from it.
    pub async fn revoke_session(&self, by: Rights<'_>, id: &str) -> Result<(), ChangeError> {
        self.change(&|view| {
            let key = rows::key_of(view, id)?
                .filter(|key| rows::is_session(id) && by.reaches(TenantId(key.tenant)));
            let Some(key) = key else {
                refuse!(
                    Missing: "there is no session {id}",
                    "list sessions with minikv session ls"
                );
            };
            if let Some(row) = &rows::owner_of(view, &key)? {
                settled!(Delegation::new(view, by).user(StoredUser {
                    tenant: TenantId(key.tenant),
                    name: &key.user,
                    row
                })?);
            }
            Ok(Ok((IdentityChange::Delete(rows::access_key(id)), ())))
        })
        .await
    }

    pub(crate) async fn remove_expired_sessions(&self) -> Result<(), ChangeError> {
        let now_ms = self.kv.clock().expiry_ms();
        let mut reader = TableReader::unlimited(&self.kv);
        while let Some(sessions) = reader
            .read(|view, window| key_rows(view, indexes::SESSIONS, None, window))
            .await?
        {
            for (id, key) in sessions {
                // The ID determines the expiry, so the row cannot have been replaced by a valid one.
                if key.expires_ms.is_some_and(|at| at <= now_ms) {
                    self.change(&|_| Ok(Ok((IdentityChange::Delete(rows::access_key(&id)), ()))))
                        .await?;
                }
            }
        }
        Ok(())
    }
}
