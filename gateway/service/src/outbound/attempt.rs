//! One attempt (a pass) to deliver changes: keys in parallel, each key's changes in sequence.
//!
//! ```text
//!   a1 b1 a2 c1 b2   ──>   a: a1 a2    b: b1 b2    c: c1        one change of each queue is in flight
//! ```
//! Always true:
//! * a change is attempted only after all earlier changes to its key were delivered;
//! * a target that is down is not sent every change: the pass ends after as many failures as there
//!   are workers;
//! * failed queues go last in the next pass, so a change that always fails does not block other
//!   keys in the page.
//!
//! Elsewhere: adding later pages to a pass (`window`).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use minikv_cluster::kv::KeyChange;

/// The number of concurrent requests. It drops to one after a pass that delivered nothing.
pub(crate) const WORKERS: usize = 16;

/// Changes of one key, oldest first.
pub type Queue = VecDeque<KeyChange>;

fn key_of(change: &KeyChange) -> (u64, Bytes) {
    (change.bucket.0, change.key.clone())
}

/// Groups a page of the feed into per-key queues, ordered by each key's oldest change.
pub fn queues(changes: Vec<KeyChange>) -> VecDeque<Queue> {
    let mut indexes = BTreeMap::new();
    let mut queues: VecDeque<Queue> = VecDeque::new();
    for change in changes {
        let index = indexes.entry(key_of(&change));
        let index = *index.or_insert(queues.len());
        if index == queues.len() {
            queues.push_back(Queue::new());
        }
        queues[index].push_back(change);
    }
    queues
}

/// The time of the oldest change, in ms since 1970.
pub fn oldest<'a>(queues: impl IntoIterator<Item = &'a Queue>) -> Option<u64> {
    let first = queues.into_iter().filter_map(VecDeque::front);
    first.map(|change| change.time_ms).min()
}

#[derive(Debug)]
pub struct DeliveryAttempt {
    waiting: VecDeque<Queue>,
    /// The queues whose first change is in flight.
    sending: BTreeMap<(u64, Bytes), Queue>,
    failed: VecDeque<Queue>,
    workers: usize,
    /// The pass ends after this many failures.
    most_failures: usize,
    /// Whether every key is attempted, as long as failures are excused.
    pub is_thorough: bool,
    pub taken: u64,
    /// The last failure.
    pub error: Option<String>,
}

impl DeliveryAttempt {
    pub fn new(waiting: VecDeque<Queue>, workers: usize) -> DeliveryAttempt {
        DeliveryAttempt {
            waiting,
            sending: BTreeMap::new(),
            failed: VecDeque::new(),
            workers,
            most_failures: workers,
            is_thorough: false,
            taken: 0,
            error: None,
        }
    }

    /// The next change to send, if a worker is free.
    pub fn next(&mut self) -> Option<KeyChange> {
        if self.sending.len() >= self.workers || self.failed.len() >= self.most_failures {
            return None;
        }
        let queue = self.waiting.pop_front()?;
        let change = queue.front()?.clone();
        self.sending.insert(key_of(&change), queue);
        Some(change)
    }

    pub fn is_sending(&self) -> bool {
        !self.sending.is_empty()
    }

    /// Whether a worker is idle, and nothing has failed.
    pub fn wants_more(&self) -> bool {
        self.error.is_none() && self.waiting.is_empty() && self.sending.len() < self.workers
    }

    /// Adds later changes. Call it only if the pass `wants_more`.
    pub fn add(&mut self, changes: Vec<KeyChange>) {
        for mut queue in queues(changes) {
            let key = queue.front().map(key_of);
            match key.and_then(|key| self.sending.get_mut(&key)) {
                Some(earlier) => earlier.append(&mut queue),
                None => self.waiting.push_back(queue),
            }
        }
    }

    /// The time of the oldest undelivered change.
    pub fn oldest(&self) -> Option<u64> {
        oldest(
            self.sending
                .values()
                .chain(&self.waiting)
                .chain(&self.failed),
        )
    }

    /// Records that a change from `next` needs no further attempt.
    pub fn succeed(&mut self, change: &KeyChange) {
        let mut queue = self.sending.remove(&key_of(change)).unwrap_or_default();
        queue.pop_front();
        if !queue.is_empty() {
            self.waiting.push_front(queue);
        }
    }

    /// Records that a change from `next` was not delivered.
    pub fn fail(&mut self, change: &KeyChange, error: String) {
        self.failed.extend(self.sending.remove(&key_of(change)));
        self.error = Some(error);
    }

    /// Lets a thorough pass continue after one more failure.
    pub(crate) fn excuse_failure(&mut self) {
        self.most_failures += usize::from(self.is_thorough);
    }

    /// The remaining queues, for the next pass.
    pub fn rest(mut self) -> VecDeque<Queue> {
        self.waiting.append(&mut self.failed);
        self.waiting
    }
}

#[cfg(test)]
pub(super) mod tests {
    #![allow(clippy::unwrap_used)]
    use bytes::Bytes;
    use minikv_base::ids::{BucketId, GroupId, VersionId};
    use minikv_cluster::kv::{ChangeCause, ChangeKind, FeedPosition, Revision};

    use super::*;

    pub fn changes(keys: &str) -> Vec<KeyChange> {
        let change = |(number, key): (usize, char)| KeyChange {
            bucket: BucketId(1),
            key: Bytes::from(key.to_string()),
            kind: ChangeKind::Put,
            cause: ChangeCause::Request,
            revision: Revision(number as u64),
            before: None,
            after: None,
            uncovered_is_marker: None,
            content: None,
            txn: None,
            origin: Bytes::new(),
            meta: Bytes::new(),
            version: VersionId(0),
            is_null: true,
            size: 0,
            etag: String::new(),
            time_ms: 100 + number as u64,
            group: GroupId(1),
            position: FeedPosition {
                index: number as u64,
                ..FeedPosition::default()
            },
        };
        keys.chars().enumerate().map(change).collect()
    }

    fn shown(queues: &VecDeque<Queue>) -> Vec<String> {
        let change = |change: &KeyChange| {
            let key = String::from_utf8_lossy(&change.key).into_owned();
            format!("{key}{}", change.revision.0)
        };
        let queue = |queue: &Queue| queue.iter().map(change).collect::<String>();
        queues.iter().map(queue).collect()
    }

    #[test]
    fn changes_to_a_key_keep_their_order() {
        let queues = queues(changes("abacb"));
        assert_eq!(shown(&queues), ["a0a2", "b1b4", "c3"]);
        assert_eq!(oldest(&queues), Some(100));
    }

    #[test]
    fn change_of_a_later_page_waits_only_for_its_own_key() {
        let mut all = changes("aab");
        let later = all.split_off(1);
        let mut pass = DeliveryAttempt::new(queues(all), 2);
        let slow = pass.next().unwrap();
        assert!(pass.wants_more());
        pass.add(later);
        let other = pass.next().unwrap();
        pass.succeed(&other);
        assert_eq!((&*other.key, pass.next()), (&b"b"[..], None));
        pass.succeed(&slow);
        assert_eq!(pass.next().unwrap().revision, Revision(1));
    }

    /// A receiver that is down gets one request per worker, and one that rejects a single event
    /// still gets all others.
    #[test]
    fn failing_pass_ends_early_and_untried_keys_go_first_next_time() {
        let mut pass = DeliveryAttempt::new(queues(changes("abcd")), 2);
        for _ in 0..2 {
            let change = pass.next().unwrap();
            pass.fail(&change, "down".to_owned());
        }
        assert!(pass.next().is_none());
        assert_eq!(shown(&pass.rest()), ["c2", "d3", "a0", "b1"]);
    }
}
