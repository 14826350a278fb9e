//! gRPC over our own HTTP/2 connections. tonic decodes messages and statuses, and we encode them.
//!
//! Three long-lived connections do not need what tonic's transport adds (load balancing, queues,
//! its own reconnects), and it would copy each message into its own buffer.

use std::marker::PhantomData;

use bytes::{BufMut, Bytes, BytesMut};
use futures::future::ready;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method, Request, Response, Version};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2::SendRequest;
use minikv_base::env::task;
use prost::Message;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codec::{DecodeBuf, Decoder};
use tonic::{Status, Streaming};

pub(crate) const LANE: &str = "/minikv.net.Node/Lane";
pub(crate) const JOIN: &str = "/minikv.net.Node/Join";

/// Size of the gRPC header: the compression flag (unset) and the length.
pub(crate) const HEADER: usize = 5;
/// The maximum number of bytes that `Frame` adds to a message.
pub(crate) const FRAME_OVERHEAD: usize = 40;

/// Flow-control window of a stream and of its connection: how much a peer may send before this side
/// reads it.
pub(crate) const WINDOW: u32 = 4 << 20;
pub(crate) const MAX_HTTP_FRAME: u32 = 256 << 10;

pub(crate) fn put_header(len: usize, to: &mut BytesMut) {
    to.put_u8(0);
    to.put_u32(len as u32);
}

/// Encodes one message with its header.
fn framed(message: &impl Message) -> Bytes {
    let len = message.encoded_len();
    let mut framed = BytesMut::with_capacity(HEADER + len);
    put_header(len, &mut framed);
    // The buffer has enough capacity.
    let _ = message.encode(&mut framed);
    framed.freeze()
}

pub(crate) fn one_message(message: &impl Message) -> Body {
    Body::new(Full::new(framed(message)))
}

/// The trailers of a successful response.
pub(crate) fn ok() -> HeaderMap {
    HeaderMap::from_iter([("grpc-status", "0")].map(|(name, value)| {
        (
            http::HeaderName::from_static(name),
            HeaderValue::from_static(value),
        )
    }))
}

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

pub(crate) fn reply(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    response
}

pub(crate) fn reply_with(message: &impl Message) -> Response<Body> {
    let body = Full::new(framed(message)).with_trailers(ready(Some(Ok(ok()))));
    reply(Body::new(body))
}

/// Decodes the messages of a request.
pub(crate) fn received<T: Message + Default + 'static>(
    body: Incoming,
    max_message: usize,
) -> Streaming<T> {
    Streaming::new_request(Proto(PhantomData), body, None, Some(max_message))
}

/// Sends a request and waits for the response headers.
pub(crate) async fn call<T: Message + Default + 'static>(
    http: &mut SendRequest<Body>,
    path: &'static str,
    body: Body,
    max_message: usize,
) -> Result<Streaming<T>, Status> {
    let mut request = Request::new(body);
    *request.method_mut() = Method::POST;
    *request.version_mut() = Version::HTTP_2;
    let uri = http::Uri::builder()
        .scheme("https")
        .authority("minikv")
        .path_and_query(path);
    *request.uri_mut() = uri
        .build()
        .map_err(|error| Status::internal(error.to_string()))?;
    request.headers_mut().insert(CONTENT_TYPE, GRPC);
    let te = HeaderValue::from_static("trailers");
    request.headers_mut().insert(http::header::TE, te);
    let response = http.send_request(request).await;
    let response = response.map_err(|error| Status::unavailable(text(&error)))?;
    if let Some(status) = Status::from_header_map(response.headers())
        && status.code() != tonic::Code::Ok
    {
        return Err(status);
    }
    let status = response.status();
    let decoder = Proto(PhantomData);
    let body = response.into_body();
    Ok(Streaming::new_response(
        decoder,
        body,
        status,
        None,
        Some(max_message),
    ))
}

/// Formats an error with its causes.
pub(crate) fn text(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        let next_text = next.to_string();
        if !text.ends_with(&next_text) {
            text = format!("{text}: {next_text}");
        }
        cause = next.source();
    }
    text
}

/// The message of a status, without gRPC's boilerplate.
pub(crate) fn cause(status: &Status) -> String {
    match status.message() {
        "" => status.code().to_string(),
        message => message.to_owned(),
    }
}

struct Proto<T>(PhantomData<fn() -> T>);

impl<T: Message + Default> Decoder for Proto<T> {
    type Item = T;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<T>, Status> {
        let message = T::decode(from);
        message
            .map(Some)
            .map_err(|error| Status::invalid_argument(error.to_string()))
    }
}

/// Runs hyper's tasks for one connection until it is closed. One of the tasks owns the socket.
#[derive(Clone)]
pub(crate) struct Tasks(pub CancellationToken);

impl<F> hyper::rt::Executor<F> for Tasks
where
    F: Future + Send + 'static,
    F::Output: Send,
{
    fn execute(&self, future: F) {
        let closed = self.0.clone();
        task::spawn(async move {
            closed.run_until_cancelled(future).await;
        });
    }
}
