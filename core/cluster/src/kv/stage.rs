//! Receives a large body into an open stage.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::clock;
use minikv_base::ids::StageId;
use minikv_base::types::{
    AccountId, Bucket, Conditions, KvError, NewContent, Refusal, Staged, UploadId,
};
use minikv_proto::append::take_lease;
use minikv_proto::entry as wire;
use minikv_state::apply_result::Done;
use minikv_state::entry::{self, Body};
use minikv_state::read::{self, StoredPack};
use minikv_storage::engine::unreadable;
use minikv_storage::log::WriteKind;

use super::Kv;
use super::objects::unexpected;
use super::plan::{CommandOutcome, CommandPlan};
use crate::chunk::put::{Extend, Stager, WritableStage, abandon, chunk_size};
use crate::chunk::replicate::check_backlog;
use crate::chunk::route::{DirectPlan, RoutedStager};
use crate::pack::{NoPack, lease_command};
use crate::shard::spare_stages;
use crate::store::frames::FRAME;

/// The initial reservation for a body without a declared length. It is extended as the body grows.
const FIRST_RESERVE: u64 = 4 << 20;

/// A longer body gains little from a spare stage.
const MAX_SPARE_BYTES: u64 = 4 << 20;

/// How often a writer asks for another pack if the one that it was offered has been taken.
const LEASE_ATTEMPTS: usize = 2;

/// What a stage is opened for.
struct StageRequest {
    key: Bytes,
    declared: Option<u64>,
    conditions: Option<wire::Conditions>,
    /// Empty unless the body is a part.
    upload: Bytes,
    /// Whether a large body may go straight to the drives.
    is_direct: bool,
}

impl StageRequest {
    fn for_object(key: Bytes, declared: Option<u64>, conditions: &Conditions) -> StageRequest {
        StageRequest {
            key,
            declared,
            // An early rejection would leave no receipt.
            conditions: entry::conditions(conditions).filter(|all| all.request.is_none()),
            upload: Bytes::new(),
            is_direct: false,
        }
    }

    fn for_part(
        key: Bytes,
        declared: Option<u64>,
        upload: UploadId,
    ) -> Result<StageRequest, KvError> {
        let name = upload.open().ok_or(Refusal::NoSuchUpload)?;
        Ok(StageRequest {
            upload: Bytes::copy_from_slice(&name),
            ..StageRequest::for_object(key, declared, &Conditions::default())
        })
    }

    fn direct(self) -> StageRequest {
        StageRequest {
            is_direct: true,
            ..self
        }
    }

    fn may_use_spare(&self) -> bool {
        self.is_direct
            && self.conditions.is_none()
            && self.upload.is_empty()
            && self.declared.is_some_and(|len| len <= MAX_SPARE_BYTES)
    }

    fn reserve(&self) -> u64 {
        self.declared.unwrap_or(FIRST_RESERVE)
    }

    fn entry(&self, target: wire::Target) -> wire::OpenStage {
        wire::OpenStage {
            target: Some(target),
            conditions: self.conditions.clone(),
            principal: Bytes::new(),
            reserve: self.reserve(),
            upload: self.upload.clone(),
        }
    }
}

fn opened_stage(outcome: CommandOutcome) -> Result<StageId, KvError> {
    match outcome.done()? {
        Done::Stage(stage) => Ok(stage),
        other => Err(unexpected(&other)),
    }
}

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
        let request = StageRequest::for_object(key, declared, conditions);
        self.stage(bucket, request).await
    }

    /// Like `open_stage`, but a body of several MiB may go straight to the drives. Claim it with `put`,
    /// not in a transaction.
    pub async fn open_direct_stage(
        &self,
        bucket: &Bucket,
        key: Bytes,
        declared: Option<u64>,
        conditions: &Conditions,
    ) -> Result<StageWriter, KvError> {
        let request = StageRequest::for_object(key, declared, conditions);
        self.stage(bucket, request.direct()).await
    }

    /// Opens a stage for a part. A part of up to `inline_limit` bytes may go inline instead.
    pub async fn open_part_stage(
        &self,
        bucket: &Bucket,
        key: Bytes,
        upload: UploadId,
        declared: Option<u64>,
    ) -> Result<StageWriter, KvError> {
        let request = StageRequest::for_part(key, declared, upload)?;
        self.stage(bucket, request).await
    }

    /// Like `open_part_stage`, but a part of several MiB may go straight to the drives.
    pub async fn open_direct_part_stage(
        &self,
        bucket: &Bucket,
        key: Bytes,
        upload: UploadId,
        declared: Option<u64>,
    ) -> Result<StageWriter, KvError> {
        let request = StageRequest::for_part(key, declared, upload)?;
        self.stage(bucket, request.direct()).await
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

    /// Takes a spare stage, or commits an entry that opens one. If the body is known to be large, that
    /// entry also leases a pack.
    async fn commit_stage(
        &self,
        plan: &mut CommandPlan<'_>,
        request: &StageRequest,
    ) -> Result<(StageId, Option<DirectPlan>), KvError> {
        let drives = &self.router().drives;
        let threshold = drives.direct_threshold().filter(|_| request.is_direct);
        let mut direct = None;
        match (threshold, request.declared) {
            (Some(threshold), None) => direct = Some(DirectPlan::Undecided { threshold }),
            (Some(threshold), Some(declared)) if declared > threshold => {
                if let Some((stage, leased)) = self.wait_for_lease(plan, request, declared).await? {
                    return Ok((stage, Some(leased)));
                }
                drives.count_fallback();
                plan.restart_timeout();
            }
            (Some(_), Some(declared)) if !plan.route.group.is_remote() => {
                if let Some((stage, leased)) = self.overflow(plan, request, declared).await? {
                    return Ok((stage, Some(leased)));
                }
            }
            _ => {}
        }
        let is_large = threshold.is_some_and(|most| request.declared > Some(most));
        if self.inner.is_clustered
            && !is_large
            && request.may_use_spare()
            && let Some(stage) = self.take_spare_stage(plan)?
        {
            return Ok((stage, None));
        }
        let open = |target| Body::OpenStage(request.entry(target));
        let opened = plan.run(WriteKind::Ordinary, &[], open).await?;
        Ok((opened_stage(opened)?, direct))
    }

    /// For simulations, which have few uploads: opens stages ahead for this long, as a busy node does.
    pub fn expect_uploads(&self, time: Duration) {
        self.router().spare_stages.expect_uploads(time);
    }

    /// Under a quota or on a full disk, an upload opens its own stage, so that it is rejected before
    /// its body is sent. Stale rows do no harm here, because the claim checks the quota again.
    fn take_spare_stage(&self, plan: &CommandPlan<'_>) -> Result<Option<StageId>, KvError> {
        let (router, group) = (self.router(), &plan.route.group);
        if !spare_stages::is_usable(group) {
            return Ok(None);
        }
        let view = group.replica.view();
        for account in [
            AccountId::Bucket(plan.bucket.id),
            AccountId::Tenant(plan.bucket.tenant),
        ] {
            if read::account(&*view, account)
                .map_err(unreadable)?
                .0
                .is_some()
            {
                return Ok(None);
            }
        }
        Ok(router.spare_stages.take(router, group, plan.route.vshard))
    }

    /// Opens the stage of a large body once it has memory and a lease. `None` if it must go to the log.
    async fn wait_for_lease(
        &self,
        plan: &mut CommandPlan<'_>,
        request: &StageRequest,
        declared: u64,
    ) -> Result<Option<(StageId, DirectPlan)>, KvError> {
        let (drives, log, began) = (&self.router().drives, &self.inner.store.log, clock::now());
        let Some(mut turn) = drives.lease_turn(plan.route.vshard).await else {
            return Ok(None);
        };
        while (!self.is_throttled() || drives.has_spare_stripe_memory())
            && let Some(memory) = drives.admit_run(declared, began).await
        {
            let why = match self.lease(plan, request, declared).await? {
                Ok((stage, pack)) => {
                    let leased = DirectPlan::Leased {
                        memory,
                        pack: Box::new(pack),
                        declared,
                        turn: Some(turn.leased()),
                    };
                    return Ok(Some((stage, leased)));
                }
                Err(why) => why,
            };
            // The holders of the leases may need it to finish.
            drop(memory);
            let asks_again = match why {
                NoPack::AllLeased => turn.pause().await,
                // The log of this node says nothing about the replicas of a remote group.
                NoPack::Unavailable if plan.route.group.is_remote() => false,
                NoPack::Unavailable => drives.space.wait_for_drives(log, declared, began).await?,
            };
            if !asks_again {
                break;
            }
        }
        Ok(None)
    }

    /// Opens the stage of a smaller body with a lease, if the log is busy and the drives are not.
    async fn overflow(
        &self,
        plan: &mut CommandPlan<'_>,
        request: &StageRequest,
        declared: u64,
    ) -> Result<Option<(StageId, DirectPlan)>, KvError> {
        let (drives, log) = (&self.router().drives, &self.inner.store.log);
        let Some(memory) = drives.admit_overflow(log, declared) else {
            return Ok(None);
        };
        let Ok((stage, pack)) = self.lease(plan, request, declared).await? else {
            plan.restart_timeout();
            return Ok(None);
        };
        let leased = DirectPlan::Leased {
            memory,
            pack: Box::new(pack),
            declared,
            turn: None,
        };
        Ok(Some((stage, leased)))
    }

    /// Opens the stage together with a lease. Without a pack, it opens nothing.
    async fn lease(
        &self,
        plan: &mut CommandPlan<'_>,
        request: &StageRequest,
        len: u64,
    ) -> Result<Result<(StageId, StoredPack), NoPack>, KvError> {
        for _ in 0..LEASE_ATTEMPTS {
            let (drives, route) = (&self.router().drives, &plan.route);
            let pack = match drives.choose_pack(&route.group, route.vshard, len).await {
                Ok(pack) => pack,
                Err(why) => return Ok(Err(why)),
            };
            plan.restart_timeout();
            let open =
                |target| lease_command(&pack, take_lease::Stage::Open(request.entry(target)));
            match plan.run(WriteKind::Ordinary, &[], open).await? {
                CommandOutcome::StalePlacement => {}
                opened => return Ok(Ok((opened_stage(opened)?, pack))),
            }
        }
        Ok(Err(NoPack::Unavailable))
    }

    fn stage<'a>(
        &'a self,
        bucket: &'a Bucket,
        request: StageRequest,
    ) -> BoxFuture<'a, Result<StageWriter, KvError>> {
        Box::pin(async move {
            let mut plan = CommandPlan::new(self, bucket, &request.key)?;
            check_backlog(&plan.route.group)?;
            let (stage, direct) = self.commit_stage(&mut plan, &request).await?;
            let opened = WritableStage {
                group: plan.route.group.clone(),
                vshard: plan.route.vshard,
                stage,
                chunk_size: chunk_size(self.inner.chunk_bytes, self.inner.store.arriving()),
                reserved: request.reserve(),
            };
            let key = request.key.clone();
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
                stager: RoutedStager::new(stager, self.router().drives.clone(), direct).await?,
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
    stager: RoutedStager,
    kv: Kv,
}

impl StageWriter {
    /// The best length for the next piece: one that is not copied, and whose memory suits the number
    /// of uploads. It can change during a body.
    pub fn frame_len(&self) -> usize {
        if self.stager.takes_full_frames() {
            self.kv.inner.chunk_bytes.min(FRAME) as usize
        } else {
            self.stager.stager().frame_len()
        }
    }

    /// Waits while too many bytes are in flight to the disk, or while packing frees space on it.
    pub async fn write(&mut self, bytes: Bytes) -> Result<(), KvError> {
        let space = &self.kv.router().drives.space;
        self.stager
            .write(bytes)
            .await
            .map_err(|error| space.explain(error))
    }

    /// Call this when the client has sent data, but not yet enough to write. It keeps a slow stage
    /// from being abandoned.
    pub fn touch(&self) {
        self.stager.stager().touch();
    }

    /// If the body is throttled and other uploads need its stripe buffer, returns the work of moving it
    /// to the log.
    pub fn yield_buffer(&mut self) -> Option<BoxFuture<'_, Result<(), KvError>>> {
        if !self.stager.holds_scarce_memory() || !self.kv.is_throttled() {
            return None;
        }
        Some(Box::pin(async move {
            let moved = self.stager.continue_in_log().await;
            moved.map_err(|error| self.kv.router().drives.space.explain(error))
        }))
    }

    /// Bytes accepted so far.
    pub fn len(&self) -> u64 {
        self.stager.taken()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Ends the body. Returns once it is durable on a majority of the group's members, or on the drives.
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
