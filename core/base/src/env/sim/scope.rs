//! A scope: the tasks of one simulated process, which can be killed and paused together.
//!
//! Every task spawned by a task of the scope also belongs to it, including openraft's.
//! `kill` is a SIGKILL: it drops all futures of the scope at once, in the order in which they were
//! spawned.
//! `pause` is a SIGSTOP: no task of the scope runs until `resume`, but time passes for its timers.
//!
//! Always true:
//! * after `kill` has returned, no task of the scope is polled again. A task that called `kill`
//!   itself ends with that poll;
//! * a dropped task loses its timers, and joining it returns `Cancelled`;
//! * a task that is spawned into a killed scope never runs;
//! * the clocks of a scope may drift. Its timers drift with them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::{executor, world};
use crate::env::task;

thread_local! {
    static CURRENT: RefCell<Option<Arc<Shared>>> = const { RefCell::new(None) };
}

#[derive(Clone, Debug)]
pub struct Scope {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    name: String,
    wall_offset_ms: AtomicI64,
    /// The drift of the scope's clocks, in parts per million.
    drift: AtomicI64,
    members: Mutex<Members>,
}

#[derive(Debug, Default)]
struct Members {
    killed: bool,
    paused: bool,
    /// Tasks that were woken during a pause, oldest first.
    held: Vec<Waker>,
    next: u64,
    tasks: BTreeMap<u64, Arc<Slot>>,
    entered: BTreeMap<u64, Waker>,
}

/// The scope was killed before its future finished.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the scope was killed")]
pub struct Killed;

impl Scope {
    /// Creates a scope. `name` appears in log lines and traces.
    pub fn new(name: impl Into<String>) -> Scope {
        let shared = Shared {
            name: name.into(),
            wall_offset_ms: AtomicI64::new(0),
            drift: AtomicI64::new(0),
            members: Mutex::default(),
        };
        Scope {
            shared: Arc::new(shared),
        }
    }

    pub fn name(&self) -> &str {
        &self.shared.name
    }

    pub fn spawn<F>(&self, future: F) -> task::JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.within(|| task::spawn(future))
    }

    /// Polls `future` as part of this scope, within the caller's task. A kill wakes that task, which then drops the
    /// future and gets `Err(Killed)`.
    pub fn enter<F: Future>(&self, future: F) -> Entered<F> {
        let id = self.shared.members.lock().next_id();
        Entered {
            future: Some(Box::pin(future)),
            scope: self.shared.clone(),
            id,
        }
    }

    /// Calls `work` as part of this scope: the tasks that it spawns belong here.
    pub fn within<T>(&self, work: impl FnOnce() -> T) -> T {
        let _current = Current::set(Some(self.shared.clone()));
        work()
    }

    /// Drops all tasks of this scope at once. No task runs in it afterward.
    pub fn kill(&self) {
        let (tasks, entered, held) = {
            let mut members = self.shared.members.lock();
            members.killed = true;
            (
                std::mem::take(&mut members.tasks),
                std::mem::take(&mut members.entered),
                std::mem::take(&mut members.held),
            )
        };
        for slot in tasks.into_values() {
            slot.drop_future();
        }
        for waker in entered.into_values().chain(held) {
            waker.wake();
        }
    }

    /// No task of this scope runs until `resume`.
    pub fn pause(&self) {
        self.shared.members.lock().paused = true;
    }

    pub fn resume(&self) {
        let held = {
            let mut members = self.shared.members.lock();
            members.paused = false;
            std::mem::take(&mut members.held)
        };
        for waker in held {
            waker.wake();
        }
    }

    /// Makes the scope's clocks run fast by this many parts per million. Call this before any task
    /// runs in the scope, because a clock must never go backward.
    pub fn set_drift(&self, millionths: i32) {
        self.shared
            .drift
            .store(millionths.into(), Ordering::Relaxed);
    }

    pub fn killed(&self) -> bool {
        self.shared.members.lock().killed
    }

    /// The number of tasks in this scope.
    pub fn tasks(&self) -> usize {
        self.shared.members.lock().tasks.len()
    }

    /// Moves the wall clock for the tasks of this scope.
    pub fn set_wall_offset_ms(&self, offset: i64) {
        self.shared.wall_offset_ms.store(offset, Ordering::Relaxed);
    }
}

impl Shared {
    /// Whether the scope is paused. If so, `resume` wakes the task.
    fn hold(&self, waker: &Waker) -> bool {
        let mut members = self.members.lock();
        let hold = members.paused && !members.killed;
        if hold {
            members.held.push(waker.clone());
        }
        hold
    }
}

/// Calls `work` outside any scope, with the simulation's clocks. `work` receives the name of the
/// scope being polled, or an empty string.
pub fn outside_scopes<T>(work: impl FnOnce(&str) -> T) -> T {
    let scope = CURRENT.with_borrow(Clone::clone);
    let _current = Current::set(None);
    work(scope.as_ref().map_or("", |scope| &scope.name))
}

const MILLION: u128 = 1_000_000;

/// Simulated time as the clocks of the current scope measure it.
pub(in crate::env) fn local_time(world: Duration) -> Duration {
    scaled(world, |nanos, rate| nanos * rate / MILLION)
}

/// Converts a duration on the clocks of the current scope to simulated time.
pub(in crate::env) fn world_time(local: Duration) -> Duration {
    // Rounded up: a sleep never ends early.
    scaled(local, |nanos, rate| (nanos * MILLION).div_ceil(rate))
}

fn scaled(time: Duration, scale: impl Fn(u128, u128) -> u128) -> Duration {
    let drift = CURRENT.with_borrow(|scope| {
        scope
            .as_ref()
            .map_or(0, |scope| scope.drift.load(Ordering::Relaxed))
    });
    if drift == 0 {
        return time;
    }
    let rate = (MILLION as i128 + i128::from(drift)).max(1).unsigned_abs();
    let nanos = scale(time.as_nanos(), rate);
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

impl Members {
    fn next_id(&mut self) -> u64 {
        self.next += 1;
        self.next
    }
}

/// The wall clock offset of the current scope.
pub(super) fn wall_offset_ms() -> i64 {
    CURRENT.with_borrow(|scope| {
        scope
            .as_ref()
            .map_or(0, |scope| scope.wall_offset_ms.load(Ordering::Relaxed))
    })
}

/// Sets the current scope. Dropping this restores the previous one.
struct Current(Option<Arc<Shared>>);

impl Current {
    fn set(scope: Option<Arc<Shared>>) -> Current {
        Current(CURRENT.replace(scope))
    }
}

impl Drop for Current {
    fn drop(&mut self) {
        // This may be the last reference to the scope, and destructors that run with it may access
        // the current scope.
        let leaving = CURRENT.replace(self.0.take());
        drop(leaving);
    }
}

/// The future returned by [`Scope::enter`].
#[must_use = "does nothing unless awaited"]
#[derive(Debug)]
pub struct Entered<F> {
    future: Option<Pin<Box<F>>>,
    scope: Arc<Shared>,
    id: u64,
}

impl<F: Future> Future for Entered<F> {
    type Output = Result<F::Output, Killed>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        if this.scope.hold(context.waker()) {
            return Poll::Pending;
        }
        let killed = {
            let mut members = this.scope.members.lock();
            if !members.killed {
                members.entered.insert(this.id, context.waker().clone());
            }
            members.killed
        };
        if killed {
            this.drop_future();
            return Poll::Ready(Err(Killed));
        }
        let Some(future) = &mut this.future else {
            return Poll::Ready(Err(Killed));
        };
        let polled = {
            let _current = Current::set(Some(this.scope.clone()));
            future.as_mut().poll(context)
        };
        match polled {
            Poll::Ready(output) => {
                this.drop_future();
                Poll::Ready(Ok(output))
            }
            Poll::Pending => Poll::Pending,
        }
    }
}

impl<F> Entered<F> {
    fn drop_future(&mut self) {
        self.scope.members.lock().entered.remove(&self.id);
        let future = self.future.take();
        let _current = Current::set(Some(self.scope.clone()));
        drop(future);
    }
}

impl<F> Drop for Entered<F> {
    fn drop(&mut self) {
        self.drop_future();
    }
}

/// Holds a task's future, so that a kill or an abort can drop it from outside the task.
struct Slot {
    scope: Option<Arc<Shared>>,
    id: u64,
    state: Mutex<State>,
}

enum State {
    Waiting {
        future: BoxFuture<'static, ()>,
        waker: Option<Waker>,
    },
    /// Being polled. `drop_after` is set if it was killed or aborted during the poll.
    Polled {
        drop_after: bool,
    },
    Gone,
}

impl std::fmt::Debug for Slot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Slot")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

impl Slot {
    fn drop_future(&self) {
        let taken = {
            let mut state = self.state.lock();
            match std::mem::replace(&mut *state, State::Gone) {
                State::Polled { .. } => {
                    *state = State::Polled { drop_after: true };
                    None
                }
                State::Waiting { future, waker } => Some((future, waker)),
                State::Gone => None,
            }
        };
        let Some((future, waker)) = taken else { return };
        self.leave(future);
        if let Some(waker) = waker {
            // The executor then finds the empty slot and forgets the task.
            waker.wake();
        }
    }

    /// Drops the future inside its scope, so that tasks spawned during the drop do not outlive the node.
    fn leave(&self, future: BoxFuture<'static, ()>) {
        if let Some(scope) = &self.scope {
            scope.members.lock().tasks.remove(&self.id);
        }
        let _current = Current::set(self.scope.clone());
        drop(future);
    }
}

/// A handle on a simulated task.
#[derive(Clone, Debug)]
pub(in crate::env) struct TaskRef(Arc<Slot>);

impl TaskRef {
    pub(in crate::env) fn drop_future(&self) {
        self.0.drop_future();
    }
}

/// Spawns a task into the simulation on this thread and into the current scope.
#[track_caller]
pub(in crate::env) fn spawn(future: BoxFuture<'static, ()>) -> TaskRef {
    let scope = CURRENT.with_borrow(Option::clone);
    let state = Mutex::new(State::Waiting {
        future,
        waker: None,
    });
    let Some(shared) = scope else {
        let slot = Arc::new(Slot {
            scope: None,
            id: 0,
            state,
        });
        executor::spawn(Box::pin(Task(slot.clone())));
        return TaskRef(slot);
    };
    let id = shared.members.lock().next_id();
    let slot = Arc::new(Slot {
        scope: Some(shared.clone()),
        id,
        state,
    });
    let dead = {
        let mut members = shared.members.lock();
        if !members.killed {
            members.tasks.insert(id, slot.clone());
        }
        members.killed
    };
    if dead {
        slot.drop_future();
    } else {
        executor::spawn(Box::pin(Task(slot.clone())));
    }
    TaskRef(slot)
}

/// The future that the executor polls.
struct Task(Arc<Slot>);

impl Future for Task {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let slot = &self.0;
        if world::hold_back() {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if let Some(scope) = &slot.scope
            && scope.hold(context.waker())
        {
            return Poll::Pending;
        }
        let taken = std::mem::replace(&mut *slot.state.lock(), State::Polled { drop_after: false });
        let State::Waiting { mut future, .. } = taken else {
            *slot.state.lock() = State::Gone;
            return Poll::Ready(());
        };
        let polled = {
            let _current = Current::set(slot.scope.clone());
            future.as_mut().poll(context)
        };
        let mut state = slot.state.lock();
        let drop_after = matches!(*state, State::Polled { drop_after: true });
        if polled.is_pending() && !drop_after {
            *state = State::Waiting {
                future,
                waker: Some(context.waker().clone()),
            };
            return Poll::Pending;
        }
        *state = State::Gone;
        drop(state);
        slot.leave(future);
        Poll::Ready(())
    }
}

impl Drop for Task {
    /// The runtime is shutting down. Drop the future even if handles still hold the slot.
    fn drop(&mut self) {
        self.0.drop_future();
    }
}
