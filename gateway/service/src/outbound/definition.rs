//! The stored definition of a target, as configured by root (docs/internals/formats/targets.md).
//!
//! Always true:
//! * its secrets are stored encrypted and bound to its name, URL and other options, so write access
//!   to the row is not enough to redirect them;
//! * a webhook with at most a token is stored as it was before cluster version 16.

use std::collections::BTreeMap;

use bytes::Bytes;
use minikv_config::targets::{TargetOptions, TargetSettings, is_secret};
use minikv_model::object::encryption::ring::{KeyRing, LOCKED};
use minikv_model::object::json;
use minikv_model::object::target_kind::TargetKind;
use secrecy::ExposeSecret;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::address::{self, TargetUrl};
use super::client::SendError;
use super::sender::tls_connector;
use super::tenants::AllowedTenants;
use crate::tenancy::identity::change::ChangeError;
use crate::tenancy::identity::sealed::Sealed;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Definition {
    pub url: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token: Option<Sealed>,
    /// Milliseconds since 1970.
    pub created_ms: u64,
    #[serde(default, skip_serializing_if = "AllowedTenants::is_unrestricted")]
    pub tenants: AllowedTenants,
    /// Without secrets.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub options: TargetOptions,
    /// Without the token.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    secrets: BTreeMap<String, Sealed>,
    /// Whether `MINIO_NOTIFY_*` variables defined it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub from_environment: bool,
}

pub fn invalid(why: impl ToString) -> ChangeError {
    ChangeError::Invalid(why.to_string())
}

impl Definition {
    /// What a new target starts from.
    pub fn blank() -> Definition {
        Definition {
            tenants: AllowedTenants::only_default(),
            ..Definition::default()
        }
    }

    /// Checks literal addresses and certificates, without using the network.
    pub fn new(
        settings: &TargetSettings,
        ring: &KeyRing,
        created_ms: u64,
    ) -> Result<Definition, ChangeError> {
        let literals = settings
            .servers
            .iter()
            .filter_map(|(host, _)| host.parse().ok());
        for address in literals {
            address::check(address).map_err(invalid)?;
        }
        tls_connector(settings).map_err(invalid)?;
        let (secrets, options): (Vec<_>, Vec<_>) = settings
            .options()
            .partition(|(option, _)| is_secret(option));
        let mut definition = Definition {
            url: match settings.kind {
                TargetKind::Webhook => TargetUrl::parse(&settings.url)
                    .map_err(invalid)?
                    .to_string(),
                _ => settings.url.clone(),
            },
            created_ms,
            options: options
                .into_iter()
                .map(|(option, value)| (option.to_owned(), value.to_owned()))
                .collect(),
            ..Definition::default()
        };
        for (option, value) in secrets {
            let holder = definition.holder(&settings.name, option);
            let sealed = Sealed::new(&holder, &value.into(), ring).map_err(invalid)?;
            definition.secrets.insert(option.to_owned(), sealed);
        }
        definition.token = definition.secrets.remove("token");
        Ok(definition)
    }

    /// The identity that a secret is bound to. It cannot collide with an access key.
    fn holder(&self, name: &str, option: &str) -> String {
        if option == "token" && self.options.is_empty() {
            return format!("target {name} {}", self.url);
        }
        format!(
            "target {name} {} {option} {}",
            self.url,
            json!(self.options)
        )
    }

    pub fn encode(&self) -> Bytes {
        json::encode(self).into()
    }

    /// Returns `None` if the row cannot be decoded.
    pub fn decode(row: &[u8]) -> Option<Definition> {
        serde_json::from_slice(row).ok()
    }

    pub(crate) fn has_token(&self) -> bool {
        self.token.is_some()
    }

    fn is_broker(&self) -> bool {
        TargetKind::from_url(&self.url).is_some_and(|(kind, _)| kind != TargetKind::Webhook)
    }

    /// Whether its events and rules are those of `minio_event`.
    pub(crate) fn has_minio_format(&self) -> bool {
        self.is_broker()
            || self
                .options
                .get("format")
                .is_some_and(|format| format == "minio")
    }

    pub fn secret_names(&self) -> Vec<String> {
        let token = self.token.as_ref().map(|_| "token".to_owned());
        self.secrets.keys().cloned().chain(token).collect()
    }

    /// `None` if the secret is not set, or cannot be decrypted.
    pub fn secret(&self, name: &str, option: &str, ring: &KeyRing) -> Option<String> {
        let sealed = match option {
            "token" => self.token.as_ref(),
            _ => self.secrets.get(option),
        };
        let secret = sealed?.open(&self.holder(name, option), ring).ok()?;
        Some(secret.expose_secret().to_owned())
    }

    /// Decrypts the secrets.
    pub fn settings(&self, name: &str, ring: &KeyRing) -> Result<TargetSettings, SendError> {
        let mut secrets = self.secrets.values().chain(&self.token);
        if secrets.any(|secret| secret.is_locked(ring)) {
            return Err(SendError::Token(format!(
                "its secrets cannot be decrypted yet: {LOCKED}"
            )));
        }
        let mut options = self.options.clone();
        for option in self.secret_names() {
            let secret = self.secret(name, &option, ring).ok_or_else(|| {
                SendError::Token(format!(
                    "its {option} cannot be decrypted with this server's key ring; set it again: minikv target add {name} --url {} --set-file {option}=FILE",
                    self.url
                ))
            })?;
            options.insert(option, secret);
        }
        TargetSettings::parse(name, &self.url, &options)
            .map_err(|error| SendError::Store(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_model::object::encryption::keys::MasterKey;
    use zeroize::Zeroizing;

    use super::*;

    fn ring() -> KeyRing {
        KeyRing::new("minikv", MasterKey::of_random(Zeroizing::new([1; 32]))).unwrap()
    }

    #[test]
    fn target_token_is_sent_only_to_its_own_url() {
        let options = [("token".to_owned(), "canary".to_owned())].into();
        let settings = TargetSettings::parse("hooks", "http://127.0.0.1:1/", &options).unwrap();
        let made = Definition::new(&settings, &ring(), 5).unwrap();
        let row = made.encode();
        assert!(!String::from_utf8_lossy(&row).contains("canary"));
        let read = Definition::decode(&row).unwrap();
        assert_eq!(read, made);
        let opens = |definition: &Definition, name| definition.settings(name, &ring()).is_ok();
        assert!(opens(&read, "hooks") && !opens(&read, "other"));
        let moved = Definition {
            url: "http://127.0.0.1:2/".to_owned(),
            ..read
        };
        assert!(!opens(&moved, "hooks"));
    }

    #[test]
    fn golden_broker_target_opens_only_with_its_own_options() {
        let row = include_str!("golden/target-16.json").trim().as_bytes();
        let mut read = Definition::decode(row).unwrap();
        assert_eq!(&*read.encode(), row);
        let settings = read.settings("events:redis", &ring()).unwrap();
        assert_eq!(settings.value("password"), "canary");
        read.options
            .insert("tls-skip-verify".to_owned(), "true".to_owned());
        assert!(read.settings("events:redis", &ring()).is_err());
    }
}
