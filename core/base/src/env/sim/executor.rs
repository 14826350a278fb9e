//! The executor of a simulation: one thread, one queue of tasks, and timers on a virtual clock.
//!
//! Always true:
//! * tasks are polled in the order in which they were woken;
//! * the clock moves only when the queue is empty, and then to the earliest timer. Timers with the
//!   same deadline fire in the order in which they were created;
//! * no future is polled or dropped while the schedule is locked, because it may spawn or wake.
//!
//! Elsewhere: shuffling, pausing and killing tasks (`scope`), their results and panics (`env::task`).

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;

/// More polls than this at one instant are a busy loop, which would keep the clock from moving.
const MAX_POLLS_PER_INSTANT: u64 = 100_000;

thread_local! {
    static RUNNING: RefCell<Option<Arc<Shared>>> = const { RefCell::new(None) };
}

/// Dropping it drops the unfinished tasks, oldest first.
pub(in crate::env) struct Executor(Arc<Shared>);

#[derive(Default)]
struct Shared {
    now_nanos: AtomicU64,
    /// Tasks and timers are numbered together.
    next_id: AtomicU64,
    schedule: Mutex<Schedule>,
}

#[derive(Default)]
struct Schedule {
    queue: VecDeque<Arc<Task>>,
    unfinished: BTreeMap<u64, Arc<Task>>,
    timers: BTreeMap<TimerKey, Waker>,
    polls_at_this_instant: u64,
    trace: Option<Vec<String>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct TimerKey {
    deadline_nanos: u64,
    id: u64,
}

struct Task {
    id: u64,
    executor: Weak<Shared>,
    is_queued: AtomicBool,
    /// `None` once it has finished, and for the future of `block_on`, which need not be `Send`.
    future: Mutex<Option<BoxFuture<'static, ()>>>,
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        if !self.is_queued.swap(true, Relaxed)
            && let Some(executor) = self.executor.upgrade()
        {
            let mut schedule = executor.schedule.lock();
            schedule.record("wake", self.id);
            schedule.queue.push_back(self);
        }
    }
}

impl Schedule {
    fn record(&mut self, event: &str, number: u64) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!("{event} {number}"));
        }
    }
}

impl Shared {
    fn start(self: &Arc<Self>, future: Option<BoxFuture<'static, ()>>) -> Arc<Task> {
        let task = Arc::new(Task {
            id: self.next_id.fetch_add(1, Relaxed),
            executor: Arc::downgrade(self),
            is_queued: AtomicBool::new(true),
            future: Mutex::new(future),
        });
        let mut schedule = self.schedule.lock();
        schedule.record("spawn", task.id);
        schedule.unfinished.insert(task.id, task.clone());
        schedule.queue.push_back(task.clone());
        task
    }

    /// Advances the clock until a task can run.
    fn next_task(&self) -> Arc<Task> {
        loop {
            let mut schedule = self.schedule.lock();
            if let Some(task) = schedule.queue.pop_front() {
                schedule.record("poll", task.id);
                schedule.polls_at_this_instant += 1;
                assert!(
                    schedule.polls_at_this_instant <= MAX_POLLS_PER_INSTANT,
                    "busy loop: tasks of the simulation keep running without waiting for a timer"
                );
                task.is_queued.store(false, Relaxed);
                return task;
            }
            let Some((&earliest, _)) = schedule.timers.first_key_value() else {
                panic!("deadlock: every task of the simulation waits, and no timer is set");
            };
            schedule.record("advance", earliest.deadline_nanos);
            schedule.polls_at_this_instant = 0;
            drop(schedule);
            self.now_nanos.store(earliest.deadline_nanos, Relaxed);
            while let Some(waker) = self.take_due_timer() {
                waker.wake();
            }
        }
    }

    fn take_due_timer(&self) -> Option<Waker> {
        let mut schedule = self.schedule.lock();
        let first = schedule.timers.first_entry()?;
        if first.key().deadline_nanos > self.now_nanos.load(Relaxed) {
            return None;
        }
        let (key, waker) = first.remove_entry();
        schedule.record("fire", key.id);
        Some(waker)
    }

    fn finish(&self, task: &Task) {
        self.schedule.lock().unfinished.remove(&task.id);
        let future = task.future.lock().take();
        drop(future);
    }

    fn oldest_unfinished(&self) -> Option<Arc<Task>> {
        self.schedule.lock().unfinished.values().next().cloned()
    }
}

impl Executor {
    pub(in crate::env) fn new() -> Executor {
        Executor(Arc::default())
    }

    pub(super) fn start_trace(&self) {
        self.0.schedule.lock().trace = Some(Vec::new());
    }

    pub(super) fn take_trace(&self) -> Vec<String> {
        self.0.schedule.lock().trace.take().unwrap_or_default()
    }

    /// Runs all tasks until `future` has finished.
    ///
    /// # Panics
    /// If every task waits and no timer is set, or if tasks run forever without waiting.
    pub(in crate::env) fn block_on<F: Future>(&self, future: F) -> F::Output {
        let _running = Running::enter(&self.0);
        let mut future = pin!(future);
        let main = self.0.start(None);
        let waker = Waker::from(main.clone());
        loop {
            self.run_until_turn_of(&main);
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                self.0.finish(&main);
                return output;
            }
        }
    }

    fn run_until_turn_of(&self, main: &Task) {
        loop {
            let task = self.0.next_task();
            if task.id == main.id {
                return;
            }
            let waker = Waker::from(task.clone());
            let mut context = Context::from_waker(&waker);
            let polled = match &mut *task.future.lock() {
                Some(future) => future.as_mut().poll(&mut context),
                None => continue,
            };
            if polled.is_ready() {
                self.0.finish(&task);
            }
        }
    }
}

impl Drop for Executor {
    fn drop(&mut self) {
        // Destructors may read the clock and spawn more tasks.
        let _running = Running::enter(&self.0);
        while let Some(task) = self.0.oldest_unfinished() {
            self.0.finish(&task);
        }
    }
}

/// Makes an executor current on this thread. Dropping this restores the previous one.
struct Running(Option<Arc<Shared>>);

impl Running {
    fn enter(executor: &Arc<Shared>) -> Running {
        Running(RUNNING.replace(Some(executor.clone())))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        RUNNING.set(self.0.take());
    }
}

#[track_caller]
fn running() -> Arc<Shared> {
    match RUNNING.with_borrow(Option::clone) {
        Some(executor) => executor,
        None => panic!("simulated tasks and timers can be created only while a simulation runs"),
    }
}

#[track_caller]
pub(super) fn spawn(future: BoxFuture<'static, ()>) {
    running().start(Some(future));
}

/// The time since the simulation began, without any node's drift. Zero outside a simulation.
pub fn virtual_time() -> Duration {
    RUNNING.with_borrow(|executor| match executor {
        Some(executor) => Duration::from_nanos(executor.now_nanos.load(Relaxed)),
        None => Duration::ZERO,
    })
}

/// A sleep in virtual time, without any node's drift.
#[must_use = "a timer does nothing unless awaited"]
pub struct Timer {
    executor: Arc<Shared>,
    key: TimerKey,
    is_registered: bool,
}

impl Timer {
    #[track_caller]
    pub fn after(duration: Duration) -> Timer {
        let executor = running();
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let key = TimerKey {
            deadline_nanos: executor.now_nanos.load(Relaxed).saturating_add(nanos),
            id: executor.next_id.fetch_add(1, Relaxed),
        };
        Timer {
            executor,
            key,
            is_registered: false,
        }
    }

    fn is_due(&self) -> bool {
        self.key.deadline_nanos <= self.executor.now_nanos.load(Relaxed)
    }
}

impl Future for Timer {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.is_due() {
            return Poll::Ready(());
        }
        self.is_registered = true;
        let waker = context.waker().clone();
        let _previous = self.executor.schedule.lock().timers.insert(self.key, waker);
        Poll::Pending
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        if self.is_registered && !self.is_due() {
            let _waker = self.executor.schedule.lock().timers.remove(&self.key);
        }
    }
}

impl fmt::Debug for Timer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Timer").field(&self.key).finish()
    }
}

// The released `EnvRuntime` is unwind safe. No task runs while the schedule is locked.
impl std::panic::RefUnwindSafe for Shared {}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn timers_fire_by_deadline_and_then_in_the_order_of_their_creation() {
        let fired = Arc::new(Mutex::new(Vec::new()));
        Executor::new().block_on(async {
            let timers = [2, 1, 2, 1].map(|seconds| Timer::after(SECOND * seconds));
            for (number, timer) in timers.into_iter().enumerate().rev() {
                let fired = fired.clone();
                let record = move |()| fired.lock().push((number, virtual_time().as_secs()));
                spawn(timer.map(record).boxed());
            }
            Timer::after(SECOND * 3).await;
        });
        assert_eq!(*fired.lock(), [(1, 1), (3, 1), (0, 2), (2, 2)]);
    }

    #[test]
    fn dropped_timer_does_not_fire() {
        let executor = Executor::new();
        executor.start_trace();
        executor.block_on(async {
            assert_eq!(Timer::after(SECOND).now_or_never(), None);
            Timer::after(SECOND * 2).await;
        });
        let mut trace = executor.take_trace();
        trace.retain(|event| event.starts_with("advance"));
        assert_eq!(trace, ["advance 2000000000"]);
    }

    #[test]
    #[should_panic(expected = "deadlock")]
    fn deadlock_panics_instead_of_hanging() {
        Executor::new().block_on(std::future::pending::<()>());
    }

    #[test]
    #[should_panic(expected = "busy loop")]
    fn busy_loop_panics_instead_of_hanging() {
        Executor::new().block_on(async {
            loop {
                crate::env::task::yield_now().await;
            }
        });
    }

    #[test]
    fn task_that_a_destructor_spawns_at_the_end_is_dropped_too() {
        struct SpawnsOnDrop(Arc<()>);
        impl Drop for SpawnsOnDrop {
            fn drop(&mut self) {
                let held = self.0.clone();
                spawn(Timer::after(SECOND).map(|()| drop(held)).boxed());
            }
        }
        let held = Arc::new(());
        let guard = SpawnsOnDrop(held.clone());
        Executor::new().block_on(async { spawn(async { drop(guard) }.boxed()) });
        assert_eq!(Arc::strong_count(&held), 1);
    }
}
