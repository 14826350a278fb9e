//! Presigns S3 requests for the signed-in user. The browser sends them directly, so uploads and
//! downloads do not pass through this port.
//!
//! Always true:
//! * requests are signed with the session's own access key, so the S3 port applies that key's
//!   current permissions, and the signature stops working when the key does;
//! * the only long-lived signatures are links to read one object, and they are recorded in the
//!   audit trail.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Method, Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::canonical::encode;
use minikv_model::auth::signature_v4::MAX_EXPIRES;
use serde::{Deserialize, Serialize};

use super::session;
use crate::access::{self, Administrator};
use crate::wire::{Json, Path, Query};
use crate::{HttpState, refusal};

/// How long the console's own presigned requests are valid. This must allow for an upload that is
/// queued behind others.
const SECONDS: u64 = 15 * 60;
const MAX_REQUESTS: usize = 100;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PresignRequest {
    method: String,
    /// Empty for a service-level request.
    bucket: String,
    key: String,
    query: BTreeMap<String, String>,
    /// `x-amz-…` headers that the request must send with exactly these values.
    headers: BTreeMap<String, String>,
}

impl Default for PresignRequest {
    fn default() -> PresignRequest {
        PresignRequest {
            method: "GET".to_owned(),
            bucket: String::new(),
            key: String::new(),
            query: BTreeMap::new(),
            headers: BTreeMap::new(),
        }
    }
}

#[derive(Serialize)]
struct Signed {
    url: String,
}

/// A list comes first, because serde would also read a struct from one.
#[derive(Deserialize)]
#[serde(untagged)]
pub enum PresignRequests {
    Many(Vec<PresignRequest>),
    One(PresignRequest),
}

pub async fn sign(
    State(state): State<HttpState>,
    parts: Parts,
    Json(wanted): Json<PresignRequests>,
) -> Result<Response, Response> {
    let caller = session::caller(&state, &parts)
        .await
        .map_err(session::refused)?;
    match wanted {
        PresignRequests::One(one) => Ok(signed(&state, &parts, &caller, &one, SECONDS)
            .await?
            .into_response()),
        PresignRequests::Many(all) if all.len() > MAX_REQUESTS => Err(invalid(&format!(
            "at most {MAX_REQUESTS} requests can be signed at a time"
        ))),
        PresignRequests::Many(all) => {
            let mut urls = Vec::with_capacity(all.len());
            for one in &all {
                urls.push(signed(&state, &parts, &caller, one, SECONDS).await?.0);
            }
            Ok(Json(urls).into_response())
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ShareLinkOptions {
    seconds: u64,
    version: Option<String>,
    /// Makes the browser save the object instead of displaying it.
    #[serde(default)]
    download: bool,
}

/// Creates a link that anyone can use to read an object.
pub async fn link(
    State(state): State<HttpState>,
    Path((bucket, key)): Path<(String, String)>,
    Query(lasting): Query<ShareLinkOptions>,
    parts: Parts,
) -> Response {
    let caller = match session::caller(&state, &parts).await {
        Ok(caller) => caller,
        Err(refusal) => return session::refused(refusal),
    };
    if !(1..=MAX_EXPIRES).contains(&lasting.seconds) {
        return invalid("a link must be valid for between 1 second and 7 days (604800 seconds)");
    }
    let left = (caller.ends_ms().unwrap_or_default() / 1_000).saturating_sub(caller.request().now);
    if caller.is_sign_in() && lasting.seconds > left {
        return invalid(&format!(
            "a link cannot outlast your session, which expires in {} minutes; choose a shorter time, or sign in with an access key",
            left / 60
        ));
    }
    let mut query = BTreeMap::new();
    query.extend(lasting.version.map(|id| ("versionId".to_owned(), id)));
    if lasting.download {
        let name = "response-content-disposition".to_owned();
        query.insert(name, "attachment".to_owned());
    }
    let wanted = PresignRequest {
        bucket,
        key,
        query,
        ..PresignRequest::default()
    };
    let mut response = signed(&state, &parts, &caller, &wanted, lasting.seconds)
        .await
        .into_response();
    let who = Administrator::named(caller.principal().clone());
    response.extensions_mut().insert(who);
    response
}

fn invalid(words: &str) -> Response {
    refusal(StatusCode::BAD_REQUEST, "InvalidArgument", words)
}

async fn signed(
    state: &HttpState,
    parts: &Parts,
    caller: &Caller,
    wanted: &PresignRequest,
    seconds: u64,
) -> Result<Json<Signed>, Response> {
    let host = parts.headers.get(header::HOST);
    let host = host.and_then(|host| host.to_str().ok());
    let console = state.console.as_ref();
    let Some(s3) = host.and_then(|host| console?.s3.beside(host)) else {
        return Err(invalid("the Host header is missing or invalid"));
    };
    let request = match request(wanted, &s3) {
        Ok(request) => request,
        Err(words) => return Err(invalid(&words)),
    };
    let key = state.operations.identities().find(&caller.access_key);
    let key = match key.await {
        Ok(Some(key)) => key,
        Ok(None) => {
            let words = "this session's access key no longer exists".to_owned();
            return Err(session::refused(("InvalidAccessKeyId", words)));
        }
        Err(error) => return Err(session::refused(("ServiceUnavailable", error.to_string()))),
    };
    let region = state.operations.region();
    match key.presign(&request, region, seconds, access::now()) {
        Ok(path) => Ok(Json(Signed {
            url: format!("{s3}{path}"),
        })),
        Err(error) => Err(invalid(&error.to_string())),
    }
}

/// Builds the request to sign. The error says which part is invalid.
fn request(wanted: &PresignRequest, s3: &str) -> Result<Parts, String> {
    let method: Method = wanted
        .method
        .parse()
        .map_err(|_| "invalid method".to_owned())?;
    // The S3 port would read the rest of the name as a key.
    if wanted.bucket.contains('/') {
        return Err("a bucket name cannot contain a slash".to_owned());
    }
    let mut uri = format!("/{}", encode(&wanted.bucket, false));
    if !wanted.key.is_empty() {
        uri.push('/');
        uri.push_str(&encode(&wanted.key, true));
    }
    for (number, (name, value)) in wanted.query.iter().enumerate() {
        uri.push(if number == 0 { '?' } else { '&' });
        uri.push_str(&format!("{}={}", encode(name, false), encode(value, false)));
    }
    let authority = s3.split_once("://").map_or(s3, |(_, host)| host);
    let request = Request::builder().method(method).uri(uri);
    let request = request.header(header::HOST, authority).body(());
    let (mut parts, ()) = request.map_err(|error| error.to_string())?.into_parts();
    for (name, value) in &wanted.headers {
        let name: HeaderName = name
            .parse()
            .map_err(|_| format!("{name} is not a valid header name"))?;
        if !name.as_str().starts_with("x-amz-") {
            return Err(format!(
                "{name} is not an x-amz- header and does not need to be signed"
            ));
        }
        let value = HeaderValue::from_bytes(value.as_bytes());
        let value = value.map_err(|_| format!("{name} has an invalid header value"))?;
        parts.headers.insert(name, value);
    }
    Ok(parts)
}
