//! Tasks: futures that run in the background.
//!
//! `spawn` is for futures that never block in `poll`. Those that do, because they use the real disk, need a thread of
//! their own (`spawn_thread`). Blocking closures go to `blocking`. In a simulation all three run on its only thread,
//! and a task belongs to the [`super::sim::Scope`] in which it was spawned.
//!
//! Always true:
//! * a task keeps running when its handle is dropped;
//! * a task that panics does not affect others. Joining it returns the panic. In a simulation, an
//!   unjoined panic fails the run.

use std::any::Any;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::{AbortHandle, Abortable, BoxFuture};
use tokio::sync::oneshot;

pub use super::concurrent::{Outputs, Race, ReadAhead, race, read_ahead, read_ahead_unordered};
use super::sim;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum JoinError {
    #[error("task panicked: {0}")]
    Panic(String),
    /// The task was aborted, its scope was killed, or its runtime shut down.
    #[error("task was dropped before it finished")]
    Cancelled,
}

#[derive(Debug)]
pub struct JoinHandle<T>(Kind<T>);

#[derive(Debug)]
enum Kind<T> {
    Tokio(tokio::task::JoinHandle<T>),
    Thread(oneshot::Receiver<Result<T, JoinError>>, AbortHandle),
    Sim(oneshot::Receiver<Result<T, JoinError>>, sim::TaskRef),
}

impl<T> JoinHandle<T> {
    /// Drops the task at its next await point, or immediately in a simulation.
    pub fn abort(&self) {
        match &self.0 {
            Kind::Tokio(handle) => handle.abort(),
            Kind::Thread(_, handle) => handle.abort(),
            Kind::Sim(_, task) => task.drop_future(),
        }
    }
}

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.get_mut().0 {
            Kind::Tokio(handle) => {
                handle
                    .poll_unpin(context)
                    .map_err(|error| match error.try_into_panic() {
                        Ok(payload) => JoinError::Panic(panic_message(payload.as_ref())),
                        Err(_) => JoinError::Cancelled,
                    })
            }
            Kind::Thread(receiver, _) => receiver
                .poll_unpin(context)
                .map(|sent| sent.unwrap_or(Err(JoinError::Cancelled))),
            Kind::Sim(receiver, _) => {
                let joined = receiver
                    .poll_unpin(context)
                    .map(|sent| sent.unwrap_or(Err(JoinError::Cancelled)));
                if let Poll::Ready(Err(JoinError::Panic(message))) = &joined {
                    sim::heard_panic(message);
                }
                joined
            }
        }
    }
}

/// Aborts a task when its result is no longer wanted.
pub struct AbortOnDrop<T>(pub JoinHandle<T>);

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl<T> Future for AbortOnDrop<T> {
    type Output = Result<T, JoinError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.get_mut().0.poll_unpin(context)
    }
}

/// Runs `future` in the background.
///
/// # Panics
/// If called outside both a simulation and a tokio runtime.
#[track_caller]
pub fn spawn<F>(future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    spawn_boxed(Box::pin(future))
}

/// Compiled once for each output type, instead of once for each future.
#[track_caller]
fn spawn_boxed<T: Send + 'static>(future: BoxFuture<'static, T>) -> JoinHandle<T> {
    if sim::active() {
        return spawn_simulated(future);
    }
    #[allow(
        clippy::disallowed_methods,
        reason = "the one place that spawns real tasks"
    )]
    JoinHandle(Kind::Tokio(tokio::spawn(future)))
}

/// Runs `future` on an operating system thread of its own, where it may block. `name` is at most 15 bytes on Linux.
///
/// The future can use sleeps and timeouts if the caller runs inside a tokio runtime.
#[track_caller]
pub fn spawn_thread<F>(name: &str, future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let future = future.boxed();
    if sim::active() {
        return spawn_simulated(future);
    }
    let (sender, receiver) = oneshot::channel();
    let (future, abort) = futures::future::abortable(report(future, sender));
    let runtime = tokio::runtime::Handle::try_current().ok();
    #[allow(
        clippy::disallowed_methods,
        reason = "the one place that starts real threads"
    )]
    let started = std::thread::Builder::new()
        .name(name.to_owned())
        .spawn(move || run_on_thread(runtime, future));
    if let Err(error) = started {
        // The future was dropped with the closure, so joining returns `Cancelled`.
        tracing::error!(thread = name, %error, "could not start a thread");
    }
    JoinHandle(Kind::Thread(receiver, abort))
}

fn run_on_thread<F: Future<Output = ()>>(
    runtime: Option<tokio::runtime::Handle>,
    future: Abortable<F>,
) {
    let _context = runtime.as_ref().map(tokio::runtime::Handle::enter);
    // If the task was aborted, the sender was dropped, so joining returns `Cancelled`.
    let _ = futures::executor::block_on(future);
}

fn spawn_simulated<T: Send + 'static>(future: BoxFuture<'static, T>) -> JoinHandle<T> {
    let (sender, receiver) = oneshot::channel();
    let task = sim::spawn(report(future, sender).boxed());
    JoinHandle(Kind::Sim(receiver, task))
}

/// Runs a future and sends its output or panic. The receiver is gone if the handle was dropped.
async fn report<F: Future>(future: F, to: oneshot::Sender<Result<F::Output, JoinError>>) {
    let result = AssertUnwindSafe(future).catch_unwind().await;
    let result = result.map_err(|payload| {
        let message = panic_message(payload.as_ref());
        sim::panicked(&message);
        JoinError::Panic(message)
    });
    let _ = to.send(result);
}

/// Runs `work`, which may block, without delaying other tasks. In a simulation, and outside any
/// runtime, it runs inline.
///
/// A panic in `work` propagates to the caller. Dropping the future does not stop work that has
/// started.
pub async fn blocking<T, W>(work: W) -> T
where
    W: FnOnce() -> T + Send + 'static,
    T: Send + 'static,
{
    if sim::active() {
        return work();
    }
    let Ok(runtime) = tokio::runtime::Handle::try_current() else {
        return work();
    };
    // Boxed, so that tokio's task code is compiled once for each output type.
    let handle = start_blocking(&runtime, Box::new(work));
    match handle.await {
        Ok(output) => output,
        Err(error) => match error.try_into_panic() {
            Ok(payload) => std::panic::resume_unwind(payload),
            // The runtime is shutting down and did not run the work. It will drop this task, too.
            Err(_) => futures::future::pending().await,
        },
    }
}

/// Like `blocking`, but starts at once, and returns a panic from the handle.
#[track_caller]
pub fn spawn_blocking<T: Send + 'static>(work: Box<dyn FnOnce() -> T + Send>) -> JoinHandle<T> {
    if sim::active() {
        return spawn_simulated(Box::pin(async { work() }));
    }
    let runtime = tokio::runtime::Handle::current();
    JoinHandle(Kind::Tokio(start_blocking(&runtime, work)))
}

fn start_blocking<T: Send + 'static>(
    runtime: &tokio::runtime::Handle,
    work: Box<dyn FnOnce() -> T + Send>,
) -> tokio::task::JoinHandle<T> {
    #[allow(
        clippy::disallowed_methods,
        reason = "the one place that hands out blocking work"
    )]
    runtime.spawn_blocking(|| super::descriptors::allow_waiting(work))
}

/// Runs `work`, which may block, on this thread. Its other tasks move to another one meanwhile.
pub(super) fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    use tokio::runtime::{Handle, RuntimeFlavor};
    if !Handle::try_current()
        .is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread)
    {
        return work();
    }
    #[allow(
        clippy::disallowed_methods,
        reason = "the one place that blocks a worker"
    )]
    tokio::task::block_in_place(work)
}

/// Lets other tasks run first.
pub async fn yield_now() {
    let mut yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

fn panic_message(payload: &(dyn Any + Send)) -> String {
    match payload.downcast_ref::<&str>() {
        Some(message) => (*message).to_owned(),
        None => payload
            .downcast_ref::<String>()
            .cloned()
            .unwrap_or_else(|| "a payload that is not text".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::time::Duration;

    use openraft_rt::AsyncRuntime;

    use super::*;
    use crate::env::clock;
    use crate::env::runtime::EnvRuntime;

    /// The log's writer needs all of this: it blocks on the disk, sleeps, and is joined when the node stops.
    #[test]
    fn thread_has_a_name_and_timers_and_can_be_joined() {
        EnvRuntime::run(async {
            let handle = spawn_thread("log-writer", async {
                let before = clock::now();
                clock::sleep(Duration::from_millis(5)).await;
                let waited =
                    clock::timeout(Duration::from_millis(5), futures::future::pending::<()>())
                        .await;
                let name = std::thread::current().name().map(str::to_owned);
                (before.elapsed() >= Duration::from_millis(10), waited, name)
            });
            let (slept, waited, name) = handle.await.unwrap();
            assert!(slept);
            assert_eq!(waited, Err(clock::Elapsed));
            assert_eq!(name.as_deref(), Some("log-writer"));
        });
    }

    #[test]
    fn joining_a_thread_returns_its_panic() {
        EnvRuntime::run(async {
            let handle = spawn_thread("falls", async { panic!("as planned") });
            let joined: Result<(), JoinError> = handle.await;
            assert_eq!(joined, Err(JoinError::Panic("as planned".to_owned())));
        });
    }

    #[test]
    fn tasks_and_threads_can_be_aborted() {
        EnvRuntime::run(async {
            for handle in [
                spawn(std::future::pending::<()>()),
                spawn_thread("waits", std::future::pending::<()>()),
            ] {
                handle.abort();
                assert_eq!(handle.await, Err(JoinError::Cancelled));
            }
        });
    }

    #[test]
    fn blocking_work_gives_its_value_or_its_panic() {
        EnvRuntime::run(async {
            assert_eq!(blocking(|| 7).await, 7);
            let panicked = AssertUnwindSafe(blocking(|| panic!("as planned")))
                .catch_unwind()
                .await;
            let panicked: Result<(), _> = panicked;
            assert!(panicked.is_err());
        });
        assert_eq!(
            futures::executor::block_on(blocking(|| 8)),
            8,
            "runs inline without a runtime"
        );
    }

    /// A thread can still finish when the tokio runtime in which it was started has ended.
    #[test]
    fn thread_outlives_the_runtime_that_started_it() {
        let (go, gone) = oneshot::channel::<()>();
        let (handle,) = EnvRuntime::run(async move {
            (spawn_thread("outlives", async move { gone.await.is_ok() }),)
        });
        go.send(()).unwrap();
        assert_eq!(futures::executor::block_on(handle), Ok(true));
    }
}
