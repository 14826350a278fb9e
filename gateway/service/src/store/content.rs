//! The bytes that each stage of a read produces.
//!
//! Always true: the first bytes are read before the response starts, so damage or a lost leader
//! that shows up immediately results in a 500 or 503, not a truncated 200. A later failure ends the
//! stream with an error, which closes the connection.

use std::fmt::Display;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, stream};
use minikv_cluster::kv::{ContentStream, KvError};
use minikv_model::object::checksum::Claims;

use super::payload::{Payload, PayloadError, PayloadSource};

/// The bytes of a version that is being read.
pub enum ContentBytes {
    /// All bytes are in memory.
    Bytes(Bytes),
    /// The first bytes are in memory, and the rest are streamed.
    Stream {
        /// The first bytes.
        first: Bytes,
        /// The remaining bytes.
        rest: ContentStream,
        /// The total number of bytes.
        len: u64,
    },
}

/// Incrementally decodes the bytes of one read stage into those of the next.
pub(super) trait Decoder: Send + 'static {
    type Error: Display;

    fn push(&mut self, bytes: &[u8]);

    /// The next decoded bytes. `None` means that more input is needed or that decoding is complete.
    fn next(&mut self) -> Result<Option<Bytes>, Self::Error>;

    /// Whether all requested bytes have been produced.
    fn is_done(&self) -> bool;
}

impl ContentBytes {
    pub fn len(&self) -> u64 {
        match self {
            ContentBytes::Bytes(bytes) => bytes.len() as u64,
            ContentBytes::Stream { len, .. } => *len,
        }
    }

    /// Whether the content has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Wraps a stream of `len` bytes, where `len` is at least one. Waits for the first bytes.
    pub(super) async fn begin(mut rest: ContentStream, len: u64) -> Result<ContentBytes, KvError> {
        let first = rest.next().await.unwrap_or_else(|| Err(short()))?;
        match first.len() as u64 == len {
            true => Ok(ContentBytes::Bytes(first)),
            false => Ok(ContentBytes::Stream { first, rest, len }),
        }
    }

    /// Returns the `len` bytes that `decoder` produces from this content. The first bytes are
    /// decoded before this returns, so that damage at the start, or a wrong key, does not result in
    /// a 200. `key` is used in error messages.
    pub(super) async fn decoded<D: Decoder>(
        self,
        decoder: D,
        len: u64,
        key: &str,
    ) -> Result<ContentBytes, KvError> {
        let state = (self.into_stream(), decoder, key.to_owned());
        let decoded = stream::try_unfold(state, |(mut coded, mut decoder, key)| async move {
            loop {
                let damaged = |cause: D::Error| KvError::Damaged(format!("{key}: {cause}"));
                if let Some(bytes) = decoder.next().map_err(damaged)? {
                    return Ok(Some((bytes, (coded, decoder, key))));
                }
                match coded.next().await {
                    Some(bytes) => decoder.push(&bytes?),
                    None if decoder.is_done() => return Ok(None),
                    None => return Err(short()),
                }
            }
        });
        ContentBytes::begin(decoded.boxed(), len).await
    }

    /// Collects all bytes in memory. Use only for small content.
    pub async fn collect(self) -> Result<Bytes, KvError> {
        match self {
            ContentBytes::Bytes(bytes) => Ok(bytes),
            ContentBytes::Stream {
                first,
                mut rest,
                len,
            } => {
                let mut all = BytesMut::with_capacity(len as usize);
                all.extend_from_slice(&first);
                while let Some(bytes) = rest.next().await {
                    all.extend_from_slice(&bytes?);
                }
                Ok(all.freeze())
            }
        }
    }

    pub fn into_stream(self) -> ContentStream {
        match self {
            ContentBytes::Bytes(bytes) => stream::once(async { Ok(bytes) }).boxed(),
            ContentBytes::Stream { first, rest, .. } => {
                stream::once(async { Ok(first) }).chain(rest).boxed()
            }
        }
    }

    /// Like `into_payload`, through a filter that keeps the bytes as they are.
    pub(crate) fn into_payload_through(
        self,
        filter: impl FnOnce(ContentStream) -> ContentStream,
    ) -> Payload {
        if self.is_empty() {
            return self.into_payload();
        }
        let len = self.len();
        let source = Reread {
            first: None,
            rest: filter(self.into_stream()),
            left: len,
        };
        Payload::new(source, Some(len), Claims::default())
    }

    /// Converts content that was read into a payload to write, for a copy.
    pub(crate) fn into_payload(self) -> Payload {
        match self {
            ContentBytes::Bytes(bytes) => Payload::from_bytes(bytes),
            ContentBytes::Stream { first, rest, len } => Payload::new(
                Reread {
                    first: Some(first),
                    rest,
                    left: len,
                },
                Some(len),
                Claims::default(),
            ),
        }
    }
}

/// The error for content that is shorter than its recorded length.
pub(super) fn short() -> KvError {
    KvError::Damaged("the content is shorter than its record says".to_owned())
}

struct Reread {
    first: Option<Bytes>,
    rest: ContentStream,
    left: u64,
}

impl PayloadSource for Reread {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, PayloadError>>> {
        let next = match self.first.take() {
            Some(first) => Some(Ok(first)),
            None => futures::ready!(self.rest.poll_next_unpin(cx)),
        };
        Poll::Ready(match next {
            Some(Ok(bytes)) => {
                self.left = self.left.saturating_sub(bytes.len() as u64);
                Some(Ok(bytes))
            }
            Some(Err(error)) => Some(Err(PayloadError::Source(error))),
            None if self.left > 0 => Some(Err(PayloadError::Incomplete)),
            None => None,
        })
    }
}
