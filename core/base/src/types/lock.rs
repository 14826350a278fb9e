//! Object lock: retentions and legal holds, which protect a version from deletion.

use minikv_proto::row;

use super::bucket::{BucketLock, DefaultRetention, Period};
use super::content::Malformed;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockMode {
    /// Users with the permission may end the retention early.
    Governance,
    /// No user can end the retention early.
    Compliance,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention {
    pub mode: LockMode,
    /// Milliseconds since 1970.
    pub until_ms: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Lock {
    /// The retention. Once expired, it no longer protects the version, but clients can still read
    /// it.
    pub retention: Option<Retention>,
    /// The legal hold. `None`: it was never set.
    pub hold: Option<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockChange {
    /// `None` removes the retention.
    Retention(Option<Retention>),
    /// Turns the legal hold on or off.
    Hold(bool),
}

impl LockMode {
    fn of_row(mode: i32) -> Result<Option<LockMode>, Malformed> {
        match row::LockMode::try_from(mode) {
            Ok(row::LockMode::LockNone) => Ok(None),
            Ok(row::LockMode::LockGovernance) => Ok(Some(LockMode::Governance)),
            Ok(row::LockMode::LockCompliance) => Ok(Some(LockMode::Compliance)),
            Err(_) => Err(Malformed("mode of a lock")),
        }
    }

    pub fn to_row(self) -> i32 {
        let mode = match self {
            LockMode::Governance => row::LockMode::LockGovernance,
            LockMode::Compliance => row::LockMode::LockCompliance,
        };
        mode as i32
    }
}

impl Lock {
    pub fn of_row(lock: Option<&row::Lock>) -> Result<Lock, Malformed> {
        let Some(lock) = lock else {
            return Ok(Lock::default());
        };
        Ok(Lock {
            retention: LockMode::of_row(lock.mode)?.map(|mode| Retention {
                mode,
                until_ms: lock.until_ms,
            }),
            hold: lock.hold,
        })
    }

    /// `None` if nothing protects the version.
    pub fn to_row(self) -> Option<row::Lock> {
        let lock = row::Lock {
            mode: self
                .retention
                .map_or(0, |retention| retention.mode.to_row()),
            until_ms: self.retention.map_or(0, |retention| retention.until_ms),
            hold: self.hold,
        };
        (lock != row::Lock::default()).then_some(lock)
    }
}

impl BucketLock {
    pub fn of_row(
        lock: bool,
        default: Option<&row::DefaultRetention>,
    ) -> Result<Option<BucketLock>, Malformed> {
        if !lock {
            return Ok(None);
        }
        let default = match default {
            None => None,
            Some(default) => LockMode::of_row(default.mode)?.map(|mode| DefaultRetention {
                mode,
                period: match default.years {
                    0 => Period::Days(default.days),
                    years => Period::Years(years),
                },
            }),
        };
        Ok(Some(BucketLock { default }))
    }
}
