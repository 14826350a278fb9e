//! Conformance tests for the guarantees of every engine. They run on each engine, on the simulated
//! disk.
//!
//! `behavior`: what callers see. `faults`: crashes and damage. `databases`: databases that are
//! stale, damaged or from another store at startup. (The simulated disk holds no databases, so in
//! the other tests each open builds one from the SSTables.) `tombstones`: scans of deleted ranges.

#![allow(clippy::unwrap_used)]

mod behavior;
mod databases;
mod faults;
mod tombstones;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use minikv_sim::SimDisk;

use super::block_cache::BlockCache;
use super::budget::OverlayBudget;
use super::database_engine::{DatabaseEngine, DatabaseOptions};
use super::memory::Memory;
use super::merge::Merger;
use super::native::Native;
use super::sstable_store::{IfMissing, SstableStore, StoreOptions};
use super::table::Database;
use super::{Engine, EngineBatch, EngineError, View};

/// An engine under test.
pub trait EngineUnderTest: Engine + Clone + Sized {
    fn open(options: StoreOptions) -> BoxFuture<'static, Result<Self, EngineError>>;
    fn store(&self) -> &Arc<SstableStore>;
}

impl EngineUnderTest for Native {
    fn open(options: StoreOptions) -> BoxFuture<'static, Result<Native, EngineError>> {
        // Merges run only when a test requests them.
        Native::open(options, OverlayBudget::new(64 << 20), Merger::new(0)).boxed()
    }
    fn store(&self) -> &Arc<SstableStore> {
        Native::store(self)
    }
}

impl EngineUnderTest for Memory {
    fn open(options: StoreOptions) -> BoxFuture<'static, Result<Memory, EngineError>> {
        Memory::open(options).boxed()
    }
    fn store(&self) -> &Arc<SstableStore> {
        Memory::store(self)
    }
}

thread_local! {
    /// Directories of this test's databases.
    static DATABASE_DIRS: std::cell::RefCell<Vec<tempfile::TempDir>> = const { std::cell::RefCell::new(Vec::new()) };
}

/// A directory on the real disk without a database.
fn new_database_dir() -> PathBuf {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().to_owned();
    DATABASE_DIRS.with_borrow_mut(|dirs| dirs.push(dir));
    path
}

pub fn open_in<D: Database>(
    options: StoreOptions,
    dir: PathBuf,
) -> BoxFuture<'static, Result<DatabaseEngine<D>, EngineError>> {
    let database = DatabaseOptions {
        dir,
        cache_bytes: 1 << 20,
    };
    let (budget, merger) = (OverlayBudget::new(64 << 20), Merger::new(0));
    DatabaseEngine::open(options, budget, merger, database).boxed()
}

impl<D: Database> EngineUnderTest for DatabaseEngine<D> {
    fn open(options: StoreOptions) -> BoxFuture<'static, Result<DatabaseEngine<D>, EngineError>> {
        open_in(options, new_database_dir())
    }
    fn store(&self) -> &Arc<SstableStore> {
        DatabaseEngine::store(self)
    }
}

pub type ExpectedRows = BTreeMap<Vec<u8>, Vec<u8>>;
pub const DIR: &str = "/data/g1";
/// The directory that receives checkpoints from other replicas.
pub(crate) const ARRIVALS: &str = "/data/in";

pub fn options(disk: &SimDisk, twins: bool) -> StoreOptions {
    StoreOptions {
        disk: disk.env().disk,
        dir: PathBuf::from(DIR),
        twins,
        if_missing: IfMissing::Create,
        cache: Arc::new(BlockCache::new(1 << 20)),
    }
}

pub(crate) fn new_disk() -> SimDisk {
    let disk = SimDisk::new(1);
    disk.plant_dir("/data").unwrap();
    disk
}

pub async fn open<S: EngineUnderTest>(disk: &SimDisk, twins: bool) -> S {
    S::open(options(disk, twins)).await.unwrap()
}

pub fn batch(changes: &[(&[u8], Option<&[u8]>)], applied: &str) -> EngineBatch {
    let own = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
    EngineBatch {
        changes: changes
            .iter()
            .map(|(key, row)| (own(key), row.map(own)))
            .collect(),
        applied: Some(own(applied.as_bytes())),
        digest_delta: None,
    }
}

pub fn put(engine: &dyn Engine, key: &str, row: &str) {
    engine
        .write(batch(&[(key.as_bytes(), Some(row.as_bytes()))], ""))
        .unwrap();
}

pub fn all(view: &dyn View) -> ExpectedRows {
    range(view, b"", b"")
}

pub fn range(view: &dyn View, from: &[u8], to: &[u8]) -> ExpectedRows {
    let rows: Vec<_> = view.scan(from, to).map(|row| row.unwrap()).collect();
    assert!(
        rows.windows(2).all(|two| two[0].0 < two[1].0),
        "a scan returns each key once, sorted"
    );
    rows.into_iter()
        .map(|(key, row)| (key.to_vec(), row.to_vec()))
        .collect()
}

pub fn same(view: &dyn View, model: &ExpectedRows) {
    assert_eq!(&all(view), model);
    for (key, row) in model {
        assert_eq!(view.get(key).unwrap().as_deref(), Some(&row[..]));
    }
}

/// Writes many rows of varying size, so that SSTables have several blocks.
pub fn fill(engine: &dyn Engine, model: &mut ExpectedRows, from: u32, count: u32) {
    for n in from..from + count {
        let key = format!("key/{:06}", n.wrapping_mul(7919) % 1_000_000).into_bytes();
        let row = vec![n as u8; (n as usize * 37) % 600];
        engine
            .write(batch(&[(&key, Some(&row))], &format!("fill {n}")))
            .unwrap();
        model.insert(key, row);
    }
}

/// Waits for the merges that are due.
pub async fn merge<S: EngineUnderTest>(engine: &S) {
    while engine.store().merge_once(0).await.unwrap() {}
}

/// Generates a test for each listed function on each engine.
macro_rules! on_every_engine {
    ($($test:ident),* $(,)?) => {
        mod on_native {
            $(#[test]
            fn $test() {
                super::$test::<crate::engine::native::Native>();
            })*
        }
        mod on_memory {
            $(#[test]
            fn $test() {
                super::$test::<crate::engine::memory::Memory>();
            })*
        }
        mod on_sled {
            $(#[test]
            fn $test() {
                super::$test::<crate::engine::database_engine::DatabaseEngine<crate::engine::sled_table::Sled>>();
            })*
        }
        #[cfg(feature = "rocksdb")]
        mod on_rocksdb {
            $(#[test]
            fn $test() {
                super::$test::<crate::engine::database_engine::DatabaseEngine<crate::engine::rocksdb_table::RocksDb>>();
            })*
        }
    };
}
use on_every_engine;
