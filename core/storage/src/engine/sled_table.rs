//! sled 0.34 as a table: a log-structured B-tree in pure Rust.
//!
//! Always true: a restart recovers a gapless prefix of what sled logged, so the table's mark never
//! survives a crash without the rows written before it.
//!
//! sled does its own I/O on the real disk. It and `rocksdb_table` are the only code that bypasses
//! `env`, so it is never simulated.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use bytes::Bytes;

use super::table::{Database, DatabaseChange};

pub struct Sled(sled::Db);

#[derive(Debug, thiserror::Error)]
pub enum SledError {
    #[error(transparent)]
    Sled(#[from] sled::Error),
    /// For some damaged files sled panics, for others it returns an error.
    #[error("sled panicked while opening the database")]
    PanickedOnOpen,
}

impl Database for Sled {
    type Error = SledError;
    const NAME: &'static str = "sled";

    fn open(dir: &Path, cache_bytes: usize) -> Result<Sled, SledError> {
        let config = sled::Config::new()
            .path(dir)
            .cache_capacity(cache_bytes.max(1 << 20) as u64)
            // Flush at the end of a checkpoint, not on a timer.
            .flush_every_ms(None);
        let opened = catch_unwind(AssertUnwindSafe(|| config.open()));
        Ok(Sled(opened.map_err(|_| SledError::PanickedOnOpen)??))
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, SledError> {
        let found = self.0.get(key)?;
        Ok(found.map(|row| Bytes::copy_from_slice(&row)))
    }

    fn page(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, SledError> {
        if from >= to {
            return Ok(Vec::new()); // sled panics on an inverted range
        }
        let own = |bytes: sled::IVec| Bytes::copy_from_slice(&bytes);
        let rows = self.0.range(from..to).take(limit);
        rows.map(|row| {
            let (key, row) = row?;
            Ok((own(key), own(row)))
        })
        .collect()
    }

    fn write(&self, changes: Vec<DatabaseChange>) -> Result<(), SledError> {
        let mut batch = sled::Batch::default();
        for (key, row) in changes {
            match row {
                Some(row) => batch.insert(key, row),
                None => batch.remove(key),
            }
        }
        Ok(self.0.apply_batch(batch)?)
    }

    fn sync(&self) -> Result<(), SledError> {
        self.0.flush()?;
        Ok(())
    }
}
