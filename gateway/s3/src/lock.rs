//! Translates object lock: request and response headers, and the XML documents for buckets and
//! objects.
//!
//! Always true: a lock header takes effect, or the request is rejected.

use http::{HeaderMap, HeaderName, StatusCode};
use minikv_model::object::dates;
use minikv_model::object::lock::{self, LockError};
use minikv_service::ops::{self, OpContext};
use minikv_service::store::{Lock, Period, Retention};
use s3s::S3Response;
use s3s::dto::*;

use super::call::S3Call;
use super::error::WireError;
use super::headers;
use super::objects::{Reply, header};
use super::xml::Document;

const MODE: &str = "x-amz-object-lock-mode";
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
const HOLD: &str = "x-amz-object-lock-legal-hold";
const BYPASS: &str = "x-amz-bypass-governance-retention";

/// Known headers with the prefix `x-amz-object-lock-`.
pub fn is_known(name: &str) -> bool {
    [MODE, UNTIL, HOLD].contains(&name)
}

/// The first lock header, if there is one. One pass over the names is cheaper than a lookup of
/// each.
fn first(headers: &HeaderMap) -> Option<&HeaderName> {
    headers.keys().find(|name| is_known(name.as_str()))
}

/// Rejects lock headers on calls that do not create an object, such as uploading a part or
/// completing an upload, where they would have no effect.
pub(crate) fn check_operation(operation: &str, headers: &HeaderMap) -> Result<(), WireError> {
    let makes_one = ["PutObject", "CopyObject", "CreateMultipartUpload"].contains(&operation);
    if makes_one {
        return Ok(());
    }
    match first(headers) {
        None => Ok(()),
        Some(name) => {
            let message = format!("{name} header is not supported for this operation.");
            let error = WireError::bad("InvalidArgument", message);
            Err(error.detail("ArgumentName", name.as_str()))
        }
    }
}

impl From<LockError> for WireError {
    fn from(error: LockError) -> WireError {
        let message = error.to_string();
        let argument = |name| {
            WireError::bad("InvalidArgument", error.to_string()).detail("ArgumentName", name)
        };
        let not_found = |code| WireError::new(code, StatusCode::NOT_FOUND, error.to_string());
        match error {
            LockError::NoLock => WireError::invalid(message),
            LockError::NotConfigured => not_found("ObjectLockConfigurationNotFoundError"),
            LockError::NoneOfObject => not_found("NoSuchObjectLockConfiguration"),
            LockError::Mode | LockError::Half => argument(MODE),
            LockError::Date | LockError::Past => argument(UNTIL),
            LockError::Hold => argument(HOLD),
            LockError::Bypass => argument(BYPASS),
            LockError::Length => WireError::bad("InvalidRetentionPeriod", message),
            LockError::VersionsNeeded | LockError::VersionsLocked => {
                WireError::new("InvalidBucketState", StatusCode::CONFLICT, message)
            }
        }
    }
}

/// The lock that a write requests.
pub fn asked(ctx: &OpContext, call: &S3Call) -> Result<Lock, WireError> {
    if first(&call.headers).is_none() {
        return Ok(Lock::default());
    }
    let said = |name| call.header(name).filter(|text| !text.is_empty());
    let now_ms = ctx.now_ms();
    Ok(lock::parse(said(MODE), said(UNTIL), said(HOLD), now_ms)?)
}

/// `x-amz-bypass-governance-retention`.
pub fn bypass(call: &S3Call) -> Result<bool, WireError> {
    match call.header(BYPASS) {
        None | Some("") => Ok(false),
        Some(text) if text.eq_ignore_ascii_case("true") => Ok(true),
        Some(text) if text.eq_ignore_ascii_case("false") => Ok(false),
        Some(_) => Err(LockError::Bypass.into()),
    }
}

/// Adds the lock headers to a response.
pub(crate) fn add_headers(out: &mut HeaderMap, lock: &Lock) {
    if let Some(retention) = &lock.retention {
        header(out, MODE, lock::mode_name(retention.mode));
        header(out, UNTIL, &dates::rfc3339(retention.until_ms));
    }
    if let Some(on) = lock.hold {
        header(out, HOLD, lock::hold_name(on));
    }
}

pub async fn get_object_lock_configuration(
    ctx: &OpContext,
    call: &S3Call,
    input: GetObjectLockConfigurationInput,
) -> Reply<GetObjectLockConfigurationOutput> {
    let bucket = headers::bucket(call, input.bucket);
    let found = ops::get_object_lock_configuration(ctx, &call.caller, &bucket).await?;
    let mut document = Document::new("ObjectLockConfiguration");
    document.element("ObjectLockEnabled", "Enabled");
    if let Some(default) = found.default {
        document.inside("Rule", |rule| {
            rule.inside("DefaultRetention", |retention| {
                retention.element("Mode", lock::mode_name(default.mode));
                match default.period {
                    Period::Days(days) => retention.element("Days", days.to_string()),
                    Period::Years(years) => retention.element("Years", years.to_string()),
                }
            });
        });
    }
    call.answer_with(document);
    Ok(S3Response::new(GetObjectLockConfigurationOutput::default()))
}

pub async fn put_object_lock_configuration(
    ctx: &OpContext,
    call: &S3Call,
    input: PutObjectLockConfigurationInput,
) -> Reply<PutObjectLockConfigurationOutput> {
    let malformed = WireError::malformed_xml;
    let asked = input.object_lock_configuration.ok_or_else(malformed)?;
    let enabled = asked.object_lock_enabled.ok_or_else(malformed)?;
    if enabled.as_str() != ObjectLockEnabled::ENABLED {
        return Err(malformed());
    }
    let default = match asked.rule {
        None => None,
        Some(rule) => {
            let default = rule.default_retention.ok_or_else(malformed)?;
            let mode = default.mode.ok_or_else(malformed)?;
            let mode = lock::parse_mode(mode.as_str()).ok_or_else(malformed)?;
            let default = lock::default_retention(mode, default.days, default.years)?;
            Some(default.ok_or_else(malformed)?)
        }
    };
    let bucket = headers::bucket(call, input.bucket);
    ops::put_object_lock_configuration(ctx, &call.caller, &bucket, default).await?;
    Ok(S3Response::new(PutObjectLockConfigurationOutput::default()))
}

pub async fn get_object_retention(
    ctx: &OpContext,
    call: &S3Call,
    input: GetObjectRetentionInput,
) -> Reply<GetObjectRetentionOutput> {
    let asked = headers::version(call, input.bucket, input.key, input.version_id);
    let found = ops::get_object_retention(ctx, &call.caller, asked).await?;
    let mut document = Document::new("Retention");
    document.element("Mode", lock::mode_name(found.mode));
    document.timestamp("RetainUntilDate", found.until_ms);
    call.answer_with(document);
    Ok(S3Response::new(GetObjectRetentionOutput::default()))
}

pub async fn put_object_retention(
    ctx: &OpContext,
    call: &S3Call,
    input: PutObjectRetentionInput,
) -> Reply<PutObjectRetentionOutput> {
    let retention = retention(ctx, input.retention.ok_or_else(WireError::malformed_xml)?)?;
    let bypass = bypass(call)?;
    let asked = headers::version(call, input.bucket, input.key, input.version_id);
    ops::put_object_retention(ctx, &call.caller, asked, retention, bypass).await?;
    Ok(S3Response::new(PutObjectRetentionOutput::default()))
}

/// An empty `<Retention/>` removes the retention.
fn retention(ctx: &OpContext, asked: ObjectLockRetention) -> Result<Option<Retention>, WireError> {
    let (mode, until) = match (asked.mode, asked.retain_until_date) {
        (None, None) => return Ok(None),
        (Some(mode), Some(until)) => (mode, until),
        _ => return Err(WireError::malformed_xml()),
    };
    let mode = lock::parse_mode(mode.as_str()).ok_or_else(WireError::malformed_xml)?;
    let mut text = Vec::new();
    let written = until.format(TimestampFormat::DateTime, &mut text).is_ok();
    let text = String::from_utf8(text).unwrap_or_default();
    let until_ms = dates::parse_rfc3339(&text).filter(|_| written);
    let until_ms = until_ms.ok_or(LockError::Date)?;
    Ok(Some(lock::retention(mode, until_ms, ctx.now_ms())?))
}

pub async fn get_object_legal_hold(
    ctx: &OpContext,
    call: &S3Call,
    input: GetObjectLegalHoldInput,
) -> Reply<GetObjectLegalHoldOutput> {
    let asked = headers::version(call, input.bucket, input.key, input.version_id);
    let on = ops::get_object_legal_hold(ctx, &call.caller, asked).await?;
    let mut document = Document::new("LegalHold");
    document.element("Status", lock::hold_name(on));
    call.answer_with(document);
    Ok(S3Response::new(GetObjectLegalHoldOutput::default()))
}

pub async fn put_object_legal_hold(
    ctx: &OpContext,
    call: &S3Call,
    input: PutObjectLegalHoldInput,
) -> Reply<PutObjectLegalHoldOutput> {
    let status = input.legal_hold.and_then(|hold| hold.status);
    let on = status.and_then(|status| lock::parse_hold(status.as_str()));
    let on = on.ok_or_else(WireError::malformed_xml)?;
    let asked = headers::version(call, input.bucket, input.key, input.version_id);
    ops::put_object_legal_hold(ctx, &call.caller, asked, on).await?;
    Ok(S3Response::new(PutObjectLegalHoldOutput::default()))
}
