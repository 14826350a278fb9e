//! Rate limiting for the scrubber. Pure.
//!
//! A pass is spread evenly over 90% of its period. If the store grows during a pass, it is read
//! faster and still finishes on time. A late pass catches up at a limited rate, so that requests
//! keep their share of the disk. The limit scales with the rate that the period requires, so it
//! never makes a pass late by itself.

use std::time::Duration;

/// The part of a period in which everything is read. The rest is a pause.
const BUSY_SHARE: f64 = 0.9;
/// A late pass may read this many times faster than the period requires.
const CATCH_UP_FACTOR: f64 = 4.0;
/// The rate, in bytes per second, at which a late pass is always allowed to read.
const MIN_CATCH_UP_RATE: f64 = (32 << 20) as f64;
/// The longest single wait, because clocks jump and stores grow.
const MAX_WAIT: Duration = Duration::from_secs(3600);

/// The wait after a step of `step` bytes, when the pass has read `done` of about `total` bytes in `elapsed`.
pub(crate) fn wait(
    period: Duration,
    elapsed: Duration,
    done: u64,
    total: u64,
    step: u64,
) -> Duration {
    let share = done as f64 / total.max(done).max(1) as f64;
    let due = period.mul_f64(BUSY_SHARE * share);
    let required_rate = total as f64 / (BUSY_SHARE * period.as_secs_f64()).max(1.0);
    let max_rate = MIN_CATCH_UP_RATE.max(CATCH_UP_FACTOR * required_rate);
    let shortest = Duration::from_secs_f64(step as f64 / max_rate);
    due.saturating_sub(elapsed).max(shortest).min(MAX_WAIT)
}

/// The next wait between two passes.
pub(crate) fn rest(period: Duration, elapsed: Duration) -> Duration {
    period.saturating_sub(elapsed).min(MAX_WAIT)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(24 * 3600);

    /// How long a pass over `total` bytes takes in steps of 1 MiB.
    fn pass(period: Duration, total: u64) -> Duration {
        let (mut elapsed, mut done) = (Duration::ZERO, 0);
        while done < total {
            done += 1 << 20;
            elapsed += wait(period, elapsed, done, total, 1 << 20);
        }
        elapsed
    }

    #[test]
    fn pass_takes_nearly_its_period_regardless_of_size() {
        for gib in [1, 100] {
            let took = pass(14 * DAY, gib << 30);
            assert!(took > 12 * DAY && took <= 13 * DAY, "{took:?}");
        }
    }

    /// 200 TiB in 14 days is 173 MiB/s.
    #[test]
    fn large_store_is_scrubbed_within_the_period() {
        let (period, total, step) = (14 * DAY, 200 << 40, 1 << 30);
        let (mut elapsed, mut done) = (Duration::ZERO, 0);
        while done < total {
            done += step;
            elapsed += wait(period, elapsed, done, total, step);
        }
        assert!(elapsed <= 13 * DAY, "{elapsed:?}");
    }

    #[test]
    fn late_pass_catches_up_at_a_limited_rate() {
        let small = wait(14 * DAY, 20 * DAY, 1 << 30, 100 << 30, 32 << 20);
        assert_eq!(small, Duration::from_secs(1));
        let large = wait(14 * DAY, 20 * DAY, 1 << 30, 200 << 40, 1 << 30);
        assert_eq!(large.as_secs(), 1, "770 MiB/s");
    }

    #[test]
    fn interrupted_pass_catches_up() {
        let late = wait(14 * DAY, 10 * DAY, 1 << 30, 100 << 30, 1 << 20);
        assert!(late < Duration::from_secs(1), "{late:?}");
        assert_eq!(rest(DAY, 2 * DAY), Duration::ZERO);
        assert_eq!(rest(14 * DAY, DAY), MAX_WAIT);
    }
}
