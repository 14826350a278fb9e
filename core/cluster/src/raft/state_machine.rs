//! openraft's state machine: passes committed entries to this node's replica, makes checkpoints of it, installs snapshots.
//!
//! Always true:
//! * entries are applied in order, each once, and only after this node has fsynced that very record (`log` waits for it);
//! * a command's response is sent after its changes are in the engine;
//! * a checkpoint holds the rows between two entries: it begins here, on the task that applies entries.

use std::io;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt, stream};
use minikv_base::env::{clock, task};
use minikv_storage::engine::{CheckpointInfo, EngineError};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, RaftSnapshotBuilder, Snapshot, SnapshotMeta};
use parking_lot::Mutex;

use super::log::RaftLog;
use super::read_ahead::is_unloaded;
use super::types::{
    Committed, RaftLogId, RaftMembership, RaftResponse, RaftStoredMembership, Types, from_log_id,
};
use crate::replica::snapshot_receiver::{self, ReceivedSnapshot};
use crate::replica::snapshot_sender::OutgoingSnapshot;
use crate::replica::{AppliedMark, CommittedEntry, EntryError, Replica, Round};

/// The maximum number of entries per engine write. All their responses wait for that write.
const MAX_ROUND_ENTRIES: usize = 64;
const MAX_ROUND_BYTES: usize = 1 << 20;

pub(crate) type RaftSnapshot = Snapshot<Committed, RaftMembership, SnapshotData>;
type Meta = SnapshotMeta<Committed, RaftMembership>;
type Responder = openraft::storage::ApplyResponder<Types>;

/// The snapshot data type for openraft.
pub enum SnapshotData {
    /// This member's newest checkpoint, from which another member fetches the data that it lacks.
    Outgoing(Arc<OutgoingSnapshot>),
    /// Another member's checkpoint, durable here with all data that it references.
    Received(Box<ReceivedSnapshot>),
}

fn outgoing_snapshot(replica: &Replica) -> io::Result<RaftSnapshot> {
    let outgoing = replica.outgoing_snapshot();
    let meta = snapshot_meta(outgoing.export().info().applied.as_ref())?;
    Ok(Snapshot {
        meta,
        snapshot: SnapshotData::Outgoing(outgoing),
    })
}

pub(crate) fn received_snapshot(received: ReceivedSnapshot) -> io::Result<RaftSnapshot> {
    Ok(Snapshot {
        meta: snapshot_meta(received.prepared.applied())?,
        snapshot: SnapshotData::Received(Box::new(received)),
    })
}

/// See the file header.
#[derive(Clone)]
pub struct StateMachine {
    replica: Arc<Replica>,
    /// The sequence number of this state machine on its replica. Only the newest one may apply
    /// entries.
    driver: u64,
}

impl StateMachine {
    pub fn new(replica: Arc<Replica>) -> StateMachine {
        let driver = replica.new_driver();
        StateMachine { replica, driver }
    }

    /// Frees the memtable in the middle of a backlog, which openraft would not interrupt for a
    /// checkpoint. openraft does not learn of this one, so it purges the log only after the next.
    async fn checkpoint_now(&self) -> io::Result<()> {
        let replica = self.replica.clone();
        let Some(writing) = replica
            .drive(self.driver)
            .map(|_driving| replica.begin_checkpoint())
        else {
            return Ok(());
        };
        let ended = task::spawn(async move { replica.checkpoint_ended(writing.await) });
        ended
            .await
            .map_err(|error| io::Error::other(error.to_string()))
    }
}

/// The same entries, with the commands that `read_ahead` has unloaded.
pub(super) fn reloaded(
    replica: &Arc<Replica>,
    entries: impl Stream<Item = io::Result<EntryResponder<Types>>> + Unpin,
) -> impl Stream<Item = io::Result<EntryResponder<Types>>> {
    let state = (entries, Vec::new().into_iter());
    stream::unfold(state, move |(mut entries, mut following)| async move {
        let mut next = entries.next().await?;
        if let Ok((entry, _)) = &mut next
            && is_unloaded(entry)
        {
            match Box::pin(RaftLog::new(replica).reload(entry.log_id, &mut following)).await {
                Ok(loaded) => *entry = loaded,
                Err(error) => next = Err(io::Error::other(error)),
            }
        }
        Some((next, (entries, following)))
    })
}

/// An applied mark in openraft's types.
pub(crate) fn meta_of(mark: &AppliedMark) -> io::Result<(Option<RaftLogId>, RaftStoredMembership)> {
    let membership = match mark.membership.is_empty() {
        true => RaftStoredMembership::default(),
        false => crate::raft::types::decode_stored_membership(mark.membership.clone())?,
    };
    Ok((mark.at.map(from_log_id), membership))
}

fn snapshot_meta(applied: Option<&Bytes>) -> io::Result<Meta> {
    let mark = AppliedMark::decode(applied)?;
    let (last_log_id, last_membership) = meta_of(&mark)?;
    Ok(SnapshotMeta {
        last_log_id,
        last_membership,
    })
}

/// Converts an entry to the replica's types, and returns its membership, if any.
pub(crate) fn committed_entry(
    entry: crate::raft::types::RaftEntry,
) -> (CommittedEntry, Option<Bytes>) {
    let id = crate::raft::types::to_log_id(&entry.log_id);
    let (command, membership) = match entry.payload {
        EntryPayload::Blank => (None, None),
        EntryPayload::Normal(command) => (Some(command.bytes), None),
        EntryPayload::Membership(membership) => {
            let stored = RaftStoredMembership::new(Some(entry.log_id), membership);
            (
                None,
                Some(crate::raft::types::encode_stored_membership(&stored)),
            )
        }
    };
    (CommittedEntry { id, command }, membership)
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<RaftLogId>, RaftStoredMembership)> {
        meta_of(&self.replica.mark())
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> io::Result<()>
    where
        Strm: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        let replica = self.replica.clone();
        let mut entries = pin!(reloaded(&replica, entries).fuse());
        let mut next = entries.next().await;
        while let Some(first) = next.take() {
            if replica.is_far_over_budget() {
                self.checkpoint_now().await?;
            }
            let mut answers: Vec<(Option<Responder>, RaftResponse)> = Vec::new();
            let mut item = Some(first);
            let (mut unread, mut unapplied) = (None, None);
            let driving = replica.drive(self.driver);
            let driving = driving.ok_or_else(|| {
                io::Error::other("a newer state machine has taken over this replica")
            })?;
            let mut round = Round::begin(&replica);
            let applied_from = Some(clock::now());
            while let Some(one) = item.take() {
                let (entry, responder) = match one {
                    Ok(one) => one,
                    Err(error) => {
                        unread = Some(error);
                        break;
                    }
                };
                let (entry, membership) = committed_entry(entry);
                match round.apply(entry, membership) {
                    Ok(answer) => {
                        let answer = RaftResponse {
                            answer,
                            applied_from,
                        };
                        answers.push((responder, answer));
                    }
                    Err(error) => {
                        unapplied = Some(error);
                        break;
                    }
                }
                if round.entries() >= MAX_ROUND_ENTRIES || round.bytes() >= MAX_ROUND_BYTES {
                    break;
                }
                // Add more entries to the round only if they are already available.
                item = entries.next().now_or_never().flatten();
            }
            // Entries before a failed one are still written and get their responses.
            round.finish().map_err(io::Error::other)?;
            drop(driving);
            for (responder, answer) in answers {
                if let Some(responder) = responder {
                    responder.send(answer);
                }
            }
            if let Some(error) = unapplied {
                replica.stop(&error);
                return Err(io::Error::other(error));
            }
            if let Some(error) = unread {
                if let Some(cause) = error
                    .get_ref()
                    .and_then(|cause| cause.downcast_ref::<EntryError>())
                {
                    replica.stop(cause);
                }
                return Err(error);
            }
            next = entries.next().await;
            if next.is_some() {
                // The entries are already in memory, so a backlog would otherwise occupy the thread.
                task::yield_now().await;
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        // The checkpoint begins here, between two entries. It is written later, by another task.
        Builder {
            writing: Mutex::new(Some(self.replica.begin_checkpoint())),
            replica: self.replica.clone(),
        }
    }

    async fn install_snapshot(&mut self, meta: &Meta, snapshot: SnapshotData) -> io::Result<()> {
        let received = match snapshot {
            SnapshotData::Received(received) => *received,
            // The snapshot comes from a replica in the same process.
            SnapshotData::Outgoing(outgoing) => {
                let manifest = outgoing.export().manifest();
                let received = snapshot_receiver::receive(&self.replica, &*outgoing, &manifest);
                received.await.map_err(io::Error::other)?
            }
        };
        self.replica.install(received).await?;
        let (at, _) = meta_of(&self.replica.mark())?;
        if at < meta.last_log_id {
            return Err(io::Error::other("a snapshot ends before its last entry"));
        }
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        let durable = self.replica.engine.durable();
        if durable.applied.is_none() {
            return Ok(None);
        }
        outgoing_snapshot(&self.replica).map(Some)
    }
}

/// A checkpoint in progress.
pub struct Builder {
    // In a lock only because openraft wants builders to be `Sync`.
    writing: Mutex<Option<BoxFuture<'static, Result<CheckpointInfo, EngineError>>>>,
    replica: Arc<Replica>,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        let writing = self.writing.get_mut().take();
        let written = match writing {
            Some(writing) => writing.await,
            None => Ok(self.replica.engine.durable()),
        };
        // Do not return the error: openraft would stop permanently over a temporarily full disk.
        // The previous checkpoint remains the newest, and `group::checkpoint` retries.
        self.replica.checkpoint_ended(written);
        outgoing_snapshot(&self.replica)
    }
}
