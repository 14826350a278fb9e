//! The rows of one checkpoint in a third-party database. They can always be reloaded from the
//! checkpoint's SSTables.
//!
//! ```text
//!   row of key K   under "r" K
//!   the mark       under "m": which SSTables of the checkpoint the table holds, and which are being loaded
//! ```
//! Always true:
//! * a table is used only if its mark lists the oldest SSTables of the current manifest. Newer
//!   SSTables are then reloaded, which is idempotent. Any other table is erased;
//! * the mark lists an SSTable before its first row is written. So a table never serves rows of a
//!   checkpoint that no longer exists, for example after the data directory was restored from a
//!   backup.
//!
//! Elsewhere: when rows are loaded and what readers see in the meantime (`database_engine`); the
//! databases (`sled_table`, `rocksdb_table`).

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use super::EngineError;
use super::block::{SstableId, u32_at, u64_at};
use super::merge::merged;
use super::sstable_set::SstableSet;
use super::sstable_writer::RowSource;

/// A key and its row; `None` removes it.
pub type DatabaseChange = (Vec<u8>, Option<Vec<u8>>);

/// A sorted map on the real disk. It is allowed to lose all its data at any time, but must never
/// return wrong data.
pub trait Database: Send + Sync + Sized + 'static {
    type Error: std::error::Error + Send + Sync + 'static;
    /// The database's name, for use in messages.
    const NAME: &'static str;
    /// Opens the database in a directory, or creates it.
    fn open(dir: &Path, cache_bytes: usize) -> Result<Self, Self::Error>;
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Self::Error>;
    /// The first rows with `from <= key < to`.
    fn page(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, Self::Error>;
    /// Applies changes atomically, after those of earlier calls.
    fn write(&self, changes: Vec<DatabaseChange>) -> Result<(), Self::Error>;
    /// Makes everything written so far durable.
    fn sync(&self) -> Result<(), Self::Error>;
}

/// Rows per write: few enough that readers of a database with a single lock do not wait for long.
const ROWS_PER_WRITE: usize = 64;
const BYTES_PER_WRITE: usize = 256 << 10;
const ROW: u8 = b'r';
/// The first key after all rows.
const AFTER_ROWS: &[u8] = b"s";
const MARK: &[u8] = b"m";
const MARK_FORMAT: u8 = 1;

/// The SSTables that a table holds, and those that it will hold once loading has finished, newest
/// first.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Mark {
    holds: Vec<SstableId>,
    loading: Vec<SstableId>,
}

impl Mark {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![MARK_FORMAT];
        for list in [&self.holds, &self.loading] {
            bytes.extend_from_slice(&(list.len() as u32).to_le_bytes());
            for sstable in list {
                bytes.extend_from_slice(&sstable.number.to_le_bytes());
                bytes.extend_from_slice(&sstable.nonce.to_le_bytes());
            }
        }
        bytes
    }

    /// Returns `None` for an unknown format or a damaged mark, in which case the table is rebuilt.
    fn decode(bytes: &[u8]) -> Option<Mark> {
        let mut at = 1;
        let mut list = || {
            let count = u32_at(bytes, at) as usize;
            let from = at.checked_add(4)?;
            let end = from.checked_add(count.checked_mul(16)?)?;
            at = end;
            let sstables = bytes.get(from..end)?.as_chunks::<16>().0.iter();
            Some(sstables.map(|sstable| SstableId {
                number: u64_at(sstable, 0),
                nonce: u64_at(sstable, 8),
            }))
        };
        let holds = list()?.collect();
        let loading = list()?.collect();
        (*bytes.first()? == MARK_FORMAT && bytes.len() == at).then_some(Mark { holds, loading })
    }

    /// How many of the newest `sstables` must be loaded. Returns `None` if the table does not belong to
    /// these SSTables.
    fn missing(&self, sstables: &[SstableId]) -> Option<usize> {
        let known = !self.holds.is_empty() || sstables.is_empty();
        (known && sstables.ends_with(&self.loading) && self.loading.ends_with(&self.holds))
            .then(|| sstables.len() - self.holds.len())
    }
}

/// The IDs of a set's SSTables, newest first.
fn names(set: &SstableSet) -> Vec<SstableId> {
    set.sstables()
        .iter()
        .map(|sstable| sstable.meta().id)
        .collect()
}

fn row_key(key: &[u8]) -> Vec<u8> {
    let mut named = Vec::with_capacity(1 + key.len());
    named.push(ROW);
    named.extend_from_slice(key);
    named
}

/// A database that holds the rows of one checkpoint.
pub struct DatabaseTable<D> {
    database: D,
    dir: PathBuf,
    holds: parking_lot::Mutex<Vec<SstableId>>,
    rows_loaded: AtomicU64,
}

impl<D: Database> DatabaseTable<D> {
    fn failed(&self, step: &str) -> impl FnOnce(D::Error) -> EngineError {
        failed::<D>(step, &self.dir)
    }

    /// Opens the table in `dir` and loads the SSTables that it lacks. Returns `None` if it does not
    /// belong to this set or cannot be read.
    pub fn open(
        dir: &Path,
        cache_bytes: usize,
        set: &SstableSet,
    ) -> Result<Option<DatabaseTable<D>>, EngineError> {
        let opened = D::open(dir, cache_bytes).and_then(|database| {
            let mark = database.get(MARK)?;
            Ok((database, mark))
        });
        let (database, mark) = match opened {
            Ok(opened) => opened,
            Err(why) => {
                tracing::warn!(engine = D::NAME, dir = %dir.display(), %why, "the database is unreadable; rebuilding it");
                return Ok(None);
            }
        };
        let sstables = names(set);
        let mark = mark.and_then(|mark| Mark::decode(&mark));
        let Some((mark, missing)) = mark.and_then(|mark| {
            let missing = mark.missing(&sstables)?;
            Some((mark, missing))
        }) else {
            return Ok(None);
        };
        let is_whole = mark.holds == sstables && mark.loading == sstables;
        let table = DatabaseTable {
            database,
            dir: dir.to_owned(),
            holds: parking_lot::Mutex::new(mark.holds),
            rows_loaded: AtomicU64::new(0),
        };
        if !is_whole {
            let mut rows = merged(&set.sstables()[..missing], true)?;
            table.load(&mut rows, set)?;
        }
        Ok(Some(table))
    }

    /// Creates a table in an empty directory and loads all rows of the set.
    pub fn create(
        dir: &Path,
        cache_bytes: usize,
        set: &SstableSet,
    ) -> Result<DatabaseTable<D>, EngineError> {
        let database = D::open(dir, cache_bytes).map_err(failed::<D>("create", dir))?;
        let table = DatabaseTable {
            database,
            dir: dir.to_owned(),
            holds: parking_lot::Mutex::default(),
            rows_loaded: AtomicU64::new(0),
        };
        table.load(&mut merged(set.sstables(), false)?, set)?;
        Ok(table)
    }

    /// Loads the rows that the set has and the table lacks. If a crash interrupts the load, the
    /// next start repeats it.
    pub fn load(&self, rows: &mut dyn RowSource, set: &SstableSet) -> Result<(), EngineError> {
        let mut holds = self.holds.lock();
        let loading = names(set);
        let write = |changes| {
            let written = self.database.write(changes);
            written.map_err(self.failed("write"))
        };
        let mark = |holds: &[SstableId]| {
            let mark = Mark {
                holds: holds.to_vec(),
                loading: loading.clone(),
            };
            (MARK.to_vec(), Some(mark.encode()))
        };
        let (mut changes, mut bytes) = (vec![mark(&holds)], 0);
        while rows.advance()? {
            self.rows_loaded.fetch_add(1, Ordering::Relaxed);
            bytes += rows.key().len() + rows.row().map_or(0, <[u8]>::len);
            changes.push((row_key(rows.key()), rows.row().map(<[u8]>::to_vec)));
            if changes.len() >= ROWS_PER_WRITE || bytes >= BYTES_PER_WRITE {
                write(std::mem::take(&mut changes))?;
                bytes = 0;
            }
        }
        changes.push(mark(&loading));
        write(changes)?;
        self.database.sync().map_err(self.failed("sync"))?;
        *holds = loading;
        Ok(())
    }

    /// Updates the mark after a merge, when the set holds the same rows in different SSTables.
    pub(crate) fn adopt_merged_sstables(&self, set: &SstableSet) -> Result<(), EngineError> {
        let mut holds = self.holds.lock();
        let sstables = names(set);
        if *holds != sstables {
            let mark = Mark {
                holds: sstables.clone(),
                loading: sstables.clone(),
            };
            let change = (MARK.to_vec(), Some(mark.encode()));
            let written = self.database.write(vec![change]);
            written.map_err(self.failed("write"))?;
            self.database.sync().map_err(self.failed("sync"))?;
            *holds = sstables;
        }
        Ok(())
    }

    /// Rows and tombstones loaded since the table was opened; 0 if it was complete.
    pub(crate) fn rows_loaded(&self) -> u64 {
        self.rows_loaded.load(Ordering::Relaxed)
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let found = self.database.get(&row_key(key));
        found.map_err(self.failed("read"))
    }

    /// The first rows with `from <= key < to`; an empty `to` means no upper bound.
    pub fn page(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
        let to = match to {
            [] => AFTER_ROWS.to_vec(),
            to => row_key(to),
        };
        let page = self.database.page(&row_key(from), &to, limit);
        let mut page = page.map_err(self.failed("read"))?;
        for (key, _) in &mut page {
            *key = key.slice(1..);
        }
        Ok(page)
    }
}

fn failed<D: Database>(step: &str, dir: &Path) -> impl FnOnce(D::Error) -> EngineError {
    let file = format!("{} in {}", D::NAME, dir.display());
    let step = step.to_owned();
    move |what| EngineError::Damaged {
        file,
        what: format!(
            "{step}: {what}; stop the server and remove this directory, which is rebuilt at the next start"
        ),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn sstables(numbers: &[u64]) -> Vec<SstableId> {
        let sstable = |number: &u64| SstableId {
            number: *number,
            nonce: number * 7,
        };
        numbers.iter().map(sstable).collect()
    }

    fn mark(holds: &[u64], loading: &[u64]) -> Mark {
        Mark {
            holds: sstables(holds),
            loading: sstables(loading),
        }
    }

    #[test]
    fn mark_round_trips_and_malformed_marks_are_rejected() {
        for mark in [mark(&[], &[]), mark(&[1], &[1]), mark(&[1], &[3, 2, 1])] {
            let bytes = mark.encode();
            assert_eq!(Mark::decode(&bytes), Some(mark));
            for end in 0..bytes.len() {
                assert_eq!(Mark::decode(&bytes[..end]), None);
            }
            assert_eq!(Mark::decode(&[&bytes[..], &[0]].concat()), None);
            assert_eq!(Mark::decode(&[&[9], &bytes[1..]].concat()), None);
        }
        assert_eq!(Mark::decode(&[1, 255, 255, 255, 255]), None);
    }

    /// The missing SSTables can be determined only while the manifest still has those that the
    /// table's mark lists.
    #[test]
    fn table_of_other_sstables_is_not_used() {
        let missing = |mark: Mark, set: &[u64]| mark.missing(&sstables(set));
        assert_eq!(missing(mark(&[2, 1], &[2, 1]), &[2, 1]), Some(0));
        assert_eq!(missing(mark(&[2, 1], &[2, 1]), &[4, 3, 2, 1]), Some(2));
        assert_eq!(missing(mark(&[2, 1], &[3, 2, 1]), &[4, 3, 2, 1]), Some(2));
        assert_eq!(missing(mark(&[], &[]), &[]), Some(0));
        // Merged in the meantime; rolled back to before the load; empty table but nonempty set;
        // another store.
        assert_eq!(missing(mark(&[2, 1], &[2, 1]), &[5]), None);
        assert_eq!(missing(mark(&[2, 1], &[3, 2, 1]), &[2, 1]), None);
        assert_eq!(missing(mark(&[], &[]), &[1]), None);
        assert_eq!(missing(mark(&[9], &[9]), &[2, 1]), None);
    }
}
