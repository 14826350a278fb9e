//! POST Object: translates a browser's form into a PUT.
//!
//! ```text
//!   fields -> verify the policy's signature, check the fields against it -> the headers of a PUT
//!   file   -> the PUT's body, streamed, with the policy's length limits
//!   reply  <- 204, 200, 201 with XML, or 303 to the form's URL
//! ```
//! Always true:
//! * the file is not read until the policy has allowed the fields;
//! * a form without credentials is an anonymous PUT. Browsers send forms to any site without a
//!   preflight request, so such a form also needs a CORS rule if it has an `Origin`.

use std::sync::Arc;

use bytes::Bytes;
use http::header::{
    AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST, LOCATION, REFERER, USER_AGENT,
};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode};
use minikv_model::auth::access_key::KeyLookup;
use minikv_model::auth::authenticate::{AuthError, ExpectedScope, authenticate_form};
use minikv_model::auth::caller::{Caller, ClientAddress, RequestFacts, SignatureInfo, Transport};
use minikv_model::auth::canonical;
use minikv_model::auth::claim::Version;
use minikv_model::auth::post_policy::PostPolicy;
use minikv_model::auth::principal::Principal;
use minikv_model::object::checksum::{Algorithm, Claims};
use minikv_model::object::dates;
use minikv_model::object::requester::WriteMethod;
use minikv_model::object::tags::Tagged;
use minikv_service::ops::{OpContext, public_owner};
use minikv_service::store::payload::Payload;
use minikv_service::tenancy::rates::RequestCost;

use super::audited::AuditedCaller;
use super::call::S3Call;
use super::cors;
use super::error::WireError;
use super::form_body::{Fields, FormError, MultipartForm, boundary};
use super::front::Admitted;
use super::header_rules;
use super::host::Hosts;
use super::inputs;
use super::leading_slash;
use super::minio;
use super::reply_body::ReplyBody;
use super::request_body::Leftover;
use super::tagging;
use super::xml::element;

/// Fields that become headers of the same name, besides `x-amz-*`.
const AS_HEADERS: [&str; 6] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
];

pub(crate) fn is_form_upload(parts: &Parts) -> bool {
    const FORM: &[u8] = b"multipart/form-data";
    let content_type = parts.headers.get(CONTENT_TYPE);
    let content_type = content_type.map_or(b"".as_slice(), HeaderValue::as_bytes);
    parts.method == Method::POST
        && content_type
            .trim_ascii_start()
            .get(..FORM.len())
            .is_some_and(|start| start.eq_ignore_ascii_case(FORM))
}

/// The kind of response that the form requests.
pub struct FormReply {
    bucket: String,
    key: String,
    /// `https://host/bucket/key`.
    location: String,
    status: Option<String>,
    redirect: Option<String>,
}

/// Returns the form as a PUT. `v2`: whether Signature Version 2 is allowed. `now`: seconds since 1970.
pub async fn admit(
    parts: Parts,
    leftover: &Leftover,
    ctx: &OpContext,
    hosts: &Hosts,
    cors_rules: &cors::ServerRules,
    v2: bool,
    now: u64,
) -> Result<(Admitted, FormReply), WireError> {
    header_rules::check(&parts.headers)?;
    let authorization = parts.headers.get(AUTHORIZATION);
    if authorization.is_some_and(|value| !value.is_empty()) {
        let message =
            "Only one auth mechanism allowed; a form carries its signature in its fields.";
        return Err(WireError::bad("InvalidArgument", message));
    }
    let bucket = bucket_of(&parts, hosts)?;
    let malformed = || WireError::from(minikv_service::store::payload::PayloadError::Form);
    let content_type = parts
        .headers
        .get(CONTENT_TYPE)
        .and_then(|v| v.to_str().ok());
    let boundary = content_type.and_then(boundary).ok_or_else(malformed)?;
    let body = leftover.take_body().ok_or_else(malformed)?;
    let mut form = MultipartForm::new(body, &boundary, leftover.clone());
    let mut said = form.fields().await?;
    said.bind_filename();
    said.check_single()?;
    inputs::settle_form(&mut said.fields)?;

    let signature = said.signature();
    let who = if signature.is_some() {
        verify(&said, ctx, v2).await?
    } else {
        cors::check_form(ctx, cors_rules, &parts.headers, &bucket).await?;
        Principal::nobody().clone()
    };
    let owner = public_owner(ctx, &who, || Some(bucket.clone())).await;
    ctx.rates()
        .admit(&parts, &who, owner, RequestCost::OneKey)
        .await?;
    for (name, value) in &said.fields {
        minio::check_header(name, value.as_bytes())?;
    }
    let policy = said.get("policy").map(PostPolicy::read).transpose()?;
    let key = match said.get("key") {
        Some(key) if !key.is_empty() => leading_slash::effective_key(ctx, key.to_owned()),
        _ => {
            let message = "Bucket POST must contain a field named 'key'. If it is specified, please check the order of the fields.";
            return Err(WireError::bad("InvalidArgument", message).detail("ArgumentName", "key"));
        }
    };
    // A `bucket` field must match the bucket in the URL.
    let mut judged = said.fields.clone();
    judged.retain(|(name, _)| name != "bucket");
    judged.push(("bucket".to_owned(), bucket.clone()));
    if let Some(policy) = policy
        && let Some(length) = policy.allow(&judged, now)?
    {
        form.limit(length);
    }

    let mut headers = said.headers()?;
    header_rules::check_supported(&headers)?;
    // Policy conditions can refer to the `Referer` and `User-Agent` headers, and a move needs its pass.
    let pass = http::HeaderName::from_static(minikv_model::object::moving::HEADER);
    for name in [REFERER, USER_AGENT, pass] {
        if let Some(value) = parts.headers.get(&name) {
            headers.insert(name, value.clone());
        }
    }
    let claims = claims(&said)?;
    let path = format!("/{bucket}/{}", canonical::encode(&key, true));
    let host = parts.headers.get(HOST).and_then(|host| host.to_str().ok());
    let reply = FormReply {
        location: match hosts.bucket(host.unwrap_or_default()) {
            Some(_) => format!(
                "{}/{}",
                host.unwrap_or_default(),
                canonical::encode(&key, true)
            ),
            None => format!("{}{path}", host.unwrap_or_default()),
        },
        bucket,
        key,
        status: said.get("success_action_status").map(str::to_owned),
        redirect: said
            .get("success_action_redirect")
            .or_else(|| said.get("redirect"))
            .filter(|url| url.starts_with("http://") || url.starts_with("https://"))
            .map(str::to_owned),
    };
    let payload = Payload::new(form, None, claims);
    let address = parts.extensions.get::<ClientAddress>();
    let (tls, tls_version) = Transport::of(&parts.extensions, hosts.scheme() == "https");
    let facts = RequestFacts {
        headers,
        query: Vec::new(),
        address: address.map(|client| client.0),
        tls,
        tls_version,
        region: ctx.region_name(),
        now,
        signature,
    };
    let caller = Caller::new(who, facts).writing_by(WriteMethod::Post);
    let call = Arc::new(S3Call::new(caller, hosts.scheme(), Some(payload)));
    let mut request = http::Request::new(s3s::Body::empty());
    *request.method_mut() = Method::PUT;
    *request.uri_mut() = path
        .parse()
        .map_err(|_| WireError::bad("InvalidURI", "Couldn't parse the specified URI."))?;
    // The new path contains the bucket, so the host must not name it again.
    request
        .headers_mut()
        .insert(HOST, HeaderValue::from_static("localhost"));
    request.extensions_mut().insert(call.clone());
    Ok((Admitted { call, request }, reply))
}

/// Verifies the signature of the form's policy.
async fn verify(said: &Fields, ctx: &OpContext, v2: bool) -> Result<Arc<Principal>, AuthError> {
    let expected = ExpectedScope {
        service: "s3",
        region: ctx.required_region(),
    };
    let check = |keys: &dyn KeyLookup| authenticate_form(|name| said.get(name), keys, expected, v2);
    let who = ctx.identities().verify_with_sessions(check).await?;
    Ok(ctx.identities().confirm_now(&who).await?)
}

fn bucket_of(parts: &Parts, hosts: &Hosts) -> Result<String, WireError> {
    let path = canonical::decode(parts.uri.path(), false)
        .map_err(|_| WireError::bad("InvalidURI", "Couldn't parse the specified URI."))?;
    let host = parts.headers.get(HOST).and_then(|host| host.to_str().ok());
    let in_host = hosts.bucket(host.unwrap_or_default());
    let in_path = path.trim_start_matches('/').trim_end_matches('/');
    let (bucket, rest) = match &in_host {
        Some(bucket) => (bucket.as_str(), in_path),
        None => in_path.split_once('/').unwrap_or((in_path, "")),
    };
    if bucket.is_empty() || !rest.is_empty() || parts.uri.query().is_some_and(|q| !q.is_empty()) {
        return Err(WireError::new(
            "MethodNotAllowed",
            StatusCode::METHOD_NOT_ALLOWED,
            "The specified method is not allowed against this resource. A form must be posted to a bucket.",
        ));
    }
    Ok(bucket.to_owned())
}

fn claims(said: &Fields) -> Result<Claims, WireError> {
    let sums = Algorithm::ALL.into_iter();
    let sums = sums.filter_map(|algorithm| Some((algorithm, said.get(algorithm.header())?.trim())));
    let sums: Vec<_> = sums.collect();
    let md5 = said.get("content-md5").map(str::trim);
    Ok(Claims::parse(md5, sums.into_iter(), None)?)
}

impl Fields {
    fn get(&self, wanted: &str) -> Option<&str> {
        let found = self.fields.iter().find(|(name, _)| name == wanted);
        found.map(|(_, value)| value.as_str())
    }

    /// The signature that the form claims to have. `None` if it has no credentials.
    fn signature(&self) -> Option<SignatureInfo> {
        let has = |name: &&str| self.get(name).is_some();
        let version = if ["awsaccesskeyid", "signature"].iter().any(has) {
            Version::V2
        } else if [
            "x-amz-credential",
            "x-amz-signature",
            "x-amz-algorithm",
            "x-amz-security-token",
        ]
        .iter()
        .any(has)
        {
            Version::V4
        } else {
            return None;
        };
        let date = self.get("x-amz-date").filter(|_| version == Version::V4);
        Some(SignatureInfo {
            version,
            kind: "POST",
            signed_at: date.and_then(dates::parse_amz_date),
        })
    }

    /// Replaces `${filename}` with the file's name, without directories. This happens before the
    /// policy is checked.
    fn bind_filename(&mut self) {
        let name = self.filename.rsplit(['/', '\\']).next().unwrap_or_default();
        for (field, value) in &mut self.fields {
            if field != "policy" && value.contains("${filename}") {
                *value = value.replace("${filename}", name);
            }
        }
    }

    /// Rejects a repeated field, because two parsers could use different values.
    fn check_single(&self) -> Result<(), WireError> {
        let mut names: Vec<&str> = self.fields.iter().map(|(name, _)| name.as_str()).collect();
        names.sort_unstable();
        match names.windows(2).find(|pair| pair[0] == pair[1]) {
            Some(pair) => Err(WireError::bad(
                "InvalidArgument",
                format!("The form's field {} was sent more than once.", pair[0]),
            )
            .detail("ArgumentName", pair[0])),
            None => Ok(()),
        }
    }

    fn headers(&self) -> Result<HeaderMap, WireError> {
        const OF_SIGNATURE: [&str; 5] = [
            "x-amz-algorithm",
            "x-amz-credential",
            "x-amz-date",
            "x-amz-security-token",
            "x-amz-signature",
        ];
        let mut headers = HeaderMap::new();
        for (name, value) in &self.fields {
            let name = match name.as_str() {
                "acl" => "x-amz-acl",
                "tagging" => {
                    if let Some(tags) = tags_header(value)? {
                        headers.insert("x-amz-tagging", tags);
                    }
                    continue;
                }
                name if OF_SIGNATURE.contains(&name) => continue,
                name if name.starts_with("x-amz-") || AS_HEADERS.contains(&name) => name,
                _ => continue,
            };
            let odd = || {
                WireError::bad(
                    "InvalidArgument",
                    format!("The form's field {name} is not a valid header."),
                )
                .detail("ArgumentName", name)
            };
            let header = HeaderName::try_from(name).map_err(|_| odd())?;
            let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| odd())?;
            headers.insert(header, value);
        }
        Ok(headers)
    }
}

/// Translates the XML in the form's field `tagging` into the header `x-amz-tagging`.
fn tags_header(xml: &str) -> Result<Option<HeaderValue>, WireError> {
    if xml.trim().is_empty() {
        return Ok(None);
    }
    let tags = tagging::of_xml(Tagged::Object, xml.trim())?;
    let pairs: Vec<(String, String)> = tags
        .iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect();
    let header = HeaderValue::try_from(canonical::query(&pairs, ""));
    header.map(Some).map_err(|_| WireError::malformed_xml())
}

impl From<FormError> for WireError {
    fn from(error: FormError) -> WireError {
        let message = error.to_string();
        match error {
            FormError::Payload(error) => error.into(),
            FormError::FieldsTooLarge => {
                WireError::bad("MaxPostPreDataLengthExceededError", message)
            }
            FormError::NotText(_) => WireError::bad("InvalidArgument", message),
            FormError::NoFile => {
                WireError::bad("InvalidArgument", message).detail("ArgumentName", "file")
            }
        }
    }
}

impl FormReply {
    /// Records the form's bucket and key for the audit trail.
    pub fn name(&self, who: &mut AuditedCaller) {
        who.set_object(&self.bucket, &self.key);
    }

    /// Converts the PUT response into the one that the form requests.
    pub fn render(&self, response: Response<ReplyBody>, scheme: &str) -> Response<ReplyBody> {
        if !response.status().is_success() {
            return response;
        }
        let (mut parts, _) = response.into_parts();
        let etag = parts
            .headers
            .get("etag")
            .and_then(|etag| etag.to_str().ok());
        let etag = etag.unwrap_or_default().to_owned();
        let location = format!("{scheme}://{}", self.location);
        let to = match &self.redirect {
            Some(url) => {
                parts.status = StatusCode::SEE_OTHER;
                let pairs = [
                    ("bucket", &self.bucket),
                    ("key", &self.key),
                    ("etag", &etag),
                ];
                let pairs: Vec<String> = pairs
                    .iter()
                    .map(|(name, value)| format!("{name}={}", canonical::encode(value, false)))
                    .collect();
                let sign = if url.contains('?') { '&' } else { '?' };
                format!("{url}{sign}{}", pairs.join("&"))
            }
            None => location.clone(),
        };
        if let Ok(to) = HeaderValue::from_bytes(to.as_bytes()) {
            parts.headers.insert(LOCATION, to);
        }
        let mut body = Bytes::new();
        if self.redirect.is_none() {
            parts.status = match self.status.as_deref() {
                Some("200") => StatusCode::OK,
                Some("201") => StatusCode::CREATED,
                _ => StatusCode::NO_CONTENT,
            };
            if parts.status == StatusCode::CREATED {
                let mut xml =
                    "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<PostResponse>".to_owned();
                element(&mut xml, "Location", &location);
                element(&mut xml, "Bucket", &self.bucket);
                element(&mut xml, "Key", &self.key);
                element(&mut xml, "ETag", &etag);
                xml.push_str("</PostResponse>");
                parts
                    .headers
                    .insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
                body = Bytes::from(xml);
            }
        }
        parts.headers.remove(CONTENT_LENGTH);
        if parts.status != StatusCode::NO_CONTENT {
            parts
                .headers
                .insert(CONTENT_LENGTH, HeaderValue::from(body.len()));
        }
        Response::from_parts(parts, ReplyBody::from(body))
    }
}
