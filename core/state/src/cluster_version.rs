//! The cluster version: which kinds and fields of entries all nodes of a cluster can read.
//!
//! An unknown kind of entry stops a replica, and an unknown field makes its rows diverge. So a new
//! kind or field is written only after group 0 has committed a version that includes it. By then,
//! every node has recorded on its disk that no older build may use it (`node::cluster::upgrade`).
//!
//! ```text
//!   version 1   everything that was written before there was a cluster version
//!   version 2   `GiveUpNodes`
//!   version 3   users, access keys and policies (`identity`), tenants that are deleted, quotas (`quota_share`)
//!   version 4   `SetTags.replaces`
//!   version 5   the feed of changes, times to live (`ttl`), conditions on a revision (`Conditions.if_match_seq`)
//!   version 6   changes record what the removal of a version uncovers (`KeepChanges.record_uncovered`)
//!   version 7   changes record who requested them (`Target.origin`); gateway settings that an older build would ignore
//!   version 8   drives and packs
//!   version 9   `ExpireBatch`
//!   version 10  user groups, identity providers, and new fields of users and access keys
//!   version 11  website configurations of buckets
//!   version 12  corrections of a group's time
//!   version 13  appendable packs
//!   version 14  small objects in packs; records of who placed fragments
//!   version 15  the key index; pages that replicas compute; long entries of puts; rate limits of tenants
//!   version 16  imported version IDs and times; broker targets; a key ring protected by a KMS
//!   version 17  spare stages
//!   version 18  bucket snapshots
//!   version 19  suspended tenants
//!   version 20  moves from MinIO; block checksums in the frames of the log
//!                receipts; renewals in transactions; sequences of writes
//!                shared checks, reservations and positions of transactions (`txn_order`)
//!                MinIO's lifecycle actions (`Expire.ends_history`, `Expire.under_marker`)
//!                `DeleteVersions`; `Expire.newer` in an `ExpireBatch`
//! ```
//! This build may write everything up to version 19 from its start, because every store migrates to
//! that version (`node::migration`).
//!
//! To add a kind or a field: raise `NEWEST`, return its version from `needed_by`, and check
//! `ClusterCache::may_write` before using it.
//!
//! Always true: the version of a cluster only rises, and never above what its nodes can read.

use minikv_proto::{entry as wire, row};
use minikv_storage::engine::{EngineError, View};

use super::entry::Body;
use super::lifecycle::is_of_history;
use super::write_set::decode;
use super::{keys, read, receipts};

/// See the file header.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    /// The version of a cluster that has no version row.
    pub const FIRST: ClusterVersion = ClusterVersion(1);
    /// The version of release 0.6. Every node and gateway of a cluster must be able to read it.
    pub const OLDEST: ClusterVersion = ClusterVersion(19);
    /// The version of release 0.7.
    pub const V20: ClusterVersion = ClusterVersion(20);
    /// The newest version that this build can read.
    pub const NEWEST: ClusterVersion = ClusterVersion::V20;
}

impl std::fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// In a store that was created with this version, MinIO's admin API uses MinIO's policy dialect.
pub const POLICY_DIALECTS: ClusterVersion = ClusterVersion(7);
/// In a store that was created with this version, data directory snapshots include the master keys.
pub const KEYS_IN_SNAPSHOTS: ClusterVersion = ClusterVersion(14);

/// The version that a cluster must have before this may be proposed. `apply` must not depend on it.
pub fn needed_by(body: &Body) -> ClusterVersion {
    match body {
        // No build has ever proposed these entries. The first build that does must introduce a new
        // cluster version.
        Body::FreezeVshard(_) | Body::AdoptVshard(_) | Body::DropVshard(_) => {
            ClusterVersion(ClusterVersion::NEWEST.0 + 1)
        }
        Body::AgeReceipts(_) | Body::DeleteVersions(_) => ClusterVersion::V20,
        Body::Expire(expire) if is_of_history(expire) => ClusterVersion::V20,
        Body::ExpireBatch(batch) if batch.items.iter().any(is_of_history) => ClusterVersion::V20,
        Body::ExpireBatch(batch) if batch.items.iter().any(|item| item.newer > 0) => {
            ClusterVersion::V20
        }
        Body::Commit(commit) if commit.receipt.is_some() => ClusterVersion::V20,
        Body::Transact(wire::Transact { part: Some(part) })
        | Body::Prepare(wire::Prepare {
            part: Some(part), ..
        })
        | Body::Pending(wire::Pending {
            own: Some(part), ..
        }) if part.age_ms != 0
            || !part.reserve.is_empty()
            || part.is_sequence
            || !part.renewals.is_empty() =>
        {
            ClusterVersion::V20
        }
        Body::Commit(wire::Commit {
            prepared: Some(_), ..
        })
        | Body::Finish(wire::Finish {
            prepared: Some(_), ..
        })
        | Body::KeepChanges(wire::KeepChanges {
            record_contents: true,
            ..
        }) => ClusterVersion::V20,
        _ if !receipts::requests_of(body).is_empty() => ClusterVersion::V20,
        _ => ClusterVersion::OLDEST,
    }
}

/// The directory's table of opaque rows that holds the version.
pub const TABLE: u8 = 2;
pub const KEY: &[u8] = b"version";

/// The cluster version as stored in group 0.
#[derive(Clone, PartialEq, Debug)]
pub struct VersionRow {
    pub row: row::ClusterVersion,
    /// The row's revision, for the next change. 0 if the row does not exist yet.
    pub revision: u64,
}

impl VersionRow {
    pub fn read(view: &dyn View) -> Result<VersionRow, EngineError> {
        let found = read::opaque(view, TABLE, KEY)?.unwrap_or_default();
        Ok(VersionRow {
            row: decode(&keys::opaque(TABLE, KEY), found.value)?,
            revision: found.revision,
        })
    }

    pub fn version(&self) -> ClusterVersion {
        ClusterVersion(self.row.version).max(ClusterVersion::FIRST)
    }

    /// Whether the store already had `version` when it was created. `version` must be 7 or later.
    pub fn was_created_with(&self, version: ClusterVersion) -> bool {
        ClusterVersion(self.row.initial) >= version
    }

    /// The version that a node must support to join: the current one, or the target of an upgrade
    /// in progress.
    pub fn to_join(&self) -> ClusterVersion {
        self.version().max(ClusterVersion(self.row.next))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    /// The kinds of version 1, by their numbers in `entry.proto`, and those of later versions.
    const OF_VERSION_1: &[std::ops::RangeInclusive<u32>] = &[
        10..=13,
        20..=27,
        29..=34,
        40..=41,
        45..=45,
        50..=50,
        60..=66,
        70..=73,
        75..=75,
        100..=111,
    ];
    const OF_LATER_VERSIONS: &[std::ops::RangeInclusive<u32>] = &[
        14..=14,
        35..=35,
        46..=49,
        80..=80,
        82..=82,
        84..=84,
        90..=92,
        112..=112,
        120..=122,
        140..=141,
    ];

    /// A replica with an older build stops permanently at an unknown kind.
    #[test]
    fn every_new_kind_of_entry_waits_for_a_cluster_version() {
        let proto = include_str!("../../../proto/minikv/entry.proto");
        let (_, entry) = proto.split_once("message Entry {").expect("an entry");
        let (_, body) = entry.split_once("oneof body {").expect("its kinds");
        let (body, _) = body.split_once('}').expect("their end");
        let number = |line: &str| {
            line.trim()
                .split_once(" = ")?
                .1
                .strip_suffix(';')?
                .parse()
                .ok()
        };
        let kinds: BTreeSet<u32> = body.lines().filter_map(number).collect();
        let known = OF_VERSION_1.iter().chain(OF_LATER_VERSIONS);
        let known: BTreeSet<u32> = known.cloned().flatten().collect();
        assert_eq!(
            kinds, known,
            "a new kind of entry needs a cluster version: see the file header"
        );
    }
}
