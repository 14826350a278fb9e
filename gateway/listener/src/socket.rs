//! The socket of a connection. It records when bytes arrive, times out clients that stop reading,
//! and does a lingering close.
//!
//! Lingering close: closing a socket with unread bytes sends a reset, and the client's kernel then
//! discards our response. A rejected upload would look like a broken connection. So after the
//! response, the socket reads and discards incoming data for a few seconds.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use super::timeouts::Activity;

/// How long a client that is rejected in the middle of its body may keep sending.
const LINGER_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Socket<S> {
    inner: S,
    /// Bytes that were already read from `inner`.
    unread: Bytes,
    /// The bytes that may still be read in this poll of the connection's task.
    allowance: Option<Arc<AtomicUsize>>,
    activity: Arc<Activity>,
    write_timeout: Duration,
    stalled: Option<Pin<Box<Sleep>>>,
    linger: Option<Pin<Box<Sleep>>>,
}

impl<S> Socket<S> {
    /// `write_timeout` applies to a client that stops reading its response.
    pub fn new(inner: S, activity: Arc<Activity>, write_timeout: Duration) -> Socket<S> {
        Socket {
            inner,
            unread: Bytes::new(),
            allowance: None,
            activity,
            write_timeout,
            stalled: None,
            linger: None,
        }
    }

    /// Prepends these bytes to the incoming data.
    pub fn after(self, unread: Bytes) -> Socket<S> {
        Socket { unread, ..self }
    }

    /// Reads count against `allowance`, and yield while it is 0. The owner renews it for each poll.
    pub fn limited_by(self, allowance: Arc<AtomicUsize>) -> Socket<S> {
        let allowance = Some(allowance);
        Socket { allowance, ..self }
    }

    pub fn into_inner(self) -> S {
        self.inner
    }

    /// Fails a write that waits too long for the client. TLS has its own buffer, so a flush can
    /// also wait.
    fn written<T>(
        &mut self,
        cx: &mut Context<'_>,
        poll: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if poll.is_ready() {
            self.stalled = None;
            return poll;
        }
        let stalled = self
            .stalled
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(self.write_timeout)));
        ready!(stalled.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(
            io::ErrorKind::TimedOut,
            "the client is not reading its response",
        )))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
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
        if let Some(allowance) = &self.allowance
            && allowance.load(Ordering::Relaxed) == 0
        {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = buf.filled().len();
        let read = Pin::new(&mut self.inner).poll_read(cx, buf);
        if buf.filled().len() > before {
            if let Some(allowance) = &self.allowance {
                let rest = allowance.load(Ordering::Relaxed);
                allowance.store(
                    rest.saturating_sub(buf.filled().len() - before),
                    Ordering::Relaxed,
                );
            }
            self.activity.bytes_received();
        }
        read
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.inner).poll_write(cx, buf);
        self.written(cx, poll)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let poll = Pin::new(&mut self.inner).poll_write_vectored(cx, bufs);
        self.written(cx, poll)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let poll = Pin::new(&mut self.inner).poll_flush(cx);
        self.written(cx, poll)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.linger.is_none() {
            let poll = Pin::new(&mut self.inner).poll_shutdown(cx);
            ready!(self.written(cx, poll))?;
            if !self.activity.has_unread_body() {
                return Poll::Ready(Ok(()));
            }
        }
        let Socket { inner, linger, .. } = &mut *self;
        let linger = linger.get_or_insert_with(|| Box::pin(tokio::time::sleep(LINGER_TIMEOUT)));
        let mut dropped = [0; 16 << 10];
        loop {
            if linger.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Ok(()));
            }
            let mut buf = ReadBuf::new(&mut dropped);
            match ready!(Pin::new(&mut *inner).poll_read(cx, &mut buf)) {
                Ok(()) if !buf.filled().is_empty() => {}
                // The client has finished or disconnected.
                _ => return Poll::Ready(Ok(())),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// TLS has its own buffer, so flush and shutdown block on data that the client does not read.
    #[tokio::test]
    async fn flush_and_shutdown_time_out_if_the_client_does_not_read() {
        use tokio::io::AsyncWriteExt;
        let (_client, ours) = tokio::io::duplex(16);
        let limit = Duration::from_millis(100);
        let buffered = tokio::io::BufWriter::with_capacity(1 << 10, ours);
        let mut socket = Socket::new(buffered, Activity::new(), limit);
        socket.write_all(&[7; 100]).await.expect("it fits");
        for shutdown in [false, true] {
            let began = tokio::time::Instant::now();
            let waited = match shutdown {
                false => socket.flush().await,
                true => socket.shutdown().await,
            };
            let error = waited.expect_err("the client does not read");
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
            assert!(began.elapsed() >= limit);
            socket.stalled = None;
        }
    }
}
