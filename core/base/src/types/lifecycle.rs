//! Lifecycle rules: the core scans and deletes versions, and the gateway decides which ones are
//! due.
//!
//! ```text
//!   bucket's settings --rules--> Rules                              gateway, which understands the settings
//!   a stored version --due--> Due                                   gateway, a pure function
//!   Due --entry--> deleted, if the version is still the same        core
//! ```
//! Always true: the core does not read rules, tags or metadata. It only passes them on.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::Bucket;

/// The `meta` of a delete marker that an expiration of all versions has written. It is the protobuf
/// field 2^29 - 2, which the gateway's decoders skip.
pub const ENDS_HISTORY: &[u8] = &[0xF0, 0xFF, 0xFF, 0xFF, 0x0F, 0x01];

/// Interprets the gateway's own encoding of buckets and versions.
pub trait Lifecycle: Send + Sync + Debug {
    /// The rules of a bucket, if any. If they cannot be read, nothing in the bucket expires.
    fn rules(&self, bucket: &Bucket) -> Result<Option<Arc<dyn Rules>>, UnreadableRules>;

    /// Length of a day. Versions become due at the beginning of a day, counted from 1970, never within one.
    fn day(&self) -> Duration;
}

/// Why a bucket's rules cannot be read. Reported in `LifecycleCounts::trouble`.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct UnreadableRules(pub String);

/// The rules of one bucket, as pure functions.
pub trait Rules: Send + Sync {
    /// Rules apply only to keys with one of these prefixes. They are sorted, and none is a prefix
    /// of another.
    fn prefixes(&self) -> Vec<Bytes>;

    /// False if no version can ever be due, which saves scanning them.
    fn expires_versions(&self) -> bool {
        true
    }

    /// Whether a version must be deleted.
    fn due(&self, now_ms: u64, version: &StoredVersion<'_>) -> Option<Due>;

    /// Whether all versions of a key must be deleted, given its newest one.
    fn ends_history(&self, _now_ms: u64, _newest: &StoredVersion<'_>) -> bool {
        false
    }

    /// Whether an open upload must be aborted.
    fn upload_is_due(&self, now_ms: u64, key: &[u8], created_ms: u64) -> bool;
}

#[derive(Clone, Copy, Debug)]
pub struct StoredVersion<'a> {
    pub key: &'a [u8],
    pub modified_ms: u64,
    /// Stored bytes.
    pub size: u64,
    /// The gateway's own encoding.
    pub meta: &'a Bytes,
    /// The gateway's own encoding.
    pub tags: &'a Bytes,
    pub rank: Rank,
}

/// The position of a version among those of its key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rank {
    /// The current object.
    Newest,
    /// The newest version is a delete marker, and there is no other version.
    LoneMarker,
    /// The newest version is a delete marker, and there are older versions.
    HidingMarker,
    Noncurrent {
        /// When the next newer version was written.
        since_ms: u64,
        /// Number of versions with content between this and the newest.
        newer: u32,
        /// Whether this version is a delete marker.
        marker: bool,
    },
}

/// The decision that a version must be deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Due {
    /// Delete the version only if at least this many versions with content are still between it and
    /// the newest.
    pub newer: u32,
}

/// Counters since the process started. A *walk* scans one bucket in one group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LifecycleCounts {
    pub walks: u64,
    /// Wall-clock time at which the last walk ended, or 0 if none has.
    pub last_walk_ms: u64,
    /// Versions and uploads that were checked.
    pub seen: u64,
    /// Objects that were deleted, or hidden behind a marker.
    pub objects: u64,
    /// Noncurrent versions that were deleted.
    pub noncurrent: u64,
    /// Lone delete markers that were deleted.
    pub markers: u64,
    /// Uploads that were aborted.
    pub uploads: u64,
    /// Items that were due, but changed before the entry was applied.
    pub overtaken: u64,
    /// Items that are due, but protected by object lock. They are checked again a day later.
    pub protected: u64,
    /// Items that are due, but delayed, for example by a transaction. They are checked again in the
    /// next round.
    pub waiting: u64,
    /// Buckets whose rules cannot be read, as of the last round. Nothing in them expires.
    pub trouble: Vec<String>,
}
