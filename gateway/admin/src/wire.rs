//! Request extractors and response wrappers that use JSON, including for errors.
//!
//! Always true: an error never quotes an invalid body, because it could contain a secret.

use axum::extract::{self, FromRequest, FromRequestParts, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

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
            Err(error) => Err(invalid(&error.body_text())),
        }
    }
}

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Path<T> {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Path<T>, Response> {
        match extract::Path::from_request_parts(parts, state).await {
            Ok(extract::Path(path)) => Ok(Path(path)),
            Err(error) => {
                let words = format!("no such path: {}", error.body_text());
                Err(refusal(StatusCode::NOT_FOUND, "NotFound", &words))
            }
        }
    }
}
