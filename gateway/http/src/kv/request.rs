//! Parses a request's key, parameters, conditions and headers.
//!
//! Always true: anything unknown that could change the meaning of a request is rejected with an
//! error that names it. `?tll=30s` must not store a key forever.

use std::time::Duration;

use axum::http::header::{
    CONTENT_LENGTH, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_RANGE, IF_UNMODIFIED_SINCE,
    RANGE,
};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName};
use minikv_model::auth::authenticate::UNSIGNED_ALLOWED;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::PrincipalRole;
use minikv_model::auth::{absent_headers, canonical};
use minikv_model::object::checksum::{Algorithm, Claims};
use minikv_model::object::client_date;
use minikv_model::object::conditions::{EtagList, IfRange, ReadConditions};
use minikv_model::object::get_plan::RequestedRange;
use minikv_model::object::nearest::is_typo_of;
use minikv_model::object::record::ContentHeaders;
use minikv_service::kv::{
    Get, KeyName, KvCallError, KvErrorKind, Revision, WritePrecondition, parse_ttl,
};
use minikv_service::tenancy::request_memory::MemoryNeed;
use serde::de::DeserializeOwned;

use super::{KvErrorResponse, KvHttpCall};

pub const ROOT: &str = "/kv/v1/";
/// Size limit for a JSON document.
pub(crate) const MAX_DOCUMENT: usize = 1 << 20;
/// Size limit for anonymous callers.
const MAX_UNSIGNED_DOCUMENT: usize = 64 << 10;

/// `x-amz-*` headers that belong to signatures.
const OF_SIGNATURES: [&str; 3] = ["x-amz-date", "x-amz-content-sha256", "x-amz-security-token"];

/// The document size limit for this caller. Documents are buffered before authorization, so
/// anonymous callers get a small limit.
pub fn most_for(caller: &Caller, most: usize) -> usize {
    match caller.role {
        PrincipalRole::Nobody => most.min(MAX_UNSIGNED_DOCUMENT),
        _ => most,
    }
}

/// A request whose sender has been identified.
pub struct KvRequest {
    path: String,
    query: Vec<(String, String)>,
    headers: HeaderMap,
}

/// The key in a path. If the path has only a bucket, the key is empty.
pub fn name(parts: &Parts) -> Result<KeyName, KvCallError> {
    let path = parts.uri.path();
    of_path(path.strip_prefix(ROOT).unwrap_or_default())
}

fn of_path(path: &str) -> Result<KeyName, KvCallError> {
    let decoded = |text| {
        canonical::decode(text, false).map_err(|_| KvCallError::invalid("the path is not UTF-8"))
    };
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    Ok(KeyName {
        bucket: decoded(bucket)?,
        key: decoded(key)?,
    })
}

fn text(headers: &HeaderMap, name: &HeaderName) -> Result<Option<String>, KvCallError> {
    let Some(value) = headers.get(name) else {
        return Ok(None);
    };
    let text = std::str::from_utf8(value.as_bytes())
        .map_err(|_| KvCallError::invalid(format!("the header {name} is not UTF-8")))?;
    Ok(Some(text.trim().to_owned()).filter(|text| !text.is_empty()))
}

/// Checksums that the client sent.
pub fn claims(headers: &HeaderMap) -> Result<Claims, KvCallError> {
    let plain = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    // Most requests have none, and one scan is cheaper than a lookup for each algorithm.
    let has_sums = headers
        .keys()
        .any(|name| Algorithm::by_header(name.as_str()).is_some());
    let sums = Algorithm::ALL.into_iter().filter(|_| has_sums);
    let sums = sums.filter_map(|algorithm| Some((algorithm, plain(algorithm.header())?)));
    Claims::parse(plain("content-md5"), sums, plain("x-amz-trailer"))
        .map_err(|error| KvCallError::invalid(error.to_string()))
}

impl KvRequest {
    pub fn of(mut parts: Parts) -> Result<KvRequest, KvCallError> {
        let query = canonical::query_pairs(parts.uri.query().unwrap_or_default());
        let query = query.map_err(|error| KvCallError::invalid(error.to_string()))?;
        absent_headers::apply_query(&mut parts.headers, &query);
        let of_signature = |name: &str| {
            let name = name.to_ascii_lowercase();
            let describes_content = name.starts_with("content-") || name == "cache-control";
            name.starts_with("x-amz-") || describes_content && parts.headers.contains_key(name)
        };
        let asked = KvRequest {
            path: parts.uri.path().to_owned(),
            query: query
                .into_iter()
                .filter(|(name, _)| !of_signature(name))
                .collect(),
            headers: parts.headers,
        };
        asked.refuse_headers_of_s3()?;
        Ok(asked)
    }

    /// Rejects unsupported S3 headers, because a client expects them to change what is stored and
    /// who can see it.
    fn refuse_headers_of_s3(&self) -> Result<(), KvCallError> {
        let is_checksum = |name: &str| Algorithm::by_header(name).is_some();
        let names = self.headers.keys().map(HeaderName::as_str);
        let mut unknown = names.filter(|name| {
            name.starts_with("x-amz-")
                && !OF_SIGNATURES.contains(name)
                && !UNSIGNED_ALLOWED.contains(name)
                && !is_checksum(name)
        });
        match unknown.next() {
            None => Ok(()),
            Some(name) => Err(KvCallError::invalid(format!(
                "{name} is an S3 header, which this API does not support"
            ))
            .fix("send it to the S3 port, where this key is an object")),
        }
    }

    pub fn name(&self) -> Result<KeyName, KvCallError> {
        of_path(self.path.strip_prefix(ROOT).unwrap_or_default())
    }

    pub fn bucket(&self) -> Result<String, KvCallError> {
        Ok(self.name()?.bucket)
    }

    /// Rejects unknown and duplicate parameters.
    pub(crate) fn allow_parameters(&self, known: &[&'static str]) -> Result<(), KvCallError> {
        for (number, (name, _)) in self.query.iter().enumerate() {
            if self.query[..number].iter().any(|(other, _)| other == name) {
                return Err(KvCallError::invalid(format!(
                    "the parameter {name} appears more than once"
                )));
            }
            if !known.contains(&name.as_str()) {
                let what = format!("unknown parameter `{name}`");
                let refused = KvCallError::invalid(what);
                let near = known.iter().find(|known| is_typo_of(name, known));
                return Err(match (near, known) {
                    _ if name == "delimiter" && known.contains(&"prefix") => refused.fix(
                        "a range lists all keys with a prefix; to list folders, use ListObjectsV2 on the S3 port, or minikv ls",
                    ),
                    (Some(near), _) => refused.fix(format!("{near}=")),
                    (None, []) => refused,
                    (None, known) => refused.fix(format!("use one of {}", known.join(", "))),
                });
            }
        }
        Ok(())
    }

    pub fn parameter(&self, name: &str) -> Option<&str> {
        let found = self.query.iter().find(|(other, _)| other == name);
        found.map(|(_, value)| value.as_str())
    }

    pub fn number(&self, name: &'static str) -> Result<Option<u32>, KvCallError> {
        let Some(text) = self.parameter(name) else {
            return Ok(None);
        };
        let no_number =
            |_| KvCallError::invalid(format!("{name} must be a number, but is `{text}`"));
        text.parse().map(Some).map_err(no_number)
    }

    pub fn flag(&self, name: &'static str) -> Result<bool, KvCallError> {
        match self.parameter(name) {
            None | Some("0" | "false") => Ok(false),
            Some("" | "1" | "true") => Ok(true),
            Some(other) => {
                let what = format!("{name} must be 0 or 1, but is `{other}`");
                Err(KvCallError::invalid(what).fix(format!("{name}=1")))
            }
        }
    }

    /// `None`: not specified. `Some(None)`: the key never expires.
    pub fn ttl(&self) -> Result<Option<Option<Duration>>, KvCallError> {
        self.parameter("ttl").map(parse_ttl).transpose()
    }

    /// `None` if the body is chunked and its length is unknown.
    pub fn body_len(&self) -> Result<Option<u64>, KvCallError> {
        let Some(text) = text(&self.headers, &CONTENT_LENGTH)? else {
            return Ok(None);
        };
        let no_length = |_| KvCallError::invalid("Content-Length is not a valid number of bytes");
        text.parse().map(Some).map_err(no_length)
    }

    /// The headers that are stored and returned with a value.
    pub fn content_headers(&self) -> ContentHeaders {
        ContentHeaders::of_request(&self.headers)
    }

    /// Reads a conditional header. An empty value, for example from an unset variable, is an error
    /// and does not mean "no condition".
    fn condition(&self, name: &HeaderName) -> Result<Option<String>, KvCallError> {
        let found = text(&self.headers, name)?;
        match self.headers.get_all(name).iter().count() {
            0 => Ok(None),
            1 if found.is_some() => Ok(found),
            1 => Err(KvCallError::invalid(format!("{name} is empty"))
                .fix(format!("{name}: \"REVISION\", or {name}: *"))),
            _ => Err(KvCallError::invalid(format!(
                "{name} appears more than once"
            ))),
        }
    }

    /// `If-Match` and `If-None-Match` of a write.
    pub fn replaces(&self) -> Result<WritePrecondition, KvCallError> {
        for name in [IF_MODIFIED_SINCE, IF_UNMODIFIED_SINCE] {
            if self.headers.contains_key(&name) {
                let what = format!(
                    "writes do not support {name}, because a date cannot distinguish two writes"
                );
                return Err(KvCallError::invalid(what).fix("If-Match: \"REVISION\""));
            }
        }
        let if_match = self.condition(&IF_MATCH)?;
        let if_none_match = self.condition(&IF_NONE_MATCH)?;
        match (if_match.as_deref(), if_none_match.as_deref()) {
            (None, None) => Ok(WritePrecondition::Anything),
            (None, Some("*")) => Ok(WritePrecondition::Nothing),
            (Some("*"), None) => Ok(WritePrecondition::Something),
            (Some(revision), None) => {
                let bare = revision
                    .strip_prefix('"')
                    .and_then(|text| text.strip_suffix('"'));
                let revision = Revision::parse(bare.unwrap_or(revision));
                revision.map(WritePrecondition::Revision).ok_or_else(|| {
                    let what = "If-Match must be a single revision: the 16-hex-digit ETag that this API returns";
                    KvCallError::invalid(what).fix("If-Match: \"REVISION\"")
                })
            }
            (None, Some(_)) => {
                let what =
                    "on a write, If-None-Match accepts only *, meaning that the key must not exist";
                Err(KvCallError::invalid(what).fix("If-None-Match: *"))
            }
            (Some(_), Some(_)) => Err(KvCallError::invalid(
                "If-Match and If-None-Match contradict each other",
            )),
        }
    }

    /// A read, with its conditions and its range.
    pub fn get(&self) -> Result<Get, KvCallError> {
        let tags = |name: HeaderName| -> Result<Option<EtagList>, KvCallError> {
            let Some(text) = self.condition(&name)? else {
                return Ok(None);
            };
            let no_tags =
                || KvCallError::invalid(format!("{name} is not a valid list of revisions"));
            EtagList::parse(&text).map(Some).ok_or_else(no_tags)
        };
        let plain = |name: HeaderName| self.headers.get(name)?.to_str().ok();
        let date = |name| plain(name).and_then(client_date::parse_seconds);
        let if_range = plain(IF_RANGE).filter(|text| !text.is_empty());
        Ok(Get {
            name: self.name()?,
            conditions: ReadConditions {
                if_match: tags(IF_MATCH)?,
                if_none_match: tags(IF_NONE_MATCH)?,
                if_modified_since: date(IF_MODIFIED_SINCE),
                if_unmodified_since: date(IF_UNMODIFIED_SINCE),
            },
            range: plain(RANGE).and_then(RequestedRange::parse),
            if_range: if_range.map(IfRange::parse),
        })
    }
}

impl KvHttpCall {
    /// The JSON document of the request.
    pub async fn document<T: DeserializeOwned>(&self) -> Result<T, KvErrorResponse> {
        self.document_of(MAX_DOCUMENT).await
    }

    /// Like `document`, for calls that allow larger documents.
    pub async fn document_of<T: DeserializeOwned>(
        &self,
        most: usize,
    ) -> Result<T, KvErrorResponse> {
        let most = most_for(&self.asker.caller, most);
        self.upload.reserve(most, MemoryNeed::document).await?;
        let body = self.upload.collect(most).await;
        let body =
            body.map_err(|error| KvCallError::new(KvErrorKind::Incomplete, error.to_string()))?;
        let body = body.ok_or_else(|| {
            let what = format!("the document is longer than {} KiB", most >> 10);
            KvCallError::new(KvErrorKind::TooLarge, what).fix("PUT large values individually")
        })?;
        let wrong = self.asker.claims.verify(&body, &[]);
        wrong.map_err(|error| KvCallError::new(KvErrorKind::Incomplete, error.to_string()))?;
        serde_json::from_slice(&body).map_err(|error| {
            let (line, column) = (error.line(), error.column());
            let what = format!(
                "invalid JSON body for this call: {}, at line {line}, column {column}",
                why_unread(&error)
            );
            KvCallError::invalid(what)
                .fix("see /admin/v1/openapi.json for the expected fields")
                .into()
        })
    }
}

/// Describes the error without the offending value, which may be a secret.
fn why_unread(error: &serde_json::Error) -> String {
    let said = error.to_string();
    let said = said
        .rsplit_once(" at line ")
        .map_or(&*said, |(said, _)| said);
    match said.rsplit_once(", expected ") {
        Some((found, expected)) if found.starts_with("invalid ") => format!("expected {expected}"),
        _ => said.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use axum::http::Request;

    use super::*;

    fn asked(uri: &str, headers: &[(&'static str, &str)]) -> Result<KvRequest, KvCallError> {
        let mut request = Request::get(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        KvRequest::of(request.body(()).unwrap().into_parts().0)
    }

    #[test]
    fn path_can_name_any_key() {
        for (path, bucket, key) in [
            ("/kv/v1/kv/a", "kv", "a"),
            ("/kv/v1/photos/2026/a%20b.jpg", "photos", "2026/a b.jpg"),
            ("/kv/v1/kv//a//", "kv", "/a//"),
            ("/kv/v1/kv/%2e%2e/+", "kv", "../+"),
            ("/kv/v1/kv", "kv", ""),
        ] {
            let name = asked(path, &[]).unwrap().name().unwrap();
            assert_eq!((&*name.bucket, &*name.key), (bucket, key), "{path}");
        }
        assert!(asked("/kv/v1/kv/%ff", &[]).unwrap().name().is_err());
    }

    /// Otherwise a typo in the TTL parameter would store the key forever.
    #[test]
    fn unknown_parameters_and_s3_headers_are_rejected() {
        let of = |query: &str| {
            let asked = asked(&format!("/kv/v1/kv/a?{query}"), &[]).unwrap();
            asked.allow_parameters(&["ttl"])
        };
        assert_eq!(of("ttl=30s"), Ok(()));
        assert_eq!(
            of("X-Amz-SignedHeaders=content-type&Content-Type=a"),
            Ok(())
        );
        assert!(of("Content-Type=a").is_err());
        assert_eq!(of("X-Amz-Signature=ab&ttl=30s"), Ok(()));
        assert_eq!(of("tll=30s").unwrap_err().fix.unwrap(), "ttl=");
        assert_eq!(of("tail=1").unwrap_err().fix.unwrap(), "use one of ttl");
        assert!(of("ttl=30s&ttl=40s").is_err());
        for header in ["x-amz-acl", "x-amz-tagging", "x-amz-meta-a"] {
            assert!(asked("/kv/v1/kv/a", &[(header, "x")]).is_err(), "{header}");
            let url = format!("/kv/v1/kv/a?X-Amz-SignedHeaders={header}&{header}=x");
            assert!(asked(&url, &[]).is_err(), "{url}");
        }
        assert!(asked("/kv/v1/kv/a", &[("x-amz-checksum-crc32", "x")]).is_ok());
    }

    #[test]
    fn write_accepts_only_one_condition() {
        fn of(headers: &[(&'static str, &str)]) -> Result<WritePrecondition, KvCallError> {
            asked("/kv/v1/kv/a", headers).unwrap().replaces()
        }
        let revision = "00000000002a1000";
        let quoted = format!("\"{revision}\"");
        let same = Ok(WritePrecondition::Revision(
            Revision::parse(revision).unwrap(),
        ));
        assert_eq!(of(&[]), Ok(WritePrecondition::Anything));
        assert_eq!(
            of(&[("if-none-match", "*")]),
            Ok(WritePrecondition::Nothing)
        );
        assert_eq!(of(&[("if-match", "*")]), Ok(WritePrecondition::Something));
        assert_eq!(of(&[("if-match", &quoted)]), same);
        assert_eq!(of(&[("if-match", revision)]), same);
        let (weak, two) = (format!("W/{quoted}"), format!("{quoted}, {quoted}"));
        for wrong in [
            &[("if-match", "\"d41d8cd98f00b204e9800998ecf8427e\"")][..],
            &[("if-match", &weak)],
            &[("if-match", &two)],
            &[("if-none-match", &quoted)],
            &[("if-match", &quoted), ("if-none-match", "*")],
            &[("if-unmodified-since", "Sun, 06 Nov 1994 08:49:37 GMT")],
        ] {
            assert!(of(wrong).is_err(), "{wrong:?}");
        }
    }
}
