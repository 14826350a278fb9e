//! State that a leader keeps in memory only: which stages are making progress, which chunks are
//! being read, how long transactions have been undecided, and when each entry was applied.
//!
//! None of this state is replicated, so a new leader starts without it. The new leader abandons or
//! releases nothing until it has led for the full idle period of a stage or chunk. Other nodes
//! periodically report what their requests use (`keepalive`).
//!
//! Always true:
//! * a stage or chunk that a request of this process uses counts as in use;
//! * durations are measured with this process's monotonic clock, because wall clocks jump and a
//!   time written by another node may be an hour ahead.
//!
//! Elsewhere: how a leader cleans up idle state (`leader::sweep`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::{StageId, TxnId};
use parking_lot::Mutex;

/// The minimum time before a stage that was opened or touched in this term counts as idle. Even a
/// live upload shows no activity before its first byte, or between its last byte and the claim.
pub(crate) const MIN_IDLE: Duration = Duration::from_secs(60);

/// A leader's unreplicated state. See the module documentation.
pub struct LeaderMemory {
    inner: Mutex<Inner>,
}

struct Inner {
    leads_since: Instant,
    /// The applied index at `leads_since`.
    leads_from: u64,
    /// The term in which this replica is leader.
    term: u64,
    /// When each stage last received data.
    progress: BTreeMap<StageId, Instant>,
    /// Stages whose chunks this process reads, and how many readers there are.
    pins: BTreeMap<StageId, usize>,
    remote_pins: RemotePins,
    /// Each session's highest sequence, and when it last increased.
    sessions: BTreeMap<u64, (u64, Instant)>,
    /// Undecided transactions, and when they were first seen.
    undecided: BTreeMap<TxnId, Instant>,
    /// The minute of the group's receipts, and when it was first seen. It holds in any term.
    receipt_minute: Option<(u64, Instant)>,
    /// Times in this term, with the applied index at each of them. Oldest first.
    applied_at: VecDeque<(Instant, u64)>,
    /// Stages that a request of this process is writing, and whether they were abandoned in the
    /// meantime.
    writers: BTreeMap<StageId, bool>,
    /// In group 0: whether all groups have reported in this term which quota shares they are
    /// waiting for.
    knows_waiting_groups: bool,
}

/// Stages whose chunks other nodes read.
#[derive(Default)]
struct RemotePins {
    /// When each pin expires. Expired pins stay until the next scan.
    until: BTreeMap<StageId, Instant>,
    /// The number of `pin` calls left before the next scan. It starts at the number of pins that
    /// the last scan kept, so the amortized cost of a call is constant.
    calls_until_scan: usize,
}

impl RemotePins {
    /// Pins `stage` until `until`. Returns how many pins this call scanned.
    fn pin(&mut self, stage: StageId, now: Instant, until: Instant) -> usize {
        // Nodes may renew at different intervals: a short pin must not replace a longer one.
        let known = self.until.entry(stage).or_insert(until);
        *known = until.max(*known);
        if self.calls_until_scan > 0 {
            self.calls_until_scan -= 1;
            return 0;
        }
        let scanned = self.until.len();
        self.until.retain(|_, until| *until > now);
        self.calls_until_scan = self.until.len();
        scanned
    }
}

impl Default for LeaderMemory {
    fn default() -> LeaderMemory {
        LeaderMemory::new()
    }
}

impl LeaderMemory {
    pub fn new() -> LeaderMemory {
        LeaderMemory {
            inner: Mutex::new(Inner {
                leads_since: clock::now(),
                leads_from: 0,
                term: 0,
                progress: BTreeMap::new(),
                pins: BTreeMap::new(),
                remote_pins: RemotePins::default(),
                sessions: BTreeMap::new(),
                undecided: BTreeMap::new(),
                receipt_minute: None,
                applied_at: VecDeque::new(),
                writers: BTreeMap::new(),
                knows_waiting_groups: false,
            }),
        }
    }

    /// Resets the state when this replica becomes leader in a new term.
    pub fn begin_term(&self, term: u64, applied: u64) {
        let mut inner = self.inner.lock();
        inner.term = term;
        inner.leads_from = applied;
        inner.leads_since = clock::now();
        inner.progress.clear();
        inner.sessions.clear();
        inner.undecided.clear();
        inner.applied_at.clear();
        inner.knows_waiting_groups = false;
    }

    /// Whether this memory belongs to this term.
    pub(crate) fn is_of_term(&self, term: u64) -> bool {
        self.inner.lock().term == term
    }

    pub(crate) fn knows_waiting_groups(&self) -> bool {
        self.inner.lock().knows_waiting_groups
    }

    pub(crate) fn note_waiting_groups(&self) {
        self.inner.lock().knows_waiting_groups = true;
    }

    pub(crate) fn has_led_for(&self) -> Duration {
        self.inner.lock().leads_since.elapsed()
    }

    /// Records that this stage received data from its client.
    pub(crate) fn touch(&self, stage: StageId) {
        self.inner.lock().progress.insert(stage, clock::now());
    }

    /// Whether this stage has received nothing for `limit`, and for at least `MIN_IDLE` if it was
    /// used in this term.
    pub(crate) fn is_idle(&self, stage: StageId, limit: Duration) -> bool {
        let mut inner = self.inner.lock();
        if stage.index > inner.leads_from {
            inner.progress.entry(stage).or_insert_with(clock::now);
        }
        match inner.progress.get(&stage) {
            Some(since) => since.elapsed() >= limit.max(MIN_IDLE),
            // Opened before this term, and not used since.
            None => inner.leads_since.elapsed() >= limit,
        }
    }

    /// Returns the sessions that this leader has seen idle for `idle`. `seen` lists each session
    /// with its highest sequence.
    pub(crate) fn idle_sessions(&self, seen: &[(u64, u64)], idle: Duration) -> Vec<u64> {
        let mut inner = self.inner.lock();
        let now = clock::now();
        let since = inner.leads_since;
        let mut known = std::mem::take(&mut inner.sessions);
        let mut due = Vec::new();
        for (id, highest) in seen {
            let moved = match known.remove(id) {
                Some((before, moved)) if before == *highest => moved,
                Some(_) => now,
                // The session was opened in this term, since the last check. A session's ID is the
                // index of the entry that opened it.
                None if *id > inner.leads_from => now,
                // Opened before this term.
                None => since,
            };
            if now.since(moved) >= idle {
                due.push(*id);
            }
            inner.sessions.insert(*id, (*highest, moved));
        }
        due
    }

    /// For each of the transactions that are undecided now, whether this leader has seen it undecided for `age`.
    pub(crate) fn undecided_for(&self, now_undecided: &[TxnId], age: Duration) -> Vec<bool> {
        let mut inner = self.inner.lock();
        let now = clock::now();
        let known = std::mem::take(&mut inner.undecided);
        let seen = now_undecided
            .iter()
            .map(|id| (*id, known.get(id).copied().unwrap_or(now)));
        inner.undecided = seen.collect();
        let since = |id| inner.undecided.get(id).copied().unwrap_or(now);
        now_undecided
            .iter()
            .map(|id| now.since(since(id)) >= age)
            .collect()
    }

    /// How long this process has known that the group's receipts are in this minute.
    pub(crate) fn receipt_minute_age(&self, minute: u64) -> Duration {
        let seen = &mut self.inner.lock().receipt_minute;
        seen.take_if(|(known, _)| *known != minute);
        seen.get_or_insert((minute, clock::now())).1.elapsed()
    }

    /// The index up to which everything was applied at least `age` ago, as observed by this leader.
    /// `applied` is the current index. Must be called regularly, because the index is sampled only
    /// at these calls.
    pub(crate) fn applied_before(&self, applied: u64, age: Duration) -> Option<u64> {
        let mut inner = self.inner.lock();
        let now = clock::now();
        let is_due = |(then, _): &(Instant, u64)| now.since(*then) >= age;
        // Sixteen samples are enough: they delay the result by at most a sixteenth of `age`.
        let last = inner.applied_at.back();
        if last.is_none_or(|(then, _)| now.since(*then) >= age / 16) {
            inner.applied_at.push_back((now, applied));
        }
        while inner.applied_at.get(1).is_some_and(is_due) {
            inner.applied_at.pop_front();
        }
        let first = inner.applied_at.front().filter(|first| is_due(first));
        first.map(|(_, applied)| *applied)
    }

    /// Forgets the progress of all stages except those in `open` and those that this process is
    /// writing. The others were claimed through other nodes.
    pub(crate) fn only_open(&self, open: &BTreeSet<StageId>) {
        let mut inner = self.inner.lock();
        let Inner {
            progress, writers, ..
        } = &mut *inner;
        progress.retain(|stage, _| open.contains(stage) || writers.contains_key(stage));
    }

    /// Records that the stage was abandoned. Its writer, if it still has one, must stop.
    pub fn forget(&self, stage: StageId) {
        let mut inner = self.inner.lock();
        inner.progress.remove(&stage);
        if let Some(is_abandoned) = inner.writers.get_mut(&stage) {
            *is_abandoned = true;
        }
    }

    /// Records that a request of this process has started writing this stage.
    pub(crate) fn begin_writing(&self, stage: StageId) {
        let mut inner = self.inner.lock();
        inner.progress.insert(stage, clock::now());
        inner.writers.insert(stage, false);
    }

    /// Whether the stage was abandoned while its writer waited for bytes.
    pub(crate) fn is_abandoned(&self, stage: StageId) -> bool {
        let inner = self.inner.lock();
        inner.writers.get(&stage).copied().unwrap_or(false)
    }

    pub(crate) fn end_writing(&self, stage: StageId) {
        self.inner.lock().writers.remove(&stage);
    }

    /// Records that a request of this process is reading chunks of this stage.
    pub fn pin(&self, stage: StageId) {
        *self.inner.lock().pins.entry(stage).or_insert(0) += 1;
    }

    pub fn unpin(&self, stage: StageId) {
        let mut inner = self.inner.lock();
        if let Some(count) = inner.pins.get_mut(&stage) {
            *count -= 1;
            if *count == 0 {
                inner.pins.remove(&stage);
            }
        }
    }

    /// Records that another node is reading chunks of this stage. The node renews the pin within
    /// `time`.
    pub(crate) fn pin_for(&self, stage: StageId, time: Duration) {
        let now = clock::now();
        self.inner.lock().remote_pins.pin(stage, now, now + time);
    }

    pub fn is_pinned(&self, stage: StageId) -> bool {
        minikv_base::planted!("pins-ignored" => return false);
        let inner = self.inner.lock();
        let remote = inner.remote_pins.until.get(&stage);
        inner.pins.contains_key(&stage) || remote.is_some_and(|until| *until > clock::now())
    }

    /// The stages that this process's requests use: those that have received data since `since`,
    /// and those whose chunks are being read.
    pub fn in_use(&self, since: Instant) -> (Vec<StageId>, Vec<StageId>) {
        let inner = self.inner.lock();
        let moved = |stage: &&StageId| {
            let touched = inner.progress.get(stage);
            touched.is_some_and(|touched| *touched >= since)
        };
        let writers = inner.writers.keys().filter(moved).copied().collect();
        (writers, inner.pins.keys().copied().collect())
    }
}

#[cfg(test)]
mod tests {
    use minikv_base::ids::GroupId;
    use minikv_sim::{run, set_wall_offset_ms};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn txn(sequence: u64) -> TxnId {
        TxnId {
            coordinator: GroupId(1),
            session: 7,
            sequence,
        }
    }

    fn stage(index: u64) -> StageId {
        StageId {
            group: GroupId(1),
            incarnation: 1,
            index,
        }
    }

    /// A thousand downloads begin every second, and each is pinned for three seconds.
    #[test]
    fn new_pin_does_not_scan_all_pins_and_expired_pins_are_dropped() {
        const PINS: u64 = 20_000;
        let (mut pins, began, mut scanned) = (RemotePins::default(), clock::now(), 0);
        for index in 0..PINS {
            let now = began + Duration::from_millis(index);
            scanned += pins.pin(stage(index), now, now + 3 * SECOND);
            assert!(pins.until.len() <= 6_001);
        }
        assert!(scanned as u64 <= 2 * PINS, "{scanned}");
    }

    #[test]
    fn short_pin_does_not_shorten_a_longer_one() {
        run(1, async {
            let memory = LeaderMemory::new();
            memory.pin_for(stage(1), 180 * SECOND);
            memory.pin_for(stage(1), 3 * SECOND);
            clock::sleep(179 * SECOND).await;
            assert!(memory.is_pinned(stage(1)));
            clock::sleep(SECOND).await;
            assert!(!memory.is_pinned(stage(1)));
        });
    }

    /// This holds even if the clock of the node that started the transaction is an hour ahead.
    #[test]
    fn transaction_age_counts_from_when_this_leader_first_saw_it() {
        run(1, async {
            let memory = LeaderMemory::new();
            let old = |all: &[TxnId]| memory.undecided_for(all, 10 * SECOND);
            assert_eq!(old(&[txn(1)]), [false]);
            clock::sleep(6 * SECOND).await;
            set_wall_offset_ms(3_600_000);
            assert_eq!(old(&[txn(1), txn(2)]), [false, false]);
            clock::sleep(6 * SECOND).await;
            assert_eq!(old(&[txn(1), txn(2)]), [true, false]);
            memory.begin_term(2, 0);
            assert_eq!(
                old(&[txn(1)]),
                [false],
                "time observed in an earlier term does not count"
            );
        });
    }

    /// Seed 8005613: a long-standing leader must not end a session that it sees for the first time.
    #[test]
    fn session_is_not_idle_for_longer_than_it_has_been_open() {
        run(1, async {
            let memory = LeaderMemory::new();
            memory.begin_term(2, 100);
            let idle = || memory.idle_sessions(&[(7, 1), (150, 0)], 600 * SECOND);
            clock::sleep(3600 * SECOND).await;
            assert_eq!(idle(), [7]);
            clock::sleep(599 * SECOND).await;
            assert_eq!(idle(), [7]);
            clock::sleep(SECOND).await;
            assert_eq!(idle(), [7, 150]);
        });
    }

    /// A new leader does not abandon an upload that is still receiving data.
    #[test]
    fn upload_from_an_earlier_term_is_idle_only_without_new_data() {
        run(1, async {
            let memory = LeaderMemory::new();
            memory.begin_term(2, 100);
            let (moving, silent) = (stage(7), stage(8));
            let limit = 600 * SECOND;
            for _ in 0..10 {
                memory.touch(moving);
                assert!(!memory.is_idle(silent, limit));
                clock::sleep(60 * SECOND).await;
            }
            assert!(memory.is_idle(silent, limit));
            assert!(!memory.is_idle(moving, limit));
            clock::sleep(600 * SECOND).await;
            assert!(memory.is_idle(moving, limit));
        });
    }

    #[test]
    fn upload_is_not_idle_because_a_clock_jumped() {
        run(1, async {
            let memory = LeaderMemory::new();
            memory.begin_term(2, 100);
            memory.touch(stage(7));
            let idle = || [7, 8].map(|index| memory.is_idle(stage(index), 600 * SECOND));
            assert_eq!(idle(), [false; 2]);
            set_wall_offset_ms(3_600_000);
            assert_eq!(idle(), [false; 2]);
            clock::sleep(601 * SECOND).await;
            assert_eq!(idle(), [true; 2]);
        });
    }

    #[test]
    fn nothing_is_released_early_because_a_clock_jumped() {
        run(1, async {
            let memory = LeaderMemory::new();
            let rest = 900 * SECOND;
            assert_eq!(memory.applied_before(10, rest), None);
            set_wall_offset_ms(3_600_000);
            for minute in 1..15 {
                clock::sleep(60 * SECOND).await;
                assert_eq!(memory.applied_before(10 + minute, rest), None);
            }
            clock::sleep(60 * SECOND).await;
            assert_eq!(memory.applied_before(25, rest), Some(10));
            // A full disk does not wait.
            assert_eq!(memory.applied_before(26, Duration::ZERO), Some(26));
        });
    }

    /// Few samples are kept, and a release is delayed by at most a sixteenth.
    #[test]
    fn release_happens_soon_after_the_grace_period() {
        run(1, async {
            let memory = LeaderMemory::new();
            let rest = 900 * SECOND;
            for second in 0..4000_u64 {
                let due = memory.applied_before(second, rest);
                let least = second.checked_sub(900 + 57 + 1);
                assert!(due >= least, "second {second}: {due:?}");
                assert!(due <= second.checked_sub(900), "second {second}: {due:?}");
                clock::sleep(SECOND).await;
            }
            assert!(memory.inner.lock().applied_at.len() <= 18);
        });
    }
}
