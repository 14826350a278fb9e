//! Turns a request body into content. A small body is collected in memory, and a large one is
//! staged. Both are hashed in one pass.
//!
//! ```text
//!                        .-> collect -> hash here            (at most the inline limit)
//!   payload --- pieces --|
//!                        '-> frames -> stage.write           \
//!                                   '-> hash, one at a time   >  concurrently
//!                                       the next pieces      /
//! ```
//! A body that is compressed or encrypted goes through the encoder before it is written, so writing is one frame behind.
//!
//! Always true:
//! * a body becomes content only if it has its declared length and every checksum matches.
//!   Otherwise the stage is abandoned and nothing remains;
//! * at most two frames of a body are in memory (one being hashed and written, one being gathered),
//!   plus a third of encoded bytes if the body is encrypted or compressed. Frames that wait for their
//!   MD5 come from a budget that all bodies share (`md5_stream`);
//! * digests and declared lengths refer to the plain bytes;
//! * there is at most one hashing thread per core. Large bodies are not hashed on the socket's
//!   thread, because MD5 takes 1.5 ms per MiB and would block that thread's other connections.

use std::future::Future;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::TryFutureExt;
use futures::future::try_join;
use md5_many::Md5State;
use minikv_base::env::task;
use minikv_cluster::kv::{KvError, NewContent, StageWriter};
use minikv_model::object::checksum::{Algorithm, ChecksumError, Claims, Digests, Hasher};
use minikv_model::object::compression::{Codec, Compression, Packer, is_worth_it};
use minikv_model::object::encryption::pieces::{Sealer, plain_len, sealed_len};
use minikv_model::object::put_plan::{BodyTooLarge, PutPlan};

use super::GatewayStore;
use super::encoder::Encoder;
use super::md5::Hashers;
use super::payload::{Beginning, Payload, PayloadError, join};
use super::staging::Staging;

/// The number of bytes to read while the stage is being opened.
const BEGINNING: usize = 256 << 10;
/// A longer body may wait for memory before its stage is opened, and should hold little meanwhile.
const LONG_BODY: u64 = 4 << 20;

#[derive(Debug, thiserror::Error)]
pub enum IntakeError {
    #[error(transparent)]
    Payload(PayloadError),
    #[error(transparent)]
    Checksum(#[from] ChecksumError),
    #[error(transparent)]
    Kv(#[from] KvError),
    #[error(transparent)]
    TooLarge(#[from] BodyTooLarge),
}

impl From<PayloadError> for IntakeError {
    fn from(error: PayloadError) -> IntakeError {
        match error {
            PayloadError::Source(error) => IntakeError::Kv(error),
            error => IntakeError::Payload(error),
        }
    }
}

/// Which checksums to compute besides the MD5 and those that the client sent.
#[derive(Clone, Copy, Debug)]
pub struct Hashing {
    /// The algorithm of the stored checksum if the client named none.
    pub fallback: Algorithm,
    /// Always computed.
    pub also: Option<Algorithm>,
}

impl Default for Hashing {
    fn default() -> Hashing {
        Hashing {
            fallback: Algorithm::Crc64Nvme,
            also: None,
        }
    }
}

/// How the bytes are encoded before they are stored.
#[derive(Default)]
pub struct Coding {
    pub sealer: Option<Sealer>,
    /// Compresses with this codec before encrypting, if a sample of the body shrinks.
    pub codec: Option<Codec>,
}

impl Coding {
    /// The stored size of a body. `None` if it depends on compression, or if no length was
    /// declared.
    pub fn stored_len(&self, payload: &Payload) -> Option<u64> {
        let len = payload.len.filter(|_| self.codec.is_none())?;
        Some(match self.sealer {
            Some(_) => sealed_len(len),
            None => len,
        })
    }
}

/// A body that is stored but not committed.
pub struct StoredBody {
    pub content: NewContent,
    /// Digests of the plain bytes.
    pub digests: Digests,
    /// For the record of a compressed body.
    pub compression: Option<Compression>,
}

impl StoredBody {
    /// Bytes after compression and encryption.
    pub fn stored_len(&self) -> u64 {
        match &self.content {
            NewContent::Inline(bytes) => bytes.len() as u64,
            NewContent::Staged(staged) => staged.run.len,
        }
    }
}

/// Shorter bodies are not compressed.
const SHORTEST: u64 = 256;
/// Longer bodies are compressed on a blocking thread.
const AT_ONCE: usize = 16 << 10;

impl GatewayStore {
    /// Stores a body without making it visible. `open` opens a stage for the given length, if
    /// known. It is called only if a stage is needed, and before the whole body has arrived.
    pub async fn take<O, F>(
        &self,
        mut payload: Payload,
        hashing: Hashing,
        coding: Coding,
        open: O,
    ) -> Result<StoredBody, IntakeError>
    where
        O: FnOnce(Option<u64>) -> F,
        F: Future<Output = Result<StageWriter, KvError>>,
    {
        let Coding { sealer, codec } = coding;
        if let Some(codec) = codec.filter(|_| payload.len.is_none_or(|len| len >= SHORTEST)) {
            // On the heap, to keep the future of other writes small.
            return Box::pin(self.take_packed(payload, hashing, codec, sealer, open)).await;
        }
        let limit = self.inline_limit(sealer.is_some());
        let plan = PutPlan::new(payload.len, limit)?;
        let hasher = Hasher::new(
            std::mem::take(&mut payload.claims),
            hashing.fallback,
            hashing.also,
        );
        let encoder = Encoder {
            hasher,
            packer: None,
            sealer,
        };
        match plan {
            PutPlan::Inline { len } => inline(payload, len as usize, encoder, &self.hashers).await,
            PutPlan::Staged { len } => {
                let len = match encoder.sealer {
                    None => len,
                    Some(_) => sealed_len(len),
                };
                // This future and the next one are boxed, to keep the future of a small PUT small.
                Box::pin(staged(
                    payload,
                    len,
                    encoder,
                    &self.hashers,
                    open(Some(len)),
                ))
                .await
            }
            PutPlan::Undeclared => {
                Box::pin(undeclared(payload, encoder, &self.hashers, limit, open)).await
            }
        }
    }

    /// Longest plain body that is stored inline.
    fn inline_limit(&self, sealed: bool) -> usize {
        match sealed {
            false => self.kv().inline_limit(),
            true => plain_len(self.kv().inline_limit() as u64) as usize,
        }
    }

    /// As `take`, for a bucket with compression.
    async fn take_packed<O, F>(
        &self,
        mut payload: Payload,
        hashing: Hashing,
        codec: Codec,
        sealer: Option<Sealer>,
        open: O,
    ) -> Result<StoredBody, IntakeError>
    where
        O: FnOnce(Option<u64>) -> F,
        F: Future<Output = Result<StageWriter, KvError>>,
    {
        let declared = payload.len;
        PutPlan::new(declared, 0)?;
        let claims = std::mem::take(&mut payload.claims);
        let hasher = Hasher::new(claims, hashing.fallback, hashing.also);
        // Read one extra byte, to detect the end of a body of exactly this length.
        let first = payload.begin(BEGINNING + 1).await?;
        let (ended, bytes) = (first.ended, join(first.pieces));
        let sample = bytes.clone();
        let is_worth_it = move || is_worth_it(codec, &sample);
        let packs = match bytes.len() <= AT_ONCE {
            true => is_worth_it(),
            false => task::blocking(is_worth_it).await,
        };
        let sealed = sealer.is_some();
        let encoder = Encoder {
            hasher,
            packer: packs.then(|| Box::new(Packer::new(codec))),
            sealer,
        };
        if ended && packs {
            return finish_packed(self.kv().inline_limit(), bytes, payload, encoder, open).await;
        }
        if ended && bytes.len() <= self.inline_limit(sealed) {
            let md5 = self.hashers.small(&bytes).await?;
            return finish_inline(bytes, md5, payload, encoder);
        }
        let stored = |len| if sealed { sealed_len(len) } else { len };
        // The length of a compressed body is not known yet.
        let stage = open(declared.filter(|_| !packs).map(stored)).await?;
        let first = Beginning {
            len: bytes.len(),
            pieces: vec![bytes],
            ended,
        };
        Staging::new(stage, encoder, &self.hashers)
            .run(payload, Ok(first))
            .await
    }
}

async fn staged(
    mut payload: Payload,
    len: u64,
    encoder: Encoder,
    hashers: &Arc<Hashers>,
    opening: impl Future<Output = Result<StageWriter, KvError>>,
) -> Result<StoredBody, IntakeError> {
    let wanted = if len > LONG_BODY { 1 } else { BEGINNING };
    // Takes the frame length at once, while it is still the one that memory was reserved for.
    let opening = opening.map_ok(|stage| Staging::new(stage, encoder, hashers).expecting(len));
    // Open the stage while the first bytes arrive. If opening fails, return without waiting for
    // them.
    let (staging, first) = try_join(opening, async { Ok(payload.begin(wanted).await) }).await?;
    staging.run(payload, first).await
}

async fn undeclared<F>(
    mut payload: Payload,
    encoder: Encoder,
    hashers: &Arc<Hashers>,
    limit: usize,
    open: impl FnOnce(Option<u64>) -> F,
) -> Result<StoredBody, IntakeError>
where
    F: Future<Output = Result<StageWriter, KvError>>,
{
    let first = payload.begin(limit + 1).await?;
    if first.len <= limit {
        let bytes = join(first.pieces);
        let md5 = hashers.small(&bytes).await?;
        return finish_inline(bytes, md5, payload, encoder);
    }
    let stage = open(None).await?;
    Staging::new(stage, encoder, hashers)
        .run(payload, Ok(first))
        .await
}

/// Compresses a body that has arrived completely.
async fn finish_packed<O, F>(
    limit: usize,
    bytes: Bytes,
    mut payload: Payload,
    mut encoder: Encoder,
    open: O,
) -> Result<StoredBody, IntakeError>
where
    O: FnOnce(Option<u64>) -> F,
    F: Future<Output = Result<StageWriter, KvError>>,
{
    let at_once = bytes.len() <= AT_ONCE;
    let encode = move || {
        let mut md5 = Md5State::new();
        md5.update(&bytes);
        encoder.hasher.set_md5(md5);
        let begun = encoder.encode(&bytes);
        (begun, encoder.finish())
    };
    let (begun, encoded) = match at_once {
        true => encode(),
        false => task::blocking(encode).await,
    };
    let digests = encoded.hasher.finish(&payload.take_trailer())?;
    let out = join(vec![begun, encoded.rest]);
    let len = out.len();
    let content = if len <= limit {
        NewContent::Inline(out)
    } else {
        let mut stage = open(Some(len as u64)).await?;
        match stage.write(out).await {
            Ok(()) => NewContent::Staged(stage.finish().await?),
            Err(error) => {
                stage.abandon().await;
                return Err(error.into());
            }
        }
    };
    Ok(StoredBody {
        content,
        digests,
        compression: encoded.compression,
    })
}

async fn inline(
    mut payload: Payload,
    len: usize,
    encoder: Encoder,
    hashers: &Hashers,
) -> Result<StoredBody, IntakeError> {
    let mut bytes = Bytes::new();
    let mut collected = BytesMut::new();
    while let Some(piece) = payload.next().await {
        let piece = piece?;
        // A small body usually arrives in one piece, which needs no copy.
        if bytes.is_empty() && collected.is_empty() {
            bytes = piece;
        } else {
            if collected.is_empty() {
                collected.reserve(len);
                collected.extend_from_slice(&std::mem::take(&mut bytes));
            }
            collected.extend_from_slice(&piece);
        }
    }
    let bytes = if collected.is_empty() {
        bytes
    } else {
        collected.freeze()
    };
    let md5 = hashers.small(&bytes).await?;
    finish_inline(bytes, md5, payload, encoder)
}

fn finish_inline(
    bytes: Bytes,
    md5: Md5State,
    mut payload: Payload,
    encoder: Encoder,
) -> Result<StoredBody, IntakeError> {
    let Encoder {
        mut hasher, sealer, ..
    } = encoder;
    hasher.update_but_md5(&bytes);
    hasher.set_md5(md5);
    let digests = hasher.finish(&payload.take_trailer())?;
    let bytes = match sealer {
        None => bytes,
        Some(sealer) => sealer.seal_all(&bytes),
    };
    Ok(StoredBody {
        content: NewContent::Inline(bytes),
        digests,
        compression: None,
    })
}

/// The digests that `take` computes for a small body without checksums of its own.
pub(crate) fn digests_of(value: &[u8]) -> Result<Digests, ChecksumError> {
    let Hashing { fallback, also } = Hashing::default();
    let (mut hasher, mut md5) = (
        Hasher::new(Claims::default(), fallback, also),
        Md5State::new(),
    );
    md5.update(value);
    hasher.update_but_md5(value);
    hasher.set_md5(md5);
    hasher.finish(&[])
}
