//! Sends the response to a peer's heartbeat together with this node's next heartbeat to that peer, so
//! that an idle node writes to each peer once per heartbeat interval.
//!
//! Always true: only a response that confirms every group is delayed, and only if the peer's timeout
//! allows for it. Older builds, and leaders that are not asleep yet, use a shorter one.
//!
//! Elsewhere: how the leader still notices silence in time (`leader::heartbeat`).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock::{self, Instant, LIVENESS_TICK};
use minikv_base::env::net::TrafficClass;
use minikv_base::ids::NodeId;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Inner;

/// If the next heartbeat is this late, the response is sent by itself.
const MAX_DELAY: Duration = Duration::from_millis(20);
/// The part of the peer's timeout that must remain, in addition to the round trip.
const MARGIN: Duration = Duration::from_millis(150);

#[derive(Default)]
pub(super) struct HeartbeatReplies(Mutex<BTreeMap<NodeId, NextHeartbeat>>);

struct NextHeartbeat {
    previous: Instant,
    /// The longest time that it can follow the previous one.
    max_gap: Duration,
    replies: Vec<(Bytes, oneshot::Sender<()>)>,
}

impl Inner {
    pub(super) fn before_heartbeat(&self, to: NodeId) {
        let current = {
            let mut nodes = self.heartbeat_replies.0.lock();
            let last_gap = nodes.get(&to).map(|current| current.previous.elapsed());
            // A node that has been idle for a while skips every other tick.
            let ticks = 1 + u32::from(last_gap > Some(LIVENESS_TICK * 3 / 2));
            let next = NextHeartbeat {
                previous: clock::now(),
                max_gap: LIVENESS_TICK * ticks + MAX_DELAY,
                replies: Vec::new(),
            };
            nodes.insert(to, next)
        };
        for (reply, sent) in current.into_iter().flat_map(|current| current.replies) {
            if !sent.is_closed() && self.net.send(to.0, TrafficClass::Urgent, reply).is_ok() {
                // If the handler has just given up, the peer ignores the second copy.
                let _ = sent.send(());
            }
        }
    }

    /// Returns whether `reply` was sent. Otherwise the caller sends it.
    pub(super) async fn send_with_heartbeat(
        &self,
        to: NodeId,
        reply: Bytes,
        deadline: Instant,
    ) -> bool {
        let (now, round_trip) = (clock::now(), self.round_trips.get(to).unwrap_or_default());
        let allowed = deadline.since(now).saturating_sub(MARGIN + round_trip);
        let (sender, sent) = oneshot::channel();
        let latest = match self.heartbeat_replies.0.lock().get_mut(&to) {
            Some(next) if next.max_gap <= allowed && now < next.previous + next.max_gap => {
                next.replies.push((reply, sender));
                next.previous + next.max_gap
            }
            _ => return false,
        };
        matches!(clock::timeout_at(latest, sent).await, Ok(Ok(())))
    }
}
