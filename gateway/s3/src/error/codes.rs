//! Maps each error to its S3 code, status and details.

use http::header::{
    ALLOW, CACHE_CONTROL, CONTENT_RANGE, ETAG, EXPIRES, LAST_MODIFIED, RETRY_AFTER,
};
use http::{HeaderName, StatusCode};
use minikv_base::steps;
use minikv_model::auth::authenticate::{AuthError, MAX_SKEW, RequestHead};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::claim::ClaimError;
use minikv_model::auth::post_policy::PostPolicyError;
use minikv_model::auth::suspension::Suspended;
use minikv_model::auth::{absent_headers, access_key};
use minikv_model::object::checksum::ChecksumError;
use minikv_model::object::complete_plan::{CompleteError, MIN_PART};
use minikv_model::object::copy_plan::CopyError;
use minikv_model::object::dates;
use minikv_model::object::etag::quoted;
use minikv_model::object::get_plan::GetError;
use minikv_model::object::metadata::{self, MetadataError};
use minikv_model::object::name::{MAX_KEY_BYTES, NameError};
use minikv_model::object::put_plan::MAX_BODY;
use minikv_model::object::tags::TagError;
use minikv_service::advice::{Advised, ErrorKind};
use minikv_service::ops::{Marker, Missing, OpError};
use minikv_service::store::payload::PayloadError;
use minikv_service::tenancy::rates::RateLimited;
use minikv_service::trace::MESSAGE;

use super::WireError;

impl From<Suspended> for WireError {
    fn from(suspended: Suspended) -> WireError {
        let message = format!("Access Denied: {suspended}");
        WireError::new(Suspended::CODE, StatusCode::FORBIDDEN, message)
    }
}

impl WireError {
    /// Gives the reason for a denial, if that is a suspension.
    pub(crate) fn naming_suspension(self, caller: &Caller) -> WireError {
        match caller.suspension_denial() {
            Some(suspended) if self.code == "AccessDenied" => suspended.into(),
            _ => self,
        }
    }

    /// The error for a rejected Version 4 signature. It names signed headers that are missing.
    pub(crate) fn from_signature(error: AuthError, head: RequestHead<'_>) -> WireError {
        let explained = absent_headers::explain(&error, head);
        let mut error = WireError::from(error);
        if let Some(message) = explained {
            // STS and MinIO's admin API do not call `render`, which records the other messages.
            steps::note(MESSAGE, || message.clone());
            error.message = message;
        }
        error
    }
}

impl From<AuthError> for WireError {
    fn from(error: AuthError) -> WireError {
        let message = error.to_string();
        let forbidden = |code| WireError::new(code, StatusCode::FORBIDDEN, message.clone());
        match error {
            AuthError::Anonymous | AuthError::NotYetValid => forbidden("AccessDenied"),
            AuthError::Claim(claim) => claim.into(),
            AuthError::WrongRegion {
                expected,
                presigned,
                ..
            } => scope_error(presigned, &message).detail("Region", expected),
            AuthError::WrongService { presigned, .. } => scope_error(presigned, &message),
            AuthError::TimeSkewed { signed, now } => forbidden("RequestTimeTooSkewed")
                .detail("RequestTime", signed)
                .detail("ServerTime", dates::rfc3339(now * 1_000))
                .detail("MaxAllowedSkewMilliseconds", (MAX_SKEW * 1_000).to_string()),
            AuthError::Expired { at, now } => forbidden("AccessDenied")
                .detail("Expires", dates::rfc3339(at * 1_000))
                .detail("ServerTime", dates::rfc3339(now * 1_000)),
            AuthError::UnknownKey(key) => forbidden("InvalidAccessKeyId")
                .detail("AWSAccessKeyId", access_key::beginning(&key)),
            AuthError::Unavailable(why) => OpError::Unavailable(why).into(),
            AuthError::Token => WireError::bad("InvalidToken", message),
            AuthError::TokenExpired => WireError::bad("ExpiredToken", message),
            AuthError::Signature | AuthError::SignatureV2 => forbidden("SignatureDoesNotMatch"),
            AuthError::NotSigned(names) => {
                forbidden("AccessDenied").detail("HeadersNotSigned", names.join(", "))
            }
            AuthError::NoPayloadHash | AuthError::StreamedV2 => WireError::invalid(message),
            AuthError::PayloadHash => WireError::bad("InvalidArgument", message)
                .detail("ArgumentName", "x-amz-content-sha256"),
            AuthError::FormField(name) => {
                WireError::bad("InvalidArgument", message).detail("ArgumentName", name)
            }
            AuthError::PayloadUnsupported(_) => {
                WireError::new("NotImplemented", StatusCode::NOT_IMPLEMENTED, message)
            }
        }
    }
}

fn scope_error(presigned: bool, message: &str) -> WireError {
    if presigned {
        let message = format!("Error parsing the X-Amz-Credential parameter; {message}");
        WireError::bad("AuthorizationQueryParametersError", message)
    } else {
        WireError::bad(
            "AuthorizationHeaderMalformed",
            format!("The authorization header is malformed; {message}"),
        )
    }
}

impl From<RateLimited> for WireError {
    fn from(error: RateLimited) -> WireError {
        let seconds = error.0.as_secs() + 1;
        let status = StatusCode::SERVICE_UNAVAILABLE;
        WireError::new("SlowDown", status, error.to_string())
            .header(RETRY_AFTER, seconds.to_string())
    }
}

impl From<ClaimError> for WireError {
    fn from(error: ClaimError) -> WireError {
        let message = error.to_string();
        match error {
            ClaimError::SignatureV2 | ClaimError::V2TurnedOff => WireError::invalid(message),
            ClaimError::Both => {
                WireError::bad("InvalidArgument", message).detail("ArgumentName", "Authorization")
            }
            ClaimError::Header(_) => WireError::bad("AuthorizationHeaderMalformed", message),
            ClaimError::Query(_) => WireError::bad("AuthorizationQueryParametersError", message),
            ClaimError::NoDate | ClaimError::QueryV2(_) => {
                WireError::new("AccessDenied", StatusCode::FORBIDDEN, message)
            }
        }
    }
}

impl From<ChecksumError> for WireError {
    fn from(error: ChecksumError) -> WireError {
        let message = error.to_string();
        match error {
            ChecksumError::BadMd5Text => WireError::bad("InvalidDigest", message),
            ChecksumError::BadText(_) | ChecksumError::Several | ChecksumError::UnknownTrailer => {
                WireError::invalid(message)
            }
            ChecksumError::BadTrailer | ChecksumError::TrailerMissing(_) => {
                WireError::bad("MalformedTrailerError", message)
            }
            ChecksumError::Md5Differs | ChecksumError::Differs(_) => {
                WireError::bad("BadDigest", message)
            }
            ChecksumError::PayloadDiffers => WireError::bad("XAmzContentSHA256Mismatch", message),
        }
    }
}

impl From<PostPolicyError> for WireError {
    fn from(error: PostPolicyError) -> WireError {
        let message = error.to_string();
        match error {
            PostPolicyError::Malformed(_) | PostPolicyError::Json(_) | PostPolicyError::Text(_) => {
                WireError::bad("InvalidPolicyDocument", message)
            }
            PostPolicyError::Expired | PostPolicyError::Failed(_) | PostPolicyError::Extra(_) => {
                WireError::new("AccessDenied", StatusCode::FORBIDDEN, message)
            }
        }
    }
}

impl From<PayloadError> for WireError {
    fn from(error: PayloadError) -> WireError {
        let message = error.to_string();
        match error {
            PayloadError::Incomplete | PayloadError::Broken(_) => {
                WireError::bad("IncompleteBody", message)
            }
            PayloadError::Framing(_) => WireError::invalid(message),
            PayloadError::ChunkSignature => {
                WireError::new("SignatureDoesNotMatch", StatusCode::FORBIDDEN, message)
            }
            PayloadError::Trailer => WireError::bad("MalformedTrailerError", message),
            PayloadError::TimedOut => WireError::bad("RequestTimeout", message),
            PayloadError::Form => WireError::bad("MalformedPOSTRequest", message),
            PayloadError::TooLarge { most } => {
                WireError::bad("EntityTooLarge", message).detail("MaxSizeAllowed", most.to_string())
            }
            PayloadError::TooSmall { least, proposed } => WireError::bad("EntityTooSmall", message)
                .detail("ProposedSize", proposed.to_string())
                .detail("MinSizeAllowed", least.to_string()),
            PayloadError::Source(_) => {
                WireError::new("InternalError", StatusCode::INTERNAL_SERVER_ERROR, message)
            }
        }
    }
}

impl From<MetadataError> for WireError {
    fn from(error: MetadataError) -> WireError {
        let message = error.to_string();
        match error {
            MetadataError::TooLarge => WireError::bad("MetadataTooLarge", message)
                .detail("MaxSizeAllowed", metadata::MAX_BYTES.to_string()),
            MetadataError::Twice(_) => WireError::invalid(message),
        }
    }
}

impl From<TagError> for WireError {
    fn from(error: TagError) -> WireError {
        let message = error.to_string();
        match error {
            TagError::TooMany(_) => WireError::bad("BadRequest", message),
            TagError::Header => {
                WireError::bad("InvalidArgument", message).detail("ArgumentName", "x-amz-tagging")
            }
            TagError::Key | TagError::Value | TagError::Twice | TagError::System => {
                WireError::bad("InvalidTag", message)
            }
        }
    }
}

impl From<OpError> for WireError {
    #[allow(clippy::too_many_lines, reason = "a table")]
    fn from(error: OpError) -> WireError {
        let message = error.to_string();
        let not_found = |code| WireError::new(code, StatusCode::NOT_FOUND, message.clone());
        let conflict = |code| WireError::new(code, StatusCode::CONFLICT, message.clone());
        let forbidden = |code| WireError::new(code, StatusCode::FORBIDDEN, message.clone());
        let unavailable = || {
            WireError::new(
                "ServiceUnavailable",
                StatusCode::SERVICE_UNAVAILABLE,
                message.clone(),
            )
            .header(RETRY_AFTER, "1")
        };
        match error {
            OpError::Denied => forbidden("AccessDenied"),
            OpError::NoSuchBucket { bucket } => {
                not_found("NoSuchBucket").detail("BucketName", bucket)
            }
            OpError::NoSuchKey { key, marker } => {
                marked(not_found("NoSuchKey").detail("Key", key), marker)
            }
            OpError::NoSuchVersion { key, version } => not_found("NoSuchVersion")
                .detail("Key", key)
                .detail("VersionId", version),
            OpError::MarkerAsked { marker } => {
                let error =
                    WireError::new("MethodNotAllowed", StatusCode::METHOD_NOT_ALLOWED, message)
                        .detail("ResourceType", "DeleteMarker")
                        .header(ALLOW, "DELETE")
                        .header(LAST_MODIFIED, dates::http_date(marker.modified_ms / 1_000));
                marked(error, Some(marker))
            }
            OpError::NoSuchUpload { upload } => {
                not_found("NoSuchUpload").detail("UploadId", upload)
            }
            OpError::BucketOwned { bucket } => {
                conflict("BucketAlreadyOwnedByYou").detail("BucketName", bucket)
            }
            OpError::BucketTaken { bucket } => {
                conflict("BucketAlreadyExists").detail("BucketName", bucket)
            }
            OpError::BucketNotEmpty { bucket } => {
                conflict("BucketNotEmpty").detail("BucketName", bucket)
            }
            OpError::Location { asked } => WireError::bad("InvalidLocationConstraint", message)
                .detail("LocationConstraint", asked),
            OpError::Name(NameError::Bucket { .. }) => WireError::bad("InvalidBucketName", message),
            OpError::Name(NameError::EmptyKey) => WireError::invalid(message),
            OpError::Name(NameError::KeyTooLong) => {
                WireError::bad("KeyTooLongError", "Your key is too long")
                    .detail("MaxSizeAllowed", MAX_KEY_BYTES.to_string())
            }
            OpError::Precondition { condition } => WireError::new(
                "PreconditionFailed",
                StatusCode::PRECONDITION_FAILED,
                message,
            )
            .detail("Condition", condition),
            OpError::NotModified {
                etag,
                modified_ms,
                version,
                headers,
            } => {
                let mut error = WireError::new("NotModified", StatusCode::NOT_MODIFIED, message)
                    .header(ETAG, quoted(&etag))
                    .header(LAST_MODIFIED, dates::http_date(modified_ms / 1_000));
                for (name, value) in [
                    (CACHE_CONTROL, headers.cache_control),
                    (EXPIRES, headers.expires),
                ] {
                    error.headers.extend(value.map(|value| (name, value)));
                }
                match version {
                    Some(version) => error.header(
                        HeaderName::from_static("x-amz-version-id"),
                        version.to_string(),
                    ),
                    None => error,
                }
            }
            OpError::Get(get) => match get {
                GetError::RangeOutside { size } => {
                    WireError::new("InvalidRange", StatusCode::RANGE_NOT_SATISFIABLE, message)
                        .detail("ActualObjectSize", size.to_string())
                        .header(CONTENT_RANGE, format!("bytes */{size}"))
                }
                GetError::NoSuchPart => WireError::new(
                    "InvalidPartNumber",
                    StatusCode::RANGE_NOT_SATISFIABLE,
                    message,
                ),
                GetError::PartNumber => {
                    WireError::bad("InvalidArgument", message).detail("ArgumentName", "partNumber")
                }
                GetError::RangeAndPart => WireError::invalid(message),
            },
            OpError::Checksum(checksum) => checksum.into(),
            OpError::Payload(payload) => payload.into(),
            OpError::TooLarge(_) => WireError::bad("EntityTooLarge", message)
                .detail("MaxSizeAllowed", MAX_BODY.to_string()),
            OpError::Metadata(metadata) => metadata.into(),
            OpError::Tag(tag) => tag.into(),
            OpError::Copy(copy) => match copy {
                CopyError::OntoItself | CopyError::TooLarge => WireError::invalid(message),
                CopyError::RangeText | CopyError::RangeOutside(_) => {
                    WireError::bad("InvalidArgument", message)
                        .detail("ArgumentName", "x-amz-copy-source-range")
                }
            },
            OpError::Encryption(encryption) => encryption.into(),
            OpError::Lock(lock) => lock.into(),
            OpError::Notification(error) => error.into(),
            OpError::Policy(_) => WireError::bad("MalformedPolicy", message),
            OpError::NotPublic { .. } | OpError::AclsDisabled(_) => {
                WireError::bad("AccessControlListNotSupported", message)
            }
            OpError::BucketHasAcl => WireError::bad("InvalidBucketAclWithObjectOwnership", message),
            OpError::LogTarget { target } => {
                WireError::bad("InvalidTargetBucketForLogging", message)
                    .detail("TargetBucket", target)
            }
            OpError::NotConfirmed(error) => AuthError::from(error).into(),
            OpError::PublicPolicyBlocked | OpError::PublicAclBlocked => forbidden("AccessDenied"),
            OpError::NotConfigured(Missing::Policy) => not_found("NoSuchBucketPolicy"),
            OpError::NotConfigured(Missing::PublicAccessBlock) => {
                not_found("NoSuchPublicAccessBlockConfiguration")
            }
            OpError::NotConfigured(Missing::OwnershipControls) => {
                not_found("OwnershipControlsNotFoundError")
            }
            OpError::Complete(complete) => complete_error(complete, message),
            OpError::Argument { name, .. } => {
                WireError::bad("InvalidArgument", message).detail("ArgumentName", name)
            }
            OpError::Request(_) | OpError::Repeated => WireError::invalid(message),
            OpError::Advised(Advised { kind, cause, .. }) => match kind {
                ErrorKind::TargetMissing | ErrorKind::TargetRestricted => {
                    WireError::bad("InvalidArgument", message).detail("ArgumentName", "Queue")
                }
                _ => WireError::invalid(message),
            }
            .detail("Kind", format!("{kind:?}"))
            .detail("Cause", cause),
            OpError::Token => WireError::bad("InvalidArgument", message)
                .detail("ArgumentName", "continuation-token"),
            OpError::TokenTooOld => WireError::bad("InvalidArgument", message),
            OpError::QuotaExceeded => forbidden("QuotaExceeded"),
            OpError::Locked => forbidden("AccessDenied"),
            OpError::StageGone => WireError::bad("RequestTimeout", message),
            OpError::NoRoom(_) => WireError::new(
                "InsufficientStorage",
                StatusCode::INSUFFICIENT_STORAGE,
                message,
            ),
            OpError::Unavailable(_) | OpError::Unknown(_) | OpError::Replaced => unavailable(),
            OpError::NotMoved(None) => WireError {
                code: "NotMoved",
                ..unavailable()
            },
            OpError::NotMoved(Some(need)) => {
                let header = http::HeaderName::from_static(minikv_model::object::moving::HEADER);
                WireError::new("NotMoved", StatusCode::MISDIRECTED_REQUEST, message)
                    .header(header, need.header())
            }
            OpError::SlowDown(_) => {
                WireError::new("SlowDown", StatusCode::SERVICE_UNAVAILABLE, message)
            }
            OpError::Damaged { object, .. } => {
                WireError::new("InternalError", StatusCode::INTERNAL_SERVER_ERROR, message)
                    .detail("Damaged", object)
            }
        }
    }
}

fn marked(error: WireError, marker: Option<Marker>) -> WireError {
    let Some(marker) = marker else { return error };
    let error = error.header(HeaderName::from_static("x-amz-delete-marker"), "true");
    match marker.version {
        Some(version) => error.header(HeaderName::from_static("x-amz-version-id"), version),
        None => error,
    }
}

fn complete_error(error: CompleteError, message: String) -> WireError {
    match error {
        CompleteError::NoParts => WireError::malformed_xml(),
        CompleteError::PartNumber => {
            WireError::bad("InvalidArgument", message).detail("ArgumentName", "PartNumber")
        }
        CompleteError::Order => WireError::bad("InvalidPartOrder", message),
        CompleteError::InvalidPart { number } => {
            WireError::bad("InvalidPart", message).detail("PartNumber", number.to_string())
        }
        CompleteError::TooSmall { number, size, etag } => WireError::bad("EntityTooSmall", message)
            .detail("ProposedSize", size.to_string())
            .detail("MinSizeAllowed", MIN_PART.to_string())
            .detail("PartNumber", number.to_string())
            .detail("ETag", etag),
        CompleteError::KindDiffers(_)
        | CompleteError::SizeDiffers(_)
        | CompleteError::OtherAlgorithm { .. } => WireError::invalid(message),
        CompleteError::Differs(_) => WireError::bad("BadDigest", message),
    }
}
