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

/// The size of a buffer with a loan. Most kernels go no further by themselves.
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
    /// `None` if memory is ample.
    tuning: Option<Box<Tuning>>,
}

/// What a connection's buffer may use.
struct Tuning {
    pool: Arc<Semaphore>,
    loan: Option<OwnedSemaphorePermit>,
    unchecked: usize,
    /// Set while there is a loan.
    idle: Option<Pin<Box<Sleep>>>,
}

/// The size of a buffer without a loan.
fn small_bytes() -> usize {
    memory::scaled(1 << 20).max(128 << 10)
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

    /// Returns the size at which the buffer must be fixed, if it has outgrown what it may use.
    fn note_read(
        &mut self,
        bytes: usize,
        buffer: impl FnOnce() -> io::Result<usize>,
    ) -> Option<usize> {
        self.unchecked += bytes;
        if self.unchecked < CHECK_BYTES {
            return None;
        }
        self.unchecked = 0;
        let buffer = buffer().unwrap_or(usize::MAX);
        if buffer <= small_bytes() {
            return None;
        }
        if self.loan.is_none() {
            self.loan = self.pool.clone().try_acquire_owned().ok();
        }
        if self.loan.is_none() {
            return Some(small_bytes());
        }
        let idle = self
            .idle
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(IDLE_AFTER)));
        idle.as_mut().reset(Instant::now() + IDLE_AFTER);
        (buffer > LOAN_BYTES).then_some(LOAN_BYTES)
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
        } else if let Some(size) =
            tuning.note_read(buf.filled().len() - before, || socket.recv_buffer_size())
        {
            // Linux doubles the value for its own bookkeeping.
            if let Err(cause) = socket.set_recv_buffer_size(size / 2) {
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
        let read = |tuning: &mut Tuning, buffer| tuning.note_read(CHECK_BYTES, || Ok(buffer));
        assert_eq!(read(&mut first, LOAN_BYTES), None);
        assert_eq!(read(&mut first, 5 * LOAN_BYTES), Some(LOAN_BYTES));
        assert_eq!(read(&mut second, small_bytes()), None);
        assert_eq!(read(&mut second, LOAN_BYTES), Some(small_bytes()));
        poll_fn(|cx| {
            first.return_loan_if_idle(cx);
            if first.loan.is_some() {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })
        .await;
        assert_eq!(read(&mut second, LOAN_BYTES), None);
        assert_eq!(first.note_read(1, || Ok(LOAN_BYTES)), Some(small_bytes()));
    }
}
