//! Request extractors and response wrappers that use JSON, including for errors.
//!
//! Always true: an error never quotes an invalid body, because it could contain a secret.

use axum::extract::{self, FromRequest, FromRequestParts, RawPathParams, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{answer, refusal};

/// A JSON body. An empty body is treated as `{}`.
pub struct Json<T>(pub T);

/// The query of a URL.
pub struct Query<T>(pub T);

/// Path parameters.
pub struct Path<T>(pub T);

fn invalid(words: &str) -> Response {
    refusal(StatusCode::BAD_REQUEST, "InvalidArgument", words)
}

/// Replaces the framework's preamble, which ends at the first colon.
fn invalid_query(text: &str) -> Response {
    let cause = text.split_once(": ").map_or(text, |(_, cause)| cause);
    invalid(&format!("invalid parameter in the URL: {cause}"))
}

/// Browsers remove the segments `.` and `..` from a URL, so the console writes these names as `~.`
/// and `~..`. No name begins with a tilde.
pub(super) fn dot_name(segment: &str) -> Option<&str> {
    segment
        .strip_prefix('~')
        .filter(|name| matches!(*name, "." | ".."))
}

/// The parameters of an admin route, if one of them is a `dot_name`.
fn with_dot_names(parts: &Parts, parameters: &RawPathParams) -> Option<Value> {
    let values = || parameters.iter().map(|(_, value)| value);
    if !parts.uri.path().starts_with("/admin/") || values().all(|value| dot_name(value).is_none()) {
        return None;
    }
    let names: Vec<_> = values()
        .map(|value| dot_name(value).unwrap_or(value))
        .collect();
    Some(match *names {
        [only] => only.into(),
        _ => names.into(),
    })
}

fn no_such_path(why: &str) -> Response {
    let words = format!("no such path: {why}");
    refusal(StatusCode::NOT_FOUND, "NotFound", &words)
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        answer(&self.0)
    }
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequest<S> for Json<T> {
    type Rejection = Response;

    async fn from_request(request: Request, state: &S) -> Result<Json<T>, Response> {
        let body = Bytes::from_request(request, state).await;
        let body = body.map_err(|error| invalid(&error.body_text()))?;
        let body = if body.is_empty() { b"{}" } else { &*body };
        serde_json::from_slice(body).map(Json).map_err(|error| {
            let (line, column) = (error.line(), error.column());
            invalid(&format!(
                "invalid JSON body for this request at line {line}, column {column}; see /admin/v1/openapi.json for the expected fields"
            ))
        })
    }
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Query<T> {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Query<T>, Response> {
        match extract::Query::try_from_uri(&parts.uri) {
            Ok(extract::Query(query)) => Ok(Query(query)),
            Err(error) => Err(invalid_query(&error.body_text())),
        }
    }
}

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Path<T> {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Path<T>, Response> {
        let raw = RawPathParams::from_request_parts(parts, state).await;
        if let Some(names) = raw.ok().and_then(|raw| with_dot_names(parts, &raw)) {
            let path = serde_json::from_value(names).map(Path);
            return path.map_err(|error| no_such_path(&error.to_string()));
        }
        match extract::Path::from_request_parts(parts, state).await {
            Ok(extract::Path(path)) => Ok(Path(path)),
            Err(error) => Err(no_such_path(&error.body_text())),
        }
    }
}
