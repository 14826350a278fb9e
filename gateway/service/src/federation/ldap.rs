//! The client of an LDAP directory.
//!
//! ```text
//!   TLS ── bind as the search account ── find exactly one user ── find its groups ── bind as the user
//! ```
//! Always true:
//! * a failed StartTLS ends the connection. There is no fallback to plaintext;
//! * user input reaches a filter only in escaped form;
//! * an empty password is rejected, because directories treat it as a successful anonymous bind;
//! * a search that fails or is truncated is an error, never a shorter list of groups.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt;
use ldap3::{
    Ldap, LdapConnAsync, LdapConnSettings, LdapError, Scope, SearchEntry, StdStream, ldap_escape,
};
use minikv_base::env::clock;
use minikv_base::env::task::{self, JoinHandle};
use minikv_model::auth::external_name::{self, normalize_dn};
use minikv_model::config::provider::{LdapSettings, ProviderSettings};
use minikv_model::object::etag::hex;
use secrecy::{ExposeSecret, SecretString};
use tokio::sync::Semaphore;

use super::settings::{ldap_address, trusted};
use super::{MAX_WAITING_SIGN_INS, SignInError, TIMEOUT};
use crate::outbound::address::TargetUrl;
use crate::outbound::client::connect_tcp;
use crate::outbound::trust::unverified_connector;
use crate::tenancy::identity::rows::Claims;
use crate::tenancy::identity::sign_in::VerifiedIdentity;

const NO_SUCH_OBJECT: u32 = 32;
const INVALID_CREDENTIALS: u32 = 49;
/// Attributes that tell apart entries that have had the same DN.
const UNIQUE_IDS: [&str; 3] = ["entryUUID", "objectGUID", "nsUniqueId"];
/// The attributes that `is_disabled` reads.
const ACCOUNT_STATE: [&str; 4] = [
    "userAccountControl",
    "accountExpires",
    "nsAccountLock",
    "pwdAccountLockedTime",
];
const NO_ATTRIBUTES: [&str; 1] = ["1.1"];
const MAX_USER_BYTES: usize = 256;

pub(super) struct LdapClient {
    settings: LdapSettings,
    address: TargetUrl,
    starts_tls: bool,
    tls: Arc<rustls::ClientConfig>,
    password: Option<SecretString>,
    slots: Semaphore,
}

/// A connection that is bound as the search account.
pub(super) struct LdapConnection<'a> {
    settings: &'a LdapSettings,
    ldap: Ldap,
    driver: JoinHandle<()>,
    /// Whether a request got no response, so that further requests are pointless.
    pub is_broken: bool,
}

impl Drop for LdapConnection<'_> {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// Substitutes `%s` and `%d` in one pass, so that a user name cannot contain a placeholder.
pub(super) fn fill(filter: &str, user: &str, dn: &str) -> String {
    let parts: Vec<String> = filter
        .split("%s")
        .map(|part| part.replace("%d", dn))
        .collect();
    parts.join(user)
}

/// The first attribute that the filter compares with the whole user name.
fn name_attribute(filter: &str) -> Option<&str> {
    filter.split_once("=%s)")?.0.rsplit('(').next()
}

/// The lowest value of an attribute. Its name is not case-sensitive.
#[allow(
    clippy::disallowed_methods,
    reason = "the minimum does not depend on the order"
)]
fn value<'a>(entry: &'a SearchEntry, attribute: &str) -> Option<&'a [u8]> {
    let texts = entry
        .attrs
        .iter()
        .filter(|(name, _)| name.eq_ignore_ascii_case(attribute));
    let binary = entry
        .bin_attrs
        .iter()
        .filter(|(name, _)| name.eq_ignore_ascii_case(attribute));
    texts
        .flat_map(|(_, values)| values.iter().map(String::as_bytes))
        .chain(binary.flat_map(|(_, values)| values.iter().map(Vec::as_slice)))
        .min()
}

fn text<'a>(entry: &'a SearchEntry, attribute: &str) -> Option<&'a str> {
    str::from_utf8(value(entry, attribute)?).ok()
}

/// A lockout after wrong passwords does not count, because anyone can cause one.
fn is_disabled(entry: &SearchEntry, now_ms: u64) -> bool {
    const ACCOUNT_DISABLED: u64 = 2;
    // Active Directory counts units of 100 ns since 1601, and 0 means never.
    const MS_FROM_1601_TO_1970: u64 = 11_644_473_600_000;
    const LOCKED_PERMANENTLY: &str = "000001010000Z";
    let [flags, expires, is_locked, locked_at] =
        ACCOUNT_STATE.map(|attribute| text(entry, attribute).unwrap_or_default());
    flags
        .parse()
        .is_ok_and(|flags: u64| flags & ACCOUNT_DISABLED != 0)
        || expires
            .parse()
            .is_ok_and(|at: u64| at != 0 && at / 10_000 <= now_ms + MS_FROM_1601_TO_1970)
        || is_locked.eq_ignore_ascii_case("true")
        || locked_at == LOCKED_PERMANENTLY
}

fn failed(what: &str, cause: impl std::fmt::Display) -> SignInError {
    SignInError::Provider(format!("{what} failed: {cause}"))
}

/// Adds the timeout. The library panics on some malformed responses.
async fn request<T>(
    what: &str,
    call: impl Future<Output = Result<T, LdapError>>,
) -> Result<T, SignInError> {
    clock::timeout(TIMEOUT, AssertUnwindSafe(call).catch_unwind())
        .await
        .map_err(|_| failed(what, format!("no response within {} s", TIMEOUT.as_secs())))?
        .map_err(|_| failed(what, "the response is malformed"))?
        .map_err(|cause| failed(what, cause))
}

impl LdapClient {
    pub fn new(
        provider: &ProviderSettings,
        settings: &LdapSettings,
        password: Option<SecretString>,
    ) -> Result<LdapClient, String> {
        let tls = if settings.skip_tls_verify {
            unverified_connector()
        } else {
            trusted(provider)?.connector()
        };
        Ok(LdapClient {
            settings: settings.clone(),
            address: ldap_address(&settings.url)?,
            starts_tls: !provider.allow_plaintext,
            tls: tls
                .map_err(|cause| format!("cannot set up TLS: {cause}"))?
                .config()
                .clone(),
            password,
            slots: Semaphore::new(MAX_WAITING_SIGN_INS),
        })
    }

    pub async fn connect(&self) -> Result<LdapConnection<'_>, SignInError> {
        let what = format!("connecting to {}", self.settings.url);
        let stream = connect_tcp(&self.address, true)
            .await
            .map_err(|cause| SignInError::Provider(cause.to_string()))?;
        let options = LdapConnSettings::new()
            .set_std_stream(StdStream::Tcp(
                stream.into_std().map_err(|cause| failed(&what, cause))?,
            ))
            .set_config(self.tls.clone())
            .set_starttls(self.starts_tls);
        let (driver, ldap) = request(
            &what,
            LdapConnAsync::with_settings(options, &self.settings.url),
        )
        .await?;
        let driver = task::spawn(async move {
            // A failure here also fails the request that is waiting.
            if let Ok(Err(error)) = AssertUnwindSafe(driver.drive()).catch_unwind().await {
                tracing::debug!(%error, "an LDAP connection ended");
            }
        });
        let mut connection = LdapConnection {
            settings: &self.settings,
            ldap,
            driver,
            is_broken: false,
        };
        if let Some(password) = &self.password {
            let dn = &self.settings.bind_dn;
            let bind = async {
                connection
                    .ldap
                    .simple_bind(dn, password.expose_secret())
                    .await?
                    .success()
            };
            request(&format!("binding as {dn}"), bind).await?;
        }
        Ok(connection)
    }

    pub async fn authenticate(
        &self,
        user: &str,
        password: &str,
    ) -> Result<VerifiedIdentity, SignInError> {
        // One message for both, so that it does not reveal which users exist.
        let incorrect = || SignInError::Invalid("Incorrect user name or password.".to_owned());
        let user = user.trim();
        if password.is_empty()
            || password.contains('\0')
            || !(1..=MAX_USER_BYTES).contains(&user.len())
        {
            return Err(incorrect());
        }
        let _slot = self.slots.try_acquire().map_err(|_| SignInError::Busy)?;
        let mut connection = self.connect().await?;
        let entry = connection.find_user(user).await?.ok_or_else(incorrect)?;
        let identity = connection
            .identity_of(&entry, Some(&user.to_lowercase()))
            .await?;
        let result = request(
            "checking the password",
            connection.ldap.simple_bind(&entry.dn, password),
        )
        .await?;
        match result.rc {
            0 => Ok(identity),
            INVALID_CREDENTIALS => Err(incorrect()),
            _ => Err(failed("checking the password", result)),
        }
    }

    pub async fn test(
        &self,
        provider: &str,
        user: Option<&str>,
    ) -> Result<Vec<String>, SignInError> {
        let mut connection = self.connect().await?;
        connection.check_bases().await?;
        let mut findings = vec![format!("directory: {}", self.settings.url)];
        if let Some(user) = user {
            let entry = connection.find_user(user).await?;
            let entry = entry.ok_or_else(|| {
                SignInError::Invalid(format!("the user filter finds no enabled user {user}"))
            })?;
            let identity = connection
                .identity_of(&entry, Some(&user.to_lowercase()))
                .await?;
            findings.push(format!(
                "user: {}",
                external_name::join(provider, &identity.subject)
            ));
            for group in &identity.claims.groups {
                findings.push(format!("group: {}", external_name::join(provider, group)));
            }
        }
        Ok(findings)
    }

    /// The DN of the enabled user with this name.
    pub async fn dn_of(&self, user: &str) -> Result<Option<String>, SignInError> {
        Ok(self
            .connect()
            .await?
            .find_user(user)
            .await?
            .map(|entry| entry.dn))
    }
}

impl LdapConnection<'_> {
    /// Referrals are not followed.
    async fn search(
        &mut self,
        base: &str,
        scope: Scope,
        filter: &str,
        attributes: &[&str],
    ) -> Result<Vec<SearchEntry>, SignInError> {
        let what = format!("searching {base}");
        let search = async {
            let found = self.ldap.search(base, scope, filter, attributes).await?;
            Ok((
                found.0.into_iter().map(SearchEntry::construct).collect(),
                found.1,
            ))
        };
        let response = request(&what, search).await;
        self.is_broken |= response.is_err();
        let (entries, result) = response?;
        match result.rc {
            0 => Ok(entries),
            NO_SUCH_OBJECT if scope == Scope::Base => Ok(Vec::new()),
            _ => Err(failed(&what, result)),
        }
    }

    async fn check_bases(&mut self) -> Result<(), SignInError> {
        for base in self
            .settings
            .user_bases
            .iter()
            .chain(&self.settings.group_bases)
        {
            if self
                .search(base, Scope::Base, "(objectClass=*)", &NO_ATTRIBUTES)
                .await?
                .is_empty()
            {
                return Err(SignInError::Provider(format!(
                    "{base} does not exist, or the search account cannot read it"
                )));
            }
        }
        Ok(())
    }

    /// The enabled users that the user filter selects. `pattern` is already escaped.
    async fn users(
        &mut self,
        base: &str,
        scope: Scope,
        pattern: &str,
    ) -> Result<Vec<SearchEntry>, SignInError> {
        let filter = &self.settings.user_filter;
        let attributes = [
            &UNIQUE_IDS[..],
            &ACCOUNT_STATE,
            name_attribute(filter).as_slice(),
        ]
        .concat();
        let mut entries = self
            .search(base, scope, &fill(filter, pattern, ""), &attributes)
            .await?;
        entries.retain(|entry| !entry.dn.is_empty() && !is_disabled(entry, clock::wall_ms()));
        Ok(entries)
    }

    async fn find_users(&mut self, user: &str) -> Result<Vec<SearchEntry>, SignInError> {
        let mut found = BTreeMap::new();
        for base in &self.settings.user_bases {
            for entry in self.users(base, Scope::Subtree, &ldap_escape(user)).await? {
                found.insert(normalize_dn(&entry.dn), entry);
            }
        }
        Ok(found.into_values().collect())
    }

    async fn find_user(&mut self, user: &str) -> Result<Option<SearchEntry>, SignInError> {
        let mut found = self.find_users(user).await?;
        if found.len() > 1 {
            return Err(SignInError::Provider(format!(
                "the user filter matches {} entries for one user name",
                found.len()
            )));
        }
        Ok(found.pop())
    }

    /// The directory's spelling of the user name takes precedence over `known_name`, so that typing
    /// it differently changes neither the groups nor `${ldap:username}`.
    async fn identity_of(
        &mut self,
        entry: &SearchEntry,
        known_name: Option<&str>,
    ) -> Result<VerifiedIdentity, SignInError> {
        let mut name = name_attribute(&self.settings.user_filter)
            .and_then(|attribute| text(entry, attribute))
            .or(known_name);
        // A user who can edit the attribute must not take another user's name.
        if let Some(reported) = name
            && name != known_name
            && self.find_users(reported).await?.len() > 1
        {
            name = known_name;
        }
        let filter = fill(
            &self.settings.group_filter,
            &ldap_escape(name.unwrap_or_default()),
            &ldap_escape(&entry.dn),
        );
        let mut groups = Vec::new();
        for base in &self.settings.group_bases {
            for group in self
                .search(base, Scope::Subtree, &filter, &NO_ATTRIBUTES)
                .await?
            {
                groups.push(group.dn);
            }
        }
        // Policies may spell a DN as the directory does, or in its normalized form.
        let normalized: BTreeSet<String> = groups.iter().map(|dn| normalize_dn(dn)).collect();
        groups.extend(normalized.iter().cloned());
        groups.sort_unstable();
        groups.dedup();
        let attributes = BTreeMap::from([
            ("ldap:user".to_owned(), vec![entry.dn.clone()]),
            (
                "ldap:username".to_owned(),
                name.map(str::to_owned).into_iter().collect(),
            ),
            ("ldap:groups".to_owned(), groups),
        ]);
        Ok(VerifiedIdentity {
            subject: normalize_dn(&entry.dn),
            origin: UNIQUE_IDS
                .iter()
                .find_map(|attribute| value(entry, attribute))
                .map(hex)
                .unwrap_or_default(),
            display_name: name.map(str::to_owned),
            claims: Claims {
                fingerprint: String::new(),
                policies: Vec::new(),
                groups: normalized.into_iter().collect(),
                attributes,
            },
        })
    }

    /// What the directory now says about a known user. `None` if it could no longer sign in.
    pub async fn look_up(
        &mut self,
        dn: &str,
        known_name: Option<&str>,
    ) -> Result<Option<VerifiedIdentity>, SignInError> {
        let is_in = |base: &String| format!(",{dn}").ends_with(&format!(",{}", normalize_dn(base)));
        if !self.settings.user_bases.iter().any(is_in) {
            return Ok(None);
        }
        // The name may have changed. A wildcard is the second choice, because some attributes do not
        // support it.
        for pattern in known_name
            .map(ldap_escape)
            .into_iter()
            .chain(["*".into()])
            .collect::<Vec<_>>()
        {
            if let Some(entry) = self.users(dn, Scope::Base, &pattern).await?.pop() {
                return self.identity_of(&entry, known_name).await.map(Some);
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disabled_and_expired_accounts_are_recognized() {
        let start_of_2020 = 1_577_836_800_000;
        for (attribute, value, expected) in [
            ("userAccountControl", "512", false),
            ("useraccountcontrol", "514", true),
            ("accountExpires", "0", false),
            ("accountExpires", "9223372036854775807", false),
            ("accountExpires", "132223104000000000", true),
            ("accountExpires", "132223104010000000", false),
            ("nsAccountLock", "TRUE", true),
            ("pwdAccountLockedTime", "000001010000Z", true),
            ("pwdAccountLockedTime", "20191231235900Z", false),
        ] {
            let entry = SearchEntry {
                dn: "cn=a".to_owned(),
                attrs: [(attribute.to_owned(), vec![value.to_owned()])].into(),
                bin_attrs: [].into(),
            };
            assert_eq!(
                is_disabled(&entry, start_of_2020),
                expected,
                "{attribute}: {value}"
            );
        }
    }
}
