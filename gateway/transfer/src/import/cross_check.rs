//! Checks the source's version listing against its object listing.
//!
//! SeaweedFS fills a page in the order of its directory tree, but resumes in the order of keys. If a
//! page ends within `photos/`, it never lists the versions of `photos-old/a`. Its object listing has
//! that key, though out of order. Both listings are therefore read side by side, and only the keys that
//! one has reached before the other are remembered.
//!
//! Always true:
//! * each key of the object listing is either in a page of versions or among the missed keys;
//! * memory does not grow with the bucket. A key that had to be forgotten counts as missed, and is
//!   compared with its copy a second time.
//!
//! Elsewhere: copying a missed key (`keys`).

use std::collections::{BTreeMap, VecDeque};

use tokio::sync::mpsc::Sender;

use super::key_iterator::KeyIterator;
use super::listing::{BucketListing, Key, Version};
use super::minio;
use super::transfer::at_source;
use minikv_client::exit::{Exit, Failure};

const MAX_UNMATCHED: usize = 20_000;
/// The listing pauses at this many missed keys, until they have been taken.
const MAX_MISSED: usize = 1_000;

#[derive(Default)]
struct Comparison {
    /// The newest time and ETag of the keys that only the version listing has shown so far.
    unmatched: BTreeMap<String, (u64, String)>,
    missed: BTreeMap<String, Version>,
    /// The greatest key of the version listing so far.
    listed_through: String,
    pages: u64,
    last_object: String,
    is_unsorted: bool,
}

impl Comparison {
    fn add_versions(&mut self, page: &VecDeque<Key>) {
        self.pages += u64::from(!page.is_empty());
        for key in page {
            if key.name > self.listed_through {
                self.listed_through.clone_from(&key.name);
            }
            self.missed.remove(&key.name);
            if let Some(newest) = key.versions.first() {
                let identity = (newest.modified_ms, newest.etag.clone());
                self.unmatched.insert(key.name.clone(), identity);
            }
        }
        while self.unmatched.len() > MAX_UNMATCHED {
            self.unmatched.pop_first();
        }
    }

    fn add_object(&mut self, key: Key) {
        self.is_unsorted |= key.name < self.last_object;
        self.last_object.clone_from(&key.name);
        let current = key.versions.into_iter().next().unwrap_or_default();
        let listed = self.unmatched.remove(&key.name);
        // The version listing can also omit only the newer versions of a key.
        if listed.is_none_or(|(ms, etag)| ms < current.modified_ms && etag != current.etag) {
            self.missed.insert(key.name, current);
        }
    }
}

pub struct CheckedListing<'a> {
    keys: KeyIterator<'a>,
    has_ended: bool,
    /// `None` once the check has ended, or if `keys` is itself the object listing.
    objects: Option<KeyIterator<'a>>,
    /// An object that `keys` has yet to reach.
    ahead: Option<Key>,
    comparison: Comparison,
    doubts: Vec<Failure>,
}

impl<'a> CheckedListing<'a> {
    pub fn new(listing: BucketListing<'a>, is_trusted: bool) -> CheckedListing<'a> {
        let objects = BucketListing {
            has_versions: false,
            with_details: false,
            ..listing.clone()
        };
        CheckedListing {
            objects: (listing.has_versions && !is_trusted).then(|| objects.keys()),
            keys: listing.keys(),
            has_ended: false,
            ahead: None,
            comparison: Comparison::default(),
            doubts: Vec::new(),
        }
    }

    pub fn is_done(&self) -> bool {
        self.has_ended && self.objects.is_none()
    }

    /// The reasons why the finished listing may be incomplete.
    pub fn into_doubts(mut self) -> Vec<Failure> {
        let cut = self.keys.cut_after.as_deref().map(minio::cut_listing);
        self.doubts.extend(cut);
        self.doubts
    }

    /// The missed keys, each with its entry in the object listing.
    pub(crate) fn take_missed(&mut self) -> BTreeMap<String, Version> {
        std::mem::take(&mut self.comparison.missed)
    }

    /// Sends the keys page by page, so that the source lists while the receiver works. Also ends after
    /// an error, when the receiver is dropped, and when the missed keys must be taken.
    pub async fn read_ahead(&mut self, pages: Sender<Result<VecDeque<Key>, Failure>>) {
        while !self.is_done()
            && self.comparison.missed.len() < MAX_MISSED
            && let Ok(slot) = pages.reserve().await
        {
            let page = match self.keys.next_page().await {
                Ok(page) => page,
                Err(failure) => return slot.send(Err(failure)),
            };
            self.has_ended = page.is_empty();
            if self.objects.is_some() {
                self.comparison.add_versions(&page);
                let compared = self.compare().await;
                if let Err(failure) = compared {
                    self.abandon_check(failure);
                }
            }
            slot.send(Ok(page));
        }
    }

    /// Reads the object listing as far as the version listing has come.
    async fn compare(&mut self) -> Result<(), Failure> {
        while self.comparison.missed.len() < MAX_MISSED {
            if let (None, Some(objects)) = (&self.ahead, &mut self.objects) {
                self.ahead = objects.next().await?;
            }
            match self.ahead.take() {
                Some(key) if self.has_ended || key.name <= self.comparison.listed_through => {
                    self.comparison.add_object(key);
                }
                Some(key) => {
                    self.ahead = Some(key);
                    break;
                }
                None => {
                    self.end_check();
                    break;
                }
            }
        }
        Ok(())
    }

    fn end_check(&mut self) {
        self.objects = None;
        if self.comparison.is_unsorted && self.comparison.pages > 1 {
            let what = "the source lists keys out of order; all current objects were found, but older versions and deleted keys may be missing";
            let fix = "if you need them, see docs/guides/import.md#garage-and-seaweedfs before you retire the source";
            self.doubts.push(Failure::new(Exit::Failure, what).fix(fix));
        }
    }

    /// The copying continues.
    fn abandon_check(&mut self, mut failure: Failure) {
        self.objects = None;
        failure.what = format!(
            "cannot list objects to check that none is missing: {}",
            failure.what
        );
        if failure.exit == Exit::Denied {
            failure = failure.fix("grant s3:ListBucket at the source");
        }
        self.doubts.push(at_source(failure));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str, modified_ms: u64) -> Key {
        Key {
            name: name.to_owned(),
            versions: vec![Version {
                modified_ms,
                etag: modified_ms.to_string(),
                ..Version::default()
            }],
        }
    }

    #[test]
    fn object_is_missed_unless_the_version_listing_has_it_or_a_newer_version() {
        let mut comparison = Comparison::default();
        comparison.add_versions(&[key("a-b", 1), key("a/1", 2), key("c", 1)].into());
        for object in [key("a/1", 1), key("a-b", 1), key("a.txt", 1), key("c", 2)] {
            comparison.add_object(object);
        }
        assert!(comparison.missed.keys().eq(["a.txt", "c"]));
        assert!(comparison.is_unsorted && comparison.unmatched.is_empty());
    }

    #[test]
    fn key_that_is_forgotten_to_save_memory_counts_as_missed() {
        let mut comparison = Comparison::default();
        let keys = || (0..=MAX_UNMATCHED).map(|number| key(&format!("{number:06}"), 1));
        comparison.add_versions(&keys().collect());
        assert_eq!(comparison.unmatched.len(), MAX_UNMATCHED);
        keys().for_each(|object| comparison.add_object(object));
        assert!(comparison.missed.keys().eq(["000000"]));
    }
}
