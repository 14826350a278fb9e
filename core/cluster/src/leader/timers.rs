//! Removes keys whose TTL has expired.
//!
//! ```text
//!   an entry sets a timer ──> read here, once ──> it expires ──> a time-out that names it, many per entry
//! ```
//! | TTL | measured |
//! |---|---|
//! | up to a day | from when this leader first saw the timer, by its monotonic clock |
//! | longer | from the timestamp of the entry that set it, until the floor of the wall clock (`time`) |
//!
//! Always true:
//! * a key with a short TTL never expires early, whatever the clocks do: a new leader does not know
//!   how much time has elapsed and restarts the count;
//! * no timer is lost: timers are rows, and a new leader reads them all. After that it reads only
//!   newly set timers;
//! * a renewal takes precedence over expiry: it creates a new timer, and a time-out of the previous
//!   timer has no effect;
//! * a group without timers costs one leadership check twice a second.
//!
//! Each timer uses about 50 bytes of memory here. Timers replaced by a renewal stay until they
//! expire, but never outnumber the keys that have timers.
//!
//! Elsewhere: the effect of a time-out (`state::ttl`).

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock;
use minikv_base::env::task::{self, race};
use minikv_base::ids::BucketId;
use minikv_base::jobs::Jobs;
use minikv_base::types::KvError;
use minikv_proto::{entry as wire, row};
use minikv_state::apply_result::{ApplyResult, Done};
use minikv_state::entry::Body;
use minikv_state::group_time::UntrustedPeriods;
use minikv_state::read;
use minikv_state::transact::MAX_ITEMS;
use minikv_state::ttl::{LONGEST_COUNTED_MS, MAX_TIMED_OUT};
use minikv_state::txn_order::reserve_keys;
use minikv_storage::engine::{EngineError, View, unreadable};

use crate::group::Group;
use crate::shard::router::Router;
use crate::txn::reservation::{Contender, Wanted};

/// How often timers on the wall clock are checked, because that clock can jump.
const WALL_CLOCK_INTERVAL: Duration = Duration::from_millis(500);
/// Delay before reading new timers, so that they are read in batches.
const GATHER: Duration = Duration::from_millis(20);
/// Timers that are read together.
const PAGE: usize = 1_000;
/// Pause between pages, so that other tasks can run.
const PAUSE: Duration = Duration::from_millis(1);
/// Entries that are proposed together: one fsync for all.
const BATCH: usize = 16;
/// Delay before a time-out is proposed again, because a transaction held the key or the outcome is
/// unknown.
const RETRY_DELAY_MS: u64 = 200;
/// The search for obsolete timers runs only if there are at least this many timers.
const MIN_SEARCHED: usize = 1_000;

/// A timer's deadline in milliseconds, followed by its name (index and ordinal).
type Due = (u64, u64, u32);

/// An expired timer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct ExpiredTimer {
    name: row::TimerName,
    /// Whether the timer is measured by the wall clock.
    is_dated: bool,
}

/// The pending timers of one leader term.
#[derive(Default)]
struct Timers {
    term: u64,
    /// The latest timer that was read.
    newest: Option<row::TimerName>,
    /// Timers measured by the monotonic clock.
    counted: BTreeSet<Due>,
    /// Timers measured by the wall clock.
    dated: BTreeSet<Due>,
    /// Where the search for obsolete timers resumes.
    searched: Due,
}

/// This node's clock readings, in milliseconds.
#[derive(Clone, Copy, Debug)]
struct Now {
    counted: u64,
    /// The time by which data expires, or `None` while ages are in doubt.
    wall: Option<u64>,
}

impl Now {
    fn read(group: &Group) -> Now {
        Now {
            counted: clock::now().nanos() / 1_000_000,
            wall: minikv_base::planted!(
                "timers-by-the-wall-clock",
                Some(clock::wall_ms()),
                group.expiry_ms()
            ),
        }
    }
}

/// Runs on every replica of a group until dropped. Only the leader does any work.
pub async fn run(router: Weak<Router>, group: Arc<Group>, jobs: Jobs) {
    let job = jobs.register_for("ttl-expiry", group.id);
    let mut timers = Timers::default();
    loop {
        let changed = group.next_state_change();
        let Some(mut wait) = job.report(round(&router, &group, &mut timers).await) else {
            clock::sleep(Duration::from_millis(RETRY_DELAY_MS)).await;
            continue;
        };
        if !timers.dated.is_empty() {
            wait = wait.min(clock::until_tick(WALL_CLOCK_INTERVAL));
        }
        let timer_set = group.replica.timer_set.notified();
        if wait.is_zero() {
            clock::sleep(PAUSE).await;
        } else if clock::timeout(wait, race(timer_set, changed)).await.is_ok() {
            clock::sleep(GATHER).await;
        }
    }
}

/// Reads new timers and removes expired keys. Returns the time until there is more work.
async fn round(
    router: &Weak<Router>,
    group: &Group,
    timers: &mut Timers,
) -> Result<Duration, KvError> {
    if !group.leads() {
        *timers = Timers::default();
        return Ok(Duration::MAX);
    }
    // Applying an entry that needs a damaged row would stop this replica.
    if group.has_unreadable_rows() {
        return Ok(Duration::from_millis(RETRY_DELAY_MS));
    }
    let term = group.raft().map_or(0, |raft| raft.status().term);
    if timers.term != term {
        *timers = Timers {
            term,
            ..Timers::default()
        };
    }
    // The block limits the view's lifetime, because a view must not be held while entries are
    // proposed.
    let is_behind = {
        let view = group.replica.view();
        // Read the clocks after taking the view, so that no timer in the view was set later than
        // `now`.
        let now = Now::read(group);
        timers.read(&*view, now).map_err(unreadable)?
    };
    let now = Now::read(group);
    let due = timers.take_due(now, BATCH * MAX_TIMED_OUT);
    let is_full = due.len() == BATCH * MAX_TIMED_OUT;
    let due = timers.postpone_young(group, due, now).map_err(|error| {
        // The timers that were taken must be read again.
        *timers = Timers::default();
        unreadable(error)
    })?;
    let (left, result) = time_out(group, due).await;
    let result = result.and_then(|()| reserve_checked_keys(router, group, &left));
    timers.try_later(left, now);
    result?;
    Ok(match is_behind || is_full {
        true => Duration::ZERO,
        false => timers.next_due(Now::read(group)),
    })
}

/// Keeps new transactions away from expired keys until their time-out has been proposed again.
/// Otherwise a lock that is checked constantly would never expire.
fn reserve_checked_keys(
    router: &Weak<Router>,
    group: &Group,
    left: &[ExpiredTimer],
) -> Result<(), KvError> {
    let Some(router) = router.upgrade().filter(|_| !left.is_empty()) else {
        return Ok(());
    };
    let (view, mut checked) = (group.replica.view(), Vec::new());
    for expired in left {
        if checked.len() < MAX_ITEMS
            && let Some(timer) = read::timer(&*view, expired.name).map_err(unreadable)?
            && read::is_checked(&*view, BucketId(timer.bucket), &timer.key).map_err(unreadable)?
        {
            checked.push(timer);
        }
    }
    if !checked.is_empty() {
        let keys = reserve_keys(checked.iter().map(|timer| (timer.bucket, &timer.key[..])));
        let wanted = Wanted::from([(group.id, keys)]);
        task::spawn(async move {
            let mut contender = Contender::default();
            contender.reserve(&router, wanted).await;
            clock::sleep(Duration::from_millis(2 * RETRY_DELAY_MS)).await;
        });
    }
    Ok(())
}

/// Proposes time-outs for the expired timers. Returns the timers whose keys might still exist, and
/// the first error.
async fn time_out(
    group: &Group,
    due: Vec<ExpiredTimer>,
) -> (Vec<ExpiredTimer>, Result<(), KvError>) {
    let entries = due.chunks(MAX_TIMED_OUT).map(|some| {
        let timers = some.iter().map(|waited| waited.name).collect();
        group.propose_idempotent(Body::TimeOut(wire::TimeOut { timers }))
    });
    let answers = join_all(entries).await;
    let (mut left, mut result) = (Vec::new(), Ok(()));
    for (some, answer) in due.chunks(MAX_TIMED_OUT).zip(answers) {
        match answer {
            Ok(ApplyResult::Done(Done::More(false))) => continue,
            Ok(ApplyResult::Done(_) | ApplyResult::TryAgain(_)) => {}
            Ok(ApplyResult::Refused(refusal)) => result = result.and(Err(refusal.into())),
            Err(error) => result = result.and(Err(error)),
        }
        left.extend_from_slice(some);
    }
    (left, result)
}

impl Timers {
    /// Reads a page of the timers set since the last read. Returns whether there may be more.
    fn read(&mut self, view: &dyn View, now: Now) -> Result<bool, EngineError> {
        let mut count = 0;
        for timer in read::timers_after(view, self.newest).take(PAGE) {
            let (name, timer) = timer?;
            self.add(name, &timer, now);
            self.newest = Some(name);
            self.search(view)?;
            count += 1;
        }
        Ok(count == PAGE)
    }

    fn add(&mut self, name: row::TimerName, timer: &row::Timer, now: Now) {
        let is_counted = timer.ttl_ms <= LONGEST_COUNTED_MS;
        if minikv_base::planted!("timers-by-the-wall-clock", false, is_counted) {
            // A millisecond more, because the clock was rounded down.
            let due = now.counted + timer.ttl_ms + 1;
            self.counted.insert((due, name.index, name.ordinal));
        } else {
            let due = timer.set_ms.saturating_add(timer.ttl_ms);
            self.dated.insert((due, name.index, name.ordinal));
        }
    }

    /// Drops obsolete timers so that renewals do not accumulate. Checks two timers for each new
    /// one, so eventually at most half are obsolete.
    fn search(&mut self, view: &dyn View) -> Result<(), EngineError> {
        for _ in 0..2 {
            if self.counted.len() + self.dated.len() < MIN_SEARCHED {
                return Ok(());
            }
            let after = (Bound::Excluded(self.searched), Bound::Unbounded);
            let next = |of: &BTreeSet<Due>| of.range(after).next().copied();
            // Wall-clock deadlines sort after monotonic ones.
            let Some(found) = next(&self.counted).or_else(|| next(&self.dated)) else {
                self.searched = Due::default();
                continue;
            };
            self.searched = found;
            let (_, index, ordinal) = found;
            if !read::has_timer(view, row::TimerName { index, ordinal })? {
                self.counted.remove(&found);
                self.dated.remove(&found);
            }
        }
        Ok(())
    }

    fn take_due(&mut self, now: Now, max: usize) -> Vec<ExpiredTimer> {
        let mut due = Vec::new();
        let clocks = [
            (&mut self.counted, Some(now.counted), false),
            (&mut self.dated, now.wall, true),
        ];
        for (waiting, now, is_dated) in clocks {
            let Some(now) = now else { continue };
            while due.len() < max && waiting.first().is_some_and(|(at, ..)| *at <= now) {
                if let Some((_, index, ordinal)) = waiting.pop_first() {
                    let name = row::TimerName { index, ordinal };
                    due.push(ExpiredTimer { name, is_dated });
                }
            }
        }
        due
    }

    /// Reschedules the timers that only look expired, because they were set while time was untrusted.
    /// Returns the others.
    fn postpone_young(
        &mut self,
        group: &Group,
        due: Vec<ExpiredTimer>,
        now: Now,
    ) -> Result<Vec<ExpiredTimer>, EngineError> {
        let Some(now_ms) = now.wall.filter(|_| due.iter().any(|timer| timer.is_dated)) else {
            return Ok(due);
        };
        let view = group.replica.view();
        let periods = UntrustedPeriods::read(&*view)?;
        let mut expired = Vec::new();
        for timer in due {
            if timer.is_dated
                && let Some(row) = read::timer(&*view, timer.name)?
            {
                let at = periods
                    .age_from(row.set_ms, now_ms)
                    .saturating_add(row.ttl_ms);
                if at > now_ms {
                    self.dated
                        .insert((at, timer.name.index, timer.name.ordinal));
                    continue;
                }
            }
            expired.push(timer);
        }
        Ok(expired)
    }

    /// Reschedules each timer on its own clock, because this node's wall clock may be corrected in
    /// the meantime.
    fn try_later(&mut self, timers: Vec<ExpiredTimer>, now: Now) {
        for ExpiredTimer { name, is_dated } in timers {
            let (waiting, now) = match (is_dated, now.wall) {
                (true, Some(wall)) => (&mut self.dated, wall),
                _ => (&mut self.counted, now.counted),
            };
            waiting.insert((now + RETRY_DELAY_MS, name.index, name.ordinal));
        }
    }

    /// The time until the next timer is due.
    fn next_due(&self, now: Now) -> Duration {
        let until = |waiting: &BTreeSet<Due>, now: u64| {
            let first = waiting.first().map(|(at, ..)| at.saturating_sub(now));
            first.map_or(Duration::MAX, Duration::from_millis)
        };
        let dated = now
            .wall
            .map_or(Duration::MAX, |now| until(&self.dated, now));
        until(&self.counted, now.counted).min(dated)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_base::ids::BucketId;
    use minikv_base::types::Versioning;
    use minikv_state::tests::ttl_helpers::{last, put, renew};
    use minikv_state::tests::world::World;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn names(due: Vec<ExpiredTimer>) -> Vec<row::TimerName> {
        due.into_iter().map(|waited| waited.name).collect()
    }

    fn world() -> (World, BucketId) {
        let mut w = World::new();
        w.twice = false;
        let b = w.bucket(1, Versioning::Off);
        (w, b)
    }

    fn at(counted: u64, wall: u64) -> Now {
        Now {
            counted,
            wall: Some(wall),
        }
    }

    #[test]
    fn short_ttl_ignores_the_wall_clock() {
        let (mut w, b) = world();
        put(&mut w, b, "lock", "mine", 30_000);
        let set = last(&w);
        let mut timers = Timers::default();
        assert!(!timers.read(&w.rows, at(5_000, w.now_ms)).unwrap());
        let later = w.now_ms + 9 * HOUR_MS;
        assert!(timers.take_due(at(35_000, later), 9).is_empty());
        assert_eq!(timers.next_due(at(35_000, later)), Duration::from_millis(1));
        assert_eq!(names(timers.take_due(at(35_001, 0), 9)), [set]);
        // A new leader sees the timer for the first time.
        let mut timers = Timers::default();
        timers.read(&w.rows, at(90_000, later)).unwrap();
        assert!(timers.take_due(at(120_000, later), 9).is_empty());
        assert_eq!(names(timers.take_due(at(120_001, later), 9)), [set]);
    }

    #[test]
    fn long_ttl_uses_wall_time_agreed_by_the_majority() {
        let (mut w, b) = world();
        put(&mut w, b, "k", "v", 48 * HOUR_MS);
        let (set, due) = (last(&w), w.now_ms + 48 * HOUR_MS);
        let mut timers = Timers::default();
        timers.read(&w.rows, at(0, w.now_ms)).unwrap();
        assert!(timers.take_due(at(99 * HOUR_MS, due - 1), 9).is_empty());
        let wrong = Now {
            counted: 99 * HOUR_MS,
            wall: None,
        };
        assert!(timers.take_due(wrong, 9).is_empty());
        let taken = timers.take_due(at(0, due), 9);
        assert_eq!(names(taken.clone()), [set]);
        // It was not removed, and the clock was ahead.
        timers.try_later(taken, at(0, due));
        assert!(
            timers
                .take_due(at(99 * HOUR_MS, due - HOUR_MS), 9)
                .is_empty()
        );
        assert_eq!(names(timers.take_due(at(0, due + HOUR_MS), 9)), [set]);
    }

    /// Ten constantly renewed locks do not fill the leader's memory.
    #[test]
    fn renewals_do_not_pile_up() {
        let (mut w, b) = world();
        let keys: Vec<String> = (0..10).map(|key| format!("lock-{key}")).collect();
        for key in &keys {
            put(&mut w, b, key, "mine", HOUR_MS);
        }
        let mut timers = Timers::default();
        for round in 0..600 {
            for key in &keys {
                renew(&mut w, b, key, HOUR_MS);
            }
            timers.read(&w.rows, at(round, w.now_ms)).unwrap();
            assert!(timers.counted.len() <= MIN_SEARCHED + 10);
        }
        // Live timers were kept.
        let due = names(timers.take_due(at(2 * HOUR_MS, w.now_ms), 10_000));
        for timer in read::timers_after(&w.rows, None) {
            assert!(due.contains(&timer.unwrap().0));
        }
    }
}
