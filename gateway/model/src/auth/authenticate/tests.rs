#![allow(clippy::unwrap_used)]
use http::{HeaderValue, Uri};

use super::*;
use crate::auth::access_key::KeyStore;
use crate::auth::canonical::{self, CanonicalRequest, query_pairs};
use crate::auth::signature_v4::{
    EMPTY_SHA256, STREAMING_SIGNED, STREAMING_SIGNED_TRAILER, STREAMING_UNSIGNED_TRAILER, Signer,
    UNSIGNED_PAYLOAD,
};

const NOW: u64 = 1_795_000_000;
const SIGNER: Signer<'static> = Signer {
    access_key: "AK",
    secret_key: "SK",
    region: "us-east-1",
    service: "s3",
};

fn keys() -> KeyStore {
    let keys = KeyStore::new();
    keys.put("AK", "SK", Principal::root("AK"));
    keys
}

struct Request {
    method: Method,
    uri: String,
    headers: HeaderMap,
}

impl Request {
    fn new(method: Method, uri: &str) -> Request {
        let mut headers = HeaderMap::new();
        headers.insert("host", HeaderValue::from_static("localhost:9000"));
        Request {
            method,
            uri: uri.to_owned(),
            headers,
        }
    }

    fn with(mut self, name: &'static str, value: &str) -> Request {
        self.headers
            .append(name, HeaderValue::try_from(value).unwrap());
        self
    }

    fn sign_as(mut self, signer: Signer<'_>, payload: &str, at: u64) -> Request {
        let uri: Uri = self.uri.parse().unwrap();
        signer
            .sign(&self.method, &uri, &mut self.headers, payload, at)
            .unwrap();
        self
    }

    fn signed(self) -> Request {
        self.sign_as(SIGNER, EMPTY_SHA256, NOW)
    }

    /// Signs path and query in this form, whatever the canonical one is.
    fn sign_again(&mut self, path: &str, query: &str) {
        let key = keys().get("AK").unwrap();
        let claim = claim::read(&self.headers, &[]).unwrap().unwrap();
        let canonical = CanonicalRequest {
            method: &self.method,
            path,
            query,
            headers: &self.headers,
            signed_headers: &claim.signed_headers,
            payload: EMPTY_SHA256,
            keeps_tabs: false,
        };
        let signing_key = key.signing_key(&claim.scope);
        let signature =
            signing_key.sign_request(&claim.amz_date, &claim.scope, &canonical.hash().unwrap());
        let signed = self.headers["authorization"].to_str().unwrap();
        let signed = signed.replace(&claim.signature, signature.as_str());
        self.headers
            .insert("authorization", HeaderValue::try_from(signed).unwrap());
    }

    fn presigned(mut self, expires: u64, at: u64) -> Request {
        let uri: Uri = self.uri.parse().unwrap();
        self.uri = SIGNER
            .presign(&self.method, &uri, &self.headers, expires, at)
            .unwrap();
        self
    }

    fn check_at(&self, now: u64) -> Result<Proof, AuthError> {
        let (path, query) = self.uri.split_once('?').unwrap_or((&self.uri, ""));
        let query = query_pairs(query).unwrap();
        let head = RequestHead {
            method: &self.method,
            path,
            query: &query,
            headers: &self.headers,
        };
        authenticate(
            head,
            &keys(),
            ExpectedScope {
                service: "s3",
                region: Some("us-east-1"),
            },
            now,
        )
    }

    fn refusal(&self) -> AuthError {
        self.check_at(NOW).err().unwrap()
    }
}

fn put() -> Request {
    Request::new(Method::PUT, "/bucket/a%20key?partNumber=1&uploadId=x").with("x-amz-meta-a", "b")
}

#[test]
fn signed_request_is_accepted() {
    assert!(put().signed().check_at(NOW).is_ok());
    assert!(
        put()
            .presigned(60, NOW)
            .check_at(NOW + 60)
            .unwrap()
            .presigned
    );
}

#[test]
fn unsigned_request_is_rejected_as_anonymous() {
    assert_eq!(put().refusal(), AuthError::Anonymous);
}

/// Any change after signing is detected: an added, altered, repeated or removed header, or a
/// changed method, path or query.
#[test]
fn any_change_after_signing_is_rejected() {
    type Change = fn(&mut Request);
    let changes: [(&str, Change); 12] = [
        ("method", |r| r.method = Method::DELETE),
        ("path", |r| r.uri = r.uri.replace("a%20key", "b")),
        ("case of path", |r| {
            r.uri = r.uri.replace("/bucket", "/Bucket")
        }),
        ("query value", |r| {
            r.uri = r.uri.replace("partNumber=1", "partNumber=2")
        }),
        ("query added", |r| r.uri.push_str("&acl")),
        ("query doubled", |r| r.uri.push_str("&uploadId=x")),
        ("header altered", |r| {
            r.headers
                .insert("x-amz-meta-a", HeaderValue::from_static("c"));
        }),
        ("header doubled", |r| {
            r.headers
                .append("x-amz-meta-a", HeaderValue::from_static("b"));
        }),
        ("header gone", |r| {
            r.headers.remove("x-amz-meta-a");
        }),
        ("host", |r| {
            r.headers.insert("host", HeaderValue::from_static("evil"));
        }),
        ("copy source added", |r| {
            r.headers.insert(
                "x-amz-copy-source",
                HeaderValue::from_static("/other/secret"),
            );
        }),
        ("acl added", |r| {
            r.headers
                .insert("x-amz-acl", HeaderValue::from_static("public-read"));
        }),
    ];
    for (what, change) in changes {
        for mut request in [put().signed(), put().presigned(60, NOW)] {
            change(&mut request);
            let refused = request.refusal();
            assert!(
                matches!(refused, AuthError::Signature | AuthError::NotSigned(_)),
                "{what}: {refused:?}"
            );
        }
    }
}

#[test]
fn every_digit_of_the_signature_is_checked() {
    let request = put().signed();
    let authorization = request.headers["authorization"]
        .to_str()
        .unwrap()
        .to_owned();
    let start = authorization.len() - 64;
    for at in start..authorization.len() {
        let mut changed = authorization.clone().into_bytes();
        changed[at] = if changed[at] == b'0' { b'1' } else { b'0' };
        let mut request = put().signed();
        request
            .headers
            .insert("authorization", HeaderValue::from_bytes(&changed).unwrap());
        assert_eq!(request.refusal(), AuthError::Signature);
    }
}

/// 15 minutes either way, not a second more.
#[test]
fn clocks_may_differ_by_15_minutes() {
    let request = put().signed();
    assert!(request.check_at(NOW + MAX_SKEW).is_ok());
    assert!(request.check_at(NOW - MAX_SKEW).is_ok());
    for now in [NOW + MAX_SKEW + 1, NOW - MAX_SKEW - 1] {
        assert!(matches!(
            request.check_at(now),
            Err(AuthError::TimeSkewed { .. })
        ));
    }
}

#[test]
fn presigned_url_is_valid_only_within_its_time_window() {
    let request = put().presigned(60, NOW);
    assert!(request.check_at(NOW - MAX_SKEW).is_ok());
    assert!(matches!(
        request.check_at(NOW - MAX_SKEW - 1),
        Err(AuthError::NotYetValid)
    ));
    assert!(matches!(
        request.check_at(NOW + 61),
        Err(AuthError::Expired { .. })
    ));
}

/// The expiry is part of what was signed.
#[test]
fn presigned_url_lifetime_cannot_be_extended() {
    let mut request = put().presigned(60, NOW);
    request.uri = request.uri.replace("X-Amz-Expires=60", "X-Amz-Expires=600");
    assert_eq!(
        request.check_at(NOW + 61).err().unwrap(),
        AuthError::Signature
    );
}

#[test]
fn wrong_region_error_names_the_right_one_and_empty_is_accepted() {
    let sign = |region| put().sign_as(Signer { region, ..SIGNER }, EMPTY_SHA256, NOW);
    assert!(sign("").check_at(NOW).is_ok());
    let wrong = sign("eu-west-1").refusal();
    assert!(
        matches!(wrong, AuthError::WrongRegion { ref expected, .. } if expected == "us-east-1")
    );
    let service = put()
        .sign_as(
            Signer {
                service: "minikv",
                ..SIGNER
            },
            EMPTY_SHA256,
            NOW,
        )
        .refusal();
    assert!(
        matches!(service, AuthError::WrongService { .. }),
        "a signature for another port must be rejected"
    );
}

#[test]
fn unknown_key_and_wrong_secret_are_rejected() {
    let unknown = put().sign_as(
        Signer {
            access_key: "XX",
            ..SIGNER
        },
        EMPTY_SHA256,
        NOW,
    );
    assert_eq!(unknown.refusal(), AuthError::UnknownKey("XX".into()));
    let wrong = put().sign_as(
        Signer {
            secret_key: "XX",
            ..SIGNER
        },
        EMPTY_SHA256,
        NOW,
    );
    assert_eq!(wrong.refusal(), AuthError::Signature);
    assert_eq!(
        put().with("x-amz-security-token", "t").signed().refusal(),
        AuthError::Token
    );
}

#[test]
fn every_payload_signing_mode_is_recognized_or_rejected() {
    let payload = |word: &str| {
        put()
            .sign_as(SIGNER, word, NOW)
            .check_at(NOW)
            .map(|proof| proof.payload)
    };
    assert!(matches!(payload(UNSIGNED_PAYLOAD), Ok(Payload::Unsigned)));
    assert!(matches!(payload(EMPTY_SHA256), Ok(Payload::Sha256(_))));
    assert!(matches!(
        payload(STREAMING_SIGNED),
        Ok(Payload::SignedChunks { trailer: false, .. })
    ));
    assert!(matches!(
        payload(STREAMING_SIGNED_TRAILER),
        Ok(Payload::SignedChunks { trailer: true, .. })
    ));
    assert!(matches!(
        payload(STREAMING_UNSIGNED_TRAILER),
        Ok(Payload::UnsignedChunks)
    ));
    assert!(matches!(
        payload("STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD"),
        Err(AuthError::PayloadUnsupported(_))
    ));
    for word in [
        "",
        "unsigned-payload",
        "STREAMING-UNSIGNED-PAYLOAD",
        "abc",
        "UNSIGNED-PAYLOAD-TRAILER",
    ] {
        assert!(
            matches!(payload(word), Err(AuthError::PayloadHash)),
            "{word}"
        );
    }
    let mut without = put().signed();
    without.headers.remove("x-amz-content-sha256");
    assert_eq!(without.refusal(), AuthError::NoPayloadHash);
}

#[test]
fn harmless_headers_may_be_added_in_transit() {
    for name in UNSIGNED_ALLOWED {
        assert!(
            put().signed().with(name, "x").check_at(NOW).is_ok(),
            "{name}"
        );
    }
    assert!(
        put()
            .signed()
            .with("x-forwarded-for", "x")
            .with("if-match", "\"e\"")
            .check_at(NOW)
            .is_ok()
    );
}

/// MinIO's Go library does not sort the values of a repeated parameter, as in `mc watch`.
#[test]
fn values_of_a_repeated_parameter_may_be_signed_as_they_were_sent() {
    let query = "events=s3:ObjectCreated:*&events=s3:ObjectAccessed:*&a=1";
    let mut request = Request::new(Method::GET, &format!("/bucket?{query}")).signed();
    assert!(request.check_at(NOW).is_ok(), "sorted");
    let as_sent = canonical::query_by_name(&query_pairs(query).unwrap(), "");
    assert!(as_sent.starts_with("a=1&events=s3%3AObjectCreated"));
    request.sign_again("/bucket", &as_sent);
    assert!(request.check_at(NOW).is_ok());
    request.uri = request.uri.replace("Accessed", "Removed");
    assert_eq!(request.check_at(NOW).err(), Some(AuthError::Signature));
}

/// Clients that sign the path as they send it (`$` or `@` unencoded) are also accepted.
#[test]
fn a_path_may_be_signed_as_it_was_sent() {
    let mut request = Request::new(Method::GET, "/bucket/a$b@c").signed();
    assert!(
        request.check_at(NOW).is_ok(),
        "encoded by the canonical rules"
    );
    request.sign_again("/bucket/a$b@c", "");
    assert!(request.check_at(NOW).is_ok());
}

impl Request {
    /// Replaces a part of the list of signed headers, and signs again.
    fn listing(mut self, from: &str, to: &str) -> Request {
        let old = self.headers.remove("authorization").unwrap();
        self = self.with("authorization", &old.to_str().unwrap().replace(from, to));
        self.sign_again("/bucket/a%20key", "partNumber=1&uploadId=x");
        self
    }

    fn without(mut self, name: &str) -> Request {
        self.headers.remove(name);
        self
    }
}

#[test]
fn only_signed_headers_without_an_effect_may_be_dropped() {
    for (name, value, is_accepted) in [
        ("content-length", "0", true),
        ("expect", "100-continue", true),
        ("transfer-encoding", "chunked", true),
        ("accept-encoding", "identity", true),
        ("content-type", "", true),
        ("content-length", "1", false),
        ("content-type", "text/plain", false),
        ("if-none-match", "*", false),
        ("range", "bytes=0-0", false),
        ("x-amz-meta-empty", "", false),
    ] {
        let request = put()
            .signed()
            .with(name, value)
            .listing("=host", &format!("={name};host"));
        assert!(request.check_at(NOW).is_ok(), "{name}");
        assert_eq!(
            request.without(name).check_at(NOW).is_ok(),
            is_accepted,
            "{name}: {value}"
        );
    }
}

#[test]
fn dropped_length_of_zero_admits_no_body() {
    let dropped = |payload| {
        put()
            .with("content-length", "0")
            .sign_as(SIGNER, payload, NOW)
            .without("content-length")
    };
    let proof = dropped(UNSIGNED_PAYLOAD).check_at(NOW).unwrap();
    assert!(matches!(proof.payload, Payload::Sha256(hash) if hex(&hash) == EMPTY_SHA256));
    for request in [
        dropped(UNSIGNED_PAYLOAD).with("transfer-encoding", "chunked"),
        dropped(UNSIGNED_PAYLOAD).with("content-length", "1"),
        dropped(STREAMING_UNSIGNED_TRAILER),
    ] {
        assert_eq!(request.refusal(), AuthError::Signature);
    }
}

#[test]
fn unlisted_payload_hash_is_still_signed() {
    const NAME: &str = "x-amz-content-sha256";
    let unlisted = || put().signed().listing(";x-amz-content-sha256", "");
    assert!(matches!(
        unlisted().check_at(NOW).unwrap().payload,
        Payload::Sha256(_)
    ));
    let replaced = unlisted().without(NAME).with(NAME, UNSIGNED_PAYLOAD);
    assert_eq!(replaced.refusal(), AuthError::Signature);
    let repeated = unlisted().with(NAME, UNSIGNED_PAYLOAD);
    assert_eq!(repeated.refusal(), AuthError::NotSigned(vec![NAME.into()]));
    let url = |word| put().presigned(60, NOW).with(NAME, word);
    assert!(url(UNSIGNED_PAYLOAD).check_at(NOW).is_ok());
    assert_eq!(url(EMPTY_SHA256).refusal(), AuthError::Signature);
}

#[test]
fn only_an_unambiguous_presigned_parameter_replaces_a_header() {
    for (name, query, is_accepted) in [
        ("x-amz-meta-a", "x-amz-meta-a=1", true),
        ("x-amz-meta-a", "X-Amz-Meta-A=1&x-amz-meta-a=1", true),
        ("cache-control", "Cache-Control=1", true),
        ("x-amz-meta-a", "x-amz-meta-a=2", false),
        ("x-amz-meta-a", "X-Amz-Meta-A=2&x-amz-meta-a=1", false),
        ("x-amz-meta-a", "x-amz-meta-a=1%0A", false),
        ("x-amz-account-id", "x-amz-account-id=1", false),
        ("content-length", "content-length=1", false),
        ("if-match", "if-match=1", false),
    ] {
        let request = || Request::new(Method::PUT, &format!("/bucket/key?{query}")).with(name, "1");
        let url = request().presigned(60, NOW).without(name);
        assert_eq!(url.check_at(NOW).is_ok(), is_accepted, "{query}");
        assert_eq!(
            request().signed().without(name).refusal(),
            AuthError::Signature
        );
    }
}
