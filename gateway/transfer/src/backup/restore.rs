//! `minikv restore`: creates a data directory from a backup. It needs no server.
//!
//! Always true: after a failure, the directory and the drives are empty again. After a crash, no server will start
//! on it, and rerunning the command starts over.
//!
//! Elsewhere: `--follow`, `--promote` and `--forget` (`standby`).

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use futures::{StreamExt, TryStreamExt};
use indicatif::BinaryBytes;
use minikv_admin::backups::BackedUpStore;
use minikv_base::env::clock;
use minikv_config::Environment;
use minikv_config::size::{ByteRate, parse_rate};
use minikv_config::sources;
use minikv_model::object::encryption::stored_ring::StoredRing;
use minikv_model::object::etag::unhex;
use minikv_node::backup::{DistinctBytes, Restore, RestoreError, RestoreOntoDrives};
use minikv_node::{ClusterVersion, NodeOptions};
use minikv_proto::backup::{GroupAt, Page};
use minikv_server::data_dir::{Access, DataDir};
use minikv_server::keyring;

use super::bucket::BackupBucketArgs;
use super::destination::BackupDestination;
use super::manifest::Manifest;
use super::{choice, page};
use crate::standby;
use minikv_client::connection::{ConnectionArgs, ServerConnection};
use minikv_client::drive_list;
use minikv_client::exit::{Exit, Failure};
use minikv_client::flag_values::transfer_limit;
use minikv_client::interrupt::until_stopped;
use minikv_client::output::Output;

const START_OVER: &str = "run the same command again to start over";
const OR_ACCEPT: &str =
    "choose another backup with --name NAME, or restore all other objects with --accept-loss";

#[derive(Args, Debug)]
#[command(after_help = "\
This restores the whole store. To get one file, folder or bucket back, use `minikv export --backup`, which needs no server.

The data directory must be new or empty. The result is a single node with the original store's keys, even if the backup was taken from a cluster. Other nodes can then join it.

With drives, large objects are packed onto them during the restore, so the data directory may be smaller than the backup. The drives must be empty. Any backup can be restored with or without drives.

A standby is a restore that stays up to date with a running store, its primary. It serves no clients until it is promoted. --follow needs the primary's root key.

Examples:
  minikv restore /mnt/backup --data-dir /srv/minikv
  # Get one file back instead, as ./recovered/2026/a.jpg
  minikv export photos/2026/a.jpg ./recovered --backup /mnt/backup
  # Restore the last backup of that day
  minikv restore /mnt/backup --name 20261224 --data-dir ./yesterday
  minikv restore /mnt/backup --data-dir /ssd/minikv --drives '/mnt/d{1...6}'
  # With drives only
  minikv restore /mnt/backup --data-dir '/mnt/d{1...6}'
  minikv restore s3://vault/minikv --store-endpoint https://s3.example.org --store-profile vault
  # Run a standby, and take over once the primary and the follower have stopped
  minikv restore --follow https://primary:9001 --data-dir /srv/minikv
  minikv restore --promote --data-dir /srv/minikv")]
#[command(
    group = ArgGroup::new("action").args(["destination", "follow", "promote", "forget"]).required(true),
    group = ArgGroup::new("standby").args(["follow", "promote", "forget"]).conflicts_with_all(["drives", "BackupBucketArgs"]),
    mut_arg("data_dir", |flag| flag.help("Data directory to create, update or promote [env: MINIKV_DATA_DIR]").help_heading(None)),
)]
pub struct RestoreArgs {
    /// Location of the backups: a directory, or s3://BUCKET/PREFIX
    #[arg(conflicts_with_all = ["endpoint", "http_endpoint", "access_key", "secret_key", "ca_cert", "profile"])]
    destination: Option<String>,
    /// Name or name prefix of the backup; defaults to the latest. With --follow, the standby's name; defaults to the host name
    #[arg(long, value_name = "NAME", conflicts_with_all = ["promote", "forget"])]
    name: Option<String>,
    /// Empty drives for large objects: a comma-separated list of directories or patterns [env: MINIKV_DRIVES]
    #[arg(long, value_name = "DIRS")]
    drives: Option<String>,
    /// Continue if object data is corrupt or missing; reads of the affected objects will fail
    #[arg(long, conflicts_with_all = ["follow", "forget"])]
    accept_loss: bool,
    /// Keep the directory up to date as a standby of the store with this HTTP port
    #[arg(long, help_heading = "Standby", value_name = "URL", conflicts_with_all = ["endpoint", "http_endpoint", "profile"])]
    follow: Option<String>,
    /// With --follow, exit after one update
    #[arg(long, help_heading = "Standby", conflicts_with_all = ["destination", "promote", "forget"])]
    once: bool,
    /// With --follow, the maximum download rate, such as 2MB/s; 0 removes the limit [env: MINIKV_BANDWIDTH]
    #[arg(long, help_heading = "Standby", value_name = "RATE", value_parser = parse_rate, conflicts_with_all = ["destination", "promote", "forget"])]
    bandwidth: Option<ByteRate>,
    /// Turn the standby into a store; fails while the primary responds at its last address, or at --http-endpoint
    #[arg(long, help_heading = "Standby", conflicts_with_all = ["endpoint", "profile"])]
    promote: bool,
    /// With --promote, confirm without a prompt that the primary will stay off
    #[arg(long, help_heading = "Standby", conflicts_with_all = ["destination", "follow", "forget"])]
    yes: bool,
    /// For the Helm chart: if the promotion fails, wait for a signal instead of exiting
    #[arg(long, hide = true, conflicts_with_all = ["destination", "follow", "forget"])]
    wait_on_failure: bool,
    /// On the primary: stop monitoring a retired standby
    #[arg(long, help_heading = "Standby", value_name = "NAME")]
    forget: Option<String>,
    #[command(flatten)]
    target: ConnectionArgs,
    #[command(flatten)]
    bucket: BackupBucketArgs,
}

pub async fn run(args: RestoreArgs, output: Output) -> Result<(), Failure> {
    let target = &args.target;
    let dir = sources::data_dir(target.data_dir.as_deref(), &Environment::of_process())?;
    if let Some(destination) = &args.destination {
        minikv_client::local_standby::refuse(&dir)?;
        from_backup(&args, destination, dir, output).await
    } else if let Some(address) = &args.follow {
        let primary = ServerConnection::primary(address, target)?;
        let limit = transfer_limit(args.bandwidth.as_ref(), &Environment::of_process())?;
        standby::follow::run(&primary, &dir, args.name, args.once, limit, output).await
    } else if let Some(name) = &args.forget {
        standby::forget(target, name, output).await
    } else {
        match standby::promote::run(target, &dir, args.yes, args.accept_loss, output).await {
            Err(failure) if args.wait_on_failure => {
                standby::promote::wait_after(&failure, output).await
            }
            result => result,
        }
    }
}

async fn from_backup(
    args: &RestoreArgs,
    destination: &str,
    dir: PathBuf,
    output: Output,
) -> Result<(), Failure> {
    let environment = Environment::of_process();
    let destination = BackupDestination::find(destination, &args.bucket, &environment)?;
    let chosen = choice::for_restore(&destination, args.name.as_deref(), args.accept_loss, output);
    let backup = chosen.await.map_err(choice::suggest_earlier)?;
    let name = &backup.name;
    if backup.lost() > 0 && !args.accept_loss {
        let what = format!("backup {name} is missing objects that were damaged when it was taken");
        return Err(Failure::new(Exit::Failure, what).fix(OR_ACCEPT));
    }
    let listed = drive_list::given(args.drives.as_deref(), &environment)?;
    let listed = listed
        .as_deref()
        .map(drive_list::expand)
        .transpose()?
        .unwrap_or_default();
    for drive in &listed {
        minikv_server::location::require_safe(drive).map_err(|cause| {
            Failure::io(format!("cannot restore to {}", drive.display()), &cause)
        })?;
    }
    let data_dir = DataDir::of_stopped_node(&dir, Access::Create).await?;
    let source = RestoreSource {
        destination: &destination,
        backup: &backup,
        accept_loss: args.accept_loss,
        output,
    };
    let restored = restore(&source, &data_dir, &listed).await;
    let closed = data_dir.close().await;
    let is_whole = restored.map_err(choice::suggest_earlier)? && backup.lost() == 0;
    closed?;
    let (size, dir) = (BinaryBytes(backup.bytes()), dir.display());
    let mut text = format!(
        "restored backup {name}: {size} of data
"
    );
    if data_dir.mirror.is_some() {
        text.push_str(&format!("start it: minikv server '{dir}'"));
    } else {
        text.push_str(&format!("start it: minikv server --data-dir {dir}"));
    }
    if let Some(drives) = &args.drives {
        text.push_str(&format!(" --drives '{drives}'"));
    }
    text.push_str(&keyring_advice(keyring_of(&backup.store)?.as_ref()));
    if !is_whole {
        text.push_str(
            "\nsome objects cannot be read; run `minikv verify` after the start to list them",
        );
    }
    let mut json = destination.with_encryption(backup.json());
    json["whole"] = is_whole.into();
    output.answer(|| text, || json)
}

struct RestoreSource<'a> {
    destination: &'a BackupDestination,
    backup: &'a Manifest,
    accept_loss: bool,
    output: Output,
}

/// Returns whether all packs were intact.
async fn restore(
    source: &RestoreSource<'_>,
    dir: &DataDir,
    listed: &[PathBuf],
) -> Result<bool, Failure> {
    let mut options = NodeOptions::new(&dir.root.path);
    options.drives.paths = dir.drives();
    if options.drives.paths.is_empty() {
        options.drives.paths = listed.to_vec();
    } else if !listed.is_empty() {
        let what = "the data directory is a list of drives, so no other drives can be given";
        return Err(Failure::new(Exit::Usage, what)
            .fix("omit --drives and MINIKV_DRIVES, or pass one directory as --data-dir"));
    }
    let has_drives = !options.drives.paths.is_empty();
    let mut restore = begin(source.backup, dir, options).await?;
    let filled = async {
        write_keyring(source.backup, dir)?;
        if has_drives {
            return add_rows(&mut restore, source).await.map(|()| true);
        }
        if restore.check_room(source.backup.bytes()).is_err() {
            let bytes = distinct_bytes(source).await?;
            restore.check_room(bytes)?;
        }
        fill(Target::DataDir(&mut restore), source).await
    };
    let is_whole = match until_stopped(filled, START_OVER).await {
        Ok(is_whole) => is_whole,
        Err(failure) => {
            restore.abandon().await;
            return Err(failure);
        }
    };
    if !has_drives {
        restore.finish().await?;
        return Ok(is_whole);
    }
    let mut restore = restore.onto_drives().await?;
    let filled = until_stopped(fill(Target::Drives(&mut restore), source), START_OVER).await;
    match filled {
        Ok(_) => restore.finish().await?,
        Err(_) => restore.abandon().await,
    }
    filled
}

pub(crate) fn groups_of(store: &BackedUpStore) -> Result<Vec<GroupAt>, RestoreError> {
    let groups = store.groups.iter().map(|at| {
        let digest = unhex::<16>(&at.digest).ok_or(RestoreError::OtherRows(at.group))?;
        Ok(GroupAt {
            group: at.group,
            node: at.node,
            term: at.term,
            index: at.index,
            digest: digest.to_vec().into(),
        })
    });
    groups.collect()
}

async fn begin(
    backup: &Manifest,
    dir: &DataDir,
    options: NodeOptions,
) -> Result<Restore, RestoreError> {
    let groups = groups_of(&backup.store)?;
    let version = ClusterVersion(backup.store.cluster_version);
    let mut restore = Restore::begin(dir.env(), options, version, groups).await?;
    if backup.has_pieces() {
        restore.expect_pieces();
    }
    // The store would expire objects by a date in the future.
    let floor_ms = backup.store.floor_ms.unwrap_or(backup.time_ms);
    let time_ms = floor_ms.min(clock::wall_ms());
    if let Err(error) = restore.set_backup_time(time_ms).await {
        restore.abandon().await;
        return Err(error);
    }
    Ok(restore)
}

/// Continues the command that starts the restored server.
pub(crate) fn keyring_advice(ring: Option<&StoredRing>) -> String {
    match ring.map(|ring| &ring.kms) {
        None => " --keyring FILE\nFILE is the store's key ring, which is not included in backups or standbys".to_owned(),
        Some(Some(kms)) => format!("\nthe key ring is protected by {kms}, so the server needs the variables of that KMS"),
        Some(None) => String::new(),
    }
}

pub(super) fn keyring_of(store: &BackedUpStore) -> Result<Option<StoredRing>, Failure> {
    let ring = store.keyring.as_deref().map(StoredRing::parse);
    ring.transpose()
        .map_err(|error| Failure::new(Exit::Failure, error.to_string()))
}

fn write_keyring(backup: &Manifest, dir: &DataDir) -> Result<(), Failure> {
    if let Some(ring) = keyring_of(&backup.store)? {
        keyring::write(&keyring::file_in(&dir.root, None), &ring)
            .map_err(|error| Failure::new(Exit::Failure, error.to_string()))?;
    }
    Ok(())
}

/// A restore onto drives reads the pages twice, because it needs all rows before any data.
async fn add_rows(restore: &mut Restore, source: &RestoreSource<'_>) -> Result<(), Failure> {
    page::read_all(
        source.destination,
        &source.backup.pages,
        async |mut pages| {
            while let Some((named, page)) = pages.next().await {
                restore.add_rows(named.group, page?.rows).await?;
            }
            Ok(())
        },
    )
    .await
}

/// The size of the backup's data. The manifests of 0.5 and earlier count shared data once per version.
async fn distinct_bytes(source: &RestoreSource<'_>) -> Result<u64, Failure> {
    let mut bytes = DistinctBytes::default();

    page::read_all(
        source.destination,
        &source.backup.pages,
        async |mut pages| {
            while let Some((named, page)) = pages.next().await {
                for item in page?.items {
                    bytes.add(named.space, &item.name, item.len.into());
                }
            }
            Ok(bytes.sum())
        },
    )
    .await
}

enum Target<'a> {
    DataDir(&'a mut Restore),
    Drives(&'a mut RestoreOntoDrives),
}

impl Target<'_> {
    /// Removes the items that need not be read, because another version shares them.
    fn skip_shared(&self, page: &mut Page) -> Result<(), RestoreError> {
        page.items.dedup_by(|one, other| one.name == other.name);
        for item in std::mem::take(&mut page.items) {
            let is_restored = match self {
                Target::DataDir(restore) => restore.has_item(&item.name)?,
                Target::Drives(restore) => restore.has_item(&item.name)?,
            };
            if !is_restored {
                page.items.push(item);
            }
        }
        Ok(())
    }
}

/// Returns whether all packs were intact.
async fn fill(mut target: Target<'_>, source: &RestoreSource<'_>) -> Result<bool, Failure> {
    let RestoreSource {
        destination,
        backup,
        accept_loss,
        output,
    } = *source;
    let bar = output.progress_bar(backup.bytes());
    let mut is_whole = true;

    page::read_all(destination, &backup.pages, async |mut pages| {
        while let Some((named, page)) = pages.next().await {
            let mut page = page?;
            let rows = std::mem::take(&mut page.rows);
            match &mut target {
                Target::DataDir(restore) => restore.add_rows(named.group, rows).await?,
                Target::Drives(restore) => restore.expect(&rows)?,
            }
            target.skip_shared(&mut page)?;

            page::items(destination, &page, async |mut packs| {
                while let Some(unpacked) = packs.try_next().await? {
                    bar.inc(unpacked.bytes());
                    if let Some(damage) = unpacked.damage {
                        if !accept_loss {
                            return Err(damage.fix(OR_ACCEPT));
                        }
                        bar.suspend(|| output.warn(&damage));
                        is_whole = false;
                    }
                    match &mut target {
                        Target::DataDir(restore) => restore.add_items(unpacked.items).await?,
                        Target::Drives(restore) => restore.add_items(unpacked.items).await?,
                    }
                }
                Ok::<_, Failure>(())
            })
            .await?;
        }
        Ok::<_, Failure>(())
    })
    .await?;
    bar.finish_and_clear();
    Ok(is_whole)
}
