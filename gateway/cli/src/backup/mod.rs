//! `minikv backup` and `minikv restore`.
//!
//! ```text
//!   server ── source ──> take, space ──> pages and packs ──> place (a directory or a bucket) ──> restore, verify
//!                                        manifest, last ───┘        └── prune
//! ```
//! Always true:
//! * a backup exists once its manifest does, and every file that the manifest references is durable
//!   before then;
//! * pages and packs are immutable. A later backup references those that it still needs.
//!
//! Elsewhere: the file formats (`docs/formats/backup.md`), the point-in-time state and the new data
//! directory (`minikv_node::backup`).

mod bucket;
mod destination;
mod manifest;
mod page;
mod prune;
pub mod restore;
mod source;
mod space;
mod take;
mod verify;

use std::num::NonZeroUsize;

use clap::Args;
use indicatif::BinaryBytes;
use minikv_model::config::Environment;

use self::bucket::BackupBucketArgs;
use self::destination::BackupDestination;
use self::manifest::{FINISHED, Manifest};
use super::client::CliClient;
use super::connection::{ConnectionArgs, Prefer, ServerConnection};
use super::exit::{Exit, Failure};
use super::output::Output;

#[derive(Args, Debug)]
#[command(after_help = "\
A backup is a point-in-time copy of the whole store or cluster: objects, versions, buckets, users, quotas and keys. It contains all of the store's secrets. The server stays online during the backup. Only data that the destination does not have yet is copied, including after an interruption.

Examples:
  minikv backup /mnt/backup --keep 30
  minikv backup s3://vault/minikv --store-endpoint https://s3.example.org --store-profile vault
  minikv backup /mnt/backup --list
  # Check every byte of the latest backup
  minikv backup /mnt/backup --verify")]
pub struct BackupArgs {
    /// Backup destination: a directory, or s3://BUCKET/PREFIX in another store
    place: String,
    /// After the backup, keep only this many backups of this store and delete the older ones
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["list", "verify"])]
    keep: Option<NonZeroUsize>,
    /// Copy everything instead of reusing files from earlier backups
    #[arg(long, conflicts_with_all = ["list", "verify"])]
    full: bool,
    /// List existing backups instead of creating one
    #[arg(long, conflicts_with = "verify")]
    list: bool,
    /// Check every byte of an existing backup instead of creating one
    #[arg(long)]
    verify: bool,
    /// Backup to verify; defaults to the latest
    #[arg(long, value_name = "NAME", requires = "verify")]
    name: Option<String>,
    #[command(flatten)]
    bucket: BackupBucketArgs,
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn run(args: BackupArgs, output: Output) -> Result<(), Failure> {
    let environment = Environment::of_process();
    let place = BackupDestination::find(&args.place, &args.bucket, &environment)?;
    if args.list {
        return list(&place, output).await;
    }
    if args.verify {
        return verify::run(&place, args.name.as_deref(), output).await;
    }
    let target = ServerConnection::find(&args.target, &environment, Prefer::Environment)?;
    if place.is_in(&target) {
        let what = format!("{place} is inside the store being backed up");
        return Err(Failure::new(Exit::Usage, what).fix("choose a different disk or store"));
    }
    let taken = take::run(CliClient::admin(target)?, &place, args.full, output).await?;
    let backup = &taken.manifest;
    // Do not prune if this backup is missing data, because older backups may still contain it.
    let keep = args.keep.filter(|_| backup.lost() == 0);
    let pruned = prune::run(&place, backup, keep, output).await;
    let deleted = pruned.as_deref().unwrap_or_default();
    let mut json = backup.json();
    json["written_bytes"] = taken.written.into();
    json["paused_ms"] = taken.paused_ms.into();
    json["deleted"] = deleted.into();
    let mut text = format!(
        "backup {} is in {place}: {} of objects, {} newly written",
        backup.name,
        BinaryBytes(backup.bytes()),
        BinaryBytes(taken.written)
    );
    text.extend(deleted.iter().map(|name| format!("\ndeleted {name}")));
    output.answer(|| text, || json)?;
    pruned?;
    match backup.lost() {
        0 => Ok(()),
        lost => {
            let what = format!(
                "the backup is missing {lost} pieces of object data that no node could read"
            );
            Err(Failure::new(Exit::Failure, what)
                .fix("minikv verify --deep lists the affected objects"))
        }
    }
}

async fn list(place: &BackupDestination, output: Output) -> Result<(), Failure> {
    let (mut lines, mut json) = (Vec::new(), Vec::new());
    for name in manifest::finished(place).await? {
        match Manifest::read(place, FINISHED, &name).await {
            Ok(backup) => {
                let (size, store) = (BinaryBytes(backup.bytes()), &backup.store.cluster);
                let note = ["", "  INCOMPLETE"][usize::from(backup.lost() > 0)];
                lines.push(format!(
                    "{name}  {:>11}  store {store}{note}",
                    size.to_string()
                ));
                json.push(backup.json());
            }
            Err(failure) if destination::is_damage(&failure) => output.warn(&failure),
            Err(failure) => return Err(failure),
        }
    }
    output.answer(|| lines.join("\n"), || json.into())
}
