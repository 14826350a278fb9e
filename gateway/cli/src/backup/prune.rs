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
//! * a backup is deleted only if the newest one is a later state of the same store, with all its keys.

use std::num::NonZeroUsize;

use futures::{StreamExt, TryStreamExt, stream};
use minikv_admin::http::backups::{BackedUpGroup, BackedUpStore};
use minikv_base::env::clock;
use minikv_model::object::encryption::ring::KeyRing;

use super::destination::{BackupDestination, is_damage};
use super::manifest::{self, DATA, FINISHED, Manifest, UNFINISHED, is_data};
use crate::exit::Failure;
use crate::output::Output;

/// A backup without a heartbeat for this long is assumed to have been killed.
const DEAD_AFTER_MS: u64 = 3_600_000;
const PARALLEL: usize = 8;

/// Returns the names of the deleted backups. Without `keep` nothing is deleted.
pub async fn run(
    place: &BackupDestination,
    newest: &Manifest,
    keep: Option<NonZeroUsize>,
    output: Output,
) -> Result<Vec<String>, Failure> {
    let Some(keep) = keep else {
        return Ok(Vec::new());
    };
    let mut unused = place.list(DATA).await?;
    let mut old = Vec::new();
    for name in manifest::names(place, FINISHED).await? {
        let store = read(place, &name).await?.store;
        if name < newest.name && store.cluster == newest.store.cluster {
            old.push((name, reason_to_keep(&store, &newest.store)));
        }
    }
    old.truncate(old.len().saturating_sub(keep.get() - 1));
    let mut pruned = Vec::new();
    for (name, reason) in old {
        let file = manifest::file(FINISHED, &name);
        if let Some(reason) = reason {
            let what = format!("backup {name} was kept, because {reason}");
            output.hint(
                &what,
                &format!("delete {file} in {place} once you no longer need it"),
            );
        } else {
            place.delete(&file).await?;
            pruned.push(name);
        }
    }
    for name in manifest::names(place, UNFINISHED).await? {
        let alive_ms = match Manifest::read(place, UNFINISHED, &name).await {
            Err(failure) if is_damage(&failure) => 0,
            read => read?.alive_ms,
        };
        if clock::wall_ms().saturating_sub(alive_ms) > DEAD_AFTER_MS {
            place.delete(&manifest::file(UNFINISHED, &name)).await?;
        }
    }
    if let Some(other) = manifest::names(place, UNFINISHED).await?.pop() {
        let what = format!("backup {other} may still be running, so no space was freed");
        output.hint(&what, "a later backup with --keep will free it");
        return Ok(pruned);
    }
    for name in manifest::names(place, FINISHED).await? {
        for (file, _) in read(place, &name).await?.files() {
            unused.remove(file);
        }
    }
    // A listing may lag behind the write of the newest manifest.
    for (file, _) in newest.files() {
        unused.remove(file);
    }
    let unused = stream::iter(unused.keys().filter(|file| is_data(file)));
    let deleted = unused.map(|file| place.delete(file));
    deleted
        .buffer_unordered(PARALLEL)
        .try_collect::<()>()
        .await?;
    Ok(pruned)
}

/// Why `newest` does not replace an earlier backup of the same store.
fn reason_to_keep(old: &BackedUpStore, newest: &BackedUpStore) -> Option<&'static str> {
    // Terms prove nothing, because an old copy of the store raises them at every start.
    let is_ahead = |(old, new): (&BackedUpGroup, &BackedUpGroup)| old.index > new.index;
    if old.groups.iter().zip(&newest.groups).any(is_ahead) {
        return Some(
            "it has changes that the server lacks; the server may be running on an old copy of its data",
        );
    }
    let rings = (old.keyring.as_ref()?, newest.keyring.as_ref()?);
    match (KeyRing::parse(rings.0), KeyRing::parse(rings.1)) {
        (Ok(old), Ok(new)) if new.first_missing(&old).is_none() => None,
        _ => Some("it has a master key that the server's key ring lacks"),
    }
}

async fn read(place: &BackupDestination, name: &str) -> Result<Manifest, Failure> {
    let read = Manifest::read(place, FINISHED, name).await;
    read.map_err(|failure| match is_damage(&failure) {
        true => failure.fix("delete that file; until then, --keep cannot free any space"),
        false => failure,
    })
}
