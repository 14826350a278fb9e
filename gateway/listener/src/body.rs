//! Body wrappers between the wire and the handlers: a request body with a timeout, and a response
//! body that holds a guard.
//!
//! Always true:
//! * `ClientBody` fails with `TimedOut` if the client stays below the minimum rate for a whole
//!   window of waiting. Time during which the handler is not reading does not count;
//! * a request lends its admission slot while it waits for data from its client;
//! * `GuardedBody` drops its guard (the marker of a running request) once the body is sent or abandoned.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use minikv_base::env::clock::{self, Instant, Sleep};
use minikv_base::steps::{self, WaitStep};

use super::admission::AdmissionSlot;
use super::pacer::Pacer;
use super::timeouts::Activity;

pub type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// The window over which an upload's rate is measured, counting only time spent waiting for the
/// client. Long enough for TCP to resend lost packets several times.
const RATE_WINDOW: Duration = Duration::from_secs(30);
/// A request lends its slot after this long without data.
const LEND_DELAY: Duration = Duration::from_millis(50);
/// After this many bytes, the connection is polled eagerly.
const LONG_BODY: u64 = 256 << 10;

/// The body of a request. It fails when the client sends it too slowly.
pub struct ClientBody<B: Body = Incoming> {
    inner: B,
    /// Bytes that must arrive in a window.
    min_bytes: u64,
    /// Bytes received in this window.
    window_bytes: u64,
    /// When the handler started waiting for the next frame.
    waiting_since: Option<Instant>,
    /// Time spent waiting in this window before `waiting_since`.
    waited: Duration,
    timer: Option<Pin<Box<Sleep>>>,
    slot: Option<AdmissionSlot>,
    lent: bool,
    pacer: Pacer,
    received: Arc<AtomicU64>,
    activity: Arc<Activity>,
    ended: bool,
}

impl<B: Body> ClientBody<B> {
    /// `min_rate` is in bytes per second.
    pub fn new(inner: B, min_rate: u64, activity: Arc<Activity>) -> ClientBody<B> {
        ClientBody {
            inner,
            min_bytes: min_rate.saturating_mul(RATE_WINDOW.as_secs()),
            window_bytes: 0,
            waiting_since: None,
            waited: Duration::ZERO,
            timer: None,
            slot: None,
            lent: false,
            pacer: Pacer::default(),
            received: Arc::default(),
            activity,
            ended: false,
        }
    }

    /// The number of bytes so far. The counter outlives the body.
    pub fn received(&self) -> Arc<AtomicU64> {
        self.received.clone()
    }

    /// Sets the request's slot, which is lent while the client is slow.
    pub(crate) fn set_slot(&mut self, slot: AdmissionSlot) {
        self.slot = Some(slot);
    }

    /// Lends the slot, and returns whether the client is too slow.
    fn check_rate(&mut self, since: Instant) -> bool {
        if let (Some(slot), false) = (&self.slot, self.lent) {
            slot.lend();
            self.lent = true;
        }
        self.waited + since.elapsed() >= RATE_WINDOW
    }

    /// Time until the next `check_rate`.
    fn next_check(&self, since: Instant) -> Duration {
        let left = RATE_WINDOW.saturating_sub(self.waited + since.elapsed());
        match self.slot.is_some() && !self.lent {
            true => left.min(LEND_DELAY),
            false => left,
        }
    }

    /// Counts the bytes of a frame, and begins a new window when this one has enough.
    fn arrived(&mut self, bytes: u64) {
        self.window_bytes += bytes;
        if self.received.fetch_add(bytes, Ordering::Relaxed) + bytes > LONG_BODY {
            self.activity.body_is_long();
        }
        if let Some(since) = self.waiting_since.take() {
            steps::waited(WaitStep::Receive, since);
            self.waited += since.elapsed();
        }
        if self.window_bytes >= self.min_bytes {
            (self.window_bytes, self.waited) = (0, Duration::ZERO);
        }
        self.timer = None;
    }
}

impl<B> Body for ClientBody<B>
where
    B: Body<Data = Bytes, Error: Into<BodyError>> + Unpin,
{
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = &mut *self;
        loop {
            if let Some(piece) = ready!(this.pacer.poll_piece(cx)) {
                return Poll::Ready(Some(Ok(piece)));
            }
            let frame = match ready!(this.poll_client(cx)) {
                Some(Ok(frame)) => frame,
                other => return Poll::Ready(other),
            };
            let len = frame.data_ref().map_or(0, Bytes::len);
            let limit = this.slot.as_ref().and_then(|slot| slot.upload_limit(len));
            if let Some(frame) = this.pacer.hold(frame, limit) {
                return Poll::Ready(Some(Ok(frame)));
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.pacer.is_empty() && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.pacer.size_hint(self.inner.size_hint())
    }
}

impl<B> ClientBody<B>
where
    B: Body<Data = Bytes, Error: Into<BodyError>> + Unpin,
{
    fn poll_client(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let poll = Pin::new(&mut self.inner).poll_frame(cx);
        if poll.is_ready()
            && std::mem::take(&mut self.lent)
            && let Some(slot) = &self.slot
        {
            slot.resume();
        }
        match poll {
            Poll::Ready(Some(Ok(frame))) => {
                let bytes = frame.data_ref().map_or(0, |data| data.len() as u64);
                self.arrived(bytes);
                Poll::Ready(Some(Ok(frame)))
            }
            Poll::Ready(Some(Err(cause))) => Poll::Ready(Some(Err(cause.into()))),
            Poll::Ready(None) => {
                self.ended = true;
                Poll::Ready(None)
            }
            Poll::Pending => {
                let since = *self.waiting_since.get_or_insert_with(clock::now);
                loop {
                    let left = self.next_check(since);
                    let timer = self
                        .timer
                        .get_or_insert_with(|| Box::pin(clock::sleep(left)));
                    if timer.as_mut().poll(cx).is_pending() {
                        return Poll::Pending;
                    }
                    self.timer = None;
                    if self.check_rate(since) {
                        let slow = format!(
                            "the client sent less than {} bytes in {} s",
                            self.min_bytes,
                            RATE_WINDOW.as_secs()
                        );
                        return Poll::Ready(Some(Err(io::Error::new(
                            io::ErrorKind::TimedOut,
                            slow,
                        )
                        .into())));
                    }
                }
            }
        }
    }
}

impl<B: Body> Drop for ClientBody<B> {
    fn drop(&mut self) {
        if !self.ended && !self.inner.is_end_stream() {
            self.activity.body_left_unread();
        }
    }
}

/// A body with a guard that is dropped with it.
pub struct GuardedBody<B, G> {
    inner: B,
    _guard: G,
}

impl<B, G> GuardedBody<B, G> {
    pub fn new(inner: B, guard: G) -> GuardedBody<B, G> {
        GuardedBody {
            inner,
            _guard: guard,
        }
    }
}

impl<B: Body + Unpin, G: Unpin> Body for GuardedBody<B, G> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        Pin::new(&mut self.inner).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::VecDeque;
    use std::convert::Infallible;

    use http_body_util::{BodyExt, StreamBody};
    use minikv_base::env::sim;
    use minikv_config::Limits;

    use super::*;
    use crate::admission::RequestLimiter;

    /// Sends pieces of (pause in seconds, bytes), then hangs without ending the body.
    fn client(
        pieces: impl IntoIterator<Item = (u64, usize)>,
    ) -> impl Body<Data = Bytes, Error = Infallible> + Unpin {
        let pieces: VecDeque<(u64, usize)> = pieces.into_iter().collect();
        let stream = futures::stream::unfold(pieces, |mut pieces| async {
            let Some((pause, bytes)) = pieces.pop_front() else {
                return std::future::pending().await;
            };
            clock::sleep(Duration::from_secs(pause)).await;
            Some((Ok(Frame::data(Bytes::from(vec![7; bytes]))), pieces))
        });
        StreamBody::new(Box::pin(stream))
    }

    /// Returns the bytes received, and the seconds after which the body timed out.
    async fn received(
        client: impl Body<Data = Bytes, Error = Infallible> + Unpin,
        wanted: usize,
    ) -> (usize, Option<u64>) {
        let min_rate = Limits::default().slowest_upload_bytes_per_second;
        let admission = RequestLimiter::new(1);
        let mut body = ClientBody::new(client, min_rate, Activity::new());
        body.set_slot(admission.enter().await.unwrap());
        let (mut came, mut last) = (0, clock::now());
        while came < wanted {
            let look = async {
                clock::sleep(Duration::from_millis(900)).await;
                admission.in_flight()
            };
            let (next, working) = futures::join!(body.frame(), look);
            assert_eq!(
                working, 0,
                "a request that waits for its client lends its slot"
            );
            match next.unwrap() {
                Ok(frame) => came += frame.into_data().unwrap().len(),
                Err(cause) => {
                    let io = cause.downcast_ref::<io::Error>().unwrap();
                    assert_eq!(io.kind(), io::ErrorKind::TimedOut);
                    return (came, Some(last.elapsed().as_secs()));
                }
            }
            last = clock::now();
        }
        (came, None)
    }

    /// An upload that takes hours at 1 KiB/s, with pauses, is received completely.
    #[test]
    fn slow_upload_continues_while_data_arrives() {
        sim::run(1, async {
            let wanted = 10 << 20;
            let pieces = (0..wanted / 1024).map(|n| (if n % 100 == 99 { 20 } else { 1 }, 1024));
            assert_eq!(received(client(pieces), wanted).await, (wanted, None));
        });
    }

    /// A silent client times out after 30 s, as does one that sends only an occasional byte.
    #[test]
    fn dead_client_times_out() {
        sim::run(1, async {
            let (came, after) = received(client([(1, 1024), (1, 5000)]), 1 << 20).await;
            assert_eq!((came, after), (6024, Some(30)));
            let (came, after) = received(client((0..1000).map(|_| (2, 1))), 1 << 20).await;
            assert!(came < 20 && after.is_some(), "{came} bytes");
        });
    }

    #[tokio::test]
    async fn connection_is_polled_eagerly_only_during_a_request_with_a_long_body() {
        let activity = Activity::new();
        let request = activity.begin_request();
        let mut body = ClientBody::new(client([(0, 200 << 10); 2]), 1, activity.clone());
        for is_long in [false, true] {
            body.frame().await.unwrap().unwrap();
            assert_eq!(activity.has_long_body(), is_long);
        }
        drop(request);
        assert!(!activity.has_long_body());
    }
}
