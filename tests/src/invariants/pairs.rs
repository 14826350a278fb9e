//! Transactions are atomic: two keys that are only written together change at the same moment, even
//! for a client that reads only one of them. A read of both finds them equal, and at each of its marks
//! a watcher has received the same writes for both.

use std::collections::BTreeMap;

use minikv_cluster::kv::Revision;

use super::linearizable::{self, OrderSearchResult};
use crate::cluster::clients::{PAIR_COUNT, PAIRS};
use crate::cluster::history::{History, ObjectCall, ObjectCallRequest, ObjectCallResponse, Value};

/// `found` is the result of one multi-key read, or what a node returns after the clients have stopped.
pub fn check(node: u64, found: &BTreeMap<u64, Option<Value>>) -> Vec<String> {
    let first = found
        .iter()
        .filter(|(key, _)| **key >= PAIRS && (**key - PAIRS).is_multiple_of(2));
    let torn = first.filter_map(|(key, value)| {
        let other = found.get(&(key + 1))?;
        (value != other).then(|| {
            format!("node {node}: keys {key} and {} were written together and hold {value:?} and {other:?}", key + 1)
        })
    });
    torn.collect()
}

/// What a watcher has received since the store was empty.
#[derive(Default)]
pub struct WatchedPairs {
    /// Each key's revision, and all its ETags in order.
    keys: BTreeMap<u64, (Option<Revision>, Vec<String>)>,
    pub marks: u64,
}

impl WatchedPairs {
    /// Returns a violation unless this is the key's next change.
    pub fn receive(
        &mut self,
        key: u64,
        before: Option<Revision>,
        after: Option<Revision>,
        etag: &str,
    ) -> Option<String> {
        let (revision, etags) = self.keys.entry(key).or_default();
        etags.push(etag.to_owned());
        let known = std::mem::replace(revision, after);
        (known != before).then(|| {
            format!("key {key}: a watcher at {known:?} received the change after {before:?}")
        })
    }

    /// Returns a violation unless all transactions are whole.
    pub fn mark(&mut self) -> Option<String> {
        self.marks += 1;
        let etags = |key: u64| self.keys.get(&key).map(|(_, etags)| etags);
        let mut firsts = (0..PAIR_COUNT).map(|pair| PAIRS + 2 * pair);
        let torn = firsts.find(|first| etags(*first) != etags(first + 1))?;
        Some(format!(
            "at a mark, a watcher has {:?} of key {torn} and {:?} of its partner",
            etags(torn),
            etags(torn + 1)
        ))
    }
}

/// Checks the responses of the whole simulation. Returns the violations and the number of undecided
/// pairs.
pub fn check_history(history: &History) -> (Vec<String>, usize) {
    let (mut broken, mut undecided) = (Vec::new(), 0);
    for first in (0..PAIR_COUNT).map(|pair| PAIRS + 2 * pair) {
        let calls = as_one(history.of_key(first), history.of_key(first + 1));
        match linearizable::check(&calls) {
            OrderSearchResult::Order => {}
            OrderSearchResult::Undecided => undecided += 1,
            OrderSearchResult::NoOrder => {
                let lines: Vec<String> = calls.iter().map(|call| format!("    {call}")).collect();
                let (second, lines) = (first + 1, lines.join("\n"));
                broken.push(format!(
                    "keys {first} and {second} are written together: no order of transactions explains the responses\n{lines}"
                ));
            }
        }
    }
    (broken, undecided)
}

/// Merges the calls of both keys as if they were one key. A write is in both histories and counts
/// once. A rejection is only in the history of the key whose check failed.
fn as_one(first: Vec<ObjectCall>, second: Vec<ObjectCall>) -> Vec<ObjectCall> {
    let only_here = |call: &ObjectCall| {
        call.what == ObjectCallRequest::Read || call.told == ObjectCallResponse::Refused
    };
    let mut calls = first;
    calls.extend(second.into_iter().filter(only_here));
    calls.sort_by_key(|call| call.called);
    calls
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history::WriteCondition;

    fn call(
        key: u64,
        what: ObjectCallRequest,
        told: ObjectCallResponse,
        called: u64,
        returned: u64,
    ) -> ObjectCall {
        ObjectCall {
            client: 1,
            key,
            what,
            called,
            returned,
            told,
        }
    }

    #[test]
    fn mark_inside_a_transaction_and_a_repeated_change_are_detected() {
        let (mut watched, written) = (WatchedPairs::default(), Some(Revision(1)));
        assert_eq!(watched.receive(PAIRS, None, written, "7"), None);
        assert!(watched.mark().is_some());
        assert_eq!(watched.receive(PAIRS + 1, None, written, "7"), None);
        assert_eq!(watched.mark(), None);
        assert!(watched.receive(PAIRS, None, written, "7").is_some());
    }

    /// Each key is linearizable on its own, but reading the new value of one and then the old value
    /// of the other exposes half a transaction.
    #[test]
    fn partial_transaction_is_detected_even_if_it_completes_later() {
        let write = |value, called, returned| {
            [0, 1].map(|key| {
                let put = ObjectCallRequest::Put(value, WriteCondition::Always);
                call(key, put, ObjectCallResponse::Done, called, returned)
            })
        };
        let read = |key, value, at| {
            let found = ObjectCallResponse::Found(Some(value));
            call(key, ObjectCallRequest::Read, found, at, at + 1)
        };
        let (before, during) = (write(1, 0, 10), write(2, 20, 90));
        let check = |first_read, then_read| {
            let of = |key: usize| {
                let mut calls = vec![before[key], during[key]];
                let reads = [first_read, then_read];
                calls.extend(
                    reads
                        .iter()
                        .filter(|read: &&ObjectCall| read.key == key as u64),
                );
                calls.sort_by_key(|call| call.called);
                assert_eq!(linearizable::check(&calls), OrderSearchResult::Order);
                calls
            };
            linearizable::check(&as_one(of(0), of(1)))
        };
        assert_eq!(
            check(read(0, 2, 30), read(1, 1, 40)),
            OrderSearchResult::NoOrder
        );
        assert_eq!(
            check(read(0, 1, 30), read(1, 2, 40)),
            OrderSearchResult::Order
        );
        assert_eq!(
            check(read(0, 2, 30), read(1, 2, 40)),
            OrderSearchResult::Order
        );
    }
}
