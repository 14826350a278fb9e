//! The revision of a key, which clients of the key-value API compare and send back.

use std::fmt;

use bytes::Bytes;

use super::version::{Version, Written};
use crate::ids::{BucketId, VShard, VersionId};

/// A number that increases with every write of a key, even across deletes: of two revisions of one
/// key, the higher is newer. Revisions of different keys are not comparable.
///
/// Clients see 16 lowercase hex digits. Like the version ID, it is the sequence number within the
/// shard, but unlike the ID it can be compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Revision(pub u64);

impl Revision {
    /// The revision of a version written by this store.
    pub fn of(id: VersionId) -> Revision {
        Revision(id.seq())
    }

    /// The ID of the key's version with this revision, for conditions and reads. The version may
    /// not exist.
    pub fn version_of(self, bucket: BucketId, key: &Bytes) -> VersionId {
        VersionId::seal(VShard::of(bucket, key), self.0)
    }

    /// Parses a revision. Returns `None` unless `text` is exactly what `Display` writes.
    pub fn parse(text: &str) -> Option<Revision> {
        let digits =
            text.len() == 16 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        digits
            .then(|| u64::from_str_radix(text, 16).ok())
            .flatten()
            .map(Revision)
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl Version {
    pub fn revision(&self) -> Revision {
        Revision::of(self.id)
    }
}

impl Written {
    pub fn revision(&self) -> Revision {
        Revision::of(self.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client keeps revisions in its own records, as text.
    #[test]
    fn revision_round_trips_as_text() {
        let revision = Revision(0x2a_1000);
        assert_eq!(revision.to_string(), "00000000002a1000");
        assert_eq!(Revision::parse("00000000002a1000"), Some(revision));
        for wrong in [
            "",
            "2a1000",
            "00000000002A1000",
            "+0000000002a1000",
            "000000000002a1000",
            "\"0000000002a100\"",
        ] {
            assert_eq!(Revision::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn revision_identifies_the_version_it_came_from() {
        let (bucket, key) = (BucketId(7), Bytes::from_static(b"jobs/1"));
        for revision in [Revision(0), Revision(0x2a_1000), Revision(u64::MAX)] {
            let id = revision.version_of(bucket, &key);
            assert_eq!(Revision::of(id), revision);
            assert_eq!(id.open(VShard::of(bucket, &key)), Some(revision.0));
        }
    }
}
