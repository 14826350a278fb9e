//! Sends a body straight to the drives if it is large, and to the replicas' logs otherwise.
//!
//! ```text
//!   length unknown ── buffer ── exceeds the threshold ── lease ──┐
//!   length known and large ── leased with the stage ─────────────┴──> drives ── all acknowledge ──> claim
//!                                                                       │ one fails
//!   small, or no lease ──────────────────> log <── read back ───────────┘
//! ```
//! A body of 1 to 4 MiB counts as large while the log is busy (`pack::overflow`).
//!
//! Always true:
//! * a body is claimed from one place: all of a pack's drives, or a majority of the logs;
//! * an upload survives the failure of a drive, as long as k drives can be read and the log has space.
//!
//! Elsewhere: the two writers (`put`, `pack::append`).

use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{Stream, TryStreamExt, stream};
use minikv_base::steps::{self, WaitStep};
use minikv_base::types::{KvError, Refusal, Staged};
use minikv_proto::append::take_lease;
use minikv_state::apply_result::ApplyResult;
use minikv_state::command::{AppendedFiles, Evidence};
use minikv_state::read::{self, StoredPack};
use minikv_storage::drive::DriveError;
use tokio::sync::OwnedSemaphorePermit;

use super::put::{Stager, WritableStage};
use crate::group::Group;
use crate::pack::{Drives, LeaseTurn, MemoryShare, NoPack, RunAppender, lease_command, read_back};

/// What the opener of a stage has obtained for a direct write.
pub(crate) enum DirectPlan {
    /// The length is unknown. Above `threshold`, the body asks for a lease.
    Undecided { threshold: u64 },
    Leased {
        memory: MemoryShare,
        pack: Box<StoredPack>,
        declared: u64,
        turn: Option<OwnedSemaphorePermit>,
    },
}

enum BodyRoute {
    Log,
    Undecided {
        buffered: Vec<Bytes>,
        memory: Vec<MemoryShare>,
        threshold: u64,
    },
    Drives(Box<RunAppender>),
    /// The whole body is durable on the drives.
    Appended(AppendedFiles),
}

pub(crate) struct RoutedStager {
    stager: Stager,
    drives: Arc<Drives>,
    route: BodyRoute,
    taken: u64,
    /// Set if the body found no memory before its length was known. Above this, it is a fallback.
    missed_threshold: Option<u64>,
    /// Makes other runs of the shard wait while this stage has a lease.
    _turn: Option<OwnedSemaphorePermit>,
}

impl RoutedStager {
    pub(crate) async fn new(
        stager: Stager,
        drives: Arc<Drives>,
        plan: Option<DirectPlan>,
    ) -> Result<RoutedStager, KvError> {
        let mut held_turn = None;
        let route = match plan {
            None => BodyRoute::Log,
            Some(DirectPlan::Undecided { threshold }) => BodyRoute::Undecided {
                buffered: Vec::new(),
                memory: Vec::new(),
                threshold,
            },
            Some(DirectPlan::Leased {
                memory,
                pack,
                declared,
                turn,
            }) => {
                held_turn = turn;
                let (drives, stage) = (drives.clone(), stager.opened().stage);
                let appender = RunAppender::new(drives, *pack, stage, Some(declared), Some(memory));
                BodyRoute::Drives(Box::new(appender.await?))
            }
        };
        Ok(RoutedStager {
            stager,
            drives,
            route,
            taken: 0,
            missed_threshold: None,
            _turn: held_turn,
        })
    }

    pub(crate) fn stager(&self) -> &Stager {
        &self.stager
    }

    pub(crate) fn taken(&self) -> u64 {
        self.taken
    }

    pub(crate) async fn write(&mut self, bytes: Bytes) -> Result<(), KvError> {
        self.taken += bytes.len() as u64;
        match self.route {
            BodyRoute::Log => self.write_to_log(bytes).await,
            _ => self.write_directly(bytes).await,
        }
    }

    async fn write_to_log(&mut self, bytes: Bytes) -> Result<(), KvError> {
        self.drives.space.wait(&self.stager.store().log).await?;
        self.stager.write(bytes).await
    }

    fn write_directly(&mut self, bytes: Bytes) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            self.stager.admit(self.taken).await?;
            let (len, mut pieces) = (bytes.len(), vec![bytes]);
            if let BodyRoute::Undecided {
                buffered,
                memory,
                threshold,
            } = &mut self.route
            {
                buffered.append(&mut pieces);
                let is_large = self.taken > *threshold;
                if !is_large && let Some(share) = self.drives.admit_piece(len) {
                    memory.push(share);
                    return Ok(());
                }
                pieces = std::mem::take(buffered);
                self.missed_threshold = (!is_large).then_some(*threshold);
                self.route = if is_large {
                    self.lease().await?
                } else {
                    BodyRoute::Log
                };
            }
            let group = Some(self.stager.opened().group.id);
            match &mut self.route {
                BodyRoute::Drives(appender) => {
                    match steps::waits(WaitStep::Stage, group, appender.write(pieces)).await {
                        Ok(()) => Ok(()),
                        Err(error) => self.leave_drives(error).await,
                    }
                }
                BodyRoute::Log => {
                    self.copy_to_log(stream::iter(pieces.into_iter().map(Ok)))
                        .await
                }
                _ => Err(Refusal::Unsupported("a write after the flush".to_owned()).into()),
            }
        })
    }

    /// Chooses the route of a body that has exceeded the threshold.
    async fn lease(&mut self) -> Result<BodyRoute, KvError> {
        let WritableStage {
            group,
            vshard,
            stage,
            ..
        } = self.stager.opened();
        let (group, vshard, stage) = (group.clone(), *vshard, *stage);
        let mut turn = self.drives.lease_turn_with_memory(vshard).await;
        while let Some(waiting) = &mut turn {
            let choice = self.drives.choose_pack(&group, vshard, self.taken).await;
            if matches!(choice, Err(NoPack::AllLeased))
                && !self.drives.lacks_stripe_memory()
                && waiting.pause().await
            {
                continue;
            }
            let Ok(pack) = choice else { break };
            let lease = lease_command(&pack, take_lease::Stage::Existing(stage.to_row()));
            // If the outcome is unknown, the end of the stage also ends its lease.
            if let Ok(ApplyResult::Done(_)) = group.propose_idempotent(lease).await {
                self._turn = turn.map(LeaseTurn::leased);
                let appender = RunAppender::new(self.drives.clone(), pack, stage, None, None);
                return Ok(BodyRoute::Drives(Box::new(appender.await?)));
            }
            break;
        }
        self.drives.count_fallback();
        Ok(BodyRoute::Log)
    }

    async fn leave_drives(&mut self, error: DriveError) -> Result<(), KvError> {
        tracing::warn!(%error, "an upload continues in the data directory instead of on the drives");
        self.continue_in_log().await
    }

    /// Whether the body may arrive in full frames, even if those of its chunks are shorter.
    pub(crate) fn takes_full_frames(&self) -> bool {
        matches!(self.route, BodyRoute::Drives(_))
            && self.drives.has_frames_for(self.stager.store().arriving())
    }

    /// Whether the body, if it is throttled, holds stripe memory that other uploads need.
    pub(crate) fn holds_scarce_memory(&self) -> bool {
        match self.route {
            BodyRoute::Undecided { .. } => !self.drives.has_spare_stripe_memory(),
            BodyRoute::Drives(_) => self.drives.lacks_stripe_memory(),
            BodyRoute::Log | BodyRoute::Appended(_) => false,
        }
    }

    pub(crate) async fn continue_in_log(&mut self) -> Result<(), KvError> {
        if matches!(self.route, BodyRoute::Drives(_)) {
            self.drives.count_fallback();
        }
        match std::mem::replace(&mut self.route, BodyRoute::Log) {
            BodyRoute::Undecided {
                buffered,
                threshold,
                ..
            } => {
                self.missed_threshold = Some(threshold);
                self.copy_to_log(stream::iter(buffered.into_iter().map(Ok)))
                    .await
            }
            BodyRoute::Drives(appender) => self.copy_to_log(appender.stop().await).await,
            _ => Ok(()),
        }
    }

    /// Writes everything that was taken so far.
    async fn copy_to_log(
        &mut self,
        body: impl Stream<Item = Result<Bytes, KvError>>,
    ) -> Result<(), KvError> {
        let mut body = pin!(body);
        while let Some(bytes) = body.try_next().await? {
            self.write_to_log(bytes).await?;
        }
        self.require_complete()
    }

    /// A failed copy must never be followed by a claim of the remainder.
    fn require_complete(&self) -> Result<(), KvError> {
        if self.stager.taken() == self.taken {
            return Ok(());
        }
        Err(KvError::Unavailable(
            "part of the upload could not be stored".to_owned(),
        ))
    }

    /// Ends the body, and waits until it is durable.
    pub(crate) async fn flush(&mut self) -> Result<(), KvError> {
        if !matches!(self.route, BodyRoute::Log) {
            self.flush_directly().await?;
        }
        if matches!(self.route, BodyRoute::Log) {
            self.require_complete()?;
            self.stager.flush().await?;
        }
        Ok(())
    }

    fn flush_directly(&mut self) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            let run = self.stager.run_of(self.taken);
            let group = Some(self.stager.opened().group.id);
            match &mut self.route {
                BodyRoute::Undecided { buffered, .. } => {
                    let pieces = std::mem::take(buffered).into_iter().map(Ok);
                    self.route = BodyRoute::Log;
                    self.copy_to_log(stream::iter(pieces)).await?;
                }
                // An empty body has no run to claim.
                BodyRoute::Drives(_) if run.len == 0 => self.route = BodyRoute::Log,
                BodyRoute::Drives(appender) => {
                    let finish = steps::waits(WaitStep::Stage, group, appender.finish(&run));
                    let finished = self.drives.time_run(run.len, finish).await;
                    match finished {
                        Ok(files) => self.route = BodyRoute::Appended(files),
                        Err(error) => self.leave_drives(error).await?,
                    }
                }
                BodyRoute::Log | BodyRoute::Appended(_) => {}
            }
            Ok(())
        })
    }

    pub(crate) async fn finish(mut self) -> Result<Staged, KvError> {
        self.flush().await?;
        if self.missed_threshold.is_some_and(|len| self.taken > len) {
            self.drives.count_fallback();
        }
        match self.route {
            BodyRoute::Appended(files) => {
                Ok(self.stager.finish_with(self.taken, Evidence::Drives(files)))
            }
            _ => self.stager.finish().await,
        }
    }

    pub(crate) async fn abandon(self) {
        drop(self.route);
        self.stager.abandon().await;
    }
}

/// Moves a run to the log because its pack was closed before the claim.
pub(crate) async fn move_to_log(
    drives: &Arc<Drives>,
    group: &Arc<Group>,
    staged: &Staged,
) -> Result<Staged, KvError> {
    let run = &staged.run;
    let pack = group.query(|view| read::leased_pack(view, run.vshard, run.stage));
    let pack = pack.await?.ok_or(Refusal::StageGone)?;
    drives.count_fallback();
    let opened = WritableStage {
        group: group.clone(),
        vshard: run.vshard,
        stage: run.stage,
        chunk_size: run.chunk_size,
        reserved: run.len,
    };
    let reserves_nothing = Box::new(|_| Box::pin(std::future::ready(Ok(()))) as BoxFuture<_>);
    let stager = Stager::new(group.replica.store.clone(), opened, reserves_nothing).await?;
    let mut writer = RoutedStager::new(stager, drives.clone(), None).await?;
    writer.taken = run.len;
    let body = read_back(drives.clone(), pack, run.len);
    writer.copy_to_log(body).await?;
    writer.finish().await
}
