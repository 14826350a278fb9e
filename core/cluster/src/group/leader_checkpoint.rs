//! Fetches the pieces of a checkpoint from the leader that offered it, with retries.
//!
//! Elsewhere: what is fetched (`replica::snapshot_receiver`), and when (`install`, `repair::member`).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::{GroupId, NodeId};
use minikv_proto::peer::{self, peer_request, reply};
use parking_lot::Mutex;

use crate::replica::SnapshotError;
use crate::replica::peers::{LinkDelay, Peers};
use crate::replica::snapshot_sender::SnapshotSource;

/// Timeout for one piece, or one batch of payloads.
const PIECE_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before a piece is requested again.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// If the leader sends nothing for this long, the installation is aborted.
pub(super) const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Long enough for one lost message.
const STALLED_AFTER: Duration = Duration::from_secs(3);

/// A checkpoint on the leader's disk, fetched piece by piece.
pub(crate) struct LeaderCheckpoint {
    peers: Arc<dyn Peers>,
    pub from: NodeId,
    group: GroupId,
    pub checkpoint: u64,
    /// When the pending request was first sent, and how much the link has delayed it.
    waiting_since: Mutex<Option<(Instant, LinkDelay)>>,
}

impl LeaderCheckpoint {
    pub(crate) fn new(
        peers: Arc<dyn Peers>,
        from: NodeId,
        group: GroupId,
        checkpoint: u64,
    ) -> LeaderCheckpoint {
        LeaderCheckpoint {
            peers,
            from,
            group,
            checkpoint,
            waiting_since: Mutex::default(),
        }
    }

    /// Whether the sender has stopped responding.
    pub(super) fn is_stalled(&self) -> bool {
        self.silence() > STALLED_AFTER
    }

    /// How long the pending request has waited on an idle link.
    fn silence(&self) -> Duration {
        let waiting = self.waiting_since.lock();
        waiting.as_ref().map_or(Duration::ZERO, |(since, delay)| {
            since.elapsed().saturating_sub(delay.get())
        })
    }

    /// Retries until the leader responds, reports that the checkpoint is gone, or `LEADER_TIMEOUT`
    /// expires.
    async fn ask<T>(
        &self,
        what: peer_request::What,
        decode: impl Fn(reply::What) -> Option<T>,
    ) -> Result<T, SnapshotError> {
        let link = || LinkDelay::new(Some(self.peers.clone()), [self.from]);
        *self.waiting_since.lock() = Some((clock::now(), link()));
        let (deadline, delay) = (clock::now() + LEADER_TIMEOUT, link());
        loop {
            let asked = self
                .peers
                .ask(self.from, self.group, what.clone(), PIECE_TIMEOUT);
            let error = match asked.await {
                Ok(reply::What::CheckpointGone(_)) => {
                    return Err(SnapshotError::Gone(self.checkpoint));
                }
                Ok(answer) => match decode(answer) {
                    Some(answer) => {
                        *self.waiting_since.lock() = None;
                        return Ok(answer);
                    }
                    None => SnapshotError::Unexpected(
                        "the response does not match the request".to_owned(),
                    ),
                },
                Err(error) => error.into(),
            };
            if clock::now() >= deadline + delay.get() {
                return Err(error);
            }
            clock::sleep(RETRY_DELAY).await;
        }
    }
}

impl SnapshotSource for LeaderCheckpoint {
    fn piece(&self, file: usize, at: u64) -> BoxFuture<'_, Result<Bytes, SnapshotError>> {
        let what = peer_request::What::Piece(peer::Piece {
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
        let what = peer_request::What::Payloads(peer::Payloads {
            checkpoint: self.checkpoint,
            names,
        });
        Box::pin(self.ask(what, |answer| match answer {
            reply::What::Payloads(answer) => Some(answer.payloads),
            _ => None,
        }))
    }
}
