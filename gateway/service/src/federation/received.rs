//! Describes what a provider said about a user, to explain why a sign-in was rejected.
//!
//! Always true: the text has a bounded length, and values only of the claims that decide access.

use minikv_config::provider::OidcSettings;
use serde_json::Value;

use super::claims::find;
use super::jwt::TokenClaims;

const MAX_CHARS: usize = 1_000;

/// JSON, which escapes control characters.
fn quoted(value: &Value) -> String {
    let text = value.to_string();
    match text.char_indices().nth(MAX_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

/// The names of all claims, as the settings would refer to them.
fn paths(prefix: &str, token: &TokenClaims) -> Vec<String> {
    token
        .iter()
        .flat_map(|(name, value)| match value {
            Value::Object(nested) => paths(&format!("{prefix}{name}."), nested),
            _ => vec![format!("{prefix}{name}")],
        })
        .collect()
}

pub(super) fn claim(token: &TokenClaims, name: &str) -> String {
    let value = find(token, name).map_or_else(|| "missing".to_owned(), quoted);
    format!("{name} is {value}")
}

pub(super) fn claims(settings: &OidcSettings, token: &TokenClaims) -> String {
    let mut parts = vec![format!(
        "Received claims: {}",
        quoted(&paths("", token).into())
    )];
    let used = settings
        .groups_claim
        .iter()
        .chain(&settings.policy_claim)
        .chain(settings.required_claims.keys());
    parts.extend(used.map(|name| claim(token, name)));
    parts.join("; ")
}

pub(super) fn groups(dns: &[String]) -> String {
    format!("Received groups: {}", quoted(&dns.into()))
}
