//! Reads the token of a console session from a request: half from a cookie, half from a header.
//!
//! Elsewhere: why it is split, and signing in and out (`minikv_admin::console::session`).

use axum::http::header::{AUTHORIZATION, COOKIE, HOST, ORIGIN};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method};
use minikv_model::auth::bearer;
use zeroize::Zeroizing;

use crate::access_error::{AccessError, denied};
use crate::peer::is_foreign_origin;

/// The header with the page's half of the token.
pub const PROOF: &str = "x-minikv-console";

pub fn ended() -> AccessError {
    let words = "you are not signed in to the console, or your session has ended; sign in again";
    ("SessionEnded", words.to_owned())
}

/// The session cookie's name, which depends on the port. Cookies are not scoped by port, so two
/// servers on one machine need different names.
pub fn cookie_name(headers: &HeaderMap) -> String {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    let port = host.and_then(|host| host.rsplit_once(':'));
    let port = port.and_then(|(_, port)| port.parse::<u16>().ok());
    port.map_or("minikv".to_owned(), |port| format!("minikv-{port}"))
}

/// The token of a request from the console. `None` if the request is from another client.
pub fn token(parts: &Parts) -> Result<Option<Zeroizing<String>>, AccessError> {
    let headers = &parts.headers;
    let Some(proof) = headers.get(PROOF) else {
        return Ok(None);
    };
    if headers.contains_key(AUTHORIZATION) {
        return Err(denied(
            "a request cannot have both a console session and an Authorization header",
        ));
    }
    own_page(parts)?;
    match (cookie(headers), proof.to_str()) {
        (Some(cookie), Ok(proof)) => Ok(Some(format!("{cookie}{proof}").into())),
        _ => Err(ended()),
    }
}

fn cookie(headers: &HeaderMap) -> Option<&str> {
    let name = cookie_name(headers);
    let lines = headers.get_all(COOKIE).iter();
    let mut pairs = lines.flat_map(|line| line.to_str().unwrap_or_default().split(';'));
    pairs.find_map(|pair| {
        let (other, value) = pair.trim().split_once('=')?;
        (other == name && !value.is_empty()).then_some(value)
    })
}

/// The access key that a console request claims. It is not verified.
pub fn claimed_key(headers: &HeaderMap) -> Option<String> {
    headers.get(PROOF)?;
    bearer::claimed_key(cookie(headers)?)
}

/// Rejects requests that a page from another origin could have caused.
pub fn own_page(parts: &Parts) -> Result<(), AccessError> {
    // Browsers send Origin with all requests except reads.
    let is_read = matches!(parts.method, Method::GET | Method::HEAD);
    let is_named = is_read || parts.headers.contains_key(ORIGIN);
    if is_named && !is_foreign_origin(&parts.headers) {
        return Ok(());
    }
    let words = "only the console itself may send this request. If it did, a proxy is rewriting the Host header; configure the proxy to forward the browser's Host header";
    Err(("ForeignOrigin", words.to_owned()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn parts(method: &str, headers: &[(&'static str, &str)]) -> Parts {
        let mut request = axum::http::Request::builder().method(method).uri("/");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap().into_parts().0
    }

    const HOST: (&str, &str) = ("host", "localhost:9001");
    const OWN: (&str, &str) = ("origin", "http://localhost:9001");
    const HALF: (&str, &str) = ("x-minikv-console", "CD");
    const COOKIE: (&str, &str) = ("cookie", "a=b; minikv-9001=AB; minikv-9101=XY");

    #[test]
    fn session_requires_cookie_proof_and_same_origin() {
        let token = |method, headers: &[_]| {
            let found = token(&parts(method, headers));
            found
                .map(|token| token.map(|token| token.to_string()))
                .map_err(|(code, _)| code)
        };
        let whole = Ok(Some("ABCD".to_owned()));
        assert_eq!(token("GET", &[HOST, COOKIE, HALF]), whole);
        assert_eq!(token("POST", &[HOST, COOKIE, HALF, OWN]), whole);
        // A browser sends the cookie automatically.
        assert_eq!(token("GET", &[HOST, COOKIE]), Ok(None));
        assert_eq!(token("GET", &[HOST, HALF]), Err("SessionEnded"));
        assert_eq!(token("POST", &[HOST, COOKIE, HALF]), Err("ForeignOrigin"));
        for other in ["http://localhost:9000", "https://evil.example", "null"] {
            let origin = ("origin", other);
            for method in ["GET", "POST"] {
                let asked = token(method, &[HOST, COOKIE, HALF, origin]);
                assert_eq!(asked, Err("ForeignOrigin"), "{other}");
            }
        }
        // After sign-out, the cookie is present but empty.
        let gone = ("cookie", "minikv-9001=");
        assert_eq!(token("GET", &[HOST, gone, HALF]), Err("SessionEnded"));
        let two = ("authorization", "Bearer ABCD");
        assert_eq!(
            token("GET", &[HOST, COOKIE, HALF, two]),
            Err("AccessDenied")
        );
    }
}
