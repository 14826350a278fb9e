//! Why a version was not carried over, and how long it is worth trying.

use http::StatusCode;

use crate::object::encryption::EncryptionError;
use crate::ops::OpError;
use crate::outbound::client::SendError;
use crate::outbound::retry::Transient;
use crate::outbound::store::StoreError;

#[derive(Debug, thiserror::Error)]
pub enum CarryError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("it cannot be read here: {0}")]
    Here(#[from] OpError),
}

/// After so many attempts, an object that the other side refuses is given up.
const FEW_TRIES: u32 = 4;
/// The same, if the reason may also be a mistake that somebody repairs soon. With the pauses of a lane these are some minutes.
const MANY_TRIES: u32 = 12;

/// Refusals that are about the whole site, the key or the bucket, and not about one object.
const OF_SITE: [&str; 12] = [
    "AuthorizationHeaderMalformed",
    "ExpiredToken",
    "InvalidAccessKeyId",
    "InvalidSecurity",
    "NoSuchBucket",
    "OperationAborted",
    "PermanentRedirect",
    "QuotaExceeded",
    "RequestTimeTooSkewed",
    "RequestTimeout",
    "SignatureDoesNotMatch",
    "SlowDown",
];

impl CarryError {
    /// How often to try. `None`: until it succeeds, because everything else would fail, too.
    pub fn most_tries(&self) -> Option<u32> {
        match self {
            CarryError::Store(StoreError::Unreached(_)) => None,
            CarryError::Store(StoreError::Refused { status, code, .. }) => {
                of_refusal(*status, code)
            }
            CarryError::Here(error) => match error {
                OpError::Denied | OpError::Damaged { .. } | OpError::Encryption(_) => {
                    Some(FEW_TRIES)
                }
                _ => None,
            },
        }
    }

    pub fn transient(&self) -> Option<Transient> {
        match self {
            CarryError::Store(error) => error.transient(),
            CarryError::Here(_) => self
                .most_tries()
                .is_none()
                .then_some(Transient::Unreachable),
        }
    }

    /// Whether there is nothing to carry any more.
    pub fn is_gone(&self) -> bool {
        matches!(
            self,
            CarryError::Here(
                OpError::NoSuchKey { .. }
                    | OpError::NoSuchVersion { .. }
                    | OpError::NoSuchBucket { .. }
                    | OpError::MarkerAsked { .. }
                    | OpError::Replaced
            )
        )
    }

    /// SSE-C: only the client has the key.
    pub fn needs_client(&self) -> bool {
        matches!(
            self,
            CarryError::Here(OpError::Encryption(EncryptionError::KeyNeeded))
        )
    }
}

fn of_refusal(status: StatusCode, code: &str) -> Option<u32> {
    match status.as_u16() {
        _ if OF_SITE.contains(&code) => None,
        300..=399 | 408 | 429 | 502..=599 => None,
        500 | 401 | 403 => Some(MANY_TRIES),
        _ => Some(FEW_TRIES),
    }
}

impl From<CarryError> for SendError {
    fn from(error: CarryError) -> SendError {
        SendError::Store(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One object that is refused for ever must not stop the others, and a site that is away must lose none.
    #[test]
    fn a_site_is_waited_for_and_a_refused_object_is_given_up() {
        let tries =
            |status: u16, code| of_refusal(StatusCode::from_u16(status).unwrap_or_default(), code);
        for (status, code) in [
            (503, "SlowDown"),
            (503, ""),
            (504, ""),
            (507, "XMinioStorageFull"),
            (404, "NoSuchBucket"),
            (403, "InvalidAccessKeyId"),
            (403, "QuotaExceeded"),
        ] {
            assert_eq!(tries(status, code), None, "{status} {code}");
        }
        for (status, code) in [
            (400, "KeyTooLongError"),
            (400, "MetadataTooLarge"),
            (501, "NotImplemented"),
            (404, ""),
        ] {
            assert!(tries(status, code).is_some(), "{status} {code}");
        }
        assert!(tries(403, "AccessDenied") > tries(400, "InvalidArgument"));
    }
}
