//! Reads the source's listing key by key, while clients keep changing it.
//!
//! A version marker is unreliable once its version is deleted: MinIO then repeats the key's versions,
//! or applies the marker to the next key and skips that. A page therefore resumes after the last
//! complete key. Only a key that fills a whole page needs version markers.
//!
//! Always true:
//! * a deleted marker never hides another key;
//! * a listing that loops is reported as an error.

use std::collections::{BTreeSet, VecDeque};

use minikv_service::outbound::copy::seaweedfs_versions_folder;

use super::listing::{BucketListing, Key, PageMarker, Version, VersionPage};
use super::transfer::is_from_source;
use minikv_client::exit::{Exit, Failure};

/// How often a key that spans pages is listed again because it has changed.
const MAX_RESTARTS: u32 = 10;
const PAGE_LINES: usize = 1_000;
/// MinIO appends the ID of its cached listing to a key marker. Without it, each page starts a new scan.
pub const CACHE_SUFFIX: &str = "[minio_cache:";

impl<'a> BucketListing<'a> {
    pub fn keys(self) -> KeyIterator<'a> {
        KeyIterator {
            listing: self,
            complete: VecDeque::new(),
            next: None,
            began: false,
            last_key: None,
            cut_after: None,
            circle: CycleDetector::default(),
        }
    }

    /// The versions of one key as they are listed now, newest first.
    pub async fn versions_of(&self, key: &str) -> Result<Vec<Version>, Failure> {
        let (mut versions, is_truncated) = self.first_page(key, key).await?;
        if is_truncated && let Some(folder) = seaweedfs_versions_folder(key) {
            let (newer, _) = self.first_page(&folder, key).await?;
            versions.retain(|version| newer.iter().all(|known| known.id != version.id));
            versions = [newer, versions].concat();
        }
        Ok(versions)
    }

    /// The versions of `key` on the first page for `prefix`, and whether more pages follow.
    async fn first_page(&self, prefix: &str, key: &str) -> Result<(Vec<Version>, bool), Failure> {
        let mut keys = BucketListing {
            prefix,
            with_details: false,
            ..*self
        }
        .keys();
        let page = Box::pin(keys.next_page()).await?;
        let found = page.into_iter().find(|found| found.name == key);
        Ok((found.unwrap_or_default().versions, keys.next.is_some()))
    }

    /// The version with the ID of `version`, as it is listed now.
    pub async fn find(&self, key: &str, version: &Version) -> Result<Option<Version>, Failure> {
        let mut versions = self.versions_of(key).await?.into_iter();
        Ok(versions.find(|now| now.id == version.id && now.is_marker == version.is_marker))
    }

    /// Whether reading a version failed because it was deleted. While MinIO has yet to replicate a
    /// deletion, it responds with 404, 405 or 500. If the listing fails too, `failure` stands.
    pub(crate) async fn was_deleted(
        &self,
        key: &str,
        version: &Version,
        failure: &Failure,
    ) -> bool {
        is_from_source(failure)
            && matches!(failure.exit, Exit::NotFound | Exit::Failure)
            && matches!(self.find(key, version).await, Ok(None))
    }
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

pub struct KeyIterator<'a> {
    listing: BucketListing<'a>,
    complete: VecDeque<Key>,
    next: Option<PageMarker>,
    began: bool,
    last_key: Option<String>,
    /// The last key so far, if a whole page of keys follows it that MinIO omits. MinIO ends the listing there.
    pub cut_after: Option<String>,
    circle: CycleDetector,
}

impl KeyIterator<'_> {
    pub async fn next(&mut self) -> Result<Option<Key>, Failure> {
        self.fill().await?;
        Ok(self.complete.pop_front())
    }

    /// The keys of the next page. Empty at the end of the listing.
    pub async fn next_page(&mut self) -> Result<VecDeque<Key>, Failure> {
        self.fill().await?;
        Ok(std::mem::take(&mut self.complete))
    }

    async fn fill(&mut self) -> Result<(), Failure> {
        while self.complete.is_empty() && (!self.began || self.next.is_some()) {
            self.advance().await?;
            self.began = true;
        }
        Ok(())
    }

    async fn advance(&mut self) -> Result<(), Failure> {
        for restarts in 0..=MAX_RESTARTS {
            let VersionPage { lines, mut next } = self.listing.page(self.next.as_ref()).await?;
            let repeats = match lines.first() {
                Some(first) => restarts == 0 && self.circle.closes(first),
                // For an empty page, only the continuation marker can reveal a loop.
                None => next.is_some() && next == self.next,
            };
            if repeats {
                break;
            }
            let mut keys = by_key(lines, next.as_ref());
            // Some stores include the marker's own key.
            keys.retain(|key| Some(&key.name) != self.last_key.as_ref());
            if !keys.is_empty() {
                self.cut_after = None;
            }
            if let Some(marker @ PageMarker::Versions { key: sent, .. }) = &next
                && let Some(mut last) = keys.pop_back()
            {
                let suffix = cache_suffix(sent, &last.name);
                if keys.is_empty() {
                    if !self.read_rest(&mut last, marker.clone()).await? {
                        if restarts < MAX_RESTARTS {
                            continue;
                        }
                        let what = format!(
                            "the versions of {} keep changing while they are listed",
                            last.name
                        );
                        return Err(
                            Failure::new(Exit::Failure, what).fix("run the same command again")
                        );
                    }
                    if !suffix.is_empty() && last.versions.len() < PAGE_LINES {
                        self.cut_after = Some(last.name.clone());
                    }
                    keys.push_back(last);
                }
                next = keys.back().map(|key| PageMarker::Versions {
                    key: format!("{}{suffix}", key.name),
                    id: String::new(),
                });
            }
            if let Some(last) = keys.back() {
                self.last_key = Some(last.name.clone());
            }
            (self.complete, self.next) = (keys, next);
            return Ok(());
        }
        let what = format!("the listing of {} repeats itself", self.listing.bucket);
        Err(Failure::new(Exit::Failure, what))
    }

    /// Adds the versions of `key` that follow `marker`. Returns `false` if a marker has lost its position.
    async fn read_rest(&self, key: &mut Key, mut marker: PageMarker) -> Result<bool, Failure> {
        let mut ids: BTreeSet<_> = key
            .versions
            .iter()
            .map(|version| version.id.clone())
            .collect();
        loop {
            let page = match self.listing.page(Some(&marker)).await {
                Err(failure) if failure.code.as_deref() == Some("InvalidArgument") => {
                    return Ok(false);
                }
                page => page?,
            };
            for (name, version) in page.lines {
                if name != key.name {
                    return Ok(true);
                }
                if version.is_latest || !ids.insert(version.id.clone()) {
                    return Ok(false);
                }
                key.versions.push(version);
            }
            match page.next {
                Some(next) if next != marker => marker = next,
                next => return Ok(next.is_none()),
            }
        }
    }
}

fn cache_suffix<'a>(marker: &'a str, key: &str) -> &'a str {
    let suffix = marker.strip_prefix(key);
    suffix
        .filter(|suffix| suffix.starts_with(CACHE_SUFFIX))
        .unwrap_or_default()
}

fn by_key(lines: Vec<(String, Version)>, next: Option<&PageMarker>) -> VecDeque<Key> {
    let mut keys = VecDeque::<Key>::new();
    for (name, version) in lines {
        match keys.back_mut() {
            Some(key) if key.name == name => key.versions.push(version),
            _ => keys.push_back(Key {
                name,
                versions: vec![version],
            }),
        }
    }
    // The key at which the page was cut must be the last, even if delete markers were listed after it.
    if let (Some(PageMarker::Versions { key, .. }), Some(last)) = (next, keys.back())
        && *key != last.name
        && cache_suffix(key, &last.name).is_empty()
    {
        keys.make_contiguous()
            .sort_by(|one, other| one.name.cmp(&other.name));
    }
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(key: &str) -> (String, Version) {
        (key.into(), Version::default())
    }

    #[test]
    fn key_at_which_the_page_was_cut_comes_last() {
        let next = PageMarker::Versions {
            key: "z".into(),
            id: "1".into(),
        };
        let keys = by_key(["b", "z", "a"].map(line).into(), Some(&next));
        assert!(keys.iter().map(|key| key.name.as_str()).eq(["a", "b", "z"]));
    }

    #[test]
    fn listing_cycle_is_detected() {
        for (before, length) in [(0, 1), (1, 2), (7, 5)] {
            let mut circle = CycleDetector::default();
            let mut pages = (0..before + length).chain((0..100).map(|at| before + at % length));
            let found = pages.position(|page| circle.closes(&line(&page.to_string())));
            assert!(found.is_some(), "{before} {length}");
        }
        let mut circle = CycleDetector::default();
        assert!(!(0..1_000).any(|page| circle.closes(&line(&page.to_string()))));
    }
}
