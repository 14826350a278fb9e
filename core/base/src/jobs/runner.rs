//! Runs periodic jobs: intervals, backoff and shutdown.
//!
//! | the step returns | the next step runs |
//! |---|---|
//! | `Busy` | at once, after other tasks have had a turn |
//! | `Idle` | after the interval |
//! | an error | after 1 s, 2 s, 4 s and so on, but no later than after the interval |
//!
//! Always true: the steps of one job never overlap.

use std::sync::Arc;
use std::time::Duration;

use crate::env::task::race;
use futures::future::BoxFuture;
use tokio::sync::Notify;

use super::{Job, JobError, Jobs};
use crate::env::{clock, task};

const FIRST_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The longest wait between the steps of an urgent job.
const URGENT_INTERVAL: Duration = Duration::from_secs(2);

/// The result of a successful step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JobProgress {
    /// More work is ready.
    Busy,
    Idle,
}

/// When a job runs. Its first step runs one interval after it was spawned.
pub struct Schedule {
    interval: Duration,
    is_poll: bool,
    is_urgent: Option<Box<dyn Fn() -> bool + Send + Sync>>,
    wake: Option<Arc<Notify>>,
}

impl Schedule {
    pub fn every(interval: Duration) -> Schedule {
        Schedule {
            interval,
            is_poll: false,
            is_urgent: None,
            wake: None,
        }
    }

    /// For a frequent check whose exact times do not matter. See `clock::next_poll`.
    pub fn polling(interval: Duration) -> Schedule {
        Schedule {
            is_poll: true,
            ..Schedule::every(interval)
        }
    }

    /// While `is_urgent` returns true, the job waits two seconds at most, also after an error.
    pub fn urgent_while(self, is_urgent: impl Fn() -> bool + Send + Sync + 'static) -> Schedule {
        Schedule {
            is_urgent: Some(Box::new(is_urgent)),
            ..self
        }
    }

    /// A notification ends the current wait, or the next one.
    pub fn woken_by(self, wake: Arc<Notify>) -> Schedule {
        Schedule {
            wake: Some(wake),
            ..self
        }
    }

    async fn wait(&self, time: Duration) {
        match &self.wake {
            Some(wake) => _ = race(self.sleep(time), wake.notified()).await,
            None => self.sleep(time).await,
        }
    }

    async fn sleep(&self, mut left: Duration) {
        if self.is_poll {
            return clock::next_poll(left).await;
        }
        let Some(is_urgent) = &self.is_urgent else {
            return clock::sleep(left).await;
        };
        while !left.is_zero() {
            let slice = left.min(URGENT_INTERVAL);
            clock::sleep(slice).await;
            left -= slice;
            if is_urgent() {
                return;
            }
        }
    }
}

type Step = Box<dyn FnMut() -> BoxFuture<'static, Result<JobProgress, JobError>> + Send>;

impl Jobs {
    /// Runs `step` on `schedule` until the node stops.
    pub fn spawn<F>(
        &self,
        name: &'static str,
        schedule: Schedule,
        mut step: impl FnMut() -> F + Send + 'static,
    ) where
        F: Future<Output = Result<JobProgress, JobError>> + Send + 'static,
    {
        let step: Step = Box::new(move || Box::pin(step()));
        let task = task::spawn(run(self.register(name), schedule, step));
        self.tasks.lock().push(task);
    }

    /// Aborts every job that `spawn` started. A step must therefore be safe to drop at any `await`.
    pub fn stop(&self) {
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            task.abort();
        }
    }
}

async fn run(job: Job, schedule: Schedule, mut step: Step) {
    let mut retry_delay = FIRST_RETRY_DELAY;
    schedule.wait(schedule.interval).await;
    loop {
        let Some(progress) = job.report(step().await) else {
            schedule.wait(retry_delay.min(schedule.interval)).await;
            retry_delay = retry_delay.saturating_mul(2);
            continue;
        };
        retry_delay = FIRST_RETRY_DELAY;
        match progress {
            JobProgress::Busy => task::yield_now().await,
            JobProgress::Idle => schedule.wait(schedule.interval).await,
        }
    }
}
