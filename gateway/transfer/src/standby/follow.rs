//! `minikv restore --follow`: runs the follower, and prints a line for each round.
//!
//! Always true:
//! * a wrong address or key, or an unmounted disk, creates no directory;
//! * once the standby exists, an unreachable primary does not end the command, except with `--once`;
//! * `--once` succeeds only if no data is known to be missing, as promotion requires.

use std::cell::Cell;
use std::path::Path;

use futures::future::Either;
use indicatif::BinaryBytes;
use minikv_admin::standby_record::{NAME_RULE, is_valid_name};
use minikv_base::env::Env;
use minikv_base::env::task::race;
use minikv_config::drives::names_drives;
use minikv_node::standby::{RoundReport, Standby, StandbyError, StandbyStatus};
use minikv_server::location::require_safe;
use tokio::sync::watch;

use super::fitted_options;
use super::primary::HttpPrimary;
use crate::backup::source::in_time;
use minikv_client::connection::ServerConnection;
use minikv_client::drive_list;
use minikv_client::exit::{Exit, Failure};
use minikv_client::interrupt::until_stopped;
use minikv_client::local_standby;
use minikv_client::output::{Output, note};
use minikv_client::presence::{self, Presence};
use minikv_client::restore_errors::{AFTER_A_STOP, standby_failure as failure};

pub async fn run(
    server: &ServerConnection,
    dir: &Path,
    name: Option<String>,
    once: bool,
    bytes_per_second: u64,
    output: Output,
) -> Result<(), Failure> {
    let name = name.unwrap_or_else(|| {
        rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .into_owned()
    });
    check_arguments(server, dir, &name)?;
    let primary = HttpPrimary::new(server, name, dir, bytes_per_second, output)?;
    if local_standby::read(dir)?.is_none() {
        require_safe(dir).map_err(|cause| {
            Failure::io(
                format!("cannot create a standby in {}", dir.display()),
                &cause,
            )
        })?;
        in_time(primary.check_access()).await?;
    }
    let mut standby = Standby::open(Env::real(), fitted_options(dir)?).await?;
    if !output.json {
        note(format!("following {} into {}", server.http, dir.display()));
    }
    let has_ended = Cell::new(false);
    let work = async {
        let result = if once {
            update_once(&mut standby, &primary, server, output).await
        } else {
            Err(keep_following(&mut standby, &primary, server, output).await)
        };
        has_ended.set(true);
        result
    };
    let result = until_stopped(work, "run the same command again to resume").await;
    primary.release_open_hold().await;
    let closed = standby.close().await;
    // A signal is how a service normally ends.
    if once || has_ended.get() {
        result?;
    }
    Ok(closed?)
}

fn check_arguments(server: &ServerConnection, dir: &Path, name: &str) -> Result<(), Failure> {
    if !is_valid_name(name) {
        return Err(Failure::new(Exit::Usage, NAME_RULE).fix("choose one with --name NAME"));
    }
    if names_drives(dir)
        || (!dir.exists()
            && drive_list::expand(&dir.to_string_lossy()).is_ok_and(|all| all.len() > 1))
    {
        return Err(
            Failure::new(Exit::Usage, "a standby is one directory, without drives")
                .fix("add drives after the promotion"),
        );
    }
    if server.keys.is_none() {
        return Err(Failure::new(Exit::Denied, "the follower needs the primary's root key").fix("set MINIKV_ROOT_ACCESS_KEY and MINIKV_ROOT_SECRET_KEY; `minikv credentials show` prints them on the primary"));
    }
    Ok(())
}

async fn update_once(
    standby: &mut Standby,
    primary: &HttpPrimary,
    server: &ServerConnection,
    output: Output,
) -> Result<(), Failure> {
    let round = standby.last_round(primary).await;
    if matches!(round, Err(StandbyError::Primary(_))) {
        require_same_store(server, standby.status().cluster).await?;
    }
    print_round(&round?, &standby.status(), output)
}

async fn keep_following(
    standby: &mut Standby,
    primary: &HttpPrimary,
    server: &ServerConnection,
    output: Output,
) -> Failure {
    let (failures, mut failed) = watch::channel(None);
    let mut on_round = |round: Result<&RoundReport, &StandbyError>, status: &StandbyStatus| {
        if matches!(round, Err(StandbyError::Primary(_))) {
            failures.send_replace(status.cluster);
        }
        if let Err(failure) = round
            .map_err(failure)
            .and_then(|round| print_round(round, status, output))
        {
            output.warn(&failure);
        }
    };
    let replaced = async {
        while failed.changed().await.is_ok() {
            let cluster = *failed.borrow();
            if let Err(failure) = require_same_store(server, cluster).await {
                return failure;
            }
        }
        std::future::pending().await
    };
    match race(standby.follow(primary, &mut on_round), replaced).await {
        Either::Left(fatal) => fatal.into(),
        Either::Right(replaced) => replaced,
    }
}

/// A new store usually has a new root key too, so a round fails before it sees the cluster ID.
async fn require_same_store(
    server: &ServerConnection,
    cluster: Option<u128>,
) -> Result<(), Failure> {
    match cluster {
        Some(cluster) if presence::probe(server, cluster).await == Ok(Presence::OtherStore) => {
            Err(Failure::new(
                Exit::Precondition,
                format!("{} serves another store now", server.http),
            )
            .fix(AFTER_A_STOP))
        }
        _ => Ok(()),
    }
}

/// Fails if the copy lacks data.
fn print_round(round: &RoundReport, status: &StandbyStatus, output: Output) -> Result<(), Failure> {
    let mut json = local_standby::json(status);
    json["rows"] = round.rows.into();
    json["bytes"] = round.bytes.into();
    json["duration_ms"] = (round.took.as_millis() as u64).into();
    let text = || {
        format!(
            "updated to {} in {:.1} s: {} rows, {} of data",
            local_standby::copy_time(status),
            round.took.as_secs_f64(),
            round.rows,
            BinaryBytes(round.bytes)
        )
    };
    output.answer(text, || json)?;
    local_standby::missing_data(status).map_or(Ok(()), |what| {
        Err(Failure::new(Exit::Failure, what)
            .fix("run `minikv repair` on the primary, which cannot read them either"))
    })
}
