//! Decides when a job counts as failing, and when that is logged. Pure: the caller passes the time.
//!
//! Always true:
//! * a persistent error marks a job as failing immediately; transient errors do so only after
//!   `MIN_ATTEMPTS` in a row that span `MIN_DURATION`;
//! * one success clears the failing state;
//! * a job causes at most one warning per `WARNING_INTERVAL`, even if it alternates between errors
//!   and successes.

use std::time::Duration;

use super::JobError;
use crate::env::clock::Instant;

const MIN_ATTEMPTS: u32 = 3;
/// How long transient errors must persist before a job counts as failing. This is several times as
/// long as an election and the timeouts of the requests that it interrupts.
const MIN_DURATION: Duration = Duration::from_secs(30);
const WARNING_INTERVAL: Duration = Duration::from_secs(15 * 60);

#[derive(Default)]
pub(super) struct Health {
    streak: Option<Streak>,
    warned_at: Option<Instant>,
}

/// The errors since the last success.
pub(super) struct Streak {
    pub began: Instant,
    pub attempts: u32,
    /// The most recent error.
    pub error: String,
    is_failing: bool,
    was_warned: bool,
}

/// What to log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Notice {
    Retrying,
    Failing,
    Recovered,
}

impl Health {
    pub(super) fn failing(&self) -> Option<&Streak> {
        self.streak.as_ref().filter(|streak| streak.is_failing)
    }

    pub(super) fn record_success(&mut self) -> Option<Notice> {
        let streak = self.streak.take()?;
        streak.was_warned.then_some(Notice::Recovered)
    }

    pub(super) fn record_error(&mut self, error: &JobError, now: Instant) -> Notice {
        let streak = self.streak.get_or_insert(Streak {
            began: now,
            attempts: 0,
            error: String::new(),
            is_failing: false,
            was_warned: false,
        });
        streak.attempts = streak.attempts.saturating_add(1);
        streak.error = error.to_string();
        let has_lasted = streak.attempts >= MIN_ATTEMPTS && now.since(streak.began) >= MIN_DURATION;
        streak.is_failing |= has_lasted || !error.is_transient;
        let is_recent = |at: Instant| now.since(at) < WARNING_INTERVAL;
        if !streak.is_failing || self.warned_at.is_some_and(is_recent) {
            return Notice::Retrying;
        }
        streak.was_warned = true;
        self.warned_at = Some(now);
        Notice::Failing
    }
}
