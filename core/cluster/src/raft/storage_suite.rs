//! Tests of the storage adapters over a simulated disk, including openraft's own suite.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use minikv_base::ids::{GroupId, NodeId};
use minikv_sim::{Machine, SimDisk, run, set_machine};
use minikv_storage::engine::Engine;
use minikv_storage::engine::block_cache::BlockCache;
use minikv_storage::engine::budget::OverlayBudget;
use minikv_storage::engine::location_index::LocationIndex;
use minikv_storage::engine::merge::Merger;
use minikv_storage::engine::native::Native;
use minikv_storage::engine::sstable_store::{IfMissing, StoreOptions};
use minikv_storage::log::{Log, LogOptions};
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, RaftLogReader, StorageError};
use tokio::sync::Notify;

use super::log::RaftLog;
use super::state_machine::{StateMachine, reloaded};
use super::types::{Command, RaftEntry, Types, log_id, to_log};
use crate::replica::snapshot_receiver::SnapshotDir;
use crate::replica::{CheckpointLimits, Replica};
use crate::store::LocalStore;

struct Builder;

/// Creates a replica on a new simulated disk.
async fn replica() -> Arc<Replica> {
    let disk = SimDisk::new(7);
    let env = disk.env();
    let cache = Arc::new(BlockCache::new(1 << 20));
    let budget = OverlayBudget::new(1 << 20);
    let merger = Merger::new(0);
    let options = |dir: &str| StoreOptions {
        disk: env.disk.clone(),
        dir: Path::new("/data").join(dir),
        twins: true,
        if_missing: IfMissing::Create,
        cache: cache.clone(),
    };
    let locations = LocationIndex::open(options("places"), budget.clone(), merger.clone())
        .await
        .unwrap();
    let log_options = LogOptions {
        segment_bytes: Some(256 << 10),
        overlay_budget: 1 << 20,
        ..LogOptions::default()
    };
    let complete = locations.complete();
    let mut seen = |_| {};
    let opened = Log::open(
        &env,
        Path::new("/data/log"),
        log_options,
        complete,
        &mut seen,
    );
    let (log, _) = opened.await.unwrap();
    let store = Arc::new(LocalStore::new(log, locations));
    let native = Native::open(options("g1"), budget, merger).await.unwrap();
    let engine: Arc<dyn Engine> = Arc::new(native);
    let limits = CheckpointLimits {
        log_bytes: 1 << 20,
        entries: 1000,
        keep_bytes: 1 << 20,
    };
    let grown = Arc::new(Notify::new());
    let snapshot_dir = SnapshotDir {
        disk: env.disk.clone(),
        dir: "/data/incoming/g1".into(),
    };
    let replica = Replica::new(
        GroupId(1),
        NodeId(1),
        engine,
        store,
        snapshot_dir,
        limits,
        grown,
    );
    Arc::new(replica.unwrap())
}

impl StoreBuilder<Types, RaftLog, StateMachine, ()> for Builder {
    async fn build(&self) -> Result<((), RaftLog, StateMachine), StorageError<Types>> {
        let replica = replica().await;
        Ok(((), RaftLog::new(&replica), StateMachine::new(replica)))
    }
}

/// The log and the state machine meet openraft's storage contract.
#[test]
fn openrafts_storage_suite_passes() {
    run(1, async {
        Suite::<Types, RaftLog, StateMachine, Builder, ()>::test_store(&Builder)
            .await
            .unwrap();
    });
}

#[test]
fn backlog_is_read_again_instead_of_being_held_in_memory() {
    const ENTRIES: u64 = 100;
    let entry = |index: u64| RaftEntry {
        log_id: log_id(1, index),
        payload: EntryPayload::Normal(Command {
            bytes: vec![index as u8 + 1; 64 << 10].into(),
            payload_len: 0,
        }),
    };
    run(1, async {
        set_machine(Machine {
            memory_mib: 128,
            cores: 1,
        });
        let replica = replica().await;
        let mut log = RaftLog::new(&replica);
        for index in 0..ENTRIES {
            log.blocking_append([entry(index)]).await.unwrap();
        }
        log.save_committed(Some(log_id(1, ENTRIES - 1)))
            .await
            .unwrap();
        // One long range, as after a crash, and then short ones, as on a busy follower.
        let mut held: Vec<RaftEntry> = Vec::new();
        for range in std::iter::once(0..50).chain((50..ENTRIES).map(|index| index..index + 1)) {
            let entries = log.entries_stream(range).await.map(Result::unwrap);
            held.extend(entries.collect::<Vec<_>>().await);
        }
        let held_bytes: usize = held
            .iter()
            .map(|entry| to_log(entry.clone()).bytes.len())
            .sum();
        assert!(held_bytes < 2 << 20, "{held_bytes}");

        let to_apply = reloaded(&replica, stream::iter(held).map(|entry| Ok((entry, None))));
        let to_apply: Vec<_> = to_apply
            .map_ok(|(entry, _)| to_log(entry))
            .try_collect()
            .await
            .unwrap();
        assert!(to_apply.into_iter().eq((0..ENTRIES).map(entry).map(to_log)));
    });
}
