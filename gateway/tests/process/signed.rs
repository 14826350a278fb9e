//! An access key that signs requests, as other programs do.
#![allow(dead_code, clippy::unwrap_used, clippy::disallowed_methods)]

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use minikv_model::auth::signature_v4::Signer;
use minikv_model::object::etag::hex;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::{Server, http, ok};

/// An access key and its secret.
#[derive(Clone, Debug)]
pub struct Key {
    pub access_key: String,
    pub secret_key: String,
}

impl Key {
    pub fn of(made: &Value) -> Key {
        let field = |name: &str| made[name].as_str().unwrap().to_owned();
        Key {
            access_key: field("access_key"),
            secret_key: field("secret_key"),
        }
    }

    pub fn of_root(dir: &Path) -> Key {
        let shown = ok(dir, &["credentials", "show", "--json"]);
        Key::of(&serde_json::from_str(&shown).unwrap())
    }

    /// Creates a user with one policy and one key.
    pub fn of_new_user(dir: &Path, name: &str, policy: &str) -> Key {
        ok(dir, &["user", "create", name, "--policy", policy]);
        let made = ok(dir, &["access-key", "create", "--user", name, "--json"]);
        Key::of(&serde_json::from_str(&made).unwrap())
    }

    /// Headers of a request to one of the ports, signed for `service`.
    pub fn sign(
        &self,
        address: &str,
        service: &str,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> Vec<(String, String)> {
        let request = ::http::Request::builder().method(method).uri(path);
        self.sign_request(request, address, service, body)
    }

    /// Like `sign`, for a request that has headers of its own.
    pub fn sign_request(
        &self,
        request: ::http::request::Builder,
        address: &str,
        service: &str,
        body: &[u8],
    ) -> Vec<(String, String)> {
        let (mut parts, ()) = request
            .header("host", address)
            .body(())
            .unwrap()
            .into_parts();
        let signer = Signer {
            access_key: &self.access_key,
            secret_key: &self.secret_key,
            region: "us-east-1",
            service,
        };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let hash = hex(&Sha256::digest(body));
        let headers = &mut parts.headers;
        signer
            .sign(&parts.method, &parts.uri, headers, &hash, now.as_secs())
            .unwrap();
        let pair = |(name, value): (&::http::HeaderName, &::http::HeaderValue)| {
            (name.to_string(), value.to_str().unwrap().to_owned())
        };
        parts.headers.iter().map(pair).collect()
    }

    /// Sends a request to one of the ports, signed for `service`.
    pub fn send(
        &self,
        address: &str,
        service: &str,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> (u16, String) {
        let headers = self.sign(address, service, method, path, body);
        let headers = headers.iter().map(|(name, value)| (&**name, &**value));
        http(address, method, path, &headers.collect::<Vec<_>>(), body)
    }

    /// Sends a request to the HTTP port.
    pub fn ask(&self, server: &Server, method: &str, path: &str, body: &str) -> (u16, Value) {
        let (status, said) = self.send(&server.http, "minikv", method, path, body.as_bytes());
        let said = serde_json::from_str(&said).unwrap_or(Value::String(said));
        (status, said)
    }
}
