//! The stored definition of a target, as configured by root.
//!
//! Always true: its token is stored encrypted and bound to this name and URL, so write access to
//! the row is not enough to redirect the token.

use bytes::Bytes;
use minikv_model::object::encryption::ring::KeyRing;
use secrecy::SecretString;
use serde::{Deserialize, Serialize};

use super::address::TargetUrl;
use super::client::{OutboundClient, SendError};
use super::tenants::AllowedTenants;
use super::webhook::Post;
use crate::tenancy::identity::sealed::{SealError, Sealed};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Definition {
    pub url: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token: Option<Sealed>,
    /// Milliseconds since 1970.
    pub created_ms: u64,
    #[serde(default, skip_serializing_if = "AllowedTenants::is_unrestricted")]
    pub tenants: AllowedTenants,
}

/// The identity that the token is bound to. It cannot collide with an access key.
fn holder(name: &str, url: &str) -> String {
    format!("target {name} {url}")
}

impl Definition {
    pub fn new(
        name: &str,
        url: &TargetUrl,
        token: Option<&SecretString>,
        ring: &KeyRing,
        created_ms: u64,
    ) -> Result<Definition, SealError> {
        let url = url.to_string();
        let holder = holder(name, &url);
        let token = token.map(|token| Sealed::new(&holder, token, ring));
        Ok(Definition {
            token: token.transpose()?,
            url,
            created_ms,
            tenants: AllowedTenants::default(),
        })
    }

    pub fn encode(&self) -> Bytes {
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    /// Returns `None` if the row cannot be decoded.
    pub fn decode(row: &[u8]) -> Option<Definition> {
        serde_json::from_slice(row).ok()
    }

    pub fn has_token(&self) -> bool {
        self.token.is_some()
    }

    /// Creates a sender for this target.
    pub fn post(&self, name: &str, ring: &KeyRing) -> Result<Post, SendError> {
        let url = TargetUrl::parse(&self.url)?;
        let holder = holder(name, &self.url);
        let token = self.token.as_ref().map(|token| token.open(&holder, ring));
        let token = token.transpose().map_err(|_| {
            SendError::Token(format!(
                "its token cannot be decrypted with this server's key ring; set it again: minikv target add {name} --url {} --token-file FILE",
                self.url
            ))
        })?;
        let client = OutboundClient::new(url);
        Ok(Post { client, token })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_model::object::encryption::keys::MasterKey;
    use zeroize::Zeroizing;

    use super::*;

    #[test]
    fn target_token_is_sent_only_to_its_own_url() {
        let key = MasterKey::of_random(Zeroizing::new([1; 32]));
        let ring = KeyRing::new("minikv", key).unwrap();
        let url = TargetUrl::parse("http://127.0.0.1:1/").unwrap();
        let token = SecretString::from("canary");
        let made = Definition::new("hooks", &url, Some(&token), &ring, 5).unwrap();
        let row = made.encode();
        assert!(!String::from_utf8_lossy(&row).contains("canary"));
        let read = Definition::decode(&row).unwrap();
        assert_eq!(read, made);
        let opens = |definition: &Definition, name| definition.post(name, &ring).is_ok();
        assert!(opens(&read, "hooks") && !opens(&read, "other"));
        let moved = Definition {
            url: "http://127.0.0.1:2/".to_owned(),
            ..read
        };
        assert!(!opens(&moved, "hooks"));
    }
}
