//! Creates and changes access keys.
//!
//! Always true: a secret is returned once, to the caller that created it. No key outlives the key
//! or token that created it, unless that is a console or sign-in session. A user's login,
//! which is the key with the user's name, cannot be changed with its other keys.

use minikv_base::env::random;
use minikv_cluster::kv::{IdentityChange, IdentityView, KvError};
use minikv_config::users::is_access_key;
use minikv_model::auth::external_name;
use minikv_model::auth::policy::Dialect;
use minikv_model::auth::principal::PrincipalRole;
use secrecy::{ExposeSecret, SecretString};

use super::change::{
    ChangeError, Planned, StatusChange, UserRef, bad_name, dialect_for, is_own, managed_key,
    managed_key_owner, parse_new,
};
use super::indexes::{KEYS, KeyOwner, keys_of};
use super::list::Listed;
use super::rights::Rights;
use super::sealed::Sealed;
use super::{Identities, rows};
use crate::tenancy::tenant::TenantSettings;

const LONGEST_MS: u64 = 100 * 366 * 86_400_000;
pub const MIN_SECRET_BYTES: usize = 8;
const MAX_SELF_SERVICE_KEYS: usize = 100;

/// Whose keys a caller may manage.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum KeyScope {
    /// Those of every user that it may manage.
    #[default]
    Managed,
    /// Only its own.
    SelfService,
}

#[derive(Default)]
pub struct NewKey<'a> {
    /// `None`: generated randomly.
    pub access_key: Option<&'a str>,
    pub secret_key: Option<SecretString>,
    pub expires_ms: Option<u64>,
    /// Restricts the key to a subset of its user's permissions.
    pub policy: Option<&'a str>,
    /// The dialect of `policy`. Defaults to AWS, or to that of the policy it replaces.
    pub policy_dialect: Option<Dialect>,
    pub name: Option<&'a str>,
    pub description: Option<&'a str>,
    pub scope: KeyScope,
    /// Used instead of the claims of the key's user, who must belong to an OpenID Connect provider.
    pub claims: Option<rows::Claims>,
}

/// Changes to a key. A field that is `None` is left unchanged.
#[derive(Default)]
pub struct KeyChange<'a> {
    pub secret_key: Option<SecretString>,
    pub expires_ms: Option<u64>,
    pub policy: Option<&'a str>,
    /// The dialect of `policy`. Defaults to AWS, or to that of the policy it replaces.
    pub policy_dialect: Option<Dialect>,
    pub name: Option<&'a str>,
    pub description: Option<&'a str>,
    /// Removes the old expiry, and the old policy, even if there is no new one.
    pub remove_expiry: bool,
    pub remove_policy: bool,
    pub scope: KeyScope,
}

/// A new key. This is the only time its secret is returned.
pub struct CreatedKey {
    pub access_key: String,
    pub secret_key: SecretString,
}

impl Identities {
    /// The time `seconds` from now, in ms since 1970.
    pub fn in_seconds(&self, seconds: u64) -> u64 {
        let later = seconds.saturating_mul(1_000);
        self.kv.now_ms().saturating_add(later)
    }

    pub async fn create_key(
        &self,
        by: Rights<'_>,
        who: UserRef<'_>,
        new: NewKey<'_>,
    ) -> Result<CreatedKey, ChangeError> {
        let access_key = match new.access_key {
            Some(chosen) if !is_access_key(chosen) => {
                return Err(bad_name(("an access key", 3), chosen));
            }
            Some(chosen) => chosen.to_owned(),
            None => draw(b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567", 20),
        };
        if self.keys.is_fixed(&access_key) {
            return Err(taken(&access_key));
        }
        let secret_key = match new.secret_key {
            Some(chosen) => long_enough(chosen)?,
            None => draw_secret(),
        };
        let now_ms = self.kv.now_ms();
        check_expiry(new.expires_ms, now_ms)?;
        let (mut policy, mut policy_dialect) = (None, Dialect::Aws);
        if let Some(text) = new.policy {
            policy_dialect = new.policy_dialect.unwrap_or_default();
            policy = Some(
                parse_new(text.as_bytes(), policy_dialect)?
                    .text()
                    .to_owned(),
            );
        }
        let ends = by.principal.grants_until_ms();
        let expires_ms = match (new.expires_ms, ends) {
            (Some(wanted), Some(ends)) => Some(wanted.min(ends)),
            (wanted, ends) => wanted.or(ends),
        };
        check_key_labels(
            new.name.unwrap_or_default(),
            new.description.unwrap_or_default(),
        )
        .map_err(ChangeError::Invalid)?;
        let sealed = self.seal(&access_key, &secret_key)?;
        let plan = |view: &IdentityView<'_>| -> Planned<()> {
            let is_self_service = new.scope == KeyScope::SelfService;
            if is_self_service && who.name != by.principal.user_name() {
                refuse!(Denied, "you can create access keys only for yourself");
            }
            let (tenant, user) = settled!(managed_key_owner(view, by, who)?);
            if is_self_service {
                if !is_own(by, &user) || !user.self_service_keys {
                    refuse!(Denied, "you may no longer manage your own access keys");
                }
                if keys_of(view, KEYS, &[KeyOwner::User(tenant.id, who.name)])?
                    .iter()
                    .filter(|(_, key)| key.user_id == user.id)
                    .count()
                    >= MAX_SELF_SERVICE_KEYS
                {
                    refuse!(
                        InUse,
                        "you already have {MAX_SELF_SERVICE_KEYS} access keys, which is the limit; delete one first"
                    );
                }
            }
            if new.claims.is_some() {
                let provider = rows::provider(
                    view,
                    external_name::provider_of(who.name).unwrap_or_default(),
                )?;
                if provider.is_none_or(|row| row.settings.oidc().is_none()) {
                    refuse!(
                        Invalid,
                        "only the keys of OpenID Connect users can have claims"
                    );
                }
            }
            // The row of a deleted user's key may still exist.
            if let Some(old) = rows::key_of(view, &access_key)?
                && rows::owner_of(view, &old)?.is_some()
            {
                return Ok(Err(taken(&access_key)));
            }
            let key = rows::Key {
                expires_ms,
                policy: policy.clone(),
                policy_dialect,
                own_names: TenantSettings::decode(&tenant.settings).own_names,
                name: new.name.unwrap_or_default().to_owned(),
                description: new.description.unwrap_or_default().to_owned(),
                claims: new.claims.clone(),
                ..rows::Key::new(tenant.id, who.name, &user, sealed.clone(), now_ms)
            };
            settled!(protect_login(by, &access_key, &key));
            settled!(may_know_secret(by, &key));
            let change = IdentityChange::Put(rows::access_key(&access_key), rows::encode(&key));
            Ok(Ok((change, ())))
        };
        self.change(&plan).await?;
        Ok(CreatedKey {
            access_key,
            secret_key,
        })
    }

    pub async fn change_key(
        &self,
        by: Rights<'_>,
        scope: KeyScope,
        access_key: &str,
        life: StatusChange,
    ) -> Result<(), ChangeError> {
        let plan = |view: &IdentityView<'_>| -> Planned<()> {
            let mut key = settled!(changeable_key(view, by, scope, access_key)?);
            let is_self_service = scope == KeyScope::SelfService;
            let is_locked = !key.enabled && !key.disabled_by_owner;
            // A deleted key could be created again with the same secret.
            if is_self_service && is_locked && life != StatusChange::Disable {
                refuse!(
                    Denied,
                    "an administrator disabled {access_key}, so only an administrator can enable or delete it"
                );
            }
            key.disabled_by_owner = is_self_service && !is_locked && life == StatusChange::Disable;
            key.enabled = life == StatusChange::Enable;
            let at = rows::access_key(access_key);
            let change = match life {
                StatusChange::Delete => IdentityChange::Delete(at),
                StatusChange::Enable | StatusChange::Disable => {
                    IdentityChange::Put(at, rows::encode(&key))
                }
            };
            Ok(Ok((change, ())))
        };
        let changed = self.change(&plan).await;
        changed.map_err(|error| self.explain_missing(by, access_key, error))
    }

    /// The server's configuration defines keys that the directory lacks.
    fn explain_missing(&self, by: Rights<'_>, access_key: &str, error: ChangeError) -> ChangeError {
        let is_configured =
            error.is_not_found() && by.all_tenants && self.keys.is_fixed(access_key);
        let Some(key) = self.keys.get(access_key).filter(|_| is_configured) else {
            return error;
        };
        ChangeError::InUse(if key.principal().role == PrincipalRole::Root {
            format!(
                "{access_key} is the root key, which only the server's configuration can change; to replace it, set root-access-key and root-secret-key on every server, and restart them"
            )
        } else {
            format!(
                "{access_key} is defined in the config file; change its [[users]] block, and reload the server"
            )
        })
    }

    /// Replaces a key's secret. The old secret is rejected from then on.
    pub async fn rotate_key(
        &self,
        by: Rights<'_>,
        scope: KeyScope,
        access_key: &str,
    ) -> Result<CreatedKey, ChangeError> {
        let secret_key = draw_secret();
        let change = KeyChange {
            scope,
            secret_key: Some(secret_key.clone()),
            ..KeyChange::default()
        };
        self.edit_key(by, access_key, change).await?;
        Ok(CreatedKey {
            access_key: access_key.to_owned(),
            secret_key,
        })
    }

    pub async fn edit_key(
        &self,
        by: Rights<'_>,
        access_key: &str,
        new: KeyChange<'_>,
    ) -> Result<(), ChangeError> {
        check_key_labels(
            new.name.unwrap_or_default(),
            new.description.unwrap_or_default(),
        )
        .map_err(ChangeError::Invalid)?;
        check_expiry(new.expires_ms, self.kv.now_ms())?;
        let sealed = match new.secret_key {
            Some(secret) => Some(self.seal(access_key, &long_enough(secret)?)?),
            None => None,
        };
        let plan = |view: &IdentityView<'_>| -> Planned<()> {
            let mut key = settled!(changeable_key(view, by, new.scope, access_key)?);
            settled!(may_know_secret(by, &key));
            let renews = new.remove_expiry || new.expires_ms.is_some();
            if new.scope == KeyScope::SelfService && renews && self.has_expired(key.expires_ms) {
                refuse!(
                    Denied,
                    "{access_key} has expired, so only an administrator can renew it; create a new key instead"
                );
            }
            key.name = new.name.map_or(key.name, str::to_owned);
            key.description = new.description.map_or(key.description, str::to_owned);
            key.expires_ms = new
                .expires_ms
                .or(key.expires_ms.filter(|_| !new.remove_expiry));
            let ends = by.principal.grants_until_ms();
            if ends.is_some_and(|ends| key.expires_ms.is_none_or(|at| at > ends)) {
                refuse!(
                    Denied,
                    "your own access key or token expires before {access_key} does; use one that lasts at least as long"
                );
            }
            if new.remove_policy {
                (key.policy, key.policy_dialect) = (None, Dialect::default());
            }
            key.secret = sealed.clone().unwrap_or(key.secret);
            if let Some(text) = new.policy {
                let stored = key.policy.is_some().then_some(key.policy_dialect);
                key.policy_dialect = settled!(dialect_for(new.policy_dialect, stored));
                let policy = settled!(parse_new(text.as_bytes(), key.policy_dialect));
                key.policy = Some(policy.text().to_owned());
            }
            let change = IdentityChange::Put(rows::access_key(access_key), rows::encode(&key));
            Ok(Ok((change, ())))
        };
        let changed = self.change(&plan).await;
        changed.map_err(|error| self.explain_missing(by, access_key, error))
    }

    pub fn seal(&self, access_key: &str, secret: &SecretString) -> Result<Sealed, ChangeError> {
        let ring = self.ring.read().clone();
        let sealed = Sealed::new(access_key, secret, &ring);
        sealed.map_err(|error| KvError::Unavailable(error.to_string()).into())
    }
}

fn check_expiry(expires_ms: Option<u64>, now_ms: u64) -> Result<(), ChangeError> {
    if expires_ms.is_some_and(|at| at <= now_ms || at > now_ms.saturating_add(LONGEST_MS)) {
        let words = "a key must be valid for at least a second and at most 100 years; without an expiry, it is valid until it is deleted";
        return Err(ChangeError::Invalid(words.to_owned()));
    }
    Ok(())
}

pub fn check_key_labels(name: &str, description: &str) -> Result<(), String> {
    for (what, text, limit) in [("name", name, 64), ("description", description, 256)] {
        if text.chars().count() > limit {
            return Err(format!(
                "the {what} of an access key can have at most {limit} characters"
            ));
        }
    }
    Ok(())
}

fn changeable_key(
    view: &IdentityView<'_>,
    by: Rights<'_>,
    scope: KeyScope,
    access_key: &str,
) -> Listed<rows::Key> {
    if rows::is_session(access_key) {
        refuse!(
            Invalid,
            "{access_key} is a sign-in session; end it with minikv session revoke"
        );
    }
    if scope == KeyScope::SelfService
        && rows::key_of(view, access_key)?.is_none_or(|key| !by.principal.is_owner(&key.user_id))
    {
        refuse!(
            Missing: "you have no access key {access_key}",
            "list your keys with minikv access-key ls"
        );
    }
    let key = settled!(managed_key(view, by, access_key)?);
    Ok(protect_login(by, access_key, &key).map(|()| key))
}

/// Rejects a change to a user's login that is made with another of its keys. Such a key is given to
/// an application, which must not be able to lock the user out.
pub(super) fn protect_login(
    by: Rights<'_>,
    access_key: &str,
    key: &rows::Key,
) -> Result<(), ChangeError> {
    if access_key == key.user
        && by.principal.is_owner(&key.user_id)
        && *by.principal.access_key != *access_key
    {
        return Err(ChangeError::Denied(format!(
            "a service account cannot change its user's login; use the access key {access_key}, or ask an administrator"
        )));
    }
    Ok(())
}

/// Whether the caller may know the key's secret. An identity provider can give its users any
/// permission later, so their present permissions say nothing about what the key will allow.
fn may_know_secret(by: Rights<'_>, key: &rows::Key) -> Result<(), ChangeError> {
    if external_name::provider_of(&key.user).is_none() {
        return Ok(());
    }
    let is_own = by.principal.is_owner(&key.user_id);
    let member = by.principal.member.as_ref();
    if is_own && member.is_none_or(|member| !member.profile.self_service_keys) {
        let words = "you cannot create or edit your own access keys, because self-service is turned off for you or for your identity provider (--self-service-keys)";
        return Err(ChangeError::Denied(words.to_owned()));
    }
    if (is_own && by.is_whole() && key.claims.is_none()) || by.is_unrestricted() {
        return Ok(());
    }
    Err(ChangeError::Denied(format!(
        "only an administrator with full access can create or edit this access key, because {} gets its permissions from an identity provider",
        key.user
    )))
}

fn long_enough(secret: SecretString) -> Result<SecretString, ChangeError> {
    match secret.expose_secret().len() {
        0..MIN_SECRET_BYTES => {
            let words = "a secret key must have at least 8 characters; omit it to have the server generate one";
            Err(ChangeError::Invalid(words.to_owned()))
        }
        _ => Ok(secret),
    }
}

fn draw(alphabet: &[u8], len: usize) -> String {
    let mut bytes = vec![0; len];
    random::fill(&mut bytes);
    // The alphabets have 32 and 64 letters, so all letters are equally likely.
    let letter = |byte: &u8| char::from(alphabet[usize::from(*byte) % alphabet.len()]);
    bytes.iter().map(letter).collect()
}

/// Generates a secret. The alphabet omits `-`, because command lines would treat a secret that
/// starts with it as an option.
pub(super) fn draw_secret() -> SecretString {
    const SECRET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._";
    draw(SECRET, 40).into()
}

fn taken(access_key: &str) -> ChangeError {
    ChangeError::Exists(format!(
        "access key {access_key} already exists; choose another one"
    ))
}
