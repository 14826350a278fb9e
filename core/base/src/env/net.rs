//! Messages between nodes.
//!
//! ```text
//!   a vote   ── Urgent ─┐
//!   an entry ── Log ────┼──> the peer's `receive`     no traffic class blocks another
//!   a frame  ── Bulk ───┘
//! ```
//! Always true:
//! * messages are encoded, so that a simulated network can delay, reorder, duplicate and drop them
//!   without knowing their content;
//! * a message arrives complete or not at all. Nothing else is guaranteed: a sender that needs a
//!   reply waits for it with a timeout;
//! * send queues are bounded. A sender whose queue is full waits for capacity or gives up.
//!
//! Elsewhere: the real network (the crate `minikv-net`), the simulated one (`sim::net`).

use std::sync::Weak;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::transit::Transit;

/// A traffic class. Messages queue only behind messages of the same class.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum TrafficClass {
    /// Votes, heartbeats, boots.
    Urgent,
    /// Log entries and RPCs.
    Log,
    /// Frames, payloads, pieces of snapshots.
    Bulk,
}

impl TrafficClass {
    pub const ALL: [TrafficClass; 3] =
        [TrafficClass::Urgent, TrafficClass::Log, TrafficClass::Bulk];
}

/// A peer's address and identity, as known to this node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KnownPeer {
    pub node: u64,
    /// HOST:PORT, where HOST is a name, an IPv4 address or an [IPv6] address. A name is resolved at each connect.
    pub address: String,
    /// SHA-256 of its public key; empty if unknown.
    pub key: Bytes,
}

/// A node's connection to its peers, by their numbers in the cluster. The network knows the addresses.
pub trait Net: Send + Sync + 'static {
    /// Sends a message. An error means that it was not sent, but `Ok` does not guarantee delivery.
    fn send(&self, to: u64, lane: TrafficClass, message: Bytes) -> Result<(), NotSent>;

    /// Sends `head` and `tail` as one message.
    fn send_parts(
        &self,
        to: u64,
        lane: TrafficClass,
        head: Bytes,
        tail: Bytes,
    ) -> Result<(), NotSent> {
        self.send(to, lane, [head, tail].concat().into())
    }

    /// Like `send_parts`, unless `wanted` is dropped while the message is still queued. The real network
    /// does not copy a long tail.
    fn send_while_wanted(
        &self,
        to: u64,
        lane: TrafficClass,
        (head, tail): (Bytes, Bytes),
        _wanted: Weak<()>,
    ) -> Result<(), NotSent> {
        self.send_parts(to, lane, head, tail)
    }

    /// Resolves when this traffic class's queue may have capacity again.
    fn room(&self, _to: u64, _lane: TrafficClass) -> BoxFuture<'static, ()> {
        Box::pin(futures::future::ready(()))
    }

    /// How long messages of this class have kept the link to a peer busy, in either direction.
    /// `Bulk` includes `Log`, which carries its requests and acknowledgments.
    fn transit(&self, _peer: u64, _lane: TrafficClass) -> Transit {
        Transit::default()
    }

    /// The next message, with its sender.
    fn receive(&self) -> BoxFuture<'_, (u64, Bytes)>;

    /// The next peer whose connection was lost and whose port then refused a new one. Its process
    /// has probably ended.
    fn refusal(&self) -> BoxFuture<'_, u64> {
        Box::pin(futures::future::pending())
    }

    /// Replaces the list of known peers. A previously known peer that is missing from the list
    /// counts as removed from the cluster until it is listed again.
    fn know(&self, _peers: Vec<KnownPeer>) {}

    /// Asks the nodes at these addresses whether another process is running as this node, without
    /// disturbing that process. Returns an address at which one was reported.
    fn find_duplicate(&self, _addresses: Vec<String>) -> BoxFuture<'_, Option<String>> {
        Box::pin(futures::future::ready(None))
    }

    /// Permanently closes all connections, and stops accepting new ones.
    fn disconnect(&self) {}
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotSent {
    #[error("not connected")]
    NotConnected,
    /// [`Net::room`] signals when to retry.
    #[error("the send queue is full")]
    Full,
    #[error("the message exceeds the maximum size")]
    TooLong,
}

/// The network of a node that has no peers.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NoNetwork;

impl Net for NoNetwork {
    fn send(&self, _: u64, _: TrafficClass, _: Bytes) -> Result<(), NotSent> {
        Err(NotSent::NotConnected)
    }

    fn receive(&self) -> BoxFuture<'_, (u64, Bytes)> {
        Box::pin(futures::future::pending())
    }
}
