//! HTTP/1.1 on one connection. A connection that turns out to use HTTP/2 is handed to `http2`, if
//! the port supports it.
//!
//! Always true:
//! * every rejection has an S3 error body and a request ID, even if hyper cannot parse the request
//!   head;
//! * every wait for a client has a timeout: idle connection, partial head, slow body, unread
//!   response;
//! * a response sent before the request body was fully read has `connection: close` and ends the
//!   connection;
//! * an idle connection has no buffers, and closes if a new client needs its slot;
//! * once the server is draining, a connection without a request closes immediately;
//! * a write that has started is completed and recorded, even if the client disconnects. Only a long
//!   copy is canceled (`minikv_s3::long_copy`).

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::Either;
use http::header::{CONNECTION, DATE, EXPECT, HeaderMap, HeaderValue};
use http::{Method, Request, Response};
use http_body::Body;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use minikv_base::env::task::race;
use minikv_base::env::{clock, memory};
use minikv_config::Limits;
use minikv_model::object::dates::http_date;
use minikv_s3::access_log_format::TlsParameters;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::body::{BodyError, ClientBody, GuardedBody};
use super::boxed_handler::BoxedHandler;
use super::connection_rejection::{ResponsesOnly, to_bad_head};
use super::connection_slots::ConnectionSlots;
use super::eager_poll::poll_eagerly;
use super::http2;
use super::shutdown::{Phase, Stop};
use super::socket::Socket;
use super::timeouts::{Activity, Timeout};

/// The maximum size of the request line and headers together. S3's own limit (8 KiB of headers) is
/// checked later, with S3's error.
const MAX_HEAD_BYTES: usize = 64 << 10;
/// The read buffer of a connection. hyper's default limit of 400 KiB would take 80 MiB for 200 uploads.
const MAX_BUFFER_BYTES: usize = 128 << 10;
/// The same with a small memory budget. It then also limits the head.
const SMALL_BUFFER_BYTES: usize = 32 << 10;
/// Maximum header lines per request. S3 limits only bytes, and 2 KB of user metadata can hold at
/// most 1049 distinct names. hyper allocates space for the maximum on every request, which costs a
/// tenth as much as a whole HEAD request. A connection therefore starts with hyper's default limit
/// of 100.
const MAX_HEADERS: usize = 1100;
/// How often the timeouts of a connection are checked.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A connection without a request for this long counts as idle.
pub(super) const IDLE_AFTER: Duration = Duration::from_millis(500);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Handles requests. Cloned for each connection.
pub trait Handler: Clone + Send + Sync + 'static {
    type Body: Body<Data = Bytes, Error: Into<BodyError>> + Send + Unpin + 'static;

    /// Whether the handler also serves HTTP/2 requests.
    const HTTP2: bool = false;

    /// The handler for a connection with these TLS parameters.
    fn over(self, _: TlsParameters) -> Self {
        self
    }

    fn answer(
        &self,
        request: Request<ClientBody>,
        peer: SocketAddr,
    ) -> impl Future<Output = Response<Self::Body>> + Send;
}

/// A future that continues in its own task if the connection closes before it completes.
pub(super) struct RunToCompletion<F: Future<Output: Send> + Send + 'static> {
    /// `None` once the future has completed.
    work: Option<Pin<Box<F>>>,
    has_begun: bool,
}

impl<F: Future<Output: Send> + Send + 'static> RunToCompletion<F> {
    pub fn new(work: F) -> RunToCompletion<F> {
        RunToCompletion {
            work: Some(Box::pin(work)),
            has_begun: false,
        }
    }
}

impl<F: Future<Output: Send> + Send + 'static> Future for RunToCompletion<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.has_begun = true;
        // Take the future out first, so that it is not polled again if it panics.
        let Some(mut work) = self.work.take() else {
            return Poll::Pending;
        };
        let done = work.as_mut().poll(cx);
        if done.is_pending() {
            self.work = Some(work);
        }
        done
    }
}

impl<F: Future<Output: Send> + Send + 'static> Drop for RunToCompletion<F> {
    fn drop(&mut self) {
        if let Some(work) = self.work.take()
            && self.has_begun
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(work);
        }
    }
}

/// Events other than connection I/O that wake a connection's task.
enum Event {
    Stop,
    CheckTimeouts,
}

/// Sends a final response and closes the connection.
async fn send_last<S: AsyncRead + AsyncWrite + Unpin>(mut socket: Socket<S>, answer: &[u8]) {
    let sending = async {
        socket.write_all(answer).await?;
        socket.shutdown().await
    };
    // Ignore errors: the client is at fault, and might already have disconnected.
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, sending).await;
}

/// Waits for the first bytes of the next request. `None` if the connection should close instead.
async fn wait_for_request<S: AsyncRead + Unpin>(
    socket: &mut Socket<S>,
    timeout: Duration,
    stop: &mut Stop,
    slots: &ConnectionSlots,
) -> Option<Vec<u8>> {
    let mut first = [0; 64];
    let len = {
        let reading = tokio::time::timeout(timeout, socket.read(&mut first));
        let (stopped, evicted) = (stop.reached(Phase::Draining), slots.evicted());
        match race(reading, race(stopped, evicted)).await {
            Either::Left(Ok(Ok(len @ 1..))) => len,
            _ => return None,
        }
    };
    Some(first[..len].to_vec())
}

/// Serves requests until the client, a timeout or server shutdown ends the connection.
pub async fn run<S: AsyncRead + AsyncWrite + Unpin, H: Handler>(
    stream: S,
    peer: SocketAddr,
    handler: H,
    limits: &Limits,
    mut stop: Stop,
    crowd: ConnectionSlots,
) {
    let mut for_http2 = H::HTTP2.then(|| (BoxedHandler::new(handler.clone()), stop.clone()));
    let activity = Activity::new();
    let min_rate = limits.slowest_upload_bytes_per_second;
    let noted = activity.clone();
    // Clone the handler only once per connection, because cloning increments a dozen reference
    // counts in memory that all cores share.
    let handler = Arc::new(handler);
    let service = service_fn(move |request: Request<Incoming>| {
        let in_request = noted.begin_request();
        let (activity, handler) = (noted.clone(), handler.clone());
        async move {
            // hyper sends no `100 Continue` for an empty body. botocore then misreads the next response on this connection.
            let skips_continue = request.method() != Method::GET
                && request.body().is_end_stream()
                && request.headers().contains_key(EXPECT);
            let request = request.map(|body| ClientBody::new(body, min_rate, activity.clone()));
            let mut response = match *request.method() {
                Method::GET | Method::HEAD => handler.answer(request, peer).await,
                _ => RunToCompletion::new(async move { handler.answer(request, peer).await }).await,
            };
            // A client that waited for `100 Continue` may send the body next, or another request (RFC 9110, 10.1.1).
            // The two cannot be distinguished, so the connection is closed.
            if activity.has_unread_body() || skips_continue {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(CONNECTION, close);
            }
            correct_date(response.headers_mut());
            Ok::<_, Infallible>(response.map(|body| GuardedBody::new(body, in_request)))
        }
    });
    let socket = Socket::new(
        stream,
        activity.clone(),
        Duration::from_secs(limits.stalled_download_seconds),
    );
    let socket = ResponsesOnly::new(socket, activity.clone(), Bytes::new());
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(None)
        .max_header_size(MAX_HEAD_BYTES)
        .max_buf_size(memory::scaled(MAX_BUFFER_BYTES).max(SMALL_BUFFER_BYTES));
    let mut connection = http.serve_connection(TokioIo::new(socket), service);
    let mut takes_many_headers = false;

    let head = Duration::from_secs(limits.header_timeout_seconds);
    let idle = Duration::from_secs(limits.idle_timeout_seconds);
    let mut check = tokio::time::interval(CHECK_INTERVAL.min(head).min(idle));
    check.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut next_phase = Phase::Draining;
    loop {
        let event = {
            let (stopped, check) = (stop.reached(next_phase), check.tick());
            let serving = std::future::poll_fn(|cx| {
                let mut poll = |cx: &mut Context<'_>| Pin::new(&mut connection).poll(cx);
                if activity.has_long_body() {
                    poll_eagerly(cx, &mut poll)
                } else {
                    poll(cx)
                }
            });
            let served = race(serving, race(stopped, check)).await;
            match served {
                Either::Left(Err(cause))
                    if cause.is_parse_too_large()
                        && !takes_many_headers
                        && !activity.owes_answer() =>
                {
                    // The request may have more than 100 headers. Raise the limit for the rest of
                    // the connection.
                    takes_many_headers = true;
                    let begun = connection.into_parts();
                    let socket = begun.io.into_inner().into_inner();
                    let socket = ResponsesOnly::new(socket, activity.clone(), begun.read_buf);
                    connection = http
                        .max_headers(MAX_HEADERS)
                        .serve_connection(TokioIo::new(socket), begun.service);
                    if next_phase == Phase::Cut {
                        Pin::new(&mut connection).graceful_shutdown();
                    }
                    continue;
                }
                Either::Left(ended) => {
                    if let Err(cause) = ended {
                        tracing::debug!(%peer, %cause, "the connection failed");
                        if cause.is_parse() && !activity.owes_answer() {
                            let begun = connection.into_parts();
                            let socket = begun.io.into_inner().into_inner();
                            if http2::is_begun_by(&begun.read_buf)
                                && let Some((handler, stop)) = for_http2.take()
                            {
                                let (stream, unread) = (socket.into_inner(), begun.read_buf);
                                let http2 =
                                    http2::run(stream, unread, peer, handler, limits, stop, crowd);
                                return Box::pin(http2).await;
                            }
                            // The client may still be sending, so read and discard its data for a
                            // while.
                            activity.body_left_unread();
                            send_last(socket, &to_bad_head(&cause)).await;
                        }
                        return;
                    }
                    // hyper does not shut the socket down when a client has offered another protocol.
                    let mut socket = connection.into_parts().io.into_inner();
                    let _ = tokio::time::timeout(CLOSE_TIMEOUT, socket.shutdown()).await;
                    return;
                }
                Either::Right(Either::Left(_)) => Event::Stop,
                Either::Right(Either::Right(_)) => Event::CheckTimeouts,
            }
        };
        match event {
            Event::Stop if next_phase == Phase::Cut => return,
            Event::Stop => {
                Pin::new(&mut connection).graceful_shutdown();
                next_phase = Phase::Cut;
            }
            Event::CheckTimeouts
                if next_phase == Phase::Draining
                    && activity.is_idle_for(IDLE_AFTER)
                    && !activity.owes_answer()
                    && !activity.has_unread_body() =>
            {
                let http1::Parts {
                    io,
                    read_buf,
                    service,
                    ..
                } = connection.into_parts();
                let mut socket = io.into_inner().into_inner();
                // Even an empty slice would keep hyper's buffer allocated.
                let mut unread = read_buf.trim_ascii_start().to_vec();
                drop(read_buf);
                if unread.is_empty() {
                    let Some(first) = wait_for_request(&mut socket, idle, &mut stop, &crowd).await
                    else {
                        return send_last(socket, &[]).await;
                    };
                    unread = first;
                } else {
                    activity.bytes_received();
                }
                let socket = ResponsesOnly::new(socket, activity.clone(), unread.into());
                connection = http.serve_connection(TokioIo::new(socket), service);
            }
            Event::CheckTimeouts => match activity.expired(head, idle) {
                None => {}
                Some(Timeout::Idle) => Pin::new(&mut connection).graceful_shutdown(),
                Some(Timeout::Head) => {
                    tracing::debug!(%peer, "closing the connection: timed out waiting for the request head");
                    return;
                }
            },
        }
    }
}

/// hyper dates a response by the machine's clock, and SDKs adjust their signatures to that date.
pub(crate) fn correct_date(headers: &mut HeaderMap) {
    if let Some(now_ms) = clock::corrected_ms()
        && let Ok(date) = HeaderValue::try_from(http_date(now_ms / 1_000))
    {
        headers.insert(DATE, date);
    }
}
