//! `minikv backup` and `minikv restore`.
//!
//! ```text
//!   server ── source ──> take, space ──> pages and packs ──> place (a directory or a bucket) ──> restore, verify, reader
//!                                        manifest, last ───┘        └── prune
//! ```
//! Always true:
//! * a backup exists once its manifest does, and every file that the manifest references is durable
//!   before then;
//! * pages and packs are immutable. A later backup references those that it still needs.
//!
//! Elsewhere: the file formats (`docs/internals/formats/backup.md`), the point-in-time state and the new data
//! directory (`minikv_node::backup`).

mod bucket;
mod catalog;
mod choice;
mod destination;
mod encryption;
pub(crate) mod history;
mod job;
mod key_files;
mod location;
mod manifest;
mod pack_buffers;
mod page;
pub mod parsers;
mod password;
mod preflight;
mod prune;
pub(crate) mod reader;
pub mod restore;
mod resume;
mod schedule;
pub mod source;
mod space;
mod stored;
mod take;
mod transfer;
pub(crate) mod unreadable;
mod verify;
mod versions;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use indicatif::BinaryBytes;
use minikv_base::env::host;
use minikv_config::Environment;
use minikv_config::size::{ByteRate, parse_rate};

pub(crate) use self::bucket::BackupBucketArgs;
use self::catalog::{BackupCatalog, ListedBackup};
use self::destination::{BackupDestination, BackupStorage};
use self::job::BackupJob;
use self::password::BackupPassword;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::Failure;
use minikv_client::flag_values::seconds;
use minikv_client::flag_values::transfer_limit;
use minikv_client::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "\
A backup is a point-in-time copy of the whole store or cluster: objects, versions, buckets, users, quotas and keys. It contains all of the store's secrets, and is encrypted only with --password-file, which a new destination in a bucket requires. The server stays online during the backup. Only data that the destination does not have yet is copied, including after an interruption.

To get single files back, use `minikv export --backup`. To get the whole store back, use `minikv restore`.

Examples:
  minikv backup /mnt/backup --keep 30
  minikv backup /mnt/backup --every 6h --keep 28
  minikv backup s3://vault/minikv --store-endpoint https://s3.example.org --password-file password
  minikv backup /mnt/offsite --password-file backup.password
  minikv backup /mnt/backup --list
  # Check every byte of the latest backup
  minikv backup /mnt/backup --verify
  # Get one file back, as ./recovered/2026/a.jpg
  minikv export photos/2026/a.jpg ./recovered --backup /mnt/backup")]
pub struct BackupArgs {
    /// Backup destination: a directory, or s3://BUCKET/PREFIX in another store
    destination: String,
    /// After the backup, keep only this many backups of this store and delete the older ones
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["list", "verify"])]
    keep: Option<NonZeroUsize>,
    /// Copy everything instead of reusing files from earlier backups
    #[arg(long, conflicts_with_all = ["list", "verify"])]
    full: bool,
    /// Keep running, and back up at this interval, such as 6h. The server reports missed backups as overdue
    #[arg(long, value_name = "DURATION", value_parser = seconds, conflicts_with_all = ["list", "verify"])]
    every: Option<u64>,
    /// With --every, exit after one run; for a timer that starts the command at that interval
    #[arg(long, requires = "every", conflicts_with_all = ["list", "verify", "forget"])]
    once: bool,
    /// With --every, verify a new backup if the last verification is this old
    #[arg(long, value_name = "DURATION", value_parser = seconds, default_value = "7d", requires = "every", conflicts_with_all = ["list", "verify", "forget"])]
    verify_every: u64,
    /// Maximum transfer rate, such as 2MB/s; 0 means no limit [env: MINIKV_BANDWIDTH]
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    bandwidth: Option<ByteRate>,
    /// Make the server stop monitoring this destination, so that it can be retired or started again on an empty disk; no backup is deleted
    #[arg(long, conflicts_with_all = ["list", "verify", "name", "every", "keep", "full"])]
    forget: bool,
    /// List existing backups instead of creating one
    #[arg(long, conflicts_with = "verify")]
    list: bool,
    /// Check every byte of an existing backup instead of creating one
    #[arg(long)]
    verify: bool,
    /// Backup to verify; defaults to the latest
    #[arg(long, value_name = "NAME", requires = "verify")]
    name: Option<String>,
    /// Change the destination's password to the one in this file instead of creating a backup
    #[arg(long, value_name = "FILE", help_heading = "Encryption", conflicts_with_all = ["list", "verify", "name", "forget", "every", "once", "verify_every", "keep", "full"])]
    new_password_file: Option<PathBuf>,
    /// Allow a new destination in a bucket without a password. Anyone who can read it gets the store's data and root key
    #[arg(long, help_heading = "Encryption")]
    allow_unencrypted: bool,
    #[command(flatten)]
    bucket: BackupBucketArgs,
    #[command(flatten)]
    target: ConnectionArgs,
}

/// Its workers run the connections, so that the main thread only coordinates.
pub fn runtime() -> tokio::runtime::Builder {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(host::cores().min(take::PARALLEL));
    builder
}

pub async fn run(args: BackupArgs, output: Output) -> Result<(), Failure> {
    let find =
        || BackupDestination::find(&args.destination, &args.bucket, &Environment::of_process());
    if args.forget {
        // The URL that `doctor` shows needs no credentials, which may be gone.
        let is_url = matches!(
            args.destination.split_once("://"),
            Some(("http" | "https", _))
        );
        let label = if is_url {
            args.destination.clone()
        } else {
            find()?.label()
        };
        return history::forget(&args.target.connection()?, label, output).await;
    }
    let destination = find()?;
    if let BackupStorage::Dir(dir) = destination.storage() {
        minikv_client::drive_list::one_directory("the backup destination", dir)?;
    }
    if let Some(file) = &args.new_password_file {
        let new = BackupPassword::from_file(file, &Environment::of_process())?;
        Box::pin(destination.change_password(&new)).await?;
        let json = || serde_json::json!({ "password_changed": destination.label() });
        return output.answer(|| format!("changed the password of {destination}"), json);
    }
    if args.list {
        return list(&destination, output).await;
    }
    let mut job = BackupJob::new(&args, &destination, output);
    job.limit_bandwidth(transfer_limit(
        args.bandwidth.as_ref(),
        &Environment::of_process(),
    )?);
    if args.verify {
        let backup = job.backup_to_verify().await?;
        destination.warn_about_key_copies(output).await?;
        job.verify(&backup).await?;
        let (name, size) = (&backup.name, BinaryBytes(backup.bytes()));
        let text = || format!("backup {name} is intact: {size} of data were read and checked");
        return output.answer(text, || destination.with_encryption(backup.json()));
    }
    match args.every.map(Duration::from_secs) {
        Some(every) => schedule::run(job, every, args.once, output).await,
        None => Box::pin(job.run()).await,
    }
}

async fn list(destination: &BackupDestination, output: Output) -> Result<(), Failure> {
    let (mut lines, mut json) = (Vec::new(), Vec::new());
    let catalog = BackupCatalog::read(destination, manifest::finished(destination).await?).await?;
    for ListedBackup { name, outline } in catalog.backups {
        match outline {
            Ok(backup) => {
                let (size, store) = (BinaryBytes(backup.bytes), &backup.store.cluster);
                let note = ["", "  INCOMPLETE"][usize::from(backup.lost > 0)];
                lines.push(format!(
                    "{name}  {:>11}  store {store}{note}",
                    size.to_string()
                ));
                json.push(destination.with_encryption(backup.json));
            }
            Err(failure) if destination::is_unusable(&failure) => output.warn(&failure),
            Err(failure) => return Err(failure),
        }
    }
    output.answer(|| lines.join("\n"), || json.into())
}
