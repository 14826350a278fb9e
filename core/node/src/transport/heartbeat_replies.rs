//! Sends the response to a peer's heartbeat together with this node's next heartbeat to that peer, so
//! that an idle node writes to each peer once per tick.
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

/// If no heartbeat follows within this time of the previous one, the response is sent by itself.
const MAX_GAP: Duration = LIVENESS_TICK.saturating_add(Duration::from_millis(20));
/// The part of the peer's timeout that must remain, in addition to the round trip.
const MARGIN: Duration = Duration::from_millis(150);

#[derive(Default)]
pub(super) struct HeartbeatReplies(Mutex<BTreeMap<NodeId, NextHeartbeat>>);

struct NextHeartbeat {
    latest: Instant,
    replies: Vec<(Bytes, oneshot::Sender<()>)>,
}

impl Inner {
    pub(super) fn before_heartbeat(&self, to: NodeId) {
        let next = NextHeartbeat {
            latest: clock::now() + MAX_GAP,
            replies: Vec::new(),
        };
        let current = self.heartbeat_replies.0.lock().insert(to, next);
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
        if deadline.since(now) < MAX_GAP + MARGIN + round_trip {
            return false;
        }
        let (sender, sent) = oneshot::channel();
        let latest = match self.heartbeat_replies.0.lock().get_mut(&to) {
            Some(next) if now < next.latest => {
                next.replies.push((reply, sender));
                next.latest
            }
            _ => return false,
        };
        matches!(clock::timeout_at(latest, sent).await, Ok(Ok(())))
    }
}
