//! How long a disk's fsyncs have typically taken lately, for telling the operator about a slow disk.
//!
//! Always true: there is a result only after several seconds of writes, so neither one stall nor a
//! short burst makes a disk slow.
//!
//! Elsewhere: the faster-moving estimate from which timeouts are derived (`log::fsync_times`).

use std::collections::VecDeque;
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use parking_lot::Mutex;

const SAMPLES: usize = 15;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// An idle disk may have recovered.
const VALID_FOR: Duration = Duration::from_secs(600);

/// When each sample was taken, and its duration. The oldest is first.
#[derive(Default)]
pub(crate) struct RecentFsyncs(Mutex<VecDeque<(Instant, Duration)>>);

impl RecentFsyncs {
    pub(crate) fn note(&self, took: Duration) {
        let (now, mut samples) = (clock::now(), self.0.lock());
        if samples
            .back()
            .is_some_and(|(at, _)| now.since(*at) < SAMPLE_INTERVAL)
        {
            return;
        }
        if samples.len() == SAMPLES {
            samples.pop_front();
        }
        samples.push_back((now, took));
    }

    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }

    /// The duration that more than half of a full set of samples reach.
    pub(crate) fn median(&self) -> Option<Duration> {
        self.median_within(VALID_FOR)
    }

    pub(crate) fn median_within(&self, age: Duration) -> Option<Duration> {
        let samples = self.0.lock();
        let valid = samples.iter().filter(|(at, _)| at.elapsed() < age);
        let mut times: Vec<Duration> = valid.map(|(_, took)| *took).collect();
        times.sort_unstable();
        times.into_iter().nth_back(SAMPLES / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_slowdown_counts_and_it_is_forgotten() {
        minikv_sim::run(1, async {
            let recent = RecentFsyncs::default();
            let after = async |seconds: u64, ms: u64| {
                for _ in 0..seconds * 10 {
                    recent.note(Duration::from_millis(ms));
                    clock::sleep(Duration::from_millis(100)).await;
                }
                recent.median().map(|time| time.as_millis())
            };
            assert_eq!(after(5, 900).await, None);
            assert_eq!(after(20, 2).await, Some(2));
            assert_eq!(after(5, 300).await, Some(2));
            assert_eq!(after(5, 300).await, Some(300));
            clock::sleep(VALID_FOR).await;
            assert_eq!(recent.median(), None);
        });
    }
}
