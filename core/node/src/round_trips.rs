//! Estimates the round trip to each peer from the requests that it serves without delay.

use std::collections::BTreeMap;
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::NodeId;
use minikv_proto::peer::peer_request;
use parking_lot::Mutex;

/// The estimate is the shortest of this many samples, so a pause or a busy moment does not raise it.
const SAMPLES: usize = 3;
/// Longer than the interval of the boot exchange, which samples every peer.
const VALID_FOR: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(crate) struct RoundTrips(Mutex<BTreeMap<NodeId, ([Duration; SAMPLES], Instant)>>);

/// Whether the response time of this request is usually only the network's.
pub(crate) fn is_sample(what: &peer_request::What) -> bool {
    use peer_request::What;
    match what {
        What::Append(append) => append.entries.is_empty(),
        What::Boot(_) | What::Greet(_) | What::PreVote(_) | What::ReadTerms(_) => true,
        _ => false,
    }
}

impl RoundTrips {
    pub(crate) fn record(&self, node: NodeId, time: Duration) {
        let now = clock::now();
        let mut nodes = self.0.lock();
        let (samples, at) = nodes.entry(node).or_insert(([time; SAMPLES], now));
        samples.rotate_right(1);
        (samples[0], *at) = (time, now);
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<Duration> {
        let (samples, at) = *self.0.lock().get(&node)?;
        samples
            .into_iter()
            .min()
            .filter(|_| at.elapsed() < VALID_FOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimate_ignores_spikes_follows_a_lasting_change_and_expires() {
        minikv_sim::run(1, async {
            let trips = RoundTrips::default();
            let estimates = [2, 900, 3, 300, 310, 320, 4].map(|ms| {
                trips.record(NodeId(2), Duration::from_millis(ms));
                trips.get(NodeId(2)).map(|time| time.as_millis())
            });
            assert_eq!(estimates, [2, 2, 2, 3, 3, 300, 4].map(Some));
            clock::sleep(VALID_FOR).await;
            assert_eq!(trips.get(NodeId(2)), None);
        });
    }
}
