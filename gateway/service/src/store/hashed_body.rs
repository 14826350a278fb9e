//! Hashes a request's body while it is stored, so that a repeat can be compared with it.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use parking_lot::Mutex;
use xxhash_rust::xxh3::Xxh3;

use super::payload::{Payload, PayloadError, PayloadSource};

/// A handle to the body, which outlasts a write that fails before it has read all of it.
#[derive(Clone)]
pub(crate) struct HashedBody(Arc<Mutex<Reader>>);

struct Reader {
    payload: Payload,
    hasher: Xxh3,
    has_ended: bool,
}

impl HashedBody {
    /// The same payload, with `Payload::hashed` set.
    pub fn wrap(payload: Payload, seed: u64) -> Payload {
        let (len, claims) = (payload.len, payload.claims.clone());
        let body = HashedBody(Arc::new(Mutex::new(Reader {
            payload,
            hasher: Xxh3::with_seed(seed),
            has_ended: false,
        })));
        let mut wrapped = Payload::new(body.clone(), len, claims);
        wrapped.hashed = Some(body);
        wrapped
    }

    /// The hash of the bytes that have been read.
    pub fn digest(&self) -> u64 {
        self.0.lock().hasher.digest()
    }

    /// Reads the rest of the body, and returns the hash of all of it.
    pub async fn finish(mut self) -> Result<u64, PayloadError> {
        while let Some(piece) = std::future::poll_fn(|cx| self.poll_next(cx)).await {
            piece?;
        }
        Ok(self.digest())
    }
}

impl PayloadSource for HashedBody {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, PayloadError>>> {
        let mut reader = self.0.lock();
        if reader.has_ended {
            return Poll::Ready(None);
        }
        let next = ready!(reader.payload.poll_piece(cx));
        match &next {
            Some(Ok(piece)) => reader.hasher.update(piece),
            _ => reader.has_ended = true,
        }
        Poll::Ready(next)
    }

    fn take_trailer(&mut self) -> Vec<(String, String)> {
        self.0.lock().payload.take_trailer()
    }
}
