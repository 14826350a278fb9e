//! Transactions over several keys: checks and writes.

use std::time::Duration;

use bytes::Bytes;

use super::bucket::Bucket;
use super::version::{NewContent, NewVersion};
use crate::ids::VersionId;

/// A condition for the whole transaction. All checks must hold when it commits.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Check {
    pub bucket: Bucket,
    pub key: Bytes,
    pub must: KeyCondition,
}

/// A condition on the current version of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KeyCondition {
    /// The current version is an object, not a delete marker.
    BePresent,
    BeAbsent,
    HaveEtag(String),
    HaveVersion(VersionId),
}

pub struct TransactWrite {
    pub bucket: Bucket,
    /// At most one write for each key, unless all writes have the same key.
    pub key: Bytes,
    pub change: TransactChange,
}

#[allow(
    clippy::large_enum_variant,
    reason = "most changes are puts, and few are in memory at a time"
)]
pub enum TransactChange {
    Put(NewVersion, NewContent),
    /// Deletes the current version, or creates a delete marker if the bucket has versioning.
    Delete,
    /// Restarts the TTL, or removes it. Requires cluster version 20.
    Renew(Option<Duration>),
}
