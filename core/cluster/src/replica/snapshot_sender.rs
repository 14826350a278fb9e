//! Sending a snapshot to a member that lags behind the log: the leader's side.
//!
//! ```text
//!   leader                                        member that lags
//!     Install (vote, manifest) ──────────────────>  repeated until the member responds "done"
//!     <──────────────────────── Piece, Payloads     the member requests missing data, in any order
//!     PieceOf, PayloadsOf ───────────────────────>
//! ```
//! The receiver pulls, because messages can be lost, duplicated and reordered: it repeats requests
//! for missing data, and the leader does not track its progress.
//!
//! Always true:
//! * all responses come from one checkpoint. Open handles keep its files readable exactly as long
//!   as it is being sent, regardless of merges and writes;
//! * the log after the checkpoint is retained during the transfer and for a while afterward, unless
//!   the disk is nearly full;
//! * the leader gives up on a receiver that does not respond for `MEMBER_TIMEOUT`. openraft
//!   restarts with the newest checkpoint;
//! * a receiver continues an earlier transfer only if this leader's log contains the last entry of that
//!   checkpoint. After a recovery from quorum loss, the two histories might differ;
//! * a payload that a later entry dropped need not be sent. A reader on the receiver first waits
//!   for that later entry.
//!
//! Elsewhere: the member's side (`snapshot_receiver`, `group::install`).

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::clock::Instant;
use minikv_base::env::{clock, task};
use minikv_base::ids::{GroupId, NodeId, PayloadId};
use minikv_base::types::KvError;
use minikv_proto::peer::{self, payload, peer_request, reply};
use minikv_storage::engine::EngineError;
use minikv_storage::engine::export::Export;
use minikv_storage::log::{LogError, LogItem};
use parking_lot::Mutex;

use super::peers::{PeerError, Peers};
use crate::store::{LocalStore, ReadItemError};

/// Approximate file bytes per message.
pub(super) const PIECE_BYTES: usize = 256 << 10;
/// Approximate payload bytes per message. The last payload may exceed the limit.
const PAYLOAD_BYTES: usize = 256 << 10;
/// The timeout for the response to one `Install`.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between `Install` messages.
const INSTALL_INTERVAL: Duration = Duration::from_millis(100);
/// The transfer is abandoned if the receiver does not respond for this long.
pub(crate) const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);
/// The log after a checkpoint is retained for this long after the last message from its receiver.
const KEEP_LOG_FOR: Duration = Duration::from_secs(10);

/// Maps each index from which the log is retained to the time when that retention expires.
type KeptLog = Arc<Mutex<BTreeMap<u64, Instant>>>;

/// Why a snapshot was not sent or not received. Nothing of it was installed; the leader offers its newest checkpoint again.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The receiver's disk is too full.
    #[error("not enough free space for a checkpoint of {bytes} bytes: {free} bytes are free")]
    NoRoom { free: u64, bytes: u64 },
    /// The leader does not respond.
    #[error(transparent)]
    Peer(#[from] PeerError),
    /// The leader has dropped this checkpoint.
    #[error("checkpoint {0} is no longer available")]
    Gone(u64),
    /// The response does not match the request.
    #[error("{0}")]
    Unexpected(String),
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Disk(#[from] Arc<io::Error>),
    /// The leader could not read a payload now.
    #[error(transparent)]
    Payload(#[from] KvError),
}

impl From<io::Error> for SnapshotError {
    fn from(error: io::Error) -> SnapshotError {
        SnapshotError::Disk(Arc::new(error))
    }
}

/// A checkpoint of this replica, available for as long as a handle to it exists.
pub struct OutgoingSnapshot {
    group: GroupId,
    export: Export,
    store: Arc<LocalStore>,
    /// The index of the checkpoint's last entry.
    index: u64,
    kept_log: KeptLog,
    last_asked: Mutex<Instant>,
}

/// Checkpoints that are being sent, by generation: a number that this node never uses twice.
#[derive(Default)]
pub struct OutgoingSnapshots {
    by_generation: Mutex<BTreeMap<u64, Weak<OutgoingSnapshot>>>,
    kept_log: KeptLog,
}

impl OutgoingSnapshots {
    /// Lets other members fetch a checkpoint until the last handle on it is dropped.
    pub fn register(
        &self,
        group: GroupId,
        index: u64,
        export: Export,
        store: Arc<LocalStore>,
    ) -> Arc<OutgoingSnapshot> {
        let mut all = self.by_generation.lock();
        all.retain(|_, snapshot| snapshot.strong_count() > 0);
        let generation = export.info().generation;
        if let Some(snapshot) = all.get(&generation).and_then(Weak::upgrade) {
            return snapshot;
        }
        let snapshot = Arc::new(OutgoingSnapshot {
            group,
            export,
            store,
            index,
            kept_log: self.kept_log.clone(),
            last_asked: Mutex::new(clock::now()),
        });
        all.insert(generation, Arc::downgrade(&snapshot));
        snapshot
    }

    /// Returns the index after which the log must be retained, because a replica is fetching the
    /// checkpoint at that index or has just installed it. Otherwise a large group under steady
    /// writes would purge the log before a snapshot arrives, and send snapshots forever.
    pub(crate) fn keeps_log_from(&self) -> Option<u64> {
        let now = clock::now();
        let mut kept_log = self.kept_log.lock();
        kept_log.retain(|_, until| *until > now);
        kept_log.keys().next().copied()
    }

    fn find(&self, checkpoint: u64) -> Result<Arc<OutgoingSnapshot>, SnapshotError> {
        let snapshot = self
            .by_generation
            .lock()
            .get(&checkpoint)
            .and_then(Weak::upgrade);
        snapshot.ok_or(SnapshotError::Gone(checkpoint))
    }

    /// Handles a request for a piece of a file.
    pub async fn piece(&self, asked: peer::Piece) -> Result<peer::PieceOf, SnapshotError> {
        let snapshot = self.find(asked.checkpoint)?;
        *snapshot.last_asked.lock() = clock::now();
        let bytes = snapshot.piece(asked.file as usize, asked.at).await?;
        Ok(peer::PieceOf { bytes })
    }

    /// Handles a request for payloads.
    pub async fn payloads(&self, asked: peer::Payloads) -> Result<peer::PayloadsOf, SnapshotError> {
        let snapshot = self.find(asked.checkpoint)?;
        *snapshot.last_asked.lock() = clock::now();
        let payloads = snapshot.payloads(&asked.names).await?;
        Ok(peer::PayloadsOf { payloads })
    }
}

impl OutgoingSnapshot {
    pub fn export(&self) -> &Export {
        &self.export
    }

    /// Reads a piece of a checkpoint file, in whole blocks.
    pub async fn piece(&self, file: usize, at: u64) -> Result<Bytes, EngineError> {
        let export = self.export.clone();
        task::blocking(move || export.read(file, at, PIECE_BYTES)).await
    }

    /// Reads the named payloads in order, as many as fit into a message.
    pub async fn payloads(
        &self,
        names: &[peer::PayloadName],
    ) -> Result<Vec<peer::Payload>, SnapshotError> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        for name in names {
            let id = PayloadId {
                group: self.group,
                index: name.index,
                term: name.term,
            };
            let what = match self.store.read_item(LogItem::Payload(id)).await {
                Ok(content) => {
                    bytes += content.len();
                    Some(payload::What::Bytes(content))
                }
                Err(ReadItemError::Absent(_)) => None,
                Err(ReadItemError::Other(KvError::Damaged(what))) => {
                    Some(payload::What::Damaged(what))
                }
                Err(ReadItemError::Other(error)) => return Err(error.into()),
            };
            found.push(peer::Payload { what });
            if bytes >= PAYLOAD_BYTES {
                break;
            }
        }
        Ok(found)
    }

    /// Holds the snapshot until it has not been requested for `MEMBER_TIMEOUT`.
    pub async fn hold(self: Arc<Self>) {
        *self.last_asked.lock() = clock::now();
        loop {
            let asked = *self.last_asked.lock();
            if clock::now() - asked > MEMBER_TIMEOUT {
                return;
            }
            self.keep_log(self.index, asked + KEEP_LOG_FOR);
            clock::sleep(MEMBER_TIMEOUT / 10).await;
        }
    }

    /// Builds the message that offers this snapshot to a member.
    pub fn offer(&self, vote: peer::RaftVote) -> peer::Install {
        peer::Install {
            vote: Some(vote),
            checkpoint: self.export.info().generation,
            manifest: self.export.manifest(),
            ..peer::Install::default()
        }
    }

    /// Has `to` install the snapshot or, with `may_resume`, one that it has already begun to fetch.
    /// Fails if `to` stops responding.
    pub(crate) async fn send(
        &self,
        peers: &dyn Peers,
        to: NodeId,
        vote: peer::RaftVote,
        may_resume: bool,
    ) -> Result<SnapshotSent, PeerError> {
        let mut offer = peer::Install {
            may_resume,
            ..self.offer(vote)
        };
        let mut last_heard = clock::now();
        loop {
            let first_needed = offer
                .resume
                .map_or(self.index, |at| at.index.min(self.index));
            self.keep_log(first_needed, last_heard + KEEP_LOG_FOR);
            let asked = peer_request::What::Install(offer.clone());
            match peers.ask(to, self.group, asked, ANSWER_TIMEOUT).await {
                Ok(reply::What::Installed(answer)) => {
                    last_heard = clock::now();
                    if let Some(vote) = answer.vote {
                        self.keep_log_after(self.index);
                        return Ok(SnapshotSent::Installed(vote));
                    }
                    if !answer.failed.is_empty() {
                        return Err(PeerError::other(to, answer.failed));
                    }
                    offer.resume = answer.earlier.filter(|at| self.has_log_after(at));
                    if let Some(at) = offer.resume.filter(|_| answer.earlier_installed) {
                        return Ok(SnapshotSent::EarlierInstalled(at));
                    }
                    if offer.may_resume && offer.resume != answer.earlier {
                        offer.may_resume = false;
                        continue;
                    }
                }
                Err(error) if clock::now() - last_heard > MEMBER_TIMEOUT => return Err(error),
                _ => {}
            }
            clock::sleep(INSTALL_INTERVAL).await;
        }
    }

    /// Whether this entry is part of this replica's history, and no later one has been purged.
    fn has_log_after(&self, at: &peer::LogId) -> bool {
        let log = &self.store.log;
        let known = [
            log.entry_id(self.group, at.index),
            log.log_state(self.group).purged,
        ];
        known
            .iter()
            .flatten()
            .any(|id| (id.term, id.index) == (at.term, at.index))
    }

    /// Retains the log after `index` for the next `KEEP_LOG_FOR`.
    pub(crate) fn keep_log_after(&self, index: u64) {
        self.keep_log(index, clock::now() + KEEP_LOG_FOR);
    }

    fn keep_log(&self, index: u64, until: Instant) {
        let mut kept_log = self.kept_log.lock();
        let kept = kept_log.entry(index).or_insert(until);
        *kept = until.max(*kept);
    }
}

/// How a transfer ended.
pub(crate) enum SnapshotSent {
    /// The member installed the snapshot, and now has this vote.
    Installed(peer::RaftVote),
    /// The member installed a snapshot that was offered earlier, which ends at this entry.
    EarlierInstalled(peer::LogId),
}

/// Where the pieces of a checkpoint come from.
pub trait SnapshotSource: Send + Sync {
    fn piece(&self, file: usize, at: u64) -> BoxFuture<'_, Result<Bytes, SnapshotError>>;
    /// Fetches a prefix of the named payloads, at least one.
    fn payloads(
        &self,
        names: Vec<peer::PayloadName>,
    ) -> BoxFuture<'_, Result<Vec<peer::Payload>, SnapshotError>>;
}

/// Serves a snapshot to a receiver in the same process.
impl SnapshotSource for OutgoingSnapshot {
    fn piece(&self, file: usize, at: u64) -> BoxFuture<'_, Result<Bytes, SnapshotError>> {
        Box::pin(async move { Ok(self.piece(file, at).await?) })
    }

    fn payloads(
        &self,
        names: Vec<peer::PayloadName>,
    ) -> BoxFuture<'_, Result<Vec<peer::Payload>, SnapshotError>> {
        Box::pin(async move { self.payloads(&names).await })
    }
}
