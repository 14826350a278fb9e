//! Times to live: a key is there until its time-out is committed.
//!
//! ```text
//!   put, renew  ──> a timer row, which the row of the key names; in the order of the entries that set them
//!   time out    ──> the timers that the leader has waited for: their keys are deleted
//! ```
//! Always true:
//! * Only the newest version of a key has a timer, and at most one. Whatever makes another version the newest deletes it. A renewal
//!   puts a new one in its place.
//! * So a time-out names a renewal, not a version: one that comes late, twice or for an older timer finds no row, and does nothing.
//! * No rule here looks at a clock, and neither does a read.
//!
//! A time-out acts as a delete of the key. With versions, a delete marker hides what was there, object lock or not; without, the
//! version is removed. A version that a delete uncovers stays for ever.
//!
//! Elsewhere: who waits (`leader::timers`).

use std::time::Duration;

use bytes::Bytes;
use minikv_proto::{entry as wire, row};

use super::answer::Done;
use super::applying::{Applying, Place, Stop, intent_of, unsupported, written};
use super::content::of_row;
use super::entry::Body;
use super::ledger::damaged;
use super::{conditions, keys};
use crate::ids::{BucketId, VShard};
use crate::types::Refusal;
use crate::types::content::Malformed;

/// 100 years.
const MAX_TTL_MS: u64 = 100 * 365 * 86_400_000;
/// Timers that one entry may name.
pub(crate) const MAX_TIMED_OUT: usize = 64;
/// An entry that has come to so many engine operations leaves the other timers to the next.
const OPERATIONS_PER_ENTRY: u32 = 600;

/// For entries: in milliseconds, rounded up. 0: for ever.
pub(crate) fn ttl_to_wire(ttl: Option<Duration>) -> u64 {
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

/// Whether an entry gives a version that it makes a time to live.
pub(super) fn sets_one(body: &Body) -> bool {
    let has_ttl = |new: &Option<wire::NewVersion>| new.as_ref().is_some_and(|new| new.ttl_ms > 0);
    let part_has = |part: &Option<wire::TxnPart>| {
        let mut writes = part.iter().flat_map(|part| &part.writes);
        writes.any(|write| match &write.kind {
            Some(wire::write::Kind::Put(put)) => has_ttl(&put.version),
            _ => false,
        })
    };
    match body {
        Body::Put(put) => has_ttl(&put.version),
        Body::Copy(copy) => has_ttl(&copy.version),
        Body::CompleteUpload(complete) => has_ttl(&complete.version),
        Body::Transact(transact) => part_has(&transact.part),
        Body::Pending(pending) => part_has(&pending.own),
        Body::Prepare(prepare) => part_has(&prepare.part),
        _ => false,
    }
}

fn key_of(name: row::TimerName) -> Bytes {
    keys::timer(name.index, name.ordinal)
}

impl Applying<'_> {
    /// Deletes the timer of the newest version, and sets another one unless `ttl_ms` is 0. The caller writes the row of the key.
    pub fn replace_timer(
        &mut self,
        place: &Place,
        current: &mut row::Current,
        ttl_ms: u64,
    ) -> Result<(), Stop> {
        if let Some(gone) = current.timer.take() {
            let name = gone
                .name
                .ok_or_else(|| damaged(&place.current(), "a timer without a name"))?;
            self.ledger.delete(key_of(name))?;
        }
        if ttl_ms == 0 {
            return Ok(());
        }
        let name = self.next_timer();
        let timer = row::Timer {
            bucket: place.bucket.0,
            key: place.key.clone(),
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

    /// Time to live counts anew for the newest version, which stays the same one.
    pub fn renew(&mut self, renew: &wire::Renew) -> Result<Done, Stop> {
        let place = self.place(renew.target.as_ref())?;
        check_ttl(renew.ttl_ms)?;
        let mut current = self.current(&place)?;
        conditions::check(renew.conditions.as_ref(), current.version.as_ref())?;
        let object = current.version.as_ref().filter(|v| !v.delete_marker);
        let object = object.ok_or(Refusal::NoSuchKey)?;
        if renew.seq.is_some_and(|seq| seq != object.seq) {
            return Err(Refusal::PreconditionFailed.into());
        }
        let answer = Done::Written(written(&place, object));
        crate::planted!("time-out-by-sequence" => current.timer = None);
        self.replace_timer(&place, &mut current, renew.ttl_ms)?;
        self.put_current(&place, &current)?;
        Ok(answer)
    }

    /// Answers whether keys are left that could not be removed now.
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
            // Without a row, the key was renewed or written since, or it is gone.
            if let Some(timer) = self.ledger.row::<row::Timer>(&key_of(*name))? {
                more |= !self.time_out_key(*name, &timer)?;
            }
        }
        Ok(Done::More(more))
    }

    /// False: an undecided transaction holds the key.
    fn time_out_key(&mut self, name: row::TimerName, timer: &row::Timer) -> Result<bool, Stop> {
        let place = self.place_of(timer)?;
        let current = self.current_row(&place)?;
        if intent_of(&place, &current)?.is_some() {
            return Ok(false);
        }
        let named = current.timer.and_then(|timer| timer.name);
        let is_its = crate::planted!("time-out-by-sequence", true, named == Some(name));
        if !is_its {
            return Err(damaged(&key_of(name), "a timer that its key does not name").into());
        }
        self.delete_key(&place, current)?;
        Ok(true)
    }

    /// With the facts that the group has. They are the newest: a change of a bucket is answered when all groups have it.
    fn place_of(&mut self, timer: &row::Timer) -> Result<Place, Stop> {
        let bucket = BucketId(timer.bucket);
        let key: Bytes = timer.key.clone();
        let facts = self.bucket(bucket)?.and_then(|row| row.facts);
        let facts = facts.ok_or_else(|| damaged(&keys::bucket(bucket), "no facts"))?;
        let versioning = of_row(
            row::Versioning::try_from(facts.versioning).map_err(|_| Malformed("versioning")),
        )?;
        Ok(Place {
            vshard: VShard::of(bucket, &key),
            bucket,
            key,
            versioning,
            // Only new objects are locked.
            lock: None,
            origin: Bytes::new(),
        })
    }
}
