//! Remembers the results of repeated lookups in one set of SSTables.
//!
//! Every write reads a few rows that hardly ever change, such as those of its shard and its bucket. After
//! a checkpoint they are no longer in the memtable. A set is immutable, so a result is never outdated.
//!
//! Always true:
//! * a key is stored only after two consecutive lookups in its slot, so keys that are read once cost
//!   no allocation and evict nothing;
//! * at most `SLOTS` rows of `MAX_BYTES` are stored. They are copies, and keep no block in memory.

use bytes::Bytes;
use parking_lot::Mutex;

use super::EngineError;
use super::filter::KeyHash;

const SLOTS: usize = 256;
/// Of a key and its value together.
const MAX_BYTES: usize = 128;

/// `None` if no SSTable has the key, and `Some(None)` for a tombstone.
pub(super) type Found = Option<Option<Bytes>>;

pub(super) struct HotRows(Box<[Mutex<Slot>]>);

#[derive(Default)]
struct Slot {
    row: Option<Box<(Vec<u8>, Found)>>,
    /// Part of the hash of the previous lookup's key.
    previous: u32,
}

impl Default for HotRows {
    fn default() -> HotRows {
        HotRows((0..SLOTS).map(|_| Mutex::default()).collect())
    }
}

impl HotRows {
    /// Calls `read` unless its result is remembered.
    pub(super) fn find(
        &self,
        key: &[u8],
        hash: KeyHash,
        read: impl FnOnce() -> Result<Found, EngineError>,
    ) -> Result<Found, EngineError> {
        let slot = &self.0[hash.short() as usize % SLOTS];
        let is_repeated = {
            let mut slot = slot.lock();
            let previous = std::mem::replace(&mut slot.previous, hash.short());
            match slot.row.as_deref() {
                Some((known, found)) if known == key => return Ok(found.clone()),
                _ => previous == hash.short(),
            }
        };
        let found = read()?;
        let value = found.as_ref().map(Option::as_deref);
        if is_repeated && key.len() + value.flatten().map_or(0, <[u8]>::len) <= MAX_BYTES {
            let copy = value.map(|value| value.map(Bytes::copy_from_slice));
            slot.lock().row = Some(Box::new((key.to_vec(), copy)));
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Looks up a key with the hash of `hashed`. Returns whether the SSTables were read.
    fn reads(rows: &HotRows, key: &[u8], hashed: &[u8], stored: &Found) -> bool {
        let mut has_read = false;
        let found = rows.find(key, KeyHash::of(hashed), || {
            has_read = true;
            Ok(stored.clone())
        });
        assert_eq!(&found.unwrap(), stored);
        has_read
    }

    #[test]
    fn short_row_is_remembered_after_its_second_lookup() {
        let row = |len| Some(Some(Bytes::from(vec![7; len])));
        for (stored, is_long) in [
            (None, false),
            (Some(None), false),
            (row(9), false),
            (row(MAX_BYTES), true),
        ] {
            let rows = HotRows::default();
            let lookups = [(); 3].map(|()| reads(&rows, b"key", b"key", &stored));
            assert_eq!(lookups, [true, true, is_long]);
        }
    }

    #[test]
    fn keys_with_the_same_hash_get_their_own_rows() {
        let rows = HotRows::default();
        for key in ["a", "a", "a", "b", "b", "a"] {
            reads(&rows, key.as_bytes(), b"same", &Some(Some(key.into())));
        }
    }

    #[test]
    fn keys_that_are_read_once_evict_nothing() {
        let rows = HotRows::default();
        let read = |key: &[u8]| reads(&rows, key, key, &None);
        assert!(read(b"hot") && read(b"hot"));
        assert!((0..10 * SLOTS).all(|number| read(&number.to_be_bytes())));
        assert!(!read(b"hot"));
    }
}
