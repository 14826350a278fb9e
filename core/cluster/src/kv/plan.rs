//! Proposes a single-key command until it has a final result, retrying when bucket state, the shard
//! map or another transaction blocks it.
//!
//! Always true: a `TryAgain` changed nothing, so the command can be replanned and proposed again.

use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::random;
use minikv_base::types::{Bucket, KvError, Refusal};
use minikv_proto::entry as wire;
use minikv_state::apply_result::{ApplyResult, Done, TryAgain};
use minikv_state::entry::Body;
use minikv_state::txn_order::reserve_keys;
use minikv_storage::log::WriteKind;

use super::Kv;
use crate::shard::router::Route;
use crate::txn::reservation::Contender;
use crate::txn::resolver;

/// How long a command may be replanned before it fails.
pub(super) const REPLAN_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum backoff for a write that keeps losing its quota share to another write. A quota
/// allocation takes less time than this.
const MAX_YIELD_MS: u64 = 60;

/// Delay before a command is proposed again while packing frees space.
const SPACE_RETRY_DELAY: Duration = Duration::from_millis(200);

/// How a command ended.
pub(super) enum CommandOutcome {
    Done(Done),
    /// A part was uploaded after Complete was planned.
    PartsChanged,
    /// The copy's source has been replaced by another version.
    SourceChanged,
    /// Too few of the current replicas hold the chunks, or a pack accepts no further run.
    StalePlacement,
}

impl CommandOutcome {
    /// Extracts the result of a command that involves no parts, copy source or chunks.
    pub(super) fn done(self) -> Result<Done, KvError> {
        match self {
            CommandOutcome::Done(done) => Ok(done),
            CommandOutcome::PartsChanged
            | CommandOutcome::SourceChanged
            | CommandOutcome::StalePlacement => Err(KvError::Unavailable(
                "the state changed concurrently".to_owned(),
            )),
        }
    }
}

/// A command on one key while it is being planned.
pub(super) struct CommandPlan<'a> {
    pub kv: &'a Kv,
    pub bucket: Bucket,
    pub key: &'a Bytes,
    pub route: Route,
    deadline: Instant,
    /// How many times the group's quota share was too small for this command.
    lacked_room: u32,
    /// Set once a transaction has blocked this command.
    contender: Option<Box<Contender>>,
}

impl<'a> CommandPlan<'a> {
    pub(super) fn new(
        kv: &'a Kv,
        bucket: &Bucket,
        key: &'a Bytes,
    ) -> Result<CommandPlan<'a>, KvError> {
        Ok(CommandPlan {
            kv,
            bucket: bucket.clone(),
            key,
            route: kv.router().route(bucket.id, key)?,
            deadline: clock::now() + REPLAN_TIMEOUT,
            lacked_room: 0,
            contender: None,
        })
    }

    /// Call after work that takes time in proportion to the content.
    pub(super) fn restart_timeout(&mut self) {
        self.deadline = clock::now() + REPLAN_TIMEOUT;
    }

    pub(super) fn target(&self) -> wire::Target {
        wire::Target {
            origin: self.kv.origin(),
            ..self.route.target(&self.bucket, self.key)
        }
    }

    /// Proposes the command that `make` builds from the target, and retries until there is a final
    /// result.
    pub(super) async fn run(
        &mut self,
        kind: WriteKind,
        payload: &[u8],
        make: impl Fn(wire::Target) -> Body,
    ) -> Result<CommandOutcome, KvError> {
        loop {
            let body = make(self.target());
            let answer = match self.route.group.propose(body, payload, kind).await {
                Ok(answer) => answer,
                Err(error @ KvError::NoRoom(_)) => {
                    let error = self.kv.router().drives.space.explain(error);
                    if matches!(error, KvError::NoRoom(_)) || clock::now() >= self.deadline {
                        return Err(error);
                    }
                    clock::sleep(SPACE_RETRY_DELAY).await;
                    continue;
                }
                Err(error) => return Err(error),
            };
            if let Some(outcome) = self.outcome_of(answer).await? {
                return Ok(outcome);
            }
        }
    }

    /// Converts the result of an entry to the command's outcome. `None` means that the obstacle has
    /// been cleared, so the caller should replan.
    pub(super) async fn outcome_of(
        &mut self,
        answer: ApplyResult,
    ) -> Result<Option<CommandOutcome>, KvError> {
        match answer {
            ApplyResult::Done(done) => return Ok(Some(CommandOutcome::Done(done))),
            ApplyResult::Refused(refusal) => return Err(refusal.into()),
            // Boxed, because it is rare and its future is larger than all the rest.
            ApplyResult::TryAgain(again) => Box::pin(self.handle_try_again(again)),
        }
        .await
    }

    async fn handle_try_again(
        &mut self,
        again: TryAgain,
    ) -> Result<Option<CommandOutcome>, KvError> {
        if clock::now() >= self.deadline {
            return Err(still_in_the_way(again));
        }
        let router = self.kv.router();
        match again {
            TryAgain::StaleEpoch(_) => {
                let fresh = router.bucket_by_id(self.bucket.id).await?;
                let fresh = fresh.ok_or(Refusal::NoSuchBucket)?;
                if !self.kv.still_may(&fresh) {
                    return Err(Refusal::Forbidden.into());
                }
                self.bucket = fresh;
            }
            TryAgain::FactsBehind(bucket) => {
                let pushed = router.push_facts(bucket, &self.route.group).await;
                pushed.map_err(resolver::not_ours)?
            }
            TryAgain::Blocked(txn) => {
                let keys = reserve_keys([(self.bucket.id.0, &self.key[..])].into_iter());
                let contender = self.contender.get_or_insert_default();
                contender
                    .wait_for(router, &self.route.group, &txn, keys)
                    .await?
            }
            TryAgain::Moved(_) => {
                router.reload_map().await?;
                self.route = router.route(self.bucket.id, self.key)?;
            }
            TryAgain::NotYet => clock::sleep(Duration::from_millis(5)).await,
            TryAgain::PartsChanged => return Ok(Some(CommandOutcome::PartsChanged)),
            TryAgain::SourceChanged => return Ok(Some(CommandOutcome::SourceChanged)),
            TryAgain::StalePlacement => return Ok(Some(CommandOutcome::StalePlacement)),
            TryAgain::NeedsAllowance(account, needs) => {
                self.lacked_room += 1;
                // Allow one shortfall for the bucket's quota and one for the tenant's. More
                // shortfalls mean that another write is taking the share of one quota while this
                // write obtains the share of the other. Back off, because the two writes could
                // livelock.
                if self.lacked_room > 2 {
                    clock::sleep(Duration::from_millis(1 + random::below(MAX_YIELD_MS))).await;
                }
                router
                    .make_room(account, self.route.group.id, needs)
                    .await?
            }
            TryAgain::SessionGone => {
                return Err(KvError::Unavailable(format!(
                    "{}: {again}",
                    self.route.group.id
                )));
            }
        }
        Ok(None)
    }
}

/// The error for a command that exceeded its replanning timeout.
pub(super) fn still_in_the_way(again: TryAgain) -> KvError {
    match again {
        TryAgain::NeedsAllowance(..) => {
            KvError::SlowDown("concurrent writes used up the remaining quota".to_owned())
        }
        again => KvError::Unavailable(format!(
            "the request is still blocked after retrying: {again}"
        )),
    }
}
