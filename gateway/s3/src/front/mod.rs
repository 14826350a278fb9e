//! Validates and authenticates a request before it is passed to s3s.
//!
//! ```text
//!   check headers -> verify the signature -> identify the operation -> remove the body's framing, or collect and verify it
//! ```
//! s3s receives the host, path, query and XML, but never signatures or object data.
//!
//! Always true:
//! * no body is read before the signature is verified, so with `Expect: 100-continue` a rejected
//!   client uploads nothing;
//! * a body that is collected here is verified against all its checksums.

mod body;
mod parameters;

use std::sync::Arc;

use body::{BodyPlan, MAX_UNSIGNED_XML, body_of, collect, nothing, xml_limit};
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_ENCODING, CONTENT_LENGTH, HOST};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method};
use minikv_model::auth::access_key::KeyLookup;
use minikv_model::auth::anonymous;
use minikv_model::auth::authenticate::{ExpectedScope, Proof, RequestHead, authenticate};
use minikv_model::auth::caller::{Caller, ClientAddress, RequestFacts, SignatureInfo, Transport};
use minikv_model::auth::canonical;
use minikv_model::auth::claim::{self, ClaimError, Version};
use minikv_model::auth::signature_v2::{self, V2RequestTarget};
use minikv_service::ops::{OpContext, public_owner};
use minikv_service::store::payload::Payload;
use minikv_service::tenancy::rates::RequestCost;

use super::audited::{named, text};
use super::bucket_encryption;
use super::call::S3Call;
use super::error::WireError;
use super::header_rules;
use super::host::Hosts;
use super::inputs;
use super::part_list;
use super::request_body::{Leftover, RequestBody};
use super::route::{self, ResourceLevel};

pub struct Admitted {
    pub call: Arc<S3Call>,
    /// The request to pass to s3s.
    pub request: s3s::HttpRequest,
}

impl Admitted {
    pub(super) fn is_copy(&self) -> bool {
        // A plain request has only its host here, and needs no lookup.
        let headers = self.request.headers();
        headers.len() > 1 && headers.contains_key("x-amz-copy-source")
    }
}

/// `v2`: whether Signature Version 2 is allowed. `now`: seconds since 1970.
pub async fn admit(
    parts: Parts,
    leftover: &Leftover,
    ctx: &OpContext,
    hosts: &Hosts,
    v2: bool,
    now: u64,
) -> Result<Admitted, WireError> {
    check_method(&parts.method)?;
    header_rules::check(&parts.headers)?;
    let bad_uri = |_| WireError::bad("InvalidURI", "Couldn't parse the specified URI.");
    let mut query = canonical::query_pairs(parts.uri.query().unwrap_or("")).map_err(bad_uri)?;
    canonical::decode(parts.uri.path(), false).map_err(bad_uri)?;
    let changes_answer = |(name, _): &(String, String)| name.starts_with("response-");
    let is_signed = claim::version(&parts.headers, &query)?.is_some();
    let proof = match is_signed {
        true => verify(&parts, &query, ctx, hosts, v2, now).await?,
        false if query.iter().any(changes_answer) => {
            let message =
                "Request specific response headers cannot be used for anonymous GET requests.";
            return Err(WireError::invalid(message));
        }
        false => anonymous::admit(&parts.headers)?,
    };
    let bucket = || Some(named(hosts, text(parts.headers.get(HOST)), parts.uri.path()).0);
    let owner = public_owner(ctx, &proof.principal, bucket).await;
    ctx.rates()
        .admit(&parts, &proof.principal, owner, cost(&parts, hosts))
        .await?;

    let address = parts.extensions.get::<ClientAddress>();
    let address = address.map(|client| client.0);
    if let (Some(client), Some(signed_at), false) = (address, proof.signed_at, proof.presigned) {
        ctx.outbound()
            .kv()
            .clock()
            .witness_request(client, signed_at.saturating_mul(1_000));
    }
    let (tls, tls_version) = Transport::of(&parts.extensions, hosts.scheme() == "https");
    let Parts {
        method,
        mut uri,
        mut headers,
        ..
    } = parts;
    header_rules::join(&mut headers);
    let sent = query.len();
    if proof.presigned {
        parameters::take_out_signature(&mut query, &mut headers, proof.version)?;
    }
    if proof.version == Version::V2 {
        parameters::drop_unsigned(&mut query);
    }
    let sent_empty = parameters::empty_listing_keys(&query);
    inputs::settle(&mut headers, &mut query)?;
    if query.len() != sent {
        uri = parameters::rebuild(&uri, &query)?;
        query.extend(sent_empty);
    }
    header_rules::check_supported(&headers)?;
    // In CompleteMultipartUpload, these headers describe the object, not this body.
    let of_whole = method == Method::POST && query.iter().any(|(name, _)| name == "uploadId");
    let body = body_of(&headers, &proof, of_whole)?;
    let mut seen = seen_by_s3s(&headers);
    if query.iter().any(|(name, _)| name == "attributes") {
        // s3s needs some value. The real one is in `S3Call`.
        seen.insert("x-amz-object-attributes", HeaderValue::from_static("ETag"));
    }
    strip(&mut headers);
    let to_object = method == Method::PUT && {
        let path = canonical::decode(uri.path(), false).map_err(bad_uri)?;
        place(hosts, headers.get(HOST), &path) == ResourceLevel::Object
    };
    let carries_object =
        to_object && route::carries_object(&query) && !headers.contains_key("x-amz-copy-source");
    let BodyPlan {
        len,
        decoder,
        claims,
    } = body;
    let (payload, xml) = if carries_object {
        let payload = match leftover.take_body() {
            Some(client) => Payload::new(
                RequestBody::new(client, len, decoder, leftover.clone()),
                len,
                claims,
            ),
            None => nothing(len, decoder, claims)?,
        };
        (Some(payload), Bytes::new())
    } else {
        let limit = match is_signed {
            true => xml_limit(&method, &query),
            false => MAX_UNSIGNED_XML,
        };
        (
            None,
            collect(
                BodyPlan {
                    len,
                    decoder,
                    claims,
                },
                leftover,
                limit,
            )
            .await?,
        )
    };

    let is_encryption = !xml.is_empty() && query.iter().any(|(name, _)| name == "encryption");
    let signature = is_signed.then_some(SignatureInfo {
        version: proof.version,
        kind: if proof.presigned {
            "REST-QUERY-STRING"
        } else {
            "REST-HEADER"
        },
        signed_at: proof.signed_at,
    });
    let facts = RequestFacts {
        headers,
        query,
        address,
        tls,
        tls_version,
        region: ctx.region_name(),
        now,
        signature,
    };
    let mut call = S3Call::new(Caller::new(proof.principal, facts), hosts.scheme(), payload);
    if of_whole {
        let host = call.header("host").unwrap_or_default();
        call.bucket_in_host = hosts.bucket(host).is_some();
    }
    let call = Arc::new(call.with_document(xml.clone()));
    let mut request = http::Request::new(s3s::Body::empty());
    *request.method_mut() = method;
    *request.uri_mut() = uri;
    *request.headers_mut() = seen;
    let xml = if of_whole {
        part_list::stand_in(xml)
    } else if is_encryption {
        bucket_encryption::for_s3s(&xml)
    } else {
        xml
    };
    if !xml.is_empty() {
        request
            .headers_mut()
            .insert(CONTENT_LENGTH, HeaderValue::from(xml.len()));
        *request.body_mut() = s3s::Body::from(xml);
    }
    request.extensions_mut().insert(call.clone());
    Ok(Admitted { call, request })
}

/// Listings and DeleteObjects are the expensive requests to a bucket.
fn cost(parts: &Parts, hosts: &Hosts) -> RequestCost {
    let has_many_keys = matches!(parts.method, Method::GET | Method::POST)
        && place(hosts, parts.headers.get(HOST), parts.uri.path()) == ResourceLevel::Bucket;
    if has_many_keys {
        RequestCost::ManyKeys
    } else {
        RequestCost::OneKey
    }
}

/// Verifies the signature, of either version.
async fn verify(
    parts: &Parts,
    query: &[(String, String)],
    ctx: &OpContext,
    hosts: &Hosts,
    v2: bool,
    now: u64,
) -> Result<Proof, WireError> {
    let head = RequestHead {
        method: &parts.method,
        path: parts.uri.path(),
        query,
        headers: &parts.headers,
    };
    if claim::version(&parts.headers, query)? == Some(Version::V2) {
        if !v2 {
            return Err(ClaimError::V2TurnedOff.into());
        }
        parameters::refuse_unsigned(query)?;
        let host = parts.headers.get(HOST).and_then(|host| host.to_str().ok());
        let bucket = host.and_then(|host| hosts.bucket(host));
        let target = V2RequestTarget {
            query: parts.uri.query().unwrap_or(""),
            bucket: bucket.as_deref(),
        };
        let check = |keys: &dyn KeyLookup| signature_v2::authenticate(head, target, keys, now);
        return Ok(ctx.identities().verify_with_sessions(check).await?);
    }
    let expected = ExpectedScope {
        service: "s3",
        region: ctx.required_region(),
    };
    let check = |keys: &dyn KeyLookup| authenticate(head, keys, expected, now);
    Ok(ctx.identities().verify_with_sessions(check).await?)
}

fn check_method(method: &Method) -> Result<(), WireError> {
    match *method {
        Method::GET | Method::HEAD | Method::PUT | Method::POST | Method::DELETE => Ok(()),
        _ => Err(WireError::method_not_allowed()),
    }
}

/// The headers that s3s needs to identify the operation.
fn seen_by_s3s(headers: &HeaderMap) -> HeaderMap {
    let mut seen = HeaderMap::with_capacity(3);
    if let Some(host) = headers.get(HOST) {
        seen.insert(HOST, host.clone());
    }
    if headers.contains_key("x-amz-copy-source") {
        // s3s needs this header to be present to identify the operation. The real value is in
        // `S3Call`.
        seen.insert(
            "x-amz-copy-source",
            HeaderValue::from_static("source/of-the-copy"),
        );
    }
    seen
}

/// Removes the credentials, and `aws-chunked`, which describes the request rather than the object.
fn strip(headers: &mut HeaderMap) {
    headers.remove(AUTHORIZATION);
    headers.remove("x-amz-security-token");
    let Some(encoding) = headers
        .get(CONTENT_ENCODING)
        .and_then(|value| value.to_str().ok())
    else {
        return;
    };
    if !encoding.to_ascii_lowercase().contains("aws-chunked") {
        return;
    }
    let kept: Vec<&str> = encoding
        .split(',')
        .map(str::trim)
        .filter(|part| !part.eq_ignore_ascii_case("aws-chunked") && !part.is_empty())
        .collect();
    match HeaderValue::try_from(kept.join(", ")) {
        Ok(kept) if !kept.is_empty() => headers.insert(CONTENT_ENCODING, kept),
        _ => headers.remove(CONTENT_ENCODING),
    };
}

pub fn place(hosts: &Hosts, host: Option<&HeaderValue>, path: &str) -> ResourceLevel {
    let host = host.and_then(|host| host.to_str().ok()).unwrap_or("");
    let path = path.strip_prefix('/').unwrap_or(path);
    let key = match hosts.bucket(host) {
        Some(_) => path,
        None if path.is_empty() => return ResourceLevel::Service,
        None => path.split_once('/').map_or("", |(_, key)| key),
    };
    if key.is_empty() {
        ResourceLevel::Bucket
    } else {
        ResourceLevel::Object
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn aws_chunked_is_not_stored_as_the_content_encoding() {
        for (sent, kept) in [
            ("aws-chunked", None),
            ("AWS-Chunked", None),
            ("aws-chunked,gzip", Some("gzip")),
            ("gzip, aws-chunked", Some("gzip")),
            ("aws-chunked,", None),
            ("gzip", Some("gzip")),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(CONTENT_ENCODING, HeaderValue::from_static(sent));
            strip(&mut headers);
            assert_eq!(
                headers
                    .get(CONTENT_ENCODING)
                    .map(|value| value.to_str().unwrap()),
                kept,
                "{sent}"
            );
        }
    }

    #[test]
    fn host_and_path_determine_whether_a_put_targets_an_object() {
        let hosts = Hosts::new(&[], false);
        let names = |host: &'static str, path: &str| {
            place(&hosts, Some(&HeaderValue::from_static(host)), path)
        };
        for (host, path, object) in [
            ("127.0.0.1", "/", ResourceLevel::Service),
            ("127.0.0.1", "/b", ResourceLevel::Bucket),
            ("127.0.0.1", "/b/", ResourceLevel::Bucket),
            ("127.0.0.1", "/b/k", ResourceLevel::Object),
            ("127.0.0.1", "/b//", ResourceLevel::Object),
            ("b.localhost", "/", ResourceLevel::Bucket),
            ("b.localhost", "/k", ResourceLevel::Object),
        ] {
            assert_eq!(names(host, path), object, "{host}{path}");
        }
    }
}
