//! Linearizable reads: a read sees everything that was acknowledged before it started.
//!
//! ```text
//!   reads:    a   b c   d e f
//!   rounds:   |----1----|---2-----|        round 1 serves a; b to f come while it runs, and wait for round 2
//! ```
//! Always true:
//! * nothing is read until this replica has applied an entry from a term that began after this
//!   process started. The replica's rows then hold everything that was committed before that entry;
//! * with several voters, a read first compares the voters' terms (`confirm`). If that fails, it waits
//!   for one of openraft's rounds (ReadIndex) that starts after the read arrived. One round runs at a
//!   time, and all reads that arrive in the meantime share the next;
//! * a follower gets the index from the leader and serves the read from its own replica once it has
//!   applied that entry;
//! * a single voter needs no round, because it acknowledges a command only after applying it;
//! * a group that is read-only due to damage still serves reads. A damaged row causes an error that
//!   names it, never "no such key";
//! * a replica whose rows lack acknowledged entries serves nothing, because it cannot know which
//!   keys they changed.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::sync::Mutex;
use minikv_base::env::task::race;
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::steps::{self, WaitStep};
use minikv_base::types::KvError;
use minikv_proto::peer::{self, peer_request, read_at, reply};
use minikv_storage::engine::View;

use super::confirm::ReadPosition;
use super::{Group, MemberStatus};
use crate::raft::RaftError;
use crate::raft::handle::RaftHandle;
use crate::raft::held_commits::MAX_HOLD;
use crate::replica::peers::{PeerError, Peers};

/// How long a read may take to find a leader with a majority and wait for this replica to catch up.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// A replica that does not apply the entry that a read needs within this time counts as behind
/// (`other_nodes`).
const BEHIND_TIMEOUT: Duration = Duration::from_millis(700);
/// How long the leader may take to run a round and respond.
const LEADER_ANSWER_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How often a follower checks whether the entry that a read needs has arrived.
const COMMIT_GRACE: Duration = Duration::from_millis(1);
/// Delay between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Why no read index is available yet. A later attempt may succeed.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ReadIndexError {
    #[error("no leader is known")]
    NoLeader,
    /// This node is the leader, but a majority did not confirm it.
    #[error(transparent)]
    NotConfirmed(#[from] RaftError),
    #[error("timed out waiting for the leader's own replica")]
    Timeout,
    #[error(transparent)]
    Peer(#[from] PeerError),
    /// The queried node is not the leader, or a majority did not confirm it.
    #[error("{0}")]
    Refused(String),
    #[error("the leader returned no read index")]
    NoIndex,
    #[error("the replica has stopped: {0}")]
    Stopped(String),
}

type IndexFuture = BoxFuture<'static, Result<u64, ReadIndexError>>;
type Round = Shared<IndexFuture>;

/// Confirmation rounds, shared by reads.
#[derive(Default)]
pub(crate) struct Rounds {
    inner: Mutex<RoundState>,
}

#[derive(Default)]
struct RoundState {
    /// The round in progress. It has already started, so new reads cannot join it.
    running: Option<Round>,
    /// The next round, which begins when the running one ends.
    next: Option<Round>,
}

impl Rounds {
    /// Joins the next round. If no other read is waiting for it yet, the round will run `confirm`.
    pub fn join(self: &Arc<Self>, confirm: impl FnOnce() -> IndexFuture + Send + 'static) -> Round {
        let mut both = self.inner.lock();
        minikv_base::planted!("joined-read-round" => if let Some(running) = both.unfinished() { return running });
        if let Some(next) = &both.next {
            return next.clone();
        }
        let running = both.running.clone();
        let rounds = Arc::downgrade(self);
        let round = async move {
            if let Some(running) = running {
                // Ignore the running round's result, which concerns only that round's readers.
                let _ = running.await;
            }
            if let Some(rounds) = rounds.upgrade() {
                let mut both = rounds.inner.lock();
                both.running = both.next.take();
            }
            confirm().await
        };
        let round = round.boxed().shared();
        both.next = Some(round.clone());
        round
    }
}

impl Group {
    /// Waits until reading the engine is linearizable.
    pub(crate) async fn confirm_read(&self) -> Result<(), KvError> {
        if self.is_remote() {
            return Err(KvError::Unavailable(format!(
                "{} has no replica on this node",
                self.id
            )));
        }
        match self.status() {
            MemberStatus::Starting => {
                return Err(KvError::Unavailable(format!("{} is starting", self.id)));
            }
            MemberStatus::ReadOnly(_) => return Ok(()),
            // The other replicas continue while this one is repaired.
            MemberStatus::OutOfService(why) if self.peers.is_some() => {
                return Err(KvError::Unavailable(why));
            }
            MemberStatus::OutOfService(why) => return Err(KvError::Damaged(why)),
            MemberStatus::Refused(why) => return Err(KvError::Unavailable(why)),
            MemberStatus::Serving { single_voter: true } => return Ok(()),
            MemberStatus::Serving {
                single_voter: false,
            } => {}
        }
        let (Some(raft), Some(peers)) = (self.raft(), &self.peers) else {
            return Err(KvError::Unavailable(format!(
                "{} is not running here",
                self.id
            )));
        };
        if self.log.is_stalled() {
            let why = "the disk is stalled: fsync is not completing";
            return Err(KvError::Unavailable(format!("{}: {why}", self.id)));
        }
        let confirmed = self.confirm_through_leader(raft, peers.clone());
        steps::waits(WaitStep::ReadIndex, Some(self.id), confirmed).await
    }

    /// Boxed, so that the future of a read that needs no round stays small.
    fn confirm_through_leader(
        &self,
        raft: RaftHandle,
        peers: Arc<dyn Peers>,
    ) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            let deadline = clock::now() + READ_TIMEOUT;
            let position = self.read_position().await;
            let index = match position {
                Some(position) => position.index,
                None => Box::pin(self.index_of_next_round(&raft, &peers, deadline)).await?,
            };
            minikv_base::planted!("read-before-applied" => return Ok(()));
            if self.replica.applied() >= index {
                return Ok(());
            }
            // A removed replica no longer receives the log. Other nodes are used until it learns of its
            // removal.
            let soon = raft.wait_until_applied(index, BEHIND_TIMEOUT);
            let prompt = Box::pin(self.prompt_commit(&raft, &peers, position, deadline));
            if race(soon, prompt).await.into_inner().is_ok() {
                return Ok(());
            }
            self.note_behind(index);
            let applied = raft.wait_until_applied(index, deadline - clock::now());
            applied.await.map_err(|error| self.unavailable(&error))
        })
    }

    /// A follower learns the commit index from the leader's next append, which may be held back or
    /// waiting for a disk. The read's position or a round of heartbeats provides it at once. Never returns.
    async fn prompt_commit(
        &self,
        raft: &RaftHandle,
        peers: &Arc<dyn Peers>,
        position: Option<ReadPosition>,
        deadline: Instant,
    ) -> Result<(), RaftError> {
        let began = clock::now();
        loop {
            if let Some(position) = position
                && raft.learn_commit(position.term, position.index).await
            {
                return std::future::pending().await;
            }
            clock::sleep(COMMIT_GRACE).await;
            if position.is_none() || began.elapsed() >= MAX_HOLD {
                break;
            }
        }
        if raft.leader() != Some(self.replica.node)
            && let Err(error) = self.index_of_next_round(raft, peers, deadline).await
        {
            tracing::debug!(%error, "the leader sent no heartbeats for a read");
        }
        std::future::pending().await
    }

    /// The read index of an openraft round that starts after this call.
    pub async fn index_of_next_round(
        &self,
        raft: &RaftHandle,
        peers: &Arc<dyn Peers>,
        deadline: Instant,
    ) -> Result<u64, KvError> {
        loop {
            let asker = ReadIndexClient {
                group: self.id,
                node: self.replica.node,
                raft: raft.clone(),
                peers: peers.clone(),
            };
            let round = self.rounds.join(move || Box::pin(asker.index(deadline)));
            match round.await {
                Ok(index) => return Ok(index),
                Err(error) => {
                    minikv_base::planted!("read-gives-up-with-another" => return Err(self.unavailable(&error)));
                    if clock::now() >= deadline || raft.stop_reason().is_some() {
                        return Err(self.unavailable(&error));
                    }
                    // Retry, because another read may have started this round, and a round for a
                    // peer ends at the first failure.
                    clock::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Waits until this replica has applied a committed entry.
    pub(crate) async fn wait_until_applied(
        &self,
        index: u64,
        timeout: Duration,
    ) -> Result<(), KvError> {
        if self.replica.applied() >= index {
            return Ok(());
        }
        let raft = self.raft();
        let raft = raft.ok_or_else(|| self.unavailable("not running here"))?;
        let applied = raft.wait_until_applied(index, timeout).await;
        applied.map_err(|error| self.unavailable(&error))
    }

    /// A consistent view that holds everything acknowledged before this call.
    pub async fn read(&self) -> Result<Box<dyn View>, KvError> {
        self.confirm_read().await?;
        Ok(self.replica.view())
    }

    /// On the leader: the index that a follower must have applied before it may serve a read.
    pub async fn read_index_for_peer(&self) -> peer::ReadAt {
        let outcome = match self.raft() {
            None => read_at::Outcome::Refused("not running".to_owned()),
            Some(raft) => {
                let round = self.rounds.join(move || Box::pin(own_index(raft)));
                match round.await {
                    Ok(index) => read_at::Outcome::Index(index),
                    Err(error) => read_at::Outcome::Refused(error.to_string()),
                }
            }
        };
        peer::ReadAt {
            outcome: Some(outcome),
        }
    }
}

/// This replica's read index, if it is the leader.
async fn own_index(raft: RaftHandle) -> Result<u64, ReadIndexError> {
    // openraft does not respond while it waits for a stalled disk.
    let index = clock::timeout(LEADER_ANSWER_TIMEOUT, raft.read_index()).await;
    Ok(index.map_err(|_| ReadIndexError::Timeout)??)
}

/// Gets the index from the leader, on whichever node it is.
struct ReadIndexClient {
    group: GroupId,
    node: NodeId,
    raft: RaftHandle,
    peers: Arc<dyn Peers>,
}

impl ReadIndexClient {
    async fn index(self, deadline: Instant) -> Result<u64, ReadIndexError> {
        loop {
            // After a takeover or a repair, reads of the new Raft instance wait for this round.
            if let Some(why) = self.raft.stop_reason() {
                return Err(ReadIndexError::Stopped(why));
            }
            let leader = self.raft.leader();
            let attempt = async {
                let index = match leader {
                    Some(leader) if leader == self.node => own_index(self.raft.clone()).await,
                    Some(leader) => self.ask(leader).await,
                    None => Err(ReadIndexError::NoLeader),
                };
                if index.is_err() && clock::now() < deadline {
                    clock::sleep(RETRY_DELAY).await;
                }
                index
            };
            let index = self.raft.until_new_leader(leader, attempt).await;
            let index = index.unwrap_or(Err(ReadIndexError::NoLeader));
            if index.is_ok() || clock::now() >= deadline {
                return index;
            }
        }
    }

    async fn ask(&self, leader: NodeId) -> Result<u64, ReadIndexError> {
        let what = peer_request::What::ReadIndex(peer::ReadIndex {});
        let asked = self
            .peers
            .ask(leader, self.group, what, LEADER_ANSWER_TIMEOUT);
        match asked.await? {
            reply::What::ReadAt(peer::ReadAt {
                outcome: Some(read_at::Outcome::Index(index)),
            }) => Ok(index),
            reply::What::ReadAt(peer::ReadAt {
                outcome: Some(read_at::Outcome::Refused(why)),
            }) => Err(ReadIndexError::Refused(why)),
            _ => Err(ReadIndexError::NoIndex),
        }
    }
}

/// For planted bugs.
#[cfg(feature = "planted")]
impl RoundState {
    /// The running round, which may have taken its index before a new read arrived.
    fn unfinished(&self) -> Option<Round> {
        let running = self.running.as_ref()?;
        running.peek().is_none().then(|| running.clone())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::sync::atomic::{AtomicU64, Ordering};

    use minikv_base::env::task;
    use minikv_sim::run;

    use super::*;

    /// A round that had begun when a read arrived may have taken its index before the write that the read must see.
    #[test]
    fn read_waits_for_a_round_that_starts_after_it() {
        run(1, async {
            let rounds = Arc::new(Rounds::default());
            let begun = Arc::new(AtomicU64::new(0));
            let read = |name: &'static str| {
                let (rounds, begun) = (rounds.clone(), begun.clone());
                task::spawn(async move {
                    let number = rounds.join(move || {
                        Box::pin(async move {
                            let number = begun.fetch_add(1, Ordering::Relaxed) + 1;
                            clock::sleep(Duration::from_millis(10)).await;
                            Ok(number)
                        })
                    });
                    (name, number.await.unwrap())
                })
            };
            let first = read("a");
            clock::sleep(Duration::from_millis(5)).await;
            let late = [read("b"), read("c")];
            clock::sleep(Duration::from_millis(10)).await;
            // The second round is running by now.
            let later = read("d");
            assert_eq!(first.await.unwrap(), ("a", 1));
            for read in late {
                assert_eq!(read.await.unwrap().1, 2);
            }
            assert_eq!(later.await.unwrap(), ("d", 3));
        });
    }

    /// A canceled read does not block the others.
    #[test]
    fn canceled_read_does_not_stall_later_rounds() {
        run(2, async {
            let rounds = Arc::new(Rounds::default());
            let slow = || -> IndexFuture {
                Box::pin(async {
                    clock::sleep(Duration::from_secs(1)).await;
                    Ok(1)
                })
            };
            let gone = rounds.join(slow);
            let waited = clock::timeout(Duration::from_millis(1), gone).await;
            assert!(waited.is_err());
            let next = rounds.join(|| Box::pin(std::future::ready(Ok(2))));
            assert_eq!(next.await.unwrap(), 2);
        });
    }
}
