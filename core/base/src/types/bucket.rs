//! Buckets: their state, creation and usage.

use bytes::Bytes;

use super::lock::LockMode;
use super::quota::QuotaAmount;
use crate::ids::{BucketId, TenantId};

/// The bucket of the audit trail. Its records are stored as objects, but are never counted as such.
pub const AUDIT_BUCKET: &str = ".minikv.audit";

/// The state of a bucket, replicated to every group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bucket {
    pub id: BucketId,
    /// Unique across all tenants.
    pub name: String,
    /// The tenant whose quota the bucket uses.
    pub tenant: TenantId,
    /// Canonical id of the owner. It does not depend on an access key.
    pub owner: String,
    /// Milliseconds since 1970.
    pub created_ms: u64,
    pub versioning: Versioning,
    /// The object lock configuration. Once set, it cannot be removed.
    pub lock: Option<BucketLock>,
    /// Increases with every change to the bucket state.
    pub epoch: u64,
    /// The gateway's own encoding (tagging, CORS, …).
    pub settings: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Versioning {
    /// Versioning was never enabled: a write replaces the object.
    #[default]
    Off,
    /// Every write creates a version.
    Enabled,
    /// A write replaces the null version. Other versions are kept.
    Suspended,
}

/// Object lock of a bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BucketLock {
    /// The retention for new versions that do not specify their own.
    pub default: Option<DefaultRetention>,
}

/// A bucket's default retention. The period begins when the version is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DefaultRetention {
    pub mode: LockMode,
    pub period: Period,
}

/// The length of a default retention, in the unit that the client chose.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Period {
    /// 1 to 36,500.
    Days(u32),
    /// 1 to 100. A year is 365 days.
    Years(u32),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateBucket {
    /// The gateway has checked S3's naming rules. The core accepts any name of 1 to 255 bytes.
    pub name: String,
    pub tenant: TenantId,
    /// Canonical id of the owner.
    pub owner: String,
    pub versioning: Versioning,
    /// Whether to enable object lock, which requires versioning to be enabled.
    pub lock: bool,
    /// The gateway's own encoding.
    pub settings: Bytes,
}

/// A bucket's usage, which counts toward its quota.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Usage {
    /// Total size of all versions, and of parts that belong to no version.
    pub bytes: u64,
    /// Keys whose newest version is not a delete marker.
    pub objects: u64,
    /// Versions, excluding delete markers.
    pub versions: u64,
    /// Delete markers.
    pub markers: u64,
    /// Open uploads.
    pub uploads: u64,
    /// Bytes reserved for open stages and undecided transactions.
    pub reserved: u64,
    /// Versions reserved for open stages and undecided transactions.
    pub reserved_versions: u64,
}

impl Usage {
    /// The usage that counts toward a quota.
    pub fn counted(&self) -> QuotaAmount {
        QuotaAmount {
            bytes: self.bytes + self.reserved,
            objects: self.versions + self.markers + self.uploads + self.reserved_versions,
        }
    }

    pub fn of_row(row: &minikv_proto::row::Usage) -> Usage {
        Usage {
            bytes: row.bytes,
            objects: row.objects,
            versions: row.versions,
            markers: row.markers,
            uploads: row.uploads,
            reserved: row.reserved,
            reserved_versions: row.reserved_versions,
        }
    }

    pub fn add(&mut self, other: &Usage) {
        self.bytes += other.bytes;
        self.objects += other.objects;
        self.versions += other.versions;
        self.markers += other.markers;
        self.uploads += other.uploads;
        self.reserved += other.reserved;
        self.reserved_versions += other.reserved_versions;
    }
}
