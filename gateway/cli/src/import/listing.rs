//! Lists a bucket with all versions, key by key.
//!
//! Always true:
//! * memory holds one page and the versions of one key, whatever the size of the bucket;
//! * a listing that loops, or does not start with a key's latest version, is reported as an error.
//!   Continuing would never finish, or would make an old version the newest.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use http::Method;
use minikv_model::object::dates;
use minikv_model::object::etag::unquoted;
use minikv_model::object::import::{self, ImportRequest};
use minikv_service::outbound::xml::{Element, url_decoded};

use super::transfer::expect;
use crate::client::{CliClient, ClientCall};
use crate::exit::{Exit, Failure};

/// A version or a delete marker.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Version {
    /// Empty when the store lists no versions.
    pub id: String,
    pub is_marker: bool,
    pub is_latest: bool,
    pub etag: String,
    pub size: u64,
    pub modified_ms: u64,
    /// At the destination: the source's time, if an import has preserved it.
    pub preserved_ms: Option<u64>,
    /// At the destination: whether an import set the current tags.
    pub has_imported_tags: bool,
}

impl Version {
    pub fn is_null(&self) -> bool {
        ["", "null"].contains(&self.id.as_str())
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Key {
    pub name: String,
    /// Newest first.
    pub versions: Vec<Version>,
}

/// The position at which a listing resumes.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Next {
    Versions { key: String, id: String },
    Objects { token: String },
}

struct Page {
    /// In the order of the listing.
    lines: Vec<(String, Version)>,
    next: Option<Next>,
}

#[derive(Clone)]
pub struct BucketListing<'a> {
    pub client: &'a CliClient,
    pub bucket: &'a str,
    pub prefix: &'a str,
    /// Whether to list versions. Some stores cannot, so their objects are listed instead.
    pub has_versions: bool,
    /// Whether to request what was imported. Only the destination supports that.
    pub with_imports: bool,
}

impl<'a> BucketListing<'a> {
    pub fn keys(self) -> KeyIterator<'a> {
        KeyIterator {
            listing: self,
            lines: VecDeque::new(),
            next: None,
            began: false,
            circle: CycleDetector::default(),
        }
    }

    async fn page(&self, from: Option<&Next>) -> Result<Page, Failure> {
        let mut call = ClientCall::new(Method::GET)
            .bucket(self.bucket)
            .query("encoding-type", "url")
            .query("prefix", self.prefix);
        call = match self.has_versions {
            true => call.query("versions", ""),
            false => call.query("list-type", "2"),
        };
        if self.with_imports {
            call = call.header(import::HEADER, ImportRequest::Copy.to_string());
        }
        match from {
            None => {}
            Some(Next::Versions { key, id }) => {
                call = call.query("key-marker", key);
                if !id.is_empty() {
                    call = call.query("version-id-marker", id);
                }
            }
            Some(Next::Objects { token }) => call = call.query("continuation-token", token),
        }
        let answer = self.client.send_xml(call).await?;
        expect(
            &answer,
            match self.has_versions {
                true => "ListVersionsResult",
                false => "ListBucketResult",
            },
        )?;
        Ok(Page::read(&answer))
    }
}

impl Page {
    fn read(answer: &Element) -> Page {
        // Names are encoded only if the store says so.
        let is_encoded = answer.text_of("EncodingType") == "url";
        let name = |text: &str| match is_encoded {
            true => url_decoded(text),
            false => text.to_owned(),
        };
        let lines = answer.children.iter().filter_map(|line| {
            let is_marker = match line.name.as_str() {
                "Version" | "Contents" => false,
                "DeleteMarker" => true,
                _ => return None,
            };
            let version = Version {
                id: line.text_of("VersionId").to_owned(),
                is_marker,
                // Object listings contain only the latest version.
                is_latest: line.text_of("IsLatest") != "false",
                etag: unquoted(line.text_of("ETag")).to_owned(),
                size: line.text_of("Size").parse().unwrap_or_default(),
                modified_ms: dates::parse_rfc3339(line.text_of("LastModified")).unwrap_or_default(),
                preserved_ms: dates::parse_rfc3339(line.text_of(import::TIME_ELEMENT)),
                has_imported_tags: line.text_of(import::TAGS_ELEMENT) == "true",
            };
            Some((name(line.text_of("Key")), version))
        });
        let lines = in_order(lines.collect());
        let token = answer.text_of("NextContinuationToken");
        let next = match answer.text_of("IsTruncated") {
            "true" if !token.is_empty() => Some(Next::Objects {
                token: token.to_owned(),
            }),
            "true" => Some(Next::Versions {
                key: name(answer.text_of("NextKeyMarker")),
                id: answer.text_of("NextVersionIdMarker").to_owned(),
            }),
            _ => None,
        };
        Page { lines, next }
    }
}

/// S3 lists key by key, the newest version first. Some stores list all versions first, and then all delete markers.
fn in_order(mut lines: Vec<(String, Version)>) -> Vec<(String, Version)> {
    let mut keys = BTreeSet::new();
    let is_by_key = lines
        .chunk_by(|one, next| one.0 == next.0)
        .all(|of_key| keys.insert(&of_key[0].0));
    if !is_by_key {
        lines.sort_by(|(one, a), (other, b)| {
            // If the times are equal, the delete marker is more likely to be the later one.
            let newest_first = |version: &Version| {
                let moment = Reverse(version.modified_ms);
                (!version.is_latest, moment, !version.is_marker)
            };
            one.cmp(other).then(newest_first(a).cmp(&newest_first(b)))
        });
    }
    lines
}

/// Detects a cycle of any length in a listing while storing only one entry (Brent's algorithm).
#[derive(Default)]
struct CycleDetector {
    remembered: Option<(String, String)>,
    pages: u64,
}

impl CycleDetector {
    /// Whether the listing has looped. Call it with the first entry of each page.
    fn closes(&mut self, first: &(String, Version)) -> bool {
        let first = (first.0.clone(), first.1.id.clone());
        if self.remembered.as_ref() == Some(&first) {
            return true;
        }
        self.pages += 1;
        if self.pages.is_power_of_two() {
            self.remembered = Some(first);
        }
        false
    }
}

/// Reads a listing from its beginning to its end.
pub struct KeyIterator<'a> {
    listing: BucketListing<'a>,
    lines: VecDeque<(String, Version)>,
    next: Option<Next>,
    began: bool,
    circle: CycleDetector,
}

impl KeyIterator<'_> {
    pub async fn next(&mut self) -> Result<Option<Key>, Failure> {
        loop {
            let has_more = !self.began || self.next.is_some();
            match (self.lines.front(), self.lines.back()) {
                // A key is complete when another one follows.
                (Some((first, _)), Some((last, _))) if first != last || !has_more => {
                    return self.take(first.clone()).map(Some);
                }
                (None, _) if !has_more => return Ok(None),
                _ => {}
            }
            let page = self.listing.page(self.next.as_ref()).await?;
            let repeats = match page.lines.first() {
                Some(first) => self.circle.closes(first),
                // For an empty page, only the continuation marker can reveal a loop.
                None => page.next.is_some() && page.next == self.next,
            };
            if repeats {
                let what = format!("the listing of {} repeats itself", self.listing.bucket);
                return Err(Failure::new(Exit::Failure, what));
            }
            self.began = true;
            self.next = page.next;
            self.lines.extend(page.lines);
        }
    }

    fn take(&mut self, name: String) -> Result<Key, Failure> {
        let of_key = self.lines.iter().take_while(|(key, _)| *key == name);
        let count = of_key.count();
        let versions: Vec<Version> = self.lines.drain(..count).map(|(_, v)| v).collect();
        if !versions.first().is_some_and(|newest| newest.is_latest) {
            let what = format!("the latest version of {name} is not listed first");
            return Err(Failure::new(Exit::Failure, what));
        }
        Ok(Key { name, versions })
    }
}

/// Looks up keys in a listing. One page serves all keys that it covers, so keys should be requested
/// in sorted order.
pub struct VersionLookup<'a> {
    listing: BucketListing<'a>,
    keys: BTreeMap<String, Vec<Version>>,
    /// The first and last key of the range that `keys` covers. `None` if no page was read. An inner
    /// `None` means the end of the listing.
    covers: Option<(String, Option<String>)>,
}

impl<'a> VersionLookup<'a> {
    pub fn new(listing: BucketListing<'a>) -> VersionLookup<'a> {
        VersionLookup {
            listing,
            keys: BTreeMap::new(),
            covers: None,
        }
    }

    /// The key's versions, newest first. Empty if the key does not exist.
    pub async fn versions(&mut self, key: &str) -> Result<Vec<Version>, Failure> {
        let is_covered = self.covers.as_ref().is_some_and(|(first, last)| {
            first.as_str() <= key && last.as_ref().is_none_or(|last| key <= last.as_str())
        });
        if !is_covered {
            self.read_from(key).await?;
        }
        Ok(self.keys.remove(key).unwrap_or_default())
    }

    async fn read_from(&mut self, key: &str) -> Result<(), Failure> {
        self.keys.clear();
        let mut next = Some(Next::Versions {
            key: just_before(key),
            id: String::new(),
        });
        loop {
            let page = self.listing.page(next.as_ref()).await?;
            for (name, version) in page.lines {
                self.keys.entry(name).or_default().push(version);
            }
            next = page.next;
            let last = match (&next, self.keys.last_key_value()) {
                (None, _) => None,
                // The key's versions are complete once a later key appears. Drop the last key,
                // which may have more versions on the next page.
                (Some(_), Some((last, _))) if last.as_str() > key => {
                    self.keys.pop_last();
                    let last = self.keys.last_key_value().map(|(last, _)| last.as_str());
                    Some(last.unwrap_or(key).max(key).to_owned())
                }
                _ => continue,
            };
            self.covers = Some((key.to_owned(), last));
            return Ok(());
        }
    }
}

/// A name that sorts just before `key`, with almost no other name in between. A listing starts
/// after its marker.
fn just_before(key: &str) -> String {
    let mut chars = key.chars();
    let Some(last) = chars.next_back() else {
        return String::new();
    };
    let mut before = chars.as_str().to_owned();
    // The predecessor of `a\0` is `a`.
    if last != '\0' {
        let less = (0..last as u32).rev().find_map(char::from_u32);
        before.extend(less);
        // Stay within S3's limit on key length.
        if before.len() + 4 <= 1024 {
            before.push(char::MAX);
        }
    }
    before
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn versions_and_markers_are_read_in_listing_order() {
        let xml = "<ListVersionsResult><EncodingType>url</EncodingType><IsTruncated>true</IsTruncated>\
            <NextKeyMarker>a%2Bb</NextKeyMarker><NextVersionIdMarker>1</NextVersionIdMarker>\
            <DeleteMarker><Key>a%2Bb</Key><VersionId>2</VersionId><IsLatest>true</IsLatest></DeleteMarker>\
            <Version><Key>a%2Bb</Key><VersionId>1</VersionId><IsLatest>false</IsLatest><Size>5</Size>\
            <ETag>&quot;e&quot;</ETag><LastModified>1970-01-01T00:00:01.500Z</LastModified></Version></ListVersionsResult>";
        let page = Page::read(&Element::parse(xml).unwrap());
        let version = Version {
            id: "1".into(),
            etag: "e".into(),
            size: 5,
            modified_ms: 1_500,
            ..Version::default()
        };
        assert!(page.lines[0].1.is_marker && page.lines[0].1.is_latest);
        assert_eq!(page.lines[1], ("a+b".into(), version));
        let next = Next::Versions {
            key: "a+b".into(),
            id: "1".into(),
        };
        assert_eq!(page.next, Some(next));
    }

    fn line(key: &str, id: &str, modified_ms: u64, is_latest: bool) -> (String, Version) {
        let version = Version {
            id: id.into(),
            modified_ms,
            is_latest,
            ..Version::default()
        };
        (key.into(), version)
    }

    #[test]
    fn delete_markers_at_the_end_of_a_page_are_sorted_in() {
        let lines = vec![
            line("a", "1", 1, false),
            line("b", "2", 2, true),
            line("a", "4", 4, true),
            line("a", "3", 3, false),
        ];
        let ids = |lines: &[(String, Version)]| -> Vec<String> {
            lines
                .iter()
                .map(|(_, version)| version.id.clone())
                .collect()
        };
        assert_eq!(ids(&in_order(lines)), ["4", "3", "1", "2"]);
        // Two versions of the same second.
        let lines = vec![line("a", "2", 1, true), line("a", "1", 1, false)];
        assert_eq!(ids(&in_order(lines)), ["2", "1"]);
    }

    #[test]
    fn listing_cycle_is_detected() {
        for (before, length) in [(0, 1), (1, 2), (7, 5)] {
            let mut circle = CycleDetector::default();
            let mut pages = (0..before + length).chain((0..100).map(|at| before + at % length));
            let found = pages.position(|page| circle.closes(&line(&page.to_string(), "", 0, true)));
            assert!(found.is_some(), "{before} {length}");
        }
        let mut circle = CycleDetector::default();
        assert!(!(0..1_000).any(|page| circle.closes(&line(&page.to_string(), "", 0, true))));
    }

    proptest! {
        #[test]
        fn marker_sorts_before_its_key_and_after_smaller_keys(key in "\\PC{1,8}", other in "\\PC{1,4}") {
            let marker = just_before(&key);
            prop_assert!(marker < key);
            prop_assert!(other >= key || other <= marker || other.starts_with(&marker));
        }
    }
}
