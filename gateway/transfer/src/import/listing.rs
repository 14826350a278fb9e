//! Reads the pages of a bucket's listing, and looks up keys in those of the destination.
//!
//! Always true: memory holds one page and the versions of one key, whatever the size of the bucket.
//!
//! Elsewhere: reading the source's listing from beginning to end (`key_iterator`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use http::Method;
use minikv_model::object::dates;
use minikv_model::object::etag::unquoted;
use minikv_model::object::import::{self, ImportRequest};
use minikv_model::object::import_source::{self, ImportSource, SourceBucket};
use minikv_service::kv::headers::DETAILS;
use minikv_service::outbound::xml::{Element, url_decoded};

use super::details::Details;
use super::transfer::{expect, is_transient};
use minikv_client::exit::Failure;
use minikv_client::{CliClient, ClientCall};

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
    /// At the destination: where it came from, if an import has recorded that.
    pub source: Option<ImportSource>,
    pub details: Option<Box<Details>>,
}

impl Version {
    pub fn is_null(&self) -> bool {
        ["", "null"].contains(&self.id.as_str())
    }

    /// What a copy of this version records about it.
    pub fn as_source(&self, bucket: SourceBucket) -> ImportSource {
        let id = (!self.is_null()).then_some(self.id.as_str());
        ImportSource::new(bucket, id, self.modified_ms, &self.etag)
    }

    pub fn is_recorded_copy_of(&self, version: &Version) -> bool {
        let source = self.source.as_ref();
        source.is_some_and(|source| *source == version.as_source(source.bucket))
    }

    /// Whether the listing shows a time to live. `None` if it would not show one.
    pub fn has_ttl(&self) -> Option<bool> {
        self.details.as_ref()?.has_ttl
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Key {
    pub name: String,
    /// Newest first.
    pub versions: Vec<Version>,
}

impl Key {
    /// Whether the versions begin with the newest. None is marked as the latest while MinIO has yet to
    /// replicate the deletion of that version.
    pub(crate) fn is_in_order(&self) -> bool {
        match self.versions.iter().position(|version| version.is_latest) {
            Some(latest) => latest == 0,
            None => self
                .versions
                .is_sorted_by_key(|version| Reverse(version.modified_ms)),
        }
    }
}

/// The position at which a listing resumes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PageMarker {
    Versions { key: String, id: String },
    Objects { token: String },
}

pub struct VersionPage {
    /// In the order of the listing.
    pub lines: Vec<(String, Version)>,
    pub next: Option<PageMarker>,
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
    /// Whether to request metadata and tags, which MinIO and minikv support.
    pub with_details: bool,
}

impl BucketListing<'_> {
    pub async fn page(&self, from: Option<&PageMarker>) -> Result<VersionPage, Failure> {
        match self.request(from, self.with_details).await {
            // Metadata can make a page too large, and MinIO does not escape its names.
            Err(failure) if self.with_details && !is_transient(&failure) => {
                self.request(from, false).await
            }
            page => page,
        }
    }

    async fn request(
        &self,
        from: Option<&PageMarker>,
        with_details: bool,
    ) -> Result<VersionPage, Failure> {
        let prefix = prefix_to_request(self.prefix, from);
        let mut call = ClientCall::new(Method::GET)
            .bucket(self.bucket)
            .query("encoding-type", "url")
            .query("prefix", prefix);
        call = match self.has_versions {
            true => call.query("versions", ""),
            false => call.query("list-type", "2"),
        };
        if with_details {
            call = call.query("metadata", "true").header(DETAILS, "true");
        }
        if self.with_imports {
            call = call.header(import::HEADER, ImportRequest::Copy.to_string());
        }
        match from {
            None => {}
            Some(PageMarker::Versions { key, id }) => {
                call = call.query("key-marker", key);
                if !id.is_empty() {
                    call = call.query("version-id-marker", id);
                }
            }
            Some(PageMarker::Objects { token }) => call = call.query("continuation-token", token),
        }
        let answer = self.client.send_xml(call).await?;
        expect(
            &answer,
            match self.has_versions {
                true => "ListVersionsResult",
                false => "ListBucketResult",
            },
        )?;
        let mut page = VersionPage::read(&answer);
        let is_wanted = |(key, _): &(String, Version)| key.starts_with(self.prefix);
        if prefix != self.prefix && !page.lines.iter().all(is_wanted) {
            page.lines.retain(is_wanted);
            page.next = None;
        }
        Ok(page)
    }
}

/// SeaweedFS uses a key as its continuation token. If that key is in the folder `PREFIX/`, it ends the
/// listing with the folder, and omits keys such as `PREFIX-old/a`. A shorter prefix avoids that.
fn prefix_to_request<'a>(prefix: &'a str, from: Option<&PageMarker>) -> &'a str {
    let mut shorter = prefix.chars();
    if let Some(PageMarker::Objects { token }) = from
        && token
            .strip_prefix(prefix)
            .is_some_and(|rest| rest.starts_with('/'))
    {
        shorter.next_back();
    }
    shorter.as_str()
}

impl VersionPage {
    pub fn read(answer: &Element) -> VersionPage {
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
                source: if is_marker {
                    ImportSource::from_marker_id(line.text_of("VersionId"))
                } else {
                    ImportSource::parse(line.text_of(import_source::ELEMENT))
                },
                details: Details::parse(line),
            };
            Some((name(line.text_of("Key")), version))
        });
        let lines = in_order(lines.collect());
        let token = answer.text_of("NextContinuationToken");
        let next = match answer.text_of("IsTruncated") {
            "true" if !token.is_empty() => Some(PageMarker::Objects {
                token: token.to_owned(),
            }),
            "true" => Some(PageMarker::Versions {
                key: name(answer.text_of("NextKeyMarker")),
                id: answer.text_of("NextVersionIdMarker").to_owned(),
            }),
            _ => None,
        };
        VersionPage { lines, next }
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
                let modified = Reverse(version.modified_ms);
                (!version.is_latest, modified, !version.is_marker)
            };
            one.cmp(other).then(newest_first(a).cmp(&newest_first(b)))
        });
    }
    lines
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
        let mut next = Some(PageMarker::Versions {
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
pub fn just_before(key: &str) -> String {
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
        let page = VersionPage::read(&Element::parse(xml).unwrap());
        let version = Version {
            id: "1".into(),
            etag: "e".into(),
            size: 5,
            modified_ms: 1_500,
            ..Version::default()
        };
        assert!(page.lines[0].1.is_marker && page.lines[0].1.is_latest);
        assert_eq!(page.lines[1], ("a+b".into(), version));
        let next = PageMarker::Versions {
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
    fn key_without_a_latest_version_is_accepted_if_its_times_descend() {
        for (lines, is_in_order) in [
            ([(1, true), (2, false)], true),
            ([(2, false), (1, false)], true),
            ([(1, false), (2, false)], false),
            ([(1, false), (1, true)], false),
        ] {
            let versions = lines
                .map(|(ms, is_latest)| line("", "", ms, is_latest).1)
                .into();
            let key = Key {
                versions,
                ..Key::default()
            };
            assert_eq!(key.is_in_order(), is_in_order, "{lines:?}");
        }
    }

    #[test]
    fn prefix_is_shortened_only_for_a_token_in_the_folder_of_that_name() {
        for (prefix, token, expected) in [
            ("a/bé", "a/bé/1", "a/b"),
            ("a/b", "a/b-old/1", "a/b"),
            ("a/", "a/1", "a/"),
            ("a", "YS8x", "a"),
            ("", "/1", ""),
        ] {
            let token = token.to_owned();
            let from = PageMarker::Objects { token };
            assert_eq!(prefix_to_request(prefix, Some(&from)), expected);
        }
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
