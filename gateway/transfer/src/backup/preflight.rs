//! Decides whether a backup may be written to its destination.
//!
//! Always true, with or without a schedule:
//! * nothing is written inside a store or an unmounted mount point, or to a destination that has
//!   lost all of its backups;
//! * a destination that has other backups than the last recorded one is accepted, so that disks can
//!   be rotated;
//! * a bucket gets its first unencrypted backup only with `--allow-unencrypted`.
//!
//! Elsewhere: examining paths and disks (`location`), checking the password (`key_files`).

use minikv_admin::backup_record::RecordedBackup;
use minikv_server::location::require_safe_for_new;

use super::destination::{BackupDestination, BackupStorage, parent};
use super::manifest::{self, FINISHED};
use super::password::FILE_VARIABLE;
use super::{BackupArgs, location};
use minikv_client::connection::ServerConnection;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

pub fn check_location(
    destination: &BackupDestination,
    server: &ServerConnection,
) -> Result<(), Failure> {
    let refuse =
        |what| Err(Failure::new(Exit::Usage, what).fix("choose a different disk or store"));
    if destination.is_in(server) {
        return refuse(format!("{destination} is inside the store being backed up"));
    }
    let BackupStorage::Dir(dir) = destination.storage() else {
        return Ok(());
    };
    if let Some(store) = location::enclosing_store(dir) {
        return refuse(format!(
            "{destination} is inside the drive or data directory {}, and would be lost with it",
            store.display()
        ));
    }
    require_safe_for_new(dir)
        .map_err(|cause| Failure::io(format!("cannot back up to {destination}"), &cause))
}

/// Returns whether the destination has no backups yet. `last` is its last recorded backup, and
/// `has_record` whether the server records backups at all.
pub async fn check_contents(
    args: &BackupArgs,
    destination: &BackupDestination,
    last: Option<&RecordedBackup>,
    has_record: bool,
    output: Output,
) -> Result<bool, Failure> {
    let names = manifest::names(destination, FINISHED).await?;
    let is_new = names.is_empty();
    let unmounted = match destination.storage() {
        BackupStorage::Dir(dir) => location::unmounted(dir),
        BackupStorage::Bucket(_) => None,
    };
    if let Some(last) = last.filter(|last| !names.contains(&last.name)) {
        let is_empty = is_new.then(|| "so are all others".to_owned());
        // A backup may have been left under the mount point earlier.
        if let Some(evidence) = is_empty.or(unmounted.clone()) {
            let what = format!(
                "the destination {destination} has vanished: backup {} is missing, and {evidence}",
                last.name
            );
            return Err(Failure::new(Exit::NotFound, what).fix(format!(
                "check the path, and that its disk is mounted\nto start over there, as on a new disk, run `minikv backup {destination} --forget`, and then this command again"
            )));
        }
        if last.encrypted == Some(true) && !destination.is_encrypted() && !args.allow_unencrypted {
            let what = format!("{destination} was encrypted, but now holds unencrypted backups");
            return Err(Failure::new(Exit::Precondition, what)
                .fix("check that the right disk is mounted, and find out who can write there"));
        }
        output.hint(
            &format!(
                "{destination} lacks the last backup to this path, {}",
                last.name
            ),
            "unless you rotate disks, check that the right one is mounted",
        );
    }
    match destination.storage() {
        BackupStorage::Bucket(_)
            if is_new && !destination.is_encrypted() && !args.allow_unencrypted =>
        {
            let what = format!(
                "{destination} is a new destination, and no password was given; anyone who can read the bucket would get the store's data and root key"
            );
            return Err(Failure::new(Exit::Usage, what).fix(format!(
                "add --password-file FILE, or set {FILE_VARIABLE}\nif the bucket is as well protected as the store itself, add --allow-unencrypted"
            )));
        }
        BackupStorage::Dir(dir) if is_new => {
            // Without a record, a new directory cannot be told from one that has vanished.
            let must_exist = args.every.is_some() && !has_record;
            let required = if must_exist { dir } else { parent(dir) };
            if !required.exists() {
                let what = format!("{} does not exist", required.display());
                return Err(Failure::new(Exit::NotFound, what).fix(
                    "check the path, and that its disk is mounted; otherwise create that directory",
                ));
            }
            if let Some(doubt) = unmounted {
                output.hint(
                    &format!("{destination} may not be the intended destination: {doubt}"),
                    "if its disk is not mounted, remove this backup, run the command with --forget, mount the disk and back up again",
                );
            }
        }
        _ => {}
    }
    Ok(is_new)
}

pub(crate) async fn warn_about_shared_disk(
    destination: &BackupDestination,
    server: &ServerConnection,
    output: Output,
) {
    if let BackupStorage::Dir(dir) = destination.storage()
        && let Some(own) = location::shared_disk(dir, server).await
    {
        let what = format!(
            "{destination} is on the same drive as the store's data in {}, and would be lost with it",
            own.display()
        );
        output.hint(&what, "back up to a different disk or store");
    }
}
