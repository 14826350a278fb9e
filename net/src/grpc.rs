//! gRPC over our own HTTP/2 connections. tonic provides only the statuses.
//!
//! Three long-lived connections do not need what tonic's transport adds (load balancing, queues,
//! its own reconnects), and it would copy each message into its own buffer.

use std::marker::PhantomData;
use std::sync::Arc;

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
use tonic::Status;
use tonic::body::Body;

use crate::deframer::Deframer;
pub(crate) use crate::deframer::HEADER;
use crate::transit::Inflow;

pub(crate) const LANE: &str = "/minikv.net.Node/Lane";
pub(crate) const EXTRA_LANE: &str = "/minikv.net.Node/ExtraLane";
pub(crate) const JOIN: &str = "/minikv.net.Node/Join";
pub(crate) const PROBE: &str = "/minikv.net.Node/Probe";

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

/// The messages of a request or response.
pub(crate) struct MessageStream<T> {
    body: Incoming,
    unread: Bytes,
    deframer: Deframer,
    /// Where to count what arrives.
    pub inflow: Option<Arc<Inflow>>,
    message: PhantomData<fn() -> T>,
}

pub(crate) fn received<T>(body: Incoming, max_message: usize) -> MessageStream<T> {
    MessageStream {
        body,
        unread: Bytes::new(),
        deframer: Deframer::new(max_message),
        inflow: None,
        message: PhantomData,
    }
}

impl<T: Message + Default> MessageStream<T> {
    /// Returns `None` at the end of the stream. Canceling the call loses no data.
    pub(crate) async fn message(&mut self) -> Result<Option<T>, Status> {
        loop {
            if let Some(message) = self.deframer.next(&mut self.unread)? {
                return T::decode(message)
                    .map(Some)
                    .map_err(|error| Status::invalid_argument(error.to_string()));
            }
            // HTTP/2 reuses its receive buffer only if nothing refers to it.
            self.unread = Bytes::new();
            let inflow = self.inflow.as_deref();
            let _waiting = inflow
                .filter(|_| self.deframer.is_within_message())
                .map(Inflow::wait_within_message);
            let Some(frame) = self.body.frame().await else {
                if self.deframer.is_within_message() {
                    return Err(Status::internal("the stream ended within a message"));
                }
                return Ok(None);
            };
            let frame = frame.map_err(|error| Status::unavailable(text(&error)))?;
            match frame.into_data() {
                Ok(data) => self.unread = data,
                Err(frame) => frame.trailers_ref().map_or(Ok(()), check_status)?,
            }
            if let Some(inflow) = inflow {
                inflow.add(self.unread.len());
            }
        }
    }
}

fn check_status(headers: &HeaderMap) -> Result<(), Status> {
    match Status::from_header_map(headers) {
        Some(status) if status.code() != tonic::Code::Ok => Err(status),
        _ => Ok(()),
    }
}

/// Sends a request and waits for the response headers.
pub(crate) async fn call<T: Message + Default + 'static>(
    http: &mut SendRequest<Body>,
    path: &'static str,
    body: Body,
    max_message: usize,
) -> Result<MessageStream<T>, Status> {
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
    check_status(response.headers())?;
    if !response.status().is_success() {
        let why = format!("unexpected HTTP status {}", response.status());
        return Err(Status::unavailable(why));
    }
    Ok(received(response.into_body(), max_message))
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
