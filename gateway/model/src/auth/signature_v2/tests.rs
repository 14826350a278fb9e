#![allow(clippy::unwrap_used)]
use http::{HeaderName, HeaderValue};

use super::*;
use crate::auth::access_key::KeyStore;
use crate::auth::authenticate::{AuthError, MAX_SKEW, Payload, Proof, RequestHead};
use crate::auth::canonical::query_pairs;
use crate::auth::claim::ClaimError;
use crate::auth::principal::Principal;
use crate::auth::signature_v4::MAX_EXPIRES;

/// Wed, 18 Nov 2026 11:06:40 GMT.
const NOW: u64 = 1_795_000_000;

struct Request {
    method: Method,
    uri: String,
    headers: HeaderMap,
    bucket: Option<&'static str>,
}

impl Request {
    fn new(method: &str, uri: &str) -> Request {
        Request {
            method: method.parse().unwrap(),
            uri: uri.to_owned(),
            headers: HeaderMap::new(),
            bucket: None,
        }
    }

    fn with(mut self, name: &str, value: &str) -> Request {
        let name: HeaderName = name.parse().unwrap();
        self.headers
            .append(name, HeaderValue::try_from(value).unwrap());
        self
    }

    fn to(mut self, bucket: &'static str) -> Request {
        self.bucket = Some(bucket);
        self
    }

    fn check_at(&self, now: u64) -> Result<Proof, AuthError> {
        let keys = KeyStore::new();
        keys.put("AK", "SK", Principal::root("AK"));
        let (path, query) = self.uri.split_once('?').unwrap_or((&self.uri, ""));
        let head = RequestHead {
            method: &self.method,
            path,
            query: &query_pairs(query).unwrap(),
            headers: &self.headers,
        };
        let bucket = self.bucket;
        authenticate(head, V2RequestTarget { query, bucket }, &keys, now)
    }

    fn refusal(&self) -> AuthError {
        self.check_at(NOW).err().unwrap()
    }
}

fn put_by_boto3() -> Request {
    Request::new("PUT", "/b/k")
        .with("x-amz-meta-a", "b")
        .with("content-type", "text/plain")
        .with("x-amz-checksum-crc32", "jNwWgw==")
        .with("x-amz-sdk-checksum-algorithm", "CRC32")
        .with("date", "Wed, 18 Nov 2026 11:06:40 GMT")
        .with("authorization", "AWS AK:CnI6dcSIpnLPdMEVa7zcRXdvGnk=")
}

/// An hour from `NOW`.
const URL: &str = "/b/k?response-content-disposition=attachment%3B%20filename%3D%22a%20b%26c%2Bd.txt%22&versionId=v&AWSAccessKeyId=AK&Signature=fpPoOpY1ZEHC6teFdUviBiZyITU%3D&Expires=1795003600";

#[test]
fn sub_resource_list_is_sorted() {
    assert!(SUB_RESOURCES.windows(2).all(|pair| pair[0] < pair[1]));
}

/// Signed by botocore 1.45 at `NOW`.
#[test]
fn requests_signed_by_boto3_are_accepted() {
    let urls = [
        (
            "GET",
            "/b/a%20b%2Bc/%C3%A4~?AWSAccessKeyId=AK&Signature=tm%2B1q53sauzGrb2Cyl%2B8DOdUBJ8%3D&Expires=1795003600",
        ),
        (
            "PUT",
            "/b/k?AWSAccessKeyId=AK&Signature=BKLlHaiH0lJIqUJfbqlG%2BWRQn34%3D&content-type=text%2Fplain&content-md5=bWQ1&x-amz-meta-a=x%20y&x-amz-acl=private&Expires=1795003600",
        ),
        (
            "GET",
            "/b?list-type=2&prefix=p%2F&encoding-type=url&AWSAccessKeyId=AK&Signature=CjY%2B9lR1c1BpJV0sbGzlAqW0RS4%3D&Expires=1795003600",
        ),
        ("GET", URL),
        (
            "PUT",
            "/b/k?uploadId=u&partNumber=1&AWSAccessKeyId=AK&Signature=3IoMNmBPly0WOsfgr2pqR1MqyrY%3D&Expires=1795003600",
        ),
        (
            "GET",
            "/?AWSAccessKeyId=AK&Signature=3zK%2B3dCw7Kqf%2B0ZVpMaTpLVKxRY%3D&Expires=1795003600",
        ),
        (
            "POST",
            "/b/k?uploads&AWSAccessKeyId=AK&Signature=y4LRbmN%2F7PzKFeQZ1KIWldmmyXw%3D&Expires=1795003600",
        ),
    ];
    for (method, url) in urls {
        let proof = Request::new(method, url).check_at(NOW).unwrap();
        assert!(proof.presigned, "{url}");
    }
    let in_host = [
        (
            "b.c",
            "/k?AWSAccessKeyId=AK&Signature=XDctAYTXWoGbEYf4WX%2FiMS3WLkM%3D&Expires=1795003600",
        ),
        (
            "bbb",
            "/?encoding-type=url&AWSAccessKeyId=AK&Signature=oEPzbZmO%2BSKIA5EIG4JOaJXeuSU%3D&Expires=1795003600",
        ),
    ];
    for (bucket, url) in in_host {
        let request = Request::new("GET", url);
        assert_eq!(request.refusal(), AuthError::SignatureV2);
        assert!(request.to(bucket).check_at(NOW).is_ok(), "{url}");
    }
    let proof = put_by_boto3().check_at(NOW).unwrap();
    assert!(!proof.presigned && matches!(proof.payload, Payload::Unsigned));
    let delete = Request::new("DELETE", "/b")
        .with("date", "Wed, 18 Nov 2026 11:06:40 GMT")
        .with("authorization", "AWS AK:OabgGZ3flpV7iizgxaD8S6qgnaY=");
    assert!(delete.check_at(NOW).is_ok());
}

/// boto3 signs `Date` in addition to `x-amz-date`. An empty session token is signed, but counts as
/// absent.
#[test]
fn amz_date_and_empty_token_are_signed_as_sent() {
    let delete = Request::new("DELETE", "/b")
        .with("x-amz-date", "Wed, 18 Nov 2026 11:06:40 +0000")
        .with("x-amz-security-token", "")
        .with("date", "Wed, 18 Nov 2026 11:06:40 GMT")
        .with("authorization", "AWS AK:TR78QtO8bWTAvoEkg+CeuADBlDs=");
    assert!(delete.check_at(NOW).is_ok());
    let text = b"DELETE\n\n\n\nx-amz-date:20261118T110640Z\n/b/";
    let signature = V2Signature::of("SK", text);
    let as_documented = Request::new("DELETE", "/b")
        .with("x-amz-date", "20261118T110640Z")
        .with("date", "Wed, 18 Nov 2026 11:06:40 GMT")
        .with("authorization", &format!("AWS AK:{}", signature.as_str()));
    assert!(as_documented.check_at(NOW).is_ok());
}

/// An intermediary cannot turn an upload into a copy, lock its object or change its content type.
#[test]
fn any_change_after_signing_is_rejected() {
    let changes: [(&str, &str); 5] = [
        ("x-amz-copy-source", "/other/secret"),
        ("x-amz-object-lock-mode", "COMPLIANCE"),
        ("x-amz-acl", "public-read"),
        ("x-amz-meta-a", "b"),
        ("content-md5", "x"),
    ];
    let url = "/b/a%20b%2Bc/%C3%A4~?AWSAccessKeyId=AK&Signature=tm%2B1q53sauzGrb2Cyl%2B8DOdUBJ8%3D&Expires=1795003600";
    for (name, value) in changes {
        let refusal = put_by_boto3().with(name, value).refusal();
        assert_eq!(refusal, AuthError::SignatureV2, "{name}");
        let refusal = Request::new("GET", url).with(name, value).refusal();
        assert_eq!(refusal, AuthError::SignatureV2, "{name}");
        let in_query = format!("{url}&{name}={value}");
        let refusal = Request::new("GET", &in_query).refusal();
        assert_eq!(refusal, AuthError::SignatureV2, "{name}");
    }
    for (from, to) in [
        ("/b/k", "/b/j"),
        ("/b/k", "/c/k"),
        ("versionId=v", "versionId=w"),
        ("versionId=v", ""),
        ("a%20b", "a%20c"),
        ("&versionId", "&acl&versionId"),
        ("1795003600", "1795003601"),
        ("fpPo", "fpPp"),
    ] {
        let refusal = Request::new("GET", &URL.replace(from, to)).refusal();
        assert_eq!(refusal, AuthError::SignatureV2, "{from} {to}");
    }
    let head = Request::new("HEAD", URL).refusal();
    assert_eq!(head, AuthError::SignatureV2);
    let mut type_gone = put_by_boto3();
    type_gone.headers.remove("content-type");
    assert_eq!(type_gone.refusal(), AuthError::SignatureV2);
}

/// A newline in a query value could give two different requests the same string to sign.
#[test]
fn newline_in_the_query_cannot_forge_a_signature() {
    // The text of a URL whose signer let a visitor choose the file's name.
    let name = "x\n1795003600\n/b/secret";
    let text = format!("GET\n\n\n1795003600\n/b/k?response-content-disposition={name}");
    let signature = canonical::encode(V2Signature::of("SK", text.as_bytes()).as_str(), false);
    let signed = format!("AWSAccessKeyId=AK&Signature={signature}&Expires=1795003600");
    let chosen = canonical::encode(name, false);
    let honest = format!("/b/k?response-content-disposition={chosen}&{signed}");
    assert!(Request::new("GET", &honest).check_at(NOW).is_ok());
    let kind = canonical::encode("\n1795003600\n/b/k?response-content-disposition=x", false);
    for parameter in [
        "content-type",
        "Content-Type",
        "x-amz-meta-a",
        "content-md5",
    ] {
        let forged = format!("/b/secret?{parameter}={kind}&{signed}");
        let refusal = Request::new("GET", &forged).refusal();
        assert!(
            matches!(refusal, AuthError::Claim(ClaimError::Query(_))),
            "{parameter}: {refusal:?}"
        );
    }
}

/// A request is valid for 15 minutes either way. A URL is valid until its expiry, at most a week
/// ahead.
#[test]
fn signatures_expire() {
    let put = put_by_boto3();
    for now in [NOW - MAX_SKEW, NOW + MAX_SKEW] {
        assert!(put.check_at(now).is_ok());
    }
    for now in [NOW - MAX_SKEW - 1, NOW + MAX_SKEW + 1] {
        let refusal = put.check_at(now).err().unwrap();
        assert!(matches!(refusal, AuthError::TimeSkewed { .. }));
    }
    let url = Request::new("GET", URL);
    assert!(url.check_at(NOW + 3_600).is_ok());
    let refusal = url.check_at(NOW + 3_601).err().unwrap();
    assert!(matches!(refusal, AuthError::Expired { .. }));
    let week = NOW + 3_600 - MAX_EXPIRES;
    assert!(url.check_at(week).is_ok());
    let refusal = url.check_at(week - MAX_SKEW - 1).err().unwrap();
    assert!(matches!(refusal, AuthError::Claim(ClaimError::Query(_))));
}

#[test]
fn dates_are_read_as_older_clients_write_them() {
    for text in [
        "20261118T110640Z",
        "Wed, 18 Nov 2026 11:06:40 GMT",
        "Wed, 18 Nov 2026 11:06:40 UTC",
        "Wed, 18 Nov 2026 11:06:40 +0000",
        "Wed, 18 Nov 2026 13:36:40 +0230",
        "Wed, 18 Nov 2026 03:06:40 -0800",
    ] {
        assert_eq!(
            crate::object::client_date::parse_seconds(text),
            Some(NOW),
            "{text}"
        );
    }
    for text in ["", "now", "1795000000", "Wed, 18 Nov 2026 11:06:40 CST"] {
        assert_eq!(
            crate::object::client_date::parse_seconds(text),
            None,
            "{text}"
        );
    }
}

#[test]
fn malformed_signatures_are_rejected() {
    for text in ["AWS", "AWS AK", "AWS :x", "AWS AK:", "AWS AK x"] {
        let mut put = put_by_boto3();
        put.headers
            .insert("authorization", HeaderValue::from_static(text));
        let refusal = put.refusal();
        let expected = matches!(refusal, AuthError::Claim(_));
        assert!(expected, "{text}: {refusal:?}");
    }
    for (from, to) in [
        ("&Expires=1795003600", ""),
        ("Expires=1795003600", "Expires="),
        ("Expires=1795003600", "Expires=+1795003600"),
        ("Expires=1795003600", "Expires=tomorrow"),
        ("AWSAccessKeyId=AK", ""),
        ("fpPoOpY1ZEHC6teFdUviBiZyITU%3D", ""),
    ] {
        let refusal = Request::new("GET", &URL.replace(from, to)).refusal();
        let expected = matches!(refusal, AuthError::Claim(ClaimError::QueryV2(_)));
        assert!(expected, "{to}: {refusal:?}");
    }
    let twice = Request::new("GET", &format!("{URL}&AWSAccessKeyId=AK")).refusal();
    assert!(matches!(twice, AuthError::Claim(ClaimError::Query(_))));
    let unknown = URL.replace("Id=AK", "Id=XX");
    let refusal = Request::new("GET", &unknown).refusal();
    assert_eq!(refusal, AuthError::UnknownKey("XX".into()));
    let session = put_by_boto3().with("x-amz-security-token", "t").refusal();
    assert_eq!(session, AuthError::Token);
    for word in [
        "STREAMING-UNSIGNED-PAYLOAD-TRAILER",
        "STREAMING-AWS4-HMAC-SHA256-PAYLOAD",
    ] {
        let streamed = put_by_boto3().with("x-amz-content-sha256", word);
        assert_eq!(streamed.refusal(), AuthError::StreamedV2);
    }
}
