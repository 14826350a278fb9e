//! Detects a store that has stopped accepting or sending bytes.
//!
//! Always true: the timeout counts time without progress, so a large transfer may take as long as it needs.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use minikv_base::env::clock::{self, Instant};
use parking_lot::Mutex;

use super::client::{Outgoing, SendError, innermost};

/// Larger frames are split, because progress is only visible when the connection takes the next one.
const MAX_FRAME: usize = 256 << 10;
/// A response that arrives more slowly than this counts as stalled, after a grace period of `GRACE`
/// times the timeout.
const MIN_BYTES_PER_SECOND: u64 = 1 << 10;
const GRACE: u32 = 10;
/// The most memory that the stated length of a response reserves before its bytes arrive.
const MAX_RESERVED: u64 = 4 << 20;

/// When the connection last accepted bytes of a request body.
#[derive(Clone)]
pub struct Activity(Arc<Mutex<Instant>>);

impl Activity {
    /// Returns the body to send in place of `body`.
    pub fn watch(body: Outgoing) -> (Activity, Outgoing) {
        let activity = Activity(Arc::new(Mutex::new(clock::now())));
        let watched = WatchedRequest {
            body,
            rest: Bytes::new(),
            activity: activity.clone(),
        };
        (activity, watched.boxed_unsync())
    }

    /// Waits for the response until the request has made no progress for `timeout`.
    pub async fn wait<T>(
        &self,
        timeout: Duration,
        response: impl Future<Output = Result<T, SendError>>,
    ) -> Result<T, SendError> {
        let mut response = pin!(response);
        loop {
            let last = *self.0.lock();
            match clock::timeout_at(last + timeout, &mut response).await {
                Ok(done) => return done,
                Err(_) if *self.0.lock() == last => return Err(SendError::Stalled(timeout)),
                Err(_) => {}
            }
        }
    }
}

struct WatchedRequest {
    body: Outgoing,
    /// The unsent part of the last frame.
    rest: Bytes,
    activity: Activity,
}

impl Body for WatchedRequest {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.rest = data,
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
                end => return Poll::Ready(end),
            }
        }
        *self.activity.0.lock() = clock::now();
        let len = self.rest.len().min(MAX_FRAME);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(len)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.body.size_hint().exact();
        exact.map_or_else(SizeHint::default, |len| {
            SizeHint::with_exact(len + self.rest.len() as u64)
        })
    }
}

/// The body of a response. Reading fails if the store stalls; time in which the reader is busy does not count.
pub struct ResponseBody {
    body: Incoming,
    timeout: Option<Duration>,
    waited: Duration,
    received: u64,
}

impl ResponseBody {
    pub fn new(body: Incoming, timeout: Option<Duration>) -> ResponseBody {
        ResponseBody {
            body,
            timeout,
            waited: Duration::ZERO,
            received: 0,
        }
    }

    /// The next bytes; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Bytes>, SendError> {
        let frame = match self.timeout {
            None => self.body.frame().await,
            Some(timeout) => {
                let allowed =
                    timeout * GRACE + Duration::from_secs(self.received / MIN_BYTES_PER_SECOND);
                let began = clock::now();
                let frame = clock::timeout(
                    timeout.min(allowed.saturating_sub(self.waited)),
                    self.body.frame(),
                )
                .await;
                self.waited += began.elapsed();
                frame.map_err(|_| SendError::Stalled(timeout))?
            }
        };
        let frame = frame
            .transpose()
            .map_err(|cause| SendError::Broken(innermost(&cause)))?;
        // Trailers carry no data.
        let data = frame.map(|frame| frame.into_data().unwrap_or_default());
        self.received += data.as_ref().map_or(0, Bytes::len) as u64;
        Ok(data)
    }

    /// Reads to the end. More than `limit` bytes are an error.
    pub async fn collect(mut self, limit: usize) -> Result<Bytes, SendError> {
        let stated = self.body.size_hint().lower().min(MAX_RESERVED);
        let mut all = Vec::with_capacity(limit.min(stated as usize));
        while let Some(data) = self.next().await? {
            if all.len() + data.len() > limit {
                return Err(SendError::TooLarge(limit));
            }
            all.extend_from_slice(&data);
        }
        Ok(all.into())
    }

    /// Converts this response body into the body of a request to another server.
    pub fn forward(self) -> Outgoing {
        let frames = stream::try_unfold(self, |mut body| async move {
            let data = body.next().await;
            let data = data.map_err(|cause| {
                io::Error::other(format!("reading from the source failed: {cause}"))
            })?;
            Ok(data.map(|data| (Frame::data(data), body)))
        });
        StreamBody::new(frames).boxed_unsync()
    }
}
