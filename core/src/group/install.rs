//! Installing a snapshot of the leader, on a member that lags.
//!
//! ```text
//!   Install ──> room? ──> fetch files and payloads, fsync ──> openraft installs: new rows and applied mark, at once ──> "done"
//!                                                                └──> clean up: forget what the new rows do not name
//! ```
//! Always true:
//! * until the installation no row changes: reads use the old rows, and after a crash the next start removes the files.
//!   After it everything that the rows name is durable here;
//! * what can fail for lack of room, or because the leader is gone, happens before openraft is called: there an I/O error would
//!   end the group on this node;
//! * truncations of the log are durable before the installation. A log whose entry differs from the rows' at the same index
//!   could not be opened again;
//! * the group's directory under `incoming` exists from before the first byte until the clean-up is durable. A start that
//!   finds it cleans up again;
//! * a snapshot that openraft refuses, or does not need any more, is removed like one that was installed.
//!
//! Elsewhere: what is fetched (`replica::snapshot_receiver`), the leader's side (`replica::snapshot_sender`), the new rows
//! (`engine::incoming`). Chunks that these name are fetched later, like those of a claim (`repair::copies`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_proto::peer::{self, ask, reply};
use parking_lot::Mutex;

use super::Group;
use crate::env::clock::Instant;
use crate::env::task::JoinHandle;
use crate::env::{clock, task};
use crate::ids::{GroupId, NodeId};
use crate::raft::RaftError;
use crate::replica::peers::Peers;
use crate::replica::snapshot_receiver::{clean_up, mark_of, receive, remove_received};
use crate::replica::snapshot_sender::SnapshotSource;
use crate::replica::{Replica, SnapshotError};
use crate::types::KvError;

/// For one piece, or one batch of payloads.
const PIECE_TIMEOUT: Duration = Duration::from_secs(2);
/// Before a piece is asked for again.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// If the leader sends nothing for this long, the installation is given up.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// For the snapshot's last entry to be applied, after openraft has answered.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// After an installation: a reader that has just read an old row still finds its bytes.
const CLEAN_UP_DELAY: Duration = Duration::from_secs(2);
/// After a clean-up that could not read all rows or places.
const CLEAN_UP_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Why a leader's snapshot was not installed. The leader offers one again, unless this member leaves.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum InstallError {
    /// This node removes its member.
    #[error("the member leaves")]
    Leaving,
    #[error("the group does not run here")]
    NotRunning,
    #[error("a checkpoint without a vote")]
    NoVote,
    /// A newer snapshot is installed instead.
    #[error("overtaken")]
    Overtaken,
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Raft(#[from] RaftError),
    /// openraft took the snapshot, but did not apply it in time.
    #[error(transparent)]
    NotApplied(#[from] KvError),
}

impl InstallError {
    /// openraft has answered: it will not install this snapshot any more.
    fn is_final(&self) -> bool {
        matches!(
            self,
            InstallError::Raft(RaftError::NewerVote { .. }) | InstallError::NotApplied(_)
        )
    }
}

/// Installations of one member of a group.
#[derive(Default)]
pub(crate) struct Installer {
    current: Mutex<Option<Installation>>,
    /// Held by the user of the directory into which snapshots are received.
    receiving: tokio::sync::Mutex<()>,
    /// When the last installation was, if it is not cleaned up yet.
    to_clean_up: Mutex<Option<Instant>>,
    /// The member leaves, and installs nothing any more.
    is_closed: AtomicBool,
}

impl Group {
    /// Gives up an installation that is under way, and allows no other: the member leaves. Nobody uses the directory of
    /// snapshots until the guard is dropped.
    pub(crate) async fn stop_installing(&self) -> tokio::sync::MutexGuard<'_, ()> {
        let installer = &self.installer;
        installer.is_closed.store(true, Ordering::Release);
        if let Some(current) = &*installer.current.lock() {
            let mut progress = current.progress.lock();
            if matches!(*progress, Progress::Fetching) {
                current.task.abort();
                *progress = Progress::Ended(Err(InstallError::Leaving));
            }
        }
        installer.lock_directory().await
    }

    /// Cleans up after an installation of an earlier run. If that fails now, it is tried again while the group runs.
    pub(crate) async fn clean_up_after_install(&self) {
        if let Err(error) = clean_up(&self.replica).await {
            tracing::warn!(group = %self.id, %error, "an installed snapshot is not cleaned up yet");
            clean_up_later(&self.replica, self.installer.clone());
        }
    }
}

impl Installer {
    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Keeps others from the directory into which snapshots are received.
    pub(crate) async fn lock_directory(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.receiving.lock().await
    }
}

struct Installation {
    from: NodeId,
    checkpoint: u64,
    term: u64,
    progress: Arc<Mutex<Progress>>,
    task: JoinHandle<()>,
}

enum Progress {
    Fetching,
    /// openraft has the snapshot: this can be neither stopped nor repeated.
    Installing,
    Ended(Result<peer::RaftVote, InstallError>),
}

impl Group {
    /// Begins to install a leader's snapshot, or answers how far that is. The leader repeats its message until it is done.
    pub(crate) fn install_for_peer(
        self: &Arc<Self>,
        from: NodeId,
        asked: peer::Install,
    ) -> Result<peer::Installed, InstallError> {
        let vote = asked.vote.ok_or(InstallError::NoVote)?;
        if self.installer.is_closed() {
            return Err(InstallError::Leaving);
        }
        let mut current = self.installer.current.lock();
        if let Some(known) = &*current {
            // The same leader in another term offers another snapshot, even if the checkpoint is the same.
            let same =
                (known.from, known.checkpoint, known.term) == (from, asked.checkpoint, vote.term);
            let mut progress = known.progress.lock();
            match &*progress {
                Progress::Ended(ended) if same => {
                    let ended = ended.clone();
                    drop(progress);
                    if ended.is_err() {
                        // The next message begins again.
                        *current = None;
                    }
                    return Ok(match ended {
                        Ok(vote) => peer::Installed {
                            vote: Some(vote),
                            ..peer::Installed::default()
                        },
                        Err(error) => peer::Installed {
                            vote: None,
                            failed: error.to_string(),
                        },
                    });
                }
                Progress::Ended(_) => {}
                Progress::Installing => return Ok(peer::Installed::default()),
                Progress::Fetching if same || known.term > vote.term => {
                    return Ok(peer::Installed::default());
                }
                // This one comes from a newer checkpoint, or a newer leader.
                Progress::Fetching => {
                    known.task.abort();
                    *progress = Progress::Ended(Err(InstallError::Overtaken));
                }
            }
        }
        let progress = Arc::new(Mutex::new(Progress::Fetching));
        let (group, shared) = (self.clone(), progress.clone());
        let work = async move {
            let installer = group.installer.clone();
            let alone = installer.receiving.lock().await;
            if installer.is_closed() {
                return;
            }
            let ended = group.install(from, asked.checkpoint, asked.manifest, vote, &shared);
            let ended = ended.await;
            let error = ended.as_ref().err().cloned();
            let before = std::mem::replace(&mut *shared.lock(), Progress::Ended(ended));
            if let Some(error) = &error {
                tracing::warn!(group = %group.id, %error, "a snapshot was not installed");
            }
            if error.as_ref().is_none_or(InstallError::is_final) {
                // The next snapshot does not wait for the clean-up.
                drop(alone);
                return clean_up_later(&group.replica, installer);
            }
            match before {
                // No row names anything of it: removing its files is enough.
                Progress::Fetching | Progress::Ended(_)
                    if installer.to_clean_up.lock().is_none() =>
                {
                    if let Err(error) = remove_received(&group.replica) {
                        tracing::warn!(group = %group.id, %error, "its files stay for now");
                    }
                }
                // openraft may have begun to install it, or an earlier one is not cleaned up: the directory must stay.
                _ => {}
            }
        };
        *current = Some(Installation {
            from,
            checkpoint: asked.checkpoint,
            term: vote.term,
            progress,
            task: task::spawn_thread("install", work),
        });
        Ok(peer::Installed::default())
    }

    async fn install(
        &self,
        from: NodeId,
        checkpoint: u64,
        manifest: Bytes,
        vote: peer::RaftVote,
        progress: &Mutex<Progress>,
    ) -> Result<peer::RaftVote, InstallError> {
        let (Some(raft), Some(peers)) = (self.raft(), self.peers.clone()) else {
            return Err(InstallError::NotRunning);
        };
        let source = LeaderCheckpoint {
            peers,
            from,
            group: self.id,
            checkpoint,
        };
        let received = receive(&self.replica, &source, &manifest).await?;
        {
            // From here on nobody may empty the directory.
            let mut progress = progress.lock();
            if !matches!(*progress, Progress::Fetching) {
                return Err(InstallError::Overtaken);
            }
            *progress = Progress::Installing;
        }
        let at = mark_of(&received).map_err(SnapshotError::from)?.at;
        let vote = raft.install(vote, received).await?;
        // openraft ignores a snapshot whose entries it already knows as committed. They must be applied all the same, because
        // the leader takes "done" for that.
        let index = at.map_or(0, |at| at.index);
        self.wait_until_applied(index, APPLY_TIMEOUT).await?;
        Ok(vote)
    }
}

/// Cleans up after an installation, in the background, until it succeeds. A later installation does it for both.
pub(crate) fn clean_up_later(replica: &Arc<Replica>, installer: Arc<Installer>) {
    let replica = Arc::downgrade(replica);
    let installed = clock::now();
    *installer.to_clean_up.lock() = Some(installed);
    drop(task::spawn_thread("sweep", async move {
        let mut delay = CLEAN_UP_DELAY;
        loop {
            clock::sleep(delay).await;
            let _alone = installer.receiving.lock().await;
            if installer.is_closed() || *installer.to_clean_up.lock() != Some(installed) {
                return;
            }
            let Some(replica) = replica.upgrade() else {
                return;
            };
            match clean_up(&replica).await {
                Ok(()) => {
                    *installer.to_clean_up.lock() = None;
                    return;
                }
                Err(error) => {
                    tracing::warn!(group = %replica.id, %error, "an installed snapshot is not cleaned up yet");
                }
            }
            delay = CLEAN_UP_RETRY_DELAY;
        }
    }));
}

/// A checkpoint on the leader's disk, fetched piece by piece.
pub(crate) struct LeaderCheckpoint {
    pub peers: Arc<dyn Peers>,
    pub from: NodeId,
    pub group: GroupId,
    pub checkpoint: u64,
}

impl LeaderCheckpoint {
    /// Asks again until the leader answers, says that the checkpoint is gone, or `LEADER_TIMEOUT` is over.
    async fn ask<T>(
        &self,
        what: ask::What,
        decode: impl Fn(reply::What) -> Option<T>,
    ) -> Result<T, SnapshotError> {
        let deadline = clock::now() + LEADER_TIMEOUT;
        loop {
            let asked = self
                .peers
                .ask(self.from, self.group, what.clone(), PIECE_TIMEOUT);
            let error = match asked.await {
                Ok(reply::What::CheckpointGone(_)) => {
                    return Err(SnapshotError::Gone(self.checkpoint));
                }
                Ok(answer) => match decode(answer) {
                    Some(answer) => return Ok(answer),
                    None => SnapshotError::Unexpected("no answer to the question".to_owned()),
                },
                Err(error) => error.into(),
            };
            if clock::now() >= deadline {
                return Err(error);
            }
            clock::sleep(RETRY_DELAY).await;
        }
    }
}

impl SnapshotSource for LeaderCheckpoint {
    fn piece(&self, file: usize, at: u64) -> BoxFuture<'_, Result<Bytes, SnapshotError>> {
        let what = ask::What::Piece(peer::Piece {
            checkpoint: self.checkpoint,
            file: file as u32,
            at,
        });
        Box::pin(self.ask(what, |answer| match answer {
            reply::What::Piece(piece) => Some(piece.bytes),
            _ => None,
        }))
    }

    fn payloads(
        &self,
        names: Vec<peer::PayloadName>,
    ) -> BoxFuture<'_, Result<Vec<peer::Payload>, SnapshotError>> {
        let what = ask::What::Payloads(peer::Payloads {
            checkpoint: self.checkpoint,
            names,
        });
        Box::pin(self.ask(what, |answer| match answer {
            reply::What::Payloads(answer) => Some(answer.payloads),
            _ => None,
        }))
    }
}
