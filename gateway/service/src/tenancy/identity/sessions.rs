//! Sessions: temporary credentials and console tokens, which are derived from an access key.
//!
//! Always true: a session does not outlive the credentials that created it, and its policies apply
//! to all sessions created from it.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::clock;
use minikv_cluster::kv::{IdentityChange, KvError};
use minikv_model::auth::access_key::AccessKey;
use minikv_model::auth::authenticate::AuthError;
use minikv_model::auth::policy::Policy;
use minikv_model::auth::principal::{Principal, PrincipalRole};
use minikv_model::auth::session::{self, Session, TemporaryCredentials, TokenTooLarge};
use minikv_model::object::etag::hex;
use sha2::{Digest, Sha256};

use super::access_keys::draw_secret;
use super::change::ChangeError;
use super::{Identities, NotConfirmed, rows};

const MAX_SIGN_OUTS_PER_KEY: usize = 1_000;
/// Root must be able to diagnose a cluster whose directory is unavailable.
const ROOT_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

pub struct NewSession {
    /// The requested lifetime.
    pub seconds: u64,
    /// `ROLE/NAME` of AssumeRole.
    pub role: Option<String>,
    /// Restricts the session to a subset of the caller's permissions.
    pub policy: Option<Policy>,
}

#[derive(Debug, thiserror::Error)]
pub enum SessionError {
    #[error(transparent)]
    NotConfirmed(#[from] NotConfirmed),
    #[error(transparent)]
    TooLarge(#[from] TokenTooLarge),
}

impl From<KvError> for SessionError {
    fn from(error: KvError) -> SessionError {
        SessionError::NotConfirmed(error.into())
    }
}

impl Identities {
    /// Creates a session for a caller that has just been confirmed.
    pub async fn make_session(
        &self,
        who: &Principal,
        new: NewSession,
    ) -> Result<TemporaryCredentials, SessionError> {
        let secret = |who: &Principal| who.member.as_ref().map(|member| member.secret.clone());
        let parent = self.find(&who.access_key).await?;
        let parent = parent.filter(|key| secret(key.principal()) == secret(who));
        let revoked = || NotConfirmed::Revoked(who.signs_with().clone());
        let parent = parent.ok_or_else(revoked)?;
        let now = self.kv.now_ms() / 1_000;
        let wanted = now.saturating_add(new.seconds);
        let mut policies = match &who.session {
            Some(session) => session.policies.clone(),
            None => Vec::new(),
        };
        policies.extend(new.policy);
        let session = Session {
            access_key: session::draw_access_key().into(),
            issued: now,
            expires: who
                .ends_ms()
                .map_or(wanted, |ends| wanted.min(ends / 1_000)),
            role: new.role,
            policies,
            of_console: false,
        };
        let ring = self.ring.read().clone();
        let master = ring.current_for_credentials();
        let master = master.map_err(|error| KvError::Unavailable(error.to_string()))?;
        Ok(session::make(&parent, master, &session)?)
    }

    /// The key of a session, by its token.
    pub(super) fn open_session(
        &self,
        access_key: &str,
        token: &str,
        parent: impl FnOnce(&str) -> Option<Arc<AccessKey>>,
    ) -> Result<Arc<AccessKey>, AuthError> {
        let ring = self.ring.read().clone();
        let now = self.kv.now_ms() / 1_000;
        session::open(access_key, token, &ring, now, parent).map(Arc::new)
    }
}

/// The ID of the row that ends a console token. An empty `token` gives the prefix for the whole key.
fn sign_out_id(who: &Principal, token: &str) -> String {
    let digest = |text: &str| hex(&Sha256::digest(text)[..16]);
    let suffix = if token.is_empty() {
        String::new()
    } else {
        digest(token)
    };
    format!(
        "{}out~{}{suffix}",
        rows::SESSION_PREFIX,
        digest(&who.access_key)
    )
}

impl Identities {
    /// Ends the console token that `who` has presented.
    ///
    /// The record is a sign-in session without an owner. Gateways can write it, it grants nothing, no
    /// list shows it, and it is removed when the token expires.
    pub async fn sign_out(&self, who: &Principal, token: &str) -> Result<(), ChangeError> {
        let (id, now_ms) = (sign_out_id(who, token), self.kv.now_ms());
        let (no_owner, secret) = (rows::User::new(now_ms), self.seal(&id, &draw_secret())?);
        let row = rows::encode(&rows::Key {
            enabled: false,
            expires_ms: who.ends_ms(),
            ..rows::Key::new(rows::ALL_TENANTS, "", &no_owner, secret, now_ms)
        });
        self.change(&|view| {
            if view.all(&rows::access_key(&sign_out_id(who, "")))?.len() >= MAX_SIGN_OUTS_PER_KEY {
                refuse!(InUse, "this access key has signed out {MAX_SIGN_OUTS_PER_KEY} times in 12 hours, which is the limit; rotate it to end its sessions");
            }
            Ok(Ok((IdentityChange::Put(rows::access_key(&id), row.clone()), ())))
        })
        .await
    }

    pub fn has_signed_out<'a>(
        &'a self,
        who: &'a Principal,
        token: &'a str,
    ) -> BoxFuture<'a, Result<bool, KvError>> {
        Box::pin(async move {
            let key = rows::access_key(&sign_out_id(who, token));
            let read = self.kv.identities(|view| Ok(view.get(&key)?.is_some()));
            if who.role != PrincipalRole::Root {
                return read.await;
            }
            let found = clock::timeout(ROOT_LOOKUP_TIMEOUT, read).await;
            Ok(matches!(found, Ok(Ok(true))))
        })
    }
}
