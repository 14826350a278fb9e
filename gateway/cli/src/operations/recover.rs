//! `minikv recover`: shows what a damaged group has lost, and accepts the loss so that the group
//! can serve requests again.
//!
//! It operates directly on the data directory, so it also works when the server cannot start.

use std::path::PathBuf;

use clap::Args;
use minikv_base::ids::GroupId;
use minikv_config::{Environment, sources};
use minikv_node::{NodeOptions, RecoverError, Recovery, StartError, recover, recover_all};
use minikv_server::data_dir::{Access, DataDir};
use minikv_server::lock_holder;

use minikv_client::exit::{Exit, Failure, chain};
use minikv_client::output::Output;

const EXAMPLES: &str = "\
Examples:
  # Show the loss of each group without changing anything
  minikv recover
  # Accept the loss so that the server can start again
  minikv recover --accept-loss
  # Accept the loss for group 3 only
  minikv recover --group 3 --accept-loss

Stop the server first. The server or `minikv status` reports when this command is needed and why.
The loss consists of acknowledged requests. A transaction that spans groups may be left incomplete.
Copy the data directory before you accept the loss.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct RecoverArgs {
    /// Group number, as shown by `minikv status` [default: all groups]
    #[arg(long, value_name = "N")]
    group: Option<u16>,
    /// Permanently discard the lost requests
    #[arg(long)]
    accept_loss: bool,
    /// The server's data directory [env: MINIKV_DATA_DIR]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

pub fn run(args: &RecoverArgs, output: Output) -> Result<(), Failure> {
    let data_dir = sources::data_dir(args.data_dir.as_deref(), &Environment::of_process())?;
    minikv_client::local_standby::refuse(&data_dir)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .map_err(|cause| Failure::io("cannot start", &cause))?;
    let dir = runtime.block_on(DataDir::of_stopped_node(&data_dir, Access::Write))?;
    let options = NodeOptions::new(&dir.root.path);
    let (env, accept) = (dir.env(), args.accept_loss);
    let done = match args.group {
        Some(group) => {
            let done = runtime.block_on(recover(env, options, GroupId(group), accept));
            done.map(|recovery| vec![recovery])
        }
        None => runtime.block_on(recover_all(env, options, accept)),
    };
    let closed = runtime.block_on(dir.close());
    runtime.shutdown_timeout(std::time::Duration::from_secs(2));
    let all = done.map_err(|error| failure(&error, &data_dir))?;
    closed?;
    if accept && let Some(damaged) = all.iter().find(|one| !one.damaged_files.is_empty()) {
        return Err(state_is_damaged(damaged));
    }
    let json = || match (args.group, &all[..]) {
        (Some(_), [only]) => json(only),
        _ => serde_json::json!({ "groups": all.iter().map(json).collect::<Vec<_>>() }),
    };
    output.answer(|| report(&all, args.group), json)
}

fn failure(error: &RecoverError, data_dir: &std::path::Path) -> Failure {
    let failed = |exit| Failure::new(exit, chain(error));
    match error {
        RecoverError::NoStore { .. } => {
            failed(Exit::NotFound).fix("specify the server's data directory with --data-dir DIR")
        }
        RecoverError::NoGroup { .. } => failed(Exit::NotFound),
        RecoverError::HasPeers { .. } => failed(Exit::Precondition),
        RecoverError::Start(StartError::InUse { dir }) => {
            let pid = lock_holder::of(data_dir)
                .map_or_else(String::new, |pid| format!(" (process {pid})"));
            let what = format!("{dir} is in use by a running minikv server{pid}");
            Failure::new(Exit::Precondition, what).fix("stop the server, then run this again")
        }
        RecoverError::Start(_) | RecoverError::NothingLeft { .. } | RecoverError::Failed { .. } => {
            failed(Exit::Failure)
        }
    }
}

/// Discarding log entries does not repair damaged rows.
fn state_is_damaged(recovery: &Recovery) -> Failure {
    let what = format!(
        "nothing was changed: the state of {} has files with no intact copy: {}",
        recovery.group,
        recovery.damaged_files.join(", ")
    );
    Failure::new(Exit::Failure, what).fix("restore the data directory from a backup")
}

/// Reports the lost segments, each group's loss, and what to do next. `group` is the value of
/// `--group`.
fn report(all: &[Recovery], group: Option<u16>) -> String {
    let segments = all.iter().take(1).flat_map(|one| &one.lost_segments);
    let mut report: String = segments.map(|line| format!("{line}\n")).collect();
    report.extend(all.iter().map(text));
    if all.iter().any(|one| one.accepted) {
        report.push_str("Start the server.\n");
        if all.iter().any(|one| one.is_behind_drives) {
            report.push_str(
                "Then run `minikv verify`, which lists the objects whose data was deleted after this copy of the data directory was made.\n\
                 The data of newer objects stays on the drives until you run `minikv drive purge`.\n",
            );
        }
    } else if all.iter().any(|one| one.trouble.is_some())
        && all.iter().all(|one| one.damaged_files.is_empty())
    {
        let group = group.map_or_else(String::new, |group| format!(" --group {group}"));
        report.push_str(&format!(
            "Nothing was changed. To accept the loss: minikv recover{group} --accept-loss\n"
        ));
    }
    report
}

fn text(recovery: &Recovery) -> String {
    let mut text = match &recovery.trouble {
        None => format!("{}: healthy, nothing to recover\n", recovery.group),
        Some(why) => format!("{}: {why}\n", recovery.group),
    };
    let (goes, intro) = match recovery.accepted {
        true => ("were discarded", "Discarded:"),
        false => ("would be discarded", "Would be discarded:"),
    };
    if !recovery.lost.is_empty() {
        text.push_str(&format!(
            "{} entries after entry {} are lost or depend on lost entries. {intro}\n",
            recovery.lost.len(),
            recovery.kept
        ));
    }
    for entry in &recovery.lost {
        let what = entry.what.as_deref().unwrap_or("cannot be read");
        text.push_str(&format!("  entry {}: {what}\n", entry.index));
    }
    if recovery.trouble.is_some() && recovery.lost.is_empty() {
        text.push_str(&format!("No known entries {goes}.\n"));
    }
    if recovery.more_may_be_lost {
        text.push_str(&format!(
            "Entries up to {} are kept. Later requests may have been acknowledged and lost without leaving a record here.\n",
            recovery.kept
        ));
    }
    for file in &recovery.damaged_files {
        text.push_str(&format!(
            "Every copy of {file} is damaged. This command does not repair that; restore a backup.\n"
        ));
    }
    if recovery.accepted {
        text.push_str(&format!(
            "{} can serve requests again (incarnation {}).\n",
            recovery.group, recovery.incarnation
        ));
    }
    text
}

fn json(recovery: &Recovery) -> serde_json::Value {
    let lost = recovery.lost.iter().map(
        |entry| serde_json::json!({ "index": entry.index, "term": entry.term, "what": entry.what }),
    );
    serde_json::json!({
        "group": recovery.group.0,
        "kept": recovery.kept,
        "trouble": recovery.trouble,
        "lost": lost.collect::<Vec<_>>(),
        "more_may_be_lost": recovery.more_may_be_lost,
        "behind_drives": recovery.is_behind_drives,
        "lost_segments": recovery.lost_segments,
        "damaged_files": recovery.damaged_files,
        "accepted": recovery.accepted,
        "incarnation": recovery.incarnation,
    })
}
