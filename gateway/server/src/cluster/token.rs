//! Join tokens: printed by `minikv cluster token`, and presented by a new node or gateway.
//!
//! ```text
//!   base64url( cluster id 16 | fingerprint of the cluster's CA 32 | what it admits 8 | HMAC-SHA256 of all that 32 )
//!     what it admits:   0 | a node, until this second since 1970      1 | gateways; number of the token in the list
//! ```
//! Always true:
//! * the new node trusts only a server whose certificate is issued by the CA in the token;
//! * the cluster accepts only tokens that it issued. The HMAC key is derived from the CA's private
//!   key, which no new node has;
//! * a node token expires after a day, and node tokens are not recorded. A gateway token is valid
//!   for every start of every gateway until it is removed from the list (`gateway_tokens`);
//! * a node token does not admit a gateway, and vice versa.

use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use minikv_config::Secret;
use sha2::Sha256;

pub(crate) const VALID_SECONDS: u64 = 24 * 3600;

const BODY: usize = 16 + 32 + 8;
const LEN: usize = BODY + 32;
const FOR_GATEWAYS: u64 = 1 << 63;

/// The role that a token admits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JoinRole {
    Node {
        /// Seconds since 1970.
        until: u64,
    },
    Gateways {
        /// Number of the token.
        number: u32,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JoinToken {
    pub cluster: u128,
    pub fingerprint: [u8; 32],
    pub admits: JoinRole,
    mac: [u8; 32],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TokenError {
    #[error("invalid join token; run `minikv cluster token` on a running node to get one")]
    Form,
    #[error("the join token belongs to another cluster")]
    OtherCluster,
    #[error(
        "the join token has expired; run `minikv cluster token` on a running node to get a new one"
    )]
    Expired,
    #[error(
        "this token admits gateways only; run `minikv cluster token` on a running node to get one for a storage node"
    )]
    ForGateways,
    #[error(
        "this token is for storage nodes and expires; run `minikv cluster token --role gateway` on a running node to get one for gateways"
    )]
    ForNodes,
    #[error(
        "the token was revoked; run `minikv cluster token --role gateway` on a running node to get a new one"
    )]
    Revoked,
    #[error(
        "the join token is not genuine; run `minikv cluster token` on a running node to get one"
    )]
    Forged,
}

fn mac_of(authority: &str, body: &[u8]) -> Hmac<Sha256> {
    let key = Hmac::<Sha256>::new_from_slice(authority.as_bytes());
    let mut mac = key.expect("HMAC accepts keys of any length");
    mac.update(b"minikv join token\0");
    mac.update(body);
    mac
}

impl JoinRole {
    /// Admits a node that joins within a day.
    pub fn node(now: u64) -> JoinRole {
        JoinRole::Node {
            until: now + VALID_SECONDS,
        }
    }

    fn to_bytes(self) -> [u8; 8] {
        let bits = match self {
            JoinRole::Node { until } => until & !FOR_GATEWAYS,
            JoinRole::Gateways { number } => FOR_GATEWAYS | u64::from(number),
        };
        bits.to_be_bytes()
    }

    fn of_bytes(bytes: [u8; 8]) -> JoinRole {
        match u64::from_be_bytes(bytes) {
            bits if bits & FOR_GATEWAYS == 0 => JoinRole::Node { until: bits },
            bits => JoinRole::Gateways {
                number: bits as u32,
            },
        }
    }
}

impl JoinToken {
    /// `authority`: the text of the cluster's CA with its private key.
    pub fn new(
        cluster: u128,
        fingerprint: [u8; 32],
        authority: &str,
        admits: JoinRole,
    ) -> JoinToken {
        let mut token = JoinToken {
            cluster,
            fingerprint,
            admits,
            mac: [0; 32],
        };
        token.mac = mac_of(authority, &token.body())
            .finalize()
            .into_bytes()
            .into();
        token
    }

    fn body(&self) -> [u8; BODY] {
        let mut body = [0; BODY];
        body[..16].copy_from_slice(&self.cluster.to_be_bytes());
        body[16..48].copy_from_slice(&self.fingerprint);
        body[48..].copy_from_slice(&self.admits.to_bytes());
        body
    }

    /// Checks whether the bearer of this token may join. Does not check for revocation.
    pub fn check(&self, cluster: u128, authority: &str, now: u64) -> Result<(), TokenError> {
        if self.cluster != cluster {
            return Err(TokenError::OtherCluster);
        }
        let mac = mac_of(authority, &self.body());
        mac.verify_slice(&self.mac)
            .map_err(|_| TokenError::Forged)?;
        match self.admits {
            JoinRole::Node { until } if now > until => Err(TokenError::Expired),
            _ => Ok(()),
        }
    }

    pub fn text(&self) -> Secret {
        Secret::new(URL_SAFE_NO_PAD.encode([&self.body()[..], &self.mac].concat()))
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<JoinToken, TokenError> {
        let bytes = URL_SAFE_NO_PAD.decode(text.trim());
        let bytes: [u8; LEN] = bytes
            .map_err(|_| TokenError::Form)?
            .try_into()
            .map_err(|_| TokenError::Form)?;
        let (cluster, rest) = bytes.split_at(16);
        let (fingerprint, rest) = rest.split_at(32);
        let (admits, mac) = rest.split_at(8);
        Ok(JoinToken {
            cluster: u128::from_be_bytes(cluster.try_into().map_err(|_| TokenError::Form)?),
            fingerprint: fingerprint.try_into().map_err(|_| TokenError::Form)?,
            admits: JoinRole::of_bytes(admits.try_into().map_err(|_| TokenError::Form)?),
            mac: mac.try_into().map_err(|_| TokenError::Form)?,
        })
    }
}

/// Parses the `join` setting into a token and node addresses.
pub(crate) fn parse_join(text: &str) -> Result<(JoinToken, Vec<String>), TokenError> {
    let (token, addresses) = text.trim().split_once('@').ok_or(TokenError::Form)?;
    let addresses = addresses.split(',').map(str::trim);
    let addresses: Vec<String> = addresses
        .filter(|address| !address.is_empty())
        .map(str::to_owned)
        .collect();
    match addresses.is_empty() {
        true => Err(TokenError::Form),
        false => Ok((token.parse()?, addresses)),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const CA: &str = "the CA's certificate and key";

    #[test]
    fn token_is_valid_for_a_day_and_only_for_its_cluster() {
        let token = JoinToken::new(7, [5; 32], CA, JoinRole::node(1000));
        let shown = format!("{}@node-1:9002\n", token.text().expose());
        let (read, addresses) = parse_join(&shown).unwrap();
        assert_eq!((read, addresses), (token, vec!["node-1:9002".to_owned()]));
        assert_eq!(read.check(7, CA, 1000 + VALID_SECONDS), Ok(()));
        assert_eq!(
            read.check(7, CA, 1001 + VALID_SECONDS),
            Err(TokenError::Expired)
        );
        assert_eq!(read.check(8, CA, 1000), Err(TokenError::OtherCluster));
        assert_eq!(read.check(7, "another CA", 1000), Err(TokenError::Forged));
    }

    /// The token stays in a gateway's settings. The gateway may restart a year later, when the node
    /// listed with the token is gone.
    #[test]
    fn gateway_token_does_not_expire_and_lists_several_nodes() {
        let admits = JoinRole::Gateways { number: 3 };
        let token = JoinToken::new(7, [5; 32], CA, admits);
        let shown = format!("{}@node-1:9002, [fd00::2]:9002", token.text().expose());
        let (read, addresses) = parse_join(&shown).unwrap();
        assert_eq!(read.admits, admits);
        assert_eq!(addresses, ["node-1:9002", "[fd00::2]:9002"]);
        assert_eq!(read.check(7, CA, 1 << 40), Ok(()));
    }

    /// Changing the expiry, or any other field, invalidates the token.
    #[test]
    fn modified_token_is_rejected() {
        let token = JoinToken::new(7, [5; 32], CA, JoinRole::node(1000));
        for admits in [JoinRole::node(1001), JoinRole::Gateways { number: 1 }] {
            let changed = JoinToken { admits, ..token };
            assert_eq!(changed.check(7, CA, 1000), Err(TokenError::Forged));
        }
        for text in ["", "@", "@host:1", "abc@host:1", "host:9002"] {
            assert_eq!(parse_join(text).unwrap_err(), TokenError::Form, "{text}");
        }
    }
}
