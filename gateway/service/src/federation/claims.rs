//! Rules for the claims of an OpenID Connect token: which provider must verify them, and what they
//! say about the user.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64URL;
use minikv_config::provider::{OidcSettings, ProviderSettings, claim_key};
use minikv_model::auth::policy::keys::EMPTY_CLAIMS;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use serde_json::Value;

use super::SignInError;
use super::jwt::{TokenClaims, issuer_names};
use super::oidc::configured_issuer;
use crate::tenancy::identity::providers::StoredProvider;
use crate::tenancy::identity::rows::{Claims, split_policy_claim};
use crate::tenancy::identity::sign_in::VerifiedIdentity;

/// Whether a claim differs between the tokens of one user. Such claims are not stored, so that equal
/// identities can share a session.
pub(super) fn is_per_token(claim: &str) -> bool {
    const CLAIMS: [&str; 17] = [
        "aio",
        "at_hash",
        "auth_time",
        "c_hash",
        "exp",
        "iat",
        "jti",
        "kubernetes.io.node",
        "kubernetes.io.pod",
        "kubernetes.io.warnafter",
        "nbf",
        "nonce",
        "rh",
        "s_hash",
        "session_state",
        "sid",
        "uti",
    ];
    CLAIMS.contains(&claim)
}

/// The end of the role ARN that MinIO derives for a client.
fn role_id_in_minio(client_id: &str) -> String {
    BASE64URL.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, client_id.as_bytes()))
}

/// Finds a claim by its name or, if it is nested, by a path such as `realm_access.roles`. Names may
/// contain dots themselves, as in `kubernetes.io.namespace`.
pub(super) fn find<'a>(claims: &'a TokenClaims, path: &str) -> Option<&'a Value> {
    claims.get(path).or_else(|| {
        path.match_indices('.')
            .find_map(|(at, _)| find(claims.get(&path[..at])?.as_object()?, &path[at + 1..]))
    })
}

fn texts(value: Option<&Value>) -> Vec<String> {
    match value {
        Some(Value::String(text)) => vec![text.clone()],
        Some(Value::Array(items)) => items.iter().flat_map(|item| texts(Some(item))).collect(),
        Some(scalar @ (Value::Bool(_) | Value::Number(_))) => vec![scalar.to_string()],
        _ => Vec::new(),
    }
}

/// Adds the claims as condition keys. Nested claims get their path as the name.
fn flatten(prefix: &str, claims: &TokenClaims, attributes: &mut BTreeMap<String, Vec<String>>) {
    for (claim, value) in claims {
        let (path, lowercase) = (format!("{prefix}{claim}"), claim.to_ascii_lowercase());
        // Condition keys ignore case, and `Sub` must not replace `sub`.
        if is_per_token(&path) || (*claim != lowercase && claims.contains_key(&lowercase)) {
            continue;
        }
        match value {
            Value::Object(nested) => flatten(&format!("{path}."), nested, attributes),
            value => _ = attributes.insert(claim_key(&path), texts(Some(value))),
        }
    }
}

/// The identity in claims that have been verified.
pub fn identity_of(settings: &OidcSettings, token: &TokenClaims) -> VerifiedIdentity {
    let text = |claim: &str| token.get(claim).and_then(Value::as_str).map(str::to_owned);
    let configured = |claim: &Option<String>| claim.as_ref().and_then(|claim| find(token, claim));
    let mut attributes = BTreeMap::new();
    flatten("", token, &mut attributes);
    for claim in settings.required_claims.keys() {
        attributes.insert(claim_key(claim), texts(find(token, claim)));
    }
    let empty: Vec<String> = attributes
        .iter()
        .filter(|(_, values)| matches!(values.as_slice(), [only] if only.is_empty()))
        .map(|(key, _)| key.clone())
        .collect();
    attributes.insert(EMPTY_CLAIMS.to_owned(), empty);
    // An empty value would turn the resource `${jwt:name}*` into `*`.
    attributes.retain(|_, values| {
        values.retain(|value| !value.is_empty());
        !values.is_empty()
    });
    let policies = split_policy_claim(&texts(configured(&settings.policy_claim)));
    let mut groups = texts(configured(&settings.groups_claim));
    groups.sort_unstable();
    groups.dedup();
    VerifiedIdentity {
        subject: text("sub").unwrap_or_default(),
        origin: text("iss").unwrap_or_default(),
        display_name: ["preferred_username", "email", "name"]
            .into_iter()
            .find_map(text)
            .map(|name| format!("{name:.128}")),
        claims: Claims {
            fingerprint: settings.fingerprint(),
            policies,
            groups,
            attributes,
        },
    }
}

/// A claim that decides access, and that the provider says it has left out. Microsoft Entra replaces
/// a long list of groups with `_claim_names` or `hasgroups`.
pub(super) fn omitted<'a>(settings: &'a OidcSettings, token: &TokenClaims) -> Option<&'a str> {
    let has_groups = texts(token.get("hasgroups"))
        .iter()
        .any(|value| value.eq_ignore_ascii_case("true"));
    let elsewhere = token.get("_claim_names");
    let used = settings.groups_claim.iter().chain(&settings.policy_claim);
    used.map(String::as_str).find(|&claim| {
        let lists_groups = claim == "groups" || settings.groups_claim.as_deref() == Some(claim);
        elsewhere.is_some_and(|names| names.get(claim).is_some())
            || (has_groups && lists_groups && texts(find(token, claim)).is_empty())
    })
}

pub(super) fn is_for_client(settings: &OidcSettings, token: &TokenClaims) -> bool {
    let names_client = |claim| texts(token.get(claim)).contains(&settings.client_id);
    names_client("aud") || (settings.accept_authorized_party && names_client("azp"))
}

/// Whether a token names the provider's issuer and client. A provider with fixed policies matches
/// only with MinIO's ID of its role, and any other provider only without one. Verifies nothing.
pub fn is_provider_of_token(
    settings: &ProviderSettings,
    token: &TokenClaims,
    minio_role: Option<&str>,
) -> bool {
    let Some(oidc) = settings.oidc() else {
        return false;
    };
    let issuer = token.get("iss").and_then(Value::as_str).unwrap_or_default();
    let role = (!settings.policies.is_empty()).then(|| role_id_in_minio(&oidc.client_id));
    role.as_deref() == minio_role
        && is_for_client(oidc, token)
        && configured_issuer(oidc)
            .is_none_or(|expected| issuer_names(expected).contains(&issuer.trim_end_matches('/')))
}

/// The provider that `role` names. Otherwise, the only one without fixed policies that matches the
/// token's issuer and audience, because SDKs require a role even if the claims determine access.
pub(super) fn provider_for(
    providers: Vec<StoredProvider>,
    token: &TokenClaims,
    role: &str,
) -> Result<StoredProvider, SignInError> {
    let (mut by_minio_role, mut by_token) = (Vec::new(), Vec::new());
    for provider in providers {
        let settings = &provider.row.settings;
        if provider.name == role && settings.oidc().is_some() {
            return Ok(provider);
        }
        if is_provider_of_token(settings, token, None) {
            by_token.push(provider);
        } else if is_provider_of_token(settings, token, Some(role)) {
            by_minio_role.push(provider);
        }
    }
    let matching = if by_minio_role.is_empty() {
        by_token
    } else {
        by_minio_role
    };
    let [provider] = <[_; 1]>::try_from(matching).map_err(|matching| {
        SignInError::Invalid(format!(
            "RoleArn does not name an identity provider, and {} providers without fixed policies match the token's issuer and audience; use the role ARN that minikv idp ls shows",
            matching.len()
        ))
    })?;
    Ok(provider)
}
