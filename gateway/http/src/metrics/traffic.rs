//! The rate, errors and latency of this server's S3 requests in the last hour.
//!
//! Requests update the history as they end, so an idle server does no work for it.

use std::collections::VecDeque;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;

pub const STEP_SECONDS: u64 = 10;
const STEPS: u64 = 360;
/// Latency classes per doubling, which makes percentiles accurate to 9%.
const CLASSES_PER_DOUBLING: f32 = 4.0;
/// From a microsecond to an hour.
const CLASSES: usize = 128;

#[derive(Clone, Default, Serialize, JsonSchema)]
pub struct TrafficSample {
    /// The end of the interval, in seconds since 1970.
    at: u64,
    requests: u32,
    client_errors: u32,
    server_errors: u32,
    p50_ms: Option<f32>,
    p99_ms: Option<f32>,
}

struct TrafficInterval {
    /// Intervals since startup.
    number: u64,
    counts: TrafficSample,
    latencies: [u32; CLASSES],
}

impl TrafficInterval {
    fn percentile_ms(&self, percent: u64) -> Option<f32> {
        let mut left = (u64::from(self.counts.requests) * percent).div_ceil(100);
        let class = self.latencies.iter().position(|count| {
            left = left.saturating_sub(u64::from(*count));
            left == 0
        })?;
        Some(((class as f32 + 0.5) / CLASSES_PER_DOUBLING).exp2() / 1_000.0)
    }
}

/// The intervals that had requests.
#[derive(Default)]
pub(super) struct TrafficHistory(VecDeque<TrafficInterval>);

impl TrafficHistory {
    pub fn add(&mut self, uptime_seconds: u64, status: u16, took: Duration) {
        let number = uptime_seconds / STEP_SECONDS;
        if self.0.back().is_none_or(|last| last.number < number) {
            while self
                .0
                .pop_front_if(|first| first.number + STEPS < number)
                .is_some()
            {}
            self.0.push_back(TrafficInterval {
                number,
                counts: TrafficSample::default(),
                latencies: [0; CLASSES],
            });
        }
        if let Some(TrafficInterval {
            counts, latencies, ..
        }) = self.0.back_mut()
        {
            counts.requests += 1;
            counts.client_errors += u32::from((400..500).contains(&status));
            counts.server_errors += u32::from(status >= 500);
            let class = (took.as_secs_f32() * 1e6).log2() * CLASSES_PER_DOUBLING;
            latencies[(class as usize).min(CLASSES - 1)] += 1;
        }
    }

    pub fn samples(&self, uptime_seconds: u64, now: u64) -> Vec<TrafficSample> {
        let current = uptime_seconds / STEP_SECONDS;
        let sample = |number| {
            let found = self
                .0
                .binary_search_by_key(&number, |interval| interval.number)
                .ok()
                .map(|at| &self.0[at]);
            TrafficSample {
                at: now.saturating_sub(uptime_seconds - (number + 1) * STEP_SECONDS),
                p50_ms: found.and_then(|interval| interval.percentile_ms(50)),
                p99_ms: found.and_then(|interval| interval.percentile_ms(99)),
                ..found
                    .map(|interval| interval.counts.clone())
                    .unwrap_or_default()
            }
        };
        (current.saturating_sub(STEPS)..current)
            .map(sample)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn samples_have_counts_and_percentiles_and_cover_one_hour() {
        let mut history = TrafficHistory::default();
        for ms in 1..=100 {
            history.add(
                15,
                [200, 304, 404, 503][ms % 4],
                Duration::from_millis(ms as u64),
            );
        }
        let [idle, busy] = &history.samples(25, 1_025)[..] else {
            panic!("expected two intervals")
        };
        assert_eq!((idle.at, idle.requests, idle.p50_ms), (1_010, 0, None));
        assert_eq!(
            (busy.requests, busy.client_errors, busy.server_errors),
            (100, 25, 25)
        );
        assert!(
            (45.0..55.0).contains(&busy.p50_ms.unwrap())
                && (90.0..109.0).contains(&busy.p99_ms.unwrap())
        );
        (20..10_000).for_each(|second| history.add(second, 200, Duration::ZERO));
        assert_eq!(
            (history.0.len(), history.samples(10_000, 20_000).len()),
            (361, 360)
        );
    }
}
