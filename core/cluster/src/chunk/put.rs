//! Stages a request body: splits it into frames and sends them to the replicas while the client is
//! still uploading.
//!
//! Always true:
//! * at most `WINDOW` frames of a body are waiting for a majority, and all bodies together stay
//!   within the log's byte limit. A slow disk slows the client down instead of filling memory;
//! * without other replicas, a frame leaves the window once it is written, and the frames of a body
//!   share few fsyncs. All are durable before `flush` returns;
//! * frames shrink as the number of concurrent bodies grows, so a thousand slow clients do not hold
//!   a thousand MiB;
//! * nothing is visible yet: the frames belong to an open stage, and only a claim turns them into
//!   an object or a part;
//! * if the writer is dropped early, its stage is abandoned immediately. If that fails,
//!   `leader::sweep` abandons it after ten idle minutes.
//!
//! Elsewhere: which replica gets which frame (`replicate`), opening and claiming a stage (`kv`).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use minikv_base::env::task;
use minikv_base::ids::{StageId, VShard};
use minikv_base::steps::{self, WaitStep};
use minikv_base::types::content::ChunkRun;
use minikv_base::types::{KvError, Staged};
use minikv_state::command::Evidence;
use minikv_state::entry;
use minikv_storage::log::Stream;

use super::replicate::{LocalCopy, Replicator};
use crate::group::Group;
use crate::store::frames::{ChunkLayout, FRAME, FrameBuilder, FrameIndex};
use crate::store::{LocalStore, log_failed};

/// Maximum number of frames per body that have been sent but are not yet on a majority.
const WINDOW: usize = 3;
/// Approximate memory budget for incomplete frames, across all bodies.
const INCOMPLETE_FRAMES_BYTES: usize = 16 << 20;
/// The minimum frame size.
const MIN_FRAME: u32 = 64 << 10;
/// The minimum step in which quota is reserved for a body of undeclared length.
const MIN_RESERVATION_STEP: u64 = 4 << 20;

/// The chunk size for a body that starts while `others` bodies are being received.
pub fn chunk_size(usual: u32, others: usize) -> u32 {
    let fair = u32::try_from(INCOMPLETE_FRAMES_BYTES / (others + 1)).unwrap_or(u32::MAX);
    if fair >= FRAME {
        return usual;
    }
    let frame = 1 << fair.max(MIN_FRAME).ilog2();
    usual.min(frame)
}

/// Counts a body as being received until it is dropped.
struct ActiveUploadGuard(Arc<LocalStore>);

impl ActiveUploadGuard {
    fn begin(store: &Arc<LocalStore>) -> ActiveUploadGuard {
        store.arriving.fetch_add(1, Ordering::Relaxed);
        ActiveUploadGuard(store.clone())
    }
}

impl Drop for ActiveUploadGuard {
    fn drop(&mut self) {
        self.0.arriving.fetch_sub(1, Ordering::Relaxed);
    }
}

/// An open stage that is ready to be written.
pub struct WritableStage {
    pub group: Arc<Group>,
    pub vshard: VShard,
    pub stage: StageId,
    pub chunk_size: u32,
    /// Bytes of quota reserved for the stage.
    pub reserved: u64,
}

/// Reserves more quota for a body whose length was not declared. Takes the new total.
pub(crate) type Extend = Box<dyn Fn(u64) -> BoxFuture<'static, Result<(), KvError>> + Send + Sync>;

/// Writes the frames of one body.
pub(crate) struct Stager {
    store: Arc<LocalStore>,
    opened: WritableStage,
    extend: Extend,
    cutter: FrameBuilder,
    /// `None` after `finish`.
    replicator: Option<Replicator>,
    /// Frames that are not on a majority yet.
    under_way: FuturesUnordered<BoxFuture<'static, Result<(), KvError>>>,
    /// Whether some of those wait for an fsync that has to be requested.
    has_deferred: bool,
    /// Whether the stage is still open, that is, neither finished nor abandoned.
    is_open: bool,
    _arriving: ActiveUploadGuard,
}

impl Stager {
    pub async fn new(
        store: Arc<LocalStore>,
        opened: WritableStage,
        extend: Extend,
    ) -> Result<Stager, KvError> {
        let cut = ChunkLayout::of(opened.chunk_size)
            .ok_or_else(|| KvError::Unavailable("invalid chunk size".to_owned()))?;
        let WritableStage {
            group,
            vshard,
            stage,
            ..
        } = &opened;
        let replicator = Replicator::new(group.clone(), *vshard, *stage).await;
        let replicator = replicator.inspect_err(|_| {
            let (group, vshard, stage) = (group.clone(), *vshard, *stage);
            task::spawn(async move { abandon(&group, vshard, stage).await });
        })?;
        group.memory.begin_writing(*stage);
        Ok(Stager {
            replicator: Some(replicator),
            _arriving: ActiveUploadGuard::begin(&store),
            store,
            opened,
            extend,
            cutter: FrameBuilder::new(cut),
            under_way: FuturesUnordered::new(),
            has_deferred: false,
            is_open: true,
        })
    }

    pub(super) fn opened(&self) -> &WritableStage {
        &self.opened
    }

    pub(super) fn store(&self) -> &LocalStore {
        &self.store
    }

    pub fn taken(&self) -> u64 {
        self.cutter.taken()
    }

    /// The length of a full frame. A body that arrives in pieces of this length is not copied.
    pub fn frame_len(&self) -> usize {
        self.cutter.frame_len()
    }

    pub(crate) fn touch(&self) {
        self.opened.group.memory.touch(self.opened.stage);
    }

    /// Checks that the stage is still open, and reserves quota for a body of `len` bytes.
    pub(super) async fn admit(&mut self, len: u64) -> Result<(), KvError> {
        if self.opened.group.memory.is_abandoned(self.opened.stage) {
            return Err(KvError::Unavailable(
                "the upload was abandoned because no data arrived for too long".to_owned(),
            ));
        }
        self.touch();
        self.reserve(len).await
    }

    /// Accepts the next bytes of the body. Waits while the window is full.
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), KvError> {
        self.admit(self.taken() + bytes.len() as u64).await?;
        while !bytes.is_empty() {
            if let Some((at, frame)) = self.cutter.take(&mut bytes) {
                let expects_more = self.taken() < self.opened.reserved;
                self.send(at, frame, expects_more).await?;
            }
        }
        Ok(())
    }

    async fn reserve(&mut self, len: u64) -> Result<(), KvError> {
        if len <= self.opened.reserved {
            return Ok(());
        }
        // The reservation step grows with the body, so a body needs few entries and reserves at
        // most twice its size.
        let step = self.opened.reserved.max(MIN_RESERVATION_STEP);
        let total = len.max(self.opened.reserved + step);
        (self.extend)(total).await?;
        self.opened.reserved = total;
        Ok(())
    }

    fn send(
        &mut self,
        at: FrameIndex,
        frame: Bytes,
        expects_more: bool,
    ) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            if self
                .replicator
                .as_ref()
                .is_some_and(Replicator::is_local_only)
            {
                self.has_deferred |= expects_more;
                while let Some(Some(settled)) = self.under_way.next().now_or_never() {
                    settled?;
                }
            }
            while !self.has_deferred && self.under_way.len() >= WINDOW {
                self.settle_one().await?;
            }
            let group = &self.opened.group;
            let admitted =
                group.unless_disk_is_bypassed(group.log.admit(Stream::Blob, frame.len()));
            let permit = steps::waits(WaitStep::Room, Some(group.id), admitted).await;
            let local = match permit.transpose().map_err(log_failed)? {
                Some(permit) if self.has_deferred => LocalCopy::Deferred(permit),
                Some(permit) => LocalCopy::Synced(permit),
                None => LocalCopy::Skipped,
            };
            if let Some(replicator) = &self.replicator {
                let sent = replicator.send(at, frame, local);
                let sent = steps::waits(WaitStep::Stage, Some(group.id), sent).await;
                self.under_way.push(sent);
            }
            Ok(())
        })
    }

    async fn sync_deferred(&mut self) {
        if std::mem::take(&mut self.has_deferred)
            && let Some(replicator) = &self.replicator
        {
            steps::waits(
                WaitStep::Stage,
                Some(self.opened.group.id),
                replicator.sync(),
            )
            .await;
        }
    }

    async fn settle_one(&mut self) -> Result<(), KvError> {
        let group = Some(self.opened.group.id);
        match steps::waits(WaitStep::Stage, group, self.under_way.next()).await {
            Some(settled) => settled,
            None => Ok(()),
        }
    }

    /// Ends the body and waits until every frame is durable on a majority.
    pub(crate) async fn flush(&mut self) -> Result<(), KvError> {
        if let Some((at, frame)) = self.cutter.rest() {
            self.send(at, frame, false).await?;
        }
        self.sync_deferred().await;
        while !self.under_way.is_empty() {
            self.settle_one().await?;
        }
        Ok(())
    }

    /// Like `flush`, but also waits briefly for the remaining replicas.
    pub async fn finish(mut self) -> Result<Staged, KvError> {
        self.flush().await?;
        self.touch();
        let len = self.taken();
        let run = self.run_of(len);
        let copies = match self.replicator.take() {
            Some(replicator) if len > 0 => {
                let group = Some(self.opened.group.id);
                steps::waits(WaitStep::Stage, group, replicator.finish(&run)).await?
            }
            _ => Vec::new(),
        };
        Ok(self.finish_with(len, Evidence::Replicas(copies)))
    }

    pub(super) fn run_of(&self, len: u64) -> ChunkRun {
        let cut = ChunkLayout::of(self.opened.chunk_size);
        ChunkRun {
            vshard: self.opened.vshard,
            stage: self.opened.stage,
            count: cut.map_or(0, |cut| cut.chunks(len)),
            chunk_size: self.opened.chunk_size,
            len,
        }
    }

    /// Ends a body of `len` bytes that is durable.
    pub(super) fn finish_with(mut self, len: u64, evidence: Evidence) -> Staged {
        self.is_open = false;
        self.opened.group.memory.end_writing(self.opened.stage);
        Staged {
            stage: self.opened.stage,
            run: self.run_of(len),
            copies: evidence.into_copies(),
        }
    }

    /// Abandons a body that will not be completed.
    pub async fn abandon(mut self) {
        self.is_open = false;
        self.sync_deferred().await;
        while !self.under_way.is_empty() {
            let _ = self.settle_one().await;
        }
        let WritableStage {
            group,
            vshard,
            stage,
            ..
        } = &self.opened;
        end_and_abandon(group, *vshard, *stage).await;
    }
}

impl Drop for Stager {
    fn drop(&mut self) {
        if !self.is_open {
            return;
        }
        let group = self.opened.group.clone();
        let (vshard, stage) = (self.opened.vshard, self.opened.stage);
        let mut under_way = std::mem::take(&mut self.under_way);
        if self.has_deferred {
            group.log.request_frame_sync();
        }
        task::spawn(async move {
            while under_way.next().await.is_some() {}
            end_and_abandon(&group, vshard, stage).await;
        });
    }
}

/// Cleans up a stage whose writer is gone.
async fn end_and_abandon(group: &Group, vshard: VShard, stage: StageId) {
    if !group.memory.is_abandoned(stage) {
        abandon(group, vshard, stage).await;
    }
    group.memory.end_writing(stage);
}

/// Proposes an entry that abandons a stage. If that fails, `leader::sweep` does it later.
pub async fn abandon(group: &Group, vshard: VShard, stage: StageId) {
    match group
        .propose_idempotent(entry::abandon(&[(vshard, stage)]))
        .await
    {
        Ok(_) => group.memory.forget(stage),
        Err(error) => tracing::debug!(%error, "could not abandon a stage yet"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A few concurrent uploads use 1 MiB frames. With a thousand, none holds more than its share
    /// of memory.
    #[test]
    fn frames_shrink_with_the_number_of_uploads() {
        let usual = 4 << 20;
        assert_eq!(chunk_size(usual, 0), usual);
        assert_eq!(chunk_size(usual, 15), usual);
        assert_eq!(chunk_size(usual, 16), 512 << 10);
        assert_eq!(chunk_size(usual, 100), 128 << 10);
        assert_eq!(chunk_size(usual, 100_000), 64 << 10);
        assert_eq!(chunk_size(4096, 200), 4096, "never larger than usual");
        let all: u64 = (0..200)
            .map(|others| u64::from(chunk_size(usual, others).min(FRAME)))
            .sum();
        assert!(all <= 48 << 20, "{all} bytes are buffered for 200 uploads");
        for others in 0..2000 {
            assert!(ChunkLayout::of(chunk_size(usual, others)).is_some());
        }
    }
}
