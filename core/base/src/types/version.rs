//! Object versions: the inputs and results of writes, and the results of reads.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;

use super::content::{ChunkRun, Content, Copies};
use super::error::KvError;
use super::lock::Lock;
use super::revision::Revision;
use crate::ids::{BucketId, StageId, VersionId};

/// A client's preconditions. They are checked against the current version of the key when the entry
/// is applied.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Conditions {
    /// `If-Match`: the object must have one of these ETags (without quotes; `*` matches any). If
    /// there is no object, the result is `NoSuchKey`.
    pub if_match: Option<Vec<String>>,
    /// `If-None-Match`: there must be no object with one of these ETags (`*`: any).
    pub if_none_match: Option<Vec<String>>,
    /// `x-amz-if-match-size` (DeleteObject).
    pub if_match_size: Option<u64>,
    /// `x-amz-if-match-last-modified-time` (DeleteObject), milliseconds.
    pub if_match_modified_ms: Option<u64>,
    /// The object must have this revision. If there is no object, the result is `NoSuchKey`.
    /// Requires cluster version 5.
    pub if_match_revision: Option<Revision>,
    /// This request must have no receipt yet, and gets one. Requires cluster version 20.
    pub request: Option<Box<super::IdempotentRequest>>,
}

impl Conditions {
    /// Whether the write is the same for every state of its key.
    pub fn ignore_key(&self) -> bool {
        let only_request = Conditions {
            request: self.request.clone(),
            ..Conditions::default()
        };
        *self == only_request
    }
}

/// A version to be written. The core reads only ETag, size, lock and time to live.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NewVersion {
    /// Without quotes.
    pub etag: String,
    /// Length of the content.
    pub size: u64,
    /// The gateway's own encoding of headers, user metadata, checksums and owner. At most 16 KiB.
    pub meta: Bytes,
    /// The gateway's own encoding of attributes that may change without a new version
    /// (`Kv::set_tags`). At most 16 KiB.
    pub tags: Bytes,
    /// As requested by the client. The bucket's default is added when the version is written. Parts
    /// have no lock.
    pub lock: Lock,
    /// The time to live, after which the key is deleted unless it is renewed (`Kv::renew`) or
    /// overwritten first. `None` means no expiry. In a stored version, this is the most recently
    /// requested TTL, and is set only on the newest version.
    pub ttl: Option<Duration>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum VersionSelector {
    /// The newest version.
    #[default]
    Current,
    Null,
    Id(VersionId),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Version {
    pub bucket: BucketId,
    pub key: Bytes,
    /// The version ID. Null versions have one too, but clients see it only if `is_null` is false.
    pub id: VersionId,
    /// Clients see the version ID as "null".
    pub is_null: bool,
    pub is_latest: bool,
    /// Whether this version is a delete marker, which has no content.
    pub is_delete_marker: bool,
    /// Milliseconds since 1970. A newer version of the key never has an earlier time.
    pub modified_ms: u64,
    /// The version's attributes, as the gateway wrote them.
    pub new: NewVersion,
    /// Number of parts; 0 unless it was a multipart upload.
    pub parts: u32,
    /// Identifies the version's data. Only the core reads this field.
    pub content: Content,
}

/// The version that a write created.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Written {
    pub id: VersionId,
    /// Whether clients see the version ID as "null". If so, they get a version header only if
    /// versioning is enabled or suspended.
    pub is_null: bool,
    pub modified_ms: u64,
}

/// The result of a delete.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Deleted {
    /// The delete marker that was created.
    pub marker: Option<VersionId>,
    /// Clients see the marker's version ID as "null".
    pub marker_is_null: bool,
    /// The permanently removed version was a delete marker.
    pub removed_marker: bool,
    /// Whether a version existed before the delete.
    pub existed: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum NewContent {
    /// Content of at most 64 KiB, stored as the payload of the entry.
    Inline(Bytes),
    Staged(Staged),
}

/// A complete stage: every chunk is durable, but invisible to readers. It must be claimed by a put
/// or a part, or abandoned.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Staged {
    pub stage: StageId,
    pub run: ChunkRun,
    /// The nodes that have the chunks, in the order of the chunks, without gaps. For a body that went
    /// straight to drives, it is opaque: pass it on unchanged.
    pub copies: Vec<Copies>,
}

/// Verified bytes of a version, in order. After an error the stream ends, and the client's connection must be reset.
pub type ContentStream = BoxStream<'static, Result<Bytes, KvError>>;

pub type ByteRange = Range<u64>;
