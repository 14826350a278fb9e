//! `minikv backup --every`: repeats a job, and retries it after a failure.
//!
//! Always true:
//! * runs never overlap, and missed runs are not made up;
//! * a run that added a backup is not repeated after an error or a restart, because the extra backups
//!   would push older ones out of `--keep`;
//! * without `--once`, only a signal or a usage error ends the command.

use std::future::pending;
use std::pin::pin;
use std::time::{Duration, Instant};

use futures::future::Either;
use minikv_admin::backup_record::BackupEvent;
use minikv_base::env::task::race;
use minikv_model::object::span;

use super::job::BackupJob;
use minikv_client::exit::{Exit, Failure};
use minikv_client::interrupt::until_stopped;
use minikv_client::output::{Output, note};

const FIRST_RETRY: Duration = Duration::from_secs(5);
const LONGEST_RETRY: Duration = Duration::from_secs(15 * 60);
/// With `--once`, the retries for a server that may still be starting.
const STARTUP_RETRIES: u32 = 3;
/// The time for a stopped backup to release its snapshot and save its progress.
const CLEANUP: Duration = Duration::from_secs(5);

fn retry_delay(retries: u32, every: Duration) -> Duration {
    (FIRST_RETRY * 2_u32.saturating_pow(retries))
        .min(LONGEST_RETRY)
        .min(every)
}

pub async fn run(
    mut job: BackupJob<'_>,
    every: Duration,
    once: bool,
    output: Output,
) -> Result<(), Failure> {
    let mut stop = pin!(until_stopped(
        pending::<Result<(), Failure>>(),
        "run the same command again to resume"
    ));
    let (mut retries, mut is_starting) = (0, true);
    let stopped = loop {
        // After a reboot, the server may be reachable only on a retry.
        if !once && is_starting {
            let resumed = Box::pin(wait_until_due(&mut job, output));
            if let Either::Left(stopped) = race(stop.as_mut(), resumed).await {
                break stopped;
            }
        }
        let began = Instant::now();
        let result = {
            let mut run = Box::pin(run_and_report(&mut job));
            match race(stop.as_mut(), &mut run).await {
                Either::Left(stopped) => {
                    break tokio::time::timeout(CLEANUP, run).await.unwrap_or(stopped);
                }
                Either::Right(result) => result,
            }
        };
        is_starting &= !job.has_begun;
        let is_retried = result.as_ref().is_err_and(|failure| {
            !job.has_copied
                && (!once || (failure.exit == Exit::Unavailable && retries < STARTUP_RETRIES))
        });
        match &result {
            _ if once && !is_retried => return result,
            Err(failure) if failure.exit == Exit::Usage => return result,
            Err(failure) => output.warn(failure),
            Ok(()) => {}
        }
        let delay = if is_retried {
            retry_delay(retries, every)
        } else {
            every.saturating_sub(began.elapsed())
        };
        retries = if is_retried { retries + 1 } else { 0 };
        if is_retried && !output.json {
            note(format!("retrying in {}", span::text(delay)));
        }
        if let Either::Left(stopped) = race(stop.as_mut(), tokio::time::sleep(delay)).await {
            break stopped;
        }
    };
    // A signal is how a service normally ends.
    if once { stopped } else { Ok(()) }
}

async fn wait_until_due(job: &mut BackupJob<'_>, output: Output) {
    if let Some(delay) = job.time_until_due().await {
        if !output.json {
            note(format!("the next backup is due in {}", span::text(delay)));
        }
        tokio::time::sleep(delay).await;
    }
}

async fn run_and_report(job: &mut BackupJob<'_>) -> Result<(), Failure> {
    let result = job.run().await;
    if result.is_err() && job.has_begun {
        job.report(None, BackupEvent::Failed).await;
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_slow_down_but_never_wait_longer_than_the_interval() {
        let delays = |every| {
            [0, 1, 4, u32::MAX]
                .map(|retries| retry_delay(retries, Duration::from_secs(every)).as_secs())
        };
        assert_eq!(delays(86_400), [5, 10, 80, 900]);
        assert_eq!(delays(60), [5, 10, 60, 60]);
    }
}
