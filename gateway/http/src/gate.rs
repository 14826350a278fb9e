//! Authenticates requests to the HTTP port.
//!
//! Always true: a token (`auth::bearer`) is accepted only over TLS or from this machine, because it
//! could otherwise be intercepted.
//!
//! Elsewhere: what a caller may do (`minikv_admin::access`).

use std::sync::Arc;

use axum::http::HeaderMap;
use axum::http::request::Parts;
use minikv_base::env::clock;
use minikv_model::auth::access_key::{KeyLookup, KeyStore};
use minikv_model::auth::authenticate::{
    AuthError, ExpectedScope, Payload, RequestHead, authenticate_whole,
};
use minikv_model::auth::bearer::{self, Audience};
use minikv_model::auth::caller::{self as auth, RequestFacts, Transport};
use minikv_model::auth::principal::{Principal, PrincipalRole};
use minikv_model::auth::suspension::{AccessKind, Suspended, Suspensions};
use minikv_model::auth::{absent_headers, canonical, claim, connection};
use minikv_service::tenancy::identity::{Identities, NotConfirmed};
use sha2::{Digest, Sha256};

use crate::access_error::{AccessError, denied, from_signature, refused};
use crate::bearer::Tokens;
use crate::console_token;
use crate::peer::{Peer, client_address, is_direct};

/// Verifies signatures, bearer tokens and metrics tokens.
pub struct Gate {
    keys: Arc<KeyStore>,
    /// `None` while the directory is not available yet; only `keys` are accepted then.
    identities: Option<Identities>,
    tls: bool,
    tokens: Tokens,
}

impl Gate {
    pub fn new(keys: Arc<KeyStore>, tokens: Tokens) -> Gate {
        Gate {
            keys,
            identities: None,
            tls: false,
            tokens,
        }
    }

    /// Also admits users from the directory. `tls`: whether the port uses TLS.
    pub fn with_identities(self, identities: Identities, tls: bool) -> Gate {
        Gate {
            identities: Some(identities),
            tls,
            ..self
        }
    }

    pub fn speaks_tls(&self) -> bool {
        self.tls
    }

    /// Identifies the caller of an admin request by its signature, token or console session.
    pub async fn authenticate(
        &self,
        parts: &Parts,
        body: &[u8],
        now: u64,
    ) -> Result<auth::Caller, AccessError> {
        let query = canonical::query_pairs(parts.uri.query().unwrap_or_default())
            .map_err(|cause| ("InvalidURI", cause.to_string()))?;
        let head = RequestHead {
            method: &parts.method,
            path: parts.uri.path(),
            query: &query,
            headers: &parts.headers,
        };
        let of_console = console_token::token(parts)?;
        let of_console = of_console
            .as_ref()
            .map(|token| (Audience::Console, &***token));
        let of_port = || Some((Audience::Port, bearer::of_headers(&parts.headers)?));
        let who = match of_console.or_else(of_port) {
            Some(token) => self.check_token(parts, &query, token, now).await?,
            None => match self.check_signature(head, body, now).await {
                Ok(who) => who,
                Err(error) => Box::pin(self.local_root(parts, head, body))
                    .await
                    .ok_or(error)?,
            },
        };
        let kind = AccessKind::from(&parts.method);
        let who = self.confirm_for(&who, kind).await?;
        Ok(self.caller(parts, query, who, now))
    }

    /// Whether the request has a valid metrics token.
    pub fn has_metrics_token(&self, headers: &HeaderMap) -> bool {
        self.tokens.admit(headers, now())
    }

    /// Returns the current state of an authenticated principal, unless a suspension forbids it to read.
    pub async fn confirm(&self, who: &Arc<Principal>) -> Result<Arc<Principal>, AccessError> {
        self.confirm_for(who, AccessKind::Read).await
    }

    async fn confirm_for(
        &self,
        who: &Arc<Principal>,
        kind: AccessKind,
    ) -> Result<Arc<Principal>, AccessError> {
        let confirmed = match &self.identities {
            Some(identities) => identities.confirm_with_suspension(who).await,
            None => Ok((who.clone(), Suspensions::default())),
        };
        let of_console = who.session.as_ref().is_some_and(|own| own.of_console);
        let (who, suspensions) = confirmed.map_err(|error| match error {
            NotConfirmed::Revoked(_) if of_console => console_token::ended(),
            NotConfirmed::Revoked(_) => ("InvalidAccessKeyId", error.to_string()),
            NotConfirmed::Kv(_) => ("ServiceUnavailable", error.to_string()),
        })?;
        match suspensions.check(&who, kind) {
            Ok(()) => Ok(who),
            Err(suspended) => Err((Suspended::CODE, suspended.to_string())),
        }
    }

    pub fn caller(
        &self,
        parts: &Parts,
        query: Vec<(String, String)>,
        who: Arc<Principal>,
        now: u64,
    ) -> auth::Caller {
        let (tls, tls_version) = Transport::of(&parts.extensions, self.tls);
        let mut headers = parts.headers.clone();
        absent_headers::apply_query(&mut headers, &query);
        // Only the S3 port checks whether the pass of a move has expired.
        headers.remove(minikv_model::object::moving::HEADER);
        let facts = RequestFacts {
            headers,
            query,
            address: client_address(&parts.extensions),
            tls,
            tls_version,
            region: "".into(),
            now,
            signature: None,
        };
        auth::Caller::new(who, facts)
    }

    /// Admits root on this machine with the machine's wrong clock, so that the commands that diagnose
    /// it work there. Other keys can expire, which that clock must not undo.
    async fn local_root(
        &self,
        parts: &Parts,
        head: RequestHead<'_>,
        body: &[u8],
    ) -> Option<Arc<Principal>> {
        let Peer(peer) = parts.extensions.get()?;
        if clock::corrected_ms().is_none() || !is_direct(*peer, &parts.headers) {
            return None;
        }
        let who = self
            .check_signature(head, body, clock::wall_ms() / 1_000)
            .await
            .ok()?;
        (matches!(who.role, PrincipalRole::Root)
            && who.session.is_none()
            && who.ends_ms().is_none())
        .then_some(who)
    }

    async fn check_signature(
        &self,
        head: RequestHead<'_>,
        body: &[u8],
        now: u64,
    ) -> Result<Arc<Principal>, AccessError> {
        let expected = ExpectedScope {
            service: "minikv",
            region: None,
        };
        let proof = self.verify(|keys| authenticate_whole(head, body, keys, expected, now));
        let proof = proof.await.map_err(|cause| match cause {
            AuthError::Token => (
                "InvalidToken",
                "temporary credentials are valid only for S3; sign with the access key that they were derived from".to_owned(),
            ),
            cause => from_signature(&cause, head),
        })?;
        match proof.payload {
            Payload::Sha256(expected) if Sha256::digest(body)[..] == expected[..] => {}
            Payload::Unsigned if body.is_empty() => {}
            _ => {
                return Err(denied(
                    "x-amz-content-sha256 must be the SHA-256 of the body",
                ));
            }
        }
        Ok(proof.principal)
    }

    /// Whether the request is safe from eavesdropping.
    pub fn is_private(&self, parts: &Parts) -> bool {
        let peer = parts.extensions.get::<Peer>();
        connection::is_private(peer.map(|peer| peer.0.ip()), self.tls, &parts.headers)
    }

    pub async fn check_token(
        &self,
        parts: &Parts,
        query: &[(String, String)],
        (audience, token): (Audience, &str),
        now: u64,
    ) -> Result<Arc<Principal>, AccessError> {
        if !self.is_private(parts) {
            return Err(denied(
                "tokens are accepted only over HTTPS or from this machine, because they could be intercepted; start the server with --tls auto or sign the request instead, and rotate this token's key",
            ));
        }
        // Reject a second signature in the URL.
        claim::version(&parts.headers, query).map_err(|cause| refused(&AuthError::from(cause)))?;
        let who = self.verify(|keys| bearer::authenticate(audience, token, keys, now));
        let who = who.await.map_err(|cause| match cause {
            AuthError::Token | AuthError::TokenExpired | AuthError::UnknownKey(_)
                if audience == Audience::Console =>
            {
                console_token::ended()
            }
            AuthError::Token => (
                "InvalidToken",
                "the token is not valid for this port, or its key was rotated; create a new one with: minikv access-key token"
                    .to_owned(),
            ),
            cause => refused(&cause),
        })?;
        if let (Audience::Console, Some(identities)) = (audience, &self.identities) {
            let has_ended = identities.has_signed_out(&who, token).await;
            if has_ended.map_err(|error| ("ServiceUnavailable", error.to_string()))? {
                return Err(console_token::ended());
            }
        }
        Ok(who)
    }

    async fn verify<T>(
        &self,
        check: impl Fn(&dyn KeyLookup) -> Result<T, AuthError>,
    ) -> Result<T, AuthError> {
        match &self.identities {
            Some(identities) => identities.verify(check).await,
            None => check(&self.keys),
        }
    }
}

/// The cluster's time, in seconds since 1970.
pub fn now() -> u64 {
    clock::cluster_ms() / 1_000
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use axum::http::header;

    use super::*;

    #[test]
    fn secrets_are_accepted_only_over_tls_or_locally() {
        let gate = Gate::new(Arc::default(), Tokens::of("ROOT", "right"));
        let from = |peer: Option<&str>| {
            let (mut parts, ()) = axum::http::Request::get("/").body(()).unwrap().into_parts();
            if let Some(peer) = peer {
                parts.extensions.insert(Peer(peer.parse().unwrap()));
            }
            parts
        };
        assert!(gate.is_private(&from(Some("127.0.0.1:5000"))));
        assert!(gate.is_private(&from(Some("[::ffff:127.0.0.1]:5000"))));
        assert!(!gate.is_private(&from(Some("10.0.0.7:5000"))));
        assert!(!gate.is_private(&from(None)));
        for (host, is_here) in [("localhost:9001", true), ("10.0.0.5:9001", false)] {
            let mut through_a_container = from(Some("172.17.0.1:5000"));
            let host = header::HeaderValue::from_static(host);
            through_a_container.headers.insert(header::HOST, host);
            assert_eq!(gate.is_private(&through_a_container), is_here);
        }
        let secured = Gate { tls: true, ..gate };
        assert!(secured.is_private(&from(Some("10.0.0.7:5000"))));
    }
}
