#![allow(clippy::unwrap_used)]
use super::*;
use crate::auth::canonical::query_pairs;

const SIGNATURE: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

fn header(authorization: &str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(AUTHORIZATION, HeaderValue::try_from(authorization).unwrap());
    headers.insert("x-amz-date", HeaderValue::from_static("20261122T010203Z"));
    headers
}

fn good() -> String {
    format!(
        "{ALGORITHM} Credential=AK/20261122/us-east-1/s3/aws4_request, SignedHeaders=host;x-amz-date, Signature={SIGNATURE}"
    )
}

fn good_query() -> String {
    format!(
        "X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential=AK%2F20261122%2Fus-east-1%2Fs3%2Faws4_request&X-Amz-Date=20261122T010203Z&X-Amz-Expires=604800&X-Amz-SignedHeaders=host&X-Amz-Signature={SIGNATURE}"
    )
}

fn read_query(query: &str) -> Result<Option<V4Claim>, ClaimError> {
    read(&HeaderMap::new(), &query_pairs(query).unwrap())
}

#[test]
fn valid_header_is_parsed() {
    let claim = read(&header(&good()), &[]).unwrap().unwrap();
    assert_eq!(
        (claim.access_key.as_str(), claim.scope.region.as_str()),
        ("AK", "us-east-1")
    );
    assert_eq!(
        (claim.expires, claim.amz_date.as_str()),
        (None, "20261122T010203Z")
    );
    let compact = good().replace(", ", ",");
    assert_eq!(
        read(&header(&compact), &[]).unwrap().unwrap(),
        claim,
        "minio-go may omit the spaces"
    );
}

#[test]
fn date_header_is_used_when_x_amz_date_is_missing() {
    let mut headers = header(&good());
    headers.remove("x-amz-date");
    assert_eq!(read(&headers, &[]), Err(ClaimError::NoDate));
    headers.insert(
        "date",
        HeaderValue::from_static("Sun, 22 Nov 2026 01:02:03 GMT"),
    );
    assert_eq!(
        read(&headers, &[]).unwrap().unwrap().amz_date,
        "20261122T010203Z"
    );
}

#[test]
fn malformed_header_is_rejected() {
    for (from, to) in [
        ("AK/", "/"),
        ("/s3/", "/"),
        ("aws4_request", "aws4"),
        ("20261122/", "20261123/"),
        ("20261122/", "2026112/"),
        ("host;x-amz-date", "x-amz-date"),
        ("host;x-amz-date", "host;x-amz-date;host"),
        ("host;x-amz-date", "host;host"),
        ("host;x-amz-date", "Host;x-amz-date"),
        ("host;x-amz-date", "host;"),
        (SIGNATURE, "abc"),
        ("0123456789abcdef0123", "0123456789ABCDEF0123"),
        ("SignedHeaders", "signedheaders"),
        (", Signature=", ", Signature=x, Signature="),
        ("HMAC", "ECDSA"),
        (", ", " "),
    ] {
        let bad = good().replacen(from, to, 1);
        assert!(
            matches!(read(&header(&bad), &[]), Err(ClaimError::Header(_))),
            "{bad}"
        );
    }
}

/// CVE-2026-41145 took the signature from the header and the identity from the query.
#[test]
fn credentials_in_both_header_and_query_are_rejected() {
    for query in [
        good_query().as_str(),
        "x-amz-credential=a",
        "X-AMZ-SIGNATURE=a",
        "Signature=a",
        "AWSAccessKeyId=a",
    ] {
        for authorization in [good().as_str(), "AWS AK:c2lnbmF0dXJl"] {
            assert_eq!(
                read(&header(authorization), &query_pairs(query).unwrap()),
                Err(ClaimError::Both),
                "{query}"
            );
        }
    }
    let both = format!("{}&AWSAccessKeyId=a&Signature=b&Expires=1", good_query());
    assert_eq!(read_query(&both), Err(ClaimError::Both));
    let mut twice = header(&good());
    twice.append(AUTHORIZATION, HeaderValue::try_from(good()).unwrap());
    assert!(matches!(read(&twice, &[]), Err(ClaimError::Header(_))));
}

/// The admin port accepts only Version 4.
#[test]
fn signature_version_2_is_rejected_with_a_specific_error() {
    assert_eq!(
        read(&header("AWS AK:c2lnbmF0dXJl"), &[]),
        Err(ClaimError::SignatureV2)
    );
    assert_eq!(
        read_query("AWSAccessKeyId=AK&Expires=1&Signature=x"),
        Err(ClaimError::SignatureV2)
    );
}

/// Proxies and templates send an `Authorization` header without a value.
#[test]
fn empty_authorization_header_is_ignored() {
    for empty in ["", " "] {
        let mut headers = header("x");
        headers.insert(AUTHORIZATION, HeaderValue::from_static(empty));
        assert_eq!(read(&headers, &[]), Ok(None));
        let query = query_pairs(&good_query()).unwrap();
        assert!(read(&headers, &query).unwrap().is_some());
    }
}

/// An empty `x-amz-date` falls back to `Date`.
#[test]
fn empty_amz_date_is_ignored() {
    let mut headers = header(&good());
    headers.insert("x-amz-date", HeaderValue::from_static(""));
    assert_eq!(read(&headers, &[]), Err(ClaimError::NoDate));
    let date = HeaderValue::from_static("Sun, 22 Nov 2026 01:02:03 GMT");
    headers.insert("date", date);
    assert!(read(&headers, &[]).unwrap().is_some());
}

#[test]
fn presigned_url_lasts_at_most_seven_days() {
    assert_eq!(
        read_query(&good_query()).unwrap().unwrap().expires,
        Some(MAX_EXPIRES)
    );
    for expires in ["604801", "-1", "1e3", "", "+5", "99999999999999999999"] {
        let query = good_query().replace("604800", &canonical_encode(expires));
        assert!(
            matches!(read_query(&query), Err(ClaimError::Query(_))),
            "{expires}"
        );
    }
}

fn canonical_encode(text: &str) -> String {
    crate::auth::canonical::encode(text, false)
}

#[test]
fn presigned_url_with_a_missing_or_repeated_part_is_rejected() {
    let whole = good_query();
    let pairs: Vec<&str> = whole.split('&').collect();
    for at in 0..pairs.len() {
        let mut without = pairs.clone();
        let gone = without.remove(at);
        assert!(
            matches!(read_query(&without.join("&")), Err(ClaimError::Query(_))),
            "without {gone}"
        );
        let twice = format!("{whole}&{gone}");
        assert!(
            matches!(read_query(&twice), Err(ClaimError::Query(_))),
            "twice {gone}"
        );
    }
    assert!(matches!(
        read_query(&whole.to_lowercase()),
        Err(ClaimError::Query(_))
    ));
}

#[test]
fn request_without_credentials_is_anonymous() {
    assert_eq!(read_query("list-type=2"), Ok(None));
}

#[test]
fn signed_headers_may_be_listed_in_any_order() {
    let unsorted = good().replace("host;x-amz-date", "x-amz-date;host");
    assert_eq!(read(&header(&unsorted), &[]), read(&header(&good()), &[]));
    let query = good_query().replace("=host", "=x-amz-meta-b%3BHost%3Bx-amz-meta-a");
    let claim = read_query(&query).unwrap().unwrap();
    assert_eq!(claim.signed_headers, "host;x-amz-meta-a;x-amz-meta-b");
}
