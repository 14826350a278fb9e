//! Key-value errors, classified by what the client can do about them.
//!
//! Always true: a rejected call changed nothing. The exception is `Why::Unknown`, whose write may
//! or may not have been applied.

use std::fmt;

use minikv_model::object::checksum::ChecksumError;
use minikv_model::object::get_plan::GetError;
use minikv_model::object::name::KV_BUCKET;

use crate::ops::OpError;
use crate::store::Revision;
use crate::store::payload::PayloadError;
use crate::tenancy::identity::NotConfirmed;

/// The current state of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Current {
    Revision(Revision),
    /// The key does not exist.
    Absent,
    /// It could not be read, or the caller may not read it.
    NotTold,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Why {
    NoSuchKey,
    NoSuchBucket,
    /// A condition failed.
    Condition(Current),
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
}

impl Why {
    /// The machine-readable error code.
    pub fn code(self) -> &'static str {
        match self {
            Why::NoSuchKey => "NoSuchKey",
            Why::NoSuchBucket => "NoSuchBucket",
            Why::Condition(_) => "ConditionFailed",
            Why::NotModified(_) => "NotModified",
            Why::Denied => "AccessDenied",
            Why::Invalid => "InvalidRequest",
            Why::Incomplete => "IncompleteBody",
            Why::TooLarge => "TooLarge",
            Why::TooOld => "TokenTooOld",
            Why::Range(_) => "InvalidRange",
            Why::NoRoom => "NoRoom",
            Why::Quota => "QuotaExceeded",
            Why::Locked => "Locked",
            Why::SlowDown => "SlowDown",
            Why::NotDone => "NotDone",
            Why::Unknown => "OutcomeUnknown",
            Why::Damaged => "Damaged",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refused {
    pub why: Why,
    /// Human-readable description.
    pub message: String,
    /// The command or parameter that fixes the problem.
    pub fix: Option<String>,
}

impl Refused {
    pub fn new(why: Why, message: impl Into<String>) -> Refused {
        Refused {
            why,
            message: message.into(),
            fix: None,
        }
    }

    pub fn fix(self, fix: impl Into<String>) -> Refused {
        Refused {
            fix: Some(fix.into()),
            ..self
        }
    }

    pub fn invalid(message: impl Into<String>) -> Refused {
        Refused::new(Why::Invalid, message)
    }

    /// Converts an operation's error. `name` is the key, or the bucket if the call has no key.
    pub fn of(error: OpError, name: &dyn fmt::Display) -> Refused {
        let message = error.to_string();
        match error {
            OpError::NoSuchKey { .. }
            | OpError::NoSuchVersion { .. }
            | OpError::MarkerAsked { .. } => {
                Refused::new(Why::NoSuchKey, format!("key {name} does not exist"))
            }
            OpError::NoSuchBucket { bucket } => {
                let refused =
                    Refused::new(Why::NoSuchBucket, format!("bucket {bucket} does not exist"));
                match bucket == KV_BUCKET {
                    true => refused.fix("the bucket is created by the first PUT of a key"),
                    false => refused.fix(format!("minikv bucket create {bucket}")),
                }
            }
            OpError::Precondition { .. } => Refused::condition(name, Current::NotTold),
            OpError::Denied => {
                let what = format!("access denied to {name}");
                Refused::new(Why::Denied, what)
                    .fix("run minikv policy explain --user NAME ACTION BUCKET/KEY to see why")
            }
            OpError::NotConfirmed(NotConfirmed::Kv(error)) => {
                Refused::of(OpError::kv(error, "", ""), name)
            }
            OpError::NotConfirmed(_) => Refused::new(Why::Denied, message),
            OpError::Get(GetError::RangeOutside { size }) => {
                let what =
                    format!("the range starts after the end of the value: {name} has {size} bytes");
                Refused::new(Why::Range(size), what)
            }
            OpError::TooLarge(_) => Refused::new(Why::TooLarge, message)
                .fix("upload it in parts through the S3 port: minikv put"),
            OpError::Payload(
                PayloadError::Incomplete | PayloadError::TimedOut | PayloadError::Broken(_),
            )
            | OpError::StageGone
            | OpError::Checksum(
                ChecksumError::Differs(_)
                | ChecksumError::Md5Differs
                | ChecksumError::PayloadDiffers,
            ) => Refused::new(Why::Incomplete, message),
            OpError::TokenTooOld => Refused::new(Why::TooOld, message)
                .fix("list the keys again, and resume from the `watch` token in that response"),
            OpError::NoRoom(_) => {
                Refused::new(Why::NoRoom, message).fix("delete some data, or check minikv status")
            }
            OpError::QuotaExceeded => Refused::new(Why::Quota, message).fix("minikv quota ls"),
            OpError::Locked => Refused::new(Why::Locked, message),
            OpError::SlowDown(_) => Refused::new(Why::SlowDown, message),
            OpError::Unavailable(_) | OpError::Replaced => Refused::new(Why::NotDone, message),
            OpError::Unknown(_) => {
                Refused::new(Why::Unknown, message).fix("read the key before you write it again")
            }
            OpError::Damaged { .. } => Refused::new(Why::Damaged, message).fix("minikv repair"),
            _ => Refused::new(Why::Invalid, message),
        }
    }

    /// A condition on this key failed.
    pub fn condition(name: &dyn fmt::Display, current: Current) -> Refused {
        let message = match current {
            Current::Revision(revision) => format!("{name} has revision {revision} now"),
            Current::Absent => format!("key {name} does not exist"),
            Current::NotTold => format!("{name} does not meet the condition"),
        };
        Refused::new(Why::Condition(current), message)
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Refused {}
