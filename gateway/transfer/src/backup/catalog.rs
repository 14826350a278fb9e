//! The finished backups of a destination, in the order in which they were taken.
//!
//! A name holds the time of the machine that took the backup, which may have been wrong. Each
//! manifest therefore lists the backups that it `follows` although their names sort after its own:
//!
//! | Taken  | Name               | `follows` |
//! |--------|--------------------|-----------|
//! | first  | 2027-01-01         |           |
//! | second | 2037-01-02 (wrong) |           |
//! | third  | 2027-01-03         | second    |
//!
//! Always true: a backup is placed against the order of names only on evidence.
//!
//! Elsewhere: which backup is restored (`choice`) or deleted (`prune`).

use std::collections::BTreeSet;

use minikv_admin::backups::BackedUpStore;
use minikv_base::env::clock;

use super::destination::{BackupDestination, damage_failure, is_damage};
use super::manifest::{self, DATA, FINISHED, Manifest, UNFINISHED, is_in_future, writer_of};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

pub struct BackupCatalog {
    /// Oldest first.
    pub backups: Vec<ListedBackup>,
}

pub struct ListedBackup {
    pub name: String,
    pub outline: Result<BackupOutline, Failure>,
}

/// A manifest without its list of files, which can take megabytes.
pub struct BackupOutline {
    pub store: BackedUpStore,
    pub series: Option<String>,
    pub bytes: u64,
    pub lost: u64,
    pub json: serde_json::Value,
    follows: Option<BTreeSet<String>>,
    /// The backups that wrote its files.
    sources: BTreeSet<String>,
}

impl From<Manifest> for BackupOutline {
    fn from(backup: Manifest) -> BackupOutline {
        let sources = backup.files().filter_map(|(file, _)| writer_of(file));
        BackupOutline {
            sources: sources.map(str::to_owned).collect(),
            bytes: backup.bytes(),
            lost: backup.lost(),
            json: backup.json(),
            store: backup.store,
            series: backup.series,
            follows: backup.follows,
        }
    }
}

/// Whether `new` cannot follow `old` in one log. A higher term with a higher index proves nothing,
/// because an old copy of the store raises its terms at every start.
pub fn is_ahead(old: &BackedUpStore, new: &BackedUpStore) -> bool {
    let mut groups = old.groups.iter().zip(&new.groups);
    groups.any(|(old, new)| {
        old.index > new.index
            || old.term > new.term
            || (old.index == new.index && old.term != new.term)
    })
}

impl ListedBackup {
    /// Whether it was taken after `other`, whose name sorts after its own.
    fn follows(&self, other: &ListedBackup, now_ms: u64) -> bool {
        let Ok(own) = &self.outline else {
            return false;
        };
        match &own.follows {
            Some(names) => names.contains(&other.name),
            None => {
                own.sources.contains(&other.name)
                    || (is_in_future(&other.name, now_ms) && self.may_follow(other))
            }
        }
    }

    /// Whether it is older than the last backup that recorded its name. A later one may have pruned
    /// that backup without recording its own, as releases up to 0.6 do.
    fn precedes(&self, recorded: &str) -> bool {
        let mut follows = self.outline.iter().flat_map(|own| &own.follows);
        *self.name < *recorded && !follows.any(|names| names.contains(recorded))
    }

    /// Whether it has changes that `other` lacks, and nothing shows which was taken first. Either a
    /// clock was wrong, or the store was rolled back between the two.
    pub(crate) fn may_follow(&self, other: &ListedBackup) -> bool {
        let (Ok(own), Ok(theirs)) = (&self.outline, &other.outline) else {
            return false;
        };
        own.follows.is_none()
            && self.name < other.name
            && own.store.cluster == theirs.store.cluster
            && !theirs.sources.contains(&self.name)
            && is_ahead(&own.store, &theirs.store)
            && !is_ahead(&theirs.store, &own.store)
    }
}

impl BackupCatalog {
    /// `names` are sorted. Fails only if the destination is unavailable.
    pub async fn read(
        destination: &BackupDestination,
        names: Vec<String>,
    ) -> Result<BackupCatalog, Failure> {
        let mut by_name = Vec::new();
        for name in names {
            let outline = match Manifest::read(destination, FINISHED, &name).await {
                Err(failure) if failure.exit == Exit::Unavailable => return Err(failure),
                read => read.map(BackupOutline::from),
            };
            by_name.push(ListedBackup { name, outline });
        }
        Ok(BackupCatalog::new(by_name, clock::wall_ms()))
    }

    fn new(by_name: Vec<ListedBackup>, now_ms: u64) -> BackupCatalog {
        let mut backups = Vec::new();
        for backup in by_name.into_iter().rev() {
            let previous = backups
                .iter()
                .rposition(|other| backup.follows(other, now_ms));
            backups.insert(previous.map_or(0, |at| at + 1), backup);
        }
        BackupCatalog { backups }
    }

    pub fn find(&self, name: &str) -> Option<&ListedBackup> {
        self.backups.iter().find(|backup| backup.name == name)
    }

    /// The backups whose names have this prefix, newest first.
    pub fn matching(&self, prefix: &str) -> impl Iterator<Item = &ListedBackup> {
        let all = self.backups.iter().rev();
        all.filter(move |backup| backup.name.starts_with(prefix))
    }

    pub fn newest(
        &self,
        destination: &BackupDestination,
        prefix: &str,
    ) -> Result<&ListedBackup, Failure> {
        self.matching(prefix).next().ok_or_else(|| {
            Failure::new(
                Exit::NotFound,
                format!("{destination} has no backup {prefix}"),
            )
            .fix(format!("minikv backup {destination} --list"))
        })
    }

    /// Fails if a backup that is newer than `newest` has left its name or its files, but no manifest.
    pub(crate) async fn check_for_lost_manifest(
        &self,
        destination: &BackupDestination,
        newest: &str,
        prefix: &str,
        output: Output,
    ) -> Result<(), Failure> {
        let last = match manifest::newest(destination).await {
            // It must not keep intact backups from being restored.
            Err(failure) if is_damage(&failure) => {
                output.warn(&failure);
                None
            }
            read => read?,
        };
        // In this order, because a running backup has a manifest before its data, and a finished
        // manifest before it deletes the unfinished one.
        let files = destination.list(DATA).await?.files;
        let mut others = manifest::names(destination, UNFINISHED).await?;
        let finished = manifest::names(destination, FINISHED).await?;
        if let Some(last) = last
            && last.starts_with(prefix)
            && !finished.contains(&last)
            && self.find(newest).is_some_and(|own| own.precedes(&last))
        {
            return Err(missing(destination, &last, newest));
        }
        others.extend(finished);
        others.retain(|name| self.find(name).is_none());
        let outlines = self.backups.iter().flat_map(|backup| &backup.outline);
        let used: BTreeSet<&String> = outlines.flat_map(|outline| &outline.sources).collect();
        let writers = files.keys().filter_map(|file| writer_of(file));
        let lost = writers
            .rev()
            .take_while(|name| *name > newest)
            .find(|name| {
                name.starts_with(prefix)
                && !is_in_future(name, clock::wall_ms())
                && self.find(name).is_none()
                && !used.contains(&(*name).to_owned())
                // A later run takes over the files of an interrupted one, and deletes its manifest.
                && others.iter().all(|other| other.as_str() < *name)
            });
        lost.map_or(Ok(()), |name| Err(missing(destination, name, newest)))
    }
}

/// The error for a destination that has lost its newest backup.
pub fn missing(destination: &BackupDestination, name: &str, previous: &str) -> Failure {
    damage_failure(format!("the newest backup, {name}, is missing from {destination}")).fix(format!(
        "put its manifest back, or take a new backup; to use the previous one, pass --name {previous}"
    ))
}

#[cfg(test)]
mod tests {
    use minikv_admin::backups::BackedUpGroup;

    use super::*;

    /// A time in 2027.
    const NOW_MS: u64 = 1_800_000_000_000;

    fn name(year: u32) -> String {
        format!("{year}0101T000000Z-00000000")
    }

    fn backup(year: u32, index: u64, follows: Option<&[u32]>, sources: &[u32]) -> ListedBackup {
        let names = |years: &[u32]| years.iter().copied().map(name).collect();
        let mut outline = BackupOutline::from(Manifest::new(BackedUpStore {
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
        }));
        (outline.follows, outline.sources) = (follows.map(names), names(sources));
        ListedBackup {
            name: name(year),
            outline: Ok(outline),
        }
    }

    fn years(by_name: Vec<ListedBackup>) -> Vec<u32> {
        let backups = BackupCatalog::new(by_name, NOW_MS).backups.into_iter();
        backups.map(|one| one.name[..4].parse().unwrap()).collect()
    }

    #[test]
    fn recorded_order_overrides_clocks_that_were_ahead_or_behind() {
        let by_name = vec![
            backup(1971, 1, Some(&[2020, 2021, 2025]), &[]),
            backup(2020, 1, Some(&[]), &[]),
            backup(2021, 1, Some(&[2025]), &[]),
            backup(2022, 1, Some(&[2025]), &[]),
            backup(2025, 1, Some(&[]), &[]),
        ];
        assert_eq!(years(by_name), [2020, 2025, 2021, 1971, 2022]);
    }

    #[test]
    fn backups_of_earlier_releases_are_reordered_only_on_evidence() {
        let later = |sources| backup(2020, 9, None, sources);
        let misdated = |year, sources| backup(year, 5, None, sources);
        assert_eq!(
            years(vec![later(&[2025]), misdated(2025, &[])]),
            [2025, 2020]
        );
        assert_eq!(years(vec![later(&[]), misdated(2037, &[])]), [2037, 2020]);
        assert_eq!(years(vec![later(&[]), misdated(2025, &[])]), [2020, 2025]);
        assert!(later(&[]).may_follow(&misdated(2025, &[])));
        // The store was rolled back.
        assert!(!later(&[]).may_follow(&misdated(2025, &[2020])));
        assert!(!backup(2020, 9, Some(&[]), &[]).may_follow(&misdated(2025, &[])));
    }
}
