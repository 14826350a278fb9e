//! Continuation tokens: where the next page of a listing starts.
//!
//! A token is the last name of a page with a keyed hash, so that clients cannot forge one. It is valid only for the bucket,
//! prefix and delimiter of its listing.
//!
//! ```text
//!   base64url( 1 | first 16 bytes of HMAC-SHA256(key, purpose, bucket, prefix, delimiter, name) | name )
//! ```
//! Always true: a valid token was issued by a gateway of this cluster for the same listing.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64URL;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use subtle::ConstantTimeEq;

/// Issues and verifies tokens. All gateways in a cluster use the same key.
#[derive(Clone)]
pub struct TokenKey([u8; 32]);

/// The listing that a token belongs to.
#[derive(Clone, Copy, Debug)]
pub struct ListingScope<'a> {
    /// The kind of listing.
    pub purpose: &'static str,
    pub bucket: u64,
    /// `prefix`.
    pub prefix: &'a str,
    /// `delimiter`.
    pub delimiter: &'a str,
}

const VERSION: u8 = 1;
const MAC_BYTES: usize = 16;

fn mac(key: &[u8], parts: &[&[u8]]) -> [u8; 32] {
    #[allow(clippy::expect_used, reason = "HMAC takes keys of any length")]
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    for part in parts {
        // Length-prefix each field so that different fields cannot produce the same bytes.
        mac.update(&(part.len() as u64).to_le_bytes());
        mac.update(part);
    }
    mac.finalize().into_bytes().into()
}

impl TokenKey {
    /// Derives the key from a secret shared by all gateways in the cluster.
    pub fn derive(secret: &[u8]) -> TokenKey {
        TokenKey(mac(secret, &[b"minikv continuation tokens"]))
    }

    fn tag(&self, listing: ListingScope<'_>, name: &[u8]) -> [u8; 32] {
        let bucket = listing.bucket.to_le_bytes();
        let parts = [
            listing.purpose.as_bytes(),
            &bucket,
            listing.prefix.as_bytes(),
            listing.delimiter.as_bytes(),
            name,
        ];
        mac(&self.0, &parts)
    }

    /// A token for the page after `name`.
    pub fn seal(&self, listing: ListingScope<'_>, name: &[u8]) -> String {
        let mut bytes = Vec::with_capacity(1 + MAC_BYTES + name.len());
        bytes.push(VERSION);
        bytes.extend_from_slice(&self.tag(listing, name)[..MAC_BYTES]);
        bytes.extend_from_slice(name);
        BASE64URL.encode(bytes)
    }

    /// Returns the name after which the next page starts, or `None` if the token is invalid.
    pub fn open(&self, listing: ListingScope<'_>, token: &str) -> Option<Vec<u8>> {
        let bytes = BASE64URL.decode(token).ok()?;
        let (version, rest) = bytes.split_first()?;
        let (tag, name) = rest.split_at_checked(MAC_BYTES)?;
        let genuine = tag.ct_eq(&self.tag(listing, name)[..MAC_BYTES]);
        (*version == VERSION && bool::from(genuine)).then(|| name.to_vec())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const LISTING: ListingScope<'static> = ListingScope {
        purpose: "objects",
        bucket: 7,
        prefix: "a/",
        delimiter: "/",
    };

    #[test]
    fn token_is_valid_only_for_its_own_listing() {
        let key = TokenKey::derive(b"secret");
        let token = key.seal(LISTING, b"a/name");
        assert_eq!(key.open(LISTING, &token).unwrap(), b"a/name");
        for other in [
            ListingScope {
                bucket: 8,
                ..LISTING
            },
            ListingScope {
                prefix: "a",
                ..LISTING
            },
            ListingScope {
                delimiter: "",
                ..LISTING
            },
            ListingScope {
                purpose: "buckets",
                ..LISTING
            },
            ListingScope {
                prefix: "a",
                delimiter: "//",
                ..LISTING
            },
        ] {
            assert_eq!(key.open(other, &token), None, "{other:?}");
        }
        assert_eq!(TokenKey::derive(b"other").open(LISTING, &token), None);
    }

    #[test]
    fn token_with_any_flipped_bit_is_rejected() {
        let key = TokenKey::derive(b"secret");
        let bytes = BASE64URL.decode(key.seal(LISTING, b"name")).unwrap();
        for bit in 0..bytes.len() * 8 {
            let mut changed = bytes.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(
                key.open(LISTING, &BASE64URL.encode(changed)),
                None,
                "bit {bit}"
            );
        }
        for bad in ["", "AQ", "not a token!", "AAAA"] {
            assert_eq!(key.open(LISTING, bad), None);
        }
    }
}
