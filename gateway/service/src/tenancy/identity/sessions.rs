//! Sessions: temporary credentials derived from an access key.
//!
//! Always true: a session does not outlive the credentials that created it, and its policies apply
//! to all sessions created from it.

use std::sync::Arc;

use minikv_cluster::kv::KvError;
use minikv_model::auth::access_key::AccessKey;
use minikv_model::auth::authenticate::AuthError;
use minikv_model::auth::policy::Policy;
use minikv_model::auth::principal::Principal;
use minikv_model::auth::session::{self, Session, TemporaryCredentials, TokenTooLarge};

use super::{Identities, NotConfirmed};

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
