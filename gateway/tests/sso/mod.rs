//! Sign-in through identity providers.
//!
//! Elsewhere: a real OpenID Connect provider, in a browser (`compat-tests/interfaces/console/sso.js`).

pub mod code_flow;
pub mod issuer;
mod ldap;
mod web_identity;

use std::time::{SystemTime, UNIX_EPOCH};

use minikv_model::auth::canonical::encode;
use minikv_model::auth::signature_v4::{EMPTY_SHA256, Signer};
use minikv_service::outbound::xml::Element;
use minikv_tests::Poller;

use crate::process::{Server, http};

fn now() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs()
}

#[track_caller]
pub fn eventually(what: &str, holds: impl FnMut() -> bool) {
    Poller::within_secs(90)
        .every_ms(250)
        .until_blocking(what, holds);
}

/// An access key, its secret and a session token.
#[derive(Debug)]
struct TemporaryKey([String; 3]);

impl TemporaryKey {
    fn may_write(&self, server: &Server, object: &str) -> bool {
        let [access_key, secret_key, token] = &self.0;
        let path = format!("/demo/{object}");
        let request = ::http::Request::put(&path)
            .header("host", &server.s3)
            .header("x-amz-security-token", token);
        let (mut parts, ()) = request.body(()).unwrap().into_parts();
        let signer = Signer {
            access_key,
            secret_key,
            region: "us-east-1",
            service: "s3",
        };
        signer
            .sign(
                &parts.method,
                &parts.uri,
                &mut parts.headers,
                EMPTY_SHA256,
                now(),
            )
            .unwrap();
        let headers: Vec<_> = parts
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), value.to_str().unwrap()))
            .collect();
        let (status, body) = http(&server.s3, "PUT", &path, &headers, b"");
        assert!(
            [200, 403].contains(&status) || body.contains("InvalidToken"),
            "{body}"
        );
        status == 200
    }
}

/// Sends an unsigned STS request. The error is the response's body.
fn sts(server: &Server, action: &str, fields: &[(&str, &str)]) -> Result<TemporaryKey, String> {
    let mut form = format!("Action={action}&Version=2011-06-15");
    for (name, value) in fields {
        form.extend(["&", name, "=", &encode(value, false)]);
    }
    let headers = [("content-type", "application/x-www-form-urlencoded")];
    let (status, body) = http(&server.s3, "POST", "/", &headers, form.as_bytes());
    if status != 200 {
        return Err(body);
    }
    let response = Element::parse(&body).unwrap();
    let credentials = response.children[0].all("Credentials").next().unwrap();
    Ok(TemporaryKey(
        ["AccessKeyId", "SecretAccessKey", "SessionToken"]
            .map(|name| credentials.text_of(name).to_owned()),
    ))
}

#[track_caller]
fn assert_error<T: std::fmt::Debug>(result: Result<T, String>, message: &str) {
    let error = result.expect_err(message);
    assert!(error.contains(message), "expected `{message}`: {error}");
}
