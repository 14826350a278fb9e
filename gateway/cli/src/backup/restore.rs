//! `minikv restore`: creates a data directory from a backup. It needs no server.
//!
//! Always true: after a failure, the directory is empty again. After a crash, no server will start
//! on it, and rerunning the command starts over.

use std::path::PathBuf;
use std::pin::pin;

use clap::Args;
use futures::{StreamExt, TryStreamExt};
use indicatif::BinaryBytes;
use minikv_model::config::Environment;
use minikv_model::config::sources;
use minikv_model::object::encryption::ring::KeyRing;
use minikv_model::object::etag::unhex;
use minikv_node::backup::{Restore, RestoreError};
use minikv_node::{ClusterVersion, NodeOptions, StartError};
use minikv_proto::backup::GroupAt;
use minikv_server::data_dir::{Access, DataDir};
use minikv_server::keyring;

use super::bucket::BackupBucketArgs;
use super::destination::BackupDestination;
use super::manifest::Manifest;
use super::page;
use crate::exit::{Exit, Failure, chain};
use crate::interrupt::until_stopped;
use crate::output::Output;

const OR_ACCEPT: &str =
    "choose another backup with --name NAME, or restore all other objects with --accept-loss";

#[derive(Args, Debug)]
#[command(after_help = "\
The data directory must be new or empty. The result is a single node with the original store's keys, even if the backup was taken from a cluster. Other nodes can then join it.

Examples:
  minikv restore /mnt/backup --data-dir /srv/minikv
  minikv restore /mnt/backup --name 20261224 --data-dir ./yesterday      restore the last backup of that day
  minikv restore s3://vault/minikv --store-endpoint https://s3.example.org --store-profile vault")]
pub struct RestoreArgs {
    /// Location of the backups: a directory, or s3://BUCKET/PREFIX
    place: String,
    /// Name or name prefix of the backup; defaults to the latest
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Data directory to create [env: MINIKV_DATA_DIR]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Continue if object data is corrupt or missing; reads of the affected objects will fail
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    bucket: BackupBucketArgs,
}

impl From<RestoreError> for Failure {
    fn from(error: RestoreError) -> Failure {
        match error {
            RestoreError::NotEmpty(_) | RestoreError::Start(StartError::InUse { .. }) => {
                Failure::new(Exit::Precondition, chain(&error))
                    .fix("specify a new directory: --data-dir DIR")
            }
            _ => Failure::new(Exit::Failure, chain(&error)),
        }
    }
}

pub async fn run(args: RestoreArgs, output: Output) -> Result<(), Failure> {
    let environment = Environment::of_process();
    let dir = sources::data_dir(args.data_dir.as_deref(), &environment)?;
    let place = BackupDestination::find(&args.place, &args.bucket, &environment)?;
    let backup = Manifest::chosen(&place, args.name.as_deref()).await?;
    let name = &backup.name;
    if backup.lost() > 0 && !args.accept_loss {
        let what = format!("backup {name} is missing objects that were damaged when it was taken");
        return Err(Failure::new(Exit::Failure, what).fix(OR_ACCEPT));
    }
    let data_dir = DataDir::of_stopped_node(&dir, Access::Create).await?;
    let mut restore = begin(&backup, &data_dir).await?;
    let filled = async {
        restore.check_room(backup.bytes())?;
        write_keyring(&backup, &data_dir)?;
        fill(&mut restore, &place, &backup, args.accept_loss, output).await
    };
    let is_whole = match until_stopped(filled, "run the same command again to start over").await {
        Ok(is_whole) => is_whole && backup.lost() == 0,
        Err(failure) => {
            restore.abandon().await;
            return Err(failure);
        }
    };
    restore.finish().await?;
    data_dir.close().await?;
    let (size, dir) = (BinaryBytes(backup.bytes()), dir.display());
    let mut text = format!("restored backup {name}: {size} of objects\n");
    text.push_str(&format!("start it: minikv server --data-dir {dir}"));
    if backup.store.keyring.is_none() {
        text.push_str(
            " --keyring FILE\nFILE is the store's key ring, which is not included in backups",
        );
    }
    if !is_whole {
        text.push_str(
            "\nsome objects cannot be read; run `minikv verify` after the start to list them",
        );
    }
    let mut json = backup.json();
    json["whole"] = is_whole.into();
    output.answer(|| text, || json)
}

async fn begin(backup: &Manifest, dir: &DataDir) -> Result<Restore, RestoreError> {
    let groups = backup.store.groups.iter().map(|at| {
        let digest = unhex::<16>(&at.digest).ok_or(RestoreError::OtherRows(at.group))?;
        Ok(GroupAt {
            group: at.group,
            node: at.node,
            term: at.term,
            index: at.index,
            digest: digest.to_vec().into(),
        })
    });
    let groups = groups.collect::<Result<_, RestoreError>>()?;
    let version = ClusterVersion(backup.store.cluster_version);
    Restore::begin(dir.env(), NodeOptions::new(&dir.root.path), version, groups).await
}

fn write_keyring(backup: &Manifest, dir: &DataDir) -> Result<(), Failure> {
    if let Some(text) = &backup.store.keyring {
        keyring::change(keyring::file_in(&dir.root, None), |_| KeyRing::parse(text))
            .map_err(|error| Failure::new(Exit::Failure, error.to_string()))?;
    }
    Ok(())
}

/// Returns whether all packs were intact.
async fn fill(
    restore: &mut Restore,
    place: &BackupDestination,
    backup: &Manifest,
    accept_loss: bool,
    output: Output,
) -> Result<bool, Failure> {
    let bar = output.progress_bar(backup.bytes());
    let mut is_whole = true;
    let mut pages = pin!(page::read_all(place, &backup.pages));
    while let Some((named, page)) = pages.next().await {
        let mut page = page?;
        let rows = std::mem::take(&mut page.rows);
        restore.add_rows(named.group, rows).await?;
        let mut packs = pin!(page::items(place, &page));
        while let Some(unpacked) = packs.try_next().await? {
            bar.inc(unpacked.bytes());
            if let Some(damage) = unpacked.damage {
                if !accept_loss {
                    return Err(damage.fix(OR_ACCEPT));
                }
                bar.suspend(|| output.warn(&damage));
                is_whole = false;
            }
            restore.add_items(unpacked.items).await?;
        }
    }
    bar.finish_and_clear();
    Ok(is_whole)
}
