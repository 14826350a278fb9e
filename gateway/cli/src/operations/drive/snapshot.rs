//! `minikv drive snapshot`: configures the snapshots of a single node's data directory, and restores
//! the directory from them.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use http::Method;
use minikv_admin::drives::SnapshotsChanged;
use minikv_base::env::Env;
use minikv_config::{Environment, sources};
use minikv_model::object::{dates, span};
use minikv_node::drives::{RestoredSnapshot, restore_snapshot};
use minikv_node::{NodeOptions, recover_all};
use serde_json::json;

use super::PATH;
use crate::operations::cluster::ask;
use minikv_client::ClientCall;
use minikv_client::connection::ConnectionArgs;
use minikv_client::drive_list;
use minikv_client::exit::{Exit, Failure, chain};
use minikv_client::interrupt::until_stopped;
use minikv_client::output::{Output, visible};
use minikv_client::restore_errors::START_OVER;

#[derive(Args, Debug)]
pub(crate) struct SnapshotArgs {
    #[command(subcommand)]
    what: SnapshotCommand,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum YesOrNo {
    Yes,
    No,
}

#[derive(Debug, Subcommand)]
enum SnapshotCommand {
    /// Set how often data directory snapshots are taken, and whether they include the keys
    #[command(
        after_help = "Examples:\n  minikv drive snapshot set --keys yes\n  minikv drive snapshot set --interval 1m\n  # Delete all data directory snapshots and take no new ones\n  minikv drive snapshot set --interval off\n\n`minikv erasure status` shows the last data directory snapshot.",
        group(clap::ArgGroup::new("setting").required(true).multiple(true))
    )]
    Set {
        /// The most recent writes that a restore may lose, such as 30s, 5m or 1h; or `off` [default: 5m]
        #[arg(long, value_name = "TIME", value_parser = parse_interval, group = "setting")]
        interval: Option<u32>,
        /// Whether to copy the key ring and the TLS keys to the drives
        #[arg(long, group = "setting")]
        keys: Option<YesOrNo>,
        #[command(flatten)]
        target: ConnectionArgs,
    },
    /// Rebuild a lost data directory from its newest snapshot on the drives
    #[command(
        after_help = "Examples:\n  minikv drive snapshot restore --data-dir /ssd/minikv --drives '/mnt/d{1...6}'\n\nStop the server first, and mount all drives. The data directory must be new or empty, except for keyring.toml.\nEverything after the snapshot is lost, including deletes, locks and revoked credentials. If the original directory is only unmounted, mount it instead."
    )]
    Restore {
        /// Data directory to create [env: MINIKV_DATA_DIR]
        #[arg(long, value_name = "DIR")]
        data_dir: Option<PathBuf>,
        /// The store's drives: a comma-separated list of directories or patterns [env: MINIKV_DRIVES]
        #[arg(long, value_name = "DIRS")]
        drives: Option<String>,
    },
}

/// Returns seconds, and 0 for `off`.
fn parse_interval(text: &str) -> Result<u32, &'static str> {
    if text == "off" {
        return Ok(0);
    }
    let seconds = span::parse(text).and_then(|span| u32::try_from(span.as_secs()).ok());
    let seconds = seconds.filter(|seconds| *seconds > 0);
    seconds.ok_or("specify `off`, or a time of at least 1s, such as 30s, 5m or 1h")
}

pub(super) async fn run(args: SnapshotArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        SnapshotCommand::Set {
            interval,
            keys,
            target,
        } => set(&target, interval, keys, output).await,
        SnapshotCommand::Restore { data_dir, drives } => restore(data_dir, drives, output).await,
    }
}

async fn set(
    target: &ConnectionArgs,
    interval: Option<u32>,
    keys: Option<YesOrNo>,
    output: Output,
) -> Result<(), Failure> {
    let mut call = ClientCall::new(Method::POST).path(&format!("{PATH}/snapshots"));
    if let Some(seconds) = interval {
        call = call.query("interval_seconds", &seconds.to_string());
    }
    if let Some(keys) = keys {
        call = call.query("keys", &(keys == YesOrNo::Yes).to_string());
    }
    let done: SnapshotsChanged = ask(target, call).await?;
    let text = match done.interval_seconds {
        0 => "snapshots are off, and existing ones are being deleted".to_owned(),
        seconds => format!(
            "snapshots cover all but the last {}; minikv erasure status shows the newest",
            span::text(Duration::from_secs(seconds.into()))
        ),
    };
    output.answer(|| text, || json!(done))
}

async fn restore(
    data_dir: Option<PathBuf>,
    drives: Option<String>,
    output: Output,
) -> Result<(), Failure> {
    let environment = Environment::of_process();
    let dir = sources::data_dir(data_dir.as_deref(), &environment)?;
    let dir = drive_list::one_directory("--data-dir", &dir)?;
    minikv_client::local_standby::refuse(&dir)?;
    let Some(listed) = drive_list::given(drives.as_deref(), &environment)? else {
        let failure = Failure::new(Exit::Usage, "no drives are specified");
        return Err(failure.fix("list the store's drives with --drives DIRS"));
    };
    let (env, drives) = (Env::real(), drive_list::expand(&listed)?);
    minikv_server::location::require_safe(&dir)
        .map_err(|cause| Failure::io(format!("cannot restore into {}", dir.display()), &cause))?;
    let copied = restore_snapshot(env.disk.clone(), dir.clone(), drives);
    let restored = until_stopped(async { Ok(copied.await?) }, START_OVER).await?;
    for why in &restored.skipped {
        let what = format!("skipped {}", visible(why));
        output.hint(
            &what,
            "if that drive has a newer snapshot, mount it and restore into another directory",
        );
    }
    let shown = dir.display();
    let recovered = recover_all(env, NodeOptions::new(&dir), true).await;
    let fix = format!("minikv recover --accept-loss --data-dir {shown}");
    let groups = recovered.map_err(|error| Failure::new(Exit::Failure, chain(&error)).fix(&fix))?;
    if !groups.iter().all(|group| group.damaged_files.is_empty()) {
        let what = "the snapshot has copied damaged files from the data directory";
        return Err(Failure::new(Exit::Failure, what).fix("restore a backup with `minikv restore`"));
    }
    let text = next_steps(
        &restored,
        &format!("--data-dir {shown} --drives '{listed}'"),
    );
    let json = json!({
        "drive": restored.drive,
        "time_ms": restored.time_ms,
        "key_ring": restored.has_key_ring,
    });
    output.answer(|| text, || json)
}

fn next_steps(restored: &RestoredSnapshot, flags: &str) -> String {
    let mut text = format!(
        "restored the snapshot of {} from {}; later changes are lost\n",
        dates::rfc3339(restored.time_ms),
        restored.drive.display()
    );
    if !restored.has_key_ring {
        text.push_str("it has no key ring: copy your keyring.toml into the data directory, or pass --keyring FILE\n");
    }
    text.push_str(&format!(
        "start the server: minikv server {flags}\n\
         then run `minikv verify`, and `minikv drive purge` to free the space of the lost objects"
    ));
    text
}
