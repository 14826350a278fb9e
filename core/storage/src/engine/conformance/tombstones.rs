//! Scans of deleted ranges in the default engine, which remembers them as gaps.

use std::sync::atomic::{AtomicBool, Ordering};

use minikv_base::env::random::below;
use minikv_sim as sim;

use super::behavior::install;
use super::*;

/// Each odd key is the immediate successor of the one before it, like the end of a gap.
fn key(number: u64) -> Vec<u8> {
    let mut key = (number / 2).to_be_bytes().to_vec();
    key.extend((number % 2 == 1).then_some(0));
    key
}

fn write(engine: &Native, numbers: impl IntoIterator<Item = u64>, exists: bool) {
    let change = |number| (key(number).into(), exists.then(Bytes::new));
    let changes = numbers.into_iter().map(change).collect();
    engine
        .write(EngineBatch {
            changes,
            ..EngineBatch::default()
        })
        .unwrap();
}

/// The steps and skips that it takes to find that there are no rows.
fn poll(view: &dyn View) -> usize {
    let mut rows = view.merged(b"", b"").unwrap().unwrap();
    assert!(rows.next().is_none());
    rows.moves
}

#[test]
fn polling_passes_each_tombstone_once() {
    let orders: [fn(u64) -> u64; 3] = [|n| n, |n| 10_000 - n, |n| n * 7919 % 10_007];
    for order in orders {
        sim::run(1, async move {
            let engine: Native = open(&new_disk(), false).await;
            for round in 0..30 {
                let jobs = (round * 100..(round + 1) * 100).map(order);
                write(&engine, jobs.clone(), true);
                if round % 7 == 0 {
                    engine.checkpoint(None).await.unwrap();
                }
                write(&engine, jobs, false);
                let view = engine.view();
                // On a busy server, a view is outdated before it is read.
                write(&engine, [20_000], false);
                assert!(poll(&*view) < 250, "round {round}");
                assert!(poll(&engine) < 16, "round {round}");
            }
        });
    }
}

const KEYS: u64 = 700;

fn check_a_scan(view: &dyn View, model: &ExpectedRows) {
    let first = below(2) * below(KEYS);
    let end = first + 1 + below(2 * KEYS);
    let mut rows = view.merged(&key(first), &key(end)).unwrap().unwrap();
    let mut expected: Vec<_> = model.range(key(first)..key(end)).rev().collect();
    while let Some((next, _)) = expected.pop() {
        assert_eq!(rows.next().unwrap().unwrap().0, next[..]);
        if below(30) == 0 {
            let target = key(below(KEYS));
            rows.skip_to(&target).unwrap();
            expected.retain(|(key, _)| **key >= target);
        }
    }
    assert!(rows.next().is_none());
}

#[test]
fn views_of_any_age_match_a_model() {
    for seed in 1..=20 {
        sim::run(seed, async move {
            let disk = new_disk();
            let engine: Native = open(&disk, false).await;
            let mut model = ExpectedRows::new();
            let (mut views, mut checkpoints) = (Vec::new(), Vec::new());
            for _ in 0..300 {
                match below(40) {
                    kind @ 0..16 => {
                        let (first, exists) = (below(KEYS), kind < 9);
                        let numbers = first..=first + below(if kind < 6 { 2 } else { 400 });
                        write(&engine, numbers.clone(), exists);
                        for key in numbers.map(key) {
                            if exists {
                                model.insert(key, Vec::new());
                            } else {
                                model.remove(&key);
                            }
                        }
                    }
                    16..22 => views.push((engine.view(), model.clone())),
                    22..29 if !views.is_empty() => {
                        let (view, model) =
                            &views[views.len().saturating_sub(1 + below(4) as usize)];
                        check_a_scan(&**view, model);
                    }
                    29..31 => checkpoints.push(engine.checkpoint(None)),
                    31..33 if !checkpoints.is_empty() => {
                        let at = below(checkpoints.len() as u64) as usize;
                        checkpoints.remove(at).await.unwrap();
                    }
                    33 => merge(&engine).await,
                    34 if below(2) == 0 => {
                        let source: Native = open(&new_disk(), false).await;
                        write(&source, (0..20).map(|_| below(KEYS)), true);
                        source.checkpoint(None).await.unwrap();
                        install(&source.export(), &disk, &engine).await;
                        model = all(&source);
                    }
                    _ => check_a_scan(&engine, &model),
                }
            }
            same(&engine, &model);
        });
    }
}

#[test]
#[allow(clippy::disallowed_methods, reason = "scans must race with writes")]
fn concurrent_scans_never_miss_a_row_that_moves_among_tombstones() {
    sim::run(1, async {
        let engine: Native = open(&new_disk(), false).await;
        write(&engine, 1..KEYS, false);
        write(&engine, [0], true);
        let is_done = AtomicBool::new(false);
        std::thread::scope(|threads| {
            for _ in 0..2 {
                threads.spawn(|| {
                    while !is_done.load(Ordering::Relaxed) {
                        assert_eq!(all(&engine).len(), 1);
                    }
                });
            }
            for step in 0..5_000 {
                let [old, new] = [step, step + 1].map(|step| key(step * 337 % KEYS));
                engine
                    .write(batch(&[(&old, None), (&new, Some(b""))], ""))
                    .unwrap();
            }
            is_done.store(true, Ordering::Relaxed);
        });
    });
}
