//! AWS Signature Version 4: keys, signatures, and the three ways of signing (header, presigned URL, chunks).
//!
//! The server uses it to verify requests (`verify`). Outgoing requests are signed by
//! `aws-sigv4` (`signer`).
//!
//! ```text
//!   secret --HMAC date, region, service--> SigningKey --HMAC string to sign--> Signature
//!   seed (request's signature) -> chunk 1 -> chunk 2 -> … -> trailer: each signs the one before
//! ```
//! Always true: a `V4Signature` can only be compared in constant time: it has no `==`.

mod signer;
pub(super) mod verify;

use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
pub use signer::{SignError, Signer};
use subtle::ConstantTimeEq;

use crate::object::etag::hex;

pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// Payload word: the body is not signed.
pub const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";
/// Payload word: signed chunks.
pub const STREAMING_SIGNED: &str = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD";
/// Payload word: signed chunks and a signed trailer.
pub const STREAMING_SIGNED_TRAILER: &str = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER";
/// Payload word: chunks that are not signed, and a trailer.
pub const STREAMING_UNSIGNED_TRAILER: &str = "STREAMING-UNSIGNED-PAYLOAD-TRAILER";
/// SHA-256 of an empty body, in hex.
pub const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
/// Maximum lifetime of a presigned URL in seconds: 7 days.
pub const MAX_EXPIRES: u64 = 7 * 24 * 3600;

fn keyed(key: &[u8]) -> Hmac<Sha256> {
    #[allow(clippy::expect_used, reason = "HMAC takes keys of any length")]
    Hmac::new_from_slice(key).expect("HMAC takes keys of any length")
}

fn hmac(key: &[u8], data: &[u8]) -> [u8; 32] {
    keyed(key).chain_update(data).finalize().into_bytes().into()
}

/// The scope that a signing key is valid for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SigningScope {
    /// `YYYYMMDD`.
    pub date: String,
    /// `us-east-1`; may be empty.
    pub region: String,
    /// `s3`; `minikv` on the admin port.
    pub service: String,
}

impl SigningScope {
    /// The form used in credentials and strings to sign.
    pub fn text(&self) -> String {
        [&self.date, &self.region, &self.service, "aws4_request"].join("/")
    }
}

/// An HMAC already initialized with its key, which saves a third of the hashing per signature.
#[derive(Clone)]
pub struct SigningKey(Hmac<Sha256>);

impl SigningKey {
    /// Derives the signing key. This takes four HMACs, so the key is worth caching for the day.
    pub fn derive(secret: &str, scope: &SigningScope) -> SigningKey {
        let date = hmac(format!("AWS4{secret}").as_bytes(), scope.date.as_bytes());
        let region = hmac(&date, scope.region.as_bytes());
        let service = hmac(&region, scope.service.as_bytes());
        SigningKey(keyed(&hmac(&service, b"aws4_request")))
    }

    fn sign(&self, lines: &[&str]) -> V4Signature {
        let mut mac = self.0.clone();
        for (at, line) in lines.iter().enumerate() {
            if at > 0 {
                mac.update(b"\n");
            }
            mac.update(line.as_bytes());
        }
        V4Signature(hex(&mac.finalize().into_bytes()))
    }

    /// Signs the policy of a form: its base64 is the string to sign.
    pub fn sign_policy(&self, base64: &str) -> V4Signature {
        self.sign(&[base64])
    }

    /// Signs a request by the hash of its canonical form.
    pub fn sign_request(
        &self,
        amz_date: &str,
        scope: &SigningScope,
        canonical_hash: &[u8; 32],
    ) -> V4Signature {
        self.sign(&[ALGORITHM, amz_date, &scope.text(), &hex(canonical_hash)])
    }
}

/// 64 hex digits.
#[derive(Clone)]
pub struct V4Signature(String);

impl V4Signature {
    /// Compares in constant time.
    pub fn matches(&self, claimed: &str) -> bool {
        self.0.as_bytes().ct_eq(claimed.as_bytes()).into()
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Signs or verifies the chunks of a body in sequence.
#[derive(Clone)]
pub struct ChunkSigner {
    key: SigningKey,
    amz_date: String,
    scope: String,
    previous: V4Signature,
}

impl ChunkSigner {
    /// `seed` is the signature of the request.
    pub fn new(
        key: SigningKey,
        amz_date: &str,
        scope: &SigningScope,
        seed: V4Signature,
    ) -> ChunkSigner {
        ChunkSigner {
            key,
            amz_date: amz_date.to_owned(),
            scope: scope.text(),
            previous: seed,
        }
    }

    /// The signature of the next chunk; an empty one ends the body.
    pub fn chunk(&mut self, sha256: &[u8; 32]) -> &V4Signature {
        let previous = self.previous.0.clone();
        let lines = [
            "AWS4-HMAC-SHA256-PAYLOAD",
            &self.amz_date,
            &self.scope,
            &previous,
            EMPTY_SHA256,
            &hex(sha256),
        ];
        self.previous = self.key.sign(&lines);
        &self.previous
    }

    /// The signature of the trailer: lines of `name:value\n`, sorted.
    pub fn trailer(&mut self, lines: &[u8]) -> &V4Signature {
        let previous = self.previous.0.clone();
        let hash = hex(&Sha256::digest(lines));
        self.previous = self.key.sign(&[
            "AWS4-HMAC-SHA256-TRAILER",
            &self.amz_date,
            &self.scope,
            &previous,
            &hash,
        ]);
        &self.previous
    }
}

#[cfg(test)]
mod tests;
