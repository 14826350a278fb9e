//! The body of a block of rows: sorted entries that are searched without unpacking them.
//!
//! ```text
//!   body    | entry, entry, ... | restart offsets (u32 LE each) | number of restarts (u32 LE) |
//!   entry   | shared (varint) | own key bytes (varint) | row length + 1, 0 = tombstone (varint) | key bytes | row |
//! ```
//! An entry records how many leading bytes its key shares with the previous key. At a restart point
//! it shares none, so a search can start there. Data, index and root blocks use this format.
//!
//! Always true:
//! * keys are strictly ascending;
//! * malformed bytes cause an error, never a panic or a wrong row.

use std::ops::Range;

use bytes::Bytes;

use super::block::{BadBlock, HEADER, u32_at};
use super::row::shared_prefix;

/// The number of entries between restart points.
const RESTART_EVERY: u32 = 8;

/// Appends a LEB128 number.
pub(crate) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Reads a LEB128 number at `*at` and advances `*at`. Returns `None` if it is truncated or too
/// long.
pub(crate) fn take_varint(bytes: &[u8], at: &mut usize) -> Option<u64> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let byte = *bytes.get(*at)?;
        *at += 1;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Builds the body of a block of rows.
#[derive(Default)]
pub(crate) struct RowsBuilder {
    body: Vec<u8>,
    restarts: Vec<u32>,
    last: Vec<u8>,
    count: u32,
}

impl RowsBuilder {
    /// Appends a row or a tombstone; keys ascend strictly.
    pub fn add(&mut self, key: &[u8], row: Option<&[u8]>) {
        assert!(
            self.count == 0 || *self.last < *key,
            "keys of a block must ascend"
        );
        let shared = if self.count.is_multiple_of(RESTART_EVERY) {
            self.restarts.push(self.body.len() as u32);
            0
        } else {
            shared_prefix(&self.last, key)
        };
        put_varint(&mut self.body, shared as u64);
        put_varint(&mut self.body, (key.len() - shared) as u64);
        put_varint(&mut self.body, row.map_or(0, |row| row.len() as u64 + 1));
        self.body.extend_from_slice(&key[shared..]);
        self.body.extend_from_slice(row.unwrap_or_default());
        self.last.truncate(shared);
        self.last.extend_from_slice(&key[shared..]);
        self.count += 1;
    }

    /// Length of the body so far.
    pub fn len(&self) -> usize {
        self.body.len() + 4 * (self.restarts.len() + 1)
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn last_key(&self) -> &[u8] {
        &self.last
    }

    /// Returns the body and resets the builder.
    pub fn finish(&mut self) -> Vec<u8> {
        let mut body = std::mem::take(&mut self.body);
        for restart in &self.restarts {
            body.extend_from_slice(&restart.to_le_bytes());
        }
        body.extend_from_slice(&(self.restarts.len() as u32).to_le_bytes());
        self.restarts.clear();
        self.last.clear();
        self.count = 0;
        body
    }
}

/// An entry, by its positions in the body.
#[derive(Clone, Debug)]
struct Entry {
    shared: usize,
    own_key: Range<usize>,
    /// `None` for a tombstone.
    row: Option<Range<usize>>,
    next: usize,
}

/// The body of a block, ready to be searched. Clones share the bytes.
#[derive(Clone)]
pub struct RowBlock {
    body: Bytes,
    entries_end: usize,
    restarts: usize,
}

impl RowBlock {
    /// Validates only the restart points. Entries are validated when they are read.
    pub fn parse(body: Bytes) -> Result<RowBlock, BadBlock> {
        let bad = || BadBlock("the restart array does not fit in the block".into());
        let tail = body.len().checked_sub(4).ok_or_else(bad)?;
        let restarts = u32_at(&body, tail) as usize;
        let entries_end = restarts
            .checked_mul(4)
            .and_then(|bytes| tail.checked_sub(bytes))
            .ok_or_else(bad)?;
        if restarts == 0 && entries_end != 0 {
            return Err(bad());
        }
        Ok(RowBlock {
            body,
            entries_end,
            restarts,
        })
    }

    /// Bytes in memory.
    pub fn bytes(&self) -> usize {
        HEADER + self.body.len()
    }

    /// A row of this block. It shares the block's memory.
    pub fn slice(&self, row: Range<usize>) -> Bytes {
        self.body.slice(row)
    }

    fn restart(&self, number: usize) -> usize {
        u32_at(&self.body, self.entries_end + 4 * number) as usize
    }

    fn entry(&self, at: usize) -> Result<Entry, BadBlock> {
        let read = || {
            let mut at = at;
            let entries = self.body.get(..self.entries_end)?;
            let [shared, own, row] = match entries.get(at..at + 3) {
                // Fast path: each of the three lengths fits in one byte.
                Some(&[shared, own, row]) if (shared | own | row) < 0x80 => {
                    at += 3;
                    [shared, own, row].map(usize::from)
                }
                _ => {
                    let mut number = || Some(take_varint(entries, &mut at)? as usize);
                    [number()?, number()?, number()?]
                }
            };
            let key_end = at.checked_add(own)?;
            let next = key_end.checked_add(row.saturating_sub(1))?;
            (next <= self.entries_end).then_some(Entry {
                shared,
                own_key: at..key_end,
                row: (row > 0).then_some(key_end..next),
                next,
            })
        };
        read().ok_or_else(|| BadBlock(format!("entry at {at} extends past the end of the block")))
    }

    /// The last restart point whose key is not greater than `key`, or the first one.
    fn restart_before(&self, key: &[u8]) -> Result<usize, BadBlock> {
        let (mut low, mut high) = (0, self.restarts);
        while low + 1 < high {
            let middle = (low + high) / 2;
            let entry = self.entry(self.restart(middle))?;
            if self.body[entry.own_key] <= *key {
                low = middle;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    /// Returns the first entry not less than `key`, and whether it equals `key`. The search does
    /// not reconstruct keys. Instead, it tracks how many bytes of `key` the previous entry matched,
    /// and compares that count with the next entry's shared prefix length.
    fn lower_bound(&self, key: &[u8]) -> Result<Option<(bool, Entry)>, BadBlock> {
        if self.restarts == 0 {
            return Ok(None);
        }
        let mut at = self.restart(self.restart_before(key)?);
        let mut matched = 0;
        while at < self.entries_end {
            let entry = self.entry(at)?;
            at = entry.next;
            match entry.shared.cmp(&matched) {
                // This entry differs from `key` at the same byte as the previous entry, so it is
                // also less than `key`.
                std::cmp::Ordering::Greater => continue,
                // This entry exceeds the previous one within the bytes that matched `key`, so it is
                // greater than `key`.
                std::cmp::Ordering::Less => return Ok(Some((false, entry))),
                std::cmp::Ordering::Equal => {}
            }
            let (own, wanted) = (&self.body[entry.own_key.clone()], &key[matched..]);
            match own.cmp(wanted) {
                std::cmp::Ordering::Less => matched += shared_prefix(own, wanted),
                std::cmp::Ordering::Equal => return Ok(Some((true, entry))),
                std::cmp::Ordering::Greater => return Ok(Some((false, entry))),
            }
        }
        Ok(None)
    }

    /// Returns `None` if the key is not in the block, and `Some(None)` for a tombstone.
    pub fn find(&self, key: &[u8]) -> Result<Option<Option<Range<usize>>>, BadBlock> {
        Ok(self
            .lower_bound(key)?
            .filter(|(exact, _)| *exact)
            .map(|(_, entry)| entry.row))
    }

    /// The row of the first key not less than `key`.
    pub(crate) fn at_or_after(&self, key: &[u8]) -> Result<Option<Range<usize>>, BadBlock> {
        Ok(self.lower_bound(key)?.and_then(|(_, entry)| entry.row))
    }

    /// A cursor positioned before the first row.
    pub fn cursor(self) -> RowsCursor {
        RowsCursor {
            rows: self,
            key: Vec::new(),
            row: None,
            next: 0,
            on_row: false,
        }
    }
}

pub struct RowsCursor {
    rows: RowBlock,
    key: Vec<u8>,
    row: Option<Range<usize>>,
    next: usize,
    on_row: bool,
}

impl RowsCursor {
    /// A cursor without a block.
    pub fn empty() -> RowsCursor {
        RowBlock {
            body: Bytes::new(),
            entries_end: 0,
            restarts: 0,
        }
        .cursor()
    }

    /// Positions the cursor before the first row of another block. Reuses the key buffer.
    pub fn enter(&mut self, rows: RowBlock) {
        self.rows = rows;
        self.next = 0;
        self.on_row = false;
    }

    /// Leaves the block, so that the cursor is not on any row.
    pub(crate) fn enter_nothing(&mut self) {
        self.enter(RowBlock {
            body: Bytes::new(),
            entries_end: 0,
            restarts: 0,
        });
    }

    /// Moves to the first key not less than `key`. Returns false if the block has no such key.
    pub fn seek(&mut self, key: &[u8]) -> Result<bool, BadBlock> {
        self.on_row = false;
        let Some((_, entry)) = self.rows.lower_bound(key)? else {
            self.next = self.rows.entries_end;
            return Ok(false);
        };
        // The bytes that this entry shares with the previous one also match `key`.
        self.key.clear();
        self.key.extend_from_slice(&key[..entry.shared]);
        self.move_to(entry);
        Ok(true)
    }

    /// Returns false if there are no more rows.
    pub fn advance(&mut self) -> Result<bool, BadBlock> {
        self.on_row = false;
        if self.next >= self.rows.entries_end {
            return Ok(false);
        }
        let entry = self.rows.entry(self.next)?;
        if entry.shared > self.key.len() {
            return Err(BadBlock(format!(
                "entry at {} has a shared prefix longer than the previous key",
                self.next
            )));
        }
        self.key.truncate(entry.shared);
        self.move_to(entry);
        Ok(true)
    }

    /// `self.key` must hold the entry's shared prefix.
    fn move_to(&mut self, entry: Entry) {
        self.key.extend_from_slice(&self.rows.body[entry.own_key]);
        self.row = entry.row;
        self.next = entry.next;
        self.on_row = true;
    }

    pub(crate) fn on_row(&self) -> bool {
        self.on_row
    }

    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// `None` for a tombstone.
    pub fn row(&self) -> Option<&[u8]> {
        self.row.clone().map(|row| &self.rows.body[row])
    }

    /// Like `row`, but shares the block's memory.
    pub fn shared_row(&self) -> Option<Bytes> {
        self.row.clone().map(|row| self.rows.slice(row))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn block_lookups_and_seeks_match_a_model(
            model in proptest::collection::btree_map(
                proptest::collection::vec(0u8..4, 0..10),
                proptest::option::of(proptest::collection::vec(any::<u8>(), 0..20)), 0..200),
            asked in proptest::collection::vec(0u8..4, 0..10),
        ) {
            let model: BTreeMap<Vec<u8>, Option<Vec<u8>>> = model;
            let mut builder = RowsBuilder::default();
            for (key, row) in &model {
                builder.add(key, row.as_deref());
            }
            let len = builder.len();
            let rows = RowBlock::parse(Bytes::from(builder.finish())).unwrap();
            prop_assert_eq!(rows.body.len(), len);
            for (key, row) in &model {
                prop_assert_eq!(rows.find(key).unwrap().map(|r| r.map(|r| rows.slice(r).to_vec())), Some(row.clone()));
            }
            prop_assert_eq!(rows.find(&asked).unwrap().is_some(), model.contains_key(&asked));
            let mut cursor = rows.clone().cursor();
            let mut on = cursor.seek(&asked).unwrap();
            for (key, row) in model.range(asked.clone()..) {
                prop_assert!(on);
                prop_assert_eq!((cursor.key(), cursor.row()), (&key[..], row.as_deref()));
                on = cursor.advance().unwrap();
            }
            prop_assert!(!on);
            let first = model.range(asked.clone()..).next().and_then(|(_, row)| row.clone());
            prop_assert_eq!(rows.at_or_after(&asked).unwrap().map(|r| rows.slice(r).to_vec()), first);
        }

        /// Checksums normally catch corruption first, but a reader must not panic on any input.
        #[test]
        fn arbitrary_bytes_never_panic_a_reader(body in proptest::collection::vec(any::<u8>(), 0..200), key: Vec<u8>) {
            if let Ok(rows) = RowBlock::parse(Bytes::from(body)) {
                let _ = rows.find(&key);
                let mut cursor = rows.cursor();
                let _ = cursor.seek(&key);
                while let Ok(true) = cursor.advance() {}
            }
        }
    }
}
