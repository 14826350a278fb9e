//! Removing keys whose time to live is over.
//!
//! ```text
//!   an entry sets a timer ──> read here, once ──> its time passes ──> a time-out that names it, many in one entry
//! ```
//! | time to live | counts |
//! |---|---|
//! | up to a day | from when this leader first saw the timer, by its monotonic clock |
//! | longer | from the time of the entry that set it, by the wall clock. Nothing is due while this node's clock is wrong, nor in the first minute of a leader, which cannot know that yet |
//!
//! Always true:
//! * a key with a short time to live never goes early, whatever clocks do: another leader knows nothing of the time that has passed, and
//!   counts anew;
//! * nothing is forgotten: the timers are rows, and a new leader reads them all. After that it reads those that were set since;
//! * a renewal wins. Its timer is another one, and a time-out of the one before does nothing;
//! * a group without timers costs a look at who leads, twice a second.
//!
//! Each timer takes about 50 bytes of memory here. Renewals leave theirs until their time is over, but never more than there are keys
//! with timers.
//!
//! Elsewhere: what a time-out does (`state::timer`).

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use minikv_proto::{entry as wire, row};

use crate::engine::{EngineError, View, unreadable};
use crate::env::clock;
use crate::group::Group;
use crate::group::cluster_cache::ClusterCache;
use crate::jobs::Jobs;
use crate::state::answer::{Answer, Done};
use crate::state::entry::Body;
use crate::state::read;
use crate::state::timer::MAX_TIMED_OUT;
use crate::types::KvError;

/// The longest time to live that a leader counts itself.
const LONGEST_COUNTED_MS: u64 = 86_400_000;
/// After a start a node has not heard the clocks of the others, and NTP may not have set its own.
const DATES_AFTER: Duration = Duration::from_secs(60);
/// How often it is seen that this member leads now.
const LEADS_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// New timers are read this much later, so that many are read together.
const GATHER: Duration = Duration::from_millis(20);
/// Timers that are read together.
const PAGE: usize = 1_000;
/// Between two pages, so that others get their turn.
const PAUSE: Duration = Duration::from_millis(1);
/// Entries that are proposed together: one fsync for all.
const BATCH: usize = 16;
/// Before a time-out is proposed again, because a transaction held the key or the outcome is unknown.
const RETRY_DELAY_MS: u64 = 200;
/// Fewer timers than this are not searched for those that are gone.
const MIN_SEARCHED: usize = 1_000;

/// When it is due, in milliseconds, and its name: index and ordinal.
type Due = (u64, u64, u32);

/// A timer whose time is over.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Waited {
    name: row::TimerName,
    /// By the wall clock.
    is_dated: bool,
}

/// What the leader of one term waits for.
#[derive(Default)]
struct Timers {
    term: u64,
    /// The newest one that was read.
    newest: Option<row::TimerName>,
    /// By the monotonic clock.
    counted: BTreeSet<Due>,
    /// By the wall clock.
    dated: BTreeSet<Due>,
    /// Where the search for timers that are gone goes on.
    searched: Due,
}

/// What the clocks of this node show, in milliseconds.
#[derive(Clone, Copy, Debug)]
struct Now {
    counted: u64,
    /// `None`: this node's clock is wrong.
    wall: Option<u64>,
}

impl Now {
    fn read(group: &Group, cluster_cache: &ClusterCache) -> Now {
        let wall = clock::wall_ms();
        let is_sure =
            group.memory.has_led_for() >= DATES_AFTER && cluster_cache.clock_error(wall).is_none();
        Now {
            counted: clock::now().nanos() / 1_000_000,
            wall: crate::planted!(
                "timers-by-the-wall-clock",
                Some(wall),
                is_sure.then_some(wall)
            ),
        }
    }
}

/// Runs on every member of a group until it is dropped. Only the leader does something.
pub(crate) async fn run(group: Arc<Group>, cluster_cache: Arc<ClusterCache>, jobs: Jobs) {
    let job = jobs.register_for("ttl-expiry", group.id);
    let mut timers = Timers::default();
    loop {
        let Some(wait) = job.report(round(&group, &cluster_cache, &mut timers).await) else {
            clock::sleep(Duration::from_millis(RETRY_DELAY_MS)).await;
            continue;
        };
        let wait = wait.min(LEADS_CHECK_INTERVAL);
        if wait.is_zero() {
            clock::sleep(PAUSE).await;
        } else if clock::timeout(wait, group.replica.timer_set.notified())
            .await
            .is_ok()
        {
            clock::sleep(GATHER).await;
        }
    }
}

/// Reads new timers, and removes the keys that are due. How long nothing is to be done.
async fn round(
    group: &Group,
    cluster_cache: &ClusterCache,
    timers: &mut Timers,
) -> Result<Duration, KvError> {
    if !group.leads() {
        *timers = Timers::default();
        return Ok(LEADS_CHECK_INTERVAL);
    }
    // Applying an entry that needs a damaged row would stop this copy.
    if group.has_unreadable_rows() {
        return Ok(LEADS_CHECK_INTERVAL);
    }
    let term = group.raft().map_or(0, |raft| raft.status().term);
    if timers.term != term {
        *timers = Timers {
            term,
            ..Timers::default()
        };
    }
    // In a block: a view must not outlive it while entries are proposed.
    let is_behind = {
        let view = group.replica.view();
        // After the view, so that no timer in it was set later.
        let now = Now::read(group, cluster_cache);
        timers.read(&*view, now).map_err(unreadable)?
    };
    let now = Now::read(group, cluster_cache);
    let due = timers.take_due(now, BATCH * MAX_TIMED_OUT);
    let is_full = due.len() == BATCH * MAX_TIMED_OUT;
    let (left, result) = time_out(group, due).await;
    timers.try_later(left, now);
    result?;
    Ok(match is_behind || is_full {
        true => Duration::ZERO,
        false => timers.next_due(Now::read(group, cluster_cache)),
    })
}

/// Returns the timers whose keys may be left, and the first error.
async fn time_out(group: &Group, due: Vec<Waited>) -> (Vec<Waited>, Result<(), KvError>) {
    let entries = due.chunks(MAX_TIMED_OUT).map(|some| {
        let timers = some.iter().map(|waited| waited.name).collect();
        group.propose_idempotent(Body::TimeOut(wire::TimeOut { timers }))
    });
    let answers = join_all(entries).await;
    let (mut left, mut result) = (Vec::new(), Ok(()));
    for (some, answer) in due.chunks(MAX_TIMED_OUT).zip(answers) {
        match answer {
            Ok(Answer::Done(Done::More(false))) => continue,
            Ok(Answer::Done(_) | Answer::TryAgain(_)) => {}
            Ok(Answer::Refused(refusal)) => result = result.and(Err(refusal.into())),
            Err(error) => result = result.and(Err(error)),
        }
        left.extend_from_slice(some);
    }
    (left, result)
}

impl Timers {
    /// Reads a page of the timers that were set since the last one. Whether there may be more.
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
        if crate::planted!("timers-by-the-wall-clock", false, is_counted) {
            // A millisecond more, because the clock was rounded down.
            let due = now.counted + timer.ttl_ms + 1;
            self.counted.insert((due, name.index, name.ordinal));
        } else {
            let due = timer.set_ms.saturating_add(timer.ttl_ms);
            self.dated.insert((due, name.index, name.ordinal));
        }
    }

    /// Forgets timers that are gone, so that renewals do not pile up: looks at two for each new one. In the end at most half of them
    /// are gone.
    fn search(&mut self, view: &dyn View) -> Result<(), EngineError> {
        for _ in 0..2 {
            if self.counted.len() + self.dated.len() < MIN_SEARCHED {
                return Ok(());
            }
            let after = (Bound::Excluded(self.searched), Bound::Unbounded);
            let next = |of: &BTreeSet<Due>| of.range(after).next().copied();
            // Dates lie behind what the monotonic clock shows.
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

    fn take_due(&mut self, now: Now, max: usize) -> Vec<Waited> {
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
                    due.push(Waited { name, is_dated });
                }
            }
        }
        due
    }

    /// Each by its own clock: that of this node may be corrected meanwhile.
    fn try_later(&mut self, timers: Vec<Waited>, now: Now) {
        for Waited { name, is_dated } in timers {
            let (waiting, now) = match (is_dated, now.wall) {
                (true, Some(wall)) => (&mut self.dated, wall),
                _ => (&mut self.counted, now.counted),
            };
            waiting.insert((now + RETRY_DELAY_MS, name.index, name.ordinal));
        }
    }

    /// How long nothing is due.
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
    use super::*;
    use crate::ids::BucketId;
    use crate::state::tests::timers::{last, put, renew};
    use crate::state::tests::world::World;
    use crate::types::Versioning;

    const HOUR_MS: u64 = 3_600_000;

    fn names(due: Vec<Waited>) -> Vec<row::TimerName> {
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
    fn a_short_time_to_live_does_not_care_about_the_wall_clock() {
        let (mut w, b) = world();
        put(&mut w, b, "lock", "mine", 30_000);
        let set = last(&w);
        let mut timers = Timers::default();
        assert!(!timers.read(&w.rows, at(5_000, w.now_ms)).unwrap());
        let later = w.now_ms + 9 * HOUR_MS;
        assert!(timers.take_due(at(35_000, later), 9).is_empty());
        assert_eq!(timers.next_due(at(35_000, later)), Duration::from_millis(1));
        assert_eq!(names(timers.take_due(at(35_001, 0), 9)), [set]);
        // Another leader has not seen it before.
        let mut timers = Timers::default();
        timers.read(&w.rows, at(90_000, later)).unwrap();
        assert!(timers.take_due(at(120_000, later), 9).is_empty());
        assert_eq!(names(timers.take_due(at(120_001, later), 9)), [set]);
    }

    #[test]
    fn a_long_time_to_live_goes_by_dates_that_the_majority_agrees_on() {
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

    /// Ten locks that are renewed all the time do not fill the memory of their leader.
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
        // Those that are there were not forgotten.
        let due = names(timers.take_due(at(2 * HOUR_MS, w.now_ms), 10_000));
        for timer in read::timers_after(&w.rows, None) {
            assert!(due.contains(&timer.unwrap().0));
        }
    }
}
