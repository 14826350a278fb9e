//! Rejections that no handler writes: for a request head that hyper cannot parse, and for a
//! connection above the limit.
//!
//! hyper responds to a malformed or oversized head with a bare status. `ResponsesOnly` suppresses
//! that response, and the connection's task sends an S3 error instead.
//!
//! Always true: bytes are suppressed only if no request has been dispatched since the last response
//! was sent.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::FutureExt;
use http::{Response, StatusCode};
use http_body_util::BodyExt;
use minikv_s3::error::refusal;
use minikv_s3::reply_body::ReplyBody;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::timeouts::Activity;

/// The S3 error for a request head that hyper could not parse.
pub(crate) fn to_bad_head(cause: &hyper::Error) -> Vec<u8> {
    let (code, message) = if cause.is_parse_too_large() {
        (
            "RequestHeaderSectionTooLarge",
            "Your request header and query parameters section exceed the maximum allowed request header section size.",
        )
    } else {
        (
            "BadRequest",
            "An error occurred when parsing the HTTP request.",
        )
    };
    written(refusal(code, StatusCode::BAD_REQUEST, message))
}

/// The response for a connection above the limit.
pub fn slow_down() -> Vec<u8> {
    let message = "Please reduce your request rate.";
    written(refusal(
        "SlowDown",
        StatusCode::SERVICE_UNAVAILABLE,
        message,
    ))
}

/// Serializes a response as HTTP/1.1. The connection is closed after it.
fn written(response: Response<ReplyBody>) -> Vec<u8> {
    let (parts, body) = response.into_parts();
    let mut out = format!("HTTP/1.1 {}\r\nconnection: close\r\n", parts.status).into_bytes();
    for (name, value) in &parts.headers {
        for part in [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"] {
            out.extend_from_slice(part);
        }
    }
    out.extend_from_slice(b"\r\n");
    // The body is in memory, so nothing waits.
    if let Some(Ok(body)) = body.collect().now_or_never() {
        out.extend_from_slice(&body.to_bytes());
    }
    out
}

/// A socket that sends only responses to dispatched requests.
pub struct ResponsesOnly<S> {
    inner: S,
    activity: Arc<Activity>,
    held_back: bool,
    unread: Bytes,
}

impl<S> ResponsesOnly<S> {
    /// `unread`: bytes that were read from the socket already.
    pub fn new(inner: S, activity: Arc<Activity>, unread: Bytes) -> ResponsesOnly<S> {
        ResponsesOnly {
            inner,
            activity,
            held_back: false,
            unread,
        }
    }

    pub fn into_inner(self) -> S {
        self.inner
    }

    /// Whether hyper is writing a response of its own.
    fn holds_back(&mut self) -> bool {
        self.held_back |= !self.activity.owes_answer();
        self.held_back
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ResponsesOnly<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.unread.is_empty() {
            let length = buf.remaining().min(self.unread.len());
            buf.put_slice(&self.unread.split_to(length));
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ResponsesOnly<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.holds_back() {
            return Poll::Ready(Ok(buf.len()));
        }
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.holds_back() {
            return Poll::Ready(Ok(bufs.iter().map(|buf| buf.len()).sum()));
        }
        Pin::new(&mut self.inner).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.inner).poll_flush(cx))?;
        self.activity.flushed();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.held_back {
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
