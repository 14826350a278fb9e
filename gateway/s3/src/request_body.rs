//! Request bodies, with their framing removed.
//!
//! Always true:
//! * a body yields exactly the declared number of bytes, or ends with an error;
//! * an unread remainder is returned to `service`, which drains some of it. Otherwise a client that
//!   is still sending would get a reset instead of the error.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use http_body::Body;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use minikv_service::store::payload::{PayloadError, PayloadSource};
use parking_lot::Mutex;

use super::aws_chunked::Decoder;

pub type StdError = Box<dyn std::error::Error + Send + Sync>;
/// The body as received from the listener.
pub type ClientBody = UnsyncBoxBody<Bytes, StdError>;

/// Holds a body that was not read to its end.
#[derive(Clone, Default)]
pub struct Leftover(Arc<Mutex<Option<(ClientBody, bool)>>>);

impl Leftover {
    /// Holds a body that has not been read yet.
    pub fn holding(body: Option<ClientBody>) -> Leftover {
        Leftover(Arc::new(Mutex::new(body.map(|body| (body, false)))))
    }

    /// Takes the body for reading.
    pub(crate) fn take_body(&self) -> Option<ClientBody> {
        self.take().map(|(body, _)| body)
    }

    /// Puts back a partially read body.
    pub fn give_back(&self, body: ClientBody) {
        *self.0.lock() = Some((body, true));
    }

    /// The body, and whether any of it was read. `None`: there is nothing left to read.
    pub fn take(&self) -> Option<(ClientBody, bool)> {
        self.0.lock().take()
    }
}

/// The body, as `ops` reads it.
pub struct RequestBody {
    inner: Option<ClientBody>,
    /// Declared bytes that have not arrived yet. With framing, the decoder tracks this instead.
    left: Option<u64>,
    decoder: Option<Decoder>,
    /// Received bytes that are not decoded yet.
    pending: Bytes,
    trailer: Vec<(String, String)>,
    started: bool,
    leftover: Leftover,
}

impl RequestBody {
    /// `len`: declared length without framing.
    pub fn new(
        inner: ClientBody,
        len: Option<u64>,
        decoder: Option<Decoder>,
        leftover: Leftover,
    ) -> RequestBody {
        let left = if decoder.is_some() { None } else { len };
        RequestBody {
            inner: Some(inner),
            left,
            decoder,
            pending: Bytes::new(),
            trailer: Vec::new(),
            started: false,
            leftover,
        }
    }

    /// Collects the whole body. `None`: it is longer than `limit`.
    pub async fn collect(
        mut self,
        limit: usize,
    ) -> Result<Option<(Bytes, Vec<(String, String)>)>, PayloadError> {
        let mut collected = Vec::new();
        while let Some(piece) = std::future::poll_fn(|cx| self.poll_next(cx)).await {
            let piece = piece?;
            if collected.len() + piece.len() > limit {
                return Ok(None);
            }
            collected.extend_from_slice(&piece);
        }
        Ok(Some((collected.into(), self.take_trailer())))
    }

    /// The next received bytes.
    fn poll_wire(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, PayloadError>>> {
        self.started = true;
        loop {
            let Some(inner) = &mut self.inner else {
                return Poll::Ready(None);
            };
            match ready!(Pin::new(inner).poll_frame(cx)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) if data.is_empty() => {}
                    Ok(data) => return Poll::Ready(Some(Ok(data))),
                    // S3 ignores HTTP trailers.
                    Err(_) => {}
                },
                Some(Err(error)) => {
                    self.inner = None;
                    return Poll::Ready(Some(Err(broken(error))));
                }
                None => {
                    self.inner = None;
                    return Poll::Ready(None);
                }
            }
        }
    }
}

/// Distinguishes a timeout from a broken connection.
pub(super) fn broken(error: StdError) -> PayloadError {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(&*error);
    while let Some(error) = cause {
        if error
            .downcast_ref::<std::io::Error>()
            .is_some_and(|io| io.kind() == std::io::ErrorKind::TimedOut)
        {
            return PayloadError::TimedOut;
        }
        cause = error.source();
    }
    PayloadError::Broken(error)
}

impl PayloadSource for RequestBody {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, PayloadError>>> {
        loop {
            if self.decoder.is_none() {
                return Poll::Ready(match ready!(self.poll_wire(cx)) {
                    Some(Ok(data)) => {
                        match self.left.map(|left| left.checked_sub(data.len() as u64)) {
                            None => Some(Ok(data)),
                            Some(Some(left)) => {
                                self.left = Some(left);
                                Some(Ok(data))
                            }
                            Some(None) => Some(Err(PayloadError::Incomplete)),
                        }
                    }
                    None if self.left.is_some_and(|left| left > 0) => {
                        Some(Err(PayloadError::Incomplete))
                    }
                    end => end,
                });
            }
            if self.pending.has_remaining() {
                let Some(decoder) = &mut self.decoder else {
                    continue;
                };
                match decoder.next(&mut self.pending) {
                    Ok(Some(data)) => return Poll::Ready(Some(Ok(data))),
                    Ok(None) => {}
                    Err(error) => return Poll::Ready(Some(Err(error))),
                }
            }
            match ready!(self.poll_wire(cx)) {
                Some(Ok(data)) => self.pending = data,
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => {
                    let Some(mut decoder) = self.decoder.take() else {
                        return Poll::Ready(None);
                    };
                    return match decoder.finish() {
                        Ok(trailer) => {
                            self.trailer = trailer;
                            Poll::Ready(None)
                        }
                        Err(error) => Poll::Ready(Some(Err(error))),
                    };
                }
            }
        }
    }

    fn take_trailer(&mut self) -> Vec<(String, String)> {
        std::mem::take(&mut self.trailer)
    }
}

impl Drop for RequestBody {
    fn drop(&mut self) {
        if let Some(inner) = self.inner.take()
            && !inner.is_end_stream()
        {
            *self.leftover.0.lock() = Some((inner, self.started));
        }
    }
}

/// Boxes a request body. Returns `None` if the body is empty.
pub fn client_body<B>(body: B) -> Option<ClientBody>
where
    B: Body<Data = Bytes> + Send + 'static,
    B::Error: Into<StdError>,
{
    if body.is_end_stream() {
        None
    } else {
        Some(UnsyncBoxBody::new(body.map_err(Into::into)))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use http_body::Frame;
    use http_body_util::StreamBody;

    use super::*;

    fn body(pieces: &[&'static [u8]], len: Option<u64>) -> (RequestBody, Leftover) {
        let frames: Vec<Result<Frame<Bytes>, StdError>> = pieces
            .iter()
            .map(|piece| Ok(Frame::data(Bytes::from_static(piece))))
            .collect();
        let inner = UnsyncBoxBody::new(StreamBody::new(futures::stream::iter(frames)));
        let leftover = Leftover::default();
        (
            RequestBody::new(inner, len, None, leftover.clone()),
            leftover,
        )
    }

    fn collect(pieces: &[&'static [u8]], len: Option<u64>) -> Result<Option<Bytes>, PayloadError> {
        let collected = futures::executor::block_on(body(pieces, len).0.collect(100));
        collected.map(|collected| collected.map(|(bytes, _)| bytes))
    }

    #[test]
    fn declared_length_is_enforced_exactly() {
        assert_eq!(
            collect(&[b"ab", b"", b"c"], Some(3)).unwrap().unwrap(),
            "abc"
        );
        assert_eq!(collect(&[b"ab"], None).unwrap().unwrap(), "ab");
        assert!(matches!(
            collect(&[b"ab"], Some(3)),
            Err(PayloadError::Incomplete)
        ));
        assert!(matches!(
            collect(&[b"ab", b"cd"], Some(3)),
            Err(PayloadError::Incomplete)
        ));
        assert_eq!(
            collect(&[b"0123456789".as_slice(); 11], None).unwrap(),
            None,
            "over the limit"
        );
    }

    #[test]
    fn unread_body_is_returned() {
        let (unread, leftover) = body(&[b"ab"], Some(2));
        drop(unread);
        assert!(!leftover.take().unwrap().1, "not started");
        let (mut begun, leftover) = body(&[b"ab", b"cd"], Some(4));
        futures::executor::block_on(std::future::poll_fn(|cx| begun.poll_next(cx)))
            .unwrap()
            .unwrap();
        drop(begun);
        assert!(leftover.take().unwrap().1, "started");
        let (whole, leftover) = body(&[b"ab"], Some(2));
        futures::executor::block_on(whole.collect(10)).unwrap();
        assert!(leftover.take().is_none());
    }

    #[test]
    fn slow_client_gets_a_timeout_error() {
        let slow: StdError = Box::new(std::io::Error::new(std::io::ErrorKind::TimedOut, "slow"));
        assert!(matches!(broken(slow), PayloadError::TimedOut));
        assert!(matches!(broken("gone".into()), PayloadError::Broken(_)));
    }
}
