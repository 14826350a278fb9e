//! The gateway's access to the core.

pub use minikv_service::store::{
    AccountId, Bucket, BucketId, BucketLock, ChangeCause, ChangeFilter, ChangeKind, ChangesError,
    Check, Coding, Completed, Conditions, ContentBytes, CreateBucket, CreateBucketError,
    Credentials, DefaultRetention, Deleted, FeedToken, Followed, Follower, GatewayStore, Hashing,
    IntakeError, KeyChange, KeyCondition, KvError, Limit, ListItem, ListPoint, ListRequest, Lock,
    LockChange, LockMode, MAX_INLINE_TOGETHER, NewContent, NewPart, NewVersion, Part, Period,
    QuotaAmount, Recheck, Refusal, Retention, Revision, Scanned, ScannedUploads, Stage, StoredBody,
    StoredBytes, TenantId, TenantUsage, TransactChange, TransactWrite, Unpacked, Unsealed, Upload,
    UploadId, UploadPartList, UploadsItem, UploadsRequest, Usage, Version, VersionId,
    VersionSelector, Versioning, WriteBatch, Written,
};

#[deprecated(note = "use `ContentBytes`")]
pub use self::ContentBytes as Content;
#[deprecated(note = "use `KeyCondition`")]
pub use self::KeyCondition as Must;
#[deprecated(note = "use `StoredBytes`")]
pub use self::StoredBytes as Stored;
#[deprecated(note = "use `TransactChange`")]
pub use self::TransactChange as Change;
#[deprecated(note = "use `UploadPartList`")]
pub type Parts = UploadPartList;
#[deprecated(note = "use `QuotaAmount`")]
pub type Room = QuotaAmount;
#[deprecated(note = "use `GatewayStore`")]
pub type Store = GatewayStore;
#[deprecated(note = "use `StoredBody`")]
pub type Taken = StoredBody;

pub mod lifecycle {
    pub use minikv_service::store::lifecycle::LifecycleEvaluator;

    #[deprecated(note = "use `LifecycleEvaluator`")]
    pub type Calendar = LifecycleEvaluator;
}

pub mod payload {
    pub use minikv_service::store::payload::{Loan, Payload, PayloadError, PayloadSource};

    #[deprecated(note = "use `PayloadSource`")]
    pub use self::PayloadSource as Source;
}
