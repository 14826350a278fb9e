//! Where an imported version came from, so that a later import can tell it from a client's write. Pure.
//!
//! ```text
//!   1a2b3c4d.5e6f7a8b.0123456789abcdef.3f1e7c52-9d0b-…
//!   store    bucket   time and ETag    version ID, empty for a null version
//! ```
//! An object stores this before its record, as a protobuf field that other decoders skip. A delete
//! marker has no record, so it gets this as its version ID.
//!
//! Always true: a version that is derived from an imported one, such as a copy, has no source.

use std::fmt;

use bytes::Bytes;
use minikv_base::types::preserved::{Preserved, is_version_id};
use prost::encoding::{decode_varint, encode_varint};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

pub const HEADER: &str = "x-amz-minikv-import-source";
/// The same as an element of a version listing.
pub const ELEMENT: &str = "ImportSource";

/// Protobuf field 17, with a length-delimited value.
const TAG: [u8; 2] = [0x8A, 0x01];
const MARKER_PREFIX: &str = "import-";
const MAX_ID_BYTES: usize = 1_024;

/// Hashes of a store's address and of a bucket's name there.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SourceBucket {
    pub store: u32,
    pub name: u32,
}

impl SourceBucket {
    pub fn new(address: &str, name: &str) -> SourceBucket {
        SourceBucket {
            store: xxh3_64(address.as_bytes()) as u32,
            name: xxh3_64(name.as_bytes()) as u32,
        }
    }

    /// A short hash of something that was copied from this bucket.
    pub fn digest(self, text: &str) -> u32 {
        let seed = u64::from(self.store) << 32 | u64::from(self.name);
        xxh3_64_with_seed(text.as_bytes(), seed) as u32
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ImportSource {
    pub bucket: SourceBucket,
    /// Distinguishes the successive null versions of a key, and is 0 for other versions.
    pub write: u64,
    /// Empty for a null version.
    pub id: String,
}

impl ImportSource {
    /// `id` is `None` for a null version.
    pub fn new(bucket: SourceBucket, id: Option<&str>, modified_ms: u64, etag: &str) -> Self {
        ImportSource {
            bucket,
            write: id.map_or_else(|| xxh3_64_with_seed(etag.as_bytes(), modified_ms), |_| 0),
            id: id.unwrap_or_default().to_owned(),
        }
    }

    pub fn parse(text: &str) -> Option<ImportSource> {
        let mut fields = text.splitn(4, '.');
        let mut number = || u64::from_str_radix(fields.next()?, 16).ok();
        let bucket = SourceBucket {
            store: number()?.try_into().ok()?,
            name: number()?.try_into().ok()?,
        };
        let (write, id) = (number()?, fields.next()?.to_owned());
        let is_valid = id.len() <= MAX_ID_BYTES && id.bytes().all(|byte| byte.is_ascii_graphic());
        is_valid.then_some(ImportSource { bucket, write, id })
    }

    /// The source at the start of a version's `meta`, or after its preserved record.
    pub fn read(meta: &Bytes) -> Option<ImportSource> {
        if Preserved::is_in(meta) {
            return ImportSource::at_start(&Preserved::strip(meta));
        }
        ImportSource::at_start(meta)
    }

    fn at_start(bytes: &[u8]) -> Option<ImportSource> {
        let mut rest = bytes.strip_prefix(&TAG)?;
        let length = decode_varint(&mut rest).ok()?.try_into().ok()?;
        ImportSource::parse(str::from_utf8(rest.get(..length)?).ok()?)
    }

    pub fn followed_by(&self, record: &[u8]) -> Bytes {
        let (text, mut meta) = (self.to_string(), TAG.to_vec());
        encode_varint(text.len() as u64, &mut meta);
        [&meta, text.as_bytes(), record].concat().into()
    }

    /// The version ID of an imported delete marker. `None` if it would not be a valid ID.
    pub fn marker_id(&self) -> Option<String> {
        Some(format!("{MARKER_PREFIX}{self}")).filter(|id| is_version_id(id))
    }

    pub fn from_marker_id(id: &str) -> Option<ImportSource> {
        ImportSource::parse(id.strip_prefix(MARKER_PREFIX)?)
    }
}

impl fmt::Display for ImportSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SourceBucket { store, name } = self.bucket;
        write!(f, "{store:08x}.{name:08x}.{:x}.{}", self.write, self.id)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;
    use crate::object::record::ObjectRecord;

    #[test]
    fn stored_source_is_stable_and_other_decoders_skip_it() {
        let bucket = SourceBucket::new("http://old:9000", "photos");
        let null = ImportSource::new(bucket, None, 1_700_000_000_123, "e");
        assert_eq!(null.to_string(), "a079ddfd.691cc97d.ff5c7565eafe222d.");
        let source = ImportSource::new(bucket, Some("a.1"), 5, "e");
        let meta = source.followed_by(&ObjectRecord::default().encode());
        assert_eq!(meta, &b"\x8a\x01\x17a079ddfd.691cc97d.0.a.1"[..]);
        for meta in [Preserved::default().followed_by(&meta), meta] {
            assert_eq!(ImportSource::read(&meta).as_ref(), Some(&source));
            assert_eq!(ObjectRecord::decode(&meta), Ok(ObjectRecord::default()));
        }
        let id = source.marker_id().unwrap();
        assert_eq!(ImportSource::from_marker_id(&id), Some(source));
    }

    proptest! {
        #[test]
        fn source_is_rejected_or_round_trips(text in "([0-9a-f+]{0,9}\\.){0,4}\\PC{0,8}") {
            if let Some(source) = ImportSource::parse(&text) {
                prop_assert_eq!(ImportSource::read(&source.followed_by(b"x")), Some(source));
            }
        }
    }
}
