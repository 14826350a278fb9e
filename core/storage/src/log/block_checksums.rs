//! Checksums within a frame, so that a reader can verify a part of it. No I/O.
//!
//! ```text
//!   payload  | block 0 | block 1  | block 2 |        16 KiB each; the last one may be shorter
//!   head     | CRC(0)  | CRC(0,1) | CRC(0,1,2) |     the running CRC after each block
//! ```
//! Writing and verifying a whole frame still take one pass, because the last running CRC is the
//! payload's. A reader of some blocks resumes from the CRC before them.
//!
//! Always true: a frame is complete without its head. If that is absent or damaged, the frame is read
//! as a whole.

use std::ops::Range;

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};

/// Part of the format.
pub(super) const BLOCK: u32 = 16 << 10;
const CRC_LEN: u32 = 4;

/// Returns the CRC of a frame and its head.
pub(super) fn compute(payload: &[u8]) -> (u32, Bytes) {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    let mut head = Vec::with_capacity(head_len(payload.len() as u32) as usize);
    for block in payload.chunks(BLOCK as usize) {
        digest.update(block);
        head.extend_from_slice(&(digest.finalize() as u32).to_le_bytes());
    }
    (digest.finalize() as u32, head.into())
}

pub(super) fn head_len(frame_len: u32) -> u32 {
    frame_len.div_ceil(BLOCK) * CRC_LEN
}

/// The bytes of the blocks that hold `wanted`. Returns `None` if it is empty or exceeds the frame, or if
/// one read of the whole frame is cheaper.
pub(super) fn covering(wanted: &Range<u32>, frame_len: u32) -> Option<Range<u32>> {
    if wanted.is_empty() || wanted.end > frame_len {
        return None;
    }
    let start = wanted.start / BLOCK * BLOCK;
    let end = wanted.end.checked_next_multiple_of(BLOCK)?.min(frame_len);
    (end - start <= frame_len / 4 * 3).then_some(start..end)
}

/// Whether `bytes` are the `blocks` of the frame with this head.
pub(super) fn verify(head: &[u8], blocks: &Range<u32>, bytes: &[u8]) -> bool {
    let crcs = head.as_chunks::<{ CRC_LEN as usize }>().0;
    let crc_up_to = |offset: u32| match offset.div_ceil(BLOCK).checked_sub(1) {
        Some(block) => crcs.get(block as usize).copied().map(u32::from_le_bytes),
        None => Some(0),
    };
    let (Some(before), Some(after)) = (crc_up_to(blocks.start), crc_up_to(blocks.end)) else {
        return false;
    };
    // A CRC-32C is the complement of the state that it was computed from.
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, u64::from(!before));
    digest.update(bytes);
    bytes.len() == blocks.len() && digest.finalize() as u32 == after
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::checksum::crc32c;

    #[test]
    fn blocks_verify_only_at_their_own_offset() {
        let payload: Vec<u8> = (0..3 * BLOCK + 5).map(|at| (at % 251) as u8).collect();
        let (crc, head) = compute(&payload);
        assert_eq!(crc, crc32c(&payload));
        let edges = [0, BLOCK, 2 * BLOCK, 3 * BLOCK, 3 * BLOCK + 5];
        let pairs = edges.iter().flat_map(|from| edges.map(|to| *from..to));
        let ranges: Vec<_> = pairs.filter(|range| !range.is_empty()).collect();
        for blocks in &ranges {
            for read in &ranges {
                let bytes = &payload[read.start as usize..read.end as usize];
                assert_eq!(verify(&head, blocks, bytes), blocks == read);
                assert!(!verify(&[], blocks, bytes));
            }
        }
    }

    #[test]
    fn only_a_small_valid_range_is_read_in_blocks() {
        let len = 8 * BLOCK + 5;
        assert_eq!(covering(&(BLOCK - 1..BLOCK + 1), len), Some(0..2 * BLOCK));
        assert_eq!(covering(&(len - 1..len), len), Some(8 * BLOCK..len));
        for wanted in [0..len, 1..len - 1, 7..7, len - 1..len + 1, 0..u32::MAX] {
            assert_eq!(covering(&wanted, len), None, "{wanted:?}");
        }
    }
}
