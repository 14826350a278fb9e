//! Transactions are atomic: two keys that are only written together change at the same moment, even
//! for a client that reads only one of them.

use std::collections::BTreeMap;

use super::linearizable::{self, OrderSearchResult};
use crate::cluster::clients::{PAIR_COUNT, PAIRS};
use crate::cluster::history::{History, ObjectCall, ObjectCallRequest, ObjectCallResponse, Value};

/// `found` is what a node returns after the clients have stopped.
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
