//! Fails each disk operation in turn with EIO, ENOSPC, or a failed or hanging fsync. The node may
//! reject requests or exit. It never panics, and everything that it acknowledged is present after a
//! restart.
//!
//! A sample runs by default; `MINIKV_FAULT_STRIDE=1` fails every operation.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use minikv_base::env::clock;
use minikv_sim::{Fault, OpKind, PowerCut, SimDisk};
use minikv_tests::client::SharedOracle;
use minikv_tests::content::{Piece, TestContent};
use minikv_tests::model::{Name, Op};
use minikv_tests::observe;
use minikv_tests::phases::{self, PreparedStore};
use minikv_tests::steps::{CrashStep, Shape};
use minikv_tests::world::{World, small_options};

/// Longer than a node takes to reject a request.
const STEP_TIMEOUT: Duration = Duration::from_secs(40);

fn stride(default: usize) -> usize {
    std::env::var("MINIKV_FAULT_STRIDE").map_or(default, |stride| stride.parse().unwrap())
}

/// Runs the ten single-group steps, ignoring errors. Stops early if a step gets no response.
async fn all_steps(world: &World) {
    for step in CrashStep::OF_ONE_GROUP {
        if clock::timeout(STEP_TIMEOUT, step.run(world, 0, Shape::ONE_GROUP))
            .await
            .is_err()
        {
            return;
        }
    }
    clock::sleep(Duration::from_secs(2)).await;
}

/// The disk operations of the steps.
fn operations(store: &PreparedStore) -> Vec<OpKind> {
    let (disk, ledger) = store.copy();
    let mut from = 0;
    phases::simulate(2, async {
        let world = World::start(&disk, &small_options(), ledger).await.unwrap();
        from = disk.op_count() as usize;
        all_steps(&world).await;
        Ok(())
    })
    .unwrap();
    disk.history()[from..].iter().map(|op| op.kind).collect()
}

/// Runs the steps with a fault at one operation, then recovers from a power cut, from a kill, and
/// from both.
fn survives(
    store: &PreparedStore,
    number: usize,
    kind: OpKind,
    fault: Fault,
) -> Result<(), String> {
    let (disk, ledger) = store.copy();
    phases::simulate(2, async {
        let world = World::start(&disk, &small_options(), ledger.clone()).await;
        let world = world.map_err(|error| error.to_string())?;
        disk.fail_at(disk.op_count() + number as u64, fault);
        let steps = all_steps(&world);
        let release = async {
            clock::sleep(Duration::from_secs(5)).await;
            disk.release_hangs();
        };
        futures::future::join(steps, release).await;
        match world.client.wrong_answers().first() {
            Some(broken) => Err(broken.to_string()),
            None => Ok(()),
        }
    })?;
    ledger.lock().crash();
    recovers(&disk, &ledger)
        .map_err(|what| format!("{fault:?} at operation {number}, a {kind:?}: {what}"))
}

fn recovers(disk: &SimDisk, ledger: &SharedOracle) -> Result<(), String> {
    let again = |known: &SharedOracle| Arc::new(parking_lot::Mutex::new(known.lock().clone()));
    let cut = disk.after_power_cut(&PowerCut::None);
    phases::recover(&cut, &again(ledger), Shape::ONE_GROUP)
        .map_err(|what| format!("after a power cut: {what}"))?;
    // Data that a failed fsync lost is still in the cache. Recovery must not rely on it.
    let killed = disk.after_kill();
    phases::recover(&killed, ledger, Shape::ONE_GROUP)
        .map_err(|what| format!("after a kill: {what}"))?;
    ledger.lock().crash();
    let cut = killed.after_power_cut(&PowerCut::None);
    phases::recover(&cut, ledger, Shape::ONE_GROUP)
        .map_err(|what| format!("after a kill and a power cut: {what}"))
}

fn every_operation(pick: impl Fn(OpKind) -> bool, fault: Fault, default_stride: usize) {
    let store = PreparedStore::new().unwrap();
    let operations = operations(&store);
    let stride = stride(default_stride);
    let mut failed = Vec::new();
    let mut tried = 0;
    for (number, kind) in operations
        .into_iter()
        .enumerate()
        .filter(|(_, kind)| pick(*kind))
    {
        if number % stride == 0 {
            tried += 1;
            failed.extend(survives(&store, number, kind, fault).err());
        }
    }
    println!("{tried} operations failed with {fault:?}");
    assert!(
        failed.is_empty(),
        "{} of {tried}:\n{}",
        failed.len(),
        failed.join("\n")
    );
    assert!(tried > 0);
}

/// At worst, a request fails.
#[test]
#[ignore = "slow"]
fn io_error_anywhere_loses_nothing_acknowledged() {
    every_operation(|kind| !is_sync(kind), Fault::Eio, 7);
}

/// At worst, a request fails.
#[test]
#[ignore = "slow"]
fn no_space_anywhere_loses_nothing_acknowledged() {
    every_operation(|kind| !is_sync(kind), Fault::Enospc, 7);
}

/// A failed fsync is not retried, and the data that it covered is not acknowledged.
#[test]
#[ignore = "slow"]
fn failed_fsync_anywhere_is_never_acknowledged() {
    every_operation(is_sync, Fault::Eio, 3);
}

/// The fsync takes five seconds. Responses are delayed, and the node continues.
#[test]
#[ignore = "slow"]
fn hanging_fsync_anywhere_only_causes_a_delay() {
    every_operation(is_sync, Fault::Hang, 3);
}

fn is_sync(kind: OpKind) -> bool {
    matches!(kind, OpKind::Sync | OpKind::SyncDir)
}

/// While the log's fsync hangs, the writer gets no response and no reader sees the write.
#[test]
fn write_is_neither_acknowledged_nor_visible_before_its_fsync() {
    let store = PreparedStore::new().unwrap();
    let new = TestContent::from(Piece::new(4242, 500));
    let writes = [
        ("k", Op::Put(new.clone())),
        ("k", Op::Delete),
        ("fresh", Op::PutIfAbsent(new.clone())),
        ("fresh", Op::Put(Piece::new(4243, 90_000).into())),
        ("k", Op::Complete("upload-0".to_owned(), vec![1, 2])),
    ];
    for (key, op) in writes {
        let (disk, ledger) = store.copy();
        held_back(&disk, &ledger, key, op.clone()).unwrap_or_else(|what| panic!("{op:?}: {what}"));
    }
}

fn held_back(disk: &SimDisk, ledger: &SharedOracle, key: &str, op: Op) -> Result<(), String> {
    phases::simulate(2, async {
        let world = World::start(disk, &small_options(), ledger.clone()).await;
        let world = world.map_err(|error| error.to_string())?;
        let bucket = world.client.kv().bucket("b").await.unwrap().unwrap();
        let before = observe::key(world.client.kv(), &bucket, key).await.unwrap();

        disk.fail_rate(OpKind::Sync, 1_000_000, Fault::Hang);
        let answered = Arc::new(AtomicBool::new(false));
        let write = {
            let (client, answered) = (world.client.clone(), answered.clone());
            let name = Name::new("b", key);
            async move {
                let answer = client.run(&name, op).await;
                answered.store(true, Ordering::Relaxed);
                answer
            }
        };
        let watch = async {
            for _ in 0..15 {
                clock::sleep(Duration::from_millis(100)).await;
                if answered.load(Ordering::Relaxed) {
                    return Err("it was acknowledged before the log was synced".to_owned());
                }
                // A reader may have to wait or be rejected, but must not see data that is not
                // durable.
                let read = observe::key(world.client.kv(), &bucket, key);
                if let Ok(Ok(seen)) = clock::timeout(Duration::from_millis(50), read).await
                    && seen != before
                {
                    return Err(format!("{seen:?} was seen before the log was synced"));
                }
            }
            disk.clear_faults();
            disk.release_hangs();
            Ok(())
        };
        let (answer, watched) = futures::future::join(write, watch).await;
        watched?;
        answer.map_err(|error| format!("after the log was synced: {error}"))?;
        phases::check_everything(&world).await
    })
}
