//! Reads a busy socket in large pieces. TLS alone would make a system call for each record of 16 KiB.
//!
//! Always true:
//! * unlike a `BufReader`, it holds a buffer only while that has unread bytes, so memory does not grow
//!   with the number of idle connections;
//! * the task yields after a large read, so that the piece is consumed while it is in the CPU's cache.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use minikv_base::buffers;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::coop;

const PIECE: usize = 256 << 10;
/// Tokio makes a task yield after 128 operations. This many bytes count as one.
const BYTES_PER_OPERATION: usize = 2 << 10;

pub(crate) struct ReadAhead<S> {
    socket: S,
    unread: Bytes,
    /// The last read filled its buffer, so more is probably waiting.
    is_busy: bool,
}

impl<S> ReadAhead<S> {
    pub(crate) fn new(socket: S) -> ReadAhead<S> {
        ReadAhead {
            socket,
            unread: Bytes::new(),
            is_busy: false,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        target: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.unread.is_empty() {
            let socket = Pin::new(&mut this.socket);
            if !this.is_busy {
                ready!(socket.poll_read(context, target))?;
                this.is_busy = target.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            let mut buffer = buffers::for_message(PIECE);
            let mut piece = ReadBuf::new(&mut buffer);
            ready!(socket.poll_read(context, &mut piece))?;
            this.is_busy = piece.remaining() == 0;
            let len = piece.filled().len();
            this.unread = buffer.filled(len);
            for _ in 0..len / BYTES_PER_OPERATION {
                let Poll::Ready(operation) = coop::poll_proceed(context) else {
                    break;
                };
                operation.made_progress();
            }
        }
        let len = this.unread.len().min(target.remaining());
        target.put_slice(&this.unread[..len]);
        this.unread.advance(len);
        if this.unread.is_empty() {
            // Returns the buffer to its pool.
            this.unread = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn stream_of_any_length_arrives_whole_in_few_reads() {
        const RECORD: usize = 5000;
        for len in [0, 1, RECORD, RECORD + 1, RECORD + PIECE, 3 * PIECE] {
            let sent: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
            let mut reader = ReadAhead::new(&sent[..]);
            let (mut received, mut left_in_socket) = (Vec::new(), Vec::new());
            let mut record = [0; RECORD];
            while let read @ 1.. = reader.read(&mut record).await.unwrap() {
                received.extend_from_slice(&record[..read]);
                left_in_socket.push(reader.socket.len());
            }
            assert!(received == sent, "{len}");
            left_in_socket.dedup();
            assert!(left_in_socket.len() <= 1 + len.div_ceil(PIECE), "{len}");
        }
    }
}
