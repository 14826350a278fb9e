//! Polls until a condition holds, in simulated or real time.
//!
//! Always true:
//! * the first check runs immediately, and a wait fails only after a check that ended at or after the timeout;
//! * the only timer is one sleep between checks, so the timeout does not affect the schedule of a seed.

use std::time::Duration;

use minikv_base::env::clock;

/// The result of one check: a `bool`, or a `Result` whose error describes what was found instead.
pub trait CheckResult {
    type Value;

    fn into_result(self) -> Result<Self::Value, String>;
}

impl CheckResult for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).ok_or_else(|| "false".to_owned())
    }
}

impl<T> CheckResult for Result<T, String> {
    type Value = T;

    fn into_result(self) -> Self {
        self
    }
}

/// How long to wait for a condition, and how often to check it.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Poller {
    timeout: Duration,
    interval: Duration,
}

impl Poller {
    /// Checks every 100 ms by default.
    pub const fn within(timeout: Duration) -> Poller {
        let interval = Duration::from_millis(100);
        Poller { timeout, interval }
    }

    pub const fn within_secs(seconds: u64) -> Poller {
        Poller::within(Duration::from_secs(seconds))
    }

    pub const fn every(self, interval: Duration) -> Poller {
        Poller { interval, ..self }
    }

    pub const fn every_ms(self, milliseconds: u64) -> Poller {
        self.every(Duration::from_millis(milliseconds))
    }

    /// Returns the value of the first check that succeeds. Panics on timeout.
    pub async fn until<R: CheckResult>(self, what: &str, mut check: impl FnMut() -> R) -> R::Value {
        self.until_async(what, || std::future::ready(check())).await
    }

    /// Like `until`, for a check that awaits.
    pub async fn until_async<R: CheckResult, F: Future<Output = R>>(
        self,
        what: &str,
        check: impl FnMut() -> F,
    ) -> R::Value {
        self.expect(what, self.try_until_async(check).await)
    }

    /// Like `until`, for a test without a runtime.
    #[track_caller]
    pub fn until_blocking<R: CheckResult>(self, what: &str, check: impl FnMut() -> R) -> R::Value {
        self.expect(what, self.try_until_blocking(check))
    }

    /// Like `until_async`, but returns the error of the last check on timeout.
    pub async fn try_until_async<R: CheckResult, F: Future<Output = R>>(
        self,
        mut check: impl FnMut() -> F,
    ) -> Result<R::Value, String> {
        let deadline = clock::now() + self.timeout;
        loop {
            let result = check().await.into_result();
            if result.is_ok() || clock::now() >= deadline {
                return result;
            }
            clock::sleep(self.interval).await;
        }
    }

    /// Like `until_blocking`, but returns the error of the last check on timeout.
    #[allow(clippy::disallowed_methods, reason = "waits for real processes")]
    pub fn try_until_blocking<R: CheckResult>(
        self,
        mut check: impl FnMut() -> R,
    ) -> Result<R::Value, String> {
        let deadline = clock::now() + self.timeout;
        loop {
            let result = check().into_result();
            if result.is_ok() || clock::now() >= deadline {
                return result;
            }
            std::thread::sleep(self.interval);
        }
    }

    #[track_caller]
    fn expect<T>(self, what: &str, result: Result<T, String>) -> T {
        match result {
            Ok(value) => value,
            Err(last) => panic!(
                "timed out after {:?} waiting until: {what}\nlast check: {last}",
                self.timeout
            ),
        }
    }
}
