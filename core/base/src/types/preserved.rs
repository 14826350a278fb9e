//! The ID, time and ETag that an imported version had in another store.
//!
//! ```text
//!   TAG | length | Preserved | the gateway's own record
//! ```
//! This record is stored as a prefix of `Target.origin`, `Version.meta` and `Change.origin`.
//! The prefix is a protobuf field, which the gateway's decoders skip.
//!
//! Elsewhere: how it is applied and indexed (`minikv_state::preserved`).

use bytes::Bytes;
use prost::Message;

use crate::ids::VersionId;

/// The highest protobuf field number, with a length-delimited value.
const TAG: [u8; 5] = [0xFA, 0xFF, 0xFF, 0xFF, 0x0F];

/// The stored format. Field numbers must never change.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Preserved {
    /// `None` for a null version.
    #[prost(string, optional, tag = "1")]
    pub id: Option<String>,
    #[prost(uint64, tag = "2")]
    pub modified_ms: u64,
    /// Replaces the computed ETag. Only in entries.
    #[prost(string, optional, tag = "3")]
    pub etag: Option<String>,
    /// When the version was written to this store. Only in rows.
    #[prost(uint64, tag = "4")]
    pub imported_ms: u64,
}

impl Preserved {
    #[inline]
    pub fn is_in(bytes: &[u8]) -> bool {
        bytes.starts_with(&TAG)
    }

    /// The record at the start of `bytes`, if any.
    #[inline]
    pub fn read(bytes: &[u8]) -> Option<Preserved> {
        Preserved::decode_length_delimited(bytes.strip_prefix(&TAG)?).ok()
    }

    /// `bytes` without the record at its start, if any.
    pub fn strip(bytes: &Bytes) -> Bytes {
        if let Some(mut rest) = bytes.strip_prefix(&TAG)
            && Preserved::decode_length_delimited(&mut rest).is_ok()
        {
            return bytes.slice_ref(rest);
        }
        bytes.clone()
    }

    pub fn followed_by(&self, rest: &[u8]) -> Bytes {
        [&TAG[..], &self.encode_length_delimited_to_vec(), rest]
            .concat()
            .into()
    }

    /// The ID under which the version is indexed. `None` for a null version.
    pub fn alias(&self) -> Option<VersionId> {
        self.id.as_deref().map(alias_of)
    }
}

/// The ID that selects the version which clients know as `text`. Part of the format.
pub fn alias_of(text: &str) -> VersionId {
    VersionId::parse(text)
        .unwrap_or_else(|| VersionId(xxhash_rust::xxh3::xxh3_128(text.as_bytes())))
}

/// Whether `text` could be a version ID of some store. Plain words are not.
pub fn is_version_id(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-+/=:~".contains(&byte);
    let is_word = text
        .bytes()
        .all(|byte| !byte.is_ascii_digit() && !byte.is_ascii_uppercase());
    VersionId::parse(text).is_some()
        || ((16..=256).contains(&text.len()) && text.bytes().all(is_allowed) && !is_word)
}
