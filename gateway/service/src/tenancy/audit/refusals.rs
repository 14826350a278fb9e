//! Limits the space that denied requests from unknown callers take in the trail, so that a client
//! without a key cannot push other records out. The limit is a token bucket of uncompressed bytes.
//!
//! Always true: a request that is not recorded is counted.

use std::time::Duration;

use super::record::Lines;
use super::retention::AuditRetention;

/// The part of the trail's size that one server may use during the retention period.
const SHARE: f64 = 1.0 / 8.0;
/// The part that it may use at once.
const BURST_SHARE: f64 = 1.0 / 256.0;
/// A count alone is stored this rarely, because an object per second would fill the trail too.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// Times are measured from the start of the trail's collector.
pub(super) struct Refusals {
    bytes_per_second: f64,
    burst: f64,
    /// Negative if the last record was longer than what was left.
    available: f64,
    now: Duration,
    unreported: u64,
    next_report: Duration,
}

impl Refusals {
    pub fn new(keep: AuditRetention) -> Refusals {
        let burst = keep.bytes as f64 * BURST_SHARE;
        Refusals {
            bytes_per_second: keep.bytes as f64 * SHARE / (keep.days.max(1) as f64 * 86_400.0),
            burst,
            available: burst,
            now: Duration::ZERO,
            unreported: 0,
            next_report: Duration::ZERO,
        }
    }

    /// The bytes that a batch which begins `now` may use.
    pub(crate) fn allowance(&mut self, now: Duration) -> usize {
        let earned = now.saturating_sub(self.now).as_secs_f64() * self.bytes_per_second;
        (self.available, self.now) = (self.burst.min(self.available + earned), now);
        self.available.max(0.0) as usize
    }

    pub(crate) fn has_unreported(&self) -> bool {
        self.unreported > 0
    }

    /// Returns how many omitted requests this batch must report.
    pub(crate) fn end_batch(&mut self, lines: &mut Lines, is_last: bool) -> u64 {
        self.available -= lines.unknown_bytes() as f64;
        self.unreported += lines.take_left_out();
        if self.unreported == 0 || (self.now < self.next_report && !is_last) {
            return 0;
        }
        self.next_report = self.now + REPORT_INTERVAL;
        std::mem::take(&mut self.unreported)
    }
}

#[cfg(test)]
mod tests {
    use super::super::record::tests::record;
    use super::super::record::{Identity, Record};
    use super::*;

    #[test]
    fn day_of_denied_requests_takes_a_small_part_of_the_trail_and_is_counted() {
        const SECONDS: u64 = 86_400;
        let keep = AuditRetention {
            days: 1,
            bytes: 16 << 20,
        };
        let denied = Record {
            user_identity: Identity::unproven(None),
            error_code: Some("AccessDenied"),
            ..record("x")
        };
        let (mut refusals, mut bytes, mut requests) = (Refusals::new(keep), 0, 0);
        for second in 1..=SECONDS {
            let mut lines = Lines::new(refusals.allowance(Duration::from_secs(second)));
            lines.add(&denied);
            lines.add(&denied);
            let left_out = refusals.end_batch(&mut lines, second == SECONDS);
            requests += lines.records() + left_out;
            lines.add_missing(0, "RefusalsNotRecorded", left_out);
            bytes += lines.text().len() as u64;
        }
        assert_eq!(requests, 2 * SECONDS);
        assert!((keep.bytes / 8..keep.bytes / 6).contains(&bytes), "{bytes}");
    }
}
