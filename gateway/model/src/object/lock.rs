//! Object lock in requests: headers of a write, the default retention of a bucket.
//!
//! Always true: a retention has a mode and a date in the future. Whether a version may be deleted is decided in the core,
//! when the entry is applied.

use minikv_base::types::{DefaultRetention, Lock, LockMode, Period, Retention};

use super::dates;

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LockError {
    /// The bucket has no object lock.
    #[error("Bucket is missing Object Lock Configuration")]
    NoLock,
    /// Like `NoLock`, for a call that reads the bucket's configuration.
    #[error("Object Lock configuration does not exist for this bucket")]
    NotConfigured,
    /// The version never had a retention, or a legal hold.
    #[error("The specified object does not have a ObjectLock configuration")]
    NoneOfObject,
    #[error("Unknown wormMode directive.")]
    Mode,
    #[error("The retain until date must be provided in ISO 8601 format")]
    Date,
    #[error("The retain until date must be in the future!")]
    Past,
    #[error("x-amz-object-lock-retain-until-date and x-amz-object-lock-mode must both be supplied")]
    Half,
    #[error("Legal Hold must be either of 'ON' or 'OFF'")]
    Hold,
    #[error("x-amz-bypass-governance-retention must be true or false")]
    Bypass,
    #[error(
        "Default retention period must be a positive integer value of at most 36500 days or 100 years"
    )]
    Length,
    #[error("Versioning must be 'Enabled' on the bucket to apply a Object Lock configuration")]
    VersionsNeeded,
    #[error(
        "An Object Lock configuration is present on this bucket, so the versioning state cannot be changed."
    )]
    VersionsLocked,
}

pub fn parse_mode(text: &str) -> Option<LockMode> {
    match text {
        "GOVERNANCE" => Some(LockMode::Governance),
        "COMPLIANCE" => Some(LockMode::Compliance),
        _ => None,
    }
}

pub fn mode_name(mode: LockMode) -> &'static str {
    match mode {
        LockMode::Governance => "GOVERNANCE",
        LockMode::Compliance => "COMPLIANCE",
    }
}

pub fn parse_hold(text: &str) -> Option<bool> {
    match text {
        "ON" => Some(true),
        "OFF" => Some(false),
        _ => None,
    }
}

pub fn hold_name(on: bool) -> &'static str {
    if on { "ON" } else { "OFF" }
}

pub fn retention(mode: LockMode, until_ms: u64, now_ms: u64) -> Result<Retention, LockError> {
    if until_ms <= now_ms {
        return Err(LockError::Past);
    }
    Ok(Retention { mode, until_ms })
}

/// `x-amz-object-lock-mode`, `-retain-until-date` and `-legal-hold` of a write.
pub fn parse(
    mode: Option<&str>,
    until: Option<&str>,
    hold: Option<&str>,
    now_ms: u64,
) -> Result<Lock, LockError> {
    let retention = match (mode, until) {
        (None, None) => None,
        (Some(mode), Some(until)) => {
            let mode = parse_mode(mode).ok_or(LockError::Mode)?;
            let until_ms = dates::parse_rfc3339(until).ok_or(LockError::Date)?;
            Some(retention(mode, until_ms, now_ms)?)
        }
        _ => return Err(LockError::Half),
    };
    let hold = hold.map(|text| parse_hold(text).ok_or(LockError::Hold));
    Ok(Lock {
        retention,
        hold: hold.transpose()?,
    })
}

/// Exactly one of `days` and `years` must be given.
pub fn default_retention(
    mode: LockMode,
    days: Option<i32>,
    years: Option<i32>,
) -> Result<Option<DefaultRetention>, LockError> {
    let within = |number: i32, most: u32| {
        let number = u32::try_from(number).ok();
        number
            .filter(|number| (1..=most).contains(number))
            .ok_or(LockError::Length)
    };
    let period = match (days, years) {
        (Some(days), None) => Period::Days(within(days, 36_500)?),
        (None, Some(years)) => Period::Years(within(years, 100)?),
        _ => return Ok(None),
    };
    Ok(Some(DefaultRetention { mode, period }))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const NOW: u64 = 1_445_412_480_000;

    #[test]
    fn retention_requires_a_mode_and_a_future_date() {
        let parse = |mode, until| parse(mode, until, None, NOW).map(|lock| lock.retention);
        let ahead = Some("2015-10-21T07:28:00.001Z");
        assert_eq!(parse(None, None), Ok(None));
        assert_eq!(
            parse(Some("COMPLIANCE"), ahead),
            Ok(Some(Retention {
                mode: LockMode::Compliance,
                until_ms: NOW + 1
            }))
        );
        assert_eq!(parse(Some("governance"), ahead), Err(LockError::Mode));
        assert_eq!(parse(Some("GOVERNANCE"), None), Err(LockError::Half));
        assert_eq!(parse(None, ahead), Err(LockError::Half));
        assert_eq!(
            parse(Some("GOVERNANCE"), Some("2015-10-21T07:28:00Z")),
            Err(LockError::Past)
        );
        assert_eq!(
            parse(Some("GOVERNANCE"), Some("tomorrow")),
            Err(LockError::Date)
        );
    }

    #[test]
    fn legal_hold_is_on_or_off() {
        let hold = |text| parse(None, None, Some(text), NOW).map(|lock| lock.hold);
        assert_eq!(hold("ON"), Ok(Some(true)));
        assert_eq!(hold("OFF"), Ok(Some(false)));
        assert_eq!(hold("on"), Err(LockError::Hold));
    }

    #[test]
    fn default_retention_has_one_period_within_s3_limits() {
        let default = |days, years| default_retention(LockMode::Governance, days, years);
        let period = |days, years| default(days, years).map(|d| d.map(|d| d.period));
        assert_eq!(period(Some(36_500), None), Ok(Some(Period::Days(36_500))));
        assert_eq!(period(None, Some(100)), Ok(Some(Period::Years(100))));
        for (days, years) in [
            (Some(0), None),
            (Some(-1), None),
            (Some(36_501), None),
            (None, Some(101)),
        ] {
            assert_eq!(period(days, years), Err(LockError::Length));
        }
        assert_eq!(period(Some(1), Some(1)), Ok(None));
        assert_eq!(period(None, None), Ok(None));
    }
}
