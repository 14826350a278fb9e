//! The write set of one entry.
//!
//! Always true:
//! * The returned changes are exactly the rows whose final value differs from the original.
//! * The old value of every changed row is known, so the digest can be kept up to date.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use minikv_storage::engine::digest;
use minikv_storage::engine::{EngineError, View};
use prost::Message;

use crate::keys::KeyRange;

/// A transaction's write buffer, for one Raft entry: a view of the rows with the entry's own changes on top. A read
/// sees earlier writes of the same entry. If the view holds `a = 1` and `b = 2`:
///
/// | Call        | Returns | Recorded (before, now) |
/// |-------------|---------|------------------------|
/// | `put(a, 5)` |         | `a`: 1, 5              |
/// | `get(a)`    | 5       |                        |
/// | `put(b, 2)` |         | `b`: 2, 2              |
/// | `delete(c)` |         | `c`: none, none        |
///
/// `finish` returns one change, `a = 5`, because `b` and `c` end as they began. The write set never writes to the
/// engine, so `undo` can discard the changes of a rejected command.
pub(super) struct WriteSet<'a> {
    view: &'a dyn View,
    rows: BTreeMap<RowKey, Touched>,
    operations: u32,
}

/// Sorts like `bytes`, but most comparisons end at `head`, without following the pointer.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RowKey {
    /// The first eight bytes, padded with zeros.
    head: u64,
    bytes: Bytes,
}

impl From<Bytes> for RowKey {
    fn from(bytes: Bytes) -> RowKey {
        let padded = || std::array::from_fn(|at| bytes.get(at).copied().unwrap_or(0));
        let head = u64::from_be_bytes(bytes.first_chunk().copied().unwrap_or_else(padded));
        RowKey { head, bytes }
    }
}

/// A row that was read or written.
struct Touched {
    before: Option<Bytes>,
    now: Option<Bytes>,
}

/// Key and new row.
type Change = (Bytes, Option<Bytes>);

impl<'a> WriteSet<'a> {
    pub fn new(view: &'a dyn View) -> WriteSet<'a> {
        WriteSet {
            view,
            rows: BTreeMap::new(),
            operations: 0,
        }
    }

    /// The state before this entry.
    pub fn before(&self) -> &dyn View {
        self.view
    }

    pub fn operations(&self) -> u32 {
        self.operations
    }

    /// Counts reads and writes that bypass this set.
    pub(crate) fn count_operations(&mut self, operations: u32) {
        self.operations += operations;
    }

    pub fn get(&mut self, key: &Bytes) -> Result<Option<Bytes>, EngineError> {
        let untouched = match self.rows.entry(key.clone().into()) {
            Entry::Occupied(touched) => return Ok(touched.get().now.clone()),
            Entry::Vacant(untouched) => untouched,
        };
        self.operations += 1;
        let row = self.view.get(key)?;
        untouched.insert(Touched {
            before: row.clone(),
            now: row.clone(),
        });
        Ok(row)
    }

    pub fn row<M: Message + Default>(&mut self, key: &Bytes) -> Result<Option<M>, EngineError> {
        self.get(key)?.map(|row| decode(key, row)).transpose()
    }

    pub fn put(&mut self, key: Bytes, row: Bytes) -> Result<(), EngineError> {
        self.change(key, Some(row))
    }

    pub(crate) fn put_row(&mut self, key: Bytes, row: &impl Message) -> Result<(), EngineError> {
        self.put(key, Bytes::from(row.encode_to_vec()))
    }

    /// Writes a row that cannot exist yet, for example because this entry's index is in its key.
    /// Saves a read.
    pub(crate) fn put_new_row(
        &mut self,
        key: Bytes,
        row: &impl Message,
    ) -> Result<(), EngineError> {
        self.put_new(key, Bytes::from(row.encode_to_vec()))
    }

    pub(crate) fn put_new(&mut self, key: Bytes, row: Bytes) -> Result<(), EngineError> {
        debug_assert!(
            matches!(self.view.get(&key), Ok(None) | Err(_)),
            "the row already exists"
        );
        self.operations += 1;
        self.rows
            .entry(key.into())
            .or_insert(Touched {
                before: None,
                now: None,
            })
            .now = Some(row);
        Ok(())
    }

    pub fn delete(&mut self, key: Bytes) -> Result<(), EngineError> {
        self.change(key, None)
    }

    /// Deletes a row that `scan` has just returned. Saves a read.
    pub(crate) fn delete_found(&mut self, key: Bytes, row: Bytes) {
        self.operations += 1;
        let touched = self.rows.entry(key.into()).or_insert(Touched {
            before: Some(row),
            now: None,
        });
        touched.now = None;
    }

    /// Changes a row that this entry has not touched, and whose value the caller knows. Saves a read.
    pub fn replace(&mut self, key: Bytes, before: Option<Bytes>, now: Option<Bytes>) {
        debug_assert!(
            self.view.get(&key).ok().is_none_or(|row| row == before),
            "the row has another value"
        );
        self.rows.insert(key.into(), Touched { before, now });
    }

    /// The rows that differ from the original, each with its original and its new value.
    pub fn changed(&self) -> impl Iterator<Item = (&Bytes, Option<&Bytes>, Option<&Bytes>)> {
        let rows = self.rows.iter().filter(|(_, row)| row.before != row.now);
        rows.map(|(key, row)| (&key.bytes, row.before.as_ref(), row.now.as_ref()))
    }

    fn change(&mut self, key: Bytes, now: Option<Bytes>) -> Result<(), EngineError> {
        self.operations += 1;
        match self.rows.entry(key.into()) {
            Entry::Occupied(touched) => touched.into_mut().now = now,
            Entry::Vacant(untouched) => {
                self.operations += 1;
                let before = self.view.get(&untouched.key().bytes)?;
                untouched.insert(Touched { before, now });
            }
        }
        Ok(())
    }

    /// At most `limit` rows of a range, ascending.
    pub fn scan(
        &mut self,
        range: &KeyRange,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
        self.scan_from(range, &range.from, limit)
    }

    /// Like `scan`, if the caller knows that the range has no row before `first`. Counts the same
    /// operations, because their number decides how much an entry does on every replica.
    pub(crate) fn scan_from(
        &mut self,
        range: &KeyRange,
        first: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
        let mut found = Vec::new();
        let mut stored = self.view.scan(first, &range.to).peekable();
        let mut touched = self
            .rows
            .range(RowKey::from(range.from.clone())..RowKey::from(range.to.clone()))
            .map(|(key, row)| (&key.bytes, row))
            .peekable();
        while found.len() < limit {
            let stored_key = match stored.peek() {
                Some(Err(error)) => return Err(error.clone()),
                Some(Ok((key, _))) => Some(key),
                None => None,
            };
            let take_touched = match (touched.peek(), stored_key) {
                (None, None) => break,
                (Some((ours, _)), Some(theirs)) => *ours <= theirs,
                (ours, _) => ours.is_some(),
            };
            if take_touched {
                let Some((key, row)) = touched.next() else {
                    break;
                };
                // Skip the stored row with the same key: it predates this entry's change.
                if stored
                    .peek()
                    .is_some_and(|row| row.as_ref().is_ok_and(|(stored, _)| stored == key))
                {
                    stored.next();
                }
                if let Some(now) = &row.now {
                    found.push((key.clone(), now.clone()));
                }
            } else if let Some(row) = stored.next() {
                found.push(row?);
            }
            self.operations += 1;
        }
        Ok(found)
    }

    /// Drops all changes.
    pub fn undo(&mut self) {
        for touched in self.rows.values_mut() {
            touched.now = touched.before.clone();
        }
    }

    /// The changes, ascending by key, and what to add to the digest.
    pub fn finish(self) -> (Vec<Change>, u128) {
        let mut changes = Vec::with_capacity(self.rows.len());
        let mut sum = 0u128;
        for (RowKey { bytes: key, .. }, touched) in self.rows {
            if touched.before == touched.now {
                continue;
            }
            if let Some(before) = &touched.before {
                sum = sum.wrapping_sub(digest::row_hash(&key, before));
            }
            if let Some(now) = &touched.now {
                sum = sum.wrapping_add(digest::row_hash(&key, now));
            }
            changes.push((key, touched.now));
        }
        (changes, sum)
    }
}

/// Decodes a row. A row that cannot be decoded is damaged, never "absent".
pub(super) fn decode<M: Message + Default>(key: &[u8], row: Bytes) -> Result<M, EngineError> {
    M::decode(row).map_err(|error| damaged(key, &error.to_string()))
}

/// The error for a malformed row.
pub(super) fn damaged(key: &[u8], what: &str) -> EngineError {
    let hex: String = key.iter().map(|byte| format!("{byte:02x}")).collect();
    EngineError::Damaged {
        file: format!("row {hex}"),
        what: what.to_owned(),
    }
}
