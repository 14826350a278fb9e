//! Timeouts that do not count the time in which a link is busy moving data.
//!
//! On a slow link, a message waits behind others and then takes seconds to arrive. That says nothing
//! about the peer, and sending the message again only makes the link slower.
//!
//! Always true:
//! * on an idle link, a timeout is as long as stated, so a dead peer or a hung disk is noticed;
//! * a link that stays busy extends a timeout only by the time that it needs for `MAX_AHEAD` bytes.
//!
//! Elsewhere: measuring a link (`Net::transit`).

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use super::clock::{self, Elapsed, Instant};

/// More than a request and its response usually wait behind, given the transport's windows.
const MAX_AHEAD: u64 = 64 << 20;

/// The total time for which a link has been busy, and the bytes that it has carried in that time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Transit {
    pub time: Duration,
    pub bytes: u64,
}

impl Transit {
    /// By how much the link can have delayed a request that began at the `earlier` reading.
    pub fn delay_since(self, earlier: Transit) -> Duration {
        let time = self.time.saturating_sub(earlier.time);
        let bytes = self.bytes.saturating_sub(earlier.bytes);
        if bytes <= MAX_AHEAD {
            return time;
        }
        time.mul_f64(MAX_AHEAD as f64 / bytes as f64)
    }
}

/// Like `clock::timeout_at`, but extends the deadline by `delay`, which may grow meanwhile.
pub async fn timeout_at<F: Future + Unpin>(
    deadline: Instant,
    delay: impl Fn() -> Duration,
    mut future: F,
) -> Result<F::Output, Elapsed> {
    let mut granted = Duration::ZERO;
    loop {
        if let Ok(output) = clock::timeout_at(deadline + granted, &mut future).await {
            return Ok(output);
        }
        let needed = delay();
        if needed <= granted {
            return Err(Elapsed);
        }
        granted = needed;
    }
}

/// Like `clock::sleep_until`, but extends the deadline as `timeout_at` does.
pub async fn sleep_until(deadline: Instant, delay: impl Fn() -> Duration) {
    let Err(Elapsed) = timeout_at(deadline, delay, pending::<Infallible>()).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::sim;

    /// The seconds until a timeout of 2 s ends, on a link that carries 1 MiB/s for `busy` seconds.
    fn seconds_until_timeout(busy: u64) -> u64 {
        sim::run(1, async {
            let began = clock::now();
            let delay = || {
                let seconds = began.elapsed().as_secs().min(busy);
                let (time, bytes) = (Duration::from_secs(seconds), seconds << 20);
                Transit { time, bytes }.delay_since(Transit::default())
            };
            let deadline = began + Duration::from_secs(2);
            let outcome = timeout_at(deadline, delay, pending::<()>()).await;
            assert_eq!(outcome, Err(Elapsed));
            began.elapsed().as_secs_f64().round() as u64
        })
    }

    #[test]
    fn timeout_runs_only_while_the_link_is_idle() {
        assert_eq!([0, 1, 30].map(seconds_until_timeout), [2, 3, 32]);
    }

    #[test]
    fn link_that_stays_busy_does_not_hide_a_missing_response() {
        assert_eq!(seconds_until_timeout(u64::MAX), 66);
    }
}
