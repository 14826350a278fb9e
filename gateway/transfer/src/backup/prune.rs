//! Deletes old backups, and then the files that no backup references.
//!
//! ```text
//!   list files ── delete manifests ── stop if another backup runs ── read manifests ── delete unreferenced files
//! ```
//! This order needs no lock. A backup that begins after the check for running backups reuses only
//! files of the remaining manifests, and its new files are not in the listing. A backup that ended
//! before the check already has its manifest.
//!
//! Always true:
//! * no file is deleted while any manifest is unreadable;
//! * nothing is deleted unless all files of the newest backup exist;
//! * a backup is deleted only if neither the next nor the newest one is behind it, and a remaining
//!   backup has all its keys;
//! * files under delete markers are freed only if all backups among them have expired by these rules.
//!   Otherwise they may have been deleted by accident, and the versions are the only copy.

use std::num::NonZeroUsize;

use futures::{StreamExt, stream};
use minikv_admin::backups::BackedUpStore;
use minikv_base::env::clock;
use minikv_base::env::task::read_ahead_unordered;
use minikv_model::object::encryption::stored_ring::StoredRing;

use super::bucket::BackupBucket;
use super::catalog::{BackupCatalog, ListedBackup, is_ahead};
use super::destination::{BackupDestination, damaged, is_damage, is_unusable};
use super::manifest::{self, DATA, FINISHED, Manifest, UNFINISHED, is_data};
use super::unreadable::is_archived;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

/// A backup without a heartbeat for this long is assumed to have been killed.
const DEAD_AFTER_MS: u64 = 15 * 60_000;
const PARALLEL: usize = 8;

/// The position of the oldest backup to keep. Incomplete ones do not count, or a run of them would
/// push out every backup that still has the missing data.
fn first_kept(complete: &[bool], keep: NonZeroUsize) -> usize {
    let mut positions = (0..complete.len()).rev().filter(|at| complete[*at]);
    positions.nth(keep.get() - 1).unwrap_or(0)
}

/// Returns the names of the deleted backups. Without `keep` nothing is deleted.
pub async fn run(
    destination: &BackupDestination,
    newest: &Manifest,
    keep: Option<NonZeroUsize>,
    output: Output,
) -> Result<Vec<String>, Failure> {
    let Some(keep) = keep else {
        return Ok(Vec::new());
    };
    let mut unused = destination.list(DATA).await?.files;
    // A host with a wrong clock may have taken this backup for dead, and deleted its files.
    for (file, len) in newest.files() {
        if unused.get(file) != Some(&len) {
            let failure = damaged(file, "disappeared, so no older backup was deleted");
            return Err(failure.fix("take another backup"));
        }
    }
    let (mut old, mut stores, mut complete) = (Vec::new(), Vec::new(), Vec::new());
    let catalog =
        BackupCatalog::read(destination, manifest::names(destination, FINISHED).await?).await?;
    for ListedBackup { name, outline } in catalog.backups {
        let backup = outline.map_err(blocks_pruning)?;
        let is_older = name < newest.name || newest.follows.iter().any(|all| all.contains(&name));
        if is_older && backup.store.cluster == newest.store.cluster {
            old.push(name);
            complete.push(backup.lost == 0);
            stores.push(backup.store);
        }
    }
    stores.push(newest.store.clone());
    complete.push(true);
    let expired = first_kept(&complete, keep);
    // An expired backup may be dated later than those that are kept.
    let first_kept_name = old[expired..].iter().fold(&newest.name, Ord::min).clone();
    let mut pruned = Vec::new();
    for (at, name) in old.into_iter().enumerate() {
        let file = manifest::file(FINISHED, &name);
        if let Some(reason) = reason_to_keep(&stores, at) {
            let what = format!("backup {name} was kept, because {reason}");
            let file = destination.stored_name(&file);
            output.hint(
                &what,
                &format!("delete {file} in {destination} once you no longer need it"),
            );
        } else if at < expired {
            destination.delete(&file).await?;
            pruned.push(name);
        }
    }
    for name in manifest::names(destination, UNFINISHED).await? {
        let alive_ms = match Manifest::read(destination, UNFINISHED, &name).await {
            // It may be unreadable only to this user, so it counts as running for as long as a
            // backup without a heartbeat does.
            Err(failure) if is_unusable(&failure) => manifest::time_ms_of(&name).unwrap_or(0),
            read => read?.alive_ms,
        };
        if clock::wall_ms().abs_diff(alive_ms) > DEAD_AFTER_MS {
            destination
                .delete(&manifest::file(UNFINISHED, &name))
                .await?;
        }
    }
    if let Some(other) = manifest::names(destination, UNFINISHED).await?.pop() {
        let what = format!("backup {other} may still be running, so no space was freed");
        output.hint(&what, "a later backup with --keep will free it");
        return Ok(pruned);
    }
    let mut hidden = Vec::new();
    if let Some((bucket, last)) = destination.plain_bucket().zip(pruned.last()) {
        let last = last.min(&first_kept_name);
        match Box::pin(expired_hidden_files(bucket, newest, last)).await {
            Ok(files) => hidden = files,
            Err(failure) => output.hint(
                &format!("the files under delete markers were kept: {}", failure.what),
                "if you no longer need them, add a lifecycle rule that expires only noncurrent versions",
            ),
        }
    }
    unused.extend(hidden.iter().map(|file| (file.clone(), 0)));
    for name in manifest::names(destination, FINISHED).await? {
        let backup = Manifest::read(destination, FINISHED, &name).await;
        for (file, _) in backup.map_err(blocks_pruning)?.files() {
            unused.remove(file);
        }
    }
    // A listing may lag behind the write of the newest manifest.
    for (file, _) in newest.files() {
        unused.remove(file);
    }
    let unused = stream::iter(unused.keys().filter(|file| is_data(file)));
    let deletions = unused.map(|file| destination.delete(file));

    let mut result = Ok(());
    read_ahead_unordered(deletions, PARALLEL, async |mut deletions| {
        while let Some(deleted) = deletions.next().await {
            match deleted {
                Ok(()) => {}
                Err(failure) if failure.retry.is_some() => return Err(failure),
                // One file on a bad sector must not keep all the others.
                Err(failure) => result = Err(failure),
            }
        }
        Ok(())
    })
    .await?;
    result?;
    // These go last, because they make the next run look for the remaining files.
    for file in hidden.iter().filter(|file| !is_data(file)) {
        destination.delete(file).await?;
    }
    Ok(pruned)
}

/// The files that earlier pruning left under delete markers, with the finished manifests last.
async fn expired_hidden_files(
    bucket: &BackupBucket,
    newest: &Manifest,
    last_pruned: &str,
) -> Result<Vec<String>, Failure> {
    let mut backups = bucket.list_hidden(FINISHED).await?;
    backups.retain(|file, _| manifest::name_of(file).is_some());
    let is_recent = |file: &String| manifest::name_of(file) > Some(last_pruned);
    if backups.is_empty() || backups.keys().any(is_recent) {
        return Ok(Vec::new());
    }
    for (file, version) in &backups {
        let Some(id) = version else { continue };
        let old = Manifest::parse(file, &bucket.read_version(file, id).await?)?.store;
        let reason = if old.cluster == newest.store.cluster {
            reason_to_keep(&[old, newest.store.clone()], 0)
        } else {
            Some("it belongs to another store")
        };
        if let Some(reason) = reason {
            let what = format!("{file} may have been deleted by accident, and {reason}");
            return Err(Failure::new(Exit::Precondition, what));
        }
    }
    let data = bucket.list_hidden(DATA).await?.into_keys();
    let unfinished = bucket.list_hidden(UNFINISHED).await?.into_keys();
    let files = data
        .filter(|file| is_data(file))
        .chain(unfinished.filter(|file| manifest::name_of(file).is_some()))
        .chain(backups.into_keys());
    Ok(files.collect())
}

/// Why later backups do not replace `backups[at]`. They are of one store, oldest first.
fn reason_to_keep(backups: &[BackedUpStore], at: usize) -> Option<&'static str> {
    let (old, later) = (&backups[at], &backups[at + 1..]);
    if is_ahead(old, later.first()?) || is_ahead(old, later.last()?) {
        return Some(
            "it has changes that the server lacks; the server may be running on an old copy of its data",
        );
    }
    // Once the server's indexes have caught up, only this pair shows the rollback.
    if at > 0 && is_ahead(&backups[at - 1], old) {
        return Some("it protects the backup before it, by showing that the store was rolled back");
    }
    let old_ring = old.keyring.as_ref()?;
    let Some(new_ring) = later.iter().rev().find_map(|new| new.keyring.as_ref()) else {
        return Some("it is the last one that includes the master keys");
    };
    match (StoredRing::parse(old_ring), StoredRing::parse(new_ring)) {
        (Ok(old), Ok(new)) if new.first_missing(&old).is_none() => None,
        _ => Some("it has a master key that later backups lack"),
    }
}

fn blocks_pruning(failure: Failure) -> Failure {
    if is_damage(&failure) {
        return failure.fix("delete that file; until then, --keep cannot free any space");
    }
    if is_archived(&failure) {
        return failure
            .fix("retrieve or delete that file; until then, --keep cannot free any space");
    }
    failure
}

#[cfg(test)]
mod tests {
    use minikv_admin::backups::BackedUpGroup;

    use super::*;

    #[test]
    fn incomplete_backups_do_not_push_out_complete_ones() {
        let complete = [true, true, false, false, true];
        let kept = (1..=4)
            .filter_map(NonZeroUsize::new)
            .map(|keep| first_kept(&complete, keep));
        assert_eq!(Vec::from_iter(kept), [4, 1, 0, 0]);
    }

    fn backup(index: u64) -> BackedUpStore {
        BackedUpStore {
            cluster: String::new(),
            cluster_version: 1,
            floor_ms: None,
            ancestors: Vec::new(),
            groups: vec![BackedUpGroup {
                group: 0,
                node: 1,
                term: 1,
                index,
                digest: String::new(),
            }],
            keyring: None,
        }
    }

    fn kept(backups: &[BackedUpStore]) -> Vec<usize> {
        let old = 0..backups.len() - 1;
        old.filter(|at| reason_to_keep(backups, *at).is_some())
            .collect()
    }

    #[test]
    fn backup_from_before_a_rollback_stays_after_the_server_catches_up() {
        assert_eq!(kept(&[10, 50, 20, 60, 70].map(backup)), [1, 2]);
        assert_eq!(kept(&[50, 20, 70, 80].map(backup)), [0, 1]);
        assert!(kept(&[20, 80, 80].map(backup)).is_empty());
    }

    #[test]
    fn last_backup_with_a_key_ring_stays() {
        let mut backups = [1, 2, 3].map(backup);
        backups[0].keyring = Some(String::new());
        assert_eq!(kept(&backups), [0]);
    }

    #[test]
    fn terms_reveal_a_rollback_after_the_indexes_have_caught_up() {
        for (term, index, is_kept) in [(4, 90, true), (6, 50, true), (6, 90, false)] {
            let mut backups = [50, index].map(backup);
            backups[0].groups[0].term = 5;
            backups[1].groups[0].term = term;
            assert_eq!(reason_to_keep(&backups, 0).is_some(), is_kept);
        }
    }
}
