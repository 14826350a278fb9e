//! Coordinates the transaction that creates a bucket snapshot.
//!
//! ```text
//!   every group responds ── begin ── prepare in each data group ── commit ── finish
//!                                       ^── resolve its intents ──┘
//! ```
//! Always true:
//! * the record exists before any write is blocked, because a writer aborts a transaction without one;
//! * it counts as older than any other transaction, so those that it blocks abort and wait for it;
//! * it commits only if every group has taken its cuts within `PREPARE_TIMEOUT`.
//!
//! Elsewhere: the rules (`state::bucket_snapshots`). After a crash, blocked writers and sweepers
//! finish it like any other transaction (`txn::resolver`).

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, try_join_all};
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::{random, task};
use minikv_base::ids::{BucketId, GroupId, TxnId};
use minikv_base::types::{KvError, Refusal};
use minikv_proto::bucket_snapshot::{Begin, BucketSnapshot, Prepare, command::What};
use minikv_proto::entry as wire;
use minikv_state::apply_result::{ApplyResult, Done, TryAgain};
use minikv_state::bucket_snapshots::catalog::{SnapshotError, is_valid_name};
use minikv_state::bucket_snapshots::cuts;
use minikv_state::entry::Body;
use minikv_state::intent::{TxnRef, TxnState, txn_name};
use minikv_state::{command, read};
use minikv_storage::log::WriteKind;
use time::{OffsetDateTime, PrimitiveDateTime};

use crate::group::Group;
use crate::group::propose::Ticket;
use crate::shard::router::Router;
use crate::txn::resolver;

const PREPARE_TIMEOUT: Duration = Duration::from_secs(3);
/// A full disk does not stop a schedule, whose rotation is what frees space.
const KIND: WriteKind = WriteKind::Releasing;

#[derive(Clone, Copy)]
pub(crate) enum NewSnapshot<'a> {
    Named(&'a str),
    Unnamed,
    /// The schedule's next snapshot, if the one with this ID is still its last.
    ScheduledAfter(u64),
}

impl Router {
    pub(crate) fn create_snapshot<'a>(
        self: &'a Arc<Self>,
        bucket: BucketId,
        new: NewSnapshot<'a>,
    ) -> BoxFuture<'a, Result<BucketSnapshot, SnapshotError>> {
        Box::pin(async move {
            if matches!(new, NewSnapshot::Named(name) if !is_valid_name(name)) {
                return Err(SnapshotError::InvalidName);
            }
            let deadline = clock::now() + PREPARE_TIMEOUT;
            loop {
                let creation = before(deadline, Creation::plan(self, bucket, new)).await?;
                let snapshot = creation.snapshot.clone();
                // In its own task, so that a client that disconnects cannot leave the bucket closed.
                let created = in_background(self, creation.run(deadline)).await;
                let created = created
                    .map_err(|_| KvError::Unknown("the snapshot was interrupted".to_owned()))?;
                match created.map_err(SnapshotError::from) {
                    // Another snapshot was created in the same second.
                    Err(SnapshotError::NameTaken) if !matches!(new, NewSnapshot::Named(_)) => {}
                    created => return created.map(|()| snapshot),
                }
            }
        })
    }
}

struct Creation {
    router: Arc<Router>,
    bucket: BucketId,
    snapshot: BucketSnapshot,
    last_id: u64,
    txn: TxnRef,
    ticket: Ticket,
}

impl Creation {
    async fn plan(
        router: &Arc<Router>,
        bucket: BucketId,
        new: NewSnapshot<'_>,
    ) -> Result<Creation, KvError> {
        // No write is blocked while a group is offline, or must first wake up.
        let probes = router
            .data_groups()?
            .into_iter()
            .map(|group| async move { group.query(|view| read::facts(view, bucket)).await });
        try_join_all(probes).await?;
        let created_ms = router.cluster_cache.now_ms();
        let name = if let NewSnapshot::Named(name) = new {
            name.to_owned()
        } else {
            let known = router.bucket_snapshots(bucket).await?;
            default_name(created_ms, |name| known.by_name(name).is_some())
        };
        let (scheduled, last_id) = match new {
            NewSnapshot::ScheduledAfter(last_id) => (true, last_id),
            NewSnapshot::Named(_) | NewSnapshot::Unnamed => (false, 0),
        };
        let ticket = router.directory()?.ticket().await?;
        let txn = TxnRef {
            id: TxnId {
                coordinator: GroupId::DIRECTORY,
                session: ticket.session(),
                sequence: ticket.number(),
            },
            age_ms: 0,
            participants: [GroupId::DIRECTORY]
                .into_iter()
                .chain(router.map().groups())
                .collect(),
        };
        let snapshot = BucketSnapshot {
            id: random::u64().max(1),
            name,
            created_ms,
            scheduled,
        };
        Ok(Creation {
            router: router.clone(),
            bucket,
            snapshot,
            last_id,
            txn,
            ticket,
        })
    }

    async fn run(self, deadline: Instant) -> Result<(), KvError> {
        let committed = match before(deadline, self.begin()).await {
            // It has left nothing to abort.
            Err(refused @ KvError::Refused(_)) => return Err(refused),
            Err(error) => Err(error),
            Ok(epoch) => self.prepare_and_commit(epoch, deadline).await,
        };
        if committed.is_ok() {
            self.finish(Some(TxnState::Committed)).await;
        } else {
            // The response does not wait for the group that made it fail.
            in_background(&self.router.clone(), self.finish(None));
        }
        committed
    }

    /// Returns the bucket's epoch, which cannot change until the decision.
    async fn begin(&self) -> Result<u64, KvError> {
        let begin = Begin {
            txn: Some(self.txn.to_row()),
            snapshot: Some(self.snapshot.clone()),
            last_id: self.last_id,
        };
        let body = command::bucket_snapshot(self.bucket, What::Begin(begin));
        let directory = self.router.directory()?;
        loop {
            match directory
                .propose_with_ticket(&self.ticket, body.clone(), &[], KIND)
                .await?
            {
                ApplyResult::Done(Done::Number(epoch)) => return Ok(epoch),
                other => self.unblock(&directory, other).await?,
            }
        }
    }

    async fn prepare_and_commit(&self, epoch: u64, deadline: Instant) -> Result<(), KvError> {
        let groups = self.router.data_groups()?.into_iter();
        before(
            deadline,
            try_join_all(groups.map(|group| self.prepare(group, epoch))),
        )
        .await?;
        let commit = Body::Commit(wire::Commit {
            txn: Some(txn_name(self.txn.id)),
            receipt: None,
            prepared: None,
        });
        match self.router.directory()?.propose(commit, &[], KIND).await? {
            ApplyResult::Done(Done::Txn(TxnState::Committed)) => Ok(()),
            // A blocked writer has stopped waiting.
            ApplyResult::Refused(Refusal::Aborted) => Err(timed_out()),
            other => Err(KvError::Unknown(format!("group 0: {other}"))),
        }
    }

    async fn prepare(&self, group: Arc<Group>, epoch: u64) -> Result<(), KvError> {
        let prepare = Prepare {
            txn: Some(self.txn.to_row()),
            id: self.snapshot.id,
            epoch,
        };
        let body = command::bucket_snapshot(self.bucket, What::Prepare(prepare));
        loop {
            match group.propose(body.clone(), &[], KIND).await? {
                ApplyResult::Done(Done::More(false)) => return Ok(()),
                ApplyResult::Done(Done::More(true)) => {
                    let holders = group.query(|view| cuts::holders(view, self.bucket)).await?;
                    try_join_all(
                        holders
                            .iter()
                            .map(|txn| resolver::resolve_now(&self.router, &group, txn)),
                    )
                    .await?;
                }
                ApplyResult::TryAgain(TryAgain::NotYet) => {
                    let why = format!("{} is still cleaning up deleted snapshots", group.id);
                    return Err(KvError::Unavailable(why));
                }
                other => self.unblock(&group, other).await?,
            }
        }
    }

    /// Succeeds if the command with this result should be proposed again.
    async fn unblock(&self, group: &Group, result: ApplyResult) -> Result<(), KvError> {
        match result {
            ApplyResult::Refused(refusal) => Err(refusal.into()),
            ApplyResult::TryAgain(again @ (TryAgain::Blocked(_) | TryAgain::FactsBehind(_))) => {
                resolver::handle_try_again(&self.router, group, again).await
            }
            other => Err(KvError::Unavailable(format!("{}: {other}", group.id))),
        }
    }

    /// Sends the decision to every group. If none is known, it first tries to abort.
    async fn finish(self, decision: Option<TxnState>) {
        let Creation {
            router,
            txn,
            ticket,
            ..
        } = self;
        // The record can be dropped only once its sequence is closed.
        drop(ticket);
        let finished = async {
            let state = match decision {
                Some(state) => state,
                None => resolver::abort(&router, &txn).await?,
            };
            resolver::finish_everywhere(&router, &txn, state).await
        };
        if let Err(error) = finished.await {
            tracing::debug!(txn = %txn.id, %error, "could not finish a snapshot; leaving it to the sweeper");
        }
    }
}

fn in_background<T: Send + 'static>(
    router: &Arc<Router>,
    work: impl Future<Output = T> + Send + 'static,
) -> task::JoinHandle<T> {
    let router = router.clone();
    router.background.begin();
    task::spawn(async move {
        let result = work.await;
        router.background.end();
        result
    })
}

/// Runs a step that precedes the commit. If it fails in any way, no snapshot is created.
async fn before<T>(
    deadline: Instant,
    step: impl Future<Output = Result<T, KvError>>,
) -> Result<T, KvError> {
    clock::timeout_at(deadline, step)
        .await
        .map_err(|_| timed_out())?
        .map_err(resolver::not_ours)
}

fn timed_out() -> KvError {
    let why =
        "no snapshot was created, because a group did not respond in time; run `minikv status`";
    KvError::Unavailable(why.to_owned())
}

/// The time in UTC, with a number if that name is taken.
fn default_name(now_ms: u64, is_taken: impl Fn(&str) -> bool) -> String {
    let now = OffsetDateTime::from_unix_timestamp((now_ms / 1000) as i64)
        .unwrap_or(PrimitiveDateTime::MAX.assume_utc());
    let (year, month, day) = (now.year(), u8::from(now.month()), now.day());
    let (hour, minute, second) = now.to_hms();
    let time = format!("{year}-{month:02}-{day:02}T{hour:02}-{minute:02}-{second:02}Z");
    let (mut name, mut number) = (time.clone(), 1);
    while is_taken(&name) {
        number += 1;
        name = format!("{time}-{number}");
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_name_is_the_time_in_utc() {
        let name = |ms| default_name(ms, |_| false);
        assert_eq!(name(0), "1970-01-01T00-00-00Z");
        assert_eq!(name(951_868_799_999), "2000-02-29T23-59-59Z");
        assert_eq!(name(4_107_542_400_000), "2100-03-01T00-00-00Z");
        assert!(name(u64::MAX).ends_with("9999-12-31T23-59-59Z"));
    }
}
