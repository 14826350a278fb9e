//! Buckets, versions, conditions and errors.

pub use minikv_base::types::{
    AccessKey, AccountId, Bucket, BucketLock, BucketUsage, ByteRange, ChangeCause, ChangeFilter,
    ChangeKind, ChangesError, ChangesPage, Check, Completed, Conditions, ContentStream,
    CreateBucket, CreateBucketError, Credentials, DefaultRetention, Deleted, FeedPosition,
    FeedToken, IdentityChange, KeyChange, KeyCondition, KvError, Limit, ListItem, ListPage,
    ListPoint, ListRequest, Lock, LockChange, LockMode, NewContent, NewPart, NewVersion, Part,
    Period, QuotaAmount, Refusal, Retention, Revision, SharedRow, SharedSecret, SharedTable,
    Staged, Tenant, TenantUsage, TransactChange, TransactWrite, Upload, UploadId, UploadParts,
    UploadsItem, UploadsPage, UploadsRequest, Usage, Version, VersionId, VersionSelector,
    Versioning, Written,
};

#[deprecated(note = "use `KeyCondition`")]
pub use self::KeyCondition as Must;
#[deprecated(note = "use `TransactChange`")]
pub use self::TransactChange as Change;
#[deprecated(note = "use `UploadParts`")]
pub type Parts = UploadParts;
#[deprecated(note = "use `QuotaAmount`")]
pub type Room = QuotaAmount;

pub mod content {
    pub use minikv_base::types::content::{
        ChunkRun, Content, Copies, Holders, Malformed, group_of, payload_of_row, upload_name,
        vshard_of,
    };
}

pub mod lifecycle {
    pub use minikv_base::types::lifecycle::{
        Due, Lifecycle, LifecycleCounts, Rank, Rules, StoredVersion, UnreadableRules,
    };
}
