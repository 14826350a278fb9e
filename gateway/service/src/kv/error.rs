//! Key-value errors, classified by what the client can do about them.
//!
//! Always true: a rejected call changed nothing. The exception is `KvErrorKind::Unknown`, whose write may
//! or may not have been applied.

use std::fmt;

use bytes::Bytes;
use minikv_model::object::checksum::ChecksumError;
use minikv_model::object::get_plan::GetError;
use minikv_model::object::name::KV_BUCKET;

use crate::ops::OpError;
use crate::store::Revision;
use crate::store::payload::PayloadError;
use crate::tenancy::identity::NotConfirmed;
use crate::tenancy::rates::RateLimited;
use crate::tenancy::request_memory::NoMemory;

/// The current state of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CurrentKeyState {
    Revision(Revision),
    /// The key does not exist.
    Absent,
    /// The state could not be read, or the caller is not allowed to read it.
    NotTold,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KvErrorKind {
    NoSuchKey,
    NoSuchBucket,
    /// A condition failed.
    Condition(CurrentKeyState),
    /// The client already has this revision.
    NotModified(Revision),
    Denied,
    /// The request is malformed or unsupported.
    Invalid,
    /// The body does not match what the client declared.
    Incomplete,
    TooLarge,
    /// Events after the token are no longer retained.
    TooOld,
    /// The range starts after the end of a value of this size.
    Range(u64),
    /// The disk is full.
    NoRoom,
    /// The bucket's or tenant's quota is exceeded.
    Quota,
    /// Object lock protects the key.
    Locked,
    /// The caller should back off.
    SlowDown,
    /// Nothing was changed. The same call may succeed later.
    NotDone,
    /// The write may or may not have been applied.
    Unknown,
    Damaged,
    /// The idempotency key belongs to another request.
    KeyReused,
    /// The cluster version is too low for the request.
    UpgradeRequired,
}

impl KvErrorKind {
    /// The machine-readable error code.
    pub fn code(self) -> &'static str {
        match self {
            KvErrorKind::NoSuchKey => "NoSuchKey",
            KvErrorKind::NoSuchBucket => "NoSuchBucket",
            KvErrorKind::Condition(_) => "ConditionFailed",
            KvErrorKind::NotModified(_) => "NotModified",
            KvErrorKind::Denied => "AccessDenied",
            KvErrorKind::Invalid => "InvalidRequest",
            KvErrorKind::Incomplete => "IncompleteBody",
            KvErrorKind::TooLarge => "TooLarge",
            KvErrorKind::TooOld => "TokenTooOld",
            KvErrorKind::Range(_) => "InvalidRange",
            KvErrorKind::NoRoom => "NoRoom",
            KvErrorKind::Quota => "QuotaExceeded",
            KvErrorKind::Locked => "Locked",
            KvErrorKind::SlowDown => "SlowDown",
            KvErrorKind::NotDone => "NotDone",
            KvErrorKind::Unknown => "OutcomeUnknown",
            KvErrorKind::Damaged => "Damaged",
            KvErrorKind::KeyReused => "IdempotencyKeyReused",
            KvErrorKind::UpgradeRequired => "UpgradeRequired",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KvCallError {
    pub why: KvErrorKind,
    /// Human-readable description.
    pub message: String,
    /// The command or parameter that fixes the problem.
    pub fix: Option<String>,
    /// The value of the revision that failed a write's condition, if it is small.
    pub value: Option<Box<Bytes>>,
}

impl From<NoMemory> for KvCallError {
    fn from(error: NoMemory) -> KvCallError {
        KvCallError::new(KvErrorKind::SlowDown, error.to_string())
    }
}

impl KvCallError {
    pub(super) fn rate_limited(error: RateLimited) -> KvCallError {
        KvCallError::new(KvErrorKind::SlowDown, error.to_string())
    }

    pub fn new(why: KvErrorKind, message: impl Into<String>) -> KvCallError {
        KvCallError {
            why,
            message: message.into(),
            fix: None,
            value: None,
        }
    }

    pub fn fix(self, fix: impl Into<String>) -> KvCallError {
        KvCallError {
            fix: Some(fix.into()),
            ..self
        }
    }

    pub fn invalid(message: impl Into<String>) -> KvCallError {
        KvCallError::new(KvErrorKind::Invalid, message)
    }

    /// Converts an operation's error. `name` is the key, or the bucket if the call has no key.
    pub fn of(error: OpError, name: &dyn fmt::Display) -> KvCallError {
        let message = error.to_string();
        match error {
            OpError::NoSuchKey { .. }
            | OpError::NoSuchVersion { .. }
            | OpError::MarkerAsked { .. } => KvCallError::no_such_key(name),
            OpError::NoSuchBucket { bucket } => {
                let refused = KvCallError::new(
                    KvErrorKind::NoSuchBucket,
                    format!("bucket {bucket} does not exist"),
                );
                match bucket == KV_BUCKET {
                    true => refused.fix("the bucket is created by the first PUT of a key"),
                    false => refused.fix(format!("minikv bucket create {bucket}")),
                }
            }
            OpError::Precondition { .. } => KvCallError::condition(name, CurrentKeyState::NotTold),
            OpError::Denied => {
                let what = format!("access denied to {name}");
                KvCallError::new(KvErrorKind::Denied, what)
                    .fix("run minikv policy explain --user NAME ACTION BUCKET/KEY to see why")
            }
            OpError::NotConfirmed(NotConfirmed::Kv(error)) => {
                KvCallError::of(OpError::kv(error, "", ""), name)
            }
            OpError::NotConfirmed(_) => KvCallError::new(KvErrorKind::Denied, message),
            OpError::Get(GetError::RangeOutside { size }) => {
                let what =
                    format!("the range starts after the end of the value: {name} has {size} bytes");
                KvCallError::new(KvErrorKind::Range(size), what)
            }
            OpError::TooLarge(_) => KvCallError::new(KvErrorKind::TooLarge, message)
                .fix("upload it in parts through the S3 port: minikv put"),
            OpError::Payload(
                PayloadError::Incomplete | PayloadError::TimedOut | PayloadError::Broken(_),
            )
            | OpError::StageGone
            | OpError::Checksum(
                ChecksumError::Differs(_)
                | ChecksumError::Md5Differs
                | ChecksumError::PayloadDiffers,
            ) => KvCallError::new(KvErrorKind::Incomplete, message),
            OpError::TokenTooOld => KvCallError::new(KvErrorKind::TooOld, message)
                .fix("list the keys again, and resume from the `watch` token in that response"),
            OpError::NoRoom(_) => KvCallError::new(KvErrorKind::NoRoom, message)
                .fix("delete some data, or check minikv status"),
            OpError::QuotaExceeded => {
                KvCallError::new(KvErrorKind::Quota, message).fix("minikv quota ls")
            }
            OpError::Locked => KvCallError::new(KvErrorKind::Locked, message),
            OpError::SlowDown(_) => KvCallError::new(KvErrorKind::SlowDown, message),
            OpError::Unavailable(_) | OpError::Replaced | OpError::NotMoved(_) => {
                KvCallError::new(KvErrorKind::NotDone, message)
            }
            OpError::Unknown(why) => {
                let what = format!("the write may or may not have been applied: {why}");
                KvCallError::new(KvErrorKind::Unknown, what)
                    .fix("send writes with an Idempotency-Key, and repeat them with the same one")
            }
            OpError::Repeated => {
                let what = "this idempotency key was already used for a different request";
                KvCallError::new(KvErrorKind::KeyReused, what)
                    .fix("use a new Idempotency-Key for each request, and keep it only for repeats")
            }
            OpError::Damaged { .. } => KvCallError::new(KvErrorKind::Damaged, message)
                .fix("run minikv verify --deep to see what is damaged and what to do"),
            _ => KvCallError::new(KvErrorKind::Invalid, message),
        }
    }

    pub(super) fn no_such_key(name: &dyn fmt::Display) -> KvCallError {
        KvCallError::new(KvErrorKind::NoSuchKey, format!("key {name} does not exist"))
    }

    /// A condition on this key failed.
    pub fn condition(name: &dyn fmt::Display, current: CurrentKeyState) -> KvCallError {
        let message = match current {
            CurrentKeyState::Revision(revision) => format!("{name} has revision {revision} now"),
            CurrentKeyState::Absent => format!("key {name} does not exist"),
            CurrentKeyState::NotTold => format!("{name} does not meet the condition"),
        };
        KvCallError::new(KvErrorKind::Condition(current), message)
    }
}

impl fmt::Display for KvCallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for KvCallError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_without_another_copy_is_not_referred_to_repair() {
        let error = OpError::Damaged {
            object: "bucket/key".to_owned(),
            what: "data checksum mismatch".to_owned(),
        };
        let fix = KvCallError::of(error, &"key").fix.unwrap();
        assert!(fix.contains("minikv verify --deep"), "{fix}");
        assert!(!fix.contains("minikv repair"), "{fix}");
    }
}
