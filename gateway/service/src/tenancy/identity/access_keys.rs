//! Creates and changes access keys.
//!
//! Always true: a secret is returned once, to the caller that created it. No key outlives the key
//! or borrowed session that created it.

use minikv_base::env::random;
use minikv_cluster::kv::{IdentityChange, IdentityView, KvError};
use minikv_model::auth::policy::Dialect;
use minikv_model::config::users::is_access_key;
use secrecy::{ExposeSecret, SecretString};

use super::change::{
    ChangeError, Planned, StatusChange, UserRef, bad_name, dialect_for, managed_key, managed_user,
    parse,
};
use super::rights::Rights;
use super::sealed::Sealed;
use super::{Identities, rows};
use crate::tenancy::tenant::TenantSettings;

const LONGEST_MS: u64 = 100 * 366 * 86_400_000;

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
}

/// Changes to a key. A field that is `None` is left unchanged.
#[derive(Default)]
pub struct KeyChange<'a> {
    pub secret_key: Option<SecretString>,
    pub expires_ms: Option<u64>,
    pub policy: Option<&'a str>,
    /// The dialect of `policy`. Defaults to AWS, or to that of the policy it replaces.
    pub policy_dialect: Option<Dialect>,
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
        if new
            .expires_ms
            .is_some_and(|at| at <= now_ms || at > now_ms.saturating_add(LONGEST_MS))
        {
            let words = "a key must be valid for at least a second and at most 100 years; without an expiry, it is valid until it is deleted";
            return Err(ChangeError::Invalid(words.to_owned()));
        }
        let (mut policy, mut policy_dialect) = (None, Dialect::Aws);
        if let Some(text) = new.policy {
            policy_dialect = new.policy_dialect.unwrap_or_default();
            policy = Some(parse(text.as_bytes(), policy_dialect)?.text().to_owned());
            self.require_version_for(text.as_bytes(), new.policy_dialect)
                .await?;
        }
        let ends = by.who.grants_until_ms();
        let expires_ms = match (new.expires_ms, ends) {
            (Some(wanted), Some(ends)) => Some(wanted.min(ends)),
            (wanted, ends) => wanted.or(ends),
        };
        let sealed = self.seal(&access_key, &secret_key)?;
        let plan = |view: &IdentityView<'_>| -> Planned<()> {
            let (tenant, user) = settled!(managed_user(view, by, who)?);
            if rows::key_of(view, &access_key)?.is_some() {
                return Ok(Err(taken(&access_key)));
            }
            let key = rows::Key {
                tenant: tenant.id.0,
                user: who.name.to_owned(),
                user_id: user.id,
                secret: sealed.clone(),
                enabled: true,
                created_ms: now_ms,
                expires_ms,
                policy: policy.clone(),
                policy_dialect,
                own_names: TenantSettings::decode(&tenant.settings).own_names,
            };
            let change = IdentityChange::Put(rows::access_key(&access_key), rows::encode(&key));
            Ok(Ok((change, ())))
        };
        self.kv.change_identity(plan).await?;
        Ok(CreatedKey {
            access_key,
            secret_key,
        })
    }

    pub async fn change_key(
        &self,
        by: Rights<'_>,
        access_key: &str,
        life: StatusChange,
    ) -> Result<(), ChangeError> {
        let plan = |view: &IdentityView<'_>| -> Planned<()> {
            let mut key = settled!(managed_key(view, by, access_key)?);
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
        self.kv.change_identity(plan).await
    }

    /// Replaces a key's secret. The old secret is rejected from then on.
    pub async fn rotate_key(
        &self,
        by: Rights<'_>,
        access_key: &str,
    ) -> Result<CreatedKey, ChangeError> {
        let secret_key = draw_secret();
        let change = KeyChange {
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
        let sealed = match new.secret_key {
            Some(secret) => Some(self.seal(access_key, &long_enough(secret)?)?),
            None => None,
        };
        if let Some(text) = new.policy {
            self.require_version_for(text.as_bytes(), new.policy_dialect)
                .await?;
        }
        let plan = |view: &IdentityView<'_>| -> Planned<()> {
            let mut key = settled!(managed_key(view, by, access_key)?);
            key.expires_ms = new.expires_ms.or(key.expires_ms);
            let ends = by.who.grants_until_ms();
            if ends.is_some_and(|ends| key.expires_ms.is_none_or(|at| at > ends)) {
                refuse!(
                    Denied,
                    "your own access key or token expires before {access_key} does; use one that lasts at least as long"
                );
            }
            key.secret = sealed.clone().unwrap_or(key.secret);
            if let Some(text) = new.policy {
                let stored = key.policy.is_some().then_some(key.policy_dialect);
                key.policy_dialect = settled!(dialect_for(new.policy_dialect, stored));
                let policy = settled!(parse(text.as_bytes(), key.policy_dialect));
                key.policy = Some(policy.text().to_owned());
            }
            let change = IdentityChange::Put(rows::access_key(access_key), rows::encode(&key));
            Ok(Ok((change, ())))
        };
        self.kv.change_identity(plan).await
    }

    fn seal(&self, access_key: &str, secret: &SecretString) -> Result<Sealed, ChangeError> {
        let ring = self.ring.read().clone();
        let sealed = Sealed::new(access_key, secret, &ring);
        sealed.map_err(|error| KvError::Unavailable(error.to_string()).into())
    }
}

fn long_enough(secret: SecretString) -> Result<SecretString, ChangeError> {
    match secret.expose_secret().len() {
        0..8 => {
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
fn draw_secret() -> SecretString {
    const SECRET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._";
    draw(SECRET, 40).into()
}

fn taken(access_key: &str) -> ChangeError {
    ChangeError::Exists(format!(
        "access key {access_key} already exists; choose another one"
    ))
}
