//! Bearer tokens for scraping `/metrics`, as `mc admin prometheus generate` writes them into a
//! Prometheus configuration.
//!
//! A token is a JWT (HS512) signed with the root secret key. The server does not keep a list of
//! tokens.
//!
//! Always true: only HMAC-SHA512 is accepted, regardless of the algorithm that the token declares.
//!
//! Elsewhere: parsing a JWT, and tokens for the whole port (`auth::bearer`).

use axum::http::HeaderMap;
use minikv_model::auth::bearer::{self, Jwt};
use ring::hmac;
use serde::Deserialize;

/// Checks the tokens of one access key.
pub struct Tokens {
    access_key: String,
    secret: hmac::Key,
}

#[derive(Deserialize)]
struct Claims {
    /// The access key.
    sub: String,
    /// In seconds since 1970.
    exp: u64,
}

impl Tokens {
    pub fn of(access_key: &str, secret_key: &str) -> Tokens {
        Tokens {
            access_key: access_key.to_owned(),
            secret: hmac::Key::new(hmac::HMAC_SHA512, secret_key.as_bytes()),
        }
    }

    /// Whether the request has a token that is valid at `now`.
    pub fn admit(&self, headers: &HeaderMap, now: u64) -> bool {
        let verify = |signed: &[u8], tag: &[u8]| hmac::verify(&self.secret, signed, tag).is_ok();
        bearer::of_headers(headers)
            .and_then(|token| Jwt::parse(token)?.verified_claims::<Claims>(verify))
            .is_some_and(|claims| claims.sub == self.access_key && now < claims.exp)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use axum::http::header;
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;

    use super::*;

    fn token(header: &str, claims: &str, secret: &str) -> String {
        let signed = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
        let key = hmac::Key::new(hmac::HMAC_SHA512, secret.as_bytes());
        let signature = hmac::sign(&key, signed.as_bytes());
        format!("{signed}.{}", BASE64.encode(signature))
    }

    #[test]
    fn metrics_accept_only_tokens_signed_with_the_root_key() {
        let tokens = Tokens::of("root", "secret-8812");
        let admits = |value: String| {
            let mut headers = HeaderMap::new();
            headers.insert(header::AUTHORIZATION, value.parse().unwrap());
            tokens.admit(&headers, 1_000)
        };
        let header = r#"{"alg":"HS512","typ":"JWT"}"#;
        let claims = r#"{"exp":2000,"sub":"root","iss":"prometheus"}"#;
        let good = token(header, claims, "secret-8812");
        assert!(admits(format!("Bearer {good}")));
        assert!(!admits(good.clone()), "without the Bearer scheme");
        assert!(!admits(format!("Basic {good}")));
        let (unsigned, _) = good.rsplit_once('.').unwrap();
        let none = token(r#"{"alg":"none"}"#, claims, "another");
        for bad in [
            token(header, claims, "another"),
            token(header, &claims.replace("2000", "1000"), "secret-8812"),
            token(header, &claims.replace("root", "alice"), "secret-8812"),
            token(header, "{}", "secret-8812"),
            format!("{unsigned}."),
            none,
            "x".to_owned(),
            String::new(),
        ] {
            assert!(!admits(format!("Bearer {bad}")), "{bad}");
        }
        assert!(!tokens.admit(&HeaderMap::new(), 1_000));
    }
}
