//! Measures how long the link to one peer is busy.
//!
//! Only a receiver can see that, because a sender's bytes disappear into the buffers of its kernel and
//! of proxies. At every tick, each node checks whether it is waiting for the rest of a message, and
//! tells the sender if so.
//!
//! Always true:
//! * time in which both directions are busy counts once;
//! * a message that stops arriving counts only until its connection is closed for being silent.
//!
//! Elsewhere: the timeouts that use the measurement (`minikv_base::env::transit`).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::env::net::TrafficClass;
use minikv_base::env::transit::Transit;
use parking_lot::Mutex;

use crate::wire::{Arriving, LaneKind};

/// One check covers this much of the time before it, so that a late check leaves no gap.
const COVERED: Duration = clock::LIVENESS_TICK.saturating_mul(2);

/// What the connections of one traffic class are receiving.
#[derive(Default)]
pub(crate) struct Inflow {
    /// Since the last check.
    bytes: AtomicU64,
    /// The connections that are waiting for the rest of a message.
    waiting: AtomicU32,
}

pub(crate) struct WaitingGuard<'a>(&'a Inflow);

impl Inflow {
    pub(crate) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn wait_within_message(&self) -> WaitingGuard<'_> {
        self.waiting.fetch_add(1, Relaxed);
        WaitingGuard(self)
    }
}

impl Drop for WaitingGuard<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Relaxed);
    }
}

#[derive(Default)]
struct Lane {
    inflow: Arc<Inflow>,
    /// The total, and when the lane was last found busy.
    busy: Mutex<(Transit, Option<Instant>)>,
}

impl Lane {
    fn note_busy(&self, bytes: u64) {
        let now = clock::now();
        let (transit, last) = &mut *self.busy.lock();
        let since_last = last.replace(now).map(|last| now.since(last));
        transit.time += since_last.map_or(COVERED, |time| time.min(COVERED));
        transit.bytes = transit.bytes.saturating_add(bytes);
    }
}

#[derive(Default)]
pub(crate) struct TransitMeter {
    log: Lane,
    bulk: Lane,
}

impl TransitMeter {
    /// Urgent messages are short, and their timeouts must stay short.
    fn lane(&self, class: TrafficClass) -> Option<&Lane> {
        match class {
            TrafficClass::Urgent => None,
            TrafficClass::Log => Some(&self.log),
            TrafficClass::Bulk => Some(&self.bulk),
        }
    }

    pub(crate) fn inflow(&self, class: TrafficClass) -> Option<Arc<Inflow>> {
        self.lane(class).map(|lane| lane.inflow.clone())
    }

    pub(crate) fn total(&self, class: TrafficClass) -> Transit {
        let lane = self.lane(class);
        lane.map_or_else(Transit::default, |lane| lane.busy.lock().0)
    }

    /// Whether any bytes have arrived since the last check.
    pub(crate) fn has_received(&self) -> bool {
        let lanes = [&self.log, &self.bulk];
        lanes.iter().any(|lane| lane.inflow.bytes.load(Relaxed) > 0)
    }

    /// Call this at every tick, and send the results to the peer.
    pub(crate) fn check(&self) -> impl Iterator<Item = Arriving> {
        let lanes = [(LaneKind::Log, &self.log), (LaneKind::Bulk, &self.bulk)];
        lanes.into_iter().filter_map(|(kind, lane)| {
            let arriving = Arriving {
                lane: kind.into(),
                bytes: lane.inflow.bytes.swap(0, Relaxed),
            };
            (lane.inflow.waiting.load(Relaxed) > 0).then(|| {
                self.note(arriving);
                arriving
            })
        })
    }

    /// Records that a message is arriving at either end.
    pub(crate) fn note(&self, arriving: Arriving) {
        if arriving.lane() == LaneKind::Log {
            self.log.note_busy(arriving.bytes);
        }
        self.bulk.note_busy(arriving.bytes);
    }
}
