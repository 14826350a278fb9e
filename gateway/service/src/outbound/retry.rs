//! The retry policy for requests to S3 stores. Import, backup and replication share it.
//!
//! Always true:
//! * every request ends: it succeeds, fails permanently, or runs out of attempts;
//! * pauses double up to a limit, have jitter, and use the injected clock.
//!
//! Elsewhere: which requests may be repeated (`store`), and the delivery queue that waits for a site that stays down (`delivery_queue`).

use std::time::Duration;

use http::header::RETRY_AFTER;
use http::{HeaderMap, StatusCode};
use minikv_base::env::{clock, random};
use minikv_config::Environment;
use minikv_model::object::{dates, span};

const ATTEMPTS: &str = "MINIKV_OUTBOUND_ATTEMPTS";
const TIMEOUT: &str = "MINIKV_OUTBOUND_TIMEOUT_SECONDS";
const DEFAULT_ATTEMPTS: u32 = 10;
const DEFAULT_TIMEOUT_SECONDS: u32 = 30;
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const MAX_PAUSE: Duration = Duration::from_secs(5);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);
/// The number of attempts if the address might be wrong, or if a user is waiting for the request.
const FEW_ATTEMPTS: u32 = 4;
/// The number of attempts for a request that times out. The timeout doubles with each attempt, so
/// together they take seven times the initial timeout.
const TIMEOUT_ATTEMPTS: u32 = 3;

/// A failure that might not recur on retry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Transient {
    /// Connecting failed, and the store has never responded. Its address might be wrong.
    Unreachable,
    /// A broken connection, 502 or 504.
    Interrupted,
    /// 500, or another error of the store itself.
    Internal,
    /// 503, 429 or a conflict with a concurrent request, with the delay from `Retry-After`.
    Throttled(Option<Duration>),
    TimedOut,
}

impl Transient {
    /// Classifies an error response. `None`: it is permanent.
    pub fn of_response(
        status: StatusCode,
        code: &str,
        retry_after: Option<Duration>,
    ) -> Option<Transient> {
        match (status.as_u16(), code) {
            (429 | 503, _)
            | (_, "SlowDown" | "ServiceUnavailable")
            | (409, "OperationAborted" | "ConditionalRequestConflict") => {
                Some(Transient::Throttled(retry_after))
            }
            (502 | 504, _) => Some(Transient::Interrupted),
            (408 | 500, _) | (_, "RequestTimeout" | "IncompleteBody") => Some(Transient::Internal),
            _ => None,
        }
    }
}

/// The delay that a response asks for, in seconds or as a date.
pub(crate) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    let until_date =
        || Some(dates::parse_http_date(text)?.saturating_sub(clock::wall_ms() / 1_000));
    text.parse()
        .ok()
        .or_else(until_date)
        .map(Duration::from_secs)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RetryPolicy {
    attempts: u32,
    throttled_attempts: u32,
    retries_internal_errors: bool,
    timeout: Option<Duration>,
}

impl RetryPolicy {
    /// For commands such as `minikv ls`, which talk to our own server. Some of them, such as `watch` and `verify`, are silent for a long
    /// time, so there is no timeout.
    pub const INTERACTIVE: RetryPolicy = RetryPolicy {
        attempts: FEW_ATTEMPTS,
        throttled_attempts: FEW_ATTEMPTS,
        retries_internal_errors: false,
        timeout: None,
    };

    /// `for_transfers` without any variable set.
    pub const TRANSFERS: RetryPolicy =
        RetryPolicy::transfers(DEFAULT_ATTEMPTS, DEFAULT_TIMEOUT_SECONDS);

    /// For import, backup and replication.
    pub fn for_transfers(environment: &Environment) -> Result<RetryPolicy, String> {
        type Parser = fn(&str) -> Option<u32>;
        let number = |name: &str, default: u32, parse: Parser| match environment.get(name) {
            None => Ok(default),
            Some(text) => {
                let number = parse(text).filter(|n| (1..=3_600).contains(n));
                number
                    .ok_or_else(|| format!("{name} must be a number from 1 to 3600, not `{text}`"))
            }
        };
        Ok(RetryPolicy::transfers(
            number(ATTEMPTS, DEFAULT_ATTEMPTS, |text| text.parse().ok())?,
            number(TIMEOUT, DEFAULT_TIMEOUT_SECONDS, |text| {
                u32::try_from(span::parse_or_seconds(text)?.as_secs()).ok()
            })?,
        ))
    }

    const fn transfers(attempts: u32, timeout_seconds: u32) -> RetryPolicy {
        RetryPolicy {
            attempts,
            throttled_attempts: 4 * attempts,
            retries_internal_errors: true,
            timeout: Some(Duration::from_secs(timeout_seconds as u64)),
        }
    }

    /// The same timeout with few attempts, for a check that a client waits for.
    pub(crate) fn brief(self) -> RetryPolicy {
        RetryPolicy {
            attempts: self.attempts.min(FEW_ATTEMPTS),
            throttled_attempts: self.throttled_attempts.min(FEW_ATTEMPTS),
            ..self
        }
    }

    /// How long a store is allowed to go without accepting or sending a byte.
    pub fn timeout(self) -> Option<Duration> {
        self.timeout
    }

    pub fn backoff(self) -> Backoff {
        Backoff {
            policy: self,
            failures: 0,
            throttled: 0,
            timeouts: 0,
        }
    }
}

/// The failed attempts of one operation.
pub struct Backoff {
    policy: RetryPolicy,
    failures: u32,
    throttled: u32,
    timeouts: u32,
}

impl Backoff {
    /// The timeout of the next attempt. It doubles after each timeout, because the store may only be slow.
    pub fn timeout(&self) -> Option<Duration> {
        self.policy
            .timeout
            .map(|first| first * (1 << self.timeouts))
    }

    /// Counts a failed attempt and waits until the next one is due. Returns `false` immediately if
    /// no attempts remain.
    pub async fn retry(&mut self, cause: Transient) -> bool {
        let Some(pause) = self.next_pause(cause) else {
            return false;
        };
        clock::sleep(pause).await;
        true
    }

    fn next_pause(&mut self, cause: Transient) -> Option<Duration> {
        let policy = self.policy;
        let (count, limit) = match cause {
            Transient::Internal if !policy.retries_internal_errors => return None,
            Transient::Unreachable => (&mut self.failures, policy.attempts.min(FEW_ATTEMPTS)),
            Transient::Interrupted | Transient::Internal => (&mut self.failures, policy.attempts),
            Transient::Throttled(_) => (&mut self.throttled, policy.throttled_attempts),
            Transient::TimedOut => (&mut self.timeouts, policy.attempts.min(TIMEOUT_ATTEMPTS)),
        };
        if *count + 1 >= limit {
            return None;
        }
        let shortest = (FIRST_PAUSE * (1 << (*count).min(8))).min(MAX_PAUSE);
        *count += 1;
        let jitter = random::below(shortest.as_millis() as u64 / 4);
        let pause = shortest + Duration::from_millis(jitter);
        Some(match cause {
            // Ignore `Retry-After` under the policy without a timeout, because a user is waiting
            // for those requests.
            Transient::Throttled(Some(asked)) if policy.timeout.is_some() => {
                pause.max(asked.min(MAX_RETRY_AFTER))
            }
            _ => pause,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pauses(policy: RetryPolicy, cause: Transient) -> Vec<Duration> {
        let mut backoff = policy.backoff();
        std::iter::from_fn(|| backoff.next_pause(cause)).collect()
    }

    #[test]
    fn transfers_outlast_throttling_and_give_up_early_on_a_wrong_address() {
        let policy = RetryPolicy::for_transfers(&Environment::default()).unwrap();
        let seconds = |cause| pauses(policy, cause).iter().sum::<Duration>().as_secs();
        assert!((176..=221).contains(&seconds(Transient::Throttled(None))));
        assert!((26..=33).contains(&seconds(Transient::Internal)));
        assert!(seconds(Transient::Unreachable) < 2);
        assert_eq!(pauses(policy, Transient::TimedOut).len(), 2);
        let asked = Transient::Throttled(Some(Duration::from_secs(3_600)));
        assert_eq!(pauses(policy, asked)[0], MAX_RETRY_AFTER);
        assert!(pauses(RetryPolicy::INTERACTIVE, Transient::Internal).is_empty());
    }

    #[test]
    fn invalid_setting_error_names_the_variable() {
        let environment = Environment::of(&[(ATTEMPTS, "0")]);
        let error = RetryPolicy::for_transfers(&environment).unwrap_err();
        assert!(error.contains(ATTEMPTS), "{error}");
    }
}
