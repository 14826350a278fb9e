//! One attempt (a pass) to deliver a page of changes: keys in parallel, each key's changes in
//! sequence.
//!
//! ```text
//!   a1 b1 a2 c1 b2   ──>   a: a1 a2    b: b1 b2    c: c1        each queue is drained by one worker
//! ```
//! Always true:
//! * a change is attempted only after all earlier changes to its key were delivered;
//! * a target that is down is not sent every change: the pass ends after as many failures as there
//!   are workers;
//! * failed queues go last in the next pass, so a change that always fails does not block other
//!   keys in the page.

use std::collections::{BTreeMap, VecDeque};

use minikv_cluster::kv::KeyChange;

/// The number of concurrent requests. It drops to one after a pass that delivered nothing.
pub(crate) const WORKERS: usize = 16;

/// Changes of one key, oldest first.
pub type Queue = VecDeque<KeyChange>;

/// Groups a page of the feed into per-key queues, ordered by each key's oldest change.
pub fn queues(changes: Vec<KeyChange>) -> VecDeque<Queue> {
    let mut indexes = BTreeMap::new();
    let mut queues: VecDeque<Queue> = VecDeque::new();
    for change in changes {
        let index = indexes.entry((change.bucket.0, change.key.clone()));
        let index = *index.or_insert(queues.len());
        if index == queues.len() {
            queues.push_back(Queue::new());
        }
        queues[index].push_back(change);
    }
    queues
}

/// The time of the oldest change, in ms since 1970.
pub fn oldest(queues: &VecDeque<Queue>) -> Option<u64> {
    let first = queues.iter().filter_map(VecDeque::front);
    first.map(|change| change.time_ms).min()
}

#[derive(Debug)]
pub struct DeliveryAttempt {
    waiting: VecDeque<Queue>,
    failed: VecDeque<Queue>,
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
            failed: VecDeque::new(),
            most_failures: workers,
            is_thorough: false,
            taken: 0,
            error: None,
        }
    }

    /// The next queue for a worker.
    pub fn next(&mut self) -> Option<Queue> {
        match self.failed.len() < self.most_failures {
            true => self.waiting.pop_front(),
            false => None,
        }
    }

    /// Records that the first change in this queue was not delivered.
    pub fn fail(&mut self, queue: Queue, error: String) {
        self.failed.push_back(queue);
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
mod tests {
    #![allow(clippy::unwrap_used)]
    use bytes::Bytes;
    use minikv_base::ids::{BucketId, GroupId, VersionId};
    use minikv_cluster::kv::{ChangeCause, ChangeKind, FeedPosition, Revision};

    use super::*;

    fn changes(keys: &str) -> Vec<KeyChange> {
        let change = |(number, key): (usize, char)| KeyChange {
            bucket: BucketId(1),
            key: Bytes::from(key.to_string()),
            kind: ChangeKind::Put,
            cause: ChangeCause::Request,
            revision: Revision(number as u64),
            before: None,
            after: None,
            uncovered_is_marker: None,
            origin: Bytes::new(),
            meta: Bytes::new(),
            version: VersionId(0),
            is_null: true,
            size: 0,
            etag: String::new(),
            time_ms: 100 + number as u64,
            group: GroupId(1),
            position: FeedPosition::default(),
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

    /// A receiver that is down gets one request per worker, and one that rejects a single event
    /// still gets all others.
    #[test]
    fn failing_pass_ends_early_and_untried_keys_go_first_next_time() {
        let mut pass = DeliveryAttempt::new(queues(changes("abcd")), 2);
        for _ in 0..2 {
            let queue = pass.next().unwrap();
            pass.fail(queue, "down".to_owned());
        }
        assert!(pass.next().is_none());
        assert_eq!(shown(&pass.rest()), ["c2", "d3", "a0", "b1"]);
    }
}
