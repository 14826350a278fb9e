//! A block: the unit in which SSTables are read, verified and cached.
//!
//! ```text
//!   | magic | crc32c | run number | run nonce | offset | length | kind, codec, 0 | body ...
//! ```
//! Always true:
//! * a block records its SSTable and its offset, so a misdirected read or write is detected;
//! * the checksum covers every byte after it.
//!
//! Elsewhere: bodies that hold rows (`row_block`), the blocks of an SSTable (`sstable`, `sstable_writer`), the
//! byte layout ([runs.md](../../../../docs/internals/formats/runs.md)).

use std::fmt;

use bytes::Bytes;
use crc_fast::CrcAlgorithm;

/// Bytes before the body.
pub const HEADER: usize = 40;
const MAGIC: u32 = u32::from_le_bytes(*b"mkr1");
/// The first byte after the checksum.
const CHECKED_FROM: usize = 8;

/// Identifies an SSTable and is never reused. The number alone can be reused: after a crash that
/// precedes the manifest update, the next SSTable gets the same number while blocks of the earlier
/// one may still be on disk.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SstableId {
    /// Increases within a store.
    pub number: u64,
    /// Random.
    pub nonce: u64,
}

impl fmt::Display for SstableId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{:016x}", self.number, self.nonce)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum BlockKind {
    /// Rows.
    Data = 1,
    /// Last keys and locations of data blocks.
    Index = 2,
    /// Last keys and locations of index and filter blocks.
    Root = 3,
    /// A bloom filter over the rows below one index block.
    Filter = 4,
    /// The last block of an SSTable.
    Footer = 5,
}

/// Why some bytes are not the expected block.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct BadBlock(pub String);

/// The little-endian number at `at`, or 0 if `bytes` is too short.
pub fn u32_at(bytes: &[u8], at: usize) -> u32 {
    bytes
        .get(at..at + 4)
        .and_then(|b| b.try_into().ok())
        .map_or(0, u32::from_le_bytes)
}

/// The little-endian number at `at`, or 0 if `bytes` is too short.
pub fn u64_at(bytes: &[u8], at: usize) -> u64 {
    bytes
        .get(at..at + 8)
        .and_then(|b| b.try_into().ok())
        .map_or(0, u64::from_le_bytes)
}

pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

/// Prepends the header to a body.
pub fn seal(kind: BlockKind, sstable: SstableId, offset: u64, body: &[u8]) -> Bytes {
    let mut block = Vec::with_capacity(HEADER + body.len());
    block.extend_from_slice(&MAGIC.to_le_bytes());
    block.extend_from_slice(&[0; 4]);
    block.extend_from_slice(&sstable.number.to_le_bytes());
    block.extend_from_slice(&sstable.nonce.to_le_bytes());
    block.extend_from_slice(&offset.to_le_bytes());
    block.extend_from_slice(&(body.len() as u32).to_le_bytes());
    block.extend_from_slice(&[kind as u8, 0, 0, 0]);
    block.extend_from_slice(body);
    let crc = crc32c(&block[CHECKED_FROM..]);
    block[4..8].copy_from_slice(&crc.to_le_bytes());
    Bytes::from(block)
}

/// Checks a whole block and returns its body.
pub(crate) fn unseal(
    kind: BlockKind,
    sstable: SstableId,
    offset: u64,
    block: &Bytes,
) -> Result<Bytes, BadBlock> {
    let bad = |what: String| Err(BadBlock(format!("block at {offset}: {what}")));
    if block.len() < HEADER {
        return bad(format!("truncated to {} bytes", block.len()));
    }
    let found = u32_at(block, 0);
    if found != MAGIC {
        return bad(format!("invalid magic number {found:#010x}"));
    }
    if crc32c(&block[CHECKED_FROM..]) != u32_at(block, 4) {
        return bad("checksum mismatch".into());
    }
    let owner = SstableId {
        number: u64_at(block, 8),
        nonce: u64_at(block, 16),
    };
    if owner != sstable || u64_at(block, 24) != offset {
        return bad(format!(
            "misplaced block: it belongs at offset {} of SSTable {owner}",
            u64_at(block, 24)
        ));
    }
    if u32_at(block, 32) as usize != block.len() - HEADER
        || block[36] != kind as u8
        || block[37] != 0
    {
        return bad(format!(
            "unexpected header: {} bytes, kind {}, codec {}",
            u32_at(block, 32),
            block[36],
            block[37]
        ));
    }
    Ok(block.slice(HEADER..))
}

/// The kind and total length of the block that starts with this header. Not verified, but
/// sufficient for walking a file.
pub fn peek(header: &[u8]) -> Option<(BlockKind, usize)> {
    if header.len() < HEADER || u32_at(header, 0) != MAGIC {
        return None;
    }
    let kind = match header[36] {
        1 => BlockKind::Data,
        2 => BlockKind::Index,
        3 => BlockKind::Root,
        4 => BlockKind::Filter,
        5 => BlockKind::Footer,
        _ => return None,
    };
    Some((kind, HEADER + u32_at(header, 32) as usize))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const RUN: SstableId = SstableId {
        number: 7,
        nonce: 0xfeed,
    };

    /// Any flipped bit or misplaced block is detected.
    #[test]
    fn flipped_or_misplaced_block_is_detected() {
        let block = seal(BlockKind::Data, RUN, 4096, b"body");
        assert_eq!(
            unseal(BlockKind::Data, RUN, 4096, &block).unwrap(),
            &b"body"[..]
        );
        for bit in 0..block.len() * 8 {
            let mut bad = block.to_vec();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(
                unseal(BlockKind::Data, RUN, 4096, &Bytes::from(bad)).is_err(),
                "bit {bit}"
            );
        }
        assert!(unseal(BlockKind::Data, RUN, 0, &block).is_err());
        assert!(unseal(BlockKind::Index, RUN, 4096, &block).is_err());
        assert!(
            unseal(
                BlockKind::Data,
                SstableId {
                    number: 7,
                    nonce: 0
                },
                4096,
                &block
            )
            .is_err()
        );
        assert!(unseal(BlockKind::Data, RUN, 4096, &block.slice(..block.len() - 1)).is_err());
    }
}
