//! Temporary credentials (STS): an access key, secret and token that are valid for a few hours.
//! They are derived from a long-term access key, called their parent.
//!
//! ```text
//!   key       derived from a master key of the ring, bound to the parent's access key and secret
//!   token     base64url( master key's id | HMAC-SHA256(key, access key, body) | body )      body: parent, expiry, policies
//!   secret    base64url( HMAC-SHA256(key, access key) )
//! ```
//! Nothing is stored: every gateway of a cluster has the key ring and can look up the parent, so it
//! can verify a token.
//!
//! Always true:
//! * a session has its parent's current permissions, limited by its own policies. Sessions end when
//!   the parent is disabled, deleted or rotated;
//! * a token is valid only for its own access key, and a field that this build does not know
//!   invalidates it, because the field could be a restriction;
//! * only servers create tokens, and a token reveals nothing that helps to guess the parent's
//!   secret.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64URL;
use minikv_base::env::random;
use ring::hmac;
use secrecy::SecretString;
use serde::{Deserialize, Serialize};

use super::access_key::AccessKey;
use super::action::Action;
use super::authenticate::AuthError;
use super::caller::Caller;
use super::condition_values::{CallFacts, ObjectContext};
use super::permit::AccessTarget;
use super::policy::{Evaluation, Policy, PolicyCaller, PolicyKind, PolicyQuery, Resource};
use super::principal::{PrincipalRole, account_number};
use crate::object::encryption::EncryptionError;
use crate::object::encryption::keys::{MasterKey, MasterKeyId};
use crate::object::encryption::ring::{KeyRing, LOCKED};

/// Maximum size of a token's body in bytes. Its base64 encoding must leave space for other headers
/// (`s3::header_rules`).
pub(crate) const LONGEST_BODY: usize = 4_400;

const ID_BYTES: usize = 8;
const MAC_BYTES: usize = 32;

/// How the holder of temporary credentials, or of a token for the HTTP port, differs from its
/// parent.
#[derive(Clone, PartialEq, Debug)]
pub struct Session {
    /// The access key that signs its requests.
    pub access_key: Arc<str>,
    /// In seconds since 1970.
    pub issued: u64,
    pub expires: u64,
    /// The role and session name passed to AssumeRole: `ROLE/NAME`.
    pub role: Option<String>,
    /// Policies that restrict the parent's permissions. Every one of them must allow an action.
    pub policies: Vec<Policy>,
    /// Whether this is a console session. Its holder has presented the secret, so anything they
    /// create lasts as long as if they had signed the request.
    pub of_console: bool,
}

/// The credentials returned to a client.
pub struct TemporaryCredentials {
    pub access_key: String,
    pub secret_key: SecretString,
    pub token: String,
    /// In seconds since 1970.
    pub expires: u64,
    /// The body's size, as a percentage of the maximum.
    pub packed: usize,
}

/// The token would not fit into the headers of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "the policies of this session need {0} bytes in its token, but the limit is {LONGEST_BODY}: use wildcards or fewer statements"
)]
pub struct TokenTooLarge(pub usize);

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    parent: String,
    issued: u64,
    expires: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    role: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    policies: Vec<String>,
}

impl Session {
    /// Whether the session's policies allow this action to `caller`, its holder. The parent must
    /// also be allowed to perform it.
    pub fn allows(
        &self,
        caller: &Caller,
        action: Action,
        target: &AccessTarget<'_>,
        tags: ObjectContext<'_>,
    ) -> bool {
        if self.policies.is_empty() {
            return true;
        }
        let (tenant, resource) = match *target {
            AccessTarget::Service { bucket } => {
                let resource = bucket.map_or(Resource::Service, Resource::Bucket);
                (caller.tenant, resource)
            }
            AccessTarget::Bucket {
                name, tenant, key, ..
            } => {
                let object = |key| Resource::Object { bucket: name, key };
                (tenant, key.map_or(Resource::Bucket(name), object))
            }
        };
        let (account, here) = (account_number(caller.tenant), account_number(tenant));
        let question = PolicyQuery {
            who: PolicyCaller::Somebody {
                account: &account,
                user: (caller.role != PrincipalRole::Root).then(|| caller.user_name()),
                canonical_id: caller.canonical_id(),
            },
            action,
            resource,
            facts: &CallFacts {
                caller,
                account: &here,
                tags,
            },
        };
        let (mut evaluation, user) = (Evaluation::new(&question), caller.member.as_ref());
        self.policies.iter().all(|policy| {
            evaluation.passes(policy, user.and_then(|user| user.minio_reading(policy)))
        })
    }
}

/// Signs the tokens of one parent.
pub struct SessionKey(hmac::Key);

impl SessionKey {
    pub fn derive(master: &MasterKey, parent: &str, secret: &str) -> SessionKey {
        let len = (parent.len() as u64).to_le_bytes();
        let bound_to = [
            b"minikv session 1".as_slice(),
            &len,
            parent.as_bytes(),
            secret.as_bytes(),
        ];
        SessionKey(master.signing_key(&bound_to))
    }

    fn secret(&self, access_key: &str) -> SecretString {
        let secret = hmac::sign(&self.0, &signed(access_key, b""));
        SecretString::from(BASE64URL.encode(secret))
    }
}

/// Builds the HMAC input for a token's tag or, with an empty `body`, for a secret. A token's body
/// is never empty, so its tag never equals a secret.
fn signed(access_key: &str, body: &[u8]) -> Vec<u8> {
    let len = (access_key.len() as u64).to_le_bytes();
    [&len[..], access_key.as_bytes(), body].concat()
}

/// Generates an access key in AWS's format for sessions.
pub fn draw_access_key() -> String {
    const LETTERS: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    let mut bytes = [0; 16];
    random::fill(&mut bytes);
    let letters = bytes.iter().map(|byte| LETTERS[usize::from(byte % 32)]);
    "ASIA".chars().chain(letters.map(char::from)).collect()
}

/// Creates credentials for `session`, derived from `parent`.
pub fn make(
    parent: &AccessKey,
    master: &MasterKey,
    session: &Session,
) -> Result<TemporaryCredentials, TokenTooLarge> {
    let policies = session.policies.iter();
    let body = Body {
        parent: parent.principal().access_key.to_string(),
        issued: session.issued,
        expires: session.expires,
        role: session.role.clone(),
        policies: policies.map(|policy| policy.text().to_owned()).collect(),
    };
    let body =
        serde_json::to_vec(&body).expect("strings, numbers and lists always serialize to JSON");
    if body.len() > LONGEST_BODY {
        return Err(TokenTooLarge(body.len()));
    }
    let key = parent.session_key(master);
    let tag = hmac::sign(&key.0, &signed(&session.access_key, &body));
    Ok(TemporaryCredentials {
        access_key: session.access_key.to_string(),
        secret_key: key.secret(&session.access_key),
        token: BASE64URL.encode([&master.id().0[..], tag.as_ref(), &body].concat()),
        expires: session.expires,
        packed: body.len() * 100 / LONGEST_BODY,
    })
}

/// The parent access key that a token claims. Nothing is verified.
pub(crate) fn claimed_parent(token: &str) -> Option<String> {
    let bytes = BASE64URL.decode(token).ok()?;
    let body: Body = serde_json::from_slice(bytes.get(ID_BYTES + MAC_BYTES..)?).ok()?;
    Some(body.parent)
}

/// Returns the session's key if the token was issued for this access key and is still valid.
/// `parent` looks up an access key.
pub fn open(
    access_key: &str,
    token: &str,
    ring: &KeyRing,
    now: u64,
    parent: impl FnOnce(&str) -> Option<Arc<AccessKey>>,
) -> Result<AccessKey, AuthError> {
    let invalid = || AuthError::Token;
    let bytes = BASE64URL.decode(token).map_err(|_| invalid())?;
    let (master, rest) = bytes.split_first_chunk::<ID_BYTES>().ok_or_else(invalid)?;
    let (tag, text) = rest.split_at_checked(MAC_BYTES).ok_or_else(invalid)?;
    let id = MasterKeyId(*master);
    let master = &ring.for_credentials(id).ok_or_else(|| {
        if ring.is_locked(&EncryptionError::MasterMissing { id, name: None }) {
            AuthError::Unavailable(LOCKED.to_owned())
        } else {
            invalid()
        }
    })?;
    // The body names the key that verifies it. Trust nothing else in the body until it is verified.
    let body: Body = serde_json::from_slice(text).map_err(|_| invalid())?;
    let parent = parent(&body.parent);
    let parent = parent.ok_or_else(|| AuthError::UnknownKey(access_key.to_owned()))?;
    let key = parent.session_key(master);
    // In constant time.
    hmac::verify(&key.0, &signed(access_key, text), tag).map_err(|_| invalid())?;
    if body.expires <= now {
        return Err(AuthError::TokenExpired);
    }
    let policies = body.policies.iter();
    let policies = policies.map(|text| Policy::parse(text.as_bytes(), PolicyKind::User));
    let session = Session {
        access_key: access_key.into(),
        issued: body.issued,
        expires: body.expires,
        role: body.role,
        policies: policies.collect::<Result<_, _>>().map_err(|_| invalid())?,
        of_console: false,
    };
    let principal = parent.principal().in_session(Arc::new(session));
    Ok(AccessKey::new(principal, key.secret(access_key)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use secrecy::ExposeSecret;
    use zeroize::Zeroizing;

    use super::*;
    use crate::auth::principal::Principal;
    use crate::auth::signature_v2::V2Signature;

    const READ: &str = r#"{"Version":"2012-10-17","Statement":{"Effect":"Allow","Action":"s3:Get*","Resource":"*"}}"#;

    fn ring() -> KeyRing {
        KeyRing::new("main", MasterKey::of_random(Zeroizing::new([7; 32]))).unwrap()
    }

    fn parent(name: &str, secret: &str) -> Arc<AccessKey> {
        let secret = SecretString::from(secret);
        Arc::new(AccessKey::new(Principal::root(name), secret))
    }

    fn made(parent: &AccessKey) -> (Session, TemporaryCredentials) {
        let session = Session {
            access_key: "ASIA1".into(),
            issued: 1_000,
            expires: 4_600,
            role: Some("reader/ci".into()),
            policies: vec![Policy::parse(READ.as_bytes(), PolicyKind::User).unwrap()],
            of_console: false,
        };
        let ring = ring();
        let made = make(parent, ring.current().unwrap().newest(), &session);
        (session, made.unwrap())
    }

    #[test]
    fn session_signs_with_its_own_secret_and_carries_its_policies() {
        let alice = parent("ALICE", "secret");
        let (session, made) = made(&alice);
        let open = |now| {
            let find = |name: &str| (name == "ALICE").then(|| alice.clone());
            open("ASIA1", &made.token, &ring(), now, find)
        };
        let key = open(4_599).unwrap();
        assert_eq!(key.principal().session.as_deref(), Some(&session));
        let signature = V2Signature::of(made.secret_key.expose_secret(), b"text");
        assert!(key.sign_v2(b"text").matches(signature.as_str()));
        assert_eq!(open(4_600).unwrap_err(), AuthError::TokenExpired);
        assert_eq!(claimed_parent(&made.token).as_deref(), Some("ALICE"));
    }

    #[test]
    fn token_is_bound_to_its_access_key_and_tamper_proof() {
        let alice = parent("ALICE", "secret");
        let (_, made) = made(&alice);
        let refused = |access_key: &str, token: &str| {
            let opened = open(access_key, token, &ring(), 2_000, |_| Some(alice.clone()));
            opened.unwrap_err() == AuthError::Token
        };
        assert!(refused("ASIA2", &made.token));
        let bytes = BASE64URL.decode(&made.token).unwrap();
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(refused("ASIA1", &BASE64URL.encode(changed)), "{at}");
        }
        let secret = made.secret_key.expose_secret();
        for bad in [
            "",
            "x",
            secret,
            &made.token[..60],
            &format!("{}A", made.token),
        ] {
            assert!(refused("ASIA1", bad), "{bad}");
        }
    }

    /// Rotating or deleting a key ends its sessions, and no other key can substitute for it.
    #[test]
    fn session_ends_with_its_parent() {
        let (_, made) = made(&parent("ALICE", "secret"));
        let open = |parent| open("ASIA1", &made.token, &ring(), 2_000, |_| parent).unwrap_err();
        assert_eq!(open(Some(parent("ALICE", "rotated"))), AuthError::Token);
        assert_eq!(open(Some(parent("BOB", "secret"))), AuthError::Token);
        assert_eq!(open(None), AuthError::UnknownKey("ASIA1".to_owned()));
    }

    /// The session's policy limits everything, including root's policy calls, an owner's bucket and
    /// a user's roles.
    #[test]
    fn session_policy_must_also_allow_what_the_parent_may_do() {
        use minikv_base::ids::TenantId;

        use crate::auth::permit::{BucketRules, permit};

        let home = TenantId(1);
        let session = Session {
            access_key: "ASIA1".into(),
            issued: 0,
            expires: 1,
            role: None,
            policies: vec![Policy::parse(READ.as_bytes(), PolicyKind::User).unwrap()],
            of_console: false,
        };
        let session = Arc::new(session);
        let rules = BucketRules::default();
        for parent in [
            Principal::root("R"),
            Principal::user("ALICE", home, "alice"),
            Principal::tenant_admin("demo", home),
        ] {
            let of_session = Caller::alone(parent.in_session(session.clone()));
            let parent = Caller::alone(parent);
            for action in Action::ALL {
                let bucket = AccessTarget::Bucket {
                    name: "bucket",
                    tenant: home,
                    owner: "alice",
                    rules: &rules,
                    key: Some("key"),
                };
                let service = AccessTarget::Service { bucket: None };
                for target in [bucket, service] {
                    let may = |who| permit(who, *action, &target, ObjectContext::default()).is_ok();
                    let reads = action.name().starts_with("s3:Get");
                    assert_eq!(may(&of_session), may(&parent) && reads, "{action:?}");
                }
            }
        }
    }

    #[test]
    fn oversized_policies_are_rejected_when_the_session_is_created() {
        let alice = parent("ALICE", "secret");
        let (mut session, _) = made(&alice);
        session.policies = vec![session.policies[0].clone(); 60];
        let made = make(&alice, ring().current().unwrap().newest(), &session);
        assert!(made.is_err());
    }
}
