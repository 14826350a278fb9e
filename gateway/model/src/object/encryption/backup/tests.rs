#![allow(clippy::unwrap_used)]

use sha2::{Digest, Sha256};

use super::*;
use crate::object::etag::hex;

const NAME: &str = "data/20270101T000000Z-00000000/0.pack";
const GOLDEN_KEY_FILE: &[u8] = include_bytes!("golden.key");

fn key() -> BackupKey {
    BackupKey::generate(|bytes| bytes.fill(7))
}

fn content(len: usize) -> Vec<u8> {
    (0..len).map(|at| (at % 251) as u8).collect()
}

fn encrypted(len: usize) -> Vec<u8> {
    key().encrypt(NAME, &[1; 32], content(len))
}

fn read(stored: &[u8], range: &Range<u64>) -> CheckedBytes {
    let Range { start, end } = stored_range(range);
    let [start, end] = [start, end].map(|at| at.min(stored.len() as u64) as usize);
    key().decrypt(NAME, range, stored[start..end].to_vec())
}

#[test]
fn every_range_returns_its_plain_bytes() {
    let edges = [0, 1, BLOCK - 1, BLOCK, BLOCK + 1, 2 * BLOCK, 2 * BLOCK + 9];
    for len in edges {
        let (plain, stored) = (content(len), encrypted(len));
        assert_eq!(plain_len(stored.len() as u64), len as u64);
        assert_eq!(read(&stored, &WHOLE_FILE).whole().unwrap(), plain);
        for start in edges.into_iter().filter(|start| *start <= len) {
            for end in edges.into_iter().filter(|end| *end >= start) {
                let found = read(&stored, &(start as u64..end as u64)).whole().unwrap();
                assert!(found[..] == plain[start..end.min(len)], "{start}..{end}");
            }
        }
    }
}

#[test]
fn changed_moved_or_missing_blocks_are_detected() {
    let stored = encrypted(2 * BLOCK);
    let (first, rest) = stored.split_at(STORED_BLOCK);
    let (second, last) = rest.split_at(STORED_BLOCK);
    let rewritten = key().encrypt(NAME, &[2; 32], content(2 * BLOCK));
    let other_key = BackupKey::generate(|bytes| bytes.fill(8));
    let mut changed = vec![
        Vec::new(),
        first.to_vec(),
        [first, second].concat(),
        [first, last].concat(),
        [second, first, last].concat(),
        [first, &rewritten[STORED_BLOCK..]].concat(),
        [&stored[..], &b"x"[..]].concat(),
        stored[..stored.len() - 1].to_vec(),
        key().encrypt("another name", &[1; 32], content(2 * BLOCK)),
        other_key.encrypt(NAME, &[1; 32], content(2 * BLOCK)),
    ];
    for at in [0, SALT, STORED_BLOCK - 1, STORED_BLOCK, stored.len() - 1] {
        let mut flipped = stored.clone();
        flipped[at] ^= 1;
        changed.push(flipped);
    }
    for (at, stored) in changed.iter().enumerate() {
        for range in [WHOLE_FILE, 0..2 * BLOCK as u64] {
            assert!(read(stored, &range).whole().is_none(), "{at}");
        }
    }
}

#[test]
fn damage_is_limited_to_its_block() {
    let (plain, mut stored) = (content(3 * BLOCK), encrypted(3 * BLOCK));
    stored[0] ^= 1;
    stored[2 * STORED_BLOCK + 99] ^= 1;
    let found = read(&stored, &(10..3 * BLOCK as u64));
    let second = BLOCK - 10..2 * BLOCK - 10;
    assert!(found.part(second.start - 1..second.end).is_none());
    assert!(found.part(second.start..second.end + 1).is_none());
    assert!(found.part(second).unwrap()[..] == plain[BLOCK..2 * BLOCK]);
}

#[test]
fn golden_files_are_reproduced_and_opened() {
    let file = KeyFile::parse(GOLDEN_KEY_FILE).unwrap();
    assert_eq!(KeyFile::wrap(&key(), "golden", [3; 32]), file);
    assert_eq!(file.encode(), GOLDEN_KEY_FILE);
    assert!(file.unlock("Golden").is_none());
    let unlocked = file.unlock("golden").unwrap();
    let stored = unlocked.encrypt(NAME, &[1; 32], content(BLOCK + 5));
    assert_eq!(
        hex(&Sha256::digest(&stored)),
        "d1142de3cc0d74e6845aa0dc7b65ad5ef2b7a8517c084e9dbb203e41f5db5101"
    );
}

#[test]
fn damaged_key_file_never_looks_like_a_wrong_password() {
    for at in 0..GOLDEN_KEY_FILE.len() {
        let mut flipped = GOLDEN_KEY_FILE.to_vec();
        flipped[at] ^= 1;
        for bytes in [&flipped[..], &GOLDEN_KEY_FILE[..at]] {
            assert_eq!(KeyFile::parse(bytes), Err(KeyFileError::Damaged));
        }
    }
}

#[test]
fn key_file_with_a_newer_format_or_an_excessive_cost_is_refused() {
    let memory = (128 << 10) + 1;
    for (at, value) in [(8, 2), (12, memory), (16, 17), (16, 0), (20, u32::MAX)] {
        let mut bytes = GOLDEN_KEY_FILE[..GOLDEN_KEY_FILE.len() - 32].to_vec();
        bytes[at..at + 4].copy_from_slice(&u32::to_be_bytes(value));
        let checksum = Sha256::digest(&bytes);
        bytes.extend_from_slice(&checksum[..]);
        assert_eq!(KeyFile::parse(&bytes), Err(KeyFileError::Unsupported));
    }
}
