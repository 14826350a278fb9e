//! Validates the settings of an identity provider.

use minikv_config::provider::{
    LdapSettings, OidcSettings, ProviderDefinition, ProviderProtocol, ProviderSettings,
};
use minikv_config::users::is_word;
use minikv_model::object::network::host_and_port;

use super::{claims, ldap};
use crate::outbound::address::TargetUrl;
use crate::outbound::trust::Trusted;

/// The error says what to change.
pub fn check(new: &ProviderDefinition) -> Result<(), String> {
    // The name is also a role name in STS.
    if !is_word(&new.name) || new.name.len() > 64 {
        return Err(
            "the name of an identity provider must be 1 to 64 letters, digits or any of `-_.@+`"
                .to_owned(),
        );
    }
    if new
        .settings
        .ca
        .as_ref()
        .is_some_and(|pem| pem.len() > 128 << 10 || pem.contains("PRIVATE KEY"))
    {
        return Err("the provider's CA file must contain no private key, and at most 128 KiB of certificates".to_owned());
    }
    trusted(&new.settings)?;
    let has_secret = new
        .secret
        .as_ref()
        .is_some_and(|secret| !secret.expose().is_empty());
    match &new.settings.protocol {
        ProviderProtocol::Oidc(oidc) => check_oidc(&new.settings, oidc),
        ProviderProtocol::Ldap(ldap) => check_ldap(ldap, has_secret),
    }
}

fn check_oidc(settings: &ProviderSettings, oidc: &OidcSettings) -> Result<(), String> {
    http_url(&oidc.url, settings.allow_plaintext)?;
    if let Some(uri) = &oidc.redirect_uri {
        http_url(uri, true)?;
    }
    if oidc.client_id.is_empty() {
        return Err("the client ID is missing".to_owned());
    }
    if let Some(claim) = oidc
        .required_claims
        .keys()
        .find(|claim| claims::is_per_token(claim))
    {
        return Err(format!(
            "the claim {claim} differs for each token, and cannot be required"
        ));
    }
    // Public issuers give anyone a token for any audience.
    if !settings.policies.is_empty() && oidc.required_claims.is_empty() {
        return Err("anyone with a token from this issuer would get the fixed policies; restrict them with --require-claim NAME=VALUE, or admit everyone with --require-claim 'sub=*'".to_owned());
    }
    Ok(())
}

fn check_ldap(settings: &LdapSettings, has_password: bool) -> Result<(), String> {
    ldap_address(&settings.url)?;
    if settings.bind_dn.is_empty() == has_password {
        return Err(
            "specify both a bind DN and its password, or neither for anonymous searches".to_owned(),
        );
    }
    if settings.user_bases.is_empty() {
        return Err("the base DN for user searches is missing".to_owned());
    }
    let (users, groups) = (&settings.user_filter, &settings.group_filter);
    if !users.contains("%s")
        || users.contains("%d")
        || ldap3::parse_filter(ldap::fill(users, "*", "")).is_err()
    {
        return Err(format!(
            "the user filter must be an LDAP filter in which %s stands for the user name, such as (uid=%s), not {users}"
        ));
    }
    if !(groups.contains("%s") || groups.contains("%d"))
        || ldap3::parse_filter(ldap::fill(groups, "a", "a")).is_err()
    {
        return Err(format!(
            "the group filter must be an LDAP filter that contains %d or %s, such as (member=%d), not {groups}"
        ));
    }
    if !(5..=86_400).contains(&settings.sync_seconds) {
        return Err("the sync interval must be between 5 seconds and 1 day".to_owned());
    }
    Ok(())
}

pub(super) fn trusted(settings: &ProviderSettings) -> Result<Trusted, String> {
    match &settings.ca {
        Some(pem) => Ok(Trusted {
            system: settings.system_cas,
            ..Trusted::of_pem(pem, "--provider-ca-cert")?
        }),
        None => Ok(Trusted::system()),
    }
}

/// Also applied to the URLs in a discovery document.
pub(super) fn http_url(text: &str, allow_plaintext: bool) -> Result<TargetUrl, String> {
    let url = TargetUrl::parse(text).map_err(|error| error.to_string())?;
    if !url.is_https() && !allow_plaintext {
        return Err(format!(
            "{url} does not use TLS; use https://, or pass --allow-plaintext"
        ));
    }
    Ok(url)
}

/// The host and port of an LDAP URL.
pub(super) fn ldap_address(text: &str) -> Result<TargetUrl, String> {
    let invalid =
        || "an LDAP URL must have the form ldaps://HOST[:PORT] or ldap://HOST[:PORT]".to_owned();
    let (default_port, rest) = match text.split_once("://") {
        Some(("ldaps", rest)) => (636, rest),
        Some(("ldap", rest)) => (389, rest),
        _ => return Err(invalid()),
    };
    let (host, port) =
        host_and_port(rest.trim_end_matches('/'), default_port).ok_or_else(invalid)?;
    Ok(TargetUrl::origin(false, &host, port))
}
