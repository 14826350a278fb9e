//! Runs a transaction across several groups: executes the steps of its `Coordinator` and feeds the
//! results back.
//!
//! Always true:
//! * A transaction runs in its own task, so a client that disconnects cannot leave it half done.
//! * The task continues after the response: it sends the decision to the participants, then drops
//!   the record. The sweeper of the coordinator's group completes any work that the task cannot.
//! * It keeps its turn on its keys until its intents are gone, so the next one of this node is not
//!   blocked by them.
//!
//! Elsewhere: how other requests handle its intents (`resolver`), waiting for a turn
//! (`shard::key_queues`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use minikv_base::env::{clock, random, task};
use minikv_base::ids::{BucketId, GroupId, TxnId};
use minikv_base::types::{Bucket, FeedToken, KvError, Refusal, Written};
use minikv_proto::entry as wire;
use minikv_state::apply_result::{ApplyResult, Done, TryAgain};
use minikv_state::entry::Body;
use minikv_state::intent::{TxnRef, TxnState, txn_name};
use minikv_state::txn_order::{reserve_keys, targets};
use minikv_storage::log::WriteKind;
use parking_lot::Mutex;

use super::commit_results;
use super::coordinator::{Coordinator, CoordinatorStep, Event, TxnOutcome};
use super::participant::Vote;
use super::reservation::Contender;
use super::resolver::{self, DECISION_TIMEOUT, RECORD_POLL_INTERVAL};
use crate::group::propose::Ticket;
use crate::shard::key_queues::KeyTurn;
use crate::shard::router::Router;

/// A transaction gives up once it has made this many attempts, and `RETRY_TIMEOUT` has passed.
const MAX_ATTEMPTS: u32 = 12;
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
/// How many times the driver sends the decision to a participant before it leaves that to the
/// sweeper.
const MAX_FINISH_ATTEMPTS: u32 = 3;

/// One group's part, and the bytes that travel with its entry.
#[derive(Clone, Default)]
pub(crate) struct GroupPart {
    pub part: wire::TxnPart,
    pub payload: Vec<u8>,
    /// For a receipt: where each of the part's results is among those of the transaction.
    pub positions: Vec<usize>,
}

impl GroupPart {
    /// Whether the part needs disk space. A part that only deletes and checks is accepted on a full
    /// disk.
    pub fn kind(&self) -> WriteKind {
        let puts = |write: &wire::Write| matches!(write.kind, Some(wire::write::Kind::Put(_)));
        match self.part.writes.iter().any(puts) {
            true => WriteKind::Ordinary,
            false => WriteKind::Releasing,
        }
    }

    /// For `Contender::wait_for`.
    pub fn keys(&self) -> Vec<wire::Reserve> {
        reserve_keys(targets(&self.part).map(|target| (target.bucket, &target.key[..])))
    }
}

/// Each group's part. Planned again for every attempt, because bucket state and epochs may have
/// changed.
pub type GroupParts = BTreeMap<GroupId, GroupPart>;

/// The versions that each group's writes made.
pub(crate) type AllWritten = BTreeMap<GroupId, Vec<Option<Written>>>;

/// Why a transaction was not committed.
#[derive(Clone, Debug)]
pub(crate) enum RunError {
    /// This group rejected it. The number in a `CheckFailed` is an index into the group's part.
    Refused(GroupId, Refusal),
    Kv(KvError),
}

impl From<KvError> for RunError {
    fn from(error: KvError) -> RunError {
        RunError::Kv(error)
    }
}

/// Runs a transaction over several groups. `coordinator` need not be one of them.
pub async fn run<F, P>(
    router: &Arc<Router>,
    coordinator: GroupId,
    plan: P,
) -> Result<AllWritten, RunError>
where
    P: Fn() -> F,
    F: Future<Output = Result<GroupParts, KvError>>,
{
    let (mut contender, mut turn) = (Contender::default(), None);
    let deadline = clock::now() + RETRY_TIMEOUT;
    for attempt in (0..).take_while(|attempt| *attempt < MAX_ATTEMPTS || clock::now() < deadline) {
        let mut parts = plan().await?;
        let turn = match &turn {
            Some(turn) => turn,
            None => turn.insert(Arc::new(router.key_queues.wait_for(keys_of(&parts)).await)),
        };
        let age_ms = contender.age_in_entries(router).await?;
        parts
            .values_mut()
            .for_each(|part| part.part.age_ms = age_ms);
        let parts = Arc::new(parts);
        let attempted = attempt_once(
            router,
            coordinator,
            contender.age_ms,
            parts.clone(),
            turn.clone(),
        );
        let (outcome, written) = attempted.await?;
        match outcome {
            TxnOutcome::Committed => return Ok(written),
            TxnOutcome::Refused(group, refusal) => return Err(RunError::Refused(group, refusal)),
            TxnOutcome::NoRoom(why) => {
                return Err(router.drives.space.explain(KvError::NoRoom(why)).into());
            }
            TxnOutcome::Unreachable(group) => {
                return Err(KvError::Unavailable(format!("{group} did not respond")).into());
            }
            TxnOutcome::Unknown => {
                let unknown = "the transaction may or may not have been committed".to_owned();
                return Err(KvError::Unknown(unknown).into());
            }
            TxnOutcome::Retry {
                blocked_by,
                facts_behind,
            } => {
                // This transaction no longer holds any intents, so it is allowed to wait.
                for (group, txn) in &blocked_by {
                    let keys = parts.get(group).map(GroupPart::keys).unwrap_or_default();
                    contender
                        .wait_for(router, &*router.groups.get(*group)?, txn, keys)
                        .await?;
                }
                for (group, bucket) in facts_behind {
                    let group = router.groups.get(group)?;
                    let pushed = router.push_facts(bucket, &group).await;
                    pushed.map_err(resolver::not_ours)?;
                }
                if attempt > 0 && blocked_by.is_empty() {
                    // Two transactions that keep aborting each other must not retry in lockstep.
                    clock::sleep(Duration::from_millis(random::below(10 << attempt.min(6)))).await;
                    router.reload_map().await?;
                }
            }
        }
    }
    let busy = "the transaction was repeatedly blocked by other transactions".to_owned();
    Err(KvError::Unavailable(busy).into())
}

/// All keys, and whether each is written or renewed.
fn keys_of(parts: &GroupParts) -> BTreeMap<(u64, Bytes), bool> {
    let mut keys = BTreeMap::new();
    for GroupPart { part, .. } in parts.values() {
        for (at, target) in targets(part).enumerate() {
            keys.insert((target.bucket, target.key.clone()), at >= part.checks.len());
        }
        for target in part.renewals.iter().filter_map(|it| it.target.as_ref()) {
            keys.insert((target.bucket, target.key.clone()), true);
        }
    }
    keys
}

/// One running attempt.
struct TxnAttempt {
    router: Arc<Router>,
    txn: TxnRef,
    parts: Arc<GroupParts>,
    turn: Mutex<Option<Arc<KeyTurn>>>,
    /// See `TxnRecord::prepared`.
    prepared: Mutex<FeedToken>,
    /// The sequence of `pending` in our session. Open until the decision, so that `pending` may be delivered again.
    ticket: Mutex<Option<Arc<Ticket>>>,
    written: Mutex<AllWritten>,
}

type StepsUnderWay = FuturesUnordered<BoxFuture<'static, Option<Event>>>;

async fn attempt_once(
    router: &Arc<Router>,
    coordinator: GroupId,
    age_ms: u64,
    parts: Arc<GroupParts>,
    turn: Arc<KeyTurn>,
) -> Result<(TxnOutcome, AllWritten), KvError> {
    let ticket = router.groups.get(coordinator)?.ticket().await?;
    let txn = TxnRef {
        id: TxnId {
            coordinator,
            session: ticket.session(),
            sequence: ticket.number(),
        },
        age_ms,
        participants: parts.keys().copied().collect(),
    };
    let run = Arc::new(TxnAttempt {
        router: router.clone(),
        txn,
        parts,
        turn: Mutex::new(Some(turn)),
        prepared: Mutex::default(),
        ticket: Mutex::new(Some(Arc::new(ticket))),
        written: Mutex::default(),
    });
    let (answer, answered) = tokio::sync::oneshot::channel();
    router.background.begin();
    task::spawn(async move {
        run.to_the_end(answer).await;
        run.router.background.end();
    });
    answered
        .await
        .map_err(|_| KvError::Unknown("the transaction was interrupted".to_owned()))
}

impl TxnAttempt {
    /// Responds as soon as the coordinator has an outcome, and continues until no steps are left.
    async fn to_the_end(
        self: &Arc<Self>,
        answer: tokio::sync::oneshot::Sender<(TxnOutcome, AllWritten)>,
    ) {
        let mut answer = Some(answer);
        let (mut coordinator, first) = Coordinator::begin(self.txn.clone());
        let mut under_way: StepsUnderWay = first.into_iter().map(|step| self.step(step)).collect();
        while let Some(event) = under_way.next().await {
            let Some(event) = event else { continue };
            let reaction = coordinator.on(event);
            if let Some(outcome) = reaction.outcome {
                // Close the sequence: `pending` will not be delivered again.
                self.ticket.lock().take();
                let written = std::mem::take(&mut *self.written.lock());
                if let Some(answer) = answer.take() {
                    // The client may be gone.
                    let _ = answer.send((outcome, written));
                }
            }
            under_way.extend(reaction.steps.into_iter().map(|step| self.step(step)));
        }
    }

    fn step(self: &Arc<Self>, step: CoordinatorStep) -> BoxFuture<'static, Option<Event>> {
        let run = self.clone();
        Box::pin(async move {
            match step {
                CoordinatorStep::Begin => Some(run.begin().await),
                CoordinatorStep::Prepare(group) => Some(run.prepare(group).await),
                CoordinatorStep::Resolve(group, other) => {
                    let resolved = match run.router.groups.get(group) {
                        Ok(member) => resolver::resolve_now(&run.router, &member, &other.0).await,
                        Err(error) => Err(error),
                    };
                    Some(Event::Resolved(group, resolved.is_ok()))
                }
                CoordinatorStep::Commit => Some(Event::Decided(run.commit().await)),
                CoordinatorStep::Abort => {
                    let state = resolver::abort(&run.router, &run.txn).await.ok();
                    Some(Event::Decided(state))
                }
                CoordinatorStep::Finish(group, committed) => run.finish(group, committed).await,
                CoordinatorStep::Drop => {
                    run.turn.lock().take();
                    if let Err(error) = resolver::drop_record(&run.router, &run.txn).await {
                        tracing::debug!(txn = %run.txn.id, %error, "could not drop the transaction record; leaving it to the sweeper");
                    }
                    None
                }
            }
        })
    }

    /// If the group's quota share was too small, obtains more for the next attempt. If the quota is
    /// exhausted, the rejection is final.
    async fn with_room(
        &self,
        group: GroupId,
        answer: Result<ApplyResult, KvError>,
    ) -> Result<ApplyResult, KvError> {
        let Ok(ApplyResult::TryAgain(TryAgain::NeedsAllowance(account, needs))) = answer else {
            return answer;
        };
        match self.router.make_room(account, group, needs).await {
            Err(KvError::Refused(refusal)) => Ok(ApplyResult::Refused(refusal)),
            Ok(()) | Err(_) => answer,
        }
    }

    fn voted(&self, group: GroupId, answer: Result<ApplyResult, KvError>) -> Event {
        if let Ok(ApplyResult::Done(Done::Prepared(_, at))) = &answer {
            self.prepared.lock().set(group, at.position(group));
        }
        let vote = match answer {
            Ok(answer) => {
                let (vote, written) = Vote::of(answer);
                if vote == Vote::Yes && !written.is_empty() {
                    self.written.lock().insert(group, written);
                }
                vote
            }
            // Nothing was proposed: the part is larger than an entry, or the disk too full.
            Err(KvError::Refused(refusal)) => Vote::No(refusal),
            Err(KvError::NoRoom(why)) => Vote::NoRoom(why),
            Err(error) => {
                tracing::debug!(txn = %self.txn.id, %group, %error, "participant did not vote");
                Vote::Unknown
            }
        };
        Event::Voted(group, vote)
    }

    async fn begin(&self) -> Event {
        let group = self.txn.id.coordinator;
        let own = self.parts.get(&group).cloned();
        let kind = own.as_ref().map_or(WriteKind::Releasing, GroupPart::kind);
        let payload = own
            .as_ref()
            .map(|part| part.payload.clone())
            .unwrap_or_default();
        let body = Body::Pending(wire::Pending {
            txn: Some(self.txn.to_row()),
            deadline_ms: clock::cluster_ms() + DECISION_TIMEOUT.as_millis() as u64,
            own: own.map(|own| own.part),
        });
        let ticket = self.ticket.lock().clone();
        let answer = match (self.router.groups.get(group), ticket) {
            (Ok(member), Some(ticket)) => {
                member
                    .propose_with_ticket(&ticket, body, &payload, kind)
                    .await
            }
            (Err(error), _) => Err(error),
            (_, None) => Err(KvError::Unknown(
                "the transaction had already ended".to_owned(),
            )),
        };
        self.voted(group, self.with_room(group, answer).await)
    }

    async fn prepare(&self, group: GroupId) -> Event {
        let part = self.parts.get(&group).cloned().unwrap_or_default();
        let kind = part.kind();
        let body = Body::Prepare(wire::Prepare {
            txn: Some(self.txn.to_row()),
            part: Some(part.part),
        });
        let answer = match self.router.groups.get(group) {
            Ok(member) => member.propose(body, &part.payload, kind).await,
            Err(error) => Err(error),
        };
        self.voted(group, self.with_room(group, answer).await)
    }

    /// Proposes the commit and returns the record's state. `None` means that the outcome is
    /// unknown; any request that encounters the intents determines it.
    async fn commit(&self) -> Option<TxnState> {
        let prepared = self.prepared.lock().clone();
        let body = Body::Commit(wire::Commit {
            txn: Some(txn_name(self.txn.id)),
            receipt: commit_results::receipt(&self.parts, &self.written.lock()),
            prepared: resolver::in_entry(&prepared),
        });
        let coordinator = self.router.groups.get(self.txn.id.coordinator).ok()?;
        match coordinator.propose(body, &[], WriteKind::Releasing).await {
            Ok(ApplyResult::Done(Done::Txn(state))) => {
                if state == TxnState::Committed {
                    commit_results::apply_renewals(&self.router, &self.txn, &self.parts, &prepared)
                        .await;
                }
                Some(state)
            }
            Ok(ApplyResult::Refused(Refusal::Aborted)) => Some(TxnState::Aborted),
            other => {
                let error =
                    other.map_or_else(|error| error.to_string(), |result| result.to_string());
                tracing::warn!(txn = %self.txn.id, other = %error, "the outcome of a commit is unknown");
                None
            }
        }
    }

    async fn finish(&self, group: GroupId, committed: bool) -> Option<Event> {
        minikv_base::planted!("participant-not-told" => return Some(Event::Finished(group)));
        let committed = committed.then(|| self.prepared.lock().clone());
        for _ in 0..MAX_FINISH_ATTEMPTS {
            match resolver::send_decision(&self.router, group, &self.txn, committed.as_ref()).await
            {
                Ok(()) => return Some(Event::Finished(group)),
                Err(error) => {
                    tracing::debug!(txn = %self.txn.id, %group, %error, "could not send the decision to a participant");
                    clock::sleep(RECORD_POLL_INTERVAL).await;
                }
            }
        }
        minikv_base::planted!(
            "record-dropped-unconfirmed",
            Some(Event::Finished(group)),
            None
        )
    }
}

/// Atomically deletes a bucket that has no versions: its name in group 0 and its state in every
/// data group. Its open uploads end with it (`leader::sweep`).
pub async fn delete_bucket(
    router: &Arc<Router>,
    name: &str,
    is_meant: impl Fn(&Bucket) -> bool,
) -> Result<(), KvError> {
    let close = |id: BucketId| GroupPart {
        part: wire::TxnPart {
            close_bucket: id.0,
            close_with_uploads: true,
            ..wire::TxnPart::default()
        },
        ..GroupPart::default()
    };
    let deleted = run(router, GroupId::DIRECTORY, || async {
        let bucket = router.bucket(name).await?;
        let bucket = bucket.filter(&is_meant).ok_or(Refusal::NoSuchBucket)?;
        // Include data groups that have no replica on this node.
        let groups = router.map().groups().chain([GroupId::DIRECTORY]);
        Ok(groups.map(|group| (group, close(bucket.id))).collect())
    });
    match deleted.await {
        Ok(_) => Ok(()),
        Err(RunError::Refused(_, refusal)) => Err(refusal.into()),
        Err(RunError::Kv(error)) => Err(error),
    }
}
