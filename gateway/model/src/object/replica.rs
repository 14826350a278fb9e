//! The replica mark: metadata that records the source of a replicated object.
//!
//! ```text
//!   x-amz-meta-minikv-replica: 0f3a…(store)-7(bucket)-00000000002a1000(revision)-9c41…(for this key)
//! ```
//! Every S3 store keeps metadata, so the destination can be queried for what it already has. If the
//! mark does not fit in the metadata, it is stored as a tag.
//!
//! Always true:
//! * of two marks with the same source on one key, the one with the higher revision is newer;
//! * a mark is valid only for the bucket and key that it was created for. A copy elsewhere is an
//!   independent object, and is replicated further.

use minikv_base::ids::BucketId;
use minikv_base::types::Revision;
use sha2::{Digest, Sha256};

use super::etag::hex;
use super::metadata::UserMetadata;
use super::tags::Tags;

/// The mark's metadata name, without `x-amz-meta-`.
pub const NAME: &str = "minikv-replica";
/// The header that carries the mark.
pub const HEADER: &str = "x-amz-meta-minikv-replica";
/// Identifies a DELETE that replicates a delete marker, which has no metadata for a mark.
pub const MARKER_HEADER: &str = "x-minikv-replica";
/// The number of digits of the store ID in a mark.
const STORE_DIGITS: usize = 16;

/// A globally unique bucket identifier.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaSource(String);

impl ReplicaSource {
    pub fn new(store: &str, bucket: BucketId) -> ReplicaSource {
        let store = store.get(..STORE_DIGITS).unwrap_or(store);
        ReplicaSource(format!("{store}-{:x}", bucket.0))
    }

    /// The mark for a version's copy in another bucket.
    pub fn mark(&self, revision: Revision, bucket: &str, key: &str) -> String {
        let made = format!("{}-{revision}", self.0);
        let check = check(&made, bucket, key);
        format!("{made}-{check}")
    }

    /// The revision in a mark, if the mark came from this source.
    pub fn revision(&self, mark: &str, bucket: &str, key: &str) -> Option<Revision> {
        let made = whole(mark, bucket, key)?;
        Revision::parse(made.strip_prefix(self.0.as_str())?.strip_prefix('-')?)
    }
}

/// The revision in a mark that any store created for its bucket with the ID `source`.
pub fn revision_in_any_store(
    mark: &str,
    source: BucketId,
    bucket: &str,
    key: &str,
) -> Option<Revision> {
    let (store, _) = mark.split_once('-')?;
    ReplicaSource::new(store, source).revision(mark, bucket, key)
}

fn check(made: &str, bucket: &str, key: &str) -> String {
    let digest = Sha256::digest(format!("{made} {bucket}/{key}"));
    hex(&digest[..8])
}

/// The mark without its check digits, if it was created for this key.
fn whole<'a>(mark: &'a str, bucket: &str, key: &str) -> Option<&'a str> {
    let (made, found) = mark.rsplit_once('-')?;
    (check(made, bucket, key) == found).then_some(made)
}

/// Whether an object is a replica, from any source.
pub fn is_replica(metadata: &UserMetadata, bucket: &str, key: &str) -> bool {
    let mut marks = metadata.iter().filter(|(name, _)| *name == NAME);
    marks.any(|(_, mark)| whole(mark, bucket, key).is_some())
}

/// Whether an object is a replica whose mark is a tag.
pub fn is_tagged_replica(tags: &Tags, bucket: &str, key: &str) -> bool {
    let mut marks = tags.iter().filter(|(name, _)| *name == NAME);
    marks.any(|(_, mark)| whole(mark, bucket, key).is_some())
}

/// Removes the mark, because an object derived from a replica is independent.
pub fn without_mark(metadata: UserMetadata) -> UserMetadata {
    if metadata.iter().all(|(name, _)| name != NAME) {
        return metadata;
    }
    let others = metadata.iter().filter(|(name, _)| *name != NAME);
    let pair = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
    UserMetadata::stored(others.map(pair).collect())
}

/// As `without_mark`, for a mark that is a tag.
pub fn without_mark_tag(tags: &Tags) -> Tags {
    let others = tags.iter().filter(|(name, _)| *name != NAME);
    let pair = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
    Tags::stored(others.map(pair).collect())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const STORE: &str = "0123456789abcdef0123456789abcdef";

    /// Stores keep marks for years.
    #[test]
    fn mark_format_is_stable() {
        let mark =
            ReplicaSource::new(STORE, BucketId(26)).mark(Revision(0x2a_1000), "photos", "a/ä");
        assert!(
            mark.starts_with("0123456789abcdef-1a-00000000002a1000-"),
            "{mark}"
        );
        assert_eq!(mark.len(), 16 + 1 + 2 + 1 + 16 + 1 + 16);
    }

    /// Copying a replica with its metadata creates a new object.
    #[test]
    fn mark_is_valid_only_for_its_key_and_source() {
        let (here, other) = (
            ReplicaSource::new(STORE, BucketId(1)),
            ReplicaSource::new(STORE, BucketId(11)),
        );
        let mark = here.mark(Revision(5), "photos", "a");
        assert_eq!(here.revision(&mark, "photos", "a"), Some(Revision(5)));
        assert_eq!(other.revision(&mark, "photos", "a"), None);
        assert_eq!(here.revision(&mark, "photos", "b"), None);
        assert_eq!(here.revision("", "photos", "a"), None);
        let in_any_store = |id| revision_in_any_store(&mark, BucketId(id), "photos", "a");
        assert_eq!([1, 11].map(in_any_store), [Some(Revision(5)), None]);
        let metadata = |value: &str| {
            let pairs = [(NAME, value), ("other", "x")];
            let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
            UserMetadata::new(pairs.to_vec()).unwrap()
        };
        assert!(is_replica(&metadata(&mark), "photos", "a"));
        assert!(!is_replica(&metadata(&mark), "photos", "copy"));
        assert!(!is_replica(&metadata("x-y"), "photos", "a"));
        let left = without_mark(metadata(&mark));
        assert_eq!(left.iter().collect::<Vec<_>>(), [("other", "x")]);
    }
}
