//! openraft's runtime trait, implemented with our clock, tasks and randomness.
//!
//! openraft calls its runtime through static functions. Each call goes to tokio or to the simulation, whichever runs
//! on this thread. openraft's tasks are ordinary env tasks, so a killed [`super::sim::Scope`] ends them, too.
//!
//! Always true: production uses the same watch channel as the simulation (`watch`).

use std::fmt;
use std::future::Future;
use std::io;
use std::time::Duration;

use openraft_rt::{AsyncRuntime, OptionalSend};
use openraft_rt_tokio::{TokioMpsc, TokioMutex, TokioOneshot, TokioRuntime};

use super::watch::OrderedWatch;
use super::{clock, random, sim, task};

pub struct EnvRuntime(Kind);

enum Kind {
    Real(TokioRuntime),
    Sim(sim::Executor),
}

impl fmt::Debug for EnvRuntime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EnvRuntime")
            .field("simulated", &matches!(self.0, Kind::Sim(_)))
            .finish()
    }
}

impl AsyncRuntime for EnvRuntime {
    type JoinError = task::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = task::JoinHandle<T>;
    type Sleep = clock::Sleep;
    type Instant = clock::Instant;
    type TimeoutError = clock::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = clock::Timeout<T>;
    type ThreadLocalRng = random::Generator;

    #[track_caller]
    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        task::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        clock::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        clock::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        clock::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        clock::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        matches!(join_error, task::JoinError::Panic(_))
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        random::generator()
    }

    type Mpsc = TokioMpsc;
    type Watch = OrderedWatch;
    type Oneshot = TokioOneshot;
    type Mutex<T: OptionalSend + 'static> = TokioMutex<T>;

    /// For openraft's own test suites: simulated on a thread that called [`sim::enter`], else tokio.
    fn new(threads: usize) -> Self {
        if sim::active() {
            EnvRuntime(Kind::Sim(sim::Executor::new()))
        } else {
            EnvRuntime(Kind::Real(TokioRuntime::new(threads)))
        }
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        match &mut self.0 {
            Kind::Real(runtime) => runtime.block_on(future),
            Kind::Sim(runtime) => runtime.block_on(future),
        }
    }

    async fn spawn_blocking<F, T>(work: F) -> Result<T, io::Error>
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        Ok(task::blocking(work).await)
    }
}
