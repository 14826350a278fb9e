//! Random histories of keys with times to live: a key is never removed by an older timer, and always by its own.

use std::collections::BTreeMap;

use minikv_base::ids::BucketId;
use minikv_base::types::Versioning;
use minikv_proto::{entry as wire, row};

use super::transactions::{erase, finish, prepare, txn, write};
use super::ttl::time_out;
use super::ttl_helpers::{for_so_long, last, put, renew};
use super::world::{Dice, World};
use crate::apply_result::ApplyResult;
use crate::intent::TxnRef;
use crate::read;

/// A key's value, as its clients know it.
#[derive(Clone, PartialEq, Debug)]
struct TtlModelValue {
    data: String,
    timer: Option<row::TimerName>,
}

/// An undecided transaction's write to a key: data and TTL, or a delete.
type Planned = (&'static str, Option<(String, u64)>);

struct Model {
    keys: BTreeMap<&'static str, TtlModelValue>,
    /// Every timer that was ever set.
    timers: Vec<row::TimerName>,
    undecided: Option<(TxnRef, Vec<Planned>)>,
    sequence: u64,
}

const KEYS: [&str; 4] = ["a", "b", "c", "d"];

impl Model {
    fn is_held(&self, key: &str) -> bool {
        let held = self.undecided.iter().flat_map(|(_, writes)| writes);
        held.into_iter().any(|(held, _)| *held == key)
    }

    fn written(&mut self, w: &World, key: &'static str, data: String, ttl_ms: u64) {
        let timer = (ttl_ms > 0).then(|| last(w));
        self.timers.extend(timer);
        self.keys.insert(key, TtlModelValue { data, timer });
    }

    fn check(&self, w: &World, b: BucketId) {
        for key in KEYS {
            if self.is_held(key) {
                continue;
            }
            let found = w.get(b, key).filter(|found| !found.is_delete_marker);
            let found = found.map(|found| (found.new.etag, found.new.ttl.is_some()));
            let known = self.keys.get(key).cloned();
            let known = known.map(|known| (known.data, known.timer.is_some()));
            assert_eq!(found, known, "{key}");
        }
        let named = self.keys.values().filter(|known| known.timer.is_some());
        assert_eq!(read::timers_after(&w.rows, None).count(), named.count());
    }
}

fn step(w: &mut World, dice: &mut Dice, model: &mut Model, b: BucketId, session: u64, number: u64) {
    let key = *dice.pick(&KEYS);
    let data = format!("{number}");
    let ttl_ms = *dice.pick(&[0, 1, 5_000, 90_000_000]);
    match dice.below(10) {
        0..=1 if !model.is_held(key) => {
            put(w, b, key, &data, ttl_ms);
            model.written(w, key, data, ttl_ms);
        }
        2..=3 if !model.is_held(key) => {
            let renewed = matches!(renew(w, b, key, ttl_ms), ApplyResult::Done(_));
            assert_eq!(renewed, model.keys.contains_key(key));
            if let Some(known) = model.keys.get(key).cloned() {
                model.written(w, key, known.data, ttl_ms);
            }
        }
        4 if !model.is_held(key) => {
            w.delete(b, key);
            model.keys.remove(key);
        }
        5 if model.undecided.is_none() => {
            let other = KEYS.into_iter().find(|other| *other != key).unwrap();
            let t = txn(1_000 + number);
            let mut write = write(w, b, key, &data, 0);
            if let Some(wire::write::Kind::Put(put)) = &mut write.kind {
                put.version = for_so_long(&data, ttl_ms);
            }
            let body = prepare(&t, Vec::new(), vec![write, erase(w, b, other)]);
            model.sequence += 1;
            let sequence = model.sequence;
            let prepared = w.command(session, sequence, sequence, body, data.as_bytes());
            assert!(matches!(prepared, ApplyResult::Done(_)), "{prepared:?}");
            model.undecided = Some((t, vec![(key, Some((data, ttl_ms))), (other, None)]));
        }
        6 => {
            if let Some((t, writes)) = model.undecided.take() {
                let committed = dice.below(2) == 0;
                w.done(finish(&t, committed));
                for (key, put) in writes.into_iter().filter(|_| committed) {
                    match put {
                        Some((data, ttl_ms)) => model.written(w, key, data, ttl_ms),
                        None => _ = model.keys.remove(key),
                    }
                }
            }
        }
        _ => {
            // Late, duplicated and reordered timeouts, and occasionally the current ones.
            let known = model.keys.values().filter_map(|known| known.timer);
            let all: Vec<_> = model.timers.iter().copied().chain(known).collect();
            if all.is_empty() {
                return;
            }
            let named: Vec<_> = (0..dice.below(6)).map(|_| *dice.pick(&all)).collect();
            let is_named =
                |known: &TtlModelValue| known.timer.is_some_and(|timer| named.contains(&timer));
            let due = model.keys.iter().filter(|(_, known)| is_named(known));
            let due: Vec<&'static str> = due.map(|(key, _)| *key).collect();
            let waits = due.iter().any(|key| model.is_held(key));
            assert_eq!(time_out(w, &named), waits);
            for key in due {
                if !model.is_held(key) {
                    model.keys.remove(key);
                }
            }
        }
    }
}

#[test]
#[ignore = "slow"]
fn no_history_removes_a_key_by_an_older_timer() {
    for seed in 0..30 {
        let mut dice = Dice::new(seed);
        let mut w = World::new();
        w.twice = seed < 4;
        let session = w.open_session();
        let versionings = [Versioning::Off, Versioning::Enabled, Versioning::Suspended];
        let mut b = w.bucket(1, versionings[seed as usize % 3]);
        let mut model = Model {
            keys: BTreeMap::new(),
            timers: Vec::new(),
            undecided: None,
            sequence: 0,
        };
        for number in 0..400 {
            // Once enabled, versioning cannot be turned off.
            if seed % 3 > 0 && dice.below(40) == 0 && model.undecided.is_none() {
                b = w.bucket(1, *dice.pick(&versionings[1..]));
            }
            step(&mut w, &mut dice, &mut model, b, session, number);
            if number % 8 == 0 {
                w.check();
            }
            model.check(&w, b);
        }
    }
}
