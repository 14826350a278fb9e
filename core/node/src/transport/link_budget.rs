//! Sizes the object data in flight in one direction of a link by the rate at which the peer responds. Pure.
//!
//! More would only wait in the queues of the network, where it delays other transfers, and can no
//! longer be canceled.
//!
//! Always true:
//! * the budget applies only to a link that has recently been in use for `HORIZON` without a pause;
//! * it grows with every response, so it does not keep a link slow that has become fast.
//!
//! Elsewhere: the transfers that wait for it (`window`).

use std::time::Duration;

use minikv_base::env::clock::Instant;

/// The budget is what the link carries in this time, which covers several round trips and fsyncs.
const HORIZON: Duration = Duration::from_secs(2);
/// Two frames, so that the link is not idle while one is acknowledged.
const MIN_BYTES: usize = 2 << 20;
const RATE_VALID_FOR: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct LinkBudget {
    /// The bytes of all transfers that have not ended, whether they wait or are in flight.
    pending: usize,
    /// The start of the current measurement, and the bytes that have been answered since.
    period: Option<(Instant, usize)>,
    /// The bytes per `HORIZON` in the last complete measurement, and its end.
    measured: Option<(usize, Instant)>,
}

impl LinkBudget {
    /// The bytes that the link carries in `HORIZON`. `None`: unknown.
    fn rate(&self, now: Instant) -> Option<usize> {
        let (bytes, _) = self
            .measured
            .filter(|(_, at)| now.since(*at) < RATE_VALID_FOR)?;
        Some(bytes.max(self.period.map_or(0, |(_, bytes)| bytes)))
    }

    pub(super) fn limit(&self, now: Instant) -> usize {
        self.rate(now)
            .map_or(usize::MAX, |bytes| bytes.max(MIN_BYTES))
    }

    /// How long a new transfer would wait. Zero if the rate is unknown.
    pub(super) fn backlog(&self, now: Instant) -> Duration {
        let time = |rate: usize| HORIZON.mul_f64(self.pending as f64 / rate.max(1) as f64);
        self.rate(now).map_or(Duration::ZERO, time)
    }

    pub(super) fn add(&mut self, bytes: usize, now: Instant) {
        self.pending += bytes;
        self.period.get_or_insert((now, 0));
    }

    pub(super) fn remove(&mut self, bytes: usize, was_answered: bool, now: Instant) {
        self.pending -= bytes;
        if let Some((start, answered)) = self.period.as_mut().filter(|_| was_answered) {
            *answered += bytes;
            let horizons = now.since(*start).div_duration_f64(HORIZON);
            if horizons >= 1.0 {
                self.measured = Some(((*answered as f64 / horizons) as usize, now));
                (*start, *answered) = (now, 0);
            }
        }
        self.period.take_if(|_| self.pending == 0);
    }
}

#[cfg(test)]
mod tests {
    use minikv_base::env::clock;

    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn budget_follows_the_rate_and_expires() {
        let (mut budget, mut now) = (LinkBudget::default(), clock::now());
        budget.add(1_000 * MIB, now);
        assert_eq!(
            (budget.limit(now), budget.backlog(now)),
            (usize::MAX, Duration::ZERO)
        );
        let mut answer = |count: usize, ms: u64| {
            for _ in 0..count {
                now += Duration::from_millis(ms);
                budget.remove(MIB, true, now);
            }
            (budget.limit(now) / MIB, budget.backlog(now).as_secs())
        };
        assert_eq!(answer(8, 250), (8, 248));
        assert_eq!(answer(2, 4_000), (2, 3_960));
        assert_eq!(answer(90, 1), (90, 20));
        assert_eq!(budget.limit(now + RATE_VALID_FOR), usize::MAX);
    }
}
