//! RocksDB as a table. Requires the `rocksdb` feature.
//!
//! Always true: RocksDB's memtables reach the disk in the order in which they were filled, so the
//! table's mark never survives a crash without the rows written before it. RocksDB's write-ahead
//! log is disabled, because the node's log has every change.
//!
//! RocksDB does its own I/O on the real disk. It and `sled_table` are the only code that bypasses
//! `env`, so it is never simulated.

use std::path::Path;

use bytes::Bytes;
use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompressionType, Direction, IteratorMode, Options, ReadOptions,
    WriteBatch, WriteOptions,
};

use super::table::{Database, DatabaseChange};

/// A memtable is flushed when it reaches this size, and at the end of a checkpoint.
const MEMTABLE_BYTES: usize = 8 << 20;

pub struct RocksDb(DB);

impl Database for RocksDb {
    type Error = rocksdb::Error;
    const NAME: &'static str = "rocksdb";

    fn open(dir: &Path, cache_bytes: usize) -> Result<RocksDb, rocksdb::Error> {
        let mut blocks = BlockBasedOptions::default();
        blocks.set_block_cache(&Cache::new_lru_cache(cache_bytes.max(1 << 20)));
        blocks.set_block_size(8 << 10);
        blocks.set_bloom_filter(10.0, false);
        let mut options = Options::default();
        options.create_if_missing(true);
        options.set_block_based_table_factory(&blocks);
        options.set_compression_type(DBCompressionType::Lz4);
        options.set_write_buffer_size(MEMTABLE_BYTES);
        options.set_max_background_jobs(2);
        options.set_keep_log_file_num(1);
        options.set_stats_dump_period_sec(0);
        DB::open(&options, dir).map(RocksDb)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, rocksdb::Error> {
        let found = self.0.get_pinned(key)?;
        Ok(found.map(|row| Bytes::copy_from_slice(&row)))
    }

    fn page(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, rocksdb::Error> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(to);
        let start = IteratorMode::From(from, Direction::Forward);
        let rows = self.0.iterator_opt(start, options).take(limit);
        rows.map(|row| row.map(|(key, row)| (Bytes::from(key), Bytes::from(row))))
            .collect()
    }

    fn write(&self, changes: Vec<DatabaseChange>) -> Result<(), rocksdb::Error> {
        let mut batch = WriteBatch::default();
        for (key, row) in changes {
            match row {
                Some(row) => batch.put(key, row),
                None => batch.delete(key),
            }
        }
        let mut options = WriteOptions::default();
        options.disable_wal(true);
        self.0.write_opt(batch, &options)
    }

    fn sync(&self) -> Result<(), rocksdb::Error> {
        self.0.flush()
    }
}
