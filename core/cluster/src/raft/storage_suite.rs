//! openraft's own test suite for storage, run on the adapters of this folder over a simulated disk.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::sync::Arc;

use minikv_base::ids::{GroupId, NodeId};
use minikv_sim::{SimDisk, run};
use minikv_storage::engine::Engine;
use minikv_storage::engine::block_cache::BlockCache;
use minikv_storage::engine::budget::OverlayBudget;
use minikv_storage::engine::location_index::LocationIndex;
use minikv_storage::engine::merge::Merger;
use minikv_storage::engine::native::Native;
use minikv_storage::engine::run_store::{IfMissing, StoreOptions};
use minikv_storage::log::{Log, LogOptions};
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tokio::sync::Notify;

use super::log::RaftLog;
use super::state_machine::StateMachine;
use super::types::Types;
use crate::replica::snapshot_receiver::SnapshotDir;
use crate::replica::{CheckpointLimits, Replica};
use crate::store::LocalStore;

struct Builder;

/// Creates the adapters for a group on a new simulated disk.
async fn adapters() -> (RaftLog, StateMachine) {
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
    let places = LocationIndex::open(options("places"), budget.clone(), merger.clone())
        .await
        .unwrap();
    let log_options = LogOptions {
        segment_bytes: Some(256 << 10),
        overlay_budget: 1 << 20,
        ..LogOptions::default()
    };
    let complete = places.complete();
    let mut seen = |_| {};
    let opened = Log::open(
        &env,
        Path::new("/data/log"),
        log_options,
        complete,
        &mut seen,
    );
    let (log, _) = opened.await.unwrap();
    let store = Arc::new(LocalStore::new(log, places));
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
    let replica = Arc::new(replica.unwrap());
    (RaftLog::new(&replica), StateMachine::new(replica))
}

impl StoreBuilder<Types, RaftLog, StateMachine, ()> for Builder {
    async fn build(&self) -> Result<((), RaftLog, StateMachine), StorageError<Types>> {
        let (log, state) = adapters().await;
        Ok(((), log, state))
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
