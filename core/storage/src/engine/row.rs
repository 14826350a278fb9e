//! A row or tombstone in memory.

use std::sync::Arc;

/// Overhead of the allocator and of the counters of an `Arc`.
const ROW_COST: usize = 16 + 8;
/// Bit of the length word that marks a tombstone.
const TOMBSTONE: u32 = 1 << 31;
const WORD: usize = 4;

/// Key and value in one dedicated allocation. A slice of a request's buffer would keep the whole
/// buffer in memory.
#[derive(Clone)]
pub struct MemtableRow(Arc<[u8]>);

impl MemtableRow {
    /// Creates a row, or a tombstone if `value` is `None`. Reusing `scratch` across calls saves an
    /// allocation.
    pub fn new(key: &[u8], value: Option<&[u8]>, scratch: &mut Vec<u8>) -> MemtableRow {
        assert!(
            key.len() < TOMBSTONE as usize,
            "key too long: {} bytes",
            key.len()
        );
        scratch.clear();
        let mark = if value.is_some() { 0 } else { TOMBSTONE };
        scratch.extend_from_slice(&(key.len() as u32 | mark).to_ne_bytes());
        scratch.extend_from_slice(key);
        scratch.extend_from_slice(value.unwrap_or_default());
        MemtableRow(Arc::from(&scratch[..]))
    }

    /// Replaces the value in place, if the length stays the same and nothing shares this row.
    pub(super) fn try_overwrite(&mut self, value: &[u8]) -> bool {
        if self.value().is_some_and(|old| old.len() == value.len())
            && let Some(bytes) = Arc::get_mut(&mut self.0)
        {
            let start = bytes.len() - value.len();
            bytes[start..].copy_from_slice(value);
            return true;
        }
        false
    }

    fn word(&self) -> u32 {
        let mut word = [0; WORD];
        word.copy_from_slice(&self.0[..WORD]);
        u32::from_ne_bytes(word)
    }

    pub fn key(&self) -> &[u8] {
        &self.0[WORD..WORD + (self.word() & !TOMBSTONE) as usize]
    }

    /// `None` for a tombstone.
    pub fn value(&self) -> Option<&[u8]> {
        let word = self.word();
        (word & TOMBSTONE == 0).then(|| &self.0[WORD + word as usize..])
    }

    /// Bytes in memory.
    pub fn cost(&self) -> usize {
        self.0.len() + ROW_COST
    }
}

/// Length of the longest common prefix.
pub(crate) fn shared_prefix(a: &[u8], b: &[u8]) -> usize {
    let words = a.as_chunks::<8>().0.iter().zip(b.as_chunks::<8>().0);
    let mut shared = 0;
    for (x, y) in words {
        let differ = u64::from_le_bytes(*x) ^ u64::from_le_bytes(*y);
        if differ != 0 {
            return shared + differ.trailing_zeros() as usize / 8;
        }
        shared += 8;
    }
    let rest = a[shared..].iter().zip(&b[shared..]);
    shared + rest.take_while(|(x, y)| x == y).count()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn shared_prefix_ends_where_two_keys_differ(
            a in proptest::collection::vec(0u8..2, 0..40), b in proptest::collection::vec(0u8..2, 0..40), cut in 0usize..40,
        ) {
            let b = [&a[..cut.min(a.len())], &b].concat();
            let shared = shared_prefix(&a, &b);
            prop_assert_eq!(&a[..shared], &b[..shared]);
            prop_assert!(a.len() == shared || b.len() == shared || a[shared] != b[shared]);
        }
    }
}
