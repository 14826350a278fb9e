//! Entries that remove many versions must act like one entry per version.

use std::collections::BTreeSet;

use minikv_base::types::{Conditions, ListItem, ListRequest, Refusal, Version, Versioning};
use minikv_proto::{entry as wire, row};
use prost::Message;

use super::bucket_snapshots::{B, LOCKED, expiration, in_session, take};
use super::locks::{self, DAY, Lock, Mode, NOW};
use super::transactions::{prepare, txn, write};
use super::world::{Dice, World};
use crate::apply_result::{ApplyResult, Done, TryAgain};
use crate::cluster_version::{ClusterVersion, needed_by};
use crate::delete::MAX_DELETED;
use crate::entry::{self, Body};
use crate::group_time::checks_lock;
use crate::lifecycle::{MAX_EXPIRED, split_batches};
use crate::{keys, read};

fn keep_changes(w: &mut World, limit: u64) {
    w.done(Body::KeepChanges(wire::KeepChanges {
        limit,
        record_uncovered: true,
        record_contents: true,
    }));
}

fn versioned() -> World {
    let mut w = World::new();
    w.twice = false;
    w.bucket(B.0, Versioning::Enabled);
    w
}

fn versions(w: &World) -> Vec<Version> {
    let request = ListRequest {
        versions: true,
        max: 1000,
        ..ListRequest::default()
    };
    let version = |item| match item {
        ListItem::Version(version) => *version,
        ListItem::Prefix(_) => panic!("no delimiter"),
    };
    w.list(B, &request).into_iter().map(version).collect()
}

/// The change feed, without what depends on the position of an entry.
fn changes(w: &World) -> Vec<row::Change> {
    let rows = w.rows.0.iter();
    rows.filter(|(key, _)| keys::parse_change(key).is_some())
        .map(|(_, row)| row::Change {
            revision: 0,
            time_ms: 0,
            ..row::Change::decode(row.clone()).unwrap()
        })
        .collect()
}

#[track_caller]
fn assert_same_state(w: &World, other: &World) {
    w.check();
    assert_eq!(versions(w), versions(other));
    assert_eq!(changes(w), changes(other));
    let usage = |w: &World| read::bucket_usage(&w.rows, B).unwrap();
    assert_eq!(usage(w), usage(other));
}

fn key_of(version: &Version) -> &str {
    str::from_utf8(&version.key).unwrap()
}

fn deletion(w: &World, version: &Version) -> wire::DeleteVersion {
    wire::DeleteVersion {
        target: w.target(B, key_of(version)),
        version: Some(wire::delete_version::Version::Seq(version.id.seq())),
        ..wire::DeleteVersion::default()
    }
}

fn delete_all(w: &mut World, items: Vec<wire::DeleteVersion>) -> Vec<ApplyResult> {
    let body = Body::DeleteVersions(wire::DeleteVersions { items });
    assert_eq!(needed_by(&body), ClusterVersion::V20);
    match w.done(body) {
        Done::Each(results) => results,
        other => panic!("{other:?}"),
    }
}

/// Versions with all kinds of locks, delete markers, snapshots, and a key that a transaction holds.
fn protected_history(dice: &mut Dice) -> World {
    let (mut w, _) = locks::world(None);
    w.twice = false;
    keep_changes(&mut w, 1000);
    for step in 1..=24 {
        let key = *dice.pick(&["a", "b", "c", "held"]);
        let lock = Lock {
            retention: match dice.below(8) {
                0 => Some((Mode::Governance, NOW + DAY)),
                1 => Some((Mode::Compliance, NOW + DAY)),
                _ => None,
            },
            hold: (dice.below(10) == 0).then_some(true),
        };
        match dice.below(12) {
            0 if step > 8 => take(&mut w, step),
            1..=4 => _ = w.delete(B, key),
            _ => _ = locks::put(&mut w, B, key, lock),
        }
    }
    w
}

#[test]
fn each_delete_of_a_batch_has_the_result_and_the_effect_that_it_has_alone() {
    let mut kinds = BTreeSet::new();
    for seed in 0..40 {
        let mut dice = Dice::new(seed);
        let mut w = protected_history(&mut dice);
        let all = versions(&w);
        let body = prepare(&txn(100), vec![], vec![write(&w, B, "held", "v", 0)]);
        in_session(&mut w, body, b"v");
        let item = |_| wire::DeleteVersion {
            bypass_governance: dice.below(2) == 0,
            conditions: entry::conditions(&Conditions {
                if_match: (dice.below(4) == 0).then(|| vec![dice.pick(&["data", "x"]).to_string()]),
                ..Conditions::default()
            }),
            ..deletion(&w, dice.pick(&all))
        };
        let items: Vec<_> = (0..MAX_DELETED).map(item).collect();
        let mut alone = w.clone();
        for (item, result) in items.iter().zip(delete_all(&mut w, items.clone())) {
            if result != ApplyResult::TryAgain(TryAgain::NotYet) {
                let expected = alone.answer(Body::DeleteVersion(item.clone()));
                assert_eq!(result, expected, "seed {seed}");
            }
            kinds.insert(match result {
                ApplyResult::Done(Done::Deleted(deleted)) if deleted.existed => "deleted",
                ApplyResult::Done(_) => "absent",
                ApplyResult::Refused(Refusal::Locked) => "locked",
                ApplyResult::Refused(_) => "condition",
                ApplyResult::TryAgain(TryAgain::NotYet) => "deferred",
                ApplyResult::TryAgain(_) => "blocked",
            });
        }
        for w in [&mut w, &mut alone] {
            w.done(super::transactions::finish(&txn(100), false));
        }
        assert_same_state(&w, &alone);
    }
    assert_eq!(kinds.len(), 6, "{kinds:?}");
}

#[test]
fn marker_in_a_snapshot_is_not_rejected_for_a_version_that_the_batch_has_removed() {
    let mut w = versioned();
    w.put(B, "k", "v");
    w.delete(B, "k");
    take(&mut w, 1);
    let [marker, object] = [0, 1].map(|at| deletion(&w, &versions(&w)[at]));
    let results = delete_all(&mut w, vec![marker.clone(), object, marker.clone()]);
    assert_eq!(results[0], LOCKED);
    assert_eq!(results[2], ApplyResult::TryAgain(TryAgain::NotYet));
    w.done(Body::DeleteVersion(marker));
    assert_eq!(versions(&w), []);
}

/// Otherwise a clock that runs ahead could end a retention.
#[test]
fn batch_is_dated_as_a_lock_check_if_any_item_may_meet_a_lock() {
    let (mut w, locked) = locks::world(None);
    let plain = w.bucket(2, Versioning::Enabled);
    for (buckets, expected) in [([plain, plain], false), ([plain, locked], true)] {
        let items = buckets.map(|bucket| wire::DeleteVersion {
            target: w.target(bucket, "k"),
            ..wire::DeleteVersion::default()
        });
        let body = Body::DeleteVersions(wire::DeleteVersions {
            items: items.into(),
        });
        assert_eq!(checks_lock(&w.rows, &body).unwrap(), expected);
    }
}

/// `World` checks the number of operations.
#[test]
fn costliest_batch_of_deletes_fits_and_still_trims_the_feed() {
    let mut w = versioned();
    keep_changes(&mut w, 1000);
    take(&mut w, 1);
    for _ in 0..3 * MAX_DELETED {
        let stage = w.open_stage(B, "k", 5000, None);
        w.done(w.claim_body(B, "k", stage, "etag", 5000));
    }
    keep_changes(&mut w, 1);
    let items: Vec<_> = versions(&w).iter().map(|one| deletion(&w, one)).collect();
    let too_many = wire::DeleteVersions {
        items: items[..=MAX_DELETED].to_vec(),
    };
    let result = w.answer(Body::DeleteVersions(too_many));
    assert!(matches!(
        result,
        ApplyResult::Refused(Refusal::Unsupported(_))
    ));
    delete_all(&mut w, items[..MAX_DELETED].to_vec());
    assert_eq!(versions(&w).len(), 2 * MAX_DELETED);
    assert!(changes(&w).len() < 3 * MAX_DELETED);
    w.check();
}

fn keeping(w: &World, version: &Version, newer: u32) -> wire::Expire {
    wire::Expire {
        newer,
        ..expiration(w, key_of(version), version.id.seq())
    }
}

fn expire_all(items: &[wire::Expire]) -> Body {
    Body::ExpireBatch(wire::ExpireBatch {
        items: items.to_vec(),
    })
}

#[test]
fn batch_keeps_exactly_the_versions_that_separate_expirations_keep() {
    let (mut done, mut rejected) = (0, 0);
    let mut dice = Dice::new(1);
    let mut history = versioned();
    keep_changes(&mut history, 1000);
    for _ in 0..24 {
        let key = *dice.pick(&["a", "b"]);
        match dice.below(4) {
            0 => _ = history.delete(B, key),
            _ => _ = history.put(B, key, "v"),
        }
    }
    let all = versions(&history);
    for round in 0..300 {
        let mut picked: Vec<_> = (0..4).map(|_| dice.below(24) as usize).collect();
        if round % 2 == 0 {
            picked.sort_unstable();
        }
        let item = |at| keeping(&history, &all[at], dice.below(5) as u32);
        let items: Vec<_> = picked.into_iter().map(item).collect();
        let (mut w, mut alone) = (history.clone(), history.clone());
        let is_removed = |item: &wire::Expire| matches!(alone.done(Body::Expire(item.clone())), Done::Deleted(one) if one.existed);
        let are_removed = items.iter().all(is_removed);
        let result = w.answer(expire_all(&items));
        assert_eq!(
            matches!(result, ApplyResult::Done(_)),
            are_removed,
            "{items:?}"
        );
        if are_removed {
            assert_same_state(&w, &alone);
            done += 1;
        } else {
            assert!(w.rows == history.rows);
            rejected += 1;
        }
    }
    assert!(done > 10 && rejected > 10, "{done}, {rejected}");
}

#[test]
fn batch_counts_the_kept_versions_once() {
    let mut w = versioned();
    for _ in 0..1 + 500 + 2 * MAX_EXPIRED {
        w.put(B, "k", "v");
    }
    let all = versions(&w);
    for keep in [500, 3] {
        let due = all[501 + usize::from(keep == 3) * MAX_EXPIRED..]
            .iter()
            .take(MAX_EXPIRED);
        let items: Vec<_> = due.map(|one| keeping(&w, one, keep)).collect();
        assert_eq!(split_batches(&items).len(), 1);
        assert_eq!(needed_by(&expire_all(&items)), ClusterVersion::V20);
        let entry = w.entry(expire_all(&items), b"");
        let applied = w.apply(&entry);
        assert_eq!(applied.answer, ApplyResult::Done(Done::Nothing));
        assert!(applied.operations < keep + 200, "{}", applied.operations);
    }
    assert_eq!(versions(&w), all[..501]);

    // In this order, each item must count again. `World` checks the number of operations.
    let costly: Vec<_> = all[469..501]
        .iter()
        .rev()
        .map(|one| keeping(&w, one, 400))
        .collect();
    let result = w.answer(expire_all(&costly));
    assert!(matches!(
        result,
        ApplyResult::Refused(Refusal::CheckFailed(_))
    ));
}

#[test]
fn keys_with_many_kept_versions_get_separate_batches() {
    let w = versioned();
    let sizes = |newer| {
        let item = |number: u64| wire::Expire {
            newer,
            ..expiration(&w, &(number / 4).to_string(), 100 - number)
        };
        let items: Vec<_> = (0..12).map(item).collect();
        Vec::from_iter(split_batches(&items).iter().map(|batch| batch.len()))
    };
    assert_eq!(sizes(0), [12]);
    assert_eq!(sizes(300), [8, 4]);
    assert_eq!(sizes(500), [4, 4, 4]);
}
