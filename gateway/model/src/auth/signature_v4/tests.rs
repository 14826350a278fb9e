#![allow(clippy::unwrap_used)]
use http::header::{AUTHORIZATION, HeaderValue};
use http::{HeaderMap, Method, Uri};

use super::*;

/// The examples of the S3 documentation ("Authenticating Requests: Using the Authorization Header").
const DOCS: Signer<'static> = Signer {
    access_key: "AKIAIOSFODNN7EXAMPLE",
    secret_key: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY",
    region: "us-east-1",
    service: "s3",
};
const DAY: u64 = 1_369_353_600; // 2013-05-24

fn signature(headers: &HeaderMap) -> String {
    headers[AUTHORIZATION]
        .to_str()
        .unwrap()
        .rsplit_once("Signature=")
        .unwrap()
        .1
        .to_owned()
}

#[test]
fn get_is_signed_as_in_the_documentation() {
    let mut headers = HeaderMap::new();
    headers.insert(
        "host",
        HeaderValue::from_static("examplebucket.s3.amazonaws.com"),
    );
    headers.insert("range", HeaderValue::from_static("bytes=0-9"));
    DOCS.sign(
        &Method::GET,
        &Uri::from_static("/test.txt"),
        &mut headers,
        EMPTY_SHA256,
        DAY,
    )
    .unwrap();
    assert_eq!(
        signature(&headers),
        "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"
    );
}

#[test]
fn put_is_signed_as_in_the_documentation() {
    let mut headers = HeaderMap::new();
    headers.insert(
        "host",
        HeaderValue::from_static("examplebucket.s3.amazonaws.com"),
    );
    headers.insert(
        "date",
        HeaderValue::from_static("Fri, 24 May 2013 00:00:00 GMT"),
    );
    headers.insert(
        "x-amz-storage-class",
        HeaderValue::from_static("REDUCED_REDUNDANCY"),
    );
    let payload = "44ce7dd67c959e0d3524ffac1771dfbba87d2b6b4b4e99e42034a8b803f8b072";
    DOCS.sign(
        &Method::PUT,
        &Uri::from_static("/test$file.text"),
        &mut headers,
        payload,
        DAY,
    )
    .unwrap();
    assert_eq!(
        signature(&headers),
        "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd"
    );
}

#[test]
fn queries_are_signed_as_in_the_documentation() {
    for (uri, expected) in [
        (
            "/?lifecycle",
            "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543",
        ),
        (
            "/?max-keys=2&prefix=J",
            "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7",
        ),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert(
            "host",
            HeaderValue::from_static("examplebucket.s3.amazonaws.com"),
        );
        DOCS.sign(
            &Method::GET,
            &Uri::from_static(uri),
            &mut headers,
            EMPTY_SHA256,
            DAY,
        )
        .unwrap();
        assert_eq!(signature(&headers), expected);
    }
}

#[test]
fn url_is_presigned_as_in_the_documentation() {
    let mut headers = HeaderMap::new();
    headers.insert(
        "host",
        HeaderValue::from_static("examplebucket.s3.amazonaws.com"),
    );
    let url = DOCS
        .presign(
            &Method::GET,
            &Uri::from_static("/test.txt"),
            &headers,
            86_400,
            DAY,
        )
        .unwrap();
    assert!(url.starts_with("/test.txt?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20130524%2F"));
    assert!(url.ends_with(
        "&X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404"
    ));
}

/// "Signature Calculations: Transferring Payload in Multiple Chunks", and the page on trailers.
#[test]
fn chunks_and_trailers_are_signed_as_in_the_documentation() {
    let hash = |bytes: &[u8]| -> [u8; 32] { Sha256::digest(bytes).into() };
    let chunks = [vec![b'a'; 65_536], vec![b'a'; 1_024], vec![]];
    let go = |trailer: bool| {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("host", "s3.amazonaws.com"),
            ("x-amz-storage-class", "REDUCED_REDUNDANCY"),
            ("content-encoding", "aws-chunked"),
            ("x-amz-decoded-content-length", "66560"),
        ] {
            headers.insert(name, HeaderValue::from_static(value));
        }
        let payload = if trailer {
            headers.insert(
                "x-amz-trailer",
                HeaderValue::from_static("x-amz-checksum-crc32c"),
            );
            STREAMING_SIGNED_TRAILER
        } else {
            headers.insert("content-length", HeaderValue::from_static("66824"));
            STREAMING_SIGNED
        };
        let uri = Uri::from_static("/examplebucket/chunkObject.txt");
        let mut signer = DOCS
            .sign_chunked(&Method::PUT, &uri, &mut headers, payload, DAY)
            .unwrap();
        let seed = signature(&headers);
        let chunks: Vec<_> = chunks
            .iter()
            .map(|c| signer.chunk(&hash(c)).as_str().to_owned())
            .collect();
        (
            seed,
            chunks,
            signer
                .trailer(b"x-amz-checksum-crc32c:sOO8/Q==\n")
                .as_str()
                .to_owned(),
        )
    };
    let (seed, signed, _) = go(false);
    assert_eq!(
        seed,
        "4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9"
    );
    assert_eq!(
        signed,
        [
            "ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648",
            "0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497",
            "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9",
        ]
    );
    let (seed, signed, trailer) = go(true);
    assert_eq!(
        seed,
        "106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e"
    );
    assert_eq!(
        signed[2],
        "2ca2aba2005185cf7159c6277faf83795951dd77a3a99e6e65d5c9f85863f992"
    );
    assert_eq!(
        trailer,
        "d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435"
    );
}

#[test]
fn signatures_match_only_when_equal() {
    let signature = V4Signature("ab".repeat(32));
    assert!(signature.matches(&"ab".repeat(32)));
    assert!(!signature.matches(&"AB".repeat(32)));
    assert!(!signature.matches(""));
    assert!(!signature.matches(&"ab".repeat(31)));
}

/// Replication sends stored headers as they are.
#[test]
fn latin_1_header_is_sent_unsigned() {
    let mut headers = HeaderMap::new();
    headers.insert("host", HeaderValue::from_static("localhost"));
    let latin1 = HeaderValue::from_bytes(b"attachment; filename=\xfc").unwrap();
    headers.insert("content-disposition", latin1.clone());
    let uri = Uri::from_static("/bucket/key");
    DOCS.sign(&Method::PUT, &uri, &mut headers, EMPTY_SHA256, DAY)
        .unwrap();
    let authorization = headers[AUTHORIZATION].to_str().unwrap();
    assert!(authorization.contains("SignedHeaders=host;"));
    assert_eq!(headers["content-disposition"], latin1);
}
