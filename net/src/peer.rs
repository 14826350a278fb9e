//! One peer: its address, its three queues, and the state of the link to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::net::TrafficClass;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::PeerLink;
use crate::queue::Queue;
use crate::transit::TransitMeter;

/// The send queue limits in bytes, one per traffic class: votes and heartbeats; entries and
/// requests; frames.
const LIMITS: [usize; 3] = [1 << 20, 8 << 20, 8 << 20];

/// A peer is not redialed if nothing has been sent to it for this long.
const WANTED_FOR: Duration = Duration::from_secs(10);

pub(crate) struct Peer {
    pub node: u64,
    queues: [Arc<Queue>; 3],
    pub transit: TransitMeter,
    state: Mutex<State>,
    is_relayed: AtomicBool,
    /// Notified when the address changes, so that the next attempt starts immediately.
    pub has_moved: Notify,
}

#[derive(Default)]
struct State {
    /// The peer's address, or empty if it is unknown. Even then, the peer can dial this node.
    address: String,
    dialing: Dialing,
    wanted_at: Option<Instant>,
    dialed_at: Option<Instant>,
    /// The last connection error. `None` while the peer is connected.
    error: Option<String>,
    /// Whether the last dial failed because this node was removed from the cluster.
    reports_removal: bool,
    /// Milliseconds by which the peer's clock is ahead.
    clock_difference: Option<i64>,
    is_clock_apart: bool,
    /// Of the last two pings, in milliseconds.
    round_trips: [u64; 2],
    /// The nodes to which the peer is connected. It resends the list on each new connection.
    reaches: Vec<u64>,
}

/// Whether the clocks definitely differ by more than a second. The response may have been written
/// at any point in the round trip.
fn are_apart(difference_ms: i64, round_trip_ms: u64) -> bool {
    difference_ms.unsigned_abs() > 1_000 + round_trip_ms / 2
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Dialing {
    #[default]
    No,
    /// The first attempt is in progress, and messages are queued until it ends.
    First,
    /// An attempt failed. No messages are accepted until one succeeds.
    Again,
}

/// Whether a queue without a connection may accept messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Opening {
    /// The caller must start dialing.
    Begins,
    UnderWay,
    No,
}

impl Peer {
    pub(crate) fn new(node: u64) -> Peer {
        Peer {
            node,
            queues: LIMITS.map(|limit| Arc::new(Queue::new(limit))),
            transit: TransitMeter::default(),
            state: Mutex::default(),
            is_relayed: AtomicBool::new(false),
            has_moved: Notify::new(),
        }
    }

    pub(crate) fn queue(&self, lane: TrafficClass) -> &Arc<Queue> {
        &self.queues[lane as usize]
    }

    pub(crate) fn address(&self) -> String {
        self.state.lock().address.clone()
    }

    pub(crate) fn set_address(&self, address: String) {
        let mut state = self.state.lock();
        if state.address != address {
            state.address = address;
            self.has_moved.notify_one();
        }
    }

    /// Whether a message was sent to the peer since `note_heard`.
    pub(crate) fn has_sent(&self) -> bool {
        self.queues
            .iter()
            .any(|queue| queue.has_sent.load(Ordering::Relaxed))
    }

    /// Whether a message from the peer has arrived through a relay since `note_heard`.
    pub(crate) fn is_relayed(&self) -> bool {
        self.is_relayed.load(Ordering::Relaxed)
    }

    pub(crate) fn note_relayed(&self) {
        self.is_relayed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn note_heard(&self) {
        self.is_relayed.store(false, Ordering::Relaxed);
        for queue in &self.queues {
            queue.has_sent.store(false, Ordering::Relaxed);
        }
    }

    /// Traffic classes without a connection.
    pub(crate) fn missing(&self) -> Vec<TrafficClass> {
        let lanes = TrafficClass::ALL.into_iter();
        lanes
            .filter(|lane| !self.queue(*lane).is_connected())
            .collect()
    }

    pub(crate) fn kill_connections(&self) {
        for queue in &self.queues {
            queue.kill_connections(|_| true);
        }
    }

    /// Closes connections that were authenticated with a different key.
    pub(crate) fn kill_connections_of_others(&self, key: &Bytes) {
        for queue in &self.queues {
            queue.kill_connections(|connection| connection.key != *key);
        }
    }

    // ---- dialing ----

    pub(crate) fn open(&self) -> Opening {
        let mut state = self.state.lock();
        state.wanted_at = Some(clock::now());
        match state.dialing {
            _ if state.address.is_empty() => Opening::No,
            Dialing::No => {
                state.dialing = Dialing::First;
                Opening::Begins
            }
            Dialing::First => Opening::UnderWay,
            Dialing::Again => Opening::No,
        }
    }

    /// Records that dialing has started. Returns whether the previous start was less than a second
    /// ago, which means that the peer is closing each connection immediately.
    pub(crate) fn begin_to_dial(&self) -> bool {
        let last = self.state.lock().dialed_at.replace(clock::now());
        last.is_some_and(|at| at.elapsed() < Duration::from_secs(1))
    }

    /// Stops dialing, unless a connection was lost in the meantime. Returns whether it stopped.
    pub(crate) fn has_dialed(&self) -> bool {
        let mut state = self.state.lock();
        let is_done = self.missing().is_empty();
        if is_done {
            state.dialing = Dialing::No;
        }
        is_done
    }

    /// Whether to retry, because there was a recent attempt to send.
    pub(crate) fn is_still_wanted(&self) -> bool {
        let mut state = self.state.lock();
        let wanted = state.wanted_at.is_some_and(|at| at.elapsed() < WANTED_FOR);
        if !wanted || state.address.is_empty() {
            state.dialing = Dialing::No;
            return false;
        }
        true
    }

    /// Drops the messages queued for the peer. Returns whether this error is new.
    pub(crate) fn failed(&self, error: &str, is_removal: bool) -> bool {
        let mut state = self.state.lock();
        state.reports_removal = is_removal;
        state.dialing = Dialing::Again;
        drop(state);
        for queue in &self.queues {
            queue.give_up();
        }
        self.note_error(error)
    }

    // ---- messages relayed through the peer (`relay`) ----

    pub(crate) fn set_reached(&self, nodes: Vec<u64>) {
        self.state.lock().reaches = nodes;
    }

    pub(crate) fn reaches(&self, node: u64) -> bool {
        self.state.lock().reaches.contains(&node)
    }

    // ---- link status ----

    /// Records a connection error. Returns whether it differs from the previous one.
    pub(crate) fn note_error(&self, error: &str) -> bool {
        let mut state = self.state.lock();
        let is_new = state.error.as_deref() != Some(error);
        state.error = Some(error.to_owned());
        is_new
    }

    /// Marks the peer as connected. Returns whether there was an error before.
    pub(crate) fn clear_error(&self) -> bool {
        let mut state = self.state.lock();
        state.reports_removal = false;
        state.error.take().is_some()
    }

    pub(crate) fn reports_removal(&self) -> bool {
        self.state.lock().reports_removal
    }

    /// Estimates the clock offset from the response to a ping sent at `asked` by this node's clock,
    /// correcting for half of the round trip.
    pub(crate) fn compare_clocks(&self, asked: u64, theirs: u64) {
        let now = clock::wall_ms();
        let middle = asked / 2 + now / 2;
        let difference = (theirs as i64).saturating_sub(middle as i64);
        let round_trip = now.saturating_sub(asked);
        let is_apart = are_apart(difference, round_trip);
        let mut state = self.state.lock();
        state.round_trips = [round_trip, state.round_trips[0]];
        state.clock_difference = Some(difference);
        let was_apart = std::mem::replace(&mut state.is_clock_apart, is_apart);
        drop(state);
        if is_apart && !was_apart {
            tracing::warn!(
                node = self.node,
                ahead_ms = difference,
                "the clocks of this node and a peer differ by more than a second; synchronize both with NTP"
            );
        }
    }

    /// Ignores a single late response, and is at most a second.
    pub(crate) fn round_trip(&self) -> Duration {
        let [last, earlier] = self.state.lock().round_trips;
        Duration::from_millis(last.min(earlier).min(1_000))
    }

    pub(crate) fn link(&self) -> PeerLink {
        let connected = self.queue(TrafficClass::Urgent).is_connected();
        let state = self.state.lock();
        PeerLink {
            node: self.node,
            address: state.address.clone(),
            connected,
            error: state.error.clone(),
            clock_difference_ms: state.clock_difference,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A process that was paused between ping and pong is not mistaken for clock skew.
    #[test]
    fn clocks_are_reported_when_they_are_a_second_apart() {
        assert!(!are_apart(900, 2) && !are_apart(-900, 2));
        assert!(are_apart(1_100, 2) && are_apart(-1_100, 2));
        assert!(!are_apart(5_000, 10_000));
    }

    #[test]
    fn pong_with_any_time_is_compared_without_overflow() {
        let peer = Peer::new(2);
        peer.compare_clocks(0, 1 << 63);
        assert!(peer.state.lock().is_clock_apart);
    }
}
