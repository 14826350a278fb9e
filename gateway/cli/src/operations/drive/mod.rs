//! `minikv drive`: lists and changes the drives of all nodes.

mod flush;
mod list;
mod snapshot;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::drives::{DriveChanged, Purged};
use minikv_config::Environment;
use serde_json::json;

use super::cluster::ask;
use super::doctor::is_loopback;
use super::erasure;
use super::impact::warn_and_send;
use super::status::size;
use minikv_client::ClientCall;
use minikv_client::confirm::agrees;
use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::{Output, visible};

const PATH: &str = "/admin/v1/drives";

#[derive(Args, Debug)]
pub struct DriveArgs {
    #[command(subcommand)]
    what: DriveCommand,
}

#[derive(Debug, Subcommand)]
enum DriveCommand {
    /// List the drives of all nodes, with their state, usage, errors and rebuild progress
    #[command(
        after_help = "Examples:\n  minikv drive ls\n  minikv drive ls --json | jq '.drives[] | select(.state != \"online\")'\n\nThe command does not wake sleeping disks. `used` is the size of the drive's fragments, and `rebuild` is the part that has yet to be rebuilt on other drives or moved to them. `data dir` is what a copy or the snapshots of the data directory take up."
    )]
    Ls {
        #[command(flatten)]
        target: ConnectionArgs,
    },
    /// Add an empty directory as a drive, without a restart
    #[command(
        after_help = "Examples:\n  minikv drive add /mnt/d7\n  minikv drive add /mnt/d4 --node 2\n\nThe node remembers the drive across restarts. Adding a drive that is being drained cancels the drain."
    )]
    Add {
        /// The directory, on the node's machine
        path: PathBuf,
        /// ID or host name of the node that has the directory; by default, the node that receives the command
        #[arg(long)]
        node: Option<String>,
        #[command(flatten)]
        target: ConnectionArgs,
    },
    /// Move all data from a drive to other drives while it continues to serve reads
    #[command(
        after_help = "Examples:\n  minikv drive drain 3\n  # Repeat until the drive is drained, then remove it\n  minikv drive ls"
    )]
    Drain {
        /// Drive ID, as shown by `minikv drive ls`
        id: u64,
        #[command(flatten)]
        target: ConnectionArgs,
    },
    /// Permanently remove a drained or dead drive, and rebuild any data that it holds
    #[command(
        after_help = "Examples:\n  minikv drive remove 3\n\nDrain a working drive first, so that its data keeps its full redundancy. The command is rejected if some objects cannot be read without the drive."
    )]
    Remove {
        /// Drive ID, as shown by `minikv drive ls`
        id: u64,
        /// Remove the drive even if some objects cannot be read without it. Those objects are lost.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        target: ConnectionArgs,
    },
    /// Add a new drive in place of another, and start the rebuild now
    #[command(
        after_help = "Examples:\n  # After mounting an empty disk where drive 3 was\n  minikv drive replace 3 /mnt/d3\n\nThe new drive gets a new ID. A dead drive is removed. A drive that still works is drained."
    )]
    Replace {
        /// ID of the old drive, as shown by `minikv drive ls`
        id: u64,
        /// An empty directory on the old drive's node
        path: PathBuf,
        /// Replace a dead drive even if some objects cannot be read without it. Those objects are lost.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        target: ConnectionArgs,
    },
    /// Pack all large objects that are still in the data directories, and wait until that is done
    #[command(
        after_help = "Examples:\n  minikv drive flush\n\nThe flush covers the objects that were stored before it began. It exits with code 6 if packing is blocked for a minute, for example because too few drives are online."
    )]
    Flush {
        #[command(flatten)]
        target: ConnectionArgs,
    },
    /// Delete the fragment files that were kept after a recovery or rollback and that no object refers to
    #[command(
        after_help = "Examples:\n  # Show how much would be deleted and ask for confirmation\n  minikv drive purge\n  # Skip the confirmation\n  minikv drive purge --yes\n\nRun it only after all drives are online and `minikv verify` finds no damage. If you did not run a recovery, the data directories may be old copies: put the current ones back instead."
    )]
    Purge {
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        target: ConnectionArgs,
    },
    /// Configure the snapshots of a single node's data directory, or restore it from one
    Snapshot(snapshot::SnapshotArgs),
}

pub async fn run(args: DriveArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        DriveCommand::Ls { target } => list::run(&target, output).await,
        DriveCommand::Add { path, node, target } => add(&target, &path, node, output).await,
        DriveCommand::Drain { id, target } => {
            let call = change(id, "drain", false);
            let done: DriveChanged =
                warn_and_send(&target, "drain-drive", &id.to_string(), call, output).await?;
            let text = format!("draining drive {id}; minikv drive ls shows when it can be removed");
            output.answer(|| text, || json!(done))
        }
        DriveCommand::Remove { id, force, target } => {
            let call = change(id, "remove", force);
            let done: DriveChanged =
                warn_and_send(&target, "remove-drive", &id.to_string(), call, output).await?;
            let text =
                format!("removed drive {id}; minikv drive ls lists it until its data is rebuilt");
            output.answer(|| text, || json!(done))
        }
        DriveCommand::Replace {
            id,
            path,
            force,
            target,
        } => {
            let path = absolute(&target, &path)?;
            let call = change(id, "replace", force).query("path", &path).once();
            let done: DriveChanged = ask(&target, call).await?;
            let text = format!(
                "drive {} ({}) replaces drive {id}; minikv drive ls shows the progress",
                done.id,
                visible(&path)
            );
            output.answer(|| text, || json!(done))
        }
        DriveCommand::Flush { target } => flush::run(&target, output).await,
        DriveCommand::Purge { yes, target } => purge(&target, yes, output).await,
        DriveCommand::Snapshot(args) => snapshot::run(args, output).await,
    }
}

fn change(id: u64, what: &str, force: bool) -> ClientCall {
    let call = ClientCall::new(Method::POST).path(&format!("{PATH}/{id}/{what}"));
    if force {
        call.query("force", "true")
    } else {
        call
    }
}

/// Resolves a relative path, which is meaningful only if the server runs on this machine.
fn absolute(target: &ConnectionArgs, path: &Path) -> Result<String, Failure> {
    let path = &minikv_client::drive_list::one_directory("a new drive", path)?;
    let usage = |why: &str| Failure::new(Exit::Usage, format!("{}: {why}", path.display()));
    let server = ServerConnection::find(target, &Environment::of_process(), Prefer::Environment)?;
    if path.is_relative() && !is_loopback(server.http()?) {
        return Err(usage("the server is on another machine").fix("specify an absolute path"));
    }
    let path = std::path::absolute(path).map_err(|cause| usage(&cause.to_string()))?;
    let text = path.into_os_string().into_string();
    text.map_err(|_| usage("the path of a drive must be UTF-8"))
}

async fn add(
    target: &ConnectionArgs,
    path: &Path,
    node: Option<String>,
    output: Output,
) -> Result<(), Failure> {
    let usage = |why: String| Failure::new(Exit::Usage, why);
    let mut call = ClientCall::new(Method::POST).path(PATH).once();
    if let Some(node) = node {
        if path.is_relative() {
            return Err(usage("with --node, the path must be absolute".to_owned()));
        }
        let node = super::cluster::node_id(target, &node).await?;
        call = call.query("node", &node.to_string());
    }
    let path = absolute(target, path)?;
    let done: DriveChanged = ask(target, call.query("path", &path)).await?;
    let text = format!("added {} as drive {}", visible(&path), done.id);
    output.answer(|| text, || json!(done))
}

async fn purge(target: &ConnectionArgs, yes: bool, output: Output) -> Result<(), Failure> {
    if !yes {
        let bytes = erasure::report(target).await?.report.orphan_bytes;
        let plan = format!(
            "The drives keep {} of files that the data directories do not refer to. Purging deletes them permanently.\n\
             If you did not run a recovery, do not purge: the data directories are old copies, and these files hold newer objects. Put the current directories back.\n",
            size(bytes)
        );
        if !agrees(output, &plan)? {
            output.answer(
                || plan,
                || json!({ "purged": false, "orphan_bytes": bytes }),
            )?;
            output.hint("nothing was changed", "minikv drive purge --yes");
            return Ok(());
        }
    }
    let call = ClientCall::new(Method::POST).path(&format!("{PATH}/purge"));
    let done: Purged = ask(target, call).await?;
    let text = "the files that were kept after a recovery or rollback are being deleted";
    output.answer(|| text.to_owned(), || json!(done))
}
