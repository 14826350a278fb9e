//! Decides when to abandon a change that keeps failing. Pure.
//!
//! An unknown error may be the site's or the object's. It is the object's once there is a
//! *witness*: an upload of another key that began after one failure, and succeeded before a later
//! attempt that also fails. The witness must be at least as large, because a nearly full site
//! still accepts small objects. An upload that had been failing too shows the opposite: the site
//! was at fault.
//!
//! Always true: forgetting this state, as a restart does, never causes a change to be abandoned.
//!
//! Elsewhere: classifying errors (`failure`), and acting on the decision (`outcome`).

use std::collections::BTreeMap;
use std::time::Duration;

use minikv_base::ids::GroupId;
use minikv_cluster::kv::{FeedPosition, Revision};
use xxhash_rust::xxh3::xxh3_64;

use super::failure::{Blame, FEW_TRIES, MANY_TRIES};

/// Objects up to this size count as equally large.
const SMALL_BYTES: u64 = 1 << 10;
/// After this time, a smaller witness suffices. Otherwise the largest object would wait forever.
const PATIENCE: Duration = Duration::from_secs(24 * 3_600);
/// Limits the records of early attempts. The size of a page limits the others.
const MAX_EARLY: usize = 1_024;

/// What is attempted for a key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Step {
    Change(GroupId, FeedPosition),
    /// A resync determines which versions the destination has.
    Compare,
    /// A resync sends a version.
    Resend(Revision),
}

/// An early attempt is made while earlier work is stuck, and is repeated in order later.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timing {
    InOrder,
    Early,
}

pub struct Attempt {
    /// The hash of the key, and the step.
    id: (u64, Step),
    number: u64,
    timing: Timing,
    /// The step's failures when the attempt began.
    before: Option<Failures>,
    /// The version's size, once its upload has begun.
    pub upload_bytes: Option<u64>,
    /// Set for tags and locks, which a resync can send even after newer versions.
    pub is_repairable: bool,
}

impl Attempt {
    pub(crate) fn is_retry(&self) -> bool {
        self.before.is_some()
    }

    pub(crate) fn is_of_resync(&self) -> bool {
        !matches!(self.id.1, Step::Change(..))
    }

    pub(crate) fn is_early(&self) -> bool {
        self.timing == Timing::Early
    }
}

#[derive(Clone, Copy, Default)]
struct Failures {
    /// Without those that are known to be the site's.
    count: u32,
    /// The time of the first counted failure.
    since: Duration,
    /// Attempts with a higher number can be witnesses.
    after: u64,
    /// The size of the largest witness.
    witness_bytes: Option<u64>,
    /// The failures that followed a sufficient witness.
    witnessed: u32,
    is_abandoned: bool,
}

/// The failing steps of one link.
#[derive(Default)]
pub(crate) struct Tries {
    attempts: u64,
    failing: BTreeMap<(u64, Step), Failures>,
}

impl Tries {
    /// Returns `None` if the step was abandoned.
    pub fn begin(&mut self, key: &str, step: Step, timing: Timing) -> Option<Attempt> {
        self.attempts += 1;
        let id = (xxh3_64(key.as_bytes()), step);
        let before = self.failing.get(&id).copied();
        before
            .is_none_or(|before| !before.is_abandoned)
            .then_some(Attempt {
                id,
                number: self.attempts,
                timing,
                before,
                upload_bytes: None,
                is_repairable: false,
            })
    }

    pub(crate) fn succeed(&mut self, attempt: &Attempt) {
        self.failing.remove(&attempt.id);
        let has_recovered = attempt.before.is_some_and(|before| before.count > 0);
        for ((key, _), failures) in &mut self.failing {
            if has_recovered {
                (failures.witness_bytes, failures.witnessed) = (None, 0);
            } else if *key != attempt.id.0 && attempt.number > failures.after {
                failures.witness_bytes = failures.witness_bytes.max(attempt.upload_bytes);
            }
        }
    }

    /// Counts a failure, and returns whether to abandon the step. A version that `is_listed` as
    /// failed needs no new witness. `now` is monotonic.
    pub fn fail(
        &mut self,
        attempt: &Attempt,
        blame: Blame,
        is_listed: bool,
        now: Duration,
    ) -> bool {
        if attempt.is_early() && !attempt.is_retry() && self.failing.len() >= MAX_EARLY {
            return false;
        }
        let failures = self.failing.entry(attempt.id).or_default();
        let is_first = failures.count == 0;
        if is_first {
            *failures = Failures {
                since: now,
                after: self.attempts,
                ..Failures::default()
            };
        }
        failures.count += u32::from(blame != Blame::Site);
        let is_overdue = now.saturating_sub(failures.since) >= PATIENCE;
        let has_witness = attempt
            .before
            .and_then(|before| before.witness_bytes.min(failures.witness_bytes))
            .is_some_and(|bytes| {
                is_overdue || Some(bytes.max(SMALL_BYTES)) >= attempt.upload_bytes
            });
        failures.witnessed += u32::from(has_witness && blame != Blame::Site);
        match blame {
            Blame::Site => false,
            Blame::Object { tries } => failures.count >= tries,
            Blame::Unknown { .. } if is_listed => failures.count >= FEW_TRIES,
            Blame::Unknown { .. } if attempt.is_repairable && failures.count >= MANY_TRIES => true,
            // Only the first few failures may precede the witness, because a site can recover gradually.
            Blame::Unknown { tries } => {
                failures.count >= tries && failures.witnessed > tries.saturating_sub(FEW_TRIES)
            }
        }
    }

    /// The step is skipped until it is forgotten.
    pub fn abandon(&mut self, attempt: &Attempt) {
        self.failing.entry(attempt.id).or_default().is_abandoned = true;
    }

    pub fn forget(&mut self, key: &str, step: Step) {
        self.failing.remove(&(xxh3_64(key.as_bytes()), step));
    }

    /// Forgets the steps of a resync, for one key or for all.
    pub(crate) fn forget_resync(&mut self, key: Option<&str>) {
        let key = key.map(|key| xxh3_64(key.as_bytes()));
        self.failing.retain(|(of, step), _| {
            matches!(step, Step::Change(..)) || key.is_some_and(|key| key != *of)
        });
    }

    pub(crate) fn forget_changes(&mut self) {
        self.failing
            .retain(|(_, step), _| !matches!(step, Step::Change(..)));
    }

    /// Allows new attempts of a step if it was abandoned.
    pub(crate) fn revive(&mut self, key: &str, step: Step) {
        if self.begin(key, step, Timing::InOrder).is_none() {
            self.forget(key, step);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const UNKNOWN: Blame = Blame::Unknown { tries: 2 };
    const START: Duration = Duration::ZERO;

    fn upload(tries: &mut Tries, key: &str, bytes: u64) -> Attempt {
        let mut attempt = tries
            .begin(key, Step::Resend(Revision(1)), Timing::Early)
            .unwrap();
        attempt.upload_bytes = Some(bytes);
        attempt
    }

    fn is_abandoned(tries: &mut Tries, blame: Blame, now: Duration) -> bool {
        let attempt = upload(tries, "bad", 5_000);
        tries.fail(&attempt, blame, false, now)
    }

    #[test]
    fn unknown_error_is_the_sites_until_an_object_as_large_succeeds() {
        for (bytes, now, expected) in [
            (5_000, START, true),
            (4_999, START, false),
            (1, PATIENCE, true),
        ] {
            let tries = &mut Tries::default();
            assert!(!is_abandoned(tries, UNKNOWN, START));
            assert!((0..50).all(|_| !is_abandoned(tries, UNKNOWN, now)));
            let witness = upload(tries, "good", bytes);
            tries.succeed(&witness);
            assert!(!is_abandoned(tries, Blame::Site, now));
            assert_eq!(is_abandoned(tries, UNKNOWN, now), expected, "{bytes}");
        }
    }

    #[test]
    fn success_at_the_start_or_end_of_an_outage_proves_nothing() {
        let tries = &mut Tries::default();
        let before = upload(tries, "good", 5_000);
        assert!(!is_abandoned(tries, UNKNOWN, START));
        tries.succeed(&before);
        let (last, after) = (upload(tries, "bad", 5_000), upload(tries, "good", 5_000));
        tries.succeed(&after);
        assert!(!tries.fail(&last, UNKNOWN, false, START));
    }

    #[test]
    fn gradual_recovery_of_the_site_abandons_nothing() {
        for (blame, was_failing) in [
            (UNKNOWN, true),
            (Blame::Unknown { tries: MANY_TRIES }, false),
        ] {
            let tries = &mut Tries::default();
            assert!((0..50).all(|_| !is_abandoned(tries, blame, START)));
            if was_failing {
                let other = upload(tries, "other", 5_000);
                assert!(!tries.fail(&other, blame, false, START));
            }
            let other = upload(tries, "other", 5_000);
            tries.succeed(&other);
            assert!((0..8).all(|_| !is_abandoned(tries, blame, START)));
        }
    }

    #[test]
    fn early_failures_use_bounded_memory() {
        let tries = &mut Tries::default();
        for number in 0..2 * MAX_EARLY {
            let attempt = upload(tries, &number.to_string(), 1);
            assert!(!tries.fail(&attempt, UNKNOWN, false, START));
        }
        assert_eq!(tries.failing.len(), MAX_EARLY);
    }
}
