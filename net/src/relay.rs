//! Relays messages between two nodes that are not directly connected, through a third that is
//! connected to both.
//!
//! ```text
//!   node 1 ──x── node 2        a switch, a firewall rule or a route fails between two racks, and nowhere else
//!      \           /
//!       └─ node 3 ─┘
//! ```
//! Without relaying, a node that cannot reach the leader would reject its clients for the whole
//! outage, even though the leader and a majority are up.
//!
//! Always true:
//! * votes, heartbeats, entries and requests are relayed. Bulk data is not, because other nodes
//!   have the same copies;
//! * a message is relayed by at most one node, and only by one that has reported a connection to
//!   the recipient;
//! * no node can send on behalf of another. The relay is trusted as a cluster node, so it must be
//!   listed in the directory: a gateway also has a certificate, but never relays;
//! * a message is dropped if the next queue is full, as on any network.

use std::sync::Arc;

use minikv_base::env::net::TrafficClass;
use minikv_base::ids::NodeId;

use crate::peer::Peer;
use crate::queue::QueuedMessage;
use crate::wire::{Passed, Reaches, frame::What};
use crate::{Shared, forget};

impl Shared {
    /// The node that can relay messages to `to`, if there is no direct connection.
    pub(crate) fn node_between(&self, to: &Peer, lane: TrafficClass) -> Option<Arc<Peer>> {
        if lane == TrafficClass::Bulk
            || to.queue(lane).is_connected()
            || self.trust.is_removed(to.node)
        {
            return None;
        }
        let peers = self.peers.read();
        peers
            .values()
            .find(|peer| self.can_relay(peer, to.node, lane))
            .cloned()
    }

    pub(crate) fn can_relay(&self, peer: &Peer, to: u64, lane: TrafficClass) -> bool {
        peer.node != to
            && peer.reaches(to)
            && peer.queue(lane).is_connected()
            && self.trust.is_listed(peer.node)
    }

    /// The sender of a relayed message. A gateway is unknown if the link has been down since it or this
    /// node started. The relay has checked its certificate.
    fn relayed_sender(self: &Arc<Self>, from: u64) -> Option<Arc<Peer>> {
        let known = self.peers.read().get(&from).cloned();
        if known.is_some() || !NodeId(from).is_gateway() {
            return known;
        }
        let gateway = self.peer_or_new(from);
        self.spawn(forget(self.clone(), from));
        Some(gateway)
    }

    /// Sends all peers the list of nodes to which this one is connected.
    pub(crate) fn announce_reached(&self) {
        // Exclusive, so that no thread sends an older list after a newer one.
        let peers = self.peers.write();
        let reached = peers
            .values()
            .filter(|peer| !peer.missing().contains(&TrafficClass::Log));
        let nodes: Vec<u64> = reached.map(|peer| peer.node).collect();
        for peer in peers.values() {
            if let Some(connection) = peer.queue(TrafficClass::Urgent).connection() {
                let nodes = nodes.clone();
                connection.send_own(What::Reaches(Reaches { nodes }));
            }
        }
    }

    /// Handles a relayed message received from `between`. Delivers it if it is addressed to this
    /// node, and otherwise forwards it on behalf of `between`.
    pub(crate) async fn pass_on(
        self: &Arc<Self>,
        between: u64,
        lane: TrafficClass,
        passed: Passed,
    ) {
        let Passed { from, to, message } = passed;
        if to == self.node {
            if from != self.node
                && !self.trust.is_removed(from)
                && self.trust.is_listed(between)
                && let Some(sender) = self.relayed_sender(from)
            {
                sender.note_relayed();
                self.inbox.put(lane, from, message).await;
            }
            return;
        }
        let peer = self.peers.read().get(&to).cloned();
        if let Some(peer) = peer
            && from == between
            && peer.queue(lane).is_connected()
        {
            // If the queue is full, the message is dropped.
            let _ = peer.queue(lane).push(QueuedMessage {
                between: Some((from, to)),
                ..message.into()
            });
        }
    }
}
