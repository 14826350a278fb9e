//! Lends large receive buffers to a few uploads when memory is scarce.
//!
//! A container pays for its sockets, and the kernel would buffer several MiB for each upload that waits.
//! But a distant client can send only one buffer per round trip. So the kernel may grow a connection's
//! buffer only while a loan covers it.
//!
//! Always true:
//! * the loans together take at most a sixteenth of the memory budget;
//! * a connection that gets no loan keeps a small buffer, because Linux cannot resume tuning it;
//! * a connection returns its loan once its client has sent nothing for a while.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;

use minikv_base::env::memory;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

/// The largest buffer on most kernels. Lending it at once avoids having to shrink a full one.
const LOAN_BYTES: usize = 6 << 20;
/// The buffer is checked after this many bytes.
const CHECK_BYTES: usize = 16 << 10;
const IDLE_AFTER: Duration = Duration::from_secs(1);

static LOANS: LazyLock<Arc<Semaphore>> =
    LazyLock::new(|| Arc::new(Semaphore::new(memory::budget() as usize / 16 / LOAN_BYTES)));

/// One type for plain and encrypted connections, so that hyper is not compiled for each.
pub(super) type ClientStream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

pub(super) struct BudgetedStream {
    stream: ClientStream,
    /// `None` if memory is ample, or once the buffer is fixed.
    tuning: Option<Box<Tuning>>,
}

/// The state of a buffer that the kernel may still grow.
struct Tuning {
    pool: Arc<Semaphore>,
    loan: Option<OwnedSemaphorePermit>,
    unchecked: usize,
    /// Set while there is a loan.
    idle: Option<Pin<Box<Sleep>>>,
}

/// The size of a buffer without a loan. Linux doubles it for its own bookkeeping.
fn small_bytes() -> usize {
    memory::scaled(512 << 10).max(64 << 10)
}

impl Tuning {
    fn new(pool: Arc<Semaphore>) -> Tuning {
        Tuning {
            pool,
            loan: None,
            unchecked: 0,
            idle: None,
        }
    }

    /// Borrows what a buffer of this size needs. Returns false if that is not available.
    fn cover(&mut self, buffer: usize) -> bool {
        let needed = buffer
            .saturating_sub(2 * small_bytes())
            .div_ceil(LOAN_BYTES);
        let held = self
            .loan
            .as_ref()
            .map_or(0, OwnedSemaphorePermit::num_permits);
        if needed <= held {
            return true;
        }
        let Ok(mut more) = self
            .pool
            .clone()
            .try_acquire_many_owned((needed - held) as u32)
        else {
            return false;
        };
        if let Some(earlier) = self.loan.take() {
            more.merge(earlier);
        }
        self.loan = Some(more);
        true
    }

    /// Call this while the socket is empty.
    fn return_loan_if_idle(&mut self, cx: &mut Context<'_>) {
        if self
            .idle
            .as_mut()
            .is_some_and(|idle| idle.as_mut().poll(cx).is_ready())
        {
            // The buffer is still large, so the next read checks it.
            (self.loan, self.idle, self.unchecked) = (None, None, CHECK_BYTES);
        }
    }

    /// Returns false if the buffer must be fixed.
    fn note_read(&mut self, bytes: usize, buffer: impl FnOnce() -> io::Result<usize>) -> bool {
        self.unchecked += bytes;
        if self.unchecked < CHECK_BYTES {
            return true;
        }
        self.unchecked = 0;
        if !buffer().is_ok_and(|buffer| self.cover(buffer)) {
            return false;
        }
        match &mut self.idle {
            Some(idle) => idle.as_mut().reset(Instant::now() + IDLE_AFTER),
            None => {
                self.idle = self
                    .loan
                    .as_ref()
                    .map(|_| Box::pin(tokio::time::sleep(IDLE_AFTER)))
            }
        }
        true
    }
}

impl BudgetedStream {
    pub(super) fn new(stream: ClientStream) -> BudgetedStream {
        let tuning = memory::is_small().then(|| Box::new(Tuning::new(LOANS.clone())));
        BudgetedStream { stream, tuning }
    }
}

impl AsyncRead for BudgetedStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), buf.filled().len());
        let read = Pin::new(&mut this.stream).poll_read(cx, buf);
        let Some(tuning) = &mut this.tuning else {
            return read;
        };
        let socket = SockRef::from(match &this.stream {
            Either::Left(plain) => plain,
            Either::Right(encrypted) => encrypted.get_ref().0,
        });
        if read.is_pending() {
            tuning.return_loan_if_idle(cx);
        } else if !tuning.note_read(buf.filled().len() - before, || socket.recv_buffer_size()) {
            this.tuning = None;
            if let Err(cause) = socket.set_recv_buffer_size(small_bytes()) {
                tracing::debug!(%cause, "cannot limit the receive buffer of a connection");
            }
        }
        read
    }
}

impl AsyncWrite for BudgetedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test]
    async fn buffer_grows_only_with_a_loan_which_an_idle_connection_returns() {
        let pool = Arc::new(Semaphore::new(1));
        let [mut first, mut second] = [(); 2].map(|()| Tuning::new(pool.clone()));
        assert!(first.note_read(CHECK_BYTES, || Ok(LOAN_BYTES)));
        assert!(second.note_read(CHECK_BYTES, || Ok(2 * small_bytes())));
        assert!(!second.note_read(CHECK_BYTES, || Ok(LOAN_BYTES)));
        poll_fn(|cx| {
            first.return_loan_if_idle(cx);
            if first.loan.is_some() {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })
        .await;
        assert!(second.note_read(CHECK_BYTES, || Ok(LOAN_BYTES)));
        assert!(!first.note_read(1, || Ok(LOAN_BYTES)));
    }
}
