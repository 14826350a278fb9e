//! Object lock: what protects a version from removal, and until when.
//!
//! ```text
//!   legal hold ON                         until it is turned off
//!   COMPLIANCE   until its date           cannot be lifted, only extended
//!   GOVERNANCE   until its date           may be lifted with a permission, which the entry carries
//! ```
//! Every removal of a version goes through `drop_version`, which checks the lock here: a delete,
//! the overwrite of a null version, and anything that a leader proposes by itself. A delete marker
//! hides a version and removes nothing.
//!
//! Time comes from entries, and a leader's clock may go backward. Always true:
//! * A version is protected from every entry whose time is before its date. A clock that goes
//!   backward unlocks nothing.
//! * A default retention counts from the latest time of any earlier version in this bucket and
//!   group. A retention that is applied while the clock is behind therefore does not end early
//!   either. Only a trusted time lowers that starting point (`group_time`).
//! * A bucket with object lock has versioning enabled permanently, so no write replaces a version
//!   there. An import that would is rejected (`preserved`).
//!
//! Elsewhere: keeping a clock that runs ahead out of entries (`group::entry_time`).

use minikv_base::types;
use minikv_base::types::content::Malformed;
use minikv_base::types::{Period, Refusal};
use minikv_proto::row::LockMode;
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop, WriteTarget, written};
use super::apply_result::Done;
use super::put;
use super::version::VersionRef;

const DAY_MS: u64 = 86_400_000;
const DAYS_OF_A_YEAR: u64 = 365;
/// S3's longest default retentions.
const MAX_DAYS: u32 = 36_500;
const MAX_YEARS: u32 = 100;

impl ApplyContext<'_> {
    /// Copies the gateway's metadata into a new version. Its lock is the one that the client
    /// requested, with the bucket's default retention if the request has none.
    pub fn describe(
        &mut self,
        write_target: &WriteTarget,
        version: &mut row::Version,
        new: &wire::NewVersion,
        asked: Option<row::Lock>,
    ) -> Result<(), Stop> {
        put::describe(version, new);
        let Some(of_bucket) = write_target.lock else {
            return match asked {
                None => Ok(()),
                Some(_) => Err(Refusal::NoLock.into()),
            };
        };
        let mut lock = asked.map(checked).transpose()?.unwrap_or_default();
        let latest_ms = self.latest_ms(write_target)?;
        if let Some(default) = of_bucket.retention
            && lock.mode == LockMode::LockNone as i32
        {
            lock.mode = default.mode;
            lock.until_ms = latest_ms.saturating_add(length_ms(&default));
        }
        version.lock = (lock != row::Lock::default()).then_some(lock);
        Ok(())
    }

    /// The latest time of an entry that made a version in this bucket, this one included.
    fn latest_ms(&mut self, write_target: &WriteTarget) -> Result<u64, Stop> {
        let stored_ms = self.bucket_or_new(write_target.bucket)?.latest_ms;
        let latest_ms = self.time_after(stored_ms)?;
        self.bucket_or_new(write_target.bucket)?.latest_ms = latest_ms;
        Ok(latest_ms)
    }

    /// Whether this entry may remove the version.
    pub fn check_lock(&self, version: &row::Version) -> Result<(), Refusal> {
        if protects(version.lock.as_ref(), self.now_ms, self.bypass_governance) {
            Err(Refusal::Locked)
        } else {
            Ok(())
        }
    }

    pub fn set_lock(&mut self, set: &wire::SetLock) -> Result<Done, Stop> {
        let write_target = self.write_target(set.target.as_ref())?;
        if write_target.lock.is_none() {
            return Err(Refusal::NoLock.into());
        }
        let current = self.current(&write_target)?;
        let named = set.version.map(|version| match version {
            wire::set_lock::Version::Null(_) => VersionRef::Null,
            wire::set_lock::Version::Seq(seq) => VersionRef::Seq(seq),
        });
        let mut version = self.find_object(&write_target, &current, named)?;
        let mut lock = version.lock.unwrap_or_default();
        match set.change.ok_or(Malformed("no change"))? {
            wire::set_lock::Change::Hold(on) => lock.hold = Some(on),
            wire::set_lock::Change::Retention(new) => {
                if !may_change_retention(&lock, &new, self.now_ms, set.bypass_governance) {
                    return Err(Refusal::Locked.into());
                }
                (lock.mode, lock.until_ms) = (new.mode, new.until_ms);
                lock = checked(lock)?;
            }
        }
        version.lock = (lock != row::Lock::default()).then_some(lock);
        let answer = Done::Written(written(&write_target, &version));
        self.note_altered(&write_target, row::ChangeKind::Lock, &current, &version)?;
        self.put_back(&write_target, current, version)?;
        Ok(answer)
    }
}

/// Whether this lock forbids removing its version. A mode that this build does not know counts as
/// COMPLIANCE.
fn protects(lock: Option<&row::Lock>, now_ms: u64, bypass_governance: bool) -> bool {
    let Some(lock) = lock else { return false };
    if lock.hold == Some(true) {
        return true;
    }
    let lifted = match LockMode::try_from(lock.mode) {
        Ok(LockMode::LockNone) => true,
        Ok(LockMode::LockGovernance) => bypass_governance,
        Ok(LockMode::LockCompliance) | Err(_) => false,
    };
    !lifted && now_ms < lock.until_ms
}

/// Whether the retention can be changed to `new`. Once the old retention has expired, any change is
/// allowed.
fn may_change_retention(
    old: &row::Lock,
    new: &wire::Retention,
    now_ms: u64,
    bypass_governance: bool,
) -> bool {
    let only_retention = row::Lock { hold: None, ..*old };
    !protects(Some(&only_retention), now_ms, bypass_governance)
        || (new.mode == old.mode && new.until_ms >= old.until_ms)
}

/// Validates a lock from an entry: it must have both a mode and a date, or neither.
pub(super) fn checked(lock: row::Lock) -> Result<row::Lock, Malformed> {
    let mode = LockMode::try_from(lock.mode).map_err(|_| Malformed("mode of a lock"))?;
    if (mode == LockMode::LockNone) != (lock.until_ms == 0) {
        return Err(Malformed("a retention has a mode and a date"));
    }
    Ok(lock)
}

fn length_ms(default: &row::DefaultRetention) -> u64 {
    (u64::from(default.days) + u64::from(default.years) * DAYS_OF_A_YEAR) * DAY_MS
}

/// Validates a default retention from an entry. `None` means that the bucket has no default from
/// now on.
pub(super) fn checked_default(
    default: row::DefaultRetention,
) -> Result<Option<row::DefaultRetention>, Malformed> {
    match LockMode::try_from(default.mode) {
        Ok(LockMode::LockNone) => return Ok(None),
        Ok(LockMode::LockGovernance | LockMode::LockCompliance) => {}
        Err(_) => return Err(Malformed("mode of a default retention")),
    }
    let has_one_period = (default.days > 0) != (default.years > 0);
    if !has_one_period || default.days > MAX_DAYS || default.years > MAX_YEARS {
        return Err(Malformed("length of a default retention"));
    }
    Ok(Some(default))
}

// ---- between rows and `types` ----

/// Encodes a retention for an entry. A value without a mode removes the retention.
pub fn retention(retention: Option<types::Retention>) -> wire::Retention {
    retention.map_or_else(wire::Retention::default, |retention| wire::Retention {
        mode: retention.mode.to_row(),
        until_ms: retention.until_ms,
    })
}

/// Encodes a default retention for a row or entry. A value without a mode removes the default.
pub fn default_retention(default: Option<types::DefaultRetention>) -> row::DefaultRetention {
    default.map_or_else(row::DefaultRetention::default, |default| {
        let (days, years) = match default.period {
            Period::Days(days) => (days, 0),
            Period::Years(years) => (0, years),
        };
        row::DefaultRetention {
            mode: default.mode.to_row(),
            days,
            years,
        }
    })
}
