//! Errors of the core, classified by what the caller can do: a `Refusal` is final, and other errors
//! may be retried. After `Unknown`, the write may or may not have happened.

use super::bucket::Bucket;

/// A final rejection, decided when the committed entry was applied. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Refusal {
    /// A condition (`If-Match`, `If-None-Match`, …) failed.
    #[error("precondition failed")]
    PreconditionFailed,
    /// The bucket does not exist, or is being deleted.
    #[error("no such bucket")]
    NoSuchBucket,
    #[error("the bucket name is taken")]
    BucketExists,
    /// The bucket still has versions or open uploads.
    #[error("the bucket is not empty")]
    BucketNotEmpty,
    /// A condition needs an object, or the source of a copy is gone.
    #[error("no such key")]
    NoSuchKey,
    #[error("no such version")]
    NoSuchVersion,
    /// The upload was never created, or was already completed or aborted.
    #[error("no such upload")]
    NoSuchUpload,
    /// CompleteMultipartUpload lists a part that does not exist or has a different ETag.
    #[error("part {0} is missing or has a different ETag")]
    InvalidPart(u32),
    /// The stage was already abandoned or claimed.
    #[error("the stage has ended")]
    StageGone,
    /// The tenant's or the bucket's quota would be exceeded.
    #[error("quota exceeded")]
    QuotaExceeded,
    /// A retention or a legal hold protects the version.
    #[error("locked")]
    Locked,
    /// A transaction check failed. Holds the index of that check.
    #[error("check {0} failed")]
    CheckFailed(u32),
    #[error("the transaction was aborted")]
    Aborted,
    #[error("no such tenant")]
    NoSuchTenant,
    #[error("object lock is not enabled on the bucket")]
    NoLock,
    /// A bucket with object lock must have versioning enabled, always.
    #[error("object lock requires versioning")]
    LockNeedsVersions,
    /// The bucket changed before the write was applied, and the caller is no longer allowed to
    /// write to it.
    #[error("access denied after a change to the bucket")]
    Forbidden,
    /// An earlier attempt of this `IdempotentRequest` has left a receipt.
    #[error("the request was already answered")]
    Repeated,
    /// The tenant's share of the space for receipts is used up until some of them expire.
    #[error("too many idempotency keys are in use")]
    ReceiptsFull,
    /// This build does not have the feature.
    #[error("not supported: {0}")]
    Unsupported(String),
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum KvError {
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// No leader, a stalled disk, overload, or the node is stopping. Nothing was changed. 503.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// Too many writes are competing for the remaining capacity of a quota. Nothing was changed.
    /// 503; the client should back off.
    #[error("slow down: {0}")]
    SlowDown(String),
    /// The disk is too full for new data. Nothing was changed. 507.
    #[error("out of space: {0}")]
    NoRoom(String),
    /// The copy on this disk is damaged, and no other replica has one. 500, with the object's name.
    #[error("damaged: {0}")]
    Damaged(String),
    /// The write was proposed, and its outcome is not known. It must not be proposed again. 503.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum CreateBucketError {
    /// The existing bucket with that name. The gateway decides whether the caller owns it.
    #[error("the bucket name is taken")]
    Exists(Box<Bucket>),
    #[error(transparent)]
    Kv(#[from] KvError),
}
