//! Finishes transactions on behalf of readers and writers that encounter an intent, and of
//! sweepers.
//!
//! ```text
//!   read the record in the coordinator's group ──> wait, or write the abort ──> apply the decision to the intent
//! ```
//! Always true:
//! * Only a caller that holds no intents waits for a decision. If none arrives within
//!   `DECISION_TIMEOUT`, an abort is recorded.
//! * Any caller can finish a decided transaction, any number of times.
//!
//! Elsewhere: which step comes next (`recovery`, a pure function).

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use minikv_base::env::clock;
use minikv_base::ids::GroupId;
use minikv_base::types::{FeedToken, KvError};
use minikv_proto::{entry as wire, row};
use minikv_state::apply_result::{ApplyResult, Done, TryAgain};
use minikv_state::cluster_version::ClusterVersion;
use minikv_state::entry::Body;
use minikv_state::intent::{TxnRef, TxnState, txn_name};
use minikv_state::read::{self, TxnRecord};
use minikv_storage::log::WriteKind;

use super::recovery::{self, ObservedTxn, RecoveryStep};
use crate::group::Group;
use crate::shard::router::Router;

/// How long a writer that encounters an intent waits for the decision before it aborts the
/// transaction.
pub(super) const DECISION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a waiter trusts the local replica to show the decision.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(100);
/// How often a waiting writer polls a record that has no replica on this node.
pub(crate) const RECORD_POLL_INTERVAL: Duration = Duration::from_millis(5);

// ---- blocking intents ----

/// Resolves the intents of `txn` in `group`: waits for the decision, records an abort if it does
/// not arrive in time, and applies the decision there. For callers that hold no intents; they retry
/// their command afterward.
pub(crate) async fn resolve_after_wait(
    router: &Router,
    group: &Group,
    txn: &TxnRef,
) -> Result<(), KvError> {
    let resolved = resolve(router, group, txn, DECISION_TIMEOUT).await;
    resolved.map_err(not_ours)
}

/// Maps `Unknown` to `Unavailable`: the outcome of another transaction or of a bucket state push
/// may be unknown, but the caller's own command was not executed.
pub(crate) fn not_ours(error: KvError) -> KvError {
    match error {
        KvError::Unknown(why) => KvError::Unavailable(why),
        error => error,
    }
}

/// Like `resolve_after_wait`, but aborts an undecided transaction immediately.
pub(crate) async fn resolve_now(
    router: &Router,
    group: &Group,
    txn: &TxnRef,
) -> Result<(), KvError> {
    resolve(router, group, txn, Duration::ZERO).await
}

fn resolve<'a>(
    router: &'a Router,
    group: &'a Group,
    txn: &'a TxnRef,
    timeout: Duration,
) -> BoxFuture<'a, Result<(), KvError>> {
    Box::pin(async move {
        let deadline = clock::now() + timeout;
        let mut record = read_record(router, txn).await?;
        let mut known = observed(&record);
        loop {
            match recovery::next_step(known, clock::now() < deadline) {
                RecoveryStep::Wait => {
                    await_decision(router, txn).await?;
                    record = read_record(router, txn).await?;
                    known = observed(&record);
                }
                RecoveryStep::CheckIntent => {
                    let part = group.query(|view| read::prepared(view, txn.id)).await?;
                    if part.is_none() {
                        return Ok(());
                    }
                    known = ObservedTxn::NoRecordButIntent;
                }
                RecoveryStep::Abort => {
                    known = ObservedTxn::Record(abort(router, txn).await?);
                    if known == ObservedTxn::Record(TxnState::Committed) {
                        record = read_record(router, txn).await?;
                    }
                }
                RecoveryStep::Finish { committed } => {
                    let prepared = record.map(|record| record.prepared).unwrap_or_default();
                    let finish = finish(txn, committed.then_some(&prepared));
                    return match group.propose_idempotent(finish).await? {
                        ApplyResult::Done(_) => Ok(()),
                        other => Err(KvError::Unavailable(format!("{}: {other}", group.id))),
                    };
                }
            }
        }
    })
}

pub(crate) async fn read_record(
    router: &Router,
    txn: &TxnRef,
) -> Result<Option<TxnRecord>, KvError> {
    let coordinator = router.groups.get(txn.id.coordinator)?;
    let record = coordinator.query(|view| read::txn(view, txn.id)).await?;
    if record
        .as_ref()
        .is_some_and(|record| !record.prepared.positions().is_empty())
    {
        // This node may not have heard of that version yet, but needs it to finish the transaction.
        router.cluster_cache.learn_version(ClusterVersion::V20);
    }
    Ok(record)
}

fn observed(record: &Option<TxnRecord>) -> ObservedTxn {
    record.as_ref().map_or(ObservedTxn::NoRecord, |record| {
        ObservedTxn::Record(record.state)
    })
}

/// Returns when a pending record may have changed.
async fn await_decision(router: &Router, txn: &TxnRef) -> Result<(), KvError> {
    let coordinator = router.groups.get(txn.id.coordinator)?;
    let deadline = clock::now() + CONFIRM_INTERVAL;
    while !coordinator.is_older_than_answers() {
        let activity = coordinator.next_activity();
        let record = coordinator
            .query_stale(|view| read::txn(view, txn.id))
            .await?;
        let is_pending = observed(&record) == ObservedTxn::Record(TxnState::Pending);
        if !is_pending
            || clock::timeout_at(deadline, activity).await.is_err()
            || clock::now() >= deadline
        {
            return Ok(());
        }
    }
    clock::sleep(RECORD_POLL_INTERVAL).await;
    Ok(())
}

/// Adds the recorded states of these transactions to `decisions`, for a reader that encountered
/// their intents in `group`. A transaction without a record is resolved instead. In both cases the
/// reader then reads again.
pub(crate) async fn learn_decisions(
    router: &Router,
    group: &Group,
    txns: &[TxnRef],
    decisions: &mut read::Decisions,
) -> Result<(), KvError> {
    for txn in txns {
        match observed(&read_record(router, txn).await?) {
            ObservedTxn::Record(recorded) => {
                let state = minikv_base::planted!(
                    "reader-takes-the-old-value",
                    TxnState::Pending,
                    recorded
                );
                decisions.insert(txn.id, state);
            }
            ObservedTxn::NoRecord | ObservedTxn::NoRecordButIntent => {
                resolve_now(router, group, txn).await?
            }
        }
    }
    Ok(())
}

/// Removes the cause of a `TryAgain`, so that the command can be planned and proposed again. Fails
/// if only time or another party can remove it.
pub(crate) fn handle_try_again<'a>(
    router: &'a Router,
    group: &'a Group,
    again: TryAgain,
) -> BoxFuture<'a, Result<(), KvError>> {
    Box::pin(async move {
        match again {
            TryAgain::Blocked(txn) => resolve_after_wait(router, group, &txn).await,
            TryAgain::FactsBehind(bucket) => {
                let pushed = router.push_facts(bucket, group).await;
                pushed.map_err(not_ours)
            }
            // The next plan rereads the bucket state.
            TryAgain::StaleEpoch(_) => Ok(()),
            TryAgain::Moved(_) => router.reload_map().await,
            TryAgain::NeedsAllowance(account, needs) => {
                router.make_room(account, group.id, needs).await
            }
            TryAgain::NotYet => {
                clock::sleep(RECORD_POLL_INTERVAL).await;
                Ok(())
            }
            again => Err(KvError::Unavailable(format!("{}: {again}", group.id))),
        }
    })
}

// ---- the record, and the participants ----

/// Writes the abort to the record. Returns the record's resulting state, which may be a commit.
pub async fn abort(router: &Router, txn: &TxnRef) -> Result<TxnState, KvError> {
    let coordinator = router.groups.get(txn.id.coordinator)?;
    let body = Body::Aborted(wire::Aborted {
        txn: Some(txn.to_row()),
    });
    match coordinator.propose_idempotent(body).await? {
        ApplyResult::Done(Done::Txn(state)) => Ok(state),
        other => Err(KvError::Unavailable(format!("{}: {other}", txn.id))),
    }
}

/// Sends a decision to all participants and drops the record.
pub(crate) async fn finish_everywhere(
    router: &Router,
    txn: &TxnRef,
    state: TxnState,
) -> Result<(), KvError> {
    let mut committed = None;
    if state == TxnState::Committed {
        // Without a record, every participant has the decision.
        let Some(record) = read_record(router, txn).await? else {
            return Ok(());
        };
        committed = Some(record.prepared);
    }
    let committed = committed.as_ref();
    let others = txn
        .participants
        .iter()
        .filter(|group| **group != txn.id.coordinator);
    let sent = others.map(|group| send_decision(router, *group, txn, committed));
    let sent: Result<(), KvError> = join_all(sent).await.into_iter().collect();
    minikv_base::planted!("record-dropped-unconfirmed", Ok(()), sent)?;
    drop_record(router, txn).await
}

/// `committed` is `TxnRecord::prepared`, or `None` for an abort.
pub(super) async fn send_decision(
    router: &Router,
    group: GroupId,
    txn: &TxnRef,
    committed: Option<&FeedToken>,
) -> Result<(), KvError> {
    let member = router.groups.get(group)?;
    match member
        .propose(finish(txn, committed), &[], WriteKind::Releasing)
        .await?
    {
        ApplyResult::Done(_) => Ok(()),
        other => Err(KvError::Unavailable(format!("{group}: {other}"))),
    }
}

fn finish(txn: &TxnRef, committed: Option<&FeedToken>) -> Body {
    Body::Finish(wire::Finish {
        txn: Some(txn_name(txn.id)),
        committed: committed.is_some(),
        prepared: committed.and_then(in_entry),
    })
}

/// An older cluster version has no positions, and must not get the field.
pub(super) fn in_entry(prepared: &FeedToken) -> Option<row::FeedToken> {
    (!prepared.positions().is_empty()).then(|| prepared.to_row())
}

/// Drops the record. All participants must have the decision.
pub(super) async fn drop_record(router: &Router, txn: &TxnRef) -> Result<(), KvError> {
    // This command is sent in our session, so it also tells the group that the transaction's own
    // sequence is closed. Only then may the record be dropped.
    send_decision(router, txn.id.coordinator, txn, None).await?;
    let coordinator = router.groups.get(txn.id.coordinator)?;
    let confirmed = txn.participants.iter().map(|group| u32::from(group.0));
    let body = Body::DropTxn(wire::DropTxn {
        txn: Some(txn_name(txn.id)),
        confirmed: confirmed.collect(),
    });
    coordinator.propose_idempotent(body).await.map(drop)
}
