//! The fast path for plain puts returns exactly what the general path does: rows, result, dropped
//! payloads, digest and number of operations.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use minikv_base::ids::{BucketId, PayloadId, VShard};
use minikv_base::types::preserved::Preserved;
use minikv_base::types::{AccountId, Conditions, Versioning};
use minikv_proto::{entry as wire, row};

use super::quota_shares::{close_body, credit};
use super::transactions::{erase, finish, prepare, txn, write};
use super::world::*;
use crate::apply::{GroupContext, apply};
use crate::cluster_version::{ClusterVersion, needed_by};
use crate::entry::{self, Body, Entry};
use crate::plain_puts::{self, PlainEntry};
use crate::{command, keys};

const BUCKET: BucketId = BucketId(1);
const OTHER_BUCKET: BucketId = BucketId(300);
const STEPS: u64 = 60;

fn encode(entry: &Entry) -> Bytes {
    entry::encode(entry.clone(), &vec![0; entry.payload_len as usize])
}

/// Returns whether the fast path has handled the entry.
fn compare(w: &World, encoded: &Bytes, case: &str) -> bool {
    if PlainEntry::parse(encoded).is_none() {
        return false;
    }
    let decoded = entry::decode(encoded).unwrap();
    let payload = &encoded[decoded.payload.start as usize..];
    let entry = decoded.entry;
    assert_eq!(entry::encode(entry.clone(), payload), encoded, "{case}");
    assert_eq!(
        ClusterVersion::OLDEST,
        needed_by(entry.body.as_ref().unwrap()),
        "{case}"
    );
    let group = GroupContext {
        id: w.group,
        index: w.index + 1,
        term: 7,
    };
    let Some(fast) = plain_puts::apply(&w.rows, &group, encoded) else {
        return false;
    };
    assert_eq!(
        fast,
        (apply(&w.rows, &group, &entry).unwrap(), entry.payload_len),
        "{case}"
    );
    true
}

fn transact(writes: Vec<wire::Write>) -> Body {
    let part = Some(wire::TxnPart {
        writes,
        ..Default::default()
    });
    Body::Transact(wire::Transact { part })
}

fn key(number: u64) -> String {
    format!("{}{number}", ["k", "k\0", "dir/é"][number as usize % 3])
}

fn filler(len: usize) -> Bytes {
    vec![b'x'; len].into()
}

fn imported() -> Bytes {
    Preserved {
        modified_ms: 5,
        ..Default::default()
    }
    .followed_by(b"rest")
}

fn random_put(w: &World, dice: &mut Dice, key: &str, is_unusual: bool) -> wire::Write {
    let value = "v".repeat(*dice.pick(&[0, 1, 30, 100]));
    let mut write = write(w, BUCKET, key, &value, dice.below(3) as u32 * 100);
    let (Some(target), Some(wire::write::Kind::Put(put))) = (&mut write.target, &mut write.kind)
    else {
        unreachable!()
    };
    let new = put.version.as_mut().unwrap();
    target.origin = filler(*dice.pick(&[0, 20]));
    new.tags = filler(*dice.pick(&[0, 0, 9]));
    put.content.take_if(|_| value.is_empty());
    if is_unusual {
        let excess = dice.below(2) as usize;
        match dice.below(14) {
            0 => target.key = filler(*dice.pick(&[0, 1024, 1025])),
            1 => target.key = self::key(0).into(),
            2 => target.epoch += 1,
            3 => target.vshard_epoch += 1,
            4 => *target = w.target(OTHER_BUCKET, key).unwrap(),
            5 => target.origin = imported(),
            6 => new.meta = imported(),
            7 => new.meta = filler((16 << 10) + excess),
            8 => new.tags = filler((16 << 10) + excess),
            9 => new.etag = "e".repeat(128 + excess),
            10 => new.size += 1,
            11 => new.ttl_ms = 60_000,
            12 => new.lock = Some(row::Lock::default()),
            _ => return erase(w, BUCKET, key),
        }
    }
    write
}

fn random_entry(w: &mut World, dice: &mut Dice) -> Entry {
    let count = if dice.below(8) == 0 {
        *dice.pick(&[0, 64, 65, 192, 193])
    } else {
        1 + dice.below(8)
    };
    let (first, unusual) = (dice.below(12), dice.below(4 * count));
    let writes = (0..count).map(|at| random_put(w, dice, &key(first + at), at == unusual));
    let body = transact(writes.collect());
    w.entry(body, &filler(300 - usize::from(dice.below(10) == 0)))
}

/// Leaves rows and settings that the fast path must follow or decline.
fn disturb(w: &mut World, dice: &mut Dice) {
    let key = key(dice.below(20));
    let put = |w: &mut World, origin| {
        let mut body = w.put_body(BUCKET, &key, "one", &Conditions::default());
        if let Body::Put(wire::Put {
            target: Some(target),
            ..
        }) = &mut body
        {
            target.origin = origin;
        }
        w.propose(body, b"one");
    };
    w.answer(finish(&txn(1), dice.below(2) == 0));
    if w.facts[&BUCKET].versioning != row::Versioning::Off as i32 {
        w.bucket(BUCKET.0, Versioning::Off);
    }
    match dice.below(12) {
        0 => put(w, Bytes::new()),
        1 => put(w, imported()),
        2 => _ = w.answer(w.delete_body(BUCKET, &key)),
        3 => _ = w.done(command::build_key_index()),
        4 => w.now_ms -= 500,
        5 => w.index += 1 << dice.below(30),
        6 => {
            _ = w.bucket(
                BUCKET.0,
                *dice.pick(&[Versioning::Enabled, Versioning::Suspended]),
            )
        }
        7 => {
            let body = prepare(&txn(1), vec![], vec![write(w, BUCKET, &key, "held", 0)]);
            let session = w.open_session();
            w.command(session, 1, 1, body, b"held");
        }
        8 | 9 => {
            let (account, epoch) = (AccountId::Bucket(BUCKET), w.index);
            w.done(close_body(account, epoch));
            w.done(credit(account, epoch, *dice.pick(&[2_000, 1 << 20]), 1_000));
            let stage = w.open_stage(BUCKET, &key, 1_500, None);
            w.answer(w.claim_body(BUCKET, &key, stage, "large", 1_500));
        }
        _ => keep_changes(w, *dice.pick(&[1, 1_000])),
    }
}

fn keep_changes(w: &mut World, limit: u64) {
    w.done(Body::KeepChanges(wire::KeepChanges {
        limit,
        record_uncovered: true,
        record_contents: limit > 1,
    }));
}

fn check_histories(seeds: Range<u64>) {
    let (mut handled, mut kinds) = (0, BTreeSet::new());
    for seed in seeds.clone() {
        let (mut w, dice) = (World::new(), &mut Dice::new(seed));
        w.twice = false;
        w.bucket(BUCKET.0, Versioning::Off);
        w.bucket(OTHER_BUCKET.0, Versioning::Off);
        if seed.is_multiple_of(2) {
            w.done(command::build_key_index());
        }
        let session = w.open_session();
        for step in 0..STEPS {
            if dice.below(4) == 0 {
                disturb(&mut w, dice);
            }
            let mut entry = random_entry(&mut w, dice);
            // Some sequences arrive late or twice.
            let sequence = 2 * step + dice.pick(&[0, 1, 4, 4, 4, 4, 4, 4]);
            let lowest = sequence.saturating_sub(6);
            entry.command = (dice.below(4) > 0).then_some(wire::Command {
                session,
                sequence,
                lowest,
            });
            let encoded = encode(&entry);
            if compare(&w, &encoded, &format!("seed {seed}, step {step}")) {
                handled += 1;
                kinds.insert((encoded.len() > 5_000, w.rows.0.contains_key(&keys::feed())));
            }
            w.apply(&entry);
        }
        w.check();
    }
    assert!(
        handled > (seeds.end - seeds.start) * STEPS / 4,
        "only {handled} entries were plain"
    );
    assert_eq!(
        kinds.len(),
        4,
        "short and long entries, with and without a feed"
    );
}

#[test]
fn fast_path_equals_the_general_path_in_random_histories() {
    check_histories(0..24);
}

#[test]
#[ignore = "slow"]
fn fast_path_equals_the_general_path_in_many_random_histories() {
    check_histories(24..500);
}

#[test]
fn fast_path_equals_the_general_path_after_any_bit_flip() {
    let mut w = World::new();
    w.bucket(BUCKET.0, Versioning::Off);
    keep_changes(&mut w, 10);
    let payload = w.index + 1;
    let body = transact(vec![
        write(&w, BUCKET, "a", "A", 0),
        write(&w, BUCKET, "c", "CC", 1),
    ]);
    let entry = w.entry(body, b"ACC");
    w.apply(&entry);
    let encoded = encode(&entry);
    assert!(compare(&w, &encoded, "unchanged"));
    let flipped = |bytes: &Bytes, bit: usize| {
        let mut bytes = bytes.to_vec();
        bytes[bit / 8] ^= 1 << (bit % 8);
        Bytes::from(bytes)
    };
    for bit in 0..8 * encoded.len() {
        compare(
            &w,
            &flipped(&encoded, bit),
            &format!("bit {bit} of the entry"),
        );
    }
    let vshard = VShard::of(BUCKET, b"c");
    let share = keys::share_of_payload(PayloadId {
        group: GROUP,
        index: payload,
        term: 7,
    });
    for key in [
        keys::current(vshard, BUCKET, b"c"),
        keys::vshard(vshard),
        keys::bucket(BUCKET),
        share,
    ] {
        let row = w.rows.0[&key].clone();
        for bit in 0..8 * row.len() {
            w.rows.0.insert(key.clone(), flipped(&row, bit));
            compare(&w, &encoded, &format!("bit {bit} of row {key:?}"));
        }
        w.rows.0.insert(key, row);
    }
}
