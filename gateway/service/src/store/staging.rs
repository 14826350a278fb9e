//! Writes a large body as chunks under a stage. One frame is encoded while the next is gathered.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::join;
use minikv_base::env::task;
use minikv_base::steps::{self, WaitStep};
use minikv_cluster::kv::{KvError, NewContent, StageWriter};
use minikv_model::object::checksum::Digests;
use minikv_model::object::compression::Compression;
use minikv_model::object::put_plan::{BodyTooLarge, MAX_BODY};

use super::encoder::{Encoded, Encoder};
use super::frame_buffer::FrameBuffer;
use super::intake::{IntakeError, StoredBody};
use super::md5::Hashers;
use super::md5_stream::Md5Stream;
use super::payload::{Beginning, Payload, PayloadError};

/// A large body that is being stored.
pub(super) struct Staging {
    stage: StageWriter,
    /// `None` while `job` owns the encoder.
    encoder: Option<Encoder>,
    job: Option<task::JoinHandle<(Encoder, Bytes)>>,
    hashers: Arc<Hashers>,
    md5: Md5Stream,
    /// If set, `md5` gets no frames.
    known_md5: Option<[u8; 16]>,
    /// The next frame.
    gathered: FrameBuffer,
    /// Never grows, because the upload has reserved its memory for it.
    frame_len: usize,
    /// The encoder leaves the bytes as they are.
    is_plain: bool,
    taken: u64,
}

impl Staging {
    pub fn new(stage: StageWriter, encoder: Encoder, hashers: &Arc<Hashers>) -> Staging {
        Staging {
            hashers: hashers.clone(),
            md5: Md5Stream::new(hashers),
            known_md5: None,
            frame_len: stage.frame_len(),
            stage,
            is_plain: encoder.is_plain(),
            encoder: Some(encoder),
            job: None,
            gathered: FrameBuffer::default(),
            taken: 0,
        }
    }

    /// Declares the length of the body, which only helps to choose buffers.
    pub fn expecting(mut self, len: u64) -> Staging {
        if len >= self.frame_len as u64 {
            self.gathered = FrameBuffer::Later(None);
        }
        self
    }

    pub async fn run(
        mut self,
        mut payload: Payload,
        first: Result<Beginning, PayloadError>,
    ) -> Result<StoredBody, IntakeError> {
        self.known_md5 = payload.known_md5;
        let pumped = match first {
            Ok(first) => self.pump(&mut payload, first).await,
            Err(error) => Err(error.into()),
        };
        match pumped {
            Ok((digests, compression)) => Ok(StoredBody {
                content: NewContent::Staged(self.stage.finish().await?),
                digests,
                compression,
            }),
            Err(error) => {
                self.stage.abandon().await;
                Err(error)
            }
        }
    }

    async fn pump(
        &mut self,
        payload: &mut Payload,
        first: Beginning,
    ) -> Result<(Digests, Option<Compression>), IntakeError> {
        for piece in first.pieces {
            self.take(piece).await?;
        }
        if !first.ended {
            while let Some(piece) = payload.next().await {
                self.take(piece?).await?;
            }
        }
        self.hand_on_gathered().await?;
        let Encoded {
            mut hasher,
            rest,
            compression,
        } = self.done().await?.finish();
        if !rest.is_empty() {
            self.stage.write(rest).await?;
        }
        // During the flush, the last frame might be hashed in a batch with others.
        let (flushed, hashed) = join(self.stage.flush(), self.md5.hash_all_but_last()).await;
        flushed.and(hashed)?;
        let digests = match self.known_md5 {
            Some(md5) => hasher.finish_with_md5(md5, &payload.take_trailer())?,
            None => {
                hasher.set_md5(steps::waits(WaitStep::Encode, None, self.md5.so_far()).await?);
                hasher.finish(&payload.take_trailer())?
            }
        };
        Ok((digests, compression))
    }

    /// Adds a piece to the next frame.
    async fn take(&mut self, mut piece: Bytes) -> Result<(), IntakeError> {
        self.count(piece.len())?;
        // A slow client may take a long time to send a frame. Without this, the stage would time
        // out.
        self.stage.touch();
        if let Some(moving) = self.stage.yield_buffer() {
            moving.await?;
        }
        if self.stage.frame_len() < self.frame_len {
            self.frame_len = self.stage.frame_len();
            self.hand_on_gathered().await?;
        }
        let frame = self.frame_len;
        // A read from a drive is slightly shorter than a frame, so gathering would copy all of its bytes.
        let needs_frames = !self.is_plain || self.known_md5.is_none();
        if !needs_frames && (frame - frame / 8..=frame).contains(&piece.len()) {
            self.hand_on_gathered().await?;
            return self.hand_on(piece).await;
        }
        while !piece.is_empty() {
            if self.gathered.is_empty() && piece.len() >= frame {
                self.hand_on(piece.split_to(frame)).await?;
                continue;
            }
            if let Some(whole) = self.gathered.fill(&mut piece, frame) {
                self.hand_on(whole).await?;
            }
        }
        Ok(())
    }

    async fn hand_on_gathered(&mut self) -> Result<(), IntakeError> {
        let gathered = self.gathered.take();
        if !gathered.is_empty() {
            self.hand_on(gathered).await?;
        }
        Ok(())
    }

    /// Starts encoding a frame. A plain frame is written while it is hashed. An encoded frame is
    /// written when the encoder is done.
    async fn hand_on(&mut self, frame: Bytes) -> Result<(), IntakeError> {
        self.begin(frame.clone()).await?;
        if self.is_plain {
            self.stage.write(frame).await?;
        }
        Ok(())
    }

    /// Checks the length of a body that declared none.
    fn count(&mut self, len: usize) -> Result<(), BodyTooLarge> {
        self.taken += len as u64;
        if self.taken > MAX_BODY {
            Err(BodyTooLarge)
        } else {
            Ok(())
        }
    }

    /// Starts encoding a frame after the previous one is done.
    async fn begin(&mut self, frame: Bytes) -> Result<(), IntakeError> {
        let mut encoder = self.done().await?;
        if self.is_plain && encoder.hasher.is_quick() {
            encoder.encode(&frame);
            self.encoder = Some(encoder);
        } else {
            let frame = frame.clone();
            self.job = Some(self.hashers.spawn(move || {
                let sealed = encoder.encode(&frame);
                (encoder, sealed)
            }));
        }
        if self.known_md5.is_none() {
            steps::waits(WaitStep::Encode, None, self.md5.add(frame)).await?;
        }
        Ok(())
    }

    /// Waits for the job, writes what it encoded, and returns the encoder.
    async fn done(&mut self) -> Result<Encoder, IntakeError> {
        let lost = || IntakeError::Kv(KvError::Unavailable("the encoding task exited".to_owned()));
        match (self.encoder.take(), self.job.take()) {
            (Some(encoder), _) => Ok(encoder),
            (None, Some(job)) => {
                let encoded = steps::waits(WaitStep::Encode, None, job).await;
                let (encoder, sealed) = encoded.map_err(|_| lost())?;
                if !sealed.is_empty() {
                    self.stage.write(sealed).await?;
                }
                Ok(encoder)
            }
            (None, None) => Err(lost()),
        }
    }
}
