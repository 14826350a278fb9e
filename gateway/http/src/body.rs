//! The body of a request that carries a value, for the calls that store it.
//!
//! Always true: any part of the body that is unread when the response is ready can still be
//! discarded (`drain`). Otherwise a client that is still sending would get a connection reset
//! instead of the response.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::{Body, HttpBody};
use bytes::{Bytes, BytesMut};
use minikv_service::kv::KvCallError;
use minikv_service::ops::drain_body;
use minikv_service::store::payload::{PayloadError, PayloadSource};
use minikv_service::tenancy::request_memory::MemoryNeed;
use parking_lot::Mutex;

/// Holds a request body until it is read, and the unread remainder afterward.
#[derive(Clone)]
pub struct Upload(Arc<Mutex<Option<Unread>>>);

struct Unread {
    body: Body,
    is_begun: bool,
}

impl Upload {
    pub fn of(body: Body) -> Upload {
        let is_begun = false;
        Upload(Arc::new(Mutex::new(Some(Unread { body, is_begun }))))
    }

    /// The body as a source for `ops`. hyper checks its length against Content-Length.
    pub fn source(&self) -> Incoming {
        Incoming {
            upload: self.clone(),
            body: None,
        }
    }

    /// Waits for the memory to collect up to `most` bytes of the body.
    pub(crate) async fn reserve(
        &self,
        most: usize,
        need: fn(u64) -> MemoryNeed,
    ) -> Result<(), KvCallError> {
        let len = self
            .0
            .lock()
            .as_ref()
            .and_then(|unread| unread.body.size_hint().upper());
        Ok(need(len.unwrap_or(u64::MAX).min(most as u64))
            .reserve()
            .await?)
    }

    /// Reads the whole body. Returns `None` if it is longer than `most`.
    pub async fn collect(&self, most: usize) -> Result<Option<Bytes>, PayloadError> {
        let mut source = self.source();
        let mut all = BytesMut::new();
        while let Some(piece) = std::future::poll_fn(|cx| source.poll_next(cx)).await {
            let piece = piece?;
            if all.len() + piece.len() > most {
                return Ok(None);
            }
            all.extend_from_slice(&piece);
        }
        Ok(Some(all.freeze()))
    }

    /// Like `collect`, but the body can be read again afterward.
    pub(crate) async fn take_whole(&self, most: usize) -> Result<Option<Bytes>, PayloadError> {
        let whole = self.collect(most).await?;
        if let Some(whole) = &whole {
            let body = Body::from(whole.clone());
            let is_begun = false;
            *self.0.lock() = Some(Unread { body, is_begun });
        }
        Ok(whole)
    }

    /// Reads and discards part of the remainder. `waits`: the client waits for `100 Continue`
    /// before it sends anything.
    pub async fn drain(&self, waits: bool) {
        let unread = self.0.lock().take();
        if let Some(Unread { body, is_begun }) = unread {
            drain_body(body, waits, is_begun).await;
        }
    }
}

pub struct Incoming {
    upload: Upload,
    /// Taken on the first poll.
    body: Option<Body>,
}

impl PayloadSource for Incoming {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, PayloadError>>> {
        if self.body.is_none() {
            self.body = self.upload.0.lock().take().map(|unread| unread.body);
        }
        let Some(body) = &mut self.body else {
            // Another reader has already consumed the body.
            return Poll::Ready(Some(Err(PayloadError::Incomplete)));
        };
        loop {
            let end = match ready!(Pin::new(&mut *body).poll_frame(cx)) {
                // Trailers are ignored.
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(bytes) if !bytes.is_empty() => return Poll::Ready(Some(Ok(bytes))),
                    _ => continue,
                },
                None => None,
                Some(Err(cause)) if is_timeout(&cause) => Some(Err(PayloadError::TimedOut)),
                Some(Err(cause)) => Some(Err(PayloadError::Broken(cause.into()))),
            };
            self.body = None;
            return Poll::Ready(end);
        }
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        if let Some(body) = self.body.take() {
            let is_begun = true;
            *self.upload.0.lock() = Some(Unread { body, is_begun });
        }
    }
}

fn is_timeout(error: &axum::Error) -> bool {
    let mut next: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(error) = next {
        let io = error.downcast_ref::<std::io::Error>();
        if io.is_some_and(|io| io.kind() == std::io::ErrorKind::TimedOut) {
            return true;
        }
        next = error.source();
    }
    false
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use futures::stream;

    use super::*;

    fn upload() -> Upload {
        let pieces = ["ab", "", "cd"].map(|piece| Ok::<_, axum::Error>(Bytes::from(piece)));
        Upload::of(Body::from_stream(stream::iter(pieces)))
    }

    #[tokio::test]
    async fn unread_body_can_be_read_later() {
        let upload = upload();
        drop(upload.source());
        assert_eq!(upload.collect(4).await.unwrap().unwrap(), "abcd");
        assert!(upload.0.lock().is_none());
        assert!(
            upload.collect(4).await.is_err(),
            "a consumed body must not look empty"
        );
    }

    #[tokio::test]
    async fn oversized_body_is_not_collected_and_can_be_drained() {
        let upload = upload();
        assert_eq!(upload.collect(3).await.unwrap(), None);
        assert!(upload.0.lock().as_ref().unwrap().is_begun);
        upload.drain(true).await;
        assert!(upload.0.lock().is_none());
    }
}
