//! Background work, and whether it succeeds.
//!
//! A periodic job is a name, a [`Schedule`] and a step: [`Jobs::spawn`] runs it. A loop that waits for its own events takes a [`Job`]
//! from [`Jobs::register`] and reports the result of each round to it.
//!
//! Always true:
//! * every reported error is counted, and a job that keeps failing is logged as a warning and listed by [`Jobs::statuses`];
//! * a job that has ended is no longer listed as failing, unless it ended with a panic.
//!
//! Elsewhere: when errors make a job failing (`health`), when a step runs (`runner`), the list of jobs (docs/reference/background-jobs.md).

mod error;
mod health;
mod runner;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

pub use self::error::JobError;
use self::health::{Health, Notice};
pub use self::runner::{JobProgress, Schedule};
use crate::env::clock;
use crate::env::task::JoinHandle;

/// The background jobs of one node. Cheap to clone.
#[derive(Clone, Default)]
pub struct Jobs {
    board: Arc<Mutex<Board>>,
    tasks: Arc<Mutex<Vec<JoinHandle<()>>>>,
}

#[derive(Default)]
struct Board {
    by_name: BTreeMap<&'static str, Instances>,
    next_id: u64,
}

/// All jobs with the same name: either a single job, or one for each group or target.
#[derive(Default)]
struct Instances {
    errors: u64,
    by_id: BTreeMap<u64, (Option<String>, Health)>,
}

/// The state of all jobs of one name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JobStatus {
    pub name: &'static str,
    /// Errors since the node started, including transient ones.
    pub errors: u64,
    pub failing: Vec<JobFailure>,
}

/// A job that keeps failing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JobFailure {
    /// The group or target that the job works for.
    pub scope: Option<String>,
    /// Time since the first of the consecutive errors.
    pub duration: Duration,
    /// Consecutive errors.
    pub attempts: u32,
    /// The most recent error.
    pub error: String,
}

/// The handle through which a job reports its results. Dropping it ends the job.
pub struct Job {
    board: Arc<Mutex<Board>>,
    name: &'static str,
    id: u64,
}

impl Jobs {
    /// Registers a job that runs its own loop.
    pub fn register(&self, name: &'static str) -> Job {
        self.add(name, None)
    }

    /// Registers a job that runs once for each group or target, named by `scope`.
    pub fn register_for(&self, name: &'static str, scope: impl std::fmt::Display) -> Job {
        self.add(name, Some(scope.to_string()))
    }

    fn add(&self, name: &'static str, scope: Option<String>) -> Job {
        let mut board = self.board.lock();
        let id = board.next_id;
        board.next_id += 1;
        let instances = board.by_name.entry(name).or_default();
        instances.by_id.insert(id, (scope, Health::default()));
        Job {
            board: self.board.clone(),
            name,
            id,
        }
    }

    /// Every job that was registered since the node started, sorted by name.
    pub fn statuses(&self) -> Vec<JobStatus> {
        let now = clock::now();
        let board = self.board.lock();
        let statuses = board.by_name.iter().map(|(name, instances)| {
            let failing = instances.by_id.values().filter_map(|(scope, health)| {
                let streak = health.failing()?;
                Some(JobFailure {
                    scope: scope.clone(),
                    duration: now.since(streak.began),
                    attempts: streak.attempts,
                    error: streak.error.clone(),
                })
            });
            JobStatus {
                name,
                errors: instances.errors,
                failing: failing.collect(),
            }
        });
        statuses.collect()
    }
}

impl Job {
    /// Reports the result of one round, and returns its value.
    pub fn report<T>(&self, result: Result<T, impl Into<JobError>>) -> Option<T> {
        match result {
            Ok(value) => {
                self.succeeded();
                Some(value)
            }
            Err(error) => {
                self.failed(error);
                None
            }
        }
    }

    pub fn succeeded(&self) {
        self.record(None);
    }

    pub fn failed(&self, error: impl Into<JobError>) {
        self.record(Some(error.into()));
    }

    fn record(&self, error: Option<JobError>) {
        let mut board = self.board.lock();
        let instances = board.by_name.entry(self.name).or_default();
        instances.errors += u64::from(error.is_some());
        let (scope, health) = instances.by_id.entry(self.id).or_default();
        let notice = match &error {
            Some(error) => Some(health.record_error(error, clock::now())),
            None => health.record_success(),
        };
        let Some(notice) = notice else { return };
        let (job, scope) = (self.name, scope.clone());
        drop(board);
        let error = error.as_ref().map(tracing::field::display);
        match notice {
            Notice::Retrying => tracing::debug!(job, scope, error, "background job will retry"),
            Notice::Failing => tracing::warn!(job, scope, error, "background job is failing"),
            Notice::Recovered => tracing::info!(job, scope, "background job recovered"),
        }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let why = "the job panicked and no longer runs; restart the server";
            return self.failed(JobError::persistent(why));
        }
        if let Some(instances) = self.board.lock().by_name.get_mut(self.name) {
            instances.by_id.remove(&self.id);
        }
    }
}
