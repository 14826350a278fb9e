//! Receives a large body into an open stage.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::types::{Bucket, Conditions, KvError, NewContent, Refusal, Staged, UploadId};
use minikv_proto::entry as wire;
use minikv_state::apply_result::Done;
use minikv_state::entry::{self, Body};
use minikv_storage::log::WriteKind;

use super::Kv;
use super::objects::unexpected;
use super::plan::CommandPlan;
use crate::chunk::put::{Extend, Stager, WritableStage, abandon, chunk_size};

/// The initial reservation for a body without a declared length. It is extended as the body grows.
const FIRST_RESERVE: u64 = 4 << 20;

impl Kv {
    /// Opens a stage for a large body. Objects larger than `inline_limit` need one. `declared` is
    /// the length, if known. The conditions are checked here only to return 412 early; `put` makes
    /// the final decision.
    pub async fn open_stage(
        &self,
        bucket: &Bucket,
        key: Bytes,
        declared: Option<u64>,
        conditions: &Conditions,
    ) -> Result<StageWriter, KvError> {
        self.prepare_for(conditions).await?;
        self.stage(
            bucket,
            key,
            declared,
            entry::conditions(conditions),
            Bytes::new(),
        )
        .await
    }

    /// Opens a stage for a part. A part of up to `inline_limit` bytes may go inline instead.
    pub async fn open_part_stage(
        &self,
        bucket: &Bucket,
        key: Bytes,
        upload: UploadId,
        _number: u32,
        declared: Option<u64>,
    ) -> Result<StageWriter, KvError> {
        let name = upload.open().ok_or(Refusal::NoSuchUpload)?;
        self.stage(bucket, key, declared, None, Bytes::copy_from_slice(&name))
            .await
    }

    /// Abandons a staged body that will not be claimed.
    pub async fn abandon(&self, content: NewContent) {
        let NewContent::Staged(staged) = content else {
            return;
        };
        // If the group is unavailable, the sweeper abandons the stage later.
        if let Ok(group) = self.router().groups.get(staged.stage.group) {
            abandon(&group, staged.run.vshard, staged.stage).await;
        }
    }

    /// The maximum size of inline content, in bytes.
    pub fn inline_limit(&self) -> usize {
        self.inner.inline_bytes
    }

    fn stage<'a>(
        &'a self,
        bucket: &'a Bucket,
        key: Bytes,
        declared: Option<u64>,
        conditions: Option<wire::Conditions>,
        upload: Bytes,
    ) -> BoxFuture<'a, Result<StageWriter, KvError>> {
        Box::pin(async move {
            let reserve = declared.unwrap_or(FIRST_RESERVE);
            let mut plan = CommandPlan::new(self, bucket, &key)?;
            let opened = plan.run(WriteKind::Ordinary, &[], |target| {
                Body::OpenStage(wire::OpenStage {
                    target: Some(target),
                    conditions: conditions.clone(),
                    principal: Bytes::new(),
                    reserve,
                    upload: upload.clone(),
                })
            });
            let stage = match opened.await?.done()? {
                Done::Stage(stage) => stage,
                other => return Err(unexpected(&other)),
            };
            let opened = WritableStage {
                group: plan.route.group.clone(),
                vshard: plan.route.vshard,
                stage,
                chunk_size: chunk_size(self.inner.chunk_bytes, self.inner.store.arriving()),
                reserved: reserve,
            };
            let (kv, bucket) = (self.clone(), Arc::new(plan.bucket));
            let extend: Extend = Box::new(move |total| {
                let (kv, bucket, key) = (kv.clone(), bucket.clone(), key.clone());
                Box::pin(async move {
                    let mut plan = CommandPlan::new(&kv, &bucket, &key)?;
                    let extended = plan.run(WriteKind::Ordinary, &[], |target| {
                        Body::ExtendStage(wire::ExtendStage {
                            target: Some(target),
                            stage: Some(stage.to_row()),
                            reserve: total,
                        })
                    });
                    extended.await?.done().map(drop)
                })
            });
            let stager = Stager::new(self.inner.store.clone(), opened, extend).await?;
            Ok(StageWriter {
                stager,
                kv: self.clone(),
            })
        })
    }
}

/// Accepts a staged body in pieces of any size and splits it into chunks of up to 4 MiB and frames
/// of up to 1 MiB.
///
/// If it is dropped without `finish`, the stage is abandoned soon.
pub struct StageWriter {
    stager: Stager,
    kv: Kv,
}

impl StageWriter {
    /// The length of a whole frame. A body that comes in pieces of this length is not copied.
    pub fn frame_len(&self) -> usize {
        self.stager.frame_len()
    }

    /// Waits while too many bytes are in flight to the disk, or while packing frees space on it.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), KvError> {
        let space = &self.kv.router().drives.space;
        space.wait(&self.kv.inner.store.log).await;
        self.stager
            .write(bytes)
            .await
            .map_err(|error| space.explain(error))
    }

    /// Call this when the client has sent data, but not yet enough to write. It keeps a slow stage
    /// from being abandoned.
    pub fn touch(&self) {
        self.stager.touch();
    }

    /// Bytes accepted so far.
    pub fn len(&self) -> u64 {
        self.stager.taken()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Ends the body. Returns once every frame is durable on a majority of the group's members.
    pub fn finish(self) -> BoxFuture<'static, Result<Staged, KvError>> {
        Box::pin(async move {
            let space = &self.kv.router().drives.space;
            self.stager
                .finish()
                .await
                .map_err(|error| space.explain(error))
        })
    }

    /// Ends the stage immediately after the body has failed.
    pub async fn abandon(self) {
        self.stager.abandon().await;
    }

    /// After the last `write`: waits until all bytes are durable. The stage can still be abandoned.
    pub async fn flush(&mut self) -> Result<(), KvError> {
        let space = &self.kv.router().drives.space;
        self.stager
            .flush()
            .await
            .map_err(|error| space.explain(error))
    }
}
