//! The numbered directories of a group's tables. The table with the highest number is current;
//! older ones are removed at the next start.
#![allow(
    clippy::disallowed_methods,
    reason = "the databases do their own I/O on the real disk; this makes and removes their directories there"
)]
use std::io;
use std::path::Path;

use minikv_base::env::disk::{RealDisk, remove_all};

use super::EngineError;
use super::database_engine::DatabaseOptions;
use super::sstable_set::SstableSet;
use super::table::{Database, DatabaseTable};

fn numbers(dir: &Path) -> io::Result<Vec<u64>> {
    std::fs::create_dir_all(dir)?;
    let mut numbers = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let name = entry?.file_name();
        numbers.extend(name.to_str().and_then(|name| name.parse::<u64>().ok()));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

fn io_error(database: &DatabaseOptions) -> impl FnOnce(io::Error) -> EngineError + Copy {
    let step = super::sstable_store::io_error;
    let dir: &Path = &database.dir;
    // The closure is `Copy`, because callers use it for several steps.
    move |cause| step(format!("use {}", dir.display()))(cause)
}

/// Opens the current table if it belongs to the set, else creates one.
pub(super) fn open<D: Database>(
    database: &DatabaseOptions,
    set: &SstableSet,
) -> Result<DatabaseTable<D>, EngineError> {
    let failed = io_error(database);
    let mut found = numbers(&database.dir).map_err(failed)?;
    let newest = found.pop();
    // Remove the older tables, which an install has replaced.
    for old in found {
        remove_all(&RealDisk, &database.dir.join(old.to_string())).map_err(failed)?;
    }
    if let Some(number) = newest {
        let dir = database.dir.join(number.to_string());
        if let Some(table) = DatabaseTable::open(&dir, database.cache_bytes, set)? {
            return Ok(table);
        }
        remove_all(&RealDisk, &dir).map_err(failed)?;
    }
    create_next(database, set)
}

/// Creates a table next to the existing ones.
pub(super) fn create_next<D: Database>(
    database: &DatabaseOptions,
    set: &SstableSet,
) -> Result<DatabaseTable<D>, EngineError> {
    let found = numbers(&database.dir).map_err(io_error(database))?;
    let number = found.last().map_or(1, |last| last + 1);
    DatabaseTable::create(
        &database.dir.join(number.to_string()),
        database.cache_bytes,
        set,
    )
}
