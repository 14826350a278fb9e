//! Predicts whether more messages are about to follow the one that is queued. Only then does a write
//! wait for the other ready tasks, because that wait would slow down a single client. Pure.

use std::time::Duration;

use minikv_base::env::clock::Instant;

/// The requests of a single client put at most two messages into one write.
const MIN_BURST: usize = 3;
/// How many writes wait after a burst.
const WRITES_AFTER_BURST: u32 = 32;
/// After this long, the next messages are probably the periodic ones, which are all due together.
const IDLE_AFTER: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(crate) struct Bursts {
    last_write: Option<Instant>,
    writes_left: u32,
}

impl Bursts {
    pub(crate) fn record_write(&mut self, messages: usize, now: Instant) {
        self.last_write = Some(now);
        self.writes_left = if messages >= MIN_BURST {
            WRITES_AFTER_BURST
        } else {
            self.writes_left.saturating_sub(1)
        };
    }

    pub(crate) fn is_expected(&self, now: Instant) -> bool {
        self.writes_left > 0 || self.last_write.is_none_or(|at| now.since(at) >= IDLE_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use minikv_base::env::clock;

    use super::*;

    #[test]
    fn write_waits_only_under_load_or_after_an_idle_period() {
        let (mut bursts, now) = (Bursts::default(), clock::now());
        bursts.record_write(MIN_BURST, now);
        for _ in 0..WRITES_AFTER_BURST {
            assert!(bursts.is_expected(now));
            bursts.record_write(2, now);
        }
        assert!(!bursts.is_expected(now) && bursts.is_expected(now + IDLE_AFTER));
    }
}
