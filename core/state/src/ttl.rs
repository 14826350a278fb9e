//! Time to live (TTL): a key exists until its time-out entry is committed.
//!
//! ```text
//!   put, renew  ──> a timer row, referenced by the key's row; timers are sorted in log order
//!   time out    ──> lists the timers that expired on the leader; their keys are deleted
//! ```
//! Always true:
//! * Only the newest version of a key has a timer, and at most one. It is deleted when another
//!   version becomes the newest, and replaced by a renewal.
//! * A time-out therefore identifies a renewal, not a version. A late, duplicate or outdated
//!   time-out finds no row and does nothing.
//! * Neither these rules nor reads consult a clock.
//!
//! A time-out acts as a delete of the key. With versioning, a delete marker hides the object,
//! regardless of object lock. Without it, the version is removed. A version that a delete exposes
//! never expires.
//!
//! Elsewhere: waiting for timers to expire (`leader::timers`).

use std::time::Duration;

use bytes::Bytes;
use minikv_base::ids::{BucketId, VShard};
use minikv_base::types::Refusal;
use minikv_base::types::content::Malformed;
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop, WriteTarget, intent_of, unsupported, written};
use super::apply_result::Done;
use super::content::of_row;
use super::write_set::damaged;
use super::{conditions, keys};

/// The maximum TTL: 100 years.
const MAX_TTL_MS: u64 = 100 * 365 * 86_400_000;
/// The longest TTL that a leader measures with its monotonic clock.
pub const LONGEST_COUNTED_MS: u64 = 86_400_000;
/// Maximum number of timers in one entry.
pub const MAX_TIMED_OUT: usize = 64;
/// Once an entry exceeds this many engine operations, its remaining timers are left for the next
/// entry.
const OPERATIONS_PER_ENTRY: u32 = 600;

/// Encodes a TTL for an entry, in milliseconds, rounded up. 0 means no expiry.
pub fn ttl_to_wire(ttl: Option<Duration>) -> u64 {
    ttl.map_or(0, |ttl| {
        let ms = ttl.as_nanos().div_ceil(1_000_000);
        u64::try_from(ms).unwrap_or(u64::MAX).max(1)
    })
}

pub(super) fn ttl_of_row(ttl_ms: u64) -> Option<Duration> {
    (ttl_ms > 0).then(|| Duration::from_millis(ttl_ms))
}

pub(super) fn check_ttl(ttl_ms: u64) -> Result<(), Malformed> {
    match ttl_ms > MAX_TTL_MS {
        true => Err(Malformed("a time to live of more than 100 years")),
        false => Ok(()),
    }
}

fn key_of(name: row::TimerName) -> Bytes {
    keys::timer(name.index, name.ordinal)
}

impl ApplyContext<'_> {
    /// Deletes the timer of the newest version, and sets another one unless `ttl_ms` is 0. The caller writes the row of the key.
    pub fn replace_timer(
        &mut self,
        write_target: &WriteTarget,
        current: &mut row::Current,
        ttl_ms: u64,
    ) -> Result<(), Stop> {
        if let Some(gone) = current.timer.take() {
            let name = gone
                .name
                .ok_or_else(|| damaged(&write_target.current(), "timer has no name"))?;
            self.ledger.delete(key_of(name))?;
        }
        if ttl_ms == 0 {
            return Ok(());
        }
        let name = self.next_timer();
        let timer = row::Timer {
            bucket: write_target.bucket.0,
            key: write_target.key.clone(),
            ttl_ms,
            set_ms: self.now_ms,
        };
        self.ledger.put_new_row(key_of(name), &timer)?;
        current.timer = Some(row::TimerRef {
            name: Some(name),
            ttl_ms,
        });
        Ok(())
    }

    /// Restarts the TTL of the newest version without creating a new version.
    pub fn renew(&mut self, renew: &wire::Renew) -> Result<Done, Stop> {
        let write_target = self.write_target(renew.target.as_ref())?;
        check_ttl(renew.ttl_ms)?;
        let mut current = self.current(&write_target)?;
        conditions::check(renew.conditions.as_ref(), current.version.as_ref())?;
        let object = current.version.as_ref().filter(|v| !v.delete_marker);
        let object = object.ok_or(Refusal::NoSuchKey)?;
        if renew.seq.is_some_and(|seq| seq != object.seq) {
            return Err(Refusal::PreconditionFailed.into());
        }
        let answer = Done::Written(written(&write_target, object));
        self.replace_timer(&write_target, &mut current, renew.ttl_ms)?;
        self.put_current(&write_target, &current)?;
        Ok(answer)
    }

    /// Deletes the keys whose timers have expired. Returns whether any keys remain that could not
    /// be removed yet.
    pub fn time_out(&mut self, out: &wire::TimeOut) -> Result<Done, Stop> {
        if out.timers.len() > MAX_TIMED_OUT {
            return Err(unsupported("more than 64 timers in one entry"));
        }
        let mut more = false;
        for name in &out.timers {
            if self.ledger.operations() > OPERATIONS_PER_ENTRY {
                more = true;
                break;
            }
            // No row means that the key has since been renewed, overwritten or deleted.
            if let Some(timer) = self.ledger.row::<row::Timer>(&key_of(*name))? {
                more |= !self.time_out_key(*name, &timer)?;
            }
        }
        Ok(Done::More(more))
    }

    /// Deletes the key of an expired timer. Returns false if an undecided transaction holds the
    /// key or its bucket.
    fn time_out_key(&mut self, name: row::TimerName, timer: &row::Timer) -> Result<bool, Stop> {
        let write_target = self.timer_target(timer)?;
        let current = self.current_row(&write_target)?;
        let is_closed = self
            .bucket(write_target.bucket)?
            .is_some_and(|row| row.closing.is_some());
        if is_closed || intent_of(&write_target, &current)?.is_some() {
            return Ok(false);
        }
        let named = current.timer.and_then(|timer| timer.name);
        if named != Some(name) {
            return Err(damaged(&key_of(name), "timer is not referenced by its key").into());
        }
        self.delete_key(&write_target, current)?;
        Ok(true)
    }

    /// The write target for a timer's key, built from the group's own bucket state. That state is
    /// current, because a bucket change is acknowledged only once all groups have it.
    pub(super) fn timer_target(&mut self, timer: &row::Timer) -> Result<WriteTarget, Stop> {
        let bucket = BucketId(timer.bucket);
        let key: Bytes = timer.key.clone();
        let facts = self.bucket(bucket)?.and_then(|row| row.facts);
        let facts =
            facts.ok_or_else(|| damaged(&keys::bucket(bucket), "bucket state is missing"))?;
        let versioning = of_row(
            row::Versioning::try_from(facts.versioning).map_err(|_| Malformed("versioning")),
        )?;
        Ok(WriteTarget {
            vshard: VShard::of(bucket, &key),
            bucket,
            key,
            versioning,
            // No lock settings are needed, because only new objects get a lock.
            lock: None,
            origin: Bytes::new(),
            preserved: None,
        })
    }
}
