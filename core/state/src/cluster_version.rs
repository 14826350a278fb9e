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
//! ```
//! To add a kind or a field: raise `NEWEST`, return its version from `needed_by`, and check
//! `ClusterCache::may_write` before using it.
//!
//! Always true: the version of a cluster only rises, and never above what its nodes can read.

use minikv_proto::{entry as wire, row};
use minikv_storage::engine::{EngineError, View};

use super::command::Command;
use super::entry::Body;
use super::write_set::decode;
use super::{group_time, identity, keys, preserved, read, ttl};

/// See the file header.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    /// The version of a cluster that has no version row.
    pub const FIRST: ClusterVersion = ClusterVersion(1);
    /// The newest version that this build can read.
    pub const NEWEST: ClusterVersion = ClusterVersion(19);
}

impl std::fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// Quotas need this version.
pub const DEALS: ClusterVersion = ClusterVersion(3);
/// `SetTags.replaces` needs this version.
pub const REPLACES_TAGS: ClusterVersion = ClusterVersion(4);
/// The feed of changes needs this version.
pub const CHANGES: ClusterVersion = ClusterVersion(5);
/// `Conditions.if_match_seq` needs this version.
pub const REVISIONS: ClusterVersion = ClusterVersion(5);
/// Times to live need this version.
pub const TIMERS: ClusterVersion = ClusterVersion(5);
/// `KeepChanges.record_uncovered` needs this version.
pub const UNCOVERED: ClusterVersion = ClusterVersion(6);
/// `Target.origin` needs this version.
pub const ORIGINS: ClusterVersion = ClusterVersion(7);
/// Policies in MinIO's dialect need this version.
pub const POLICY_DIALECTS: ClusterVersion = ClusterVersion(7);
/// Sites and notification targets that are restricted to tenants need this version.
pub const TENANT_DESTINATIONS: ClusterVersion = ClusterVersion(7);
/// A bucket that blocks encryption types needs this version.
pub const BLOCKED_ENCRYPTION: ClusterVersion = ClusterVersion(7);

/// Drives and packs need this version.
pub const DRIVES: ClusterVersion = ClusterVersion(8);
/// `ExpireBatch` needs this version.
pub const EXPIRE_BATCHES: ClusterVersion = ClusterVersion(9);
/// User groups, identity providers, self-service and named access keys need this version.
pub const GROUPS_AND_PROVIDERS: ClusterVersion = ClusterVersion(10);
/// Website configurations need this version. An older build would drop one when it changed another
/// setting.
pub const WEBSITES: ClusterVersion = ClusterVersion(11);

/// Lowering a group's time needs this version.
pub const TIME_CORRECTIONS: ClusterVersion = ClusterVersion(12);
/// Appendable packs need this version. So do their claims, which are valid only with a lease.
pub const DIRECT_WRITES: ClusterVersion = ClusterVersion(13);
/// `Command::Pack` needs this version.
pub const PACK_COMMANDS: ClusterVersion = ClusterVersion(14);
/// The key index needs this version. So do requests for a page of a listing.
pub const KEY_INDEX: ClusterVersion = ClusterVersion(15);
/// Rate limits of tenants need this version. An older build would ignore them.
pub const TENANT_RATES: ClusterVersion = ClusterVersion(15);
/// Versions that keep the ID and time they had in another store need this version.
pub const PRESERVED_HISTORY: ClusterVersion = ClusterVersion(16);
/// Notification targets other than webhooks need this version.
pub const BROKER_TARGETS: ClusterVersion = ClusterVersion(16);
/// A key ring that a KMS protects needs this version.
pub const EXTERNAL_KMS: ClusterVersion = ClusterVersion(16);
/// `Command::OpenSpareStage` needs this version.
pub const SPARE_STAGES: ClusterVersion = ClusterVersion(17);
/// `Command::BucketSnapshot` needs this version.
pub const BUCKET_SNAPSHOTS: ClusterVersion = ClusterVersion(18);
/// Suspending a tenant needs this version. An older build would keep serving the tenant.
pub const SUSPENSIONS: ClusterVersion = ClusterVersion(19);

/// The version that a cluster must have before this may be proposed.
pub fn needed_by(body: &Body) -> ClusterVersion {
    match Command::decode(body) {
        Command::Append(_) => DIRECT_WRITES,
        Command::Pack(_) => PACK_COMMANDS,
        Command::BuildKeyIndex => KEY_INDEX,
        Command::OpenSpareStage(_) => SPARE_STAGES,
        Command::BucketSnapshot(_) => BUCKET_SNAPSHOTS,
        Command::Released(body) => needed_by_released(body),
    }
}

fn needed_by_released(body: &Body) -> ClusterVersion {
    match body {
        Body::SetLimited(_) | Body::Deal(_) | Body::Credit(_) => DEALS,
        Body::ChangeDrives(_)
        | Body::ChangePacks(_)
        | Body::ReleaseSuperseded(_)
        | Body::PurgeFragments(_) => DRIVES,
        Body::ExpireBatch(_) => EXPIRE_BATCHES,
        Body::GiveUpNodes(_) => ClusterVersion(2),
        Body::PutOpaque(put) if identity::is_suspension(put) => SUSPENSIONS,
        Body::PutOpaque(put) if put.table == u32::from(identity::TABLE) => identity::VERSION,
        Body::PutOpaque(put) if put.table == u32::from(group_time::TABLE) => TIME_CORRECTIONS,
        Body::PutCredential(put) if put.identity.is_some() => identity::VERSION,
        Body::PutTenant(put) if put.delete.is_some() => identity::VERSION,
        Body::KeepChanges(keep) if keep.record_uncovered => UNCOVERED,
        Body::KeepChanges(_) => CHANGES,
        // No build has ever proposed these entries. The first build that does must introduce a new
        // cluster version.
        Body::FreezeVshard(_) | Body::AdoptVshard(_) | Body::DropVshard(_) => {
            ClusterVersion(ClusterVersion::NEWEST.0 + 1)
        }
        body if preserved::is_written_by(body) => PRESERVED_HISTORY,
        body if has_origin(body) => ORIGINS,
        Body::SetTags(set) if set.replaces.is_some() => REPLACES_TAGS,
        Body::Renew(_) | Body::TimeOut(_) => TIMERS,
        body if ttl::sets_one(body) => TIMERS,
        _ if conditions(body).is_some_and(|conditions| conditions.if_match_seq.is_some()) => {
            REVISIONS
        }
        _ => ClusterVersion::FIRST,
    }
}

fn has_origin(body: &Body) -> bool {
    let is_set = |target: &Option<wire::Target>| {
        target
            .as_ref()
            .is_some_and(|target| !target.origin.is_empty())
    };
    let in_part = |part: &Option<wire::TxnPart>| {
        let mut writes = part.iter().flat_map(|part| &part.writes);
        writes.any(|write| is_set(&write.target))
    };
    match body {
        Body::Put(wire::Put { target, .. })
        | Body::OpenStage(wire::OpenStage { target, .. })
        | Body::ExtendStage(wire::ExtendStage { target, .. })
        | Body::Delete(wire::Delete { target, .. })
        | Body::DeleteVersion(wire::DeleteVersion { target, .. })
        | Body::Copy(wire::Copy { target, .. })
        | Body::SetTags(wire::SetTags { target, .. })
        | Body::SetLock(wire::SetLock { target, .. })
        | Body::CreateUpload(wire::CreateUpload { target, .. })
        | Body::ClaimPart(wire::ClaimPart { target, .. })
        | Body::CompleteUpload(wire::CompleteUpload { target, .. })
        | Body::AbortUpload(wire::AbortUpload { target, .. })
        | Body::Renew(wire::Renew { target, .. }) => is_set(target),
        Body::Transact(wire::Transact { part, .. })
        | Body::Prepare(wire::Prepare { part, .. })
        | Body::Pending(wire::Pending { own: part, .. }) => in_part(part),
        _ => false,
    }
}

/// The conditions of a write. Transaction checks carry their own sequence number.
fn conditions(body: &Body) -> Option<&wire::Conditions> {
    match body {
        Body::Put(put) => put.conditions.as_ref(),
        Body::OpenStage(open) => open.conditions.as_ref(),
        Body::Delete(delete) => delete.conditions.as_ref(),
        Body::DeleteVersion(delete) => delete.conditions.as_ref(),
        Body::Copy(copy) => copy.conditions.as_ref(),
        Body::CompleteUpload(complete) => complete.conditions.as_ref(),
        _ => None,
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

    /// The kinds of version 1, by their numbers in `entry.proto`, and those that `needed_by` names.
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
        46..=49,
        80..=80,
        82..=82,
        84..=84,
        90..=92,
        112..=112,
        120..=122,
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
