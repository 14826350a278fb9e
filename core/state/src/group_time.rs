//! A data group's `time` row: the periods in which leaders stamped writes without a trusted time.
//! Such a write may be younger than its timestamp.
//!
//! Once the row exists, every leader records these periods. Any other entry then has a trusted time,
//! which replaces a stored time in the future.
//!
//! Always true: no stored retention date is changed here.
//!
//! Elsewhere: opening a period (`group::entry_time`) and closing it (`leader::group_time`).

use bytes::Bytes;
use minikv_base::ids::BucketId;
use minikv_proto::{entry as wire, row};
use minikv_storage::engine::{EngineError, View};
use prost::Message;

use super::apply_context::{ApplyContext, Stop};
use super::entry::Body;
use super::write_set::decode;
use super::{keys, read};

/// A `PutOpaque` with this table writes the `time` row.
pub(super) const TABLE: u8 = 10;
/// Beyond this number the closest periods are merged, which can only delay an expiry.
const MAX_PERIODS: usize = 64;
/// Trusted clocks differ by less than this.
const FUTURE_MS: u64 = 5 * 60_000;

#[derive(Clone, Copy, PartialEq, Message)]
struct Period {
    /// The earliest untrusted timestamp.
    #[prost(uint64, tag = "1")]
    from_ms: u64,
    /// The next trusted time.
    #[prost(uint64, tag = "2")]
    trusted_ms: u64,
}

#[derive(Clone, PartialEq, Message)]
struct PeriodsRow {
    #[prost(message, repeated, tag = "1")]
    closed: Vec<Period>,
    /// The earliest timestamp of the period that has not ended yet.
    #[prost(uint64, optional, tag = "2")]
    open_from_ms: Option<u64>,
}

/// The `time` row.
#[derive(Clone, Debug, Default)]
pub struct UntrustedPeriods {
    row: PeriodsRow,
    revision: u64,
}

impl UntrustedPeriods {
    pub fn read(view: &dyn View) -> Result<UntrustedPeriods, EngineError> {
        let key = keys::group_time();
        UntrustedPeriods::from_row(view.get(&key)?.map(|row| decode(&key, row)).transpose()?)
    }

    /// Whether the row exists, which needs cluster version 12.
    pub fn are_recorded(&self) -> bool {
        self.revision > 0
    }

    /// The command that creates the row, unless it exists.
    pub fn create(self) -> Option<Body> {
        (!self.are_recorded()).then(|| self.into_command())
    }

    fn from_row(found: Option<row::Opaque>) -> Result<UntrustedPeriods, EngineError> {
        let found = found.unwrap_or_default();
        Ok(UntrustedPeriods {
            row: decode(&keys::group_time(), found.value)?,
            revision: found.revision,
        })
    }

    /// The time from which the age of a write with this timestamp counts, as of `now_ms`.
    pub fn age_from(&self, stamp_ms: u64, now_ms: u64) -> u64 {
        let begun = self
            .row
            .closed
            .iter()
            .filter(|period| period.from_ms <= stamp_ms);
        let ends = begun.map(|period| period.trusted_ms);
        ends.chain(self.is_open_at(stamp_ms).then_some(now_ms))
            .fold(stamp_ms, u64::max)
    }

    fn is_open_at(&self, stamp_ms: u64) -> bool {
        self.row.open_from_ms.is_some_and(|from| from <= stamp_ms)
    }

    /// The command that must be committed before a write gets this untrusted timestamp, if any.
    pub fn open(mut self, stamp_ms: u64) -> Option<Body> {
        if self.is_open_at(stamp_ms) {
            return None;
        }
        self.row.open_from_ms = Some(stamp_ms);
        Some(self.into_command())
    }

    /// The command that ends the open period at the trusted time `now_ms`, and brings periods that
    /// end in the future back to it. `None` if nothing changes.
    ///
    /// `floor_ms` is given if it shows that all clocks are behind. Current writes then age from it.
    pub fn close(mut self, now_ms: u64, floor_ms: Option<u64>) -> Option<Body> {
        let before = self.row.clone();
        let real_ms = floor_ms.unwrap_or(now_ms);
        if let Some(from_ms) = self.row.open_from_ms.take() {
            self.row.closed.push(Period {
                from_ms,
                trusted_ms: real_ms,
            });
        }
        if self.age_from(now_ms, now_ms) < real_ms {
            // The margins cover the writes before and after this command.
            self.row.closed.push(Period {
                from_ms: now_ms.saturating_sub(FUTURE_MS),
                trusted_ms: real_ms + FUTURE_MS,
            });
        }
        let closed = &mut self.row.closed;
        for period in closed
            .iter_mut()
            .filter(|period| is_future(period.trusted_ms, real_ms))
        {
            period.trusted_ms = real_ms;
        }
        closed.retain(|period| period.from_ms < period.trusted_ms);
        if closed.len() > MAX_PERIODS {
            // Always extending one period would keep its writes from ever aging.
            let pairs = closed.windows(2).map(|pair| Period {
                from_ms: pair[0].from_ms.min(pair[1].from_ms),
                trusted_ms: pair[0].trusted_ms.max(pair[1].trusted_ms),
            });
            let shortest = pairs
                .enumerate()
                .min_by_key(|(_, both)| both.trusted_ms - both.from_ms);
            if let Some((index, both)) = shortest {
                closed[index] = both;
                closed.remove(index + 1);
            }
        }
        (self.row != before).then(|| self.into_command())
    }

    fn into_command(self) -> Body {
        Body::PutOpaque(wire::PutOpaque {
            table: TABLE.into(),
            key: Bytes::new(),
            value: Some(self.row.encode_to_vec().into()),
            revision: self.revision,
        })
    }
}

/// Whether a stored time is so far after a trusted time that a wrong clock must have written it.
pub(crate) fn is_future(stored_ms: u64, now_ms: u64) -> bool {
    stored_ms.saturating_sub(now_ms) > FUTURE_MS
}

/// Whether apply may compare the time of the entry with a retention date.
pub fn checks_lock(view: &dyn View, body: &Body) -> Result<bool, EngineError> {
    let target = match body {
        Body::DeleteVersion(delete) => delete.target.as_ref(),
        Body::DeleteVersions(batch) => {
            for delete in &batch.items {
                if may_have_locks(view, delete.target.as_ref())? {
                    return Ok(true);
                }
            }
            None
        }
        Body::SetLock(set) => set.target.as_ref(),
        Body::Expire(expire) if is_noncurrent(expire) => expire.target.as_ref(),
        // A batch belongs to one bucket.
        Body::ExpireBatch(batch) => batch
            .items
            .iter()
            .find(|expire| is_noncurrent(expire))
            .and_then(|expire| expire.target.as_ref()),
        _ => None,
    };
    may_have_locks(view, target)
}

fn may_have_locks(view: &dyn View, target: Option<&wire::Target>) -> Result<bool, EngineError> {
    target.map_or(Ok(false), |target| {
        read::may_have_locks(view, BucketId(target.bucket), target.epoch)
    })
}

/// Only such an expiration can meet a lock. The others remove no version of a versioned bucket.
pub fn is_noncurrent(expire: &wire::Expire) -> bool {
    matches!(expire.what, Some(wire::expire::What::Noncurrent(_)))
}

/// Whether the time of the entry may be stored, so that something expires relative to it.
pub fn starts_age(body: &Body) -> bool {
    matches!(
        body,
        Body::Put(_)
            | Body::Copy(_)
            | Body::Delete(_)
            | Body::CreateUpload(_)
            | Body::CompleteUpload(_)
            | Body::Renew(_)
            | Body::TimeOut(_)
            | Body::Expire(_)
            | Body::ExpireBatch(_)
            | Body::Transact(_)
            | Body::Pending(_)
            | Body::Prepare(_)
            | Body::Commit(_)
            | Body::Finish(_)
    )
}

/// Whether the entry creates a version that might get its bucket's default retention.
pub fn needs_default_retention(view: &dyn View, body: &Body) -> Result<bool, EngineError> {
    let versions = match body {
        Body::Put(wire::Put {
            target, version, ..
        })
        | Body::Copy(wire::Copy {
            target, version, ..
        })
        | Body::CompleteUpload(wire::CompleteUpload {
            target, version, ..
        }) => vec![(target, version)],
        Body::Transact(wire::Transact { part, .. })
        | Body::Prepare(wire::Prepare { part, .. })
        | Body::Pending(wire::Pending { own: part, .. }) => part
            .iter()
            .flat_map(|part| &part.writes)
            .filter_map(|write| match &write.kind {
                Some(wire::write::Kind::Put(put)) => Some((&write.target, &put.version)),
                _ => None,
            })
            .collect(),
        _ => Vec::new(),
    };
    for (target, version) in versions {
        let lock = version.as_ref().and_then(|version| version.lock);
        if let Some(target) = target
            && lock.is_none_or(|lock| lock.until_ms == 0)
            && read::has_default_retention(view, BucketId(target.bucket))?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

impl ApplyContext<'_> {
    /// The later of this entry's time and a stored time, unless the stored time is known to be wrong.
    pub(crate) fn time_after(&self, stored_ms: u64) -> Result<u64, Stop> {
        if is_future(stored_ms, self.now_ms) && self.has_trusted_time()? {
            return Ok(self.now_ms);
        }
        Ok(self.now_ms.max(stored_ms))
    }

    /// This read does not count as an operation. That count decides where some entries stop, and an
    /// older build does not make it.
    #[cold]
    fn has_trusted_time(&self) -> Result<bool, EngineError> {
        let periods = UntrustedPeriods::read(self.ledger.before())?;
        Ok(periods.are_recorded() && !periods.is_open_at(self.now_ms))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn applied(command: Option<Body>) -> UntrustedPeriods {
        let Some(Body::PutOpaque(put)) = command else {
            panic!("{command:?}")
        };
        let (revision, value) = (put.revision + 1, put.value.unwrap());
        UntrustedPeriods::from_row(Some(row::Opaque { revision, value })).unwrap()
    }

    #[test]
    fn age_of_an_untrusted_write_counts_from_the_next_trusted_time() {
        let open = applied(UntrustedPeriods::default().open(100));
        assert!(open.clone().open(150).is_none());
        assert_eq!([99, 100].map(|ms| open.age_from(ms, 900)), [99, 900]);
        let closed = applied(open.close(1_000, None));
        assert_eq!(
            [99, 100, 1_001].map(|ms| closed.age_from(ms, 5_000)),
            [99, 1_000, 1_001]
        );
        assert!(closed.clone().close(5_000, None).is_none());
        // The example of docs/internals/formats/keys.md.
        let bytes = applied(closed.open(2_000)).row.encode_to_vec();
        assert_eq!(
            bytes,
            [0x0a, 5, 0x08, 0x64, 0x10, 0xe8, 7, 0x10, 0xd0, 0x0f]
        );
    }

    #[test]
    fn period_closed_by_a_wrong_time_does_not_delay_expiry_after_the_correction() {
        let wrong = applied(applied(UntrustedPeriods::default().open(100)).close(1 << 40, None));
        assert_eq!(
            applied(wrong.close(1_000, None)).age_from(2_000, 3_000),
            2_000
        );
    }

    #[test]
    fn age_of_a_write_counts_from_the_floor_while_all_clocks_are_behind() {
        let (now_ms, floor_ms) = (1 << 30, 1 << 40);
        let behind = applied(UntrustedPeriods::default().close(now_ms, Some(floor_ms)));
        assert!(behind.age_from(now_ms - 1_000, now_ms) >= floor_ms);
        let soon = behind.clone().close(now_ms + 9, Some(floor_ms + 9));
        assert!(soon.is_none());
        // The floor was wrong.
        let confirmed = applied(behind.close(now_ms, None));
        assert_eq!(confirmed.age_from(now_ms, now_ms), now_ms);
    }

    #[test]
    fn merging_periods_makes_no_write_older_and_none_much_younger() {
        let mut periods = UntrustedPeriods::default();
        let starts = (0..200).map(|number| number * 100);
        for from in starts.clone() {
            periods = applied(applied(periods.open(from)).close(from + 50, None));
        }
        assert_eq!(periods.row.closed.len(), MAX_PERIODS);
        for from in starts {
            assert!((from + 50..from + 1_000).contains(&periods.age_from(from, 1 << 20)));
        }
    }
}
