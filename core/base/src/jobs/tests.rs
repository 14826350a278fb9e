//! The runner and its reports, in simulated time.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};

use super::*;
use crate::env::sim::run;
use crate::types::KvError;

const SECOND: Duration = Duration::from_secs(1);

fn no_leader() -> JobError {
    KvError::Unavailable("no leader".to_owned()).into()
}

fn failures(jobs: &Jobs) -> Vec<JobFailure> {
    let statuses = jobs.statuses().into_iter();
    statuses.flat_map(|status| status.failing).collect()
}

/// Spawns a job whose n-th step returns `result(n)`. Returns the seconds at which its steps ran.
fn spawn_scripted(
    jobs: &Jobs,
    schedule: Schedule,
    result: fn(usize) -> Result<JobProgress, JobError>,
) -> Arc<Mutex<Vec<u64>>> {
    let (times, began) = (Arc::new(Mutex::new(Vec::new())), clock::now());
    let recorded = times.clone();
    jobs.spawn("scripted", schedule, move || {
        let mut times = recorded.lock();
        times.push(began.elapsed().as_secs());
        std::future::ready(result(times.len()))
    });
    times
}

#[test]
fn steps_follow_the_interval_and_backoff_until_the_runner_stops() {
    run(1, async {
        let jobs = Jobs::default();
        let times = spawn_scripted(&jobs, Schedule::every(10 * SECOND), |step| match step {
            1 => Ok(JobProgress::Busy),
            3..=7 | 9 => Err(no_leader()),
            _ => Ok(JobProgress::Idle),
        });
        clock::sleep(60 * SECOND).await;
        jobs.stop();
        clock::sleep(60 * SECOND).await;
        assert_eq!(*times.lock(), [10, 10, 20, 21, 23, 27, 35, 45, 55, 56]);
    });
}

#[test]
fn urgent_job_runs_every_two_seconds_even_if_it_fails() {
    run(1, async {
        let (jobs, is_short) = (Jobs::default(), Arc::new(AtomicBool::new(false)));
        let flag = is_short.clone();
        let schedule =
            Schedule::every(600 * SECOND).urgent_while(move || flag.load(Ordering::Relaxed));
        let times = spawn_scripted(&jobs, schedule, |_| Err(no_leader()));
        clock::sleep(99 * SECOND).await;
        is_short.store(true, Ordering::Relaxed);
        clock::sleep(9 * SECOND).await;
        jobs.stop();
        assert_eq!(*times.lock(), [100, 101, 103, 105, 107]);
    });
}

#[test]
fn transient_errors_are_reported_only_if_they_last() {
    run(1, async {
        let jobs = Jobs::default();
        let job = jobs.register_for("expiry", "g1");
        for _ in 0..30 {
            job.failed(no_leader());
            assert_eq!(failures(&jobs), []);
            clock::sleep(SECOND).await;
        }
        job.failed(no_leader());
        let [failure] = &failures(&jobs)[..] else {
            panic!("{:?}", jobs.statuses());
        };
        assert_eq!(failure.scope.as_deref(), Some("g1"));
        assert_eq!((failure.duration.as_secs(), failure.attempts), (30, 31));
        assert_eq!(failure.error, "unavailable: no leader");
        job.succeeded();
        assert_eq!(failures(&jobs), []);
        assert_eq!(jobs.statuses()[0].errors, 31);
    });
}

#[test]
fn persistent_error_is_reported_at_once_and_until_the_job_ends() {
    run(1, async {
        let jobs = Jobs::default();
        let (first, second) = (jobs.register_for("x", 1), jobs.register_for("x", 2));
        first.failed(KvError::Damaged("a row".to_owned()));
        second.succeeded();
        assert_eq!(failures(&jobs).len(), 1);
        drop(first);
        assert_eq!(failures(&jobs), []);
    });
}

#[test]
fn job_that_panicked_stays_listed() {
    let jobs = Jobs::default();
    let ended = catch_unwind(AssertUnwindSafe(|| {
        let _job = jobs.register("x");
        panic!("as planned");
    }));
    assert!(ended.is_err());
    assert!(failures(&jobs)[0].error.contains("panicked"));
}

#[test]
fn warning_is_not_repeated_every_round() {
    let (error, began) = (JobError::persistent("disk full"), clock::now());
    for recovers_in_between in [false, true] {
        let (mut health, mut warnings, mut recoveries) = (Health::default(), 0, 0);
        for second in 0..3600 {
            let notice = health.record_error(&error, began + second * SECOND);
            warnings += u32::from(notice == Notice::Failing);
            if recovers_in_between {
                recoveries += u32::from(health.record_success().is_some());
            }
        }
        assert_eq!(warnings, 4);
        assert_eq!(recoveries, if recovers_in_between { 4 } else { 0 });
    }
}
