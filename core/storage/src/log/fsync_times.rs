//! Tracks fsync latency over the last minute. Cluster timeouts are derived from it.
//!
//! Always true: the slowest 5% of fsyncs are ignored. So is any fsync over two seconds, however few
//! samples there are: such a disk is stalled rather than slow, and the node is unhealthy until it
//! recovers. One stall must not change the timeouts for a whole minute.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use minikv_base::env::clock::Instant;
use parking_lot::Mutex;

/// The number of histogram buckets: two for each doubling of the duration, from microseconds to
/// seconds.
const BUCKETS: usize = 48;
/// The number of intervals in a window.
const INTERVALS: usize = 6;
const INTERVAL: Duration = Duration::from_secs(10);
/// A longer fsync is a stall and says nothing about normal latency.
const HANGS: Duration = Duration::from_secs(2);
/// Minimum time between scans of the buckets.
const MEASURE_INTERVAL: Duration = Duration::from_millis(250);

type Counts = [u32; BUCKETS];

/// See the module documentation.
pub(super) struct FsyncTimes {
    counts: [AtomicU32; BUCKETS],
    window: Mutex<Window>,
}

struct Window {
    /// The counts at the start of each recent interval. Never empty.
    earlier: VecDeque<Counts>,
    interval_began: Instant,
    measured_at: Option<Instant>,
    measured: Duration,
}

fn bucket_of(took: Duration) -> usize {
    let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX).max(2);
    let exponent = micros.ilog2();
    let upper_half = (micros >> (exponent - 1)) & 1;
    (2 * exponent as usize + upper_half as usize).min(BUCKETS - 1)
}

/// The approximate upper bound of a bucket.
fn end_of(bucket: usize) -> Duration {
    let begin = 1 << (bucket / 2);
    let end = match bucket % 2 {
        0 => begin + begin / 2,
        _ => 2 * begin,
    };
    Duration::from_micros(end)
}

impl FsyncTimes {
    pub(super) fn new(now: Instant) -> FsyncTimes {
        FsyncTimes {
            counts: std::array::from_fn(|_| AtomicU32::new(0)),
            window: Mutex::new(Window {
                earlier: [[0; BUCKETS]].into(),
                interval_began: now,
                measured_at: None,
                measured: Duration::ZERO,
            }),
        }
    }

    pub(super) fn note(&self, took: Duration) {
        if took > HANGS {
            return;
        }
        self.counts[bucket_of(took)].fetch_add(1, Ordering::Relaxed);
    }

    /// The p95 fsync latency over the last minute. Without recent samples, the last known value, or
    /// zero if there has never been one.
    pub(super) fn usual(&self, now: Instant) -> Duration {
        let mut window = self.window.lock();
        let is_recent = |at: Instant| now.since(at) < MEASURE_INTERVAL;
        if window.measured_at.is_some_and(is_recent) {
            return window.measured;
        }
        let counts: Counts = std::array::from_fn(|at| self.counts[at].load(Ordering::Relaxed));
        if let Some(before) = window.earlier.front()
            && let Some(usual) = slowest_but_a_twentieth(&counts, before)
        {
            window.measured = usual;
        }
        window.measured_at = Some(now);
        if now.since(window.interval_began) >= INTERVAL {
            window.interval_began = now;
            window.earlier.push_back(counts);
            if window.earlier.len() > INTERVALS {
                window.earlier.pop_front();
            }
        }
        window.measured
    }
}

fn slowest_but_a_twentieth(counts: &Counts, before: &Counts) -> Option<Duration> {
    let since = |at: usize| counts[at].wrapping_sub(before[at]);
    let all: u32 = (0..BUCKETS).map(since).sum();
    let mut slower = 0;
    let usual = (0..BUCKETS).rev().find(|at| {
        slower += since(*at);
        slower > all / 20
    });
    usual.map(end_of)
}

#[cfg(test)]
mod tests {
    use minikv_base::env::clock;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The reported duration overestimates the real one by at most about half.
    #[test]
    fn measured_fsync_time_approximates_the_real_one() {
        for micros in [2, 3, 90, 1_000, 47_000, 200_000, 500_000, 2_000_000] {
            let took = Duration::from_micros(micros);
            let measured = end_of(bucket_of(took));
            assert!(
                took <= measured && measured <= took * 3 / 2 + took / 4,
                "{took:?} counts as {measured:?}"
            );
        }
    }

    /// One stall among hundreds of fsyncs does not make a disk slow. A real slowdown counts, and is
    /// forgotten a minute after the disk recovers, but not merely because there are no writes.
    #[test]
    fn latency_covers_the_last_minute_without_outliers() {
        let mut now = clock::now();
        let times = FsyncTimes::new(now);
        times.note(30_000 * MS);
        assert_eq!(
            times.usual(now),
            Duration::ZERO,
            "a single stall is ignored"
        );
        let mut after = |seconds: u64, fsyncs: &[(u32, Duration)]| {
            for (count, took) in fsyncs {
                (0..*count).for_each(|_| times.note(*took));
            }
            for _ in 0..seconds {
                now += Duration::from_secs(1);
                times.usual(now);
            }
            times.usual(now)
        };
        assert!(after(1, &[(300, MS), (1, 1_900 * MS)]) < 3 * MS);
        let slow = after(1, &[(20, 200 * MS)]);
        assert!((200 * MS..350 * MS).contains(&slow), "{slow:?}");
        assert_eq!(after(300, &[]), slow, "there were no writes");
        assert!(after(80, &[(10, MS)]) < 3 * MS);
    }
}
