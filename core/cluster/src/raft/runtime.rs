//! openraft's runtime: that of `env`, with a clock that can be slowed down (`pace`) or stopped
//! (`sleep`) for one member of a group.
//!
//! openraft calls its runtime through static functions, which do not know the member. So each of
//! its tasks carries its member's slowdown, and passes it to the tasks that it spawns.
//!
//! Always true:
//! * the clock never goes backward. A speed change applies only from then on;
//! * a sleep in progress follows the new speed, and sets no timer while the clock is stopped;
//! * a standalone node has no slowdown: its tasks carry nothing, and use the clock of `env`.

use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use minikv_base::env::clock::{self, Elapsed};
use minikv_base::env::runtime::EnvRuntime;
use openraft::{AsyncRuntime, OptionalSend};
use parking_lot::Mutex;
use pin_project_lite::pin_project;

/// How often a sleep on a slowed clock checks whether the speed has changed.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

thread_local! {
    /// The slowdown of the running task.
    static CURRENT: RefCell<Option<Arc<Slowdown>>> = const { RefCell::new(None) };
}

fn current() -> Option<Arc<Slowdown>> {
    CURRENT.with_borrow(Clone::clone)
}

/// A clock that runs slower than that of `env`.
pub(crate) struct Slowdown(Mutex<Speed>);

struct Speed {
    /// Durations are multiplied by this factor.
    factor: f64,
    /// When this speed took effect, on the clock of `env` and on this one.
    since: clock::Instant,
    then: clock::Instant,
    /// `Some` while the clock is stopped: the tasks that wait for it to resume.
    stopped: Option<Vec<Waker>>,
}

impl Default for Slowdown {
    fn default() -> Slowdown {
        let now = clock::now();
        Slowdown(Mutex::new(Speed {
            factor: 1.0,
            since: now,
            then: now,
            stopped: None,
        }))
    }
}

impl Speed {
    fn now(&self, now: clock::Instant) -> clock::Instant {
        if self.stopped.is_some() {
            return self.then;
        }
        self.then + now.since(self.since).div_f64(self.factor)
    }

    /// Makes the current time the base for a change of speed.
    fn rebase(&mut self) {
        let now = clock::now();
        (self.since, self.then) = (now, self.now(now));
    }
}

impl Slowdown {
    /// Multiplies all durations by `factor` from now on. `factor` must be at least 1.
    pub fn set(&self, factor: f64) {
        let mut speed = self.0.lock();
        if speed.factor != factor {
            speed.rebase();
            speed.factor = factor;
        }
    }

    pub(super) fn stop(&self) {
        let mut speed = self.0.lock();
        speed.rebase();
        speed.stopped.get_or_insert_default();
    }

    /// Lets the clock run, after advancing it as if `missed` had passed on the clock of `env`.
    pub(super) fn resume(&self, missed: Duration) {
        let mut speed = self.0.lock();
        speed.rebase();
        speed.then = speed.then + missed.div_f64(speed.factor);
        let waiting = speed.stopped.take();
        drop(speed);
        waiting.into_iter().flatten().for_each(Waker::wake);
    }

    /// If the clock is stopped, wakes the task when it resumes and returns true.
    fn wake_on_resume(&self, waker: &Waker) -> bool {
        let mut speed = self.0.lock();
        let Some(waiting) = &mut speed.stopped else {
            return false;
        };
        if !waiting.iter().any(|known| known.will_wake(waker)) {
            waiting.push(waker.clone());
        }
        true
    }

    /// The time on this clock since one of its instants.
    pub(super) fn elapsed(&self, since: Instant) -> Duration {
        self.now().since(since.0)
    }

    fn now(&self) -> clock::Instant {
        let speed = self.0.lock();
        speed.now(clock::now())
    }

    /// The real length of this duration at the current speed.
    pub(crate) fn stretched(&self, time: Duration) -> Duration {
        let factor = self.0.lock().factor;
        Duration::try_from_secs_f64(time.as_secs_f64() * factor).unwrap_or(Duration::MAX)
    }

    /// How long to sleep before checking the clock again.
    fn step(&self, left: Duration) -> Duration {
        let stretched = self.stretched(left);
        match stretched > left {
            // Round up: a sleep that ends early is repeated, and time must advance on each
            // repetition.
            true => (stretched + Duration::from_micros(1)).min(LOOK_INTERVAL),
            false => left,
        }
    }
}

/// An instant on the running task's clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Instant(clock::Instant);

impl openraft::Instant for Instant {
    fn now() -> Instant {
        let slowed = CURRENT.with_borrow(|slowdown| Some(slowdown.as_ref()?.now()));
        Instant(slowed.unwrap_or_else(clock::now))
    }

    fn checked_add(&self, by: Duration) -> Option<Instant> {
        self.0.checked_add(by).map(Instant)
    }

    fn checked_sub(&self, by: Duration) -> Option<Instant> {
        self.0.checked_sub(by).map(Instant)
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;
    fn add(self, by: Duration) -> Instant {
        Instant(self.0 + by)
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, by: Duration) {
        self.0 += by;
    }
}

impl Sub<Duration> for Instant {
    type Output = Instant;
    fn sub(self, by: Duration) -> Instant {
        Instant(self.0 - by)
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, by: Duration) {
        self.0 -= by;
    }
}

impl Sub<Instant> for Instant {
    type Output = Duration;
    fn sub(self, earlier: Instant) -> Duration {
        self.0 - earlier.0
    }
}

pin_project! {
    /// Sleeps on the clock of the task that created it.
    #[must_use = "a sleep does nothing unless awaited"]
    pub struct Sleep {
        #[pin]
        timer: clock::Sleep,
        slowed: Option<(Arc<Slowdown>, clock::Instant)>,
        // The timer has fired, and the clock was stopped.
        is_parked: bool,
    }
}

impl Sleep {
    fn new(duration: Duration) -> Sleep {
        match current() {
            None => Sleep {
                timer: clock::sleep(duration),
                slowed: None,
                is_parked: false,
            },
            Some(slowdown) => Sleep {
                timer: clock::sleep(slowdown.step(duration)),
                slowed: Some((slowdown.clone(), slowdown.now() + duration)),
                is_parked: false,
            },
        }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let mut this = self.project();
        loop {
            if !*this.is_parked {
                ready!(this.timer.as_mut().poll(context));
            }
            let Some((slowdown, deadline)) = this.slowed else {
                return Poll::Ready(());
            };
            let left = deadline.since(slowdown.now());
            if left.is_zero() {
                return Poll::Ready(());
            }
            *this.is_parked = slowdown.wake_on_resume(context.waker());
            if *this.is_parked {
                return Poll::Pending;
            }
            this.timer.set(clock::sleep(slowdown.step(left)));
        }
    }
}

pin_project! {
    #[must_use = "a timeout does nothing unless awaited"]
    pub struct Timeout<F> {
        #[pin]
        future: F,
        #[pin]
        timer: Sleep,
    }
}

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        match this.future.poll(context) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => this.timer.poll(context).map(|()| Err(Elapsed)),
        }
    }
}

pin_project! {
    /// A future whose clock is that of a member.
    pub(crate) struct Paced<F> {
        #[pin]
        future: F,
        slowdown: Option<Arc<Slowdown>>,
    }
}

/// Runs `future`, and all tasks that it spawns, on this member's clock.
pub(crate) fn paced<F: Future>(slowdown: Option<Arc<Slowdown>>, future: F) -> Paced<F> {
    Paced { future, slowdown }
}

/// A guard that makes the member's slowdown current, and holds the previous one until dropped.
struct Entered<'a>(&'a mut Option<Arc<Slowdown>>);

impl<'a> Entered<'a> {
    fn new(slowdown: &'a mut Option<Arc<Slowdown>>) -> Entered<'a> {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, slowdown));
        Entered(slowdown)
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, self.0));
    }
}

impl<F: Future> Future for Paced<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let _entered = Entered::new(this.slowdown);
        this.future.poll(context)
    }
}

/// See the file header.
#[derive(Debug)]
pub struct PacedRuntime(EnvRuntime);

impl AsyncRuntime for PacedRuntime {
    type JoinError = <EnvRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <EnvRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = Sleep;
    type Instant = Instant;
    type TimeoutError = Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Timeout<T>;
    type ThreadLocalRng = <EnvRuntime as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <EnvRuntime as AsyncRuntime>::Mpsc;
    type Watch = <EnvRuntime as AsyncRuntime>::Watch;
    type Oneshot = <EnvRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <EnvRuntime as AsyncRuntime>::Mutex<T>;

    #[track_caller]
    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        match current() {
            None => EnvRuntime::spawn(future),
            slowdown => EnvRuntime::spawn(paced(slowdown, future)),
        }
    }

    fn sleep(duration: Duration) -> Sleep {
        Sleep::new(duration)
    }

    fn sleep_until(deadline: Instant) -> Sleep {
        Sleep::new(deadline - <Instant as openraft::Instant>::now())
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Timeout<F> {
        Timeout {
            future,
            timer: Sleep::new(duration),
        }
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Instant,
        future: F,
    ) -> Timeout<F> {
        Self::timeout(deadline - <Instant as openraft::Instant>::now(), future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        EnvRuntime::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        EnvRuntime::thread_rng()
    }

    fn new(threads: usize) -> PacedRuntime {
        PacedRuntime(EnvRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }

    async fn spawn_blocking<F, T>(work: F) -> Result<T, io::Error>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        EnvRuntime::spawn_blocking(work).await
    }
}
