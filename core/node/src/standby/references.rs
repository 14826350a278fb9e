//! The reference index, which lists the rows that need each item (a payload or a frame), and the
//! freeing of items that no row needs.
//!
//! ```text
//!   'r' item row-key     this row needs the item
//!   'm' item             the item is missing or damaged
//! ```
//! Always true:
//! * references change in the same journal as their rows;
//! * `has_garbage` is durable before a round stores or orphans an item, and stays set until all
//!   unreferenced items are durably freed.

use std::collections::BTreeSet;

use bytes::Bytes;
use minikv_proto::standby::Change;
use minikv_state::keys::successor;
use minikv_storage::engine::location_key::LocationKey;
use minikv_storage::engine::native::Native;
use minikv_storage::engine::{Engine, EngineBatch, EngineError, View};
use minikv_storage::log::LogItem;

use super::journal::{Journal, batch_of};
use super::{Standby, StandbyError};

pub(super) const DIR: &str = "minikv-standby.index";
pub(super) const REFERENCED: &[u8] = b"r";
pub(super) const MISSING: &[u8] = b"m";
const PAGE: usize = 1024;

fn key_of(table: &[u8], item: &LogItem, row_key: &[u8]) -> Bytes {
    [table, LocationKey::of(item).bytes(), row_key]
        .concat()
        .into()
}

fn item_of(key: &[u8]) -> Result<LogItem, EngineError> {
    LocationKey::read_prefix(&key[1..])?.item()
}

pub(super) fn reference(item: &LogItem, row_key: &[u8], exists: bool) -> Change {
    Change {
        key: key_of(REFERENCED, item, row_key),
        row: exists.then(Bytes::new),
    }
}

pub(super) fn missing(item: &LogItem, is_missing: bool) -> Change {
    Change {
        key: key_of(MISSING, item, &[]),
        row: is_missing.then(Bytes::new),
    }
}

/// The cursor at which `page` continues after `item`.
pub(super) fn cursor_after(table: &[u8], item: &LogItem) -> Bytes {
    successor(&key_of(table, item, &[]))
}

pub(super) struct ReferenceIndex(pub Native);

impl ReferenceIndex {
    /// The key of a row that needs this item.
    pub fn row_of(&self, item: &LogItem) -> Result<Option<Bytes>, EngineError> {
        let prefix = key_of(REFERENCED, item, &[]);
        let first = self
            .0
            .scan(&prefix, &successor(&prefix))
            .next()
            .transpose()?;
        Ok(first.map(|(key, _)| key.slice(prefix.len()..)))
    }

    /// The next distinct items of a table, or `None` at its end. An empty cursor is its start.
    pub fn page(
        &self,
        table: &[u8],
        cursor: &mut Bytes,
    ) -> Result<Option<Vec<LogItem>>, EngineError> {
        let rows = self
            .0
            .scan(table.max(&cursor[..]), &successor(table))
            .take(PAGE);
        let mut items = rows
            .map(|row| item_of(&row?.0))
            .collect::<Result<Vec<_>, _>>()?;
        items.dedup();
        let Some(last) = items.last() else {
            return Ok(None);
        };
        *cursor = cursor_after(table, last);
        Ok(Some(items))
    }

    /// Those of these items, which are in key order, that no row needs.
    fn unreferenced(&self, items: &[LogItem]) -> Result<BTreeSet<LogItem>, EngineError> {
        let mut unreferenced: BTreeSet<_> = items.iter().copied().collect();
        if let Some((first, last)) = items.first().zip(items.last()) {
            for row in self.0.scan(
                &key_of(REFERENCED, first, &[]),
                &cursor_after(REFERENCED, last),
            ) {
                unreferenced.remove(&item_of(&row?.0)?);
            }
        }
        Ok(unreferenced)
    }

    pub(crate) fn set_missing(&self, item: &LogItem, is_missing: bool) -> Result<(), EngineError> {
        self.0.write(batch_of(vec![missing(item, is_missing)]))
    }

    pub(crate) fn set_round(&self, number: u64) -> Result<(), EngineError> {
        let applied = Some(Bytes::copy_from_slice(&number.to_be_bytes()));
        self.0.write(EngineBatch {
            applied,
            ..EngineBatch::default()
        })
    }

    pub(crate) fn is_of_round(&self, number: u64) -> bool {
        self.0
            .applied()
            .is_some_and(|mark| mark[..] == number.to_be_bytes())
    }
}

impl Standby {
    pub(super) fn has_group_of(&self, item: &LogItem) -> bool {
        usize::from(item.group().0) < self.groups.len()
    }

    /// Whether the key has an item of a known group and, in a reference, the space of a row.
    pub(super) fn is_index_key(&self, key: &[u8]) -> bool {
        let is_valid = |item: LogItem| {
            let has_row = key.len() >= key_of(REFERENCED, &item, &[0, 0]).len();
            self.has_group_of(&item) && (has_row || key.starts_with(MISSING))
        };
        !key.is_empty() && item_of(key).is_ok_and(is_valid)
    }

    /// Frees unreferenced items, and returns their number. It checks all items, unless `only` is
    /// the applied journal that has caused all garbage.
    pub(super) async fn free(&mut self, only: Option<&Journal>) -> Result<u64, StandbyError> {
        let freed = match only {
            Some(journal) => self.free_dropped(journal).await?,
            None => self.free_all().await?,
        };
        self.storage.store.checkpoint_places().await?;
        self.marker.has_garbage = false;
        Ok(freed)
    }

    async fn free_dropped(&self, journal: &Journal) -> Result<u64, StandbyError> {
        let (mut freed, mut offset) = (0, 0);
        while let Some(record) = journal.read(&mut offset)? {
            for dropped in record
                .references
                .iter()
                .filter(|change| change.row.is_none())
            {
                let item = item_of(&dropped.key)?;
                if self.references.row_of(&item)?.is_none() {
                    freed += u64::from(self.storage.store.locations.remove(&item)?.is_some());
                }
            }
            self.end_page().await?;
        }
        Ok(freed)
    }

    async fn free_all(&self) -> Result<u64, StandbyError> {
        let (locations, mut freed) = (&self.storage.store.locations, 0);
        let mut page = locations.items(None, PAGE)?;
        while !page.is_empty() {
            for item in self.references.unreferenced(&page)? {
                locations.remove(&item)?;
                freed += 1;
            }
            self.end_page().await?;
            page = locations.items(page.last(), PAGE)?;
        }
        locations.mark_checked(|_| true);
        Ok(freed)
    }
}
