//! Compares snapshots with copies of the bucket, in random histories.

use std::collections::BTreeMap;

use minikv_base::ids::{VShard, VersionId};
use minikv_base::types::preserved::Preserved;
use minikv_base::types::{Conditions, Versioning};
use minikv_proto::{entry as wire, row};

use super::bucket_snapshots::{
    B, LOCKED, drop_cuts, expiration, in_session, prepare_snapshot, remove, take,
};
use super::transactions::{erase, finish, prepare, txn, write};
use super::ttl_helpers;
use super::world::{Dice, World};
use crate::bucket_snapshots::cuts;
use crate::entry::Body;
use crate::{keys, read};

const KEYS: [&str; 3] = ["a", "b", "c"];

/// For each snapshot, the version of each key that was the newest when it was taken.
type Model = BTreeMap<u64, BTreeMap<&'static str, Option<row::Version>>>;

fn shard(key: &str) -> VShard {
    VShard::of(B, key.as_bytes())
}

/// Newest first.
fn versions(w: &World, key: &str) -> Vec<row::Version> {
    let current: Option<row::Current> =
        read::row(&w.rows, &keys::current(shard(key), B, key.as_bytes())).unwrap();
    let older = read::rows(
        &w.rows,
        keys::olders_of_key(shard(key), B, key.as_bytes()),
        |_, version| Some(version),
    );
    current
        .and_then(|row| row.version)
        .into_iter()
        .chain(older.map(Result::unwrap))
        .collect()
}

/// Imports a null version, or one from another minikv, which makes the shard's sequence jump.
fn import(w: &mut World, key: &str, foreign_seq: Option<u64>) {
    let id = foreign_seq.map(|seq| VersionId::seal(shard(key), seq).to_string());
    let preserved = Preserved {
        id,
        modified_ms: 5,
        ..Preserved::default()
    };
    let mut body = w.put_body(B, key, "v", &Conditions::default());
    if let Body::Put(put) = &mut body {
        put.target.as_mut().unwrap().origin = preserved.followed_by(b"");
    }
    w.propose(body, b"v");
}

/// The removal must be refused exactly if the model needs the version.
fn remove_any(w: &mut World, model: &Model, key: &str, dice: &mut Dice) {
    let all = versions(w, key);
    if all.is_empty() {
        return;
    }
    let gone = dice.pick(&all);
    let is_shown = model.values().any(|copy| copy[key].as_ref() == Some(gone));
    let hides_nothing = gone.delete_marker && all.last() == Some(gone);
    let result = if *gone != all[0] && dice.below(2) == 0 {
        w.answer(Body::Expire(expiration(w, key, gone.seq)))
    } else {
        remove(w, key, gone.seq)
    };
    assert_eq!(result == LOCKED, is_shown && !hides_nothing, "{result:?}");
}

fn step(w: &mut World, model: &mut Model, dice: &mut Dice) {
    let (key, id) = (*dice.pick(&KEYS), w.index);
    match dice.below(18) {
        0 | 1 => _ = w.put(B, key, "v"),
        2 => _ = w.delete(B, key),
        3 => import(w, key, (dice.below(3) == 0).then_some(id)),
        4 => {
            ttl_helpers::put(w, B, key, "v", 1000);
            w.done(Body::TimeOut(wire::TimeOut {
                timers: vec![ttl_helpers::last(w)],
            }));
        }
        5 => {
            let all = versions(w, key).into_iter().skip(1).rev().take(2);
            let items = all.map(|old| expiration(w, key, old.seq)).collect();
            w.answer(Body::ExpireBatch(wire::ExpireBatch { items }));
        }
        6 | 7 => {
            if dice.below(2) == 0 {
                let body = prepare(
                    &txn(0),
                    vec![],
                    vec![write(w, B, "a", "v", 0), erase(w, B, "b")],
                );
                in_session(w, body, b"v");
                prepare_snapshot(w, id);
                w.done(finish(&txn(0), dice.below(2) == 0));
            }
            take(w, id);
            model.insert(
                id,
                KEYS.map(|key| (key, versions(w, key).first().cloned()))
                    .into(),
            );
        }
        8 | 9 => {
            if let Some(&id) = model.keys().nth(dice.below(6) as usize) {
                drop_cuts(w, id);
                model.remove(&id);
            }
        }
        _ => remove_any(w, model, key, dice),
    }
}

#[test]
fn snapshots_never_change_and_protect_only_what_they_show() {
    let is_object = |version: &row::Version| !version.delete_marker;
    for seed in 0..12 {
        let (mut w, mut model, mut dice) = (World::new(), Model::new(), Dice::new(seed));
        w.bucket(B.0, Versioning::Enabled);
        for _ in 0..200 {
            step(&mut w, &mut model, &mut dice);
            for (id, copy) in &model {
                let cuts = cuts::of_snapshot(&w.rows, B, *id).unwrap().unwrap();
                for (key, expected) in copy {
                    let cut = cuts::of_shard(&cuts, shard(key)).unwrap();
                    let shown = versions(&w, key)
                        .into_iter()
                        .find(|version| version.seq <= cut);
                    assert_eq!(
                        shown.filter(is_object),
                        expected.clone().filter(is_object),
                        "seed {seed}"
                    );
                }
            }
        }
        w.check();
    }
}
