//! Decides which versions of a key are missing, for an import that preserves their IDs. No I/O.
//!
//! A copy has the ID of its source. A null version is identified by its time and ETag instead.
//!
//! Always true: a version is copied only if it is newer than all that were copied before.
//!
//! Elsewhere: the same decision without IDs (`plan`).

use std::collections::BTreeMap;

use super::listing::Version;

pub struct HistoryPlan<'a> {
    /// The source's versions that the destination has, each with its copy.
    pub pairs: Vec<(&'a Version, &'a Version)>,
    /// The index of the first version to copy, counted from the oldest.
    pub first: usize,
    /// Whether copying would hide or replace a change made at the destination, or a newer import.
    pub has_conflict: bool,
    /// Whether the destination's newest version will be one that the source has since deleted.
    pub is_stale: bool,
}

impl<'a> HistoryPlan<'a> {
    /// Both lists begin with the newest version.
    pub fn new(source: &'a [Version], here: &'a [Version]) -> HistoryPlan<'a> {
        let id = |version: &'a Version| (!version.is_null()).then_some(version.id.as_str());
        let by_id: BTreeMap<_, _> = here.iter().map(|copy| (id(copy), copy)).collect();
        let copy_of = |version: &'a Version| {
            by_id
                .get(&id(version))
                .copied()
                .filter(|copy| is_copy(version, copy))
        };
        let missing = source
            .iter()
            .take_while(|version| copy_of(version).is_none())
            .count();
        let pairs: Vec<_> = source
            .iter()
            .filter_map(|version| Some((version, copy_of(version)?)))
            .collect();

        let is_newest_local = here
            .first()
            .is_some_and(|newest| newest.preserved_ms.is_none());
        let new_null = source[..missing].iter().find(|version| version.is_null());
        let loses_null = new_null
            .zip(by_id.get(&None))
            .is_some_and(|(new, old)| !may_replace(new, old));
        HistoryPlan {
            first: source.len() - missing,
            has_conflict: missing > 0 && (is_newest_local || loses_null),
            is_stale: missing == 0
                && !is_newest_local
                && pairs.first().map(|pair| pair.1) != here.first(),
            pairs,
        }
    }
}

/// `copy` has the ID of `version`.
fn is_copy(version: &Version, copy: &Version) -> bool {
    let is_same_write = copy.is_marker == version.is_marker && copy.size == version.size;
    // A store that is restored from its own backup finds its own versions.
    let has_same_time = copy.preserved_ms.unwrap_or(copy.modified_ms) == version.modified_ms;
    let has_same_etag = version.is_marker || version.etag.is_empty() || copy.etag == version.etag;
    let has_preserved_id = copy.preserved_ms.is_some() && !version.is_null();
    is_same_write && (has_preserved_id || (has_same_time && has_same_etag))
}

fn may_replace(new: &Version, old: &Version) -> bool {
    old.preserved_ms
        .is_some_and(|old_ms| old_ms <= new.modified_ms)
        && (old.is_marker || old.has_imported_tags)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Oldest first. A letter is a version ID, and a digit is a null version with that time. The
    /// suffix `!` means written at the destination, and `#` tagged there.
    fn versions(text: &str) -> Vec<Version> {
        let version = |word: &str| {
            let time: Option<u64> = word[..1].parse().ok();
            let modified_ms = time.unwrap_or(1);
            Version {
                id: time.map_or(&word[..1], |_| "null").to_owned(),
                modified_ms,
                preserved_ms: (!word.ends_with('!')).then_some(modified_ms),
                has_imported_tags: word.len() == 1,
                ..Version::default()
            }
        };
        text.split_whitespace().rev().map(version).collect()
    }

    #[test]
    fn preserving_import_copies_only_newer_versions_and_keeps_local_changes() {
        for (source, here, first, has_conflict, is_stale) in [
            ("1 a b", "", 0, false, false),
            ("1 a b", "1 a", 2, false, false),
            ("a b c", "b", 2, false, false),
            ("c d", "a b", 0, false, false),
            ("a 2", "1 a", 1, false, false),
            ("a", "a x!", 1, false, false),
            ("a b", "a#", 1, false, false),
            ("a", "a b", 1, false, true),
            ("a b", "a x!", 1, true, false),
            ("2", "1!", 0, true, false),
            ("2", "1#", 0, true, false),
            ("2", "3", 0, true, false),
            ("a 2", "1! a", 1, true, false),
        ] {
            let lists = (versions(source), versions(here));
            let plan = HistoryPlan::new(&lists.0, &lists.1);
            let planned = (plan.first, plan.has_conflict, plan.is_stale);
            assert_eq!(
                planned,
                (first, has_conflict, is_stale),
                "{source} onto {here}"
            );
        }
    }
}
