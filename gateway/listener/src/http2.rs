//! HTTP/2 on one connection, for gRPC.
//!
//! ```text
//!   the first bytes are HTTP/2's, or TLS agreed on `h2` ─> concurrent requests ─> responses in pieces
//! ```
//! Always true:
//! * the HTTP/1.1 limits apply: slow request body, unread response, oversized request head;
//! * an idle connection stays open while its client responds to pings, so that a channel does not
//!   have to reconnect. When connection slots run low, the HTTP/1.1 idle timeout applies, and when
//!   none is free, it closes;
//! * once the server is draining, the client is told to send no more requests, and running requests
//!   are completed;
//! * watches never take all streams of a connection, and calls that were canceled while the server
//!   stalled do not close it;
//! * a write that has started is completed and recorded, even if the client disconnects.
//!
//! Elsewhere: request handling (`http_port`), the limit on concurrent requests (`admission`).

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::future::Either;
use http::Request;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use minikv_base::env::memory;
use minikv_base::env::task::race;
use minikv_config::Limits;
use minikv_http::grpc;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::body::{ClientBody, GuardedBody};
use super::boxed_handler::BoxedHandler;
use super::connection::{CHECK_INTERVAL, Handler, IDLE_AFTER, RunToCompletion, correct_date};
use super::connection_slots::ConnectionSlots;
use super::shutdown::{Phase, Stop};
use super::socket::Socket;
use super::timeouts::Activity;

/// The first bytes that a client sends.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Maximum concurrent requests per connection. Clients queue any more. h2 closes a connection that has
/// more unread small messages than one per 512 bytes of its window, so this is the most that the
/// smallest window allows.
const MAX_STREAMS: u32 = 256;
/// The remaining streams are kept for calls that end.
const MAX_WATCHES: usize = 192;
/// h2 reads all available input before it hands over a request, and closes the connection if too
/// many are canceled by then. After a stall, any number may be waiting, so input comes in batches.
const READ_BATCH: usize = 4 << 10;
/// More canceled calls than fit in a batch and h2's buffer, at about 50 bytes or more each.
const MAX_CANCELED: usize = 1024;
const MAX_HEAD_BYTES: u32 = 16 << 10;
/// Bytes of a response passed to hyper at a time.
const PIECE: usize = 64 << 10;
/// Bytes of requests that a client may send before they are read.
const WINDOW: usize = 1 << 20;
/// How long to wait for a ping response.
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// Whether these first bytes of a connection can only be HTTP/2.
pub(crate) fn is_begun_by(first: &[u8]) -> bool {
    !first.is_empty() && (first.starts_with(PREFACE) || PREFACE.starts_with(first))
}

/// Serves requests until the client, a timeout or server shutdown ends the connection. `unread`:
/// bytes that were already read.
pub async fn run<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    unread: Bytes,
    peer: SocketAddr,
    handler: BoxedHandler,
    limits: &Limits,
    mut stop: Stop,
    crowd: ConnectionSlots,
) {
    let (activity, answers) = (Activity::new(), Arc::new(PendingResponses::default()));
    let min_rate = limits.slowest_upload_bytes_per_second;
    let (noted, sent) = (activity.clone(), answers.clone());
    let watches = Arc::new(Semaphore::new(MAX_WATCHES));
    let service = service_fn(move |request: Request<Incoming>| {
        let is_watch = grpc::is_watch(request.uri().path());
        let watch_slot = is_watch
            .then(|| watches.clone().try_acquire_owned().ok())
            .flatten();
        let is_rejected = is_watch && watch_slot.is_none();
        let in_request = noted.begin_request();
        let (activity, answers, handler) = (noted.clone(), sent.clone(), handler.clone());
        let work = async move {
            if is_rejected {
                return grpc::too_many_watches(MAX_WATCHES);
            }
            let request = request.map(|body| ClientBody::new(body, min_rate, activity));
            handler.answer(request, peer).await
        };
        async move {
            let mut response = RunToCompletion::new(work).await;
            correct_date(response.headers_mut());
            let in_pieces =
                |body| GuardedBody::new(InPieces::new(body, answers, watch_slot), in_request);
            Ok::<_, Infallible>(response.map(in_pieces))
        }
    });
    let stalled = Duration::from_secs(limits.stalled_download_seconds);
    let head = Duration::from_secs(limits.header_timeout_seconds);
    let idle = Duration::from_secs(limits.idle_timeout_seconds);
    let allowance = Arc::new(AtomicUsize::new(READ_BATCH));
    // The socket has its own `Activity`, because traffic on an HTTP/2 connection does not imply
    // that a request is in progress.
    let socket = Socket::new(stream, Activity::new(), stalled)
        .after(unread)
        .limited_by(allowance.clone());
    let mut http = http2::Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        .max_pending_accept_reset_streams(MAX_CANCELED)
        .max_header_list_size(MAX_HEAD_BYTES)
        .initial_connection_window_size(memory::scaled(WINDOW).max(2 * PIECE) as u32)
        .max_send_buf_size(PIECE)
        .keep_alive_interval(idle)
        .keep_alive_timeout(PING_TIMEOUT);
    let mut connection = pin!(http.serve_connection(TokioIo::new(socket), service));

    let mut check = tokio::time::interval(CHECK_INTERVAL.min(head).min(idle));
    check.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut next_phase = Phase::Draining;
    // When the client was told to send no more requests.
    let mut call_record: Option<Instant> = None;
    loop {
        let is_stop = {
            let (stopped, check) = (stop.reached(next_phase), check.tick());
            let serving = poll_fn(|cx| {
                allowance.store(READ_BATCH, Ordering::Relaxed);
                connection.as_mut().poll(cx)
            });
            match race(serving, race(stopped, check)).await {
                Either::Left(ended) => {
                    if let Err(cause) = ended {
                        tracing::debug!(%peer, %cause, "the connection failed");
                    }
                    return;
                }
                Either::Right(Either::Left(_)) => true,
                Either::Right(Either::Right(_)) => false,
            }
        };
        if is_stop && next_phase == Phase::Cut {
            return;
        }
        if is_stop {
            next_phase = Phase::Cut;
        }
        let is_idle = (activity.expired(head, idle).is_some() && crowd.is_dense())
            || (activity.is_idle_for(IDLE_AFTER) && crowd.is_full());
        if (is_stop || is_idle) && call_record.is_none() {
            connection.as_mut().graceful_shutdown();
            call_record = Some(Instant::now());
        }
        if answers
            .oldest()
            .is_some_and(|since| since.elapsed() >= stalled)
        {
            tracing::debug!(%peer, "closing the connection: the client is not reading a response");
            return;
        }
        let is_over = call_record.is_some_and(|since| since.elapsed() >= head);
        if is_over && activity.expired(head, head).is_some() {
            return;
        }
    }
}

/// For each response that is waiting for the client to read, the time at which it started waiting.
#[derive(Default)]
struct PendingResponses {
    next: AtomicU64,
    waiting: Mutex<BTreeMap<u64, Instant>>,
}

impl PendingResponses {
    fn oldest(&self) -> Option<Instant> {
        self.waiting.lock().values().min().copied()
    }
}

/// A response body. The next piece is not polled until the client can receive it.
struct InPieces<B> {
    inner: B,
    /// The remainder of the last frame.
    left: Bytes,
    number: u64,
    answers: Arc<PendingResponses>,
    _watch_slot: Option<OwnedSemaphorePermit>,
}

impl<B> InPieces<B> {
    fn new(
        inner: B,
        answers: Arc<PendingResponses>,
        watch_slot: Option<OwnedSemaphorePermit>,
    ) -> InPieces<B> {
        let number = answers.next.fetch_add(1, Ordering::Relaxed);
        let left = Bytes::new();
        let body = InPieces {
            inner,
            left,
            number,
            answers,
            _watch_slot: watch_slot,
        };
        body.waits_for_client(true);
        body
    }

    fn waits_for_client(&self, waits: bool) {
        let mut waiting = self.answers.waiting.lock();
        match waits {
            true => waiting.insert(self.number, Instant::now()),
            false => waiting.remove(&self.number),
        };
    }
}

impl<B> Drop for InPieces<B> {
    fn drop(&mut self) {
        self.waits_for_client(false);
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for InPieces<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        if self.left.is_empty() {
            let next = match Pin::new(&mut self.inner).poll_frame(cx) {
                Poll::Ready(Some(Ok(frame))) => frame.into_data().map_err(|end| Some(Ok(end))),
                Poll::Ready(end) => Err(end),
                Poll::Pending => {
                    // The handler has no data for the client yet, so the response is not waiting
                    // for the client.
                    self.waits_for_client(false);
                    return Poll::Pending;
                }
            };
            match next {
                Ok(data) => self.left = data,
                Err(end) => return Poll::Ready(end),
            }
        }
        self.waits_for_client(true);
        let length = self.left.len().min(PIECE);
        Poll::Ready(Some(Ok(Frame::data(self.left.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.left.is_empty() && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        match self.left.is_empty() {
            true => self.inner.size_hint(),
            false => SizeHint::default(),
        }
    }
}

#[cfg(test)]
mod tests;
