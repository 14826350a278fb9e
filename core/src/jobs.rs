//! The runner for background jobs.

pub use minikv_base::jobs::{Job, JobError, JobFailure, JobProgress, JobStatus, Jobs, Schedule};

#[deprecated(note = "use `JobProgress`")]
pub use self::JobProgress as Progress;
