//! Determines what has changed in a previously copied version whose content is the same. No I/O.
//!
//! An import cannot always tell which side was changed:
//!
//! ```text
//!   headers, metadata    copied again if the source's date says that it was rewritten there; otherwise kept
//!   tags                 follow the source, unless they were set at the destination
//!   legal hold           set if the source has it; released if the source has released its own
//!   retention            extended or made stricter; weakened only with --overwrite
//! ```
//! Always true: without `--overwrite`, nothing changes about an object that an import did not write.

use std::borrow::Cow;
use std::collections::BTreeMap;

use http::HeaderMap;
use minikv_model::object::record::header_text;
use minikv_service::outbound::copy::{ENCRYPTION, STORAGE_CLASS};

use super::attributes::{Attributes, Retention, TagSet};
use super::headers::{self, MTIME};
use super::listing::Version;

/// Pairs versions of the source with their copies. Both lists and the result begin with the newest version.
///
/// A version whose ETag is not found at the destination is paired by position and size.
/// `Compared::is_copy` then confirms the pair.
pub fn pairs<'a>(
    source: impl IntoIterator<Item = &'a Version>,
    here: impl IntoIterator<Item = &'a Version>,
) -> Vec<(&'a Version, &'a Version)> {
    let here = Vec::from_iter(here.into_iter().filter(|copy| !copy.is_marker));
    let mut by_etag: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (at, version) in here.iter().enumerate() {
        by_etag.entry(&version.etag).or_default().push(at);
    }
    let (mut pairs, mut next) = (Vec::new(), 0);
    for version in source.into_iter().filter(|version| !version.is_marker) {
        let same = by_etag.get(version.etag.as_str());
        let same = same.and_then(|all| all.get(all.partition_point(|at| *at < next)));
        let at = same.copied().unwrap_or(next);
        if let Some(copy) = here.get(at).filter(|copy| copy.size == version.size) {
            pairs.push((version, *copy));
            next = at + 1;
        }
    }
    pairs
}

/// How the headers of a version and of its copy relate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Compared {
    /// Whether both have the same content, as far as ETag and date show.
    pub is_copy: bool,
    /// Whether the destination version lacks the `mtime` that an import adds or copies, which means
    /// that another client wrote it.
    pub is_foreign: bool,
    pub headers_differ: bool,
    /// Whether the source was written again after it was copied.
    pub is_outdated: bool,
    /// Whether the destination version has the date of a later write, which has since been deleted
    /// at the source.
    pub is_of_later_write: bool,
}

impl Compared {
    /// Compares a source version with its copy. Each is passed with the headers of its HEAD
    /// response.
    pub fn new(
        (version, theirs): (&Version, &HeaderMap),
        (copy, ours): (&Version, &HeaderMap),
    ) -> Compared {
        let modified_ms = headers::modified_ms(theirs, version.modified_ms);
        let mut wanted = headers::to_store(theirs, modified_ms);
        let mut stored = headers::to_store(ours, 0);
        let copied_ms = headers::dated(ours).mtime_ms;
        let has_same_date = copied_ms == headers::dated(&wanted).mtime_ms;
        let is_dated_by_import = wanted.contains_key(MTIME) && !theirs.contains_key(MTIME);
        let is_foreign = if is_dated_by_import {
            copied_ms.is_none()
        } else {
            theirs.contains_key(MTIME) && wanted.get(MTIME) != stored.get(MTIME)
        };
        let is_outdated = if let Some(preserved_ms) = copy.preserved_ms {
            modified_ms > preserved_ms
        } else if is_dated_by_import {
            copied_ms.is_some_and(|copied_ms| modified_ms > copied_ms)
        } else {
            // This compares the clocks of two servers. Some stores round their dates down to seconds.
            let rounding = if modified_ms.is_multiple_of(1_000) {
                999
            } else {
                0
            };
            modified_ms + rounding > copy.modified_ms
        };
        for all in [&mut wanted, &mut stored] {
            if !theirs.contains_key(MTIME) {
                all.remove(MTIME);
            }
            // The server adds a default type, and the bucket may add encryption.
            for name in ["content-type", ENCRYPTION] {
                if headers::text(theirs, name).is_none_or(str::is_empty) {
                    all.remove(name);
                }
            }
            // Stores change these on their own, without a write.
            if !is_outdated {
                all.remove(STORAGE_CLASS);
                all.remove(ENCRYPTION);
            }
        }
        Compared {
            is_copy: version.etag == copy.etag
                || has_same_date
                || copy.preserved_ms.is_some()
                || copy.is_recorded_copy_of(version),
            is_foreign: is_foreign && copy.preserved_ms.is_none(),
            headers_differ: significant(&wanted) != significant(&stored),
            is_outdated,
            is_of_later_write: is_dated_by_import && copied_ms > Some(modified_ms),
        }
    }
}

/// Values are compared as text, because copies made by older minikv versions store Latin-1 as
/// UTF-8.
fn significant(headers: &HeaderMap) -> BTreeMap<&str, Cow<'_, str>> {
    let all = headers
        .iter()
        .map(|(name, value)| (name.as_str(), header_text(value.as_bytes()).0));
    let is_default = |name: &str, value: &str| {
        value.is_empty() || (name == STORAGE_CLASS && value == "STANDARD")
    };
    all.filter(|(name, value)| !is_default(name, value))
        .collect()
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Update {
    Tags(TagSet),
    Hold(bool),
    Retention {
        to: Option<Retention>,
        /// Whether the update weakens the retention, which requires permission to bypass
        /// governance.
        weakens: bool,
    },
}

impl Update {
    /// The updates that make `ours` equal to `theirs`. Each is paired with a flag that is set if
    /// the update might undo a change made at the destination.
    pub fn all(
        theirs: Attributes,
        ours: &Attributes,
        has_imported_tags: bool,
    ) -> Vec<(Update, bool)> {
        let mut updates = Vec::new();
        if let Some(tags) = theirs
            .tags
            .filter(|tags| *tags != ours.tags.clone().unwrap_or_default())
        {
            updates.push((Update::Tags(tags), !has_imported_tags));
        }
        let is_held = ours.hold == Some(Some(true));
        if let Some(hold) = theirs.hold.filter(|hold| hold.unwrap_or(false) != is_held) {
            updates.push((Update::Hold(!is_held), hold.is_none()));
        }
        // Stores differ in how precisely they show the date.
        let strength = |retention: Option<&Retention>| {
            retention.map_or((false, 0), |it| {
                (it.mode == "COMPLIANCE", it.until_ms / 1_000)
            })
        };
        let old = strength(ours.retention.as_ref().and_then(Option::as_ref));
        if let Some(to) = theirs.retention.filter(|to| strength(to.as_ref()) != old) {
            let new = strength(to.as_ref());
            let weakens = (old.0 && !new.0) || new.1 < old.1;
            updates.push((Update::Retention { to, weakens }, weakens));
        }
        updates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is the ETag of a version, newest first. Its id is its position.
    fn paired(source: &str, here: &str) -> String {
        let versions = |text: &str| -> Vec<Version> {
            let version = |(at, etag): (usize, char)| Version {
                id: at.to_string(),
                etag: etag.to_string(),
                is_marker: etag == '-',
                ..Version::default()
            };
            text.chars().enumerate().map(version).collect()
        };
        let (source, here) = (versions(source), versions(here));
        let shown = pairs(&source, &here)
            .into_iter()
            .map(|(version, copy)| format!("{}{}", version.id, copy.id));
        shown.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn versions_are_paired_with_their_copies_after_changes_on_either_side() {
        assert_eq!(paired("a-a", "a-a"), "00 22");
        assert_eq!(
            paired("ca", "cba"),
            "00 12",
            "one was deleted at the source"
        );
        assert_eq!(paired("ba", "xba"), "01 12", "one was written here");
        assert_eq!(paired("cba", "cb"), "00 11", "one has expired here");
        assert_eq!(paired("ba", "yx"), "00 11", "the ETags are not MD5s");
    }
}
