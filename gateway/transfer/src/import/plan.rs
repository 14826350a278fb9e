//! Decides which versions of a key are missing at the destination ("here"). No I/O.
//!
//! ```text
//!   source   1 2 3 4        1 2 3 4        1 2 3          3 4  (1 and 2 are gone)
//!   here     1 2            1 2 3 4        1 2 x          1 2
//!   copy     3 4            nothing        it depends     it depends: on the date of the newest one here
//! ```
//! Each object that an import writes has its source's date in `x-amz-meta-mtime`. Objects without
//! it were written by another client, and are not hidden or replaced.
//!
//! Always true: a version is copied only after all older versions at the source have been handled,
//! so their order is preserved.

use std::cmp::Ordering;

use super::listing::Version;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ImportPlan {
    Complete,
    /// Copy the source's versions starting at this index, counted from the oldest.
    CopyFrom(usize),
    /// The newest version at the destination does not match the source's history, so `by_date`
    /// decides. `found` is the number of source versions, from the oldest, that the destination
    /// has.
    Ask {
        found: usize,
    },
}

/// Both lists begin with the newest version, as S3 lists them.
pub fn plan(source: &[Version], here: &[Version]) -> ImportPlan {
    if here.is_empty() {
        return ImportPlan::CopyFrom(0);
    }
    // For each destination version, how many of the source's oldest versions match up to it
    // (Knuth-Morris-Pratt).
    let wanted: Vec<&Version> = source.iter().rev().collect();
    let mut shorter = vec![0; wanted.len()];
    for at in 1..wanted.len() {
        shorter[at] = longer(&wanted, &shorter, shorter[at - 1], wanted[at]);
    }
    let (mut found, mut at_end) = (0, 0);
    for version in here.iter().rev() {
        at_end = longer(&wanted, &shorter, at_end, version);
        found = found.max(at_end);
    }
    match at_end {
        0 => ImportPlan::Ask { found },
        all if all == wanted.len() => ImportPlan::Complete,
        some => ImportPlan::CopyFrom(some),
    }
}

/// The length of the match that ends at `next`, after a match of `length`.
fn longer(wanted: &[&Version], shorter: &[usize], mut length: usize, next: &Version) -> usize {
    loop {
        if length < wanted.len() && is_same(wanted[length], next) {
            return length + 1;
        }
        if length == 0 {
            return 0;
        }
        length = shorter[length - 1];
    }
}

fn is_same(one: &Version, other: &Version) -> bool {
    one.is_marker == other.is_marker
        && (one.is_marker || one.size == other.size && one.etag == other.etag)
}

/// Information from the response to a HEAD of a version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Dated {
    /// `x-amz-meta-mtime`, in milliseconds since 1970.
    pub mtime_ms: Option<u64>,
    /// Whether the ETag is unrelated to the content (SSE-KMS, SSE-C).
    pub is_opaque: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ByDate {
    Complete,
    CopyFrom(usize),
    /// Keep the destination's newest version. It was written by another client, or after the
    /// source's newest version.
    Keep,
}

/// Decides by date what to copy. `newest` holds the HEAD results for the newest version at the
/// source and at the destination.
pub(crate) fn by_date(
    source: &[Version],
    here: &[Version],
    found: usize,
    newest: (Dated, Dated),
) -> ByDate {
    let (Some(theirs), Some(ours)) = (source.first(), here.first()) else {
        return ByDate::CopyFrom(0);
    };
    let all_here = match found == source.len() {
        true => ByDate::Complete,
        false => ByDate::Keep,
    };
    // A delete marker has no metadata, so its own date is the best available.
    let own_date = ours.is_marker.then_some(ours.modified_ms);
    let Some(date) = newest.1.mtime_ms.or(own_date) else {
        return all_here;
    };
    // The date identifies the exact version that was copied, even if its ETag differs.
    let copied = source.iter().rev().position(|version| {
        !version.is_marker && version.modified_ms == date && version.size == ours.size
    });
    if let Some(at) = copied.filter(|_| !ours.is_marker) {
        return match at + 1 == source.len() {
            true => ByDate::Complete,
            false => ByDate::CopyFrom(at + 1),
        };
    }
    let wanted = newest.0.mtime_ms.unwrap_or(theirs.modified_ms);
    let may_be_same = newest.0.is_opaque || newest.1.is_opaque || is_multipart(theirs, ours);
    let is_same = is_same(theirs, ours) || may_be_same && theirs.size == ours.size;
    match wanted.cmp(&date) {
        // The newest version may have the same content as an older one at the destination.
        Ordering::Greater => ByDate::CopyFrom(found.min(source.len() - 1)),
        Ordering::Equal if is_same => ByDate::Complete,
        _ => all_here,
    }
}

fn is_multipart(one: &Version, other: &Version) -> bool {
    one.etag.contains('-') || other.etag.contains('-')
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `3` is version 3, written in second 3; `-` a delete marker. The newest one comes last.
    fn versions(text: &str) -> Vec<Version> {
        let version = |(at, c): (usize, char)| Version {
            is_marker: c == '-',
            etag: c.to_string(),
            size: 1,
            modified_ms: c.to_digit(10).map_or(at as u64, u64::from) * 1_000,
            ..Version::default()
        };
        let mut versions: Vec<Version> = text.chars().enumerate().map(version).collect();
        versions.reverse();
        versions
    }

    fn planned(source: &str, here: &str) -> ImportPlan {
        plan(&versions(source), &versions(here))
    }

    #[test]
    fn import_resumes_where_the_last_one_stopped() {
        assert_eq!(planned("1234", ""), ImportPlan::CopyFrom(0));
        assert_eq!(planned("1234", "12"), ImportPlan::CopyFrom(2));
        assert_eq!(planned("1234", "1234"), ImportPlan::Complete);
        assert_eq!(planned("1-2-", "1-"), ImportPlan::CopyFrom(2));
        assert_eq!(planned("11", "1"), ImportPlan::CopyFrom(1));
        assert_eq!(planned("1121", "112"), ImportPlan::CopyFrom(3));
        // The source has dropped its oldest versions.
        assert_eq!(planned("34", "123"), ImportPlan::CopyFrom(1));
        assert_eq!(planned("34", "1234"), ImportPlan::Complete);
    }

    /// `mtime` is the date of the newest destination version, in seconds.
    fn asked(source: &str, here: &str, mtime: Option<u64>) -> ByDate {
        let (source, here) = (versions(source), versions(here));
        let ImportPlan::Ask { found } = plan(&source, &here) else {
            panic!("needs no date");
        };
        let ours = Dated {
            mtime_ms: mtime.map(|seconds| seconds * 1_000),
            is_opaque: false,
        };
        by_date(&source, &here, found, (Dated::default(), ours))
    }

    #[test]
    fn versions_changed_at_the_source_are_copied_again() {
        assert_eq!(asked("2", "1", Some(1)), ByDate::CopyFrom(0));
        assert_eq!(asked("56", "12", Some(2)), ByDate::CopyFrom(0));
        // Version 3 was removed at the source after it was copied.
        assert_eq!(asked("124", "123", Some(3)), ByDate::CopyFrom(2));
        // The source has reverted to its original content.
        let (source, here) = (versions("7"), versions("75"));
        let ours = Dated {
            mtime_ms: Some(5_000),
            is_opaque: false,
        };
        let decided = by_date(&source, &here, 1, (Dated::default(), ours));
        assert_eq!(decided, ByDate::CopyFrom(0));
    }

    #[test]
    fn versions_written_at_the_destination_are_kept() {
        assert_eq!(asked("1", "9", None), ByDate::Keep);
        assert_eq!(asked("123", "129", None), ByDate::Keep);
        assert_eq!(
            asked("12", "129", None),
            ByDate::Complete,
            "nothing is missing"
        );
        assert_eq!(asked("1", "9", Some(2)), ByDate::Keep, "its file is newer");
    }

    /// With SSE-KMS, the same content has a different ETag.
    #[test]
    fn copy_with_a_different_etag_is_recognized_by_its_date() {
        assert_eq!(asked("123", "xyz", Some(3)), ByDate::Complete);
        assert_eq!(asked("123", "xy", Some(2)), ByDate::CopyFrom(2));
    }
}
