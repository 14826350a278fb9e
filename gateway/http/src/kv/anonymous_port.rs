//! `--kv-addr`: the REST API of the original minikv, with no authentication and no bucket in the
//! path.
//!
//! ```text
//!   curl -X PUT localhost:5000/my-key -d hi     is     PUT /kv/v1/kv/my-key
//! ```
//! Always true:
//! * it reaches only the default bucket of the default tenant, which is `kv` unless another tenant owns that name;
//! * it serves only this machine. The port listens on loopback (`config::check`), and rejects
//!   proxied requests and requests whose Host header names another host. The Host check stops a
//!   site that resolves its own name to 127.0.0.1 (DNS rebinding).
//!
//! Elsewhere: serving the rewritten request, like any other key-value call (`minikv_http::kv`).

use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};

use axum::http::header::{AUTHORIZATION, CONTENT_TYPE};
use axum::http::{Method, Request, Uri};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::{DEFAULT_TENANT, Principal};
use minikv_model::object::name::KV_BUCKET;
use minikv_service::kv;
use minikv_service::ops::OpContext;

use super::request::ROOT;
use super::{KvErrorResponse, refuse_other_origins};
use crate::peer::{is_from_another_page, is_local};

/// The default content type of `curl -d` and `--data-binary`. It says nothing about the value.
const FORM: &str = "application/x-www-form-urlencoded";

/// The principal for requests on this port, stored as a request extension.
#[derive(Clone)]
pub(super) struct KvPortPrincipal(pub Arc<Principal>);

static WHO: LazyLock<Arc<Principal>> =
    LazyLock::new(|| Arc::new(Principal::tenant_admin("kv-addr", DEFAULT_TENANT)));

/// Rewrites a request to the equivalent API call in the default bucket.
pub async fn in_default_bucket<B>(
    ops: &OpContext,
    request: Request<B>,
    peer: SocketAddr,
) -> Result<Request<B>, KvErrorResponse> {
    let mut call = as_call(request, peer)?;
    // Check this before anything is created.
    refuse_other_origins(call.headers())?;
    if is_from_another_page(call.headers()) {
        let what = "web pages of other origins may not use this port";
        return Err(KvErrorResponse::denied("ForeignOrigin", what));
    }
    let caller = Caller::alone(Principal::clone(&WHO));
    let bucket = if call.method() == Method::PUT {
        kv::ensure_default_bucket(ops, &caller).await?
    } else {
        kv::default_bucket(ops, &caller).await?
    };
    if bucket.name != KV_BUCKET {
        let (from, to) = (
            format!("{ROOT}{KV_BUCKET}/"),
            format!("{ROOT}{}/", bucket.name),
        );
        let uri: Result<Uri, _> = call.uri().to_string().replacen(&from, &to, 1).parse();
        *call.uri_mut() = uri.map_err(|error| KvErrorResponse::invalid(error.to_string()))?;
    }
    Ok(call)
}

/// Rewrites a request to the equivalent API call in bucket `kv`.
pub(crate) fn as_call<B>(
    mut request: Request<B>,
    peer: SocketAddr,
) -> Result<Request<B>, KvErrorResponse> {
    let headers = request.headers();
    if !is_local(peer, headers) {
        let what = "this port only accepts requests to localhost from this machine";
        return Err(KvErrorResponse::denied("AccessDenied", what)
            .fix("use the HTTP port, with a key: /kv/v1/kv/KEY"));
    }
    let path = request.uri().path_and_query();
    let path = path.map_or("/", |path| path.as_str());
    let key = path.strip_prefix('/').unwrap_or(path);
    if key.is_empty() || key.starts_with('?') {
        let what = "the key is missing from the path";
        let fix = "curl -X PUT localhost:PORT/my-key -d hi";
        return Err(KvErrorResponse::invalid(what).fix(fix));
    }
    let uri: Result<Uri, _> = format!("{ROOT}{KV_BUCKET}/{key}").parse();
    *request.uri_mut() = uri.map_err(|error| KvErrorResponse::invalid(error.to_string()))?;
    let headers = request.headers_mut();
    headers.remove(AUTHORIZATION);
    if headers.get(CONTENT_TYPE).is_some_and(|kind| kind == FORM) {
        headers.remove(CONTENT_TYPE);
    }
    request
        .extensions_mut()
        .insert(KvPortPrincipal(WHO.clone()));
    Ok(request)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn path(uri: &str, peer: &str, headers: &[(&'static str, &str)]) -> Option<String> {
        let mut request = Request::put(uri);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let call = as_call(request.body(()).unwrap(), peer.parse().unwrap());
        call.ok().map(|call| call.uri().to_string())
    }

    #[test]
    fn path_maps_to_a_key_in_bucket_kv() {
        let here = [("host", "localhost:5000")];
        let of = |uri| path(uri, "127.0.0.1:1", &here);
        assert_eq!(of("/my-key").unwrap(), "/kv/v1/kv/my-key");
        assert_eq!(of("/a/b%20c?ttl=30s").unwrap(), "/kv/v1/kv/a/b%20c?ttl=30s");
        // The path is always treated as a key, whatever it looks like.
        assert_eq!(of("/../photos/a").unwrap(), "/kv/v1/kv/../photos/a");
        assert_eq!(of("/"), None);
        assert_eq!(of("/?limit=1"), None);
    }

    #[test]
    fn non_local_requests_are_rejected() {
        let (here, there) = ("127.0.0.1:1", "10.0.0.7:1");
        let host = ("host", "localhost:5000");
        assert!(path("/a", here, &[host]).is_some());
        assert_eq!(path("/a", there, &[host]), None);
        assert_eq!(path("/a", here, &[]), None);
        assert_eq!(path("/a", here, &[("host", "evil.example:5000")]), None);
        assert_eq!(
            path("/a", here, &[host, ("x-forwarded-for", "10.0.0.7")]),
            None
        );
    }
}
