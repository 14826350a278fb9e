//! Validates tokens with the `jsonwebtoken` library, whose signatures ring verifies.
//!
//! Always true: a token is verified only with a public key from the provider's key set. `none`,
//! shared secrets, and keys or key URLs in the token's own header are never used.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64URL;
use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind, Validation, signature,
};
use minikv_base::env::clock;
use minikv_model::auth::canonical::encode;
use ring::signature::{self as algorithms, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::{Map, Value};

use super::{SignInError, received};

pub(super) type TokenClaims = Map<String, Value>;

/// The tolerated difference between the provider's clock and ours.
const LEEWAY_SECONDS: u64 = 60;
const SUPPORTED: &str =
    "the provider must sign with ES256, ES384, EdDSA (Ed25519), or RSA with 2048 to 8192 bits";

struct RingVerifier(Algorithm, DecodingKey);

impl signature::Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], tag: &Vec<u8>) -> Result<(), signature::Error> {
        let rsa = |parameters| match self.1.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                // Some providers keep the sign byte of the modulus.
                let n = n.strip_prefix(&[0]).unwrap_or(n);
                RsaPublicKeyComponents { n, e }
                    .verify(parameters, message, tag)
                    .is_ok()
            }
            DecodingKeyKind::SecretOrDer(_) => false,
        };
        let curve = |algorithm: &'static dyn algorithms::VerificationAlgorithm| {
            self.1.try_get_as_bytes().is_ok_and(|key| {
                UnparsedPublicKey::new(algorithm, key)
                    .verify(message, tag)
                    .is_ok()
            })
        };
        let is_valid = match self.0 {
            Algorithm::RS256 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => rsa(&algorithms::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => rsa(&algorithms::RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => rsa(&algorithms::RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => rsa(&algorithms::RSA_PSS_2048_8192_SHA512),
            Algorithm::ES256 => curve(&algorithms::ECDSA_P256_SHA256_FIXED),
            Algorithm::ES384 => curve(&algorithms::ECDSA_P384_SHA384_FIXED),
            Algorithm::EdDSA => curve(&algorithms::ED25519),
            _ => false,
        };
        is_valid.then_some(()).ok_or_else(signature::Error::new)
    }
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(RingVerifier(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

pub(super) struct VerifyingKey {
    id: Option<String>,
    /// The only algorithm that the key may be used with, if the provider names one.
    algorithm: Option<Algorithm>,
    key: DecodingKey,
}

/// The signing keys of a JWK set. A set may also hold encryption keys.
pub(super) struct KeySet {
    pub usable: Vec<VerifyingKey>,
    /// The kinds of the signing keys that ring cannot use.
    unsupported: BTreeSet<String>,
}

impl KeySet {
    pub fn parse(set: &Value) -> KeySet {
        let (mut usable, mut unsupported) = (Vec::new(), BTreeSet::new());
        for jwk in set["keys"].as_array().into_iter().flatten() {
            if jwk.get("use").is_some_and(|usage| usage != "sig") {
                continue;
            }
            match VerifyingKey::parse(jwk) {
                Some(key) => usable.push(key),
                None => _ = unsupported.insert(kind_of_key(jwk)),
            }
        }
        KeySet {
            usable,
            unsupported,
        }
    }

    /// Text to append to a message. Empty if all keys are usable.
    pub fn unsupported_note(&self) -> String {
        if self.unsupported.is_empty() {
            return String::new();
        }
        let kinds = Vec::from_iter(self.unsupported.iter().map(String::as_str)).join(", ");
        format!(" (ignoring unsupported keys: {kinds:.200}; {SUPPORTED})")
    }
}

impl VerifyingKey {
    fn parse(jwk: &Value) -> Option<VerifyingKey> {
        let key = DecodingKey::from_jwk(&serde_json::from_value(jwk.clone()).ok()?).ok()?;
        let is_usable = match key.family() {
            AlgorithmFamily::Rsa => rsa_bits(jwk).is_some_and(|bits| (2048..=8192).contains(&bits)),
            _ => matches!(jwk["crv"].as_str(), Some("P-256" | "P-384" | "Ed25519")),
        };
        (is_usable && key.family() != AlgorithmFamily::Hmac).then_some(VerifyingKey {
            id: jwk["kid"].as_str().map(str::to_owned),
            algorithm: jwk["alg"].as_str().map(str::parse).transpose().ok()?,
            key,
        })
    }
}

fn rsa_bits(jwk: &Value) -> Option<usize> {
    let modulus = BASE64URL.decode(jwk["n"].as_str()?).ok()?;
    Some(modulus.strip_prefix(&[0]).unwrap_or(&modulus).len() * 8)
}

/// For example, `ES512 EC P-521`.
fn kind_of_key(jwk: &Value) -> String {
    let names = ["alg", "kty", "crv"].map(|field| jwk[field].as_str().map(str::to_owned));
    let size = rsa_bits(jwk).map(|bits| format!("with {bits} bits"));
    Vec::from_iter(names.into_iter().flatten().chain(size)).join(" ")
}

/// Names an unsupported algorithm, which the library would report as a malformed token.
pub(super) fn check_algorithm(token: &str) -> Result<(), SignInError> {
    let header = BASE64URL.decode(token.split('.').next().unwrap_or_default());
    let header: Value = serde_json::from_slice(&header.unwrap_or_default()).unwrap_or_default();
    match header["alg"].as_str() {
        Some(name) if name.parse::<Algorithm>().is_err() || name.starts_with("HS") => {
            Err(SignInError::Invalid(format!(
                "the token's algorithm {} is not supported; {SUPPORTED}",
                encode(&format!("{name:.20}"), false)
            )))
        }
        _ => Ok(()),
    }
}

/// The library's messages can quote the token.
fn rejected(error: Error) -> SignInError {
    SignInError::Invalid(match error.kind() {
        ErrorKind::ExpiredSignature => return SignInError::Expired,
        ErrorKind::ImmatureSignature => "the token is not valid yet".to_owned(),
        ErrorKind::MissingRequiredClaim(claim) | ErrorKind::InvalidClaimFormat(claim) => {
            format!("the token has no valid {claim} claim")
        }
        _ => "the token is not a signed JWT".to_owned(),
    })
}

pub(super) fn mismatch(token: &TokenClaims, claim: &str, expected: &str) -> SignInError {
    SignInError::Invalid(format!(
        "the token's {claim} claim does not match {expected}: {}",
        received::claim(token, claim)
    ))
}

/// The values of `iss` that stand for an issuer. Google's tokens may omit the scheme.
pub(super) fn issuer_names(issuer: &str) -> Vec<&str> {
    match issuer {
        "https://accounts.google.com" => vec![issuer, "accounts.google.com"],
        _ => vec![issuer],
    }
}

/// Only for choosing the provider that must verify the token, and for explaining a rejection.
pub(super) fn unverified_claims(token: &str) -> Result<TokenClaims, SignInError> {
    jsonwebtoken::dangerous::insecure_decode_claims(token).map_err(rejected)
}

/// `now` is in Unix seconds.
fn check_dates(claims: &TokenClaims, now: u64) -> Result<(), Error> {
    let date = |name: &str| {
        let seconds = claims
            .get(name)
            .and_then(Value::as_f64)
            .filter(|seconds| *seconds >= 0.0);
        seconds
            .map(|seconds| seconds.round() as u64)
            .ok_or_else(|| ErrorKind::InvalidClaimFormat(name.to_owned()))
    };
    if date("exp")? < now.saturating_sub(LEEWAY_SECONDS) {
        return Err(ErrorKind::ExpiredSignature.into());
    }
    if claims.contains_key("nbf") && date("nbf")? > now + LEEWAY_SECONDS {
        return Err(ErrorKind::ImmatureSignature.into());
    }
    Ok(())
}

/// Returns `None` if none of the keys signed the token. Without `audience`, the caller must check it.
pub(super) fn validate(
    token: &str,
    keys: &[VerifyingKey],
    issuer: &str,
    audience: Option<&str>,
) -> Result<Option<TokenClaims>, SignInError> {
    // This fails only if a provider is already installed.
    let _ = RING.install_default();
    let header = jsonwebtoken::decode_header(token).map_err(rejected)?;
    let mut validation = Validation::new(header.alg);
    // The library would read the machine's clock.
    (validation.validate_exp, validation.validate_nbf) = (false, false);
    validation.set_issuer(&issuer_names(issuer));
    validation.set_required_spec_claims(&["exp", "iss", "sub"]);
    validation.validate_aud = audience.is_some();
    if let Some(audience) = audience {
        validation.set_audience(&[audience]);
        validation.required_spec_claims.insert("aud".to_owned());
    }
    let candidates = keys.iter().filter(|key| {
        key.key.family() == header.alg.family()
            && key.algorithm.is_none_or(|only| only == header.alg)
            && (header.kid.is_none() || key.id == header.kid)
    });
    for key in candidates {
        match jsonwebtoken::decode(token, &key.key, &validation) {
            Err(error) if *error.kind() == ErrorKind::InvalidSignature => {}
            Err(error) if *error.kind() == ErrorKind::InvalidIssuer => {
                let claims = unverified_claims(token)?;
                return Err(mismatch(&claims, "iss", "the provider's issuer"));
            }
            Err(error) if *error.kind() == ErrorKind::InvalidAudience => {
                return Err(mismatch(&unverified_claims(token)?, "aud", "the client ID"));
            }
            result => {
                let claims = result.map_err(rejected)?.claims;
                check_dates(&claims, clock::cluster_ms() / 1_000).map_err(rejected)?;
                return Ok(Some(claims));
            }
        }
    }
    Ok(None)
}
