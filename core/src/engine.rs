//! Ordered rows: memtables, SSTables and the location index.

pub use minikv_storage::engine::{
    BeforeDurable, CheckpointInfo, Engine, EngineBatch, EngineError, RowIter, View, unreadable,
};

#[deprecated(note = "use `EngineBatch`")]
pub type Batch = EngineBatch;

pub mod block {
    pub use minikv_storage::engine::block::{
        BadBlock, BlockKind, HEADER, RunId, crc32c, peek, seal, u32_at, u64_at, unseal,
    };
}

pub mod block_cache {
    pub use minikv_storage::engine::block_cache::{BlockCache, CacheStats, CachedBlock, FileId};

    #[deprecated(note = "use `CachedBlock`")]
    pub use self::CachedBlock as Cached;
}

pub mod budget {
    pub use minikv_storage::engine::budget::{BudgetShare, OverlayBudget};
}

pub mod damage {
    pub use minikv_storage::engine::damage::{DamageList, DamagedFile, RepairedFile, damaged};
}

pub mod database_engine {
    pub use minikv_storage::engine::database_engine::{DatabaseEngine, DatabaseOptions};
}

pub mod digest {
    pub use minikv_storage::engine::digest::{delta, recompute, row_hash};
}

pub mod export {
    pub use minikv_storage::engine::export::{Export, ExportedFile};
}

pub mod filter {
    pub use minikv_storage::engine::filter::{KeyHash, build, may_hold};
}

pub mod incoming {
    pub use minikv_storage::engine::incoming::{IncomingCheckpoint, ReceivedCheckpoint};
}

pub mod location_index {
    pub use minikv_storage::engine::location_index::{
        ItemsOfSegments, LocationIndex, LocationIndexView,
    };
}

pub mod location_key {
    pub use minikv_storage::engine::location_key::LocationKey;
}

pub mod location_ledger {
    pub use minikv_storage::engine::location_ledger::{LiveBytes, LocationLedger};
}

pub mod manifest {
    pub use minikv_storage::engine::manifest::{
        CURRENT, CurrentFile, EngineManifest, FORMAT, StoreKind,
    };

    #[deprecated(note = "use `CurrentFile`")]
    pub type Current = CurrentFile;
    #[deprecated(note = "use `EngineManifest`")]
    pub type Manifest = EngineManifest;
}

pub mod memory {
    pub use minikv_storage::engine::memory::Memory;
}

pub mod memtable {
    pub use minikv_storage::engine::memtable::{FreezePoint, Layer, Overlay};
}

pub mod merge {
    pub use minikv_storage::engine::merge::{Merger, RateLimit, RunSize, choose, merged};

    #[deprecated(note = "use `RunSize`")]
    pub type Size = RunSize;
}

pub mod merge_iterator {
    pub use minikv_storage::engine::merge_iterator::{MergeIterator, MergeSource};
}

pub mod native {
    pub use minikv_storage::engine::native::Native;
}

pub mod repair {
    pub use minikv_storage::engine::repair::ScrubPosition;
}

#[cfg(feature = "rocksdb")]
pub mod rocksdb_table {
    pub use minikv_storage::engine::rocksdb_table::RocksDb;
}

pub mod row {
    pub use minikv_storage::engine::row::{MemtableRow, shared_prefix};

    #[deprecated(note = "use `MemtableRow`")]
    pub use self::MemtableRow as Row;
}

pub mod row_block {
    pub use minikv_storage::engine::row_block::{
        RowBlock, RowsBuilder, RowsCursor, put_varint, take_varint,
    };
}

pub mod run {
    pub use minikv_storage::engine::run::{FOOTER_BODY, FOOTER_LEN, FORMAT, Run, RunMeta};
}

pub mod run_cursor {
    pub use minikv_storage::engine::run_cursor::RunCursor;
}

pub mod run_set {
    pub use minikv_storage::engine::run_set::RunSet;
}

pub mod run_store {
    pub use minikv_storage::engine::run_store::{BytesWritten, IfMissing, RunStore, StoreOptions};
}

pub mod run_writer {
    pub use minikv_storage::engine::run_writer::{BLOCK_TARGET, RowSource, RunWriter};
}

pub mod skip_scan {
    pub use minikv_storage::engine::skip_scan::SkipScan;
}

pub mod sled_table {
    pub use minikv_storage::engine::sled_table::{Sled, SledError};
}

pub mod table {
    pub use minikv_storage::engine::table::{Database, DatabaseChange, DatabaseTable};

    #[deprecated(note = "use `DatabaseTable`")]
    pub use self::DatabaseTable as Table;
    #[deprecated(note = "use `DatabaseChange`")]
    pub type Change = DatabaseChange;
}

pub mod tree {
    pub use minikv_storage::engine::tree::{Tree, TreeCursor};
}

#[deprecated(note = "use `merge_iterator`")]
pub mod merged {
    pub use minikv_storage::engine::merge_iterator::{MergeIterator, MergeSource};

    #[deprecated(note = "use `MergeSource`")]
    pub use self::MergeSource as Source;
    #[deprecated(note = "use `MergeIterator`")]
    pub type Merged = MergeIterator;
}

#[deprecated(note = "use `memtable`")]
pub mod overlay {
    pub use minikv_storage::engine::memtable::{FreezePoint, Layer, Overlay};

    #[deprecated(note = "use `FreezePoint`")]
    pub type Moment = FreezePoint;
}

#[deprecated(note = "use `location_key`")]
pub mod place_key {
    pub use minikv_storage::engine::location_key::LocationKey;

    #[deprecated(note = "use `LocationKey`")]
    pub use self::LocationKey as PlaceKey;
}

#[deprecated(note = "use `location_ledger`")]
pub mod place_ledger {
    pub use minikv_storage::engine::location_ledger::{LiveBytes, LocationLedger};

    #[deprecated(note = "use `LocationLedger`")]
    pub type PlaceLedger = LocationLedger;
}

#[deprecated(note = "use `location_index`")]
pub mod places {
    pub use minikv_storage::engine::location_index::{
        ItemsOfSegments, LocationIndex, LocationIndexView,
    };

    #[deprecated(note = "use `LocationIndex`")]
    pub use self::LocationIndex as Places;
    #[deprecated(note = "use `LocationIndexView`")]
    pub type PlacesView = LocationIndexView;
}

#[deprecated(note = "use `row_block`")]
pub mod rows {
    pub use minikv_storage::engine::row_block::{
        RowBlock, RowsBuilder, RowsCursor, put_varint, take_varint,
    };

    #[deprecated(note = "use `RowBlock`")]
    pub type Rows = RowBlock;
}
