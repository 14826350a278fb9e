//! Time: a monotonic clock for decisions, and a wall clock for timestamps.
//!
//! `now` measures leases, timeouts and ages. `wall_ms` is what users see as Last-Modified. No
//! decision may depend on the wall clock, because it can jump. In a simulation both clocks are
//! virtual: time stands still while any task can run, and then jumps to the next timer.
//!
//! Always true:
//! * `now` never goes backward within a process or a simulation;
//! * in a simulation `wall_ms` is a fixed date + virtual time + the offsets set through
//!   [`super::sim`];
//! * a sleep never ends early.

use std::future::Future;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use pin_project_lite::pin_project;

use super::sim;

/// The clock starts at one day, so that code can subtract a timeout from `now` right after the start.
const START_NANOS: u64 = 86_400 * 1_000_000_000;

/// The longest sleep. Longer ones would overflow the timers of the runtimes.
const FOREVER: Duration = Duration::from_secs(30 * 365 * 86_400);

/// A point of the monotonic clock, in nanoseconds. Points of different processes or simulations cannot be compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Instant(u64);

impl Instant {
    /// The time since this instant, or zero if it is in the future.
    pub fn elapsed(self) -> Duration {
        now() - self
    }

    /// The time from `earlier` to this; zero if `earlier` is later.
    pub fn since(self, earlier: Instant) -> Duration {
        self - earlier
    }

    /// Nanoseconds since a fixed, meaningless point before the process started.
    pub fn nanos(self) -> u64 {
        self.0
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

// All operations saturate, which is the desired behavior: an instant too far ahead is never
// reached, and one too far back has already passed.
impl Add<Duration> for Instant {
    type Output = Instant;
    fn add(self, by: Duration) -> Instant {
        Instant(self.0.saturating_add(nanos(by)))
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, by: Duration) {
        *self = *self + by;
    }
}

impl Sub<Duration> for Instant {
    type Output = Instant;
    fn sub(self, by: Duration) -> Instant {
        Instant(self.0.saturating_sub(nanos(by)))
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, by: Duration) {
        *self = *self - by;
    }
}

impl Sub<Instant> for Instant {
    type Output = Duration;
    fn sub(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl openraft_rt::Instant for Instant {
    fn now() -> Instant {
        now()
    }

    fn checked_add(&self, by: Duration) -> Option<Instant> {
        self.0
            .checked_add(by.as_nanos().try_into().ok()?)
            .map(Instant)
    }

    fn checked_sub(&self, by: Duration) -> Option<Instant> {
        self.0
            .checked_sub(by.as_nanos().try_into().ok()?)
            .map(Instant)
    }
}

/// Reads the monotonic clock.
pub fn now() -> Instant {
    let since_start = if sim::active() {
        sim::local_time(sim::virtual_time())
    } else {
        real_time()
    };
    Instant(START_NANOS.saturating_add(nanos(since_start)))
}

/// Reads the wall clock, in milliseconds since 1970 (UTC). A server usually needs `cluster_ms`.
pub fn wall_ms() -> u64 {
    if sim::active() {
        sim::wall_ms(sim::virtual_time())
    } else {
        real_wall_ms()
    }
}

/// The cluster's time minus the monotonic time, or 0 if the wall clock needs no correction. Like
/// that clock, it is shared by the whole process.
static CORRECTION_MS: AtomicU64 = AtomicU64::new(0);

/// Sets the current time according to the cluster, or `None` unless the wall clock is known to be
/// wrong. Does nothing in a simulation, whose nodes share a process.
pub fn correct_wall(now_ms: Option<u64>) {
    if !sim::active() {
        let correction_ms = now_ms.map_or(0, |ms| ms.wrapping_sub(now().nanos() / 1_000_000));
        CORRECTION_MS.store(correction_ms, Ordering::Relaxed);
    }
}

/// The cluster's time, if the wall clock is known to be wrong.
pub fn corrected_ms() -> Option<u64> {
    let correction_ms = CORRECTION_MS.load(Ordering::Relaxed);
    (correction_ms != 0 && !sim::active())
        .then(|| correction_ms.wrapping_add(now().nanos() / 1_000_000))
}

/// The time for signatures, tokens, certificates and whatever else another machine compares with
/// its own clock. It is the best known time, but not good enough to delete by.
pub fn cluster_ms() -> u64 {
    corrected_ms().unwrap_or_else(wall_ms)
}

#[allow(
    clippy::disallowed_methods,
    reason = "the one place that reads the real wall clock"
)]
fn real_wall_ms() -> u64 {
    let since_1970 = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();
    u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX)
}

#[allow(
    clippy::disallowed_methods,
    reason = "the one place that reads the real monotonic clock"
)]
fn real_time() -> Duration {
    static START: OnceLock<std::time::Instant> = OnceLock::new();
    START.get_or_init(std::time::Instant::now).elapsed()
}

pub fn sleep(duration: Duration) -> Sleep {
    let duration = duration.min(FOREVER);
    #[allow(
        clippy::disallowed_methods,
        reason = "the one place that makes real timers"
    )]
    let kind = if sim::active() {
        SleepKind::Sim {
            timer: sim::Timer::after(sim::world_time(duration)),
        }
    } else {
        SleepKind::Real {
            timer: tokio::time::sleep(duration),
        }
    };
    Sleep { kind }
}

/// The interval of all checks that detect a failure by the passing of time. See `until_tick`.
pub const LIVENESS_TICK: Duration = Duration::from_millis(280);

/// The time until the next multiple of `interval` on the monotonic clock. Periodic checks that wait this
/// long share one wakeup, which costs more than the checks themselves.
pub fn until_tick(interval: Duration) -> Duration {
    let past = u128::from(now().nanos()) % interval.as_nanos().max(1);
    interval - Duration::from_nanos(past as u64)
}

/// Sleeps for at most about `interval`, until a time at which other polls wake up too: the interval is
/// rounded to `LIVENESS_TICK` times a power of two. Polls that query another node then share a message.
pub fn next_poll(interval: Duration) -> Sleep {
    sleep(until_tick(poll_interval(interval)))
}

/// At most an eighth longer than `interval`.
fn poll_interval(interval: Duration) -> Duration {
    let ticks = u32::try_from(interval.as_millis() * 9 / 8 / LIVENESS_TICK.as_millis());
    match ticks.ok().and_then(u32::checked_ilog2) {
        Some(power) => LIVENESS_TICK * (1 << power),
        None => interval,
    }
}

pub fn sleep_until(deadline: Instant) -> Sleep {
    sleep(deadline - now())
}

/// Runs `future` with a time limit. If the future is ready exactly at the deadline, its result is
/// returned.
pub fn timeout<F: Future>(duration: Duration, future: F) -> Timeout<F> {
    let duration = duration.min(FOREVER);
    #[allow(
        clippy::disallowed_methods,
        reason = "the one place that makes real timers"
    )]
    let kind = if sim::active() {
        TimeoutKind::Sim {
            future,
            timer: sim::Timer::after(sim::world_time(duration)),
        }
    } else {
        TimeoutKind::Real {
            timeout: tokio::time::timeout(duration, future),
        }
    };
    Timeout { kind }
}

pub fn timeout_at<F: Future>(deadline: Instant, future: F) -> Timeout<F> {
    timeout(deadline - now(), future)
}

/// The future of a [`timeout`] was not ready in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("deadline has elapsed")]
pub struct Elapsed;

pin_project! {
    /// The future returned by [`sleep`].
    #[must_use = "a sleep does nothing unless awaited"]
    #[derive(Debug)]
    pub struct Sleep {
        #[pin]
        kind: SleepKind,
    }
}

pin_project! {
    #[project = SleepKindProjection]
    #[derive(Debug)]
    enum SleepKind {
        Real { #[pin] timer: tokio::time::Sleep },
        Sim { #[pin] timer: sim::Timer },
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        match self.project().kind.project() {
            SleepKindProjection::Real { timer } => timer.poll(context),
            SleepKindProjection::Sim { timer } => timer.poll(context),
        }
    }
}

pin_project! {
    /// The future returned by [`timeout`].
    #[must_use = "a timeout does nothing unless awaited"]
    #[derive(Debug)]
    pub struct Timeout<F> {
        #[pin]
        kind: TimeoutKind<F>,
    }
}

pin_project! {
    #[project = TimeoutKindProjection]
    #[derive(Debug)]
    enum TimeoutKind<F> {
        Real { #[pin] timeout: tokio::time::Timeout<F> },
        Sim { #[pin] future: F, #[pin] timer: sim::Timer },
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match self.project().kind.project() {
            TimeoutKindProjection::Real { timeout } => {
                timeout.poll(context).map(|done| done.map_err(|_| Elapsed))
            }
            TimeoutKindProjection::Sim { future, timer } => match future.poll(context) {
                Poll::Ready(output) => Poll::Ready(Ok(output)),
                Poll::Pending => timer.poll(context).map(|()| Err(Elapsed)),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft_rt::AsyncRuntime;

    use super::*;
    use crate::env::runtime::EnvRuntime;

    #[test]
    fn real_sleeps_and_timeouts_do_not_end_early() {
        EnvRuntime::run(async {
            let start = now();
            sleep(Duration::from_millis(3)).await;
            assert!(start.elapsed() >= Duration::from_millis(3));
            let start = now();
            assert_eq!(
                timeout(Duration::from_millis(3), std::future::pending::<()>()).await,
                Err(Elapsed)
            );
            assert!(start.elapsed() >= Duration::from_millis(3));
            assert_eq!(timeout(Duration::MAX, async { 1 }).await, Ok(1));
            sleep_until(start).await;
        });
    }

    /// Code subtracts timeouts from `now` and adds very long times to it. Neither may panic or wrap around.
    #[test]
    fn instants_saturate_instead_of_wrapping() {
        let start = now();
        assert!(start - Duration::from_secs(3600) < start);
        assert!(start - Duration::MAX < start);
        assert!(start + Duration::MAX > start);
        assert_eq!(start.since(start + Duration::from_secs(1)), Duration::ZERO);
        assert_eq!(
            (start + Duration::from_secs(1)).since(start),
            Duration::from_secs(1)
        );
    }

    /// Timestamps have the right unit and epoch.
    #[test]
    fn wall_clock_is_in_milliseconds_since_1970() {
        let year_2024 = 1_704_067_200_000;
        assert!((year_2024..year_2024 * 3).contains(&wall_ms()));
    }
}
