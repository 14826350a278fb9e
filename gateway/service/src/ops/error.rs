//! Operation errors. Each variant maps to one S3 error response.
//!
//! Always true: a failed call changed nothing, except for `Unknown`, whose write may or may not
//! have happened.

use std::future::Future;

use minikv_model::auth::permit::Denied;
use minikv_model::auth::policy::PolicyError;
use minikv_model::object::checksum::ChecksumError;
use minikv_model::object::complete_plan::CompleteError;
use minikv_model::object::copy_plan::CopyError;
use minikv_model::object::encryption::EncryptionError;
use minikv_model::object::get_plan::GetError;
use minikv_model::object::lock::LockError;
use minikv_model::object::metadata::MetadataError;
use minikv_model::object::moving::MoveNeed;
use minikv_model::object::name::NameError;
use minikv_model::object::notification::NotificationRuleError;
use minikv_model::object::put_plan::BodyTooLarge;
use minikv_model::object::record::ContentHeaders;
use minikv_model::object::tags::TagError;

use crate::advice::Advised;
use crate::store::payload::PayloadError;
use crate::store::{IntakeError, KvError, Refusal};
use crate::tenancy::identity::NotConfirmed;
use crate::tenancy::rates::RateLimited;
use crate::tenancy::request_memory::NoMemory;

/// A delete marker found instead of the requested object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Marker {
    /// The ID by which clients know it. `None` if the bucket has never had versioning.
    pub version: Option<String>,
    /// Creation time, in ms since 1970.
    pub modified_ms: u64,
}

/// A setting that a bucket does not have.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Missing {
    #[error("The bucket policy does not exist")]
    Policy,
    #[error("The public access block configuration was not found")]
    PublicAccessBlock,
    #[error("The bucket ownership controls were not found")]
    OwnershipControls,
}

#[derive(Debug, thiserror::Error)]
pub enum OpError {
    #[error("Access Denied")]
    Denied,
    /// Has what the request needs, if it came through the move's front.
    #[error(
        "This bucket is being moved to minikv. Until that is finished, use the address on which `minikv import --move` listens, or try again later."
    )]
    NotMoved(Option<Box<MoveNeed>>),
    #[error("The specified bucket does not exist")]
    NoSuchBucket { bucket: String },
    #[error("The specified key does not exist.")]
    NoSuchKey { key: String, marker: Option<Marker> },
    #[error("The specified version does not exist.")]
    NoSuchVersion { key: String, version: String },
    /// The version was overwritten or deleted before its bytes were read. `while_replaced` looks it up again.
    #[error("The object was replaced while it was read. Please try again.")]
    Replaced,
    /// A delete marker was requested by its version ID.
    #[error("The specified method is not allowed against this resource.")]
    MarkerAsked { marker: Marker },
    #[error(
        "The specified upload does not exist. The upload ID may be invalid, or the upload may have been aborted or completed."
    )]
    NoSuchUpload { upload: String },
    #[error("Your previous request to create the named bucket succeeded and you already own it.")]
    BucketOwned { bucket: String },
    #[error(
        "The requested bucket name is not available. The bucket namespace is shared by all users of the system. Please select a different name and try again."
    )]
    BucketTaken { bucket: String },
    #[error("The bucket you tried to delete is not empty")]
    BucketNotEmpty { bucket: String },
    #[error("The specified location-constraint is not valid")]
    Location { asked: String },
    #[error(transparent)]
    Name(#[from] NameError),
    #[error("At least one of the pre-conditions you specified did not hold")]
    Precondition { condition: &'static str },
    #[error("Not Modified")]
    NotModified {
        etag: String,
        modified_ms: u64,
        version: Option<String>,
        headers: Box<ContentHeaders>,
    },
    #[error(transparent)]
    Get(#[from] GetError),
    #[error(transparent)]
    Checksum(#[from] ChecksumError),
    #[error(transparent)]
    Payload(#[from] PayloadError),
    #[error(transparent)]
    TooLarge(#[from] BodyTooLarge),
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    #[error(transparent)]
    Tag(#[from] TagError),
    #[error(transparent)]
    Copy(#[from] CopyError),
    #[error(transparent)]
    Complete(#[from] CompleteError),
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Notification(#[from] NotificationRuleError),
    #[error("{message}")]
    Argument { name: &'static str, message: String },
    #[error("{0}")]
    Request(String),
    #[error(transparent)]
    Advised(#[from] Advised),
    #[error(transparent)]
    Policy(#[from] PolicyError),
    #[error(
        "Access Denied: this policy makes the bucket public, which the bucket's PublicAccessBlock forbids (BlockPublicPolicy)"
    )]
    PublicPolicyBlocked,
    #[error(
        "Access Denied: this ACL grants public access, which the bucket's PublicAccessBlock forbids (BlockPublicAcls)"
    )]
    PublicAclBlocked,
    #[error(
        "The bucket does not allow ACLs: only the owner's FULL_CONTROL is accepted, not {0}. To enable ACLs, call PutBucketOwnershipControls with ObjectWriter"
    )]
    AclsDisabled(String),
    #[error(
        "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting: set the ACL to `private` first"
    )]
    BucketHasAcl,
    #[error(
        "The bucket does not allow ACLs: x-amz-acl: public-read needs a bucket policy that allows {action} on {resource} for everyone"
    )]
    NotPublic {
        action: &'static str,
        resource: String,
    },
    #[error(
        "The target bucket for logging does not exist, belongs to a different tenant than the source bucket, or you may not write to it: {target}"
    )]
    LogTarget { target: String },
    #[error(transparent)]
    NotConfirmed(#[from] NotConfirmed),
    #[error(transparent)]
    NotConfigured(Missing),
    #[error("The continuation token provided is incorrect")]
    Token,
    /// The token of a watch has expired.
    #[error("changes after this token are no longer retained")]
    TokenTooOld,
    /// The request has a receipt, which holds its result.
    #[error("the idempotency key was already used")]
    Repeated,
    #[error("The quota of this bucket or tenant has been exceeded")]
    QuotaExceeded,
    #[error("Access Denied because object protected by object lock.")]
    Locked,
    #[error("The upload was abandoned because it made no progress for too long")]
    StageGone,
    #[error("Not enough free disk space to store new data: {0}")]
    NoRoom(String),
    #[error("The service is unavailable and nothing was changed. Please try again: {0}")]
    Unavailable(String),
    #[error("Please reduce your request rate: {0}")]
    SlowDown(String),
    #[error("The outcome of the write is unknown. Read the object before you write it again: {0}")]
    Unknown(String),
    #[error("{object} is damaged on disk and has no other copy: {what}")]
    Damaged { object: String, what: String },
}

impl From<Denied> for OpError {
    fn from(_: Denied) -> OpError {
        OpError::Denied
    }
}

impl From<NoMemory> for OpError {
    fn from(error: NoMemory) -> OpError {
        OpError::SlowDown(error.to_string())
    }
}

impl From<RateLimited> for OpError {
    fn from(_: RateLimited) -> OpError {
        OpError::SlowDown("the access key or tenant has exceeded its rate limit".to_owned())
    }
}

impl OpError {
    pub fn argument(name: &'static str, message: impl Into<String>) -> OpError {
        OpError::Argument {
            name,
            message: message.into(),
        }
    }

    /// Converts a core error about a key, or about the bucket if `key` is empty.
    pub fn kv(error: KvError, bucket: &str, key: &str) -> OpError {
        match error {
            KvError::Refused(refusal) => OpError::refused(refusal, bucket, key),
            KvError::Unavailable(why) => OpError::Unavailable(why),
            KvError::SlowDown(why) => OpError::SlowDown(why),
            KvError::NoRoom(why) => OpError::NoRoom(why),
            KvError::Unknown(why) => OpError::Unknown(why),
            KvError::Damaged(what) => {
                let object = if key.is_empty() {
                    format!("bucket {bucket}")
                } else {
                    format!("{bucket}/{key}")
                };
                OpError::Damaged { object, what }
            }
        }
    }

    /// Converts a core error about a version that was looked up earlier.
    pub fn reading(error: KvError, bucket: &str, key: &str) -> OpError {
        match error {
            KvError::Refused(Refusal::NoSuchVersion) => OpError::Replaced,
            KvError::Unavailable(why) => {
                OpError::Unavailable(format!("cannot read {bucket}/{key}: {why}"))
            }
            error => OpError::kv(error, bucket, key),
        }
    }

    fn refused(refusal: Refusal, bucket: &str, key: &str) -> OpError {
        let (bucket, key) = (bucket.to_owned(), key.to_owned());
        match refusal {
            Refusal::PreconditionFailed => OpError::Precondition {
                condition: "If-Match or If-None-Match",
            },
            Refusal::NoSuchBucket => OpError::NoSuchBucket { bucket },
            Refusal::BucketExists => OpError::BucketTaken { bucket },
            Refusal::BucketNotEmpty => OpError::BucketNotEmpty { bucket },
            Refusal::NoSuchKey => OpError::NoSuchKey { key, marker: None },
            Refusal::NoSuchVersion => OpError::NoSuchVersion {
                key,
                version: String::new(),
            },
            Refusal::NoSuchUpload => OpError::NoSuchUpload {
                upload: String::new(),
            },
            Refusal::InvalidPart(number) => {
                OpError::Complete(CompleteError::InvalidPart { number })
            }
            Refusal::StageGone => OpError::StageGone,
            Refusal::QuotaExceeded => OpError::QuotaExceeded,
            Refusal::Repeated => OpError::Repeated,
            Refusal::ReceiptsFull => OpError::SlowDown(Refusal::ReceiptsFull.to_string()),
            Refusal::Locked => OpError::Locked,
            Refusal::Forbidden => OpError::Denied,
            Refusal::NoLock => LockError::NoLock.into(),
            Refusal::LockNeedsVersions => LockError::VersionsLocked.into(),
            // These come only from calls that the gateway does not make.
            other => OpError::Request(other.to_string()),
        }
    }

    pub fn intake(error: IntakeError, bucket: &str, key: &str) -> OpError {
        match error {
            IntakeError::Payload(error) => OpError::Payload(error),
            IntakeError::Checksum(error) => OpError::Checksum(error),
            IntakeError::Kv(error) => OpError::kv(error, bucket, key),
            IntakeError::TooLarge(error) => OpError::TooLarge(error),
        }
    }

    /// Adds the upload ID to `NoSuchUpload`.
    pub fn of_upload(self, upload: &str) -> OpError {
        match self {
            OpError::NoSuchUpload { .. } => OpError::NoSuchUpload {
                upload: upload.to_owned(),
            },
            other => other,
        }
    }
}

/// The maximum number of attempts in `while_replaced`.
const MAX_READS: usize = 32;

/// Retries a read whose version was replaced between the lookup and the read. A key that is
/// constantly overwritten always exists, so its readers must not get a 404.
pub(super) async fn while_replaced<T, F>(mut attempt: impl FnMut() -> F) -> Result<T, OpError>
where
    F: Future<Output = Result<T, OpError>>,
{
    for _ in 0..MAX_READS {
        match attempt().await {
            Err(OpError::Replaced) => {}
            other => return other,
        }
    }
    Err(OpError::Unavailable(
        "the object is being overwritten faster than it can be read".to_owned(),
    ))
}
