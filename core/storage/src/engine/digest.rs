//! The digest of a state: the sum mod 2^128 of a 128-bit hash of every live row.
//!
//! Two replicas with the same digest at the same applied mark have the same rows. Row order does
//! not matter, so each write adds the hash of the new row and subtracts that of the old one. A scan
//! can recompute the digest at any time.
//!
//! The engine reads the old rows itself, unless the batch has `digest_delta`. For keys in the
//! newest memtable this is free, because inserting returns the old row. Other keys are looked up,
//! which bloom filters make cheap.

use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::{EngineError, View};

/// Rows up to this size, which is most of them, are copied to the stack and hashed in one call.
const ON_STACK: usize = 1024;

/// xxh3-128 (seed 0) of the key's length (u32 LE), the key and the row. Without the length, moving
/// bytes from the row to the key would not change the hash.
pub fn row_hash(key: &[u8], row: &[u8]) -> u128 {
    let key_len = (key.len() as u32).to_le_bytes();
    let parts: [&[u8]; 3] = [&key_len, key, row];
    let total = key_len.len() + key.len() + row.len();
    if total <= ON_STACK {
        let mut buffer = [0u8; ON_STACK];
        let mut at = 0;
        for part in parts {
            buffer[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        }
        return xxh3_128(&buffer[..total]);
    }
    let mut hasher = Xxh3::new();
    parts.iter().for_each(|part| hasher.update(part));
    hasher.digest128()
}

/// How a digest changes when `old` under `key` becomes `new`.
pub fn delta(key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) -> u128 {
    let plus = new.map_or(0, |row| row_hash(key, row));
    let minus = old.map_or(0, |row| row_hash(key, row));
    plus.wrapping_sub(minus)
}

/// Computes the digest by reading all rows.
pub fn recompute(view: &dyn View) -> Result<u128, EngineError> {
    let mut sum = 0u128;
    for row in view.scan(&[], &[]) {
        let (key, row) = row?;
        sum = sum.wrapping_add(row_hash(&key, &row));
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Replicas of different versions compare digests, so the hash is part of the format.
    #[test]
    fn row_hash_never_changes() {
        assert_eq!(row_hash(b"key", b"row"), xxh3_128(b"\x03\0\0\0keyrow"));
        assert_eq!(row_hash(b"", b""), xxh3_128(&[0; 4]));
        assert_ne!(row_hash(b"ab", b"c"), row_hash(b"a", b"bc"));
    }

    /// Both ways of hashing agree, whatever the row's length.
    #[test]
    fn long_rows_hash_like_short_ones() {
        for len in [0, 1, 1000, 1016, 1017, 1018, 5000] {
            let (key, row) = (b"key", vec![9u8; len]);
            let whole = [&3u32.to_le_bytes()[..], key, &row].concat();
            assert_eq!(row_hash(key, &row), xxh3_128(&whole));
        }
    }
}
