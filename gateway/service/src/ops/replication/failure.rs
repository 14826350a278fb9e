//! Why a version was not replicated, and whether the site or the object is at fault.

use http::StatusCode;
use minikv_model::object::encryption::EncryptionError;

use crate::ops::OpError;
use crate::outbound::client::SendError;
use crate::outbound::copy::InvalidHeader;
use crate::outbound::multipart::MissingUploadId;
use crate::outbound::retry::Transient;
use crate::outbound::store::StoreError;

#[derive(Debug, thiserror::Error)]
pub enum ReplicateError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("cannot read the source version: {0}")]
    Here(#[from] OpError),
    #[error(transparent)]
    Header(#[from] InvalidHeader),
    #[error(transparent)]
    Upload(#[from] MissingUploadId),
    #[error(
        "the object is encrypted, and the site cannot encrypt its replica; enable encryption there, or define the site with --allow-unencrypted"
    )]
    NotEncrypted,
    #[error("{0}")]
    Report(SendError),
}

/// What an error says about its cause.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Blame {
    /// The site, or this store, must recover. The change is never abandoned.
    Site,
    /// Either. It counts as the site's for at least this many attempts.
    Unknown { tries: u32 },
    /// The change is abandoned after this many attempts.
    Object { tries: u32 },
}

/// The number of attempts that rule out a brief fault.
pub(crate) const FEW_TRIES: u32 = 4;
/// The number of attempts if the cause might be a misconfiguration that will be fixed soon. With
/// the delivery queue's backoff, these attempts take several minutes.
pub(crate) const MANY_TRIES: u32 = 12;

/// Error codes that concern the whole site, the access key or the bucket, rather than one object.
const OF_SITE: &[&str] = &[
    "AccountProblem",
    "AllAccessDisabled",
    "AuthorizationHeaderMalformed",
    "ExpiredToken",
    "InvalidAccessKeyId",
    "InvalidSecurity",
    "NoSuchBucket",
    "OperationAborted",
    "PermanentRedirect",
    "RequestTimeTooSkewed",
    "RequestTimeout",
    "SignatureDoesNotMatch",
    "SlowDown",
];

/// Each store has its own codes for a lack of space, such as `XMinioAdminBucketQuotaExceeded`.
const NO_SPACE: [&str; 4] = ["Quota", "Full", "Capacity", "Insufficient"];

/// Error codes that another attempt with the same object would get again.
const OF_OBJECT: &[&str] = &[
    "EntityTooLarge",
    "EntityTooSmall",
    "InvalidObjectName",
    "InvalidRedirectLocation",
    "InvalidTag",
    "InvalidURI",
    "KeyTooLongError",
    "MetadataTooLarge",
    "RequestHeaderSectionTooLarge",
    "XMinioInvalidObjectName",
    "XMinioInvalidResourceName",
    "XMinioObjectExistsAsDirectory",
];

impl ReplicateError {
    pub(crate) fn blame(&self) -> Blame {
        match self {
            // MinIO reports a disk that fills during an upload as `InternalError`.
            ReplicateError::Store(StoreError::Refused { message, .. })
                if message.contains("no space left on device") =>
            {
                Blame::Site
            }
            ReplicateError::Store(StoreError::Refused { status, code, .. }) => {
                of_refusal(*status, code)
            }
            ReplicateError::Header(_) => Blame::Object { tries: 1 },
            ReplicateError::Here(OpError::Damaged { .. }) => Blame::Object { tries: FEW_TRIES },
            ReplicateError::Here(OpError::Denied | OpError::Encryption(_))
            | ReplicateError::NotEncrypted
            | ReplicateError::Upload(_) => Blame::Unknown { tries: FEW_TRIES },
            ReplicateError::Store(StoreError::Unreached(_))
            | ReplicateError::Here(_)
            | ReplicateError::Report(_) => Blame::Site,
        }
    }

    pub fn transient(&self) -> Option<Transient> {
        match self {
            ReplicateError::Store(error) => error.transient(),
            ReplicateError::Header(_)
            | ReplicateError::Upload(_)
            | ReplicateError::NotEncrypted => None,
            ReplicateError::Here(_) | ReplicateError::Report(_) => {
                (self.blame() == Blame::Site).then_some(Transient::Unreachable)
            }
        }
    }

    /// Whether the site may have rejected a header that it does not support.
    pub fn is_unsupported(&self) -> bool {
        let ReplicateError::Store(StoreError::Refused { status, .. }) = self else {
            return false;
        };
        matches!(status.as_u16(), 400 | 501) && matches!(self.blame(), Blame::Unknown { .. })
    }

    /// Whether the source version no longer exists.
    pub fn is_gone(&self) -> bool {
        matches!(
            self,
            ReplicateError::Here(
                OpError::NoSuchKey { .. }
                    | OpError::NoSuchVersion { .. }
                    | OpError::NoSuchBucket { .. }
                    | OpError::MarkerAsked { .. }
                    | OpError::Replaced
            )
        )
    }

    /// Whether the version is encrypted with SSE-C, so that only the client has the key.
    pub(crate) fn needs_client(&self) -> bool {
        matches!(
            self,
            ReplicateError::Here(OpError::Encryption(EncryptionError::KeyNeeded))
        )
    }
}

fn of_refusal(status: StatusCode, code: &str) -> Blame {
    let is_full = NO_SPACE.iter().any(|word| code.contains(word));
    match status.as_u16() {
        _ if is_full || OF_SITE.contains(&code) => Blame::Site,
        _ if OF_OBJECT.contains(&code) => Blame::Object { tries: 1 },
        300..=399 | 408 | 429 | 502..=599 => Blame::Site,
        500 | 401 | 403 => Blame::Unknown { tries: MANY_TRIES },
        _ => Blame::Unknown { tries: FEW_TRIES },
    }
}

impl From<ReplicateError> for SendError {
    fn from(error: ReplicateError) -> SendError {
        SendError::Store(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An object that is always rejected must not block the others, and an offline site must not
    /// lose any.
    #[test]
    fn offline_site_is_retried_and_rejected_object_is_abandoned() {
        let blame =
            |status: u16, code| of_refusal(StatusCode::from_u16(status).unwrap_or_default(), code);
        for (status, code) in [
            (503, "SlowDown"),
            (503, ""),
            (504, ""),
            (507, "XMinioStorageFull"),
            (404, "NoSuchBucket"),
            (403, "InvalidAccessKeyId"),
            (403, "QuotaExceeded"),
            (400, "XMinioAdminBucketQuotaExceeded"),
        ] {
            assert_eq!(blame(status, code), Blame::Site, "{status} {code}");
        }
        for code in ["KeyTooLongError", "MetadataTooLarge", "InvalidTag"] {
            assert_eq!(blame(400, code), Blame::Object { tries: 1 }, "{code}");
        }
        for (status, code, tries) in [
            (501, "NotImplemented", FEW_TRIES),
            (400, "InvalidArgument", FEW_TRIES),
            (404, "", FEW_TRIES),
            (403, "AccessDenied", MANY_TRIES),
        ] {
            assert_eq!(blame(status, code), Blame::Unknown { tries }, "{code}");
        }
    }
}
