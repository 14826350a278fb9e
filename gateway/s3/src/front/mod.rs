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
mod spelling;

use std::net::IpAddr;
use std::sync::Arc;

use body::{BodyPlan, MAX_UNSIGNED_XML, body_of, collect, nothing, xml_limit};
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_ENCODING, CONTENT_LENGTH, HOST};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Uri};
use minikv_model::auth::access_key::KeyLookup;
use minikv_model::auth::anonymous;
use minikv_model::auth::authenticate::{ExpectedScope, Proof, RequestHead, authenticate};
use minikv_model::auth::caller::{Caller, ClientAddress, RequestFacts, SignatureInfo, Transport};
use minikv_model::auth::canonical::{self, BadUri};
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
use super::leading_slash;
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
    mut parts: Parts,
    leftover: &Leftover,
    ctx: &OpContext,
    hosts: &Hosts,
    v2: bool,
    now: u64,
) -> Result<Admitted, WireError> {
    check_method(&parts.method)?;
    header_rules::check(&parts.headers)?;
    let mut query = canonical::query_pairs(parts.uri.query().unwrap_or("")).map_err(bad_uri)?;
    canonical::decode(parts.uri.path(), false).map_err(bad_uri)?;
    let version = claim::version(&parts.headers, &query)?;
    let is_signed = version.is_some();
    let proof = match version {
        Some(Version::V2) if !v2 => return Err(ClaimError::V2TurnedOff.into()),
        Some(version) => verify(&parts, &query, ctx, hosts, version, now).await?,
        None => admit_anonymous(&parts.headers, &query)?,
    };
    let bucket = || Some(named(hosts, text(parts.headers.get(HOST)), parts.uri.path()).0);
    let owner = public_owner(ctx, &proof.principal, bucket).await;
    ctx.rates()
        .admit(&parts, &proof.principal, owner, cost(&parts, hosts))
        .await?;
    let address = parts
        .extensions
        .get::<ClientAddress>()
        .map(|client| client.0);
    witness_time(ctx, address, &proof);

    normalize(&mut parts, &mut query, &proof, hosts)?;
    if ctx.strips_leading_slashes() {
        leading_slash::strip(&mut parts, hosts)?;
    }
    // In CompleteMultipartUpload, checksum headers describe the object, not this body.
    let of_whole = parts.method == Method::POST && has_parameter(&query, "uploadId");
    let body = body_of(&parts.headers, &proof, of_whole)?;
    strip(&mut parts.headers);
    let (payload, xml) = if carries_object(&parts, &query, hosts)? {
        (Some(stream(body, leftover)?), Bytes::new())
    } else {
        let limit = if is_signed {
            xml_limit(&parts.method, &query)
        } else {
            MAX_UNSIGNED_XML
        };
        (None, collect(body, leftover, limit).await?)
    };

    let (tls, tls_version) = Transport::of(&parts.extensions, hosts.scheme() == "https");
    let facts = RequestFacts {
        headers: parts.headers,
        query,
        address,
        tls,
        tls_version,
        region: ctx.region_name(),
        now,
        signature: is_signed.then(|| signature_info(&proof)),
    };
    let mut request = request_for_s3s(parts.method, parts.uri, &facts, xml.clone(), of_whole);
    let mut call = S3Call::new(Caller::new(proof.principal, facts), hosts.scheme(), payload);
    if of_whole {
        let host = call.header("host").unwrap_or_default();
        call.bucket_in_host = hosts.bucket(host).is_some();
    }
    let call = Arc::new(call.with_document(xml));
    request.extensions_mut().insert(call.clone());
    Ok(Admitted { call, request })
}

fn bad_uri(_: BadUri) -> WireError {
    WireError::bad("InvalidURI", "Couldn't parse the specified URI.")
}

fn has_parameter(query: &[(String, String)], wanted: &str) -> bool {
    query.iter().any(|(name, _)| name == wanted)
}

fn admit_anonymous(headers: &HeaderMap, query: &[(String, String)]) -> Result<Proof, WireError> {
    if query.iter().any(|(name, _)| name.starts_with("response-")) {
        let message =
            "Request specific response headers cannot be used for anonymous GET requests.";
        return Err(WireError::invalid(message));
    }
    Ok(anonymous::admit(headers)?)
}

/// Reports the client's time to the trusted clock. A presigned URL can be days old.
fn witness_time(ctx: &OpContext, address: Option<IpAddr>, proof: &Proof) {
    if let (Some(client), Some(signed_at), false) = (address, proof.signed_at, proof.presigned) {
        ctx.outbound()
            .kv()
            .clock()
            .witness_request(client, signed_at.saturating_mul(1_000));
    }
}

/// Rewrites the verified headers and query into the one form that policies and operations see.
fn normalize(
    parts: &mut Parts,
    query: &mut Vec<(String, String)>,
    proof: &Proof,
    hosts: &Hosts,
) -> Result<(), WireError> {
    header_rules::join(&mut parts.headers);
    let sent = query.len();
    if proof.presigned {
        parameters::take_out_signature(query, &mut parts.headers, proof.version)?;
    }
    if proof.version == Version::V2 {
        parameters::drop_unsigned(query);
    }
    let respelled = spelling::normalize(parts, query, hosts);
    let sent_empty = parameters::empty_listing_keys(query);
    inputs::settle(&mut parts.headers, query)?;
    if respelled || query.len() != sent {
        parts.uri = parameters::rebuild(&parts.uri, query)?;
        query.extend(sent_empty);
    }
    header_rules::check_supported(&parts.headers)
}

/// Whether the body is object data rather than a document.
fn carries_object(
    parts: &Parts,
    query: &[(String, String)],
    hosts: &Hosts,
) -> Result<bool, WireError> {
    if parts.method != Method::PUT {
        return Ok(false);
    }
    let path = canonical::decode(parts.uri.path(), false).map_err(bad_uri)?;
    Ok(
        level(hosts, parts.headers.get(HOST), &path) == ResourceLevel::Object
            && route::carries_object(query)
            && !parts.headers.contains_key("x-amz-copy-source"),
    )
}

/// Object data, which is read only after the request is authorized.
fn stream(plan: BodyPlan, leftover: &Leftover) -> Result<Payload, WireError> {
    let Some(client) = leftover.take_body() else {
        return nothing(plan.len, plan.decoder, plan.claims);
    };
    let body = RequestBody::new(client, plan.len, plan.decoder, leftover.clone());
    Ok(Payload::new(body, plan.len, plan.claims))
}

fn signature_info(proof: &Proof) -> SignatureInfo {
    SignatureInfo {
        version: proof.version,
        kind: if proof.presigned {
            "REST-QUERY-STRING"
        } else {
            "REST-HEADER"
        },
        signed_at: proof.signed_at,
    }
}

fn request_for_s3s(
    method: Method,
    uri: Uri,
    facts: &RequestFacts,
    xml: Bytes,
    is_part_list: bool,
) -> s3s::HttpRequest {
    let mut seen = seen_by_s3s(&facts.headers);
    if has_parameter(&facts.query, "attributes") {
        // s3s needs some value. The real one is in `S3Call`.
        seen.insert("x-amz-object-attributes", HeaderValue::from_static("ETag"));
    }
    let xml = if is_part_list {
        part_list::stand_in(xml)
    } else if !xml.is_empty() && has_parameter(&facts.query, "encryption") {
        bucket_encryption::for_s3s(&xml)
    } else if !xml.is_empty() && has_parameter(&facts.query, "replication") {
        crate::replication::for_s3s(&xml)
    } else if !xml.is_empty() && has_parameter(&facts.query, "lifecycle") {
        crate::lifecycle::for_s3s(&xml)
    } else {
        xml
    };
    let mut request = http::Request::new(s3s::Body::empty());
    if !xml.is_empty() {
        seen.insert(CONTENT_LENGTH, HeaderValue::from(xml.len()));
        *request.body_mut() = s3s::Body::from(xml);
    }
    *request.method_mut() = method;
    *request.uri_mut() = uri;
    *request.headers_mut() = seen;
    request
}

/// Listings and DeleteObjects are the expensive requests to a bucket.
fn cost(parts: &Parts, hosts: &Hosts) -> RequestCost {
    let has_many_keys = matches!(parts.method, Method::GET | Method::POST)
        && level(hosts, parts.headers.get(HOST), parts.uri.path()) == ResourceLevel::Bucket;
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
    version: Version,
    now: u64,
) -> Result<Proof, WireError> {
    let head = RequestHead {
        method: &parts.method,
        path: parts.uri.path(),
        query,
        headers: &parts.headers,
    };
    if version == Version::V2 {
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
    ctx.identities()
        .verify_with_sessions(check)
        .await
        .map_err(|error| WireError::from_signature(error, head))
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

pub fn level(hosts: &Hosts, host: Option<&HeaderValue>, path: &str) -> ResourceLevel {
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
            level(&hosts, Some(&HeaderValue::from_static(host)), path)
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
