//! The HTTP port's gRPC services: the key-value API, health and reflection.
//!
//! ```text
//!   /minikv.kv.v1.KeyValue/…        `calls`: the same functions as `minikv_http::kv` calls
//!   /grpc.health.v1.Health/…        `health`: public, like /readyz
//!   /grpc.reflection.v1…/…          the .proto files of these services: public
//! ```
//! Always true:
//! * a call is rejected for the same reasons, and with the same message and code, as over HTTP
//!   (`status`);
//! * the caller is authenticated before the message is read, and anonymous callers get a small size
//!   limit;
//! * only a Get response can exceed 4 MiB, the default limit of clients.
//!
//! Elsewhere: HTTP/2 (`serve/http2`); admission, metrics and the audit trail (`minikv_listener::kv_port`).

mod calls;
mod field_limit;
mod health;
mod message;
mod message_memory;
mod status;
mod watch;

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Request, Response, StatusCode};
use field_limit::FieldLimitDecoder;
use futures::future::BoxFuture;
use futures::{Stream, stream};
use health::Readiness;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::PrincipalRole;
use minikv_proto::kv::DESCRIPTORS;
use minikv_service::kv::{KeyName, KvCallError, KvErrorKind};
use minikv_service::ops::OpContext;
use parking_lot::Mutex;
use prost::Message;
use status::status_of;
use tonic::Status;
use tonic::codec::{EncodeBody, SingleMessageCompressionOverride, Streaming};
use tonic::metadata::GRPC_CONTENT_TYPE;
use tonic_health::pb::health_server::HealthServer;
use tonic_prost::ProstEncoder;
use tower::ServiceExt;

use crate::kv::call_record::{KvCallRecord, KvKeyRecord};
use crate::kv::transact::MAX_VALUES;
use crate::kv::{KvErrorResponse, admit, most_for};
use crate::state::HttpState;

/// The path prefix of the key-value RPCs.
const KEYS: &str = "/minikv.kv.v1.KeyValue/";
/// Size limit for health and reflection requests.
const MAX_QUESTION: usize = 16 << 10;

/// All services of the port.
#[derive(Clone)]
pub struct Services {
    state: HttpState,
    /// The services that need no authentication and reveal nothing about the store.
    open: Router,
}

impl Services {
    pub fn new(state: HttpState) -> Services {
        let health = HealthServer::new(Readiness::new(state.probes.clone()));
        let files = || {
            tonic_reflection::server::Builder::configure()
                .register_encoded_file_descriptor_set(DESCRIPTORS)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        };
        let readable = "the embedded protobuf descriptors are valid";
        // Older clients use v1alpha.
        let (v1, v1alpha) = (files().build_v1(), files().build_v1alpha());
        let v1 = v1.expect(readable).max_decoding_message_size(MAX_QUESTION);
        let v1alpha = v1alpha.expect(readable);
        let v1alpha = v1alpha.max_decoding_message_size(MAX_QUESTION);
        let open = Router::new()
            .route_service(
                "/grpc.health.v1.Health/{call}",
                health.max_decoding_message_size(MAX_QUESTION),
            )
            .route_service("/grpc.reflection.v1.ServerReflection/{call}", v1)
            .route_service("/grpc.reflection.v1alpha.ServerReflection/{call}", v1alpha)
            .fallback(async |request: Request<Body>| no_such_call(request.uri().path()));
        Services { state, open }
    }

    /// Whether a request is for the key-value API.
    pub fn has_keys(path: &str) -> bool {
        path.starts_with(KEYS)
    }

    /// Serves a key-value RPC. The response carries its equivalent HTTP status, for metrics and the
    /// audit trail.
    pub fn keys(&self, request: Request<Body>) -> BoxFuture<'_, Response<Body>> {
        Box::pin(async move {
            let state = self.state.clone();
            let path = request.uri().path();
            match path.strip_prefix(KEYS).unwrap_or_default() {
                "Get" => answered(state, request, "GetObject", calls::get).await,
                "GetMany" => with_one(state, request, "GetObjects", calls::get_many).await,
                "Range" => with_one(state, request, "ListObjectsV2", calls::range).await,
                "Put" => with_one(state, request, "PutObject", calls::put).await,
                "Renew" => with_one(state, request, "RenewObject", calls::renew).await,
                "Delete" => with_one(state, request, "DeleteObject", calls::delete).await,
                "Batch" => with_one(state, request, "PutObjects", calls::batch).await,
                "Transact" => with_one(state, request, "PutObjects", calls::transact).await,
                "Watch" => answered(state, request, "ListenBucketNotification", watch::watch).await,
                "WatchValues" => {
                    answered(
                        state,
                        request,
                        "ListenBucketNotification",
                        watch::with_values,
                    )
                    .await
                }
                _ => {
                    let mut response = no_such_call(path);
                    *response.status_mut() = StatusCode::NOT_IMPLEMENTED;
                    response
                }
            }
        })
    }

    /// Serves all other RPCs.
    pub fn open(&self, request: Request<Body>) -> BoxFuture<'_, Response<Body>> {
        Box::pin(async move {
            let answered = self.open.clone().oneshot(request).await;
            answered.unwrap_or_else(|never| match never {})
        })
    }
}

/// Whether an HTTP/2 request is a gRPC call.
pub fn is_call(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).map(|kind| kind.as_bytes());
    let rest = kind.and_then(|kind| kind.strip_prefix(b"application/grpc"));
    // `application/grpc-web` is a different protocol.
    rest.is_some_and(|rest| matches!(rest, [] | [b'+' | b';', ..]))
}

/// Whether a call stays open until its client cancels it.
pub fn is_watch(path: &str) -> bool {
    path.ends_with("/Watch") || path.ends_with("/WatchValues")
}

pub fn too_many_watches(limit: usize) -> Response<Body> {
    let what = format!(
        "this connection already has {limit} watches; watch a common prefix, or open another connection"
    );
    Status::resource_exhausted(what).into_http()
}

fn no_such_call(path: &str) -> Response<Body> {
    let what = format!("unknown method {path}");
    Status::unimplemented(what).into_http()
}

/// Builds an error response with its equivalent HTTP status. `is_known`: whether the caller is
/// authenticated.
pub fn refused(refusal: KvErrorResponse, is_known: bool) -> Response<Body> {
    let over_http = refusal.status;
    let status = status_of(refusal, is_known);
    let mut response = status.into_http();
    *response.status_mut() = over_http;
    response
}

/// Prepares a response for sending: gRPC has its own status, so the HTTP status is always 200.
pub fn sent(mut response: Response<Body>) -> Response<Body> {
    *response.status_mut() = StatusCode::OK;
    response
}

/// A key-value RPC whose caller has been identified.
struct Call {
    state: HttpState,
    caller: Caller,
    call_record: Arc<Mutex<KvCallRecord>>,
}

impl Call {
    fn ops(&self) -> &OpContext {
        &self.state.operations
    }

    /// Parses and records the key that the call addresses.
    fn about(&self, key: &str) -> Result<KeyName, KvCallError> {
        let name = KeyName::parse(key)?;
        self.call_record.lock().name = Some(name.clone());
        Ok(name)
    }

    /// Whether the caller is authenticated.
    fn is_known(&self) -> bool {
        self.caller.role != PrincipalRole::Nobody
    }

    /// Records the bucket that the call addresses.
    fn in_bucket(&self, bucket: &str) {
        self.call_record.lock().name = Some(KeyName {
            bucket: bucket.to_owned(),
            key: String::new(),
        });
    }

    /// Records the keys that the call changed or was denied access to.
    fn touched(&self, each: Vec<KvKeyRecord>) {
        self.call_record.lock().each = each;
    }
}

/// Serves a unary RPC. `api` is the S3 operation name, for the audit trail and metrics.
async fn with_one<Asked, Answer, F>(
    state: HttpState,
    request: Request<Body>,
    api: &'static str,
    work: impl FnOnce(Call, Asked) -> F,
) -> Response<Body>
where
    Asked: Message + Default + 'static,
    Answer: Message + 'static,
    F: Future<Output = Result<Answer, KvErrorResponse>>,
{
    let answered = answered(state, request, api, |call, asked| async move {
        let answer = work(call, asked).await?;
        Ok(streamed(stream::iter([Ok(answer)])))
    });
    answered.await
}

/// Serves a unary or streaming RPC.
async fn answered<Asked, F>(
    state: HttpState,
    request: Request<Body>,
    api: &'static str,
    work: impl FnOnce(Call, Asked) -> F,
) -> Response<Body>
where
    Asked: Message + Default + 'static,
    F: Future<Output = Result<Response<Body>, KvErrorResponse>>,
{
    let (parts, body) = request.into_parts();
    let call_record = Arc::new(Mutex::new(KvCallRecord::new(api, None)));
    let mut is_known = false;
    let worked = match admit(&state, &parts, None, api).await {
        Err(refusal) => Err(refusal),
        Ok(asker) => {
            let caller = asker.caller;
            call_record.lock().caller = Some(caller.clone());
            let call = Call {
                state,
                caller,
                call_record: call_record.clone(),
            };
            is_known = call.is_known();
            let most = most_for(&call.caller, MAX_VALUES);
            match received(&parts, body, most).await {
                Err(refusal) => Err(refusal),
                Ok(asked) => work(call, asked).await,
            }
        }
    };
    let mut call_record = call_record.lock().clone();
    let mut response = worked.unwrap_or_else(|mut refusal| {
        if let Some(caller) = &call_record.caller {
            refusal = refusal.naming_suspension(caller);
        }
        call_record.error = Some(refusal.code);
        refused(refusal, is_known)
    });
    response.extensions_mut().insert(call_record);
    response
}

/// Reads the request's single message.
async fn received<M: Message + Default + 'static>(
    parts: &Parts,
    body: Body,
    most: usize,
) -> Result<M, KvErrorResponse> {
    let encoding = parts.headers.get("grpc-encoding");
    if encoding.is_some_and(|encoding| encoding != "identity") {
        let status = StatusCode::NOT_IMPLEMENTED;
        let what = "compressed messages are not supported; disable compression in the client";
        return Err(KvErrorResponse::new(status, "NotImplemented", what));
    }
    let (body, memory) = message_memory::admit(parts.uri.path(), body, most).await?;
    let mut messages =
        Streaming::<M>::new_request(FieldLimitDecoder::default(), body, None, Some(most));
    let unread = |status: Status| match status.code() {
        tonic::Code::OutOfRange => {
            let what = format!("the message is longer than {} KiB", most >> 10);
            KvCallError::new(KvErrorKind::TooLarge, what).fix("PUT large values over HTTP")
        }
        _ => {
            let what = format!("cannot read the message: {}", status.message());
            KvCallError::new(KvErrorKind::Incomplete, what)
        }
    };
    let message = messages.message().await.map_err(unread)?;
    let another = messages.message().await.map_err(unread)?;
    memory.reserve().await.map_err(KvCallError::from)?;
    match (message, another) {
        (Some(message), None) => Ok(message),
        _ => Err(KvErrorResponse::invalid(
            "this method expects exactly one message",
        )),
    }
}

/// Builds a response from a stream of messages.
fn streamed<M: Message + 'static>(
    messages: impl Stream<Item = Result<M, Status>> + Send + 'static,
) -> Response<Body> {
    let whole = SingleMessageCompressionOverride::default();
    let body = EncodeBody::new_server(ProstEncoder::default(), messages, None, whole, None);
    let mut response = Response::new(Body::new(body));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn other_content_types_are_not_grpc_calls() {
        let is = |kind: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(CONTENT_TYPE, kind.parse().unwrap());
            is_call(&headers)
        };
        for kind in [
            "application/grpc",
            "application/grpc+proto",
            "application/grpc;x=y",
        ] {
            assert!(is(kind), "{kind}");
        }
        for kind in [
            "application/grpc-web",
            "application/grpc-web+proto",
            "application/json",
        ] {
            assert!(!is(kind), "{kind}");
        }
        assert!(!is_call(&HeaderMap::new()));
    }
}
