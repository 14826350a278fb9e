//! Sends the frames of a body to every replica of its group.
//!
//! ```text
//!   frame ──┬── this node ─────────────────> stored ┐
//!           ├── member 2 ── StoreFrame ────> stored ├── a majority has it: the next frame may follow
//!           └── member 3 ── StoreFrame ────> ...    ┘   slower copies continue, at most `LANE_FRAMES` for each member
//! ```
//! Always true:
//! * a frame counts for a replica only after the replica has responded "stored", which it does
//!   after its fsync. If a claim counted a copy that had only been sent, the next crash could lose
//!   the chunk;
//! * at most `LANE_FRAMES` frames of a body are in memory per replica, and all copies of a frame
//!   share one buffer;
//! * every copy has a timeout. An unresponsive or lagging replica delays one body by
//!   `LANE_TIMEOUT`. Each later body waits for that replica for at most a tenth of the body's own
//!   duration, and the replica fetches its missing copies later. `group::laggards` decides when
//!   uploads must wait for it;
//! * the result lists which replica holds which chunk, and the life in which the replica confirmed
//!   it (`receive`). The group's rows decide whether those copies are enough, based on the members
//!   and lives at the time of the claim.
//!
//! Elsewhere: the bounded window (`window`), the list of copies (`tally`).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use futures::future::{BoxFuture, Either, Shared};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task::race;
use minikv_base::env::task::{self, JoinHandle};
use minikv_base::ids::{ChunkId, NodeId, StageId, VShard};
use minikv_base::types::KvError;
use minikv_base::types::content::{ChunkRun, Copies};
use minikv_proto::peer::{self, frame_stored::Outcome, peer_request, reply};
use minikv_state::claim::{ChunkMembers, MAX_COPY_RUNS};
use minikv_state::entry::crc64;
use minikv_state::read;
use minikv_storage::log::{Frame, Permit, Stream};

use super::fetch;
use super::receive::{self, name_of};
use super::tally::join;
use super::window::{Window, WindowSlot};
use crate::group::Group;
use crate::group::laggards::WaitPolicy;
use crate::group::propose::DISK_STALLED;
use crate::replica::peers::PeerError;
use crate::store;
use crate::store::WriteFrameError;
use crate::store::frames::{ChunkLayout, FrameIndex};

/// Maximum number of frames of one body in flight to one replica.
const LANE_FRAMES: usize = 3;
/// Timeout for one response from a replica.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for one copy, including all retries, but not its wait behind the copies of other bodies.
const COPY_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long to wait for a replica whose window is full. After that, frames skip it.
const LANE_TIMEOUT: Duration = Duration::from_millis(250);
/// How long to wait at the end of a body for replicas that are slower than the majority.
const SLOWEST_TIMEOUT: Duration = Duration::from_millis(100);
/// The default timeout of the AWS SDKs.
const MAX_BACKLOG: Duration = Duration::from_secs(60);

/// How this node writes its own copy of a frame.
pub(super) enum LocalCopy {
    /// With an fsync of its own batch.
    Synced(Permit),
    /// With a later fsync (`Replicator::sync`). The frame leaves memory once it is written.
    Deferred(Permit),
    /// Not at all, because the disk is stalled.
    Skipped,
}

/// The members of a group, according to this node's copy of its rows.
async fn membership(group: &Group) -> Result<ChunkMembers, KvError> {
    let members = group.query_stale(read::members).await?;
    Ok(ChunkMembers::of(&members))
}

/// Replicates the frames of one body. See the module documentation.
pub(super) struct Replicator {
    group: Arc<Group>,
    vshard: VShard,
    stage: StageId,
    membership: ChunkMembers,
    window: Arc<Window>,
    began: Instant,
    /// Nanoseconds that this body has waited for window slots.
    waited: AtomicU64,
    /// Resolves when the body has ended, which drops `_end`.
    ended: Shared<oneshot::Receiver<()>>,
    _end: oneshot::Sender<()>,
}

impl Replicator {
    /// The stage must be open.
    pub(super) async fn new(
        group: Arc<Group>,
        vshard: VShard,
        stage: StageId,
    ) -> Result<Replicator, KvError> {
        if !group.is_older_than_answers() {
            // Wait for the entry that opened the stage, so that the local rows show the membership
            // as of that entry or later.
            let timeout = receive::APPLY_TIMEOUT * u32::from(!group.bypasses_stalled_disk());
            let applied = group.wait_until_applied(stage.index, timeout);
            match (applied.await, group.others()) {
                // The local replica is lagging or has left the group, so read the rows from another
                // node.
                (Err(_), Some(others)) => others.note_seen(stage.index),
                (applied, _) => applied?,
            }
        }
        let membership = membership(&group).await?;
        if group.peers.is_some() && group.pressure.laggards.is_look_due(group.id) {
            let missing = group.query_stale(read::missing_copies_by_node).await?;
            group.pressure.laggards.note_missing(group.id, &missing);
        }
        let (end, ended) = oneshot::channel();
        Ok(Replicator {
            ended: ended.shared(),
            _end: end,
            began: clock::now(),
            waited: AtomicU64::new(0),
            window: Window::new(membership.receivers().keys().copied(), LANE_FRAMES),
            group,
            vshard,
            stage,
            membership,
        })
    }

    /// Whether this node has the group's only replica.
    pub(super) fn is_local_only(&self) -> bool {
        self.membership
            .receivers()
            .keys()
            .eq([&self.group.replica.node.0])
    }

    /// Starts the fsync of the deferred frames, once they are written.
    pub(super) async fn sync(&self) {
        self.window.all_slots_free().await;
        self.group.log.request_frame_sync();
    }

    /// Sends a frame to the replicas, after waiting for free slots in their windows. The returned
    /// future resolves when a majority has the frame.
    pub(super) async fn send(
        &self,
        at: FrameIndex,
        bytes: Bytes,
        local: LocalCopy,
    ) -> BoxFuture<'static, Result<(), KvError>> {
        let enough_of = |nodes: &BTreeSet<u64>| self.membership.is_quorum(nodes);
        let patience = |node, is_behind| {
            let timeout = match self.group.patience(node) {
                WaitPolicy::UntilStored => COPY_TIMEOUT,
                _ if is_behind => return None,
                WaitPolicy::Usual => LANE_TIMEOUT,
                WaitPolicy::Little => self.little(),
            };
            Some(clock::sleep(timeout))
        };
        let began = clock::now();
        let slots = self.window.slots(at, enough_of, patience).await;
        let waited = began.elapsed().as_nanos() as u64;
        self.waited.fetch_add(waited, Ordering::Relaxed);
        if slots.len() < self.membership.receivers().len() {
            let sent_to: BTreeSet<NodeId> = slots.iter().map(WindowSlot::node).collect();
            let members = self.membership.receivers().keys().copied().map(NodeId);
            let skipped = members.filter(|node| !sent_to.contains(node));
            skipped.for_each(|node| self.group.pressure.laggards.note_late(node));
        }
        let chunk = ChunkId {
            vshard: self.vshard,
            stage: self.stage,
            ordinal: at.chunk,
        };
        let mut local = Some(local);
        let checksum = FrameChecksum::default();
        let copies: FuturesUnordered<_> = slots
            .into_iter()
            .map(|slot| {
                let frame = Frame {
                    chunk,
                    frame: at.frame,
                    bytes: bytes.clone(),
                };
                let here = slot.node() == self.group.replica.node;
                self.copy(slot, frame, checksum.clone(), local.take_if(|_| here))
            })
            .collect();
        let (here, membership) = (self.group.replica.node, self.membership.clone());
        Box::pin(enough(here, membership, copies))
    }

    /// How long this body may wait for a replica that was recently late.
    fn little(&self) -> Duration {
        let waited = Duration::from_nanos(self.waited.load(Ordering::Relaxed));
        (self.began.elapsed() / 10).saturating_sub(waited)
    }

    /// Sends one copy of a frame in a separate task, so that it finishes and is counted even if the
    /// client disconnects.
    fn copy(
        &self,
        mut slot: WindowSlot,
        frame: Frame,
        checksum: FrameChecksum,
        local: Option<LocalCopy>,
    ) -> JoinHandle<(NodeId, Result<u64, WriteFrameError>)> {
        let (group, node, ended) = (self.group.clone(), slot.node(), self.ended.clone());
        task::spawn(async move {
            let stored = match local {
                Some(LocalCopy::Synced(permit)) => {
                    receive::store_frame(&group, frame, permit).await
                }
                Some(LocalCopy::Deferred(permit)) => {
                    receive::store_frame_deferred(&group, frame, Box::new((permit, slot.detach())))
                        .await
                }
                Some(LocalCopy::Skipped) => {
                    Err(KvError::Unavailable(DISK_STALLED.to_owned()).into())
                }
                None => {
                    let checksum = *checksum.get_or_init(|| crc64(&frame.bytes));
                    // Otherwise the copies of finished bodies would pile up for a slow replica.
                    let given_up = ended.then(|_| clock::sleep(COPY_TIMEOUT));
                    match race(store_on(&group, node, &frame, checksum), given_up).await {
                        Either::Left(stored) => stored,
                        Either::Right(_) => Err(not_in_time(&group, node)),
                    }
                }
            };
            slot.answered(stored.as_ref().ok().copied());
            (node, stored)
        })
    }

    /// Called when all frames are on a majority. Waits briefly for the slowest replicas, then
    /// returns which replica holds which chunks.
    pub(super) async fn finish(self, run: &ChunkRun) -> Result<Vec<Copies>, KvError> {
        // The majority that stored a frame first need not be the one that gets its whole chunk.
        let has_quorum = |copies: &Copies| self.membership.has_quorum(&copies.holders);
        let stored = self
            .window
            .answered_until(|tally| tally.list().iter().all(has_quorum));
        self.group.unless_disk_is_bypassed(stored).await;
        let laggards = &self.group.pressure.laggards;
        let timeout_of = |node| match self.group.patience(node) {
            WaitPolicy::Usual => SLOWEST_TIMEOUT,
            WaitPolicy::Little => self.little().min(SLOWEST_TIMEOUT),
            WaitPolicy::UntilStored => COPY_TIMEOUT,
        };
        let timeout = self.window.unanswered().map(timeout_of).max();
        // A slower replica catches up later from the list of missing copies.
        let answered = self.window.all_answered();
        let answered = clock::timeout(timeout.unwrap_or_default(), answered).await;
        if answered.is_err() {
            let late = self.window.unanswered();
            late.for_each(|node| laggards.note_late(node));
        }
        let list = minikv_base::planted!(
            "copies-told-before-they-are-stored",
            self.all_copies(run),
            self.window.list()
        );
        complete(&self.group, run, list).await
    }
}

/// Rejects an upload whose frames would reach no majority before its client gives up.
pub(crate) fn check_backlog(group: &Group) -> Result<(), KvError> {
    let Some(peers) = &group.peers else {
        return Ok(());
    };
    let replicas = group.replica_nodes();
    let is_overloaded = |node: &NodeId| peers.backlog(*node) > MAX_BACKLOG;
    let Some(overloaded) = replicas.iter().find(|node| is_overloaded(node)) else {
        return Ok(());
    };
    let usable = replicas
        .iter()
        .filter(|node| !is_overloaded(node) && is_responding(group, **node));
    if 2 * usable.count() > replicas.len() {
        return Ok(());
    }
    Err(KvError::SlowDown(format!(
        "other uploads will occupy the link to node {} for more than {} seconds",
        overloaded.0,
        MAX_BACKLOG.as_secs()
    )))
}

/// The CRC64 of a frame, computed once for all peers.
type FrameChecksum = Arc<OnceLock<u64>>;

/// Waits until a majority has a frame or all replicas have responded.
async fn enough(
    here: NodeId,
    membership: ChunkMembers,
    mut copies: FuturesUnordered<JoinHandle<(NodeId, Result<u64, WriteFrameError>)>>,
) -> Result<(), KvError> {
    let mut stored = BTreeSet::new();
    let mut why = None;
    while let Some(copied) = copies.next().await {
        let (node, kept) = copied.map_err(|error| KvError::Unavailable(error.to_string()))?;
        match kept {
            Ok(_) => _ = stored.insert(node.0),
            Err(WriteFrameError::Closed) => why = Some(given_up()),
            Err(WriteFrameError::OtherBytes(what)) => {
                why.get_or_insert(KvError::Damaged(format!("{what} was written twice")));
            }
            // The local error is the most informative.
            Err(WriteFrameError::Failed(error)) if node == here => why = Some(error),
            Err(WriteFrameError::Failed(error)) => _ = why.get_or_insert(error),
        }
        if membership.is_quorum(&stored) {
            return Ok(());
        }
    }
    Err(why.unwrap_or_else(|| {
        KvError::Unavailable("timed out before a majority of replicas stored a frame".to_owned())
    }))
}

fn given_up() -> KvError {
    KvError::Unavailable("the upload was abandoned because no data arrived for too long".to_owned())
}

fn not_in_time(group: &Group, node: NodeId) -> WriteFrameError {
    let why = format!("node {} did not store a frame in time", node.0);
    if is_responding(group, node) {
        return KvError::SlowDown(why).into();
    }
    KvError::Unavailable(why).into()
}

/// Whether the node is busy rather than down. Its short messages do not wait behind frames.
fn is_responding(group: &Group, node: NodeId) -> bool {
    let silence = group
        .peers
        .as_ref()
        .and_then(|peers| peers.since_last_contact(node));
    node == group.replica.node || silence.is_some_and(|silence| silence < COPY_TIMEOUT)
}

/// Stores a frame on another replica and returns that replica's life. Retries until `COPY_TIMEOUT`.
async fn store_on(
    group: &Group,
    node: NodeId,
    frame: &Frame,
    crc64: u64,
) -> Result<u64, WriteFrameError> {
    let Some(peers) = &group.peers else {
        return Err(KvError::Unavailable("this node has no peers".to_owned()).into());
    };
    let what = peer_request::What::StoreFrame(peer::StoreFrame {
        name: Some(name_of(&frame.chunk, frame.frame)),
        crc64,
        bytes: frame.bytes.clone(),
    });
    let mut spent = Duration::ZERO;
    // Allow a slow replica more time, because a retry would make its disk write the frame twice.
    let timeout = match group.patience(node) {
        WaitPolicy::Usual => ANSWER_TIMEOUT,
        WaitPolicy::Little | WaitPolicy::UntilStored => COPY_TIMEOUT,
    };
    loop {
        let began = clock::now();
        let asked = peers.ask(node, group.id, what.clone(), timeout).await;
        spent += began.elapsed().min(timeout);
        let is_busy = asked.as_ref().is_err_and(PeerError::is_busy);
        if asked.is_ok() {
            group.pressure.laggards.note_answer(node);
        }
        let (outcome, life) = match asked {
            Ok(reply::What::FrameStored(stored)) => (stored.outcome(), stored.life),
            _ => (Outcome::Unknown, 0),
        };
        match outcome {
            Outcome::Stored => return Ok(life),
            Outcome::Closed => return Err(WriteFrameError::Closed),
            Outcome::OtherBytes => {
                return Err(WriteFrameError::OtherBytes(format!(
                    "a frame on node {}",
                    node.0
                )));
            }
            Outcome::NoRoom => {
                let why = format!("the disk of node {} is nearly full", node.0);
                return Err(KvError::NoRoom(why).into());
            }
            Outcome::Unknown if spent < COPY_TIMEOUT => {
                clock::sleep(RETRY_DELAY).await;
                spent += RETRY_DELAY;
            }
            Outcome::Unknown if is_busy => {
                return Err(KvError::SlowDown(format!("node {} is busy", node.0)).into());
            }
            Outcome::Unknown => return Err(not_in_time(group, node)),
        }
    }
}

/// Sends additional copies until every chunk of a run is stored on enough of the current members
/// and the list is short enough for a claim. Usually there is nothing to do.
pub async fn complete(
    group: &Arc<Group>,
    run: &ChunkRun,
    mut list: Vec<Copies>,
) -> Result<Vec<Copies>, KvError> {
    let membership = membership(group).await?;
    let is_enough = |list: &[Copies]| {
        let few = list.len() <= MAX_COPY_RUNS;
        few && list
            .iter()
            .all(|copies| membership.has_quorum(&copies.holders))
    };
    for (node, life) in membership.receivers() {
        if is_enough(&list) {
            break;
        }
        for copies in &mut list {
            if copies.holders.get(node) == Some(life) {
                continue;
            }
            if let Some(life) = send_chunks(group, run, copies, NodeId(*node)).await {
                copies.holders.insert(*node, life);
            }
        }
        list = join(list);
    }
    if is_enough(&list) {
        return Ok(list);
    }
    let why = format!("{}: too few replicas stored the data", group.id);
    let members = membership.receivers().keys().copied();
    let responding = members.filter(|node| is_responding(group, NodeId(*node)));
    if membership.is_quorum(&responding.collect()) {
        return Err(KvError::SlowDown(why));
    }
    Err(KvError::Unavailable(why))
}

/// Sends some chunks of a run to one replica. Returns its life if it stored all of them in the same
/// life.
fn send_chunks<'a>(
    group: &'a Arc<Group>,
    run: &'a ChunkRun,
    chunks: &'a Copies,
    to: NodeId,
) -> BoxFuture<'a, Option<u64>> {
    Box::pin(async move {
        let cut = ChunkLayout::of(run.chunk_size)?;
        let mut in_life = None;
        for piece in cut.pieces_of_chunks(run.len, chunks.first..chunks.first + chunks.count) {
            let chunk = ChunkId {
                vshard: run.vshard,
                stage: run.stage,
                ordinal: piece.at.chunk,
            };
            let store = &group.replica.store;
            let bytes = match store.read_frame(run, piece.at, piece.frame_len).await {
                Ok(bytes) => Some(bytes),
                Err(_) => fetch::frame(group, &chunk, piece.at.frame, piece.frame_len as usize)
                    .await
                    .ok(),
            };
            let bytes = bytes?;
            let frame = Frame {
                chunk,
                frame: piece.at.frame,
                bytes,
            };
            let stored = match to == group.replica.node {
                true => store_here(group, frame).await,
                false => store_on(group, to, &frame, crc64(&frame.bytes)).await,
            };
            match stored {
                Ok(life) if *in_life.get_or_insert(life) == life => {}
                other => {
                    let error = match other {
                        Ok(_) => "the node rejoined the group during the copy".to_owned(),
                        Err(error) => error.to_string(),
                    };
                    tracing::debug!(group = %group.id, node = to.0, other = %error, "could not store an additional copy");
                    return None;
                }
            }
        }
        in_life
    })
}

async fn store_here(group: &Group, frame: Frame) -> Result<u64, WriteFrameError> {
    let log = &group.replica.store.log;
    if group.bypasses_stalled_disk() {
        return Err(KvError::Unavailable(DISK_STALLED.to_owned()).into());
    }
    let permit = log.admit(Stream::Blob, frame.bytes.len()).await;
    receive::store_frame(group, frame, permit.map_err(store::log_failed)?).await
}

/// For planted bugs.
#[cfg(feature = "planted")]
impl Replicator {
    /// Reports that every replica holds every chunk.
    fn all_copies(&self, run: &ChunkRun) -> Vec<Copies> {
        vec![Copies {
            first: 0,
            count: run.count,
            holders: self.membership.receivers().clone(),
        }]
    }
}
