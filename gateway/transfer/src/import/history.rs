//! Decides which versions of a key are missing, if each copy identifies its source. No I/O.
//!
//! A preserved copy has the ID of its source, and any other copy records it. A null version is
//! identified by its time and ETag instead.
//!
//! Always true: a version is copied only if it is newer than all that were copied before.
//!
//! Elsewhere: the same decision for other copies (`plan`), copies whose source is gone (`deleted`).

use std::collections::BTreeMap;

use minikv_model::object::import_source::SourceBucket;

use super::changes::pairs;
use super::listing::Version;

pub struct HistoryPlan<'a> {
    /// The source's versions that the destination has, each with its copy, newest first.
    pub pairs: Vec<(&'a Version, &'a Version)>,
    /// The index of the first version to copy, counted from the oldest.
    pub first: usize,
    /// How many of the versions before it the destination has.
    pub present: usize,
    /// Whether copying would hide or replace a change made at the destination, or a newer import.
    pub has_conflict: bool,
}

impl<'a> HistoryPlan<'a> {
    fn new(source: &'a [Version], copy_of: impl Fn(&'a Version) -> Option<&'a Version>) -> Self {
        let missing = source
            .iter()
            .take_while(|version| copy_of(version).is_none());
        let pairs: Vec<_> = source
            .iter()
            .filter_map(|version| Some((version, copy_of(version)?)))
            .collect();
        HistoryPlan {
            first: source.len() - missing.count(),
            present: pairs.len(),
            has_conflict: false,
            pairs,
        }
    }

    /// For an import that preserves IDs. Both lists begin with the newest version.
    pub fn preserving(source: &'a [Version], here: &'a [Version]) -> HistoryPlan<'a> {
        let id = |version: &'a Version| (!version.is_null()).then_some(version.id.as_str());
        let by_id: BTreeMap<_, _> = here.iter().map(|copy| (id(copy), copy)).collect();
        let mut plan = HistoryPlan::new(source, |version| {
            let copy = by_id.get(&id(version)).copied();
            copy.filter(|copy| is_copy(version, copy))
        });
        let missing = &source[..source.len() - plan.first];
        // An import without --preserve gives its delete markers preserved IDs of their own.
        let is_newest_local = here.first().is_some_and(|newest| {
            let has_new_id =
                newest.is_marker && newest.source.as_ref().is_some_and(|it| !it.id.is_empty());
            newest.preserved_ms.is_none()
                || (has_new_id && source.iter().all(|it| it.id != newest.id))
        });
        let new_null = missing.iter().find(|version| version.is_null());
        let loses_null = new_null
            .zip(by_id.get(&None))
            .is_some_and(|(new, old)| !may_replace(new, old));
        plan.has_conflict = !missing.is_empty() && (is_newest_local || loses_null);
        plan
    }

    /// For an import that assigns new IDs. `None` unless the newest copy is recorded as from `bucket`.
    pub fn recorded(
        source: &'a [Version],
        here: &'a [Version],
        bucket: SourceBucket,
    ) -> Option<HistoryPlan<'a>> {
        if here.first()?.source.as_ref()?.bucket != bucket {
            return None;
        }
        let recorded = here.iter().rev().filter_map(|copy| {
            let source = copy.source.as_ref()?;
            Some(((source.id.clone(), source.write), copy))
        });
        let by_source: BTreeMap<_, _> = recorded.collect();
        let copy_of = |version: &Version| {
            let wanted = version.as_source(bucket);
            by_source.get(&(wanted.id, wanted.write)).copied()
        };
        let mut plan = HistoryPlan::new(source, copy_of);
        // Another tool, or an earlier release, may have copied the older versions.
        let others = || here.iter().filter(|copy| copy.source.is_none());
        if others().next().is_some() && plan.pairs.is_empty() {
            return None;
        }
        let older = || {
            source[source.len() - plan.first..]
                .iter()
                .filter(|it| copy_of(it).is_none())
        };
        let by_content = pairs(older(), others());
        let markers = older()
            .filter(|it| it.is_marker)
            .zip(others().filter(|it| it.is_marker));
        plan.present += by_content.len() + markers.count();
        plan.pairs.extend(by_content);
        Some(plan)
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
        for (source, here, first, has_conflict) in [
            ("1 a b", "", 0, false),
            ("1 a b", "1 a", 2, false),
            ("a b c", "b", 2, false),
            ("c d", "a b", 0, false),
            ("a 2", "1 a", 1, false),
            ("a", "a x!", 1, false),
            ("a b", "a#", 1, false),
            ("a", "a b", 1, false),
            ("a b", "a x!", 1, true),
            ("2", "1!", 0, true),
            ("2", "1#", 0, true),
            ("2", "3", 0, true),
            ("a 2", "1! a", 1, true),
        ] {
            let lists = (versions(source), versions(here));
            let plan = HistoryPlan::preserving(&lists.0, &lists.1);
            let planned = (plan.first, plan.has_conflict);
            assert_eq!(planned, (first, has_conflict), "{source} onto {here}");
        }
    }
}
