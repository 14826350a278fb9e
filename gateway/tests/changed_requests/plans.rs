//! The kinds of requests that are signed.

/// An object that exists from the start.
pub const OBJECT: &str = "/bucket/dir/a%20key%2B%C3%BC";
pub const POLICY: &str = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"s3:Get*","Resource":"*"}]}"#;

/// How a request is signed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SigningMethod {
    /// Version 4 in a header; the body is signed or not.
    Header {
        body: bool,
    },
    /// Version 4 in the URL.
    Url,
    /// Signed chunks.
    Chunks,
    /// Signed chunks and a signed trailer.
    ChunksAndTrailer,
    /// Chunks and a trailer that are not signed; the headers are.
    Trailer,
    HeaderV2,
    UrlV2,
    Form,
    FormV2,
    /// Port 9001.
    Admin,
}

/// Name, way, method, target, headers and body.
pub struct Plan(
    pub &'static str,
    pub SigningMethod,
    pub &'static str,
    pub &'static str,
    pub &'static [(&'static str, &'static str)],
    pub &'static str,
);

const META: &[(&str, &str)] = &[
    ("content-type", "text/plain"),
    ("x-amz-meta-colour", "deep blue, or green"),
];
const OF_VERSION: &str =
    "/bucket/dir/a%20key%2B%C3%BC?response-content-type=text%2Fplain&versionId=null";
const DELETE: &str =
    "<Delete><Object><Key>gone</Key></Object><Object><Key>lost</Key></Object></Delete>";
const TAGS: &str = "<Tagging><TagSet><Tag><Key>a</Key><Value>1</Value></Tag></TagSet></Tagging>";
const BODY: &str = "The quick brown fox jumps over the lazy dog, forty times a day.";

const SIGNED: SigningMethod = SigningMethod::Header { body: true };
const UNSIGNED: SigningMethod = SigningMethod::Header { body: false };

pub const PLANS: [Plan; 27] = [
    Plan(
        "GetObject",
        SIGNED,
        "GET",
        OF_VERSION,
        &[("range", "bytes=0-3")],
        "",
    ),
    Plan(
        "HeadObject",
        SIGNED,
        "HEAD",
        OBJECT,
        &[("if-none-match", "\"abc\"")],
        "",
    ),
    Plan(
        "GetObject of a host",
        SIGNED,
        "GET",
        "/dir/a%20key%2B%C3%BC",
        &[("host", "bucket.localhost:9000")],
        "",
    ),
    Plan(
        "ListObjectsV2",
        SIGNED,
        "GET",
        "/bucket?list-type=2&prefix=dir%2Fa%20&delimiter=%2F&max-keys=10&start-after=",
        &[],
        "",
    ),
    Plan("PutObject", SIGNED, "PUT", "/bucket/put", META, BODY),
    Plan(
        "PutObject, body not signed",
        UNSIGNED,
        "PUT",
        "/bucket/put",
        META,
        BODY,
    ),
    Plan(
        "CopyObject",
        SIGNED,
        "PUT",
        "/bucket/copy",
        &[("x-amz-copy-source", OBJECT)],
        "",
    ),
    Plan("DeleteObject", SIGNED, "DELETE", "/bucket/gone", &[], ""),
    Plan(
        "DeleteObjects",
        SIGNED,
        "POST",
        "/bucket?delete",
        &[],
        DELETE,
    ),
    Plan(
        "PutObjectTagging",
        SIGNED,
        "PUT",
        "/bucket/dir/a%20key%2B%C3%BC?tagging",
        &[],
        TAGS,
    ),
    Plan(
        "presigned GetObject",
        SigningMethod::Url,
        "GET",
        OF_VERSION,
        &[],
        "",
    ),
    Plan(
        "presigned PutObject",
        SigningMethod::Url,
        "PUT",
        "/bucket/put",
        META,
        BODY,
    ),
    Plan(
        "presigned DeleteObject",
        SigningMethod::Url,
        "DELETE",
        "/bucket/gone",
        &[],
        "",
    ),
    Plan(
        "signed chunks",
        SigningMethod::Chunks,
        "PUT",
        "/bucket/chunks",
        META,
        BODY,
    ),
    Plan(
        "signed chunks and trailer",
        SigningMethod::ChunksAndTrailer,
        "PUT",
        "/bucket/chunks",
        META,
        BODY,
    ),
    Plan(
        "trailer",
        SigningMethod::Trailer,
        "PUT",
        "/bucket/chunks",
        META,
        BODY,
    ),
    Plan(
        "GetObject, version 2",
        SigningMethod::HeaderV2,
        "GET",
        OF_VERSION,
        &[],
        "",
    ),
    Plan(
        "PutObject, version 2",
        SigningMethod::HeaderV2,
        "PUT",
        "/bucket/put",
        META,
        BODY,
    ),
    Plan(
        "DeleteObjects, version 2",
        SigningMethod::HeaderV2,
        "POST",
        "/bucket/?delete",
        &[],
        DELETE,
    ),
    Plan(
        "presigned GetObject, version 2",
        SigningMethod::UrlV2,
        "GET",
        OF_VERSION,
        &[],
        "",
    ),
    Plan(
        "presigned PutObject, version 2",
        SigningMethod::UrlV2,
        "PUT",
        "/bucket/put",
        META,
        BODY,
    ),
    Plan("form", SigningMethod::Form, "POST", "/bucket", &[], BODY),
    Plan(
        "form, version 2",
        SigningMethod::FormV2,
        "POST",
        "/bucket",
        &[],
        BODY,
    ),
    Plan(
        "list of users",
        SigningMethod::Admin,
        "GET",
        "/admin/v1/users?tenant=default",
        &[],
        "",
    ),
    Plan(
        "usage",
        SigningMethod::Admin,
        "GET",
        "/admin/v1/usage",
        &[],
        "",
    ),
    Plan(
        "quota",
        SigningMethod::Admin,
        "PUT",
        "/admin/v1/quotas/buckets/bucket?bytes=1000000000&objects=1000",
        &[],
        "",
    ),
    Plan(
        "policy",
        SigningMethod::Admin,
        "PUT",
        "/admin/v1/policies/of-a-test",
        &[],
        POLICY,
    ),
];

/// The number of request kinds.
pub const KINDS: usize = PLANS.len();
