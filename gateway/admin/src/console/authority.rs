//! Offers the CA certificate of `--tls auto` for download. It is no secret, so this needs no session.

use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::IntoResponse;
use axum::routing::{MethodRouter, get};

use crate::{HttpState, refusal};

/// Reads the file at startup, because its drive may fail later.
pub(super) fn download(state: &HttpState) -> MethodRouter<HttpState> {
    let path = state
        .console
        .as_ref()
        .and_then(|console| console.ca.as_ref());
    let pem = path.map(|path| std::fs::read_to_string(path).map_err(|cause| cause.kind()));
    get(move || async move {
        let headers = [
            (CONTENT_TYPE, "application/x-pem-file"),
            (
                CONTENT_DISPOSITION,
                "attachment; filename=\"minikv-ca.pem\"",
            ),
            (CACHE_CONTROL, "no-cache"),
        ];
        match pem {
            Some(Ok(pem)) => (headers, pem).into_response(),
            Some(Err(cause)) => refusal(
                StatusCode::INTERNAL_SERVER_ERROR,
                "InternalError",
                &format!("tls/ca.pem could not be read: {cause}; restart the server"),
            ),
            None => refusal(
                StatusCode::NOT_FOUND,
                "NotFound",
                "this server has no CA of its own, because it does not use --tls auto",
            ),
        }
    })
}
