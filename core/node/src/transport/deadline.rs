//! The deadline of a message to one peer. It is extended while the link to that peer is busy.
//!
//! Elsewhere: by how much it moves (`minikv_base::env::transit`).

use std::time::Duration;

use minikv_base::env::clock::{self, Elapsed, Instant};
use minikv_base::env::net::{Net, TrafficClass};
use minikv_base::env::transit::{self, Transit};
use minikv_base::ids::NodeId;

#[derive(Clone, Copy)]
pub(super) struct Deadline<'a> {
    net: &'a dyn Net,
    peer: NodeId,
    lane: TrafficClass,
    /// The deadline on an idle link.
    at: Instant,
    at_start: Transit,
}

impl Deadline<'_> {
    pub(super) fn new(
        net: &dyn Net,
        peer: NodeId,
        lane: TrafficClass,
        at: Instant,
    ) -> Deadline<'_> {
        Deadline {
            net,
            peer,
            lane,
            at,
            at_start: net.transit(peer.0, lane),
        }
    }

    fn delay(&self) -> Duration {
        let transit = self.net.transit(self.peer.0, self.lane);
        transit.delay_since(self.at_start)
    }

    pub(super) fn left(&self) -> Duration {
        (self.at + self.delay()).since(clock::now())
    }

    pub(super) fn limit<F: Future + Unpin>(
        &self,
        future: F,
    ) -> impl Future<Output = Result<F::Output, Elapsed>> {
        transit::timeout_at(self.at, || self.delay(), future)
    }
}
