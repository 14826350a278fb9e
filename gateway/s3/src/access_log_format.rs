//! Formats a server access log line in AWS's format, which log analyzers can read.
//!
//! ```text
//!   OWNER BUCKET [24/Dec/2026:10:00:00 +0000] 10.0.0.7 REQUESTER ID REST.GET.OBJECT a.jpg "GET /photos/a.jpg HTTP/1.1"
//!     200 - 2662 2662 7 5 "-" "curl/8.5.0" - HOST-ID SigV4 CIPHER AuthHeader localhost:9000 TLSv1.3 - - -
//! ```
//! Always true:
//! * the result is one line with each field exactly once. To ensure this, quotes, backslashes and
//!   control characters from a client are percent-encoded, as are spaces except in `User-Agent`;
//! * it contains no signature, session token or customer key (`object::redact`).

use std::fmt::{Display, Write};
use std::net::IpAddr;
use std::time::Duration;

use http::{Method, Uri, Version};
use minikv_model::auth::caller::SignatureInfo;
use minikv_model::auth::canonical;
use minikv_model::auth::claim;
use minikv_model::object::dates;
use minikv_model::object::redact::redact;

use super::route_table::find_route;

/// The length at which client-supplied text is truncated. A path and its query can be up to 64 KiB.
const MAX_TEXT: usize = 4 << 10;

/// A connection's TLS parameters, named as in AWS's logs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TlsParameters {
    /// `TLSv1.3`.
    pub version: &'static str,
    /// `ECDHE-RSA-AES128-GCM-SHA256`.
    pub cipher: &'static str,
}

/// All fields except the bucket's owner and name. An empty field is written as `-`.
#[derive(Clone, Copy)]
pub(crate) struct AccessLogLine<'a> {
    /// When the request arrived, in seconds since 1970.
    pub at: u64,
    pub address: Option<IpAddr>,
    pub requester: &'a str,
    pub request_id: &'a str,
    /// `REST.GET.OBJECT`.
    pub operation: &'a str,
    pub key: &'a str,
    /// `None` if the line describes only part of a request.
    pub head: Option<LoggedRequestHead<'a>>,
    pub status: Option<u16>,
    pub error: &'a str,
    pub sent: u64,
    /// The object's size.
    pub size: Option<u64>,
    /// The time until the last byte of the response was sent.
    pub total: Option<Duration>,
    /// The time until the response started.
    pub turn_around: Option<Duration>,
    pub version_id: &'a str,
    /// `x-amz-id-2`.
    pub host_id: &'a str,
    pub signature: Option<SignatureInfo>,
    /// The `Host` header.
    pub host: &'a str,
    pub secured: Option<TlsParameters>,
}

#[derive(Clone, Copy)]
pub(crate) struct LoggedRequestHead<'a> {
    pub method: &'a Method,
    pub uri: &'a Uri,
    pub version: Version,
    pub referer: &'a str,
    pub agent: &'a str,
}

impl AccessLogLine<'_> {
    /// Formats the line from its third field on. The first two are the bucket's owner and name.
    pub fn text(&self) -> String {
        let mut out = String::with_capacity(512);
        out.push('[');
        out.push_str(&dates::log_date(self.at));
        out.push(']');
        number(&mut out, self.address);
        word(&mut out, self.requester);
        word(&mut out, self.request_id);
        word(&mut out, self.operation);
        word(&mut out, &canonical::encode(&redact(cut(self.key)), true));
        match &self.head {
            Some(head) => {
                let target = head
                    .uri
                    .path_and_query()
                    .map_or("/", |target| target.as_str());
                out.push_str(" \"");
                escape(&mut out, head.method.as_str(), false);
                out.push(' ');
                escape(&mut out, cut(&redact(target)), false);
                let _ = write!(out, " {:?}\"", head.version);
            }
            None => out.push_str(" -"),
        }
        number(&mut out, self.status);
        word(&mut out, self.error);
        number(&mut out, (self.sent > 0).then_some(self.sent));
        number(&mut out, self.size);
        number(&mut out, self.total.map(|time| time.as_millis()));
        number(&mut out, self.turn_around.map(|time| time.as_millis()));
        match &self.head {
            Some(head) => {
                quoted(&mut out, head.referer, false);
                quoted(&mut out, head.agent, true);
            }
            None => out.push_str(" - -"),
        }
        word(&mut out, self.version_id);
        word(&mut out, self.host_id);
        let version = self.signature.map(|signature| signature.version);
        word(
            &mut out,
            match version {
                Some(claim::Version::V4) => "SigV4",
                Some(claim::Version::V2) => "SigV2",
                None => "",
            },
        );
        word(&mut out, self.secured.map_or("", |secured| secured.cipher));
        word(
            &mut out,
            match self.signature.map(|signature| signature.kind) {
                Some("REST-HEADER") => "AuthHeader",
                Some("REST-QUERY-STRING") => "QueryString",
                _ => "",
            },
        );
        word(&mut out, self.host);
        word(&mut out, self.secured.map_or("", |secured| secured.version));
        // Access point, whether an ACL was needed, region of the client.
        out.push_str(" - - -");
        out
    }
}

fn number(out: &mut String, value: Option<impl Display>) {
    let _ = match value {
        Some(value) => write!(out, " {value}"),
        None => write!(out, " -"),
    };
}

fn word(out: &mut String, text: &str) {
    out.push(' ');
    match text {
        "" => out.push('-'),
        text => escape(out, cut(text), false),
    }
}

fn quoted(out: &mut String, text: &str, with_spaces: bool) {
    out.push_str(" \"");
    match text {
        "" => out.push('-'),
        text => escape(out, &redact(cut(text)), with_spaces),
    }
    out.push('"');
}

fn escape(out: &mut String, text: &str, with_spaces: bool) {
    for byte in text.bytes() {
        match byte {
            b'"' | b'\\' => {}
            b'!'..=b'~' => {
                out.push(char::from(byte));
                continue;
            }
            b' ' if with_spaces => {
                out.push(' ');
                continue;
            }
            _ => {}
        }
        let _ = write!(out, "%{byte:02X}");
    }
}

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_TEXT)]
}

/// AWS's name for an operation. `api` is a name such as `GetObject`, or `Unknown` if the request
/// was rejected before its operation was identified.
pub fn operation(api: &str, method: &Method, has_key: bool) -> String {
    let resource = match api {
        "CopyObject" => return "REST.COPY.OBJECT".to_owned(),
        "UploadPartCopy" => return "REST.COPY.PART".to_owned(),
        "ListTagsForResource" | "TagResource" | "UntagResource" => "TAGGING",
        "ListParts" | "CompleteMultipartUpload" | "AbortMultipartUpload" => "UPLOAD",
        "UploadPart" => "PART",
        "PostObject" => "OBJECT",
        "Preflight" => "PREFLIGHT",
        _ => match find_route(api).and_then(|found| found.log_name) {
            Some(name) => name,
            None if has_key => "OBJECT",
            None => "BUCKET",
        },
    };
    format!("REST.{method}.{resource}")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const GET: Method = Method::GET;

    fn line<'a>(uri: &'a Uri, referer: &'a str, agent: &'a str) -> AccessLogLine<'a> {
        AccessLogLine {
            at: 1_795_000_000,
            address: Some("10.0.0.7".parse().unwrap()),
            requester: "arn:aws:iam::000000000001:user/ann",
            request_id: "00000000000000AB",
            operation: "REST.GET.OBJECT",
            key: "2026/a b.jpg",
            head: Some(LoggedRequestHead {
                method: &GET,
                uri,
                version: Version::HTTP_11,
                referer,
                agent,
            }),
            status: Some(206),
            error: "",
            sent: 10,
            size: Some(2662),
            total: Some(Duration::from_millis(7)),
            turn_around: Some(Duration::from_millis(5)),
            version_id: "",
            host_id: "aG9zdA==",
            signature: Some(SignatureInfo {
                version: claim::Version::V4,
                kind: "REST-QUERY-STRING",
                signed_at: None,
            }),
            host: "localhost:9000",
            secured: Some(TlsParameters {
                version: "TLSv1.3",
                cipher: "TLS_AES_256_GCM_SHA384",
            }),
        }
    }

    /// Splits a line as log analyzers do: words, quoted strings and a date in brackets.
    fn fields(line: &str) -> Vec<&str> {
        let (mut fields, mut rest) = (Vec::new(), line);
        while !rest.is_empty() {
            let end = match rest.as_bytes()[0] {
                b'"' => rest[1..].find('"').unwrap() + 2,
                b'[' => rest.find(']').unwrap() + 1,
                _ => rest.find(' ').unwrap_or(rest.len()),
            };
            fields.push(&rest[..end]);
            rest = rest[end..].strip_prefix(' ').unwrap_or_else(|| {
                assert_eq!(rest.len(), end, "{line}");
                ""
            });
        }
        fields
    }

    /// Analyzers identify fields by position.
    #[test]
    fn line_has_the_same_fields_as_aws() {
        let uri = "/photos/2026/a%20b.jpg?X-Amz-Date=1&X-Amz-Signature=5ec2e7";
        let uri = uri.parse().unwrap();
        let text = line(&uri, "https://example.org/", "curl/8.5.0").text();
        insta::assert_snapshot!(text, @r#"[18/Nov/2026:11:06:40 +0000] 10.0.0.7 arn:aws:iam::000000000001:user/ann 00000000000000AB REST.GET.OBJECT 2026/a%20b.jpg "GET /photos/2026/a%20b.jpg?X-Amz-Date=1&X-Amz-Signature=XXXXXXXX HTTP/1.1" 206 - 10 2662 7 5 "https://example.org/" "curl/8.5.0" - aG9zdA== SigV4 TLS_AES_256_GCM_SHA384 QueryString localhost:9000 TLSv1.3 - - -"#);
        assert_eq!(fields(&text).len(), 25);
        let nothing = AccessLogLine {
            address: None,
            requester: "",
            key: "",
            head: None,
            status: None,
            sent: 0,
            size: None,
            total: None,
            turn_around: None,
            host_id: "",
            signature: None,
            host: "",
            secured: None,
            ..line(&uri, "", "")
        };
        insta::assert_snapshot!(nothing.text(), @"[18/Nov/2026:11:06:40 +0000] - - 00000000000000AB REST.GET.OBJECT - - - - - - - - - - - - - - - - - - - -");
    }

    /// An attacker sends quotes and line breaks to forge a line that appears to come from another
    /// user.
    #[test]
    fn client_text_cannot_forge_a_line_or_a_field() {
        let uri = "/photos/x\"y?a=b".parse().unwrap();
        let forged = "x\" - \\\"\r\nowner photos [18/Nov/2026:11:06:40 +0000] 1.2.3.4 - - \u{1b}[2J\u{85}\u{2028}é";
        let line = AccessLogLine {
            key: forged,
            host: forged,
            version_id: forged,
            requester: forged,
            ..line(&uri, forged, forged)
        };
        let text = line.text();
        assert_eq!(fields(&text).len(), 25, "{text}");
        assert!(
            text.bytes().all(|byte| matches!(byte, b' '..=b'~')),
            "{text}"
        );
        assert!(!text.contains('\\'), "{text}");
        // Amazon Athena's regular expression does not allow a space in the referer.
        assert!(!fields(&text)[13].contains(' '), "{text}");
        assert!(fields(&text)[14].starts_with("\"x%22 - %5C%22%0D%0Aowner photos"));
    }

    #[test]
    fn long_text_is_truncated() {
        let uri = "/".parse().unwrap();
        let long = "é".repeat(MAX_TEXT);
        let line = line(&uri, &long, &long);
        assert!(line.text().len() < 8 * MAX_TEXT);
    }

    #[test]
    fn operations_use_aws_names() {
        for (api, method, has_key, name) in [
            ("GetObject", "GET", true, "REST.GET.OBJECT"),
            ("HeadObject", "HEAD", true, "REST.HEAD.OBJECT"),
            ("ListObjectsV2", "GET", false, "REST.GET.BUCKET"),
            ("CopyObject", "PUT", true, "REST.COPY.OBJECT"),
            ("UploadPart", "PUT", true, "REST.PUT.PART"),
            ("CompleteMultipartUpload", "POST", true, "REST.POST.UPLOAD"),
            (
                "DeleteObjects",
                "POST",
                false,
                "REST.POST.MULTI_OBJECT_DELETE",
            ),
            ("PutBucketLogging", "PUT", false, "REST.PUT.LOGGING_STATUS"),
            ("GetBucketPolicy", "GET", false, "REST.GET.BUCKETPOLICY"),
            ("GetBucketTagging", "GET", false, "REST.GET.TAGGING"),
            ("GetObjectTagging", "GET", true, "REST.GET.OBJECT_TAGGING"),
            ("Preflight", "OPTIONS", true, "REST.OPTIONS.PREFLIGHT"),
            ("Unknown", "GET", true, "REST.GET.OBJECT"),
            ("Unknown", "GET", false, "REST.GET.BUCKET"),
        ] {
            let method = method.parse().unwrap();
            assert_eq!(operation(api, &method, has_key), name);
        }
    }
}
