//! Encrypts the files of a backup in blocks, so that a range can be read with one request.
//!
//! ```text
//!   plain    | 64 KiB              | 64 KiB              | rest, possibly empty |
//!   stored   | salt | 64 KiB | tag | salt | 64 KiB | tag | salt | rest | tag    |
//! ```
//! Always true:
//! * each write of a file has its own key, derived from the file's name and a random salt, so no
//!   nonce repeats;
//! * only the last block is short, so a reader recognizes the end without knowing the length;
//! * bytes of a block that fails authentication are never returned.
//!
//! Elsewhere: the password (`key_file`), the format (`docs/internals/formats/backup-encryption.md`).

mod key_file;
#[cfg(test)]
mod tests;

use std::ops::Range;

use bytes::Bytes;
pub use key_file::{KeyFile, KeyFileError};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use zeroize::Zeroizing;

use super::keys::KeySalt;
use super::pieces::nonce;

const BLOCK: usize = 64 << 10;
const SALT: usize = size_of::<KeySalt>();
const TAG: usize = 16;
const OVERHEAD: usize = SALT + TAG;
const STORED_BLOCK: usize = BLOCK + OVERHEAD;

/// The range that reads a file to its end.
pub const WHOLE_FILE: Range<u64> = 0..u64::MAX;

pub fn stored_len(plain: usize) -> usize {
    plain + OVERHEAD * (plain / BLOCK + 1)
}

/// The inverse of `stored_len`.
pub fn plain_len(stored: u64) -> u64 {
    stored.saturating_sub(OVERHEAD as u64 * (stored / STORED_BLOCK as u64 + 1))
}

/// The stored bytes that a range needs. They include the block at `range.end`, so that reading the
/// last byte of a file also authenticates its end.
pub fn stored_range(range: &Range<u64>) -> Range<u64> {
    let offset = |block: u64| block.saturating_mul(STORED_BLOCK as u64);
    offset(range.start / BLOCK as u64)..offset(range.end / BLOCK as u64 + 1)
}

/// A range of a file, in which some blocks may have failed authentication.
pub struct CheckedBytes {
    bytes: Bytes,
    damaged: Vec<Range<usize>>,
}

impl CheckedBytes {
    /// For a file that is not encrypted.
    pub fn plain(bytes: Bytes) -> CheckedBytes {
        let damaged = Vec::new();
        CheckedBytes { bytes, damaged }
    }

    /// All bytes, unless a block is damaged or the file was truncated.
    pub fn whole(&self) -> Option<Bytes> {
        self.damaged.is_empty().then(|| self.bytes.clone())
    }

    /// `None` if any byte of the part is damaged or missing.
    pub fn part(&self, part: Range<usize>) -> Option<Bytes> {
        let overlaps = |bad: &Range<usize>| bad.start.max(part.start) < bad.end.min(part.end);
        let is_intact = part.end <= self.bytes.len() && !self.damaged.iter().any(overlaps);
        is_intact.then(|| self.bytes.slice(part))
    }
}

/// The key of one backup destination.
pub struct BackupKey(Zeroizing<[u8; 32]>);

impl BackupKey {
    pub fn generate(fill_randomly: impl FnOnce(&mut [u8])) -> BackupKey {
        let mut key = Zeroizing::new([0_u8; 32]);
        fill_randomly(&mut key[..]);
        BackupKey(key)
    }

    fn of_file(&self, name: &str, salt: &KeySalt) -> LessSafeKey {
        let root = Salt::new(HKDF_SHA256, salt).extract(&self.0[..]);
        let purpose: [&[u8]; 2] = [b"minikv backup file 1", name.as_bytes()];
        let derived = root.expand(&purpose, &AES_256_GCM);
        LessSafeKey::new(UnboundKey::from(
            derived.expect("32 bytes are within HKDF-SHA256's limit of 8160"),
        ))
    }

    /// Encrypts in place if the buffer's capacity is at least `stored_len`. `salt`: random, used once.
    pub fn encrypt(&self, name: &str, salt: &KeySalt, mut buffer: Vec<u8>) -> Vec<u8> {
        let (key, len) = (self.of_file(name, salt), buffer.len());
        buffer.reserve_exact(stored_len(len) - len);
        buffer.resize(stored_len(len), 0);
        // Backwards, so that a block never moves onto one that is still to be encrypted.
        for number in (0..=len / BLOCK).rev() {
            let (from, to) = (number * BLOCK, number * STORED_BLOCK);
            let size = BLOCK.min(len - from);
            buffer.copy_within(from..from + size, to + SALT);
            let block = &mut buffer[to..to + size + OVERHEAD];
            block[..SALT].copy_from_slice(salt);
            let (content, end) = block[SALT..].split_at_mut(size);
            let nonce = nonce(number as u64, size < BLOCK);
            let tag = key.seal_in_place_separate_tag(nonce, Aad::empty(), content);
            end.copy_from_slice(tag.expect("a block is within AES-GCM's limit").as_ref());
        }
        buffer
    }

    /// Decrypts in place what was read from `stored_range(range)`. Returns fewer bytes if the file
    /// ends before the range does.
    pub fn decrypt(&self, name: &str, range: &Range<u64>, mut buffer: Vec<u8>) -> CheckedBytes {
        let mut reader = FileReader {
            key: self,
            name,
            authenticated: None,
        };
        let skipped = (range.start % BLOCK as u64) as usize;
        let (mut start, mut len, mut damaged) = (0_usize, 0_usize, Vec::new());
        for number in range.start / BLOCK as u64..=range.end / BLOCK as u64 {
            let end = buffer.len().min(start + STORED_BLOCK);
            let size = (end - start).saturating_sub(OVERHEAD);
            let nonce = nonce(number, size < BLOCK);
            if end - start < OVERHEAD || !reader.open(nonce, &mut buffer[len..end], start - len) {
                damaged.push(len.saturating_sub(skipped)..(len + size).saturating_sub(skipped));
            }
            (start, len) = (end, len + size);
            if size < BLOCK {
                break;
            }
        }
        let mut bytes = Bytes::from(buffer).slice(skipped.min(len)..len);
        let wanted = range.end.saturating_sub(range.start);
        bytes.truncate(usize::try_from(wanted).unwrap_or(usize::MAX));
        CheckedBytes { bytes, damaged }
    }
}

struct FileReader<'a> {
    key: &'a BackupKey,
    name: &'a str,
    /// From the first intact block. A block with another salt is from another write of the file.
    authenticated: Option<(KeySalt, LessSafeKey)>,
}

impl FileReader<'_> {
    /// Decrypts the block at `buffer[start..]` to the beginning of the buffer. Returns whether it is
    /// intact.
    fn open(&mut self, nonce: Nonce, buffer: &mut [u8], start: usize) -> bool {
        let mut salt = [0; SALT];
        salt.copy_from_slice(&buffer[start..start + SALT]);
        let open = |key: &LessSafeKey| {
            key.open_within(nonce, Aad::empty(), buffer, start + SALT..)
                .is_ok()
        };
        if let Some((expected, key)) = &self.authenticated {
            return salt == *expected && open(key);
        }
        let key = self.key.of_file(self.name, &salt);
        self.authenticated = open(&key).then_some((salt, key));
        self.authenticated.is_some()
    }
}
