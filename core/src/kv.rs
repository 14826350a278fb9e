//! The key-value API.

pub use minikv_cluster::kv::{
    AccessKey, AccountId, BLOCKED_ENCRYPTION, Bucket, BucketCache, BucketLock, BucketUsage,
    ByteRange, CachedBucket, ChangeCause, ChangeFilter, ChangeKind, ChangeNotifier, ChangesError,
    ChangesPage, Check, ClusterVersion, Completed, Conditions, ContentStream, CreateBucket,
    CreateBucketError, Credentials, DefaultRetention, Deleted, EXTERNAL_USER_ROWS, EngineError,
    FeedPosition, FeedToken, GROUPS_AND_PROVIDERS, IdentityChange, IdentityView, Inner, KeyChange,
    KeyCondition, Kv, KvError, Limit, ListItem, ListPage, ListPoint, ListRequest, Lock, LockChange,
    LockMode, MAX_INLINE_TOGETHER, NewContent, NewPart, NewVersion, ORIGINS, POLICY_DIALECTS, Part,
    Period, QuotaAmount, REPLACES_TAGS, Recheck, Refusal, Retention, Revision, SESSION_ROWS,
    SharedRow, SharedSecret, SharedTable, StageWriter, Staged, TENANT_DESTINATIONS, Tenant,
    TenantUsage, TransactChange, TransactWrite, Upload, UploadId, UploadParts, UploadsItem,
    UploadsPage, UploadsRequest, Usage, Version, VersionId, VersionSelector, Versioning, WEBSITES,
    WriteBatch, Written,
};

#[deprecated(note = "use `KeyCondition`")]
pub use self::KeyCondition as Must;
#[deprecated(note = "use `TransactChange`")]
pub use self::TransactChange as Change;
#[deprecated(note = "use `ChangeNotifier`")]
pub type Changed = ChangeNotifier;
#[deprecated(note = "use `UploadParts`")]
pub type Parts = UploadParts;
#[deprecated(note = "use `QuotaAmount`")]
pub type Room = QuotaAmount;

pub mod changes {
    pub use minikv_cluster::kv::changes::upgrade_feed;
}

pub mod content {
    pub use minikv_cluster::kv::content::{
        ChunkRun, Content, Copies, Holders, Malformed, group_of, payload_of_row, upload_name,
        vshard_of,
    };
}

pub mod lifecycle {
    pub use minikv_cluster::kv::lifecycle::{
        Due, Lifecycle, LifecycleCounts, Rank, Rules, StoredVersion, UnreadableRules,
    };
}
