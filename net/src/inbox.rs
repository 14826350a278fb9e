//! Received messages and refused connections that have not been consumed yet.
//!
//! Always true:
//! * urgent messages are delivered first and bulk messages last;
//! * each traffic class has a byte limit. A full class is not read from the network, which applies
//!   backpressure to the senders.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use minikv_base::env::net::TrafficClass;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The byte limit per traffic class.
const LIMIT: usize = 8 << 20;

#[derive(Default)]
pub(crate) struct Inbox {
    lanes: Mutex<[ReceiveQueue; 3]>,
    arrived: Notify,
    room: [Notify; 3],
    refusals: Mutex<BTreeSet<u64>>,
    refused: Notify,
}

#[derive(Default)]
struct ReceiveQueue {
    messages: VecDeque<(u64, Bytes)>,
    bytes: usize,
}

impl Inbox {
    /// Waits while the traffic class is full.
    pub(crate) async fn put(&self, lane: TrafficClass, from: u64, message: Bytes) {
        loop {
            let room = self.room[lane as usize].notified();
            {
                let mut lanes = self.lanes.lock();
                let arrived = &mut lanes[lane as usize];
                if arrived.bytes < LIMIT {
                    arrived.bytes += message.len();
                    arrived.messages.push_back((from, message));
                    break;
                }
            }
            room.await;
        }
        self.arrived.notify_one();
    }

    pub(crate) async fn take(&self) -> (u64, Bytes) {
        loop {
            let arrived = self.arrived.notified();
            if let Some(next) = self.next() {
                return next;
            }
            arrived.await;
        }
    }

    pub(crate) fn put_refusal(&self, node: u64) {
        self.refusals.lock().insert(node);
        self.refused.notify_one();
    }

    pub(crate) async fn take_refusal(&self) -> u64 {
        loop {
            let refused = self.refused.notified();
            let next = self.refusals.lock().pop_first();
            match next {
                Some(node) => return node,
                None => refused.await,
            }
        }
    }

    fn next(&self) -> Option<(u64, Bytes)> {
        let mut lanes = self.lanes.lock();
        for (lane, arrived) in lanes.iter_mut().enumerate() {
            if let Some((from, message)) = arrived.messages.pop_front() {
                arrived.bytes -= message.len();
                let has_room = arrived.bytes < LIMIT;
                drop(lanes);
                if has_room {
                    self.room[lane].notify_one();
                }
                return Some((from, message));
            }
        }
        None
    }
}
