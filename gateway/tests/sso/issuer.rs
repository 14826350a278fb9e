//! An OpenID Connect provider whose tokens and responses a test controls.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64URL;
use minikv_model::auth::canonical::query_pairs;
use parking_lot::Mutex;
use rcgen::{KeyPair, PKCS_ED25519, SigningKey};
use serde_json::{Value, json};

use super::now;
use crate::groups::cli;

pub const DISCOVERY: &str = "/.well-known/openid-configuration";

pub struct Issuer {
    pub url: String,
    key: KeyPair,
    /// Response bodies by path. Other paths fail with 503.
    pub responses: Arc<Mutex<BTreeMap<&'static str, String>>>,
    /// Scopes that the discovery document may advertise, but that the client lacks.
    pub unassigned_scopes: Arc<Mutex<Vec<&'static str>>>,
    pub requests: Arc<Mutex<Vec<String>>>,
}

/// Keycloak's response to an authorization request with `prompt=none`. Only the addresses of test
/// servers are registered.
fn redirect(query: &str, unassigned: &[&str]) -> Option<String> {
    let query: BTreeMap<_, _> = query_pairs(query).unwrap().into_iter().collect();
    let is_valid = !query["scope"]
        .split(' ')
        .any(|scope| unassigned.contains(&scope));
    let error = if is_valid {
        "login_required"
    } else {
        "invalid_scope"
    };
    let uri = &query["redirect_uri"];
    uri.starts_with("http://")
        .then(|| format!("{uri}?error={error}"))
}

impl Issuer {
    pub fn start() -> Issuer {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let discovery = json!({
            "issuer": url,
            "jwks_uri": format!("{url}/keys"),
            "authorization_endpoint": format!("{url}/auth"),
            "token_endpoint": format!("{url}/token"),
            "userinfo_endpoint": format!("{url}/userinfo"),
        });
        let mut issuer = Issuer {
            url,
            key: KeyPair::generate().unwrap(),
            responses: Arc::default(),
            unassigned_scopes: Arc::default(),
            requests: Arc::default(),
        };
        issuer.serve(DISCOVERY, discovery);
        issuer.rotate_key();
        let (responses, requests) = (issuer.responses.clone(), issuer.requests.clone());
        let unassigned = issuer.unassigned_scopes.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut reader = BufReader::new(stream.unwrap());
                let mut request = String::new();
                while reader.read_line(&mut request).unwrap() > 2 {}
                let len = request
                    .lines()
                    .find_map(|line| line.strip_prefix("content-length: "));
                let len = len.map_or(0, |len| len.parse().unwrap());
                reader
                    .by_ref()
                    .take(len)
                    .read_to_string(&mut request)
                    .unwrap();
                let path = request.split(' ').nth(1).unwrap();
                let body = responses.lock().get(path).cloned();
                let location = path
                    .strip_prefix("/auth?")
                    .and_then(|query| redirect(query, &unassigned.lock()));
                requests.lock().push(request);
                let (status, body) = body.map_or((503, String::new()), |body| (200, body));
                let status = location.map_or(format!("{status} X"), |to| {
                    format!("302 X\r\nlocation: {to}")
                });
                // The server hangs up on an oversized response.
                let _ = write!(
                    reader.get_mut(),
                    "HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}",
                    body.len()
                );
            }
        });
        issuer
    }

    pub fn serve(&self, path: &'static str, body: impl ToString) {
        self.responses.lock().insert(path, body.to_string());
    }

    pub fn rotate_key(&mut self) {
        self.key = KeyPair::generate_for(&PKCS_ED25519).unwrap();
        let key = json!({ "kty": "OKP", "crv": "Ed25519", "x": BASE64URL.encode(self.key.public_key_raw()) });
        self.serve("/keys", json!({ "keys": [{ "kty": "future" }, key] }));
    }

    /// Runs `minikv idp add` with this name and further flags.
    pub fn add(&self, dir: &Path, arguments: &str) {
        cli(
            dir,
            &format!(
                "idp add {arguments} --issuer {} --client-id store --allow-plaintext",
                self.url
            ),
        );
    }

    /// A valid token for the subject `ann`, with these changes. `null` removes a claim.
    pub fn token(&self, changes: Value) -> String {
        self.token_with("EdDSA", changes)
    }

    pub fn token_with(&self, algorithm: &str, changes: Value) -> String {
        let mut claims = json!({ "iss": self.url, "aud": "store", "sub": "ann", "exp": now() + 3600, "policy": "readwrite" });
        let fields = claims.as_object_mut().unwrap();
        fields.extend(changes.as_object().unwrap().clone());
        fields.retain(|_, value| !value.is_null());
        let signed = [json!({ "alg": algorithm }), claims]
            .map(|part| BASE64URL.encode(part.to_string()))
            .join(".");
        format!(
            "{signed}.{}",
            BASE64URL.encode(self.key.sign(signed.as_bytes()).unwrap())
        )
    }
}
