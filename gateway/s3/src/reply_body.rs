//! Response bodies.
//!
//! Always true: a stream that fails ends with an error, which makes hyper reset the connection, so
//! a client cannot mistake a partial body for a complete one.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::StreamExt;
use http_body::{Body, Frame, SizeHint};
use minikv_service::store::{ContentBytes, KvError};
use minikv_service::tenancy::metering::{TenantMeter, TrafficCounts};

use super::request_body::StdError;

pub struct ReplyBody(Kind, Option<TenantMeter>);

enum Kind {
    Bytes(Bytes),
    /// Boxed, because every response is moved many times.
    Stream(Box<StreamedContent>),
    Wire(Box<s3s::Body>),
}

struct StreamedContent {
    first: Option<Bytes>,
    rest: futures::stream::BoxStream<'static, Result<Bytes, KvError>>,
    left: u64,
}

impl ReplyBody {
    pub fn empty() -> ReplyBody {
        ReplyBody::from(Bytes::new())
    }

    /// The body of a response that s3s wrote.
    pub fn wire(body: s3s::Body) -> ReplyBody {
        match body.bytes() {
            Some(bytes) => ReplyBody::from(bytes),
            None => ReplyBody(Kind::Wire(Box::new(body)), None),
        }
    }

    /// Counts the bytes as the connection takes them.
    pub(super) fn count_with(&mut self, meter: TenantMeter) {
        self.1 = Some(meter);
    }
}

impl From<Bytes> for ReplyBody {
    fn from(bytes: Bytes) -> ReplyBody {
        ReplyBody(Kind::Bytes(bytes), None)
    }
}

impl From<ContentBytes> for ReplyBody {
    fn from(content: ContentBytes) -> ReplyBody {
        match content {
            ContentBytes::Bytes(bytes) => ReplyBody::from(bytes),
            ContentBytes::Stream { first, rest, len } => {
                let (first, left) = (Some(first), len);
                let content = Box::new(StreamedContent { first, rest, left });
                ReplyBody(Kind::Stream(content), None)
            }
        }
    }
}

impl StreamedContent {
    fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, StdError>>> {
        if self.left == 0 {
            return Poll::Ready(None);
        }
        let next = match self.first.take() {
            Some(first) => Some(Ok(first)),
            None => ready!(self.rest.poll_next_unpin(cx)),
        };
        Poll::Ready(Some(match next {
            Some(Ok(bytes)) => match self.left.checked_sub(bytes.len() as u64) {
                Some(left) => {
                    self.left = left;
                    Ok(bytes)
                }
                None => Err("the content is longer than its recorded size".into()),
            },
            Some(Err(error)) => {
                tracing::error!(%error, left = self.left, "a response was aborted because reading its content failed");
                Err(error.into())
            }
            None => Err("the content is shorter than its recorded size".into()),
        }))
    }
}

impl Body for ReplyBody {
    type Data = Bytes;
    type Error = StdError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, StdError>>> {
        let next = match &mut self.0 {
            Kind::Bytes(bytes) if bytes.is_empty() => None,
            Kind::Bytes(bytes) => Some(Ok(Frame::data(std::mem::take(bytes)))),
            Kind::Stream(content) => ready!(content.poll_piece(cx).map_ok(Frame::data)),
            Kind::Wire(body) => ready!(Pin::new(body).poll_frame(cx)),
        };
        if let (Some(meter), Some(Ok(frame))) = (&self.1, &next) {
            let len = frame.data_ref().map_or(0, Bytes::len);
            meter.count(TrafficCounts::sent(len as u64));
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Kind::Bytes(bytes) => bytes.is_empty(),
            Kind::Stream(content) => content.left == 0,
            Kind::Wire(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Kind::Bytes(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Kind::Stream(content) => SizeHint::with_exact(content.left),
            Kind::Wire(body) => body.size_hint(),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use http_body_util::BodyExt;

    use super::*;

    fn stream(pieces: Vec<Result<Bytes, KvError>>, len: u64) -> Result<Bytes, StdError> {
        let rest = futures::stream::iter(pieces).boxed();
        let body = ReplyBody::from(ContentBytes::Stream {
            first: Bytes::from_static(b"ab"),
            rest,
            len,
        });
        futures::executor::block_on(body.collect()).map(|collected| collected.to_bytes())
    }

    #[test]
    fn response_is_complete_or_ends_with_an_error() {
        let piece = || Ok(Bytes::from_static(b"cd"));
        assert_eq!(stream(vec![piece()], 4).unwrap(), "abcd");
        assert!(stream(vec![piece()], 5).is_err());
        assert!(stream(vec![piece()], 3).is_err());
        assert!(stream(vec![Err(KvError::Damaged("x".into()))], 4).is_err());
    }
}
