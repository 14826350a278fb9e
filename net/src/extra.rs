//! Opens more connections for bulk data while one cannot keep up. A connection is encrypted by one
//! task, and is therefore limited by the speed of a core.
//!
//! Always true:
//! * an extra connection only helps to drain the queue. Whether a peer is connected depends on the
//!   main one, and the extra ones end with it;
//! * a peer that rejects extra connections, such as an older release, loses nothing.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use minikv_base::env::net::TrafficClass;
use minikv_base::env::{clock, host};

use crate::Shared;
use crate::connection::Role;
use crate::dial::connect;
use crate::peer::Peer;

/// The last connection gets this long to take effect.
const AFTER_SUCCESS: Duration = Duration::from_secs(1);
const AFTER_FAILURE: Duration = Duration::from_secs(60);

/// With the main one, that makes a connection for every four cores, and at most four.
pub(crate) fn max_extra_connections() -> usize {
    (host::cores() / 4).clamp(1, 4) - 1
}

impl Shared {
    /// Opens a connection if the queue for bulk data is full, and the limit allows it.
    pub(crate) fn add_connection(self: &Arc<Self>, peer: &Arc<Peer>) {
        let queue = peer.queue(TrafficClass::Bulk);
        if !queue.try_begin_adding(self.max_extra_connections.load(Ordering::Relaxed)) {
            return;
        }
        let (shared, peer) = (self.clone(), peer.clone());
        self.spawn(async move {
            let pause = match connect(&shared, &peer, TrafficClass::Bulk, Role::Extra).await {
                Ok(()) => AFTER_SUCCESS,
                Err(error) => {
                    tracing::debug!(node = peer.node, %error, "no extra connection was opened");
                    AFTER_FAILURE
                }
            };
            clock::sleep(pause).await;
            peer.queue(TrafficClass::Bulk).end_adding();
        });
    }
}
