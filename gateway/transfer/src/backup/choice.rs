//! Chooses the backup to restore, in a destination that may hold backups of several stores.
//!
//! Always true:
//! * a full name selects that backup and no other;
//! * otherwise a newer store is preferred only to its ancestors, and only if it is not much smaller.
//!   Any other may be a service that was restarted on an empty disk;
//! * an older backup is never restored silently because the newest is missing, or the order is unknown;
//! * unreadable metadata is never skipped, because the remaining rows would contradict each other.
//!   `--accept-loss` selects an earlier backup instead.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt};
use indicatif::BinaryBytes;

use super::catalog::{BackupCatalog, BackupOutline, ListedBackup};
use super::destination::{BackupDestination, is_damage};
use super::manifest::{self, FINISHED, Manifest};
use super::page;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

/// `wanted` is a name or a prefix of one.
pub(crate) async fn for_restore(
    destination: &BackupDestination,
    wanted: Option<&str>,
    accept_loss: bool,
    output: Output,
) -> Result<Manifest, Failure> {
    let (names, prefix) = (
        manifest::finished(destination).await?,
        wanted.unwrap_or_default(),
    );
    if names.iter().any(|name| name == prefix) {
        return Manifest::read(destination, FINISHED, prefix).await;
    }
    let catalog = BackupCatalog::read(destination, names).await?;
    let newest = catalog.newest(destination, prefix)?;
    let complete = catalog.check_for_lost_manifest(destination, &newest.name, prefix, output);
    match complete.await {
        Err(failure) if accept_loss && is_damage(&failure) => output.warning(&failure.what),
        checked => checked?,
    }
    let mut readable = None;
    if accept_loss {
        readable = newest_readable(destination, &catalog, prefix, output).await?;
    }
    let chosen = readable.unwrap_or(newest);
    if let Some(doubt) = doubt_about(chosen, destination, &catalog, prefix, output)? {
        let fix = "choose one of them by its full name: --name NAME";
        return Err(Failure::new(Exit::Precondition, doubt).fix(fix));
    }
    Manifest::read(destination, FINISHED, &chosen.name).await
}

/// Why another backup may be the wanted one. Also mentions every other store.
fn doubt_about(
    chosen: &ListedBackup,
    destination: &BackupDestination,
    catalog: &BackupCatalog,
    prefix: &str,
    output: Output,
) -> Result<Option<String>, Failure> {
    let own = chosen.outline.as_ref().map_err(Failure::clone)?;
    let mut seen = BTreeSet::from([&own.store.cluster]);
    let mut doubt = None;
    for ListedBackup { name, outline } in catalog.backups.iter().rev() {
        match outline {
            Ok(other) if seen.insert(&other.store.cluster) => {
                let what = format!(
                    "{destination} also holds another store: {}",
                    describe(name, other)
                );
                output.hint(&what, &format!("to restore that one, pass --name {name}"));
                let is_replaced = own.store.ancestors.contains(&other.store.cluster)
                    && other.bytes / 2 <= own.bytes;
                if name.starts_with(prefix) && !is_replaced {
                    doubt = Some(format!(
                        "the backups are of several stores; the newest is {}",
                        describe(&chosen.name, own)
                    ));
                }
            }
            Ok(_) => {}
            Err(failure) => {
                let what = format!("the store of backup {name} is unknown: {}", failure.what);
                output.hint(&what, "check that the restored store is the one you want");
            }
        }
    }
    let mut older = catalog
        .matching(prefix)
        .skip_while(|one| one.name != chosen.name);
    let rival = older.find(|other| other.may_follow(chosen));
    Ok(doubt.or(rival.map(|other| {
        format!(
            "backup {} has changes that {} lacks, although its date is earlier; a clock was wrong, or the store was rolled back",
            other.name, chosen.name
        )
    })))
}

fn describe(name: &str, backup: &BackupOutline) -> String {
    let (store, size) = (&backup.store.cluster, BinaryBytes(backup.bytes));
    format!("backup {name} of store {store}, with {size} of data")
}

/// The newest backup with this prefix whose manifest and pages are intact.
async fn newest_readable<'a>(
    destination: &BackupDestination,
    catalog: &'a BackupCatalog,
    prefix: &str,
    output: Output,
) -> Result<Option<&'a ListedBackup>, Failure> {
    let mut store = None;
    for listed in catalog.matching(prefix) {
        let name = &listed.name;
        let failure = match Manifest::read(destination, FINISHED, name).await {
            Ok(backup) => {
                let own = &backup.store.cluster;
                if *store.get_or_insert_with(|| own.clone()) != *own {
                    continue;
                }
                match check_pages(destination, &backup).await {
                    Ok(()) => return Ok(Some(listed)),
                    Err(failure) => failure,
                }
            }
            Err(failure) => failure,
        };
        if !is_damage(&failure) {
            return Err(failure);
        }
        output.hint(
            &format!("backup {name} cannot be restored: {}", failure.what),
            "an earlier backup is restored if one is readable; it lacks all later writes",
        );
    }
    Ok(None)
}

async fn check_pages(destination: &BackupDestination, backup: &Manifest) -> Result<(), Failure> {
    page::read_all(destination, &backup.pages, |pages| {
        pages.map(|(_, page)| page.map(drop)).try_collect()
    })
    .await
}

/// Adds the remedy to a failure that damaged metadata has caused.
pub(crate) fn suggest_earlier(failure: Failure) -> Failure {
    if is_damage(&failure) && failure.fix.is_none() {
        return failure.fix("choose another backup with --name NAME. Without --name, --accept-loss selects the newest one whose metadata is readable");
    }
    failure
}
