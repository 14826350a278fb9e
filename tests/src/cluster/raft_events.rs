//! Waits for a Raft vote or acknowledgment on the wire, so that a node can be crashed just as it
//! sends one. The crash exposes a node that sent the message before its fsync. Randomly timed
//! crashes almost never hit these moments.
//!
//! Always true: messages are only observed. A waiting task is woken when the message is sent,
//! before simulated time advances.

use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_proto::peer::message::Content;
use minikv_proto::peer::{self, appended, reply};
use minikv_sim::SentMessage;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::oneshot;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RaftEvent {
    /// A node grants its vote.
    Vote,
    /// A node acknowledges entries.
    Append,
    /// A node whose entries conflicted with its leader's acknowledges those of the leader: it has truncated its log.
    Truncation,
}

/// The message that was waited for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sent {
    pub from: u64,
    pub to: u64,
}

struct Waiting {
    event: RaftEvent,
    /// Nodes whose entries conflicted. Their next acknowledgment implies a truncation.
    conflicted: Vec<u64>,
    sent: oneshot::Sender<Sent>,
}

/// At most one task waits at a time.
#[derive(Clone, Default)]
pub struct RaftEvents {
    waiting: Arc<Mutex<Option<Waiting>>>,
}

impl RaftEvents {
    /// Inspects one message.
    pub fn watch(&self, flight: SentMessage<'_>) {
        let mut slot = self.waiting.lock();
        let Some(mut waiting) = slot.take() else {
            return;
        };
        match waiting.is_for(flight) {
            // The wait may have just timed out.
            true => {
                _ = waiting.sent.send(Sent {
                    from: flight.from,
                    to: flight.to,
                })
            }
            false => *slot = Some(waiting),
        }
    }

    /// Waits for the next message of this kind. Returns `None` on timeout.
    pub async fn next(&self, event: RaftEvent, timeout: Duration) -> Option<Sent> {
        let (sender, sent) = oneshot::channel();
        *self.waiting.lock() = Some(Waiting {
            event,
            conflicted: Vec::new(),
            sent: sender,
        });
        let sent = clock::timeout(timeout, sent).await;
        *self.waiting.lock() = None;
        sent.ok()?.ok()
    }
}

impl Waiting {
    fn is_for(&mut self, flight: SentMessage<'_>) -> bool {
        let Ok(message) = peer::Message::decode(flight.message.clone()) else {
            return false;
        };
        let Some(Content::Reply(peer::Reply { what: Some(what) })) = message.content else {
            return false;
        };
        match (self.event, what) {
            (RaftEvent::Vote, reply::What::Voted(voted)) => {
                // The response to a pre-vote carries the node's previous vote.
                voted.granted && voted.vote.is_some_and(|vote| vote.node == flight.to)
            }
            (RaftEvent::Append, reply::What::Appended(said)) => {
                said.outcome() == appended::Outcome::All
            }
            (RaftEvent::Truncation, reply::What::Appended(said)) => match said.outcome() {
                appended::Outcome::Conflict => {
                    self.conflicted.push(flight.from);
                    false
                }
                _ => self.conflicted.contains(&flight.from),
            },
            _ => false,
        }
    }
}
