//! The body of a request: its bytes, its declared length, its checksums.
//!
//! [`PayloadSource`] hides where the bytes come from: a socket, a test or a simulated client. Always true:
//! a payload yields exactly the declared number of bytes, or ends with an error.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use minikv_cluster::kv::KvError;
use minikv_model::object::checksum::Claims;
use parking_lot::Mutex;

use super::HashedBody;

/// Why a body is not stored.
#[derive(Debug, thiserror::Error)]
pub enum PayloadError {
    #[error("You did not provide the number of bytes specified by the Content-Length HTTP header")]
    Incomplete,
    #[error("The aws-chunked framing of the body is malformed: {0}")]
    Framing(&'static str),
    #[error("The chunk signature we calculated does not match the signature you provided.")]
    ChunkSignature,
    #[error(
        "The request contained trailing data that was not well-formed or did not conform to our published schema."
    )]
    Trailer,
    #[error("The body of your POST request is not well-formed multipart/form-data.")]
    Form,
    #[error("Your proposed upload exceeds the maximum allowed size")]
    TooLarge { most: u64 },
    #[error("Your proposed upload is smaller than the minimum allowed size")]
    TooSmall { least: u64, proposed: u64 },
    #[error(
        "Your socket connection to the server was not read from or written to within the timeout period. Idle connections will be closed."
    )]
    TimedOut,
    #[error("the connection broke while the body was read")]
    Broken(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// A copy's source could not be read.
    #[error(transparent)]
    Source(KvError),
}

pub trait PayloadSource: Send {
    /// The next bytes, never empty. Not called again after an error or the end.
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, PayloadError>>>;

    /// Names and values of the trailer. Called after the end.
    fn take_trailer(&mut self) -> Vec<(String, String)> {
        Vec::new()
    }
}

pub struct Payload {
    source: Box<dyn PayloadSource>,
    /// Declared length in bytes.
    pub len: Option<u64>,
    /// Checksums that the client sent.
    pub claims: Claims,
    /// If set, a staged body takes this as its MD5, and nothing compares the two.
    pub(crate) known_md5: Option<[u8; 16]>,
    progress: Option<Arc<UploadProgress>>,
    /// Set if the body is part of a request's fingerprint.
    pub(crate) hashed: Option<HashedBody>,
}

/// How much of a payload has been read. Nothing is read before the request is authorized.
#[derive(Default)]
pub struct UploadProgress {
    received: AtomicU64,
    is_interrupted: AtomicBool,
}

impl UploadProgress {
    /// The bytes received, or 0 if the server rejected the upload or failed.
    pub fn billable_bytes(&self, has_succeeded: bool) -> u64 {
        if has_succeeded || self.is_interrupted.load(Ordering::Relaxed) {
            return self.received.load(Ordering::Relaxed);
        }
        0
    }

    fn record(&self, piece: &Result<Bytes, PayloadError>) {
        match piece {
            Ok(bytes) => {
                let len = bytes.len() as u64;
                self.received.fetch_add(len, Ordering::Relaxed);
            }
            Err(PayloadError::Incomplete | PayloadError::TimedOut | PayloadError::Broken(_)) => {
                self.is_interrupted.store(true, Ordering::Relaxed);
            }
            Err(_) => {}
        }
    }
}

impl Payload {
    /// `source` must yield exactly `len` bytes or an error.
    pub fn new(source: impl PayloadSource + 'static, len: Option<u64>, claims: Claims) -> Payload {
        Payload {
            source: Box::new(source),
            len,
            claims,
            known_md5: None,
            progress: None,
            hashed: None,
        }
    }

    /// Starts to record how much is read.
    pub fn track(&mut self) -> Arc<UploadProgress> {
        self.progress.get_or_insert_default().clone()
    }

    pub fn from_bytes(bytes: Bytes) -> Payload {
        Payload::from_pieces([bytes])
    }

    pub fn from_pieces(pieces: impl IntoIterator<Item = Bytes>) -> Payload {
        let pieces: VecDeque<Bytes> = pieces
            .into_iter()
            .filter(|piece| !piece.is_empty())
            .collect();
        let len = pieces.iter().map(|piece| piece.len() as u64).sum();
        Payload::new(Pieces(pieces), Some(len), Claims::default())
    }

    /// The same payload, and a handle that can take it back as long as it has not been read.
    pub fn lend(self) -> (Payload, Loan) {
        let (len, claims, hashed) = (self.len, self.claims.clone(), self.hashed.clone());
        let loan = Loan(Arc::new(Mutex::new(Some(self))));
        let lent = Lent {
            loan: loan.clone(),
            taken: None,
        };
        let lent = Payload {
            hashed,
            ..Payload::new(lent, len, claims)
        };
        (lent, loan)
    }

    pub async fn next(&mut self) -> Option<Result<Bytes, PayloadError>> {
        std::future::poll_fn(|cx| self.poll_piece(cx)).await
    }

    pub(super) fn poll_piece(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, PayloadError>>> {
        let next = ready!(self.source.poll_next(cx));
        if let (Some(progress), Some(piece)) = (&self.progress, &next) {
            progress.record(piece);
        }
        Poll::Ready(next)
    }

    /// Reads at least `wanted` bytes, or the whole body if it is shorter.
    pub(super) async fn begin(&mut self, wanted: usize) -> Result<Beginning, PayloadError> {
        let mut first = Beginning {
            pieces: Vec::new(),
            len: 0,
            ended: false,
        };
        while first.len < wanted {
            let Some(piece) = self.next().await else {
                first.ended = true;
                break;
            };
            let piece = piece?;
            first.len += piece.len();
            first.pieces.push(piece);
        }
        Ok(first)
    }

    /// Names and values of the trailer. Call it after the end.
    pub fn take_trailer(&mut self) -> Vec<(String, String)> {
        self.source.take_trailer()
    }
}

/// The first bytes of a body, in the pieces in which they arrived.
pub(super) struct Beginning {
    pub pieces: Vec<Bytes>,
    pub len: usize,
    /// The body has ended.
    pub ended: bool,
}

/// Joins pieces; a single one is not copied.
pub(super) fn join(pieces: Vec<Bytes>) -> Bytes {
    match <[Bytes; 1]>::try_from(pieces) {
        Ok([piece]) => piece,
        Err(pieces) => {
            let mut all = BytesMut::with_capacity(pieces.iter().map(Bytes::len).sum());
            pieces.iter().for_each(|piece| all.extend_from_slice(piece));
            all.freeze()
        }
    }
}

/// A handle to a lent payload, valid until the payload is read.
#[derive(Clone)]
pub struct Loan(Arc<Mutex<Option<Payload>>>);

impl Loan {
    /// Takes the payload back. Returns `None` if it has been read.
    pub fn take(&self) -> Option<Payload> {
        self.0.lock().take()
    }
}

struct Lent {
    loan: Loan,
    taken: Option<Payload>,
}

impl PayloadSource for Lent {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, PayloadError>>> {
        if self.taken.is_none() {
            self.taken = self.loan.take();
        }
        match &mut self.taken {
            Some(payload) => payload.poll_piece(cx),
            None => Poll::Ready(Some(Err(PayloadError::Incomplete))),
        }
    }

    fn take_trailer(&mut self) -> Vec<(String, String)> {
        let taken = self.taken.as_mut();
        taken.map(Payload::take_trailer).unwrap_or_default()
    }
}

struct Pieces(VecDeque<Bytes>);

impl PayloadSource for Pieces {
    fn poll_next(&mut self, _: &mut Context<'_>) -> Poll<Option<Result<Bytes, PayloadError>>> {
        Poll::Ready(self.0.pop_front().map(Ok))
    }
}
