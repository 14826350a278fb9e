//! The released names of renamed modules and types. They keep programs that use them compiling.
//!
//! Each module here re-exports the current module and adds the old names. Enums, traits, tuple
//! structs and generic types are re-exported, because a type alias cannot replace them everywhere.
#![allow(
    deprecated,
    clippy::useless_attribute,
    reason = "these items refer to each other"
)]

pub mod engine {
    pub use minikv_storage::engine::*;
    #[deprecated(note = "use `EngineBatch`")]
    pub type Batch = EngineBatch;
    pub mod block_cache {
        #[deprecated(note = "use `CachedBlock`")]
        pub use self::CachedBlock as Cached;
        pub use minikv_storage::engine::block_cache::*;
    }
    pub mod manifest {
        pub use minikv_storage::engine::manifest::*;
        #[deprecated(note = "use `CurrentFile`")]
        pub type Current = CurrentFile;
        #[deprecated(note = "use `EngineManifest`")]
        pub type Manifest = EngineManifest;
    }
    pub mod merge {
        pub use minikv_storage::engine::merge::*;
        #[deprecated(note = "use `RunSize`")]
        pub type Size = RunSize;
    }
    #[deprecated(note = "use `merge_iterator`")]
    pub mod merged {
        pub use minikv_storage::engine::merge_iterator::*;
        #[deprecated(note = "use `MergeIterator`")]
        pub type Merged = MergeIterator;
        #[deprecated(note = "use `MergeSource`")]
        pub use self::MergeSource as Source;
    }
    #[deprecated(note = "use `memtable`")]
    pub mod overlay {
        pub use minikv_storage::engine::memtable::*;
        #[deprecated(note = "use `FreezePoint`")]
        pub type Moment = FreezePoint;
    }
    #[deprecated(note = "use `location_key`")]
    pub mod place_key {
        #[deprecated(note = "use `LocationKey`")]
        pub use self::LocationKey as PlaceKey;
        pub use minikv_storage::engine::location_key::*;
    }
    #[deprecated(note = "use `location_ledger`")]
    pub mod place_ledger {
        pub use minikv_storage::engine::location_ledger::*;
        #[deprecated(note = "use `LocationLedger`")]
        pub type PlaceLedger = LocationLedger;
    }
    #[deprecated(note = "use `location_index`")]
    pub mod places {
        #[deprecated(note = "use `LocationIndex`")]
        pub use self::LocationIndex as Places;
        pub use minikv_storage::engine::location_index::*;
        #[deprecated(note = "use `LocationIndexView`")]
        pub type PlacesView = LocationIndexView;
    }
    pub mod row {
        #[deprecated(note = "use `MemtableRow`")]
        pub use self::MemtableRow as Row;
        pub use minikv_storage::engine::row::*;
    }
    #[deprecated(note = "use `row_block`")]
    pub mod rows {
        pub use minikv_storage::engine::row_block::*;
        #[deprecated(note = "use `RowBlock`")]
        pub type Rows = RowBlock;
    }
    pub mod table {
        pub use minikv_storage::engine::table::*;
        #[deprecated(note = "use `DatabaseChange`")]
        pub type Change = DatabaseChange;
        #[deprecated(note = "use `DatabaseTable`")]
        pub use self::DatabaseTable as Table;
    }
}

pub mod env {
    pub use minikv_base::env::*;
    pub mod net {
        #[deprecated(note = "use `NoNetwork`")]
        pub use self::NoNetwork as Alone;
        #[deprecated(note = "use `TrafficClass`")]
        pub use self::TrafficClass as Lane;
        pub use minikv_base::env::net::*;
    }
    pub mod sim {
        #[deprecated(note = "use `PowerCut`")]
        pub use self::PowerCut as Choice;
        pub use minikv_sim::*;
    }
}

pub mod jobs {
    #[deprecated(note = "use `JobProgress`")]
    pub use self::JobProgress as Progress;
    pub use minikv_base::jobs::*;
}

pub mod kv {
    #[deprecated(note = "use `TransactChange`")]
    pub use self::TransactChange as Change;
    pub use minikv_cluster::kv::*;
    #[deprecated(note = "use `ChangeNotifier`")]
    pub type Changed = ChangeNotifier;
    #[deprecated(note = "use `KeyCondition`")]
    pub use self::KeyCondition as Must;
    #[deprecated(note = "use `UploadParts`")]
    pub type Parts = UploadParts;
    #[deprecated(note = "use `QuotaAmount`")]
    pub type Room = QuotaAmount;
}

pub mod log {
    #[deprecated(note = "use `LogItem`")]
    pub use self::LogItem as Item;
    pub use minikv_storage::log::*;
    #[deprecated(note = "use `LogLocation`")]
    pub type Place = LogLocation;
    #[deprecated(note = "use `LogSpace`")]
    pub type Room = LogSpace;
}

pub mod node {
    pub use minikv_node::*;
    pub mod backup {
        pub use minikv_node::backup::*;
        #[deprecated(note = "use `BackupPoint`")]
        pub type Moment = BackupPoint;
        #[deprecated(note = "use `BackupItemRef`")]
        pub type Needed = BackupItemRef;
    }
}

pub mod state {
    pub use minikv_state::*;
    #[deprecated(note = "use `apply_result`")]
    pub mod answer {
        #[deprecated(note = "use `ApplyResult`")]
        pub use self::ApplyResult as Answer;
        pub use minikv_state::apply_result::*;
    }
    #[deprecated(note = "use `quota_allocation`")]
    pub mod deal {
        pub use minikv_state::quota_allocation::*;
        #[deprecated(note = "use `ClosedGroupUsage`")]
        pub type Closed = ClosedGroupUsage;
    }
    pub mod entry {
        pub use minikv_state::entry::*;
        #[deprecated(note = "use `DecodedEntry`")]
        pub type Frame = DecodedEntry;
        #[deprecated(note = "use `ForwardedEntryError`")]
        pub use self::ForwardedEntryError as NotTaken;
        #[deprecated(note = "use `ForwardedEntry`")]
        pub type Taken = ForwardedEntry;
    }
    pub mod list_merge {
        #[deprecated(note = "use `MergeStep`")]
        pub use self::MergeStep as Next;
        pub use minikv_state::list_merge::*;
    }
    pub mod read {
        pub use minikv_state::read::*;
        #[deprecated(note = "use `BucketFacts`")]
        pub type Facts = BucketFacts;
    }
}

pub mod steps {
    pub use minikv_base::steps::*;
    #[deprecated(note = "use `StepTiming`")]
    pub type Line = StepTiming;
    #[deprecated(note = "use `WaitStep`")]
    pub use self::WaitStep as Step;
}

pub mod txn {
    pub use minikv_cluster::txn::*;
    pub mod coordinator {
        #[deprecated(note = "use `CoordinatorStep`")]
        pub use self::CoordinatorStep as Step;
        #[deprecated(note = "use `TxnOutcome`")]
        pub use self::TxnOutcome as Outcome;
        pub use minikv_cluster::txn::coordinator::*;
    }
    pub mod recovery {
        #[deprecated(note = "use `ObservedTxn`")]
        pub use self::ObservedTxn as Known;
        #[deprecated(note = "use `RecoveryStep`")]
        pub use self::RecoveryStep as Next;
        pub use minikv_cluster::txn::recovery::*;
    }
}

pub mod types {
    #[deprecated(note = "use `KeyCondition`")]
    pub use self::KeyCondition as Must;
    #[deprecated(note = "use `TransactChange`")]
    pub use self::TransactChange as Change;
    pub use minikv_base::types::*;
    #[deprecated(note = "use `UploadParts`")]
    pub type Parts = UploadParts;
    #[deprecated(note = "use `QuotaAmount`")]
    pub type Room = QuotaAmount;
}
