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
//!
//! Elsewhere: what an entry's attributes mean (`ldap_entry`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use ldap3::controls::{Control, ControlType, PagedResults};
use ldap3::{
    Ldap, LdapConnAsync, LdapConnSettings, LdapError, LdapResult, Scope, SearchEntry, StdStream,
    ldap_escape,
};
use minikv_base::env::clock;
use minikv_base::env::task::{self, JoinHandle};
use minikv_config::provider::{LdapSettings, ProviderSettings};
use minikv_model::auth::external_name::{self, normalize_dn};
use minikv_model::auth::policy::keys::LOGIN_NAMES;
use minikv_model::object::etag::hex;
use parking_lot::Mutex;
use secrecy::{ExposeSecret, SecretString};
use tokio::sync::Semaphore;

use super::guesses::{Guesser, Guesses};
use super::ldap_entry::{self, is_disabled, texts, value};
use super::settings::{ldap_address, trusted};
use super::{MAX_WAITING_SIGN_INS, SignInError, TIMEOUT};
use crate::outbound::address::TargetUrl;
use crate::outbound::client::connect_tcp;
use crate::outbound::trust::unverified_connector;
use crate::tenancy::identity::rows::{Claims, External};
use crate::tenancy::identity::sign_in::{VerifiedIdentity, are_too_large};

const SIZE_LIMIT_EXCEEDED: u32 = 4;
const ADMIN_LIMIT_EXCEEDED: u32 = 11;
const NO_SUCH_OBJECT: u32 = 32;
const INVALID_CREDENTIALS: u32 = 49;
/// How directories reject the bind of an account that is locked, inactive or has no password:
/// constraintViolation, noSuchObject, inappropriateAuthentication, insufficientAccessRights and
/// unwillingToPerform.
const ACCOUNT_REJECTED: [u32; 5] = [19, NO_SUCH_OBJECT, 48, 50, 53];
/// Active Directory's matching rule that follows nested groups.
const IN_CHAIN: &str = ":1.2.840.113556.1.4.1941:";
/// Attributes that tell apart entries that have had the same DN.
const UNIQUE_IDS: [&str; 3] = ["entryUUID", "objectGUID", "nsUniqueId"];
const NO_ATTRIBUTES: [&str; 1] = ["1.1"];
const MAX_USER_BYTES: usize = 256;
/// Active Directory's default `MaxPageSize`.
const MAX_PAGE_SIZE: usize = 1_000;
/// Ends a paged search that returns more groups than a user's row can hold.
const MAX_ENTRIES: usize = 10_000;

pub(super) struct LdapClient {
    settings: LdapSettings,
    address: TargetUrl,
    starts_tls: bool,
    tls: Arc<rustls::ClientConfig>,
    password: Option<SecretString>,
    slots: Semaphore,
    guesses: Mutex<Guesses>,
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

/// Makes each test of `member` also hold for the group with this SID. The filter's other conditions
/// still apply to that group.
fn with_primary_group(filter: &str, sid: &str) -> String {
    let widen = |term: &str| {
        let attribute = term.split([':', '=']).next().unwrap_or_default();
        if attribute.eq_ignore_ascii_case("member") && term.contains("=%d)") {
            format!("|(objectSid={sid})({}", term.replacen(')', "))", 1))
        } else {
            term.to_owned()
        }
    };
    if !filter.starts_with('(') {
        return with_primary_group(&format!("({filter})"), sid);
    }
    filter.split('(').map(widen).collect::<Vec<_>>().join("(")
}

fn failed(what: &str, cause: impl std::fmt::Display) -> SignInError {
    SignInError::Provider(format!("{what} failed: {cause}"))
}

/// The cookie that requests the next page. Empty after the last one.
fn next_page(result: &LdapResult) -> Vec<u8> {
    let cookie = result.ctrls.iter().find_map(|control| match control {
        Control(Some(ControlType::PagedResults), raw) => Some(raw.parse::<PagedResults>().cookie),
        _ => None,
    });
    cookie.unwrap_or_default()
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
            guesses: Mutex::default(),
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
        client: Option<IpAddr>,
    ) -> Result<VerifiedIdentity, SignInError> {
        // One message for both, so that it does not reveal which users exist.
        let incorrect = || SignInError::Invalid(SignInError::IncorrectPassword.to_string());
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
        let guesser = Guesser::new(client, &entry.dn);
        if !self.guesses.lock().allows(&guesser, clock::now()) {
            tracing::info!(
                dn = entry.dn,
                ?client,
                "too many incorrect passwords from this address; not checking this one"
            );
            return Err(SignInError::IncorrectPassword);
        }
        let result = request(
            "checking the password",
            connection.ldap.simple_bind(&entry.dn, password),
        )
        .await?;
        match result.rc {
            0 => Ok(identity),
            INVALID_CREDENTIALS => {
                self.guesses.lock().record_failure(guesser, clock::now());
                Err(SignInError::IncorrectPassword)
            }
            code if ACCOUNT_REJECTED.contains(&code) => {
                tracing::info!(dn = entry.dn, %result, "the directory rejected an account");
                Err(SignInError::IncorrectPassword)
            }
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
    /// Referrals are not followed. Pages (RFC 2696) are requested only after a result was truncated,
    /// because OpenLDAP can be set to reject any request for them.
    fn search<'a>(
        &'a mut self,
        base: &'a str,
        scope: Scope,
        filter: &'a str,
        attributes: &'a [&str],
    ) -> BoxFuture<'a, Result<Vec<SearchEntry>, SignInError>> {
        Box::pin(async move {
            let what = format!("searching {base}");
            let (mut entries, mut cookie, mut page_size) = (Vec::new(), Vec::new(), None);
            // The number of requests is limited too, because a page may be empty.
            for _ in 0..MAX_ENTRIES {
                if let Some(size) = page_size {
                    self.ldap.with_controls(PagedResults { size, cookie });
                }
                let search = async {
                    let found = self.ldap.search(base, scope, filter, attributes).await?;
                    entries.extend(found.0.into_iter().map(SearchEntry::construct));
                    Ok((next_page(&found.1), found.1))
                };
                let response = request(&what, search).await;
                self.is_broken |= response.is_err();
                let (next, result) = response?;
                cookie = next;
                match (result.rc, page_size) {
                    (0, _) if cookie.is_empty() => return Ok(entries),
                    (0, _) if entries.len() > MAX_ENTRIES => break,
                    (0, _) => {}
                    (NO_SUCH_OBJECT, None) if scope == Scope::Base => return Ok(Vec::new()),
                    (SIZE_LIMIT_EXCEEDED, None) => {
                        page_size = Some(entries.len().clamp(1, MAX_PAGE_SIZE) as i32);
                        entries.clear();
                    }
                    // OpenLDAP rejects a page size above `size.pr`, instead of lowering it.
                    (ADMIN_LIMIT_EXCEEDED, Some(size @ 2..)) if entries.is_empty() => {
                        page_size = Some(size / 2);
                    }
                    (SIZE_LIMIT_EXCEEDED | ADMIN_LIMIT_EXCEEDED, _) => {
                        let fix = "raise the search account's size limit, or narrow the filter";
                        return Err(failed(&what, format!("{result}; {fix}")));
                    }
                    _ => return Err(failed(&what, result)),
                }
            }
            let cause = format!("there are over {MAX_ENTRIES} results; narrow the filter");
            Err(failed(&what, cause))
        })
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
            &ldap_entry::account_attributes()[..],
            name_attribute(filter).as_slice(),
        ]
        .concat();
        let mut entries = self
            .search(base, scope, &fill(filter, pattern, ""), &attributes)
            .await?;
        entries.retain(|entry| !entry.dn.is_empty() && !is_disabled(entry, clock::cluster_ms()));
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

    /// The DNs of the groups that the user is in under any of its names.
    async fn groups_of(
        &mut self,
        entry: &SearchEntry,
        names: &[&str],
    ) -> Result<Vec<String>, SignInError> {
        let mut template = self.settings.group_filter.clone();
        let mut members = vec![entry.dn.clone()];
        if let Some(sid) = ldap_entry::primary_group_sid(entry) {
            template = with_primary_group(&template, &sid);
            // The primary group may be outside the group bases, and yet be nested in a group there.
            if template.contains(IN_CHAIN)
                && let Some(domain) = ldap_entry::domain_of(&entry.dn)
            {
                members.extend(self.dns(&domain, &format!("(objectSid={sid})")).await?);
            }
        }
        let mut filters = BTreeSet::new();
        for name in names {
            for dn in &members {
                filters.insert(fill(&template, &ldap_escape(*name), &ldap_escape(dn)));
            }
        }
        let mut groups = Vec::new();
        for base in &self.settings.group_bases {
            for filter in &filters {
                groups.extend(self.dns(base, filter).await?);
            }
        }
        Ok(groups)
    }

    async fn dns(&mut self, base: &str, filter: &str) -> Result<Vec<String>, SignInError> {
        let entries = self
            .search(base, Scope::Subtree, filter, &NO_ATTRIBUTES)
            .await?;
        Ok(entries.into_iter().map(|entry| entry.dn).collect())
    }

    /// The directory's spelling of the user name takes precedence over `known_name`, so that typing
    /// it differently changes neither the groups nor `${ldap:username}`.
    async fn identity_of(
        &mut self,
        entry: &SearchEntry,
        known_name: Option<&str>,
    ) -> Result<VerifiedIdentity, SignInError> {
        let reported = name_attribute(&self.settings.user_filter)
            .map(|attribute| texts(entry, attribute))
            .unwrap_or_default();
        let mut names = Vec::new();
        for &name in &reported {
            // A user who can edit the attribute must not take another user's name.
            if Some(name) == known_name || self.find_users(name).await?.len() <= 1 {
                names.push(name);
            }
        }
        let name = reported
            .first()
            .copied()
            .filter(|lowest| names.contains(lowest))
            .or(known_name);
        names.push(name.unwrap_or_default());
        let mut groups = self.groups_of(entry, &names).await?;
        // Policies may spell a DN as the directory does, or in its normalized form.
        let normalized: BTreeSet<String> = groups.iter().map(|dn| normalize_dn(dn)).collect();
        groups.extend(normalized.iter().cloned());
        groups.sort_unstable();
        groups.dedup();
        let mut attributes = BTreeMap::from([
            ("ldap:user".to_owned(), vec![entry.dn.clone()]),
            (
                "ldap:username".to_owned(),
                name.map(str::to_owned).into_iter().collect(),
            ),
            ("ldap:groups".to_owned(), groups),
        ]);
        if reported.len() > 1 {
            let logins = reported.iter().map(|login| (*login).to_owned());
            attributes.insert(LOGIN_NAMES.to_owned(), logins.collect());
        }
        let mut claims = Claims {
            groups: normalized.into_iter().collect(),
            attributes,
            ..Claims::default()
        };
        // Conditions match a DN in any spelling, so the directory's is kept only if it fits.
        if are_too_large(&claims) {
            let groups = claims.groups.clone();
            claims.attributes.insert("ldap:groups".to_owned(), groups);
        }
        Ok(VerifiedIdentity {
            subject: normalize_dn(&entry.dn),
            origin: UNIQUE_IDS
                .iter()
                .find_map(|attribute| value(entry, attribute))
                .map(hex)
                .unwrap_or_default(),
            display_name: name.map(str::to_owned),
            claims,
        })
    }

    /// What the directory now says about a known user. `None` if it could no longer sign in.
    pub(crate) async fn look_up(
        &mut self,
        subject: &str,
        known: &External,
    ) -> Result<Option<VerifiedIdentity>, SignInError> {
        let is_in = |base: &String| ldap_entry::is_within(subject, base);
        if !self.settings.user_bases.iter().any(is_in) {
            return Ok(None);
        }
        // The directory's own spelling comes first. A user that was imported, or created by an
        // administrator, has none yet.
        let stored = known.claims.attributes.get("ldap:user");
        let mut dns = stored.cloned().unwrap_or_default();
        dns.extend(ldap_entry::spellings(subject));
        dns.dedup_by(|a, b| a.eq_ignore_ascii_case(b));
        // The name may have changed. A wildcard is the second choice, because some attributes do not
        // support it.
        let known_name = known.display_name.as_deref();
        let patterns: Vec<_> = known_name
            .map(ldap_escape)
            .into_iter()
            .chain(["*".into()])
            .collect();
        for dn in &dns {
            for pattern in &patterns {
                if let Some(entry) = self.users(dn, Scope::Base, pattern).await?.pop() {
                    return self.identity_of(&entry, known_name).await.map(Some);
                }
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn primary_group_must_meet_the_other_conditions_of_the_filter() {
        for (filter, expected) in [
            ("member=%d", "(|(objectSid=S)(member=%d))"),
            (
                "(&(Member:1.2:=%d)(cn=s3-*))",
                "(&(|(objectSid=S)(Member:1.2:=%d))(cn=s3-*))",
            ),
            ("(managedBy=%d)", "(managedBy=%d)"),
        ] {
            assert_eq!(with_primary_group(filter, "S"), expected);
        }
    }
}
