//! Maps the bytes of a pack onto its fragments. No I/O.
//!
//! ```text
//!   pack        | cell 0 | cell 1 | cell 2 | cell 3 | 4 | 5 |      2+1: two full stripes and a short one
//!   slot 0      | cell 0 | cell 2 | 4 |
//!   slot 1      | cell 1 | cell 3 | 5 |
//!   slot 2      | parity | parity | p |
//!   a full cell | payload, CRC32C | payload, CRC32C | ...           blocks
//! ```
//! Always true: all fragments of a pack have the same length, and padding adds fewer than k bytes.

use std::ops::Range;

use crc_fast::{CrcAlgorithm, Digest};
use minikv_base::ids::PackId;
use minikv_base::types::content::Malformed;
use minikv_proto::row;

use crate::erasure::Scheme;

/// The default length of a block, including its checksum.
pub const BLOCK_BYTES: u32 = 64 << 10;
/// Blocks in a full cell.
pub const CELL_BLOCKS: u32 = 64;
/// The maximum number of blocks in one read or write, unless they are pages.
pub const BLOCKS_PER_READ: u64 = 16;
/// The length of a block in a pack that is appended to.
pub const PAGE_BLOCK_BYTES: u32 = 4096;
/// The maximum number of such blocks in a cell, and in one read or write.
const PAGES_PER_READ: u32 = 256;

pub(super) fn blocks_per_read(block_bytes: u32) -> u64 {
    if block_bytes == PAGE_BLOCK_BYTES {
        PAGES_PER_READ.into()
    } else {
        BLOCKS_PER_READ
    }
}

const CHECKSUM: usize = 4;
/// No run is this long. The limit keeps arithmetic on untrusted lengths from overflowing.
const MAX_LEN: u64 = 1 << 50;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PackLayout {
    pub scheme: Scheme,
    /// The total length of the runs.
    pub len: u64,
    block_bytes: u32,
    cell_blocks: u32,
}

/// Contiguous bytes of a pack within one data fragment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FragmentRange {
    pub slot: usize,
    /// At most as many as one read takes.
    pub blocks: Range<u64>,
    /// The bytes within the payload of these blocks.
    pub wanted: Range<usize>,
}

impl PackLayout {
    pub fn new(scheme: Scheme, len: u64, block_bytes: u32, cell_blocks: u32) -> Option<PackLayout> {
        let max_cell_blocks = blocks_per_read(block_bytes).max(CELL_BLOCKS.into());
        let is_valid = (1..=MAX_LEN).contains(&len)
            && (16..=BLOCK_BYTES).contains(&block_bytes)
            && (1..=max_cell_blocks).contains(&cell_blocks.into());
        is_valid.then_some(PackLayout {
            scheme,
            len,
            block_bytes,
            cell_blocks,
        })
    }

    pub fn of_row(layout: Option<&row::PackLayout>) -> Result<PackLayout, Malformed> {
        let parsed = layout.and_then(|layout| {
            let scheme = layout.scheme?;
            let scheme = Scheme::new(scheme.data as usize, scheme.parity as usize)?;
            PackLayout::new(scheme, layout.len, layout.block_bytes, layout.cell_blocks)
        });
        parsed.ok_or(Malformed("layout of a pack"))
    }

    pub fn to_row(&self) -> row::PackLayout {
        row::PackLayout {
            scheme: Some(row::Scheme {
                data: self.scheme.data() as u32,
                parity: self.scheme.parity() as u32,
            }),
            len: self.len,
            block_bytes: self.block_bytes,
            cell_blocks: self.cell_blocks,
        }
    }

    pub fn block_bytes(&self) -> u32 {
        self.block_bytes
    }

    pub(super) fn payload(&self) -> u64 {
        u64::from(self.block_bytes) - CHECKSUM as u64
    }

    /// Bytes of the pack in one block of every data slot.
    pub(super) fn bytes_per_block(&self) -> u64 {
        self.payload() * self.scheme.data() as u64
    }

    /// The same layout with this many whole blocks in each fragment.
    pub(super) fn with_blocks(&self, blocks: u64) -> PackLayout {
        PackLayout {
            len: blocks.saturating_mul(self.bytes_per_block()),
            ..*self
        }
    }

    fn full_cell(&self) -> u64 {
        self.payload() * u64::from(self.cell_blocks)
    }

    /// Bytes of the pack in a full stripe.
    pub fn full_stripe(&self) -> u64 {
        self.full_cell() * self.scheme.data() as u64
    }

    pub fn stripes(&self) -> u64 {
        self.len.div_ceil(self.full_stripe())
    }

    /// Bytes of the pack in this stripe.
    pub fn stripe_len(&self, stripe: u64) -> u64 {
        let rest = self.len.saturating_sub(stripe * self.full_stripe());
        rest.min(self.full_stripe())
    }

    /// The payload of each cell of this stripe.
    pub(super) fn cell_len(&self, stripe: u64) -> u64 {
        self.stripe_len(stripe).div_ceil(self.scheme.data() as u64)
    }

    /// The file offset of this stripe's cell.
    pub fn cell_offset(&self, stripe: u64) -> u64 {
        stripe * u64::from(self.cell_blocks) * u64::from(self.block_bytes)
    }

    fn fragment_payload(&self) -> u64 {
        let last = self.stripes() - 1;
        last * self.full_cell() + self.cell_len(last)
    }

    /// Blocks in each fragment.
    pub fn blocks(&self) -> u64 {
        self.fragment_payload().div_ceil(self.payload())
    }

    /// The length of a fragment file without its trailer.
    pub fn body_len(&self) -> u64 {
        self.fragment_payload() + self.blocks() * CHECKSUM as u64
    }

    /// Where these blocks are in a fragment file.
    pub fn file_range(&self, blocks: &Range<u64>) -> Range<u64> {
        let at = |block: u64| (block * u64::from(self.block_bytes)).min(self.body_len());
        at(blocks.start)..at(blocks.end)
    }

    /// All blocks of a fragment, one read at a time.
    pub fn block_ranges(&self) -> impl Iterator<Item = Range<u64>> + Send + use<> {
        let (blocks, per_read) = (self.blocks(), blocks_per_read(self.block_bytes));
        let starts = (0..blocks).step_by(per_read as usize);
        starts.map(move |first| first..blocks.min(first + per_read))
    }

    /// The reads that make up these bytes of a pack that was written as a whole, in order.
    pub fn locate(&self, range: Range<u64>) -> impl Iterator<Item = FragmentRange> + Send + use<> {
        self.locate_from(0, range)
    }

    /// Like `locate`, if the first stripe starts at this block of each file.
    pub(super) fn locate_from(
        &self,
        first_block: u64,
        range: Range<u64>,
    ) -> impl Iterator<Item = FragmentRange> + Send + use<> {
        let (layout, mut at, end) = (*self, range.start, range.end.min(self.len));
        std::iter::from_fn(move || {
            if at >= end {
                return None;
            }
            let (stripe, in_stripe) = (at / layout.full_stripe(), at % layout.full_stripe());
            let (cell, payload) = (layout.cell_len(stripe), layout.payload());
            let from = first_block * payload + stripe * layout.full_cell() + in_stripe % cell;
            let skip = from % payload;
            let len = (end - at)
                .min(cell - in_stripe % cell)
                .min(blocks_per_read(layout.block_bytes) * payload - skip);
            at += len;
            Some(FragmentRange {
                slot: (in_stripe / cell) as usize,
                blocks: from / payload..(from + len).div_ceil(payload),
                wanted: skip as usize..(skip + len) as usize,
            })
        })
    }
}

/// The checksums of one fragment's blocks. They cover the pack, the slot and the offset, so a block
/// in the wrong file or position fails verification.
#[derive(Clone, Copy, Debug)]
pub struct SlotBlocks {
    pub pack: PackId,
    pub slot: u8,
    pub block_bytes: u32,
}

impl SlotBlocks {
    fn checksum(&self, offset: u64, payload: &[u8]) -> [u8; CHECKSUM] {
        let PackId(pack) = self.pack;
        let mut seed = [0; 23];
        seed[..2].copy_from_slice(&pack.group.0.to_be_bytes());
        seed[2..6].copy_from_slice(&pack.incarnation.to_be_bytes());
        seed[6..14].copy_from_slice(&pack.index.to_be_bytes());
        seed[14] = self.slot;
        seed[15..].copy_from_slice(&offset.to_be_bytes());
        let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
        digest.update(&seed);
        digest.update(payload);
        (digest.finalize() as u32).to_be_bytes()
    }

    /// Fills in the checksums of the blocks that start at this file offset.
    pub fn stamp(&self, mut offset: u64, blocks: &mut [u8]) {
        for block in blocks.chunks_mut(self.block_bytes as usize) {
            if let Some((payload, stored)) = block.split_last_chunk_mut::<CHECKSUM>() {
                *stored = self.checksum(offset, payload);
            }
            offset += u64::from(self.block_bytes);
        }
    }

    /// Verifies the blocks that start at this file offset. Returns the offset of the first corrupt
    /// one.
    pub fn verify(&self, mut offset: u64, blocks: &[u8]) -> Result<(), u64> {
        minikv_base::planted!("fragment-blocks-not-verified" => return Ok(()));
        for block in blocks.chunks(self.block_bytes as usize) {
            match block.split_last_chunk::<CHECKSUM>() {
                Some((payload, stored)) if *stored == self.checksum(offset, payload) => {}
                _ => return Err(offset),
            }
            offset += u64::from(self.block_bytes);
        }
        Ok(())
    }

    /// Moves the payloads together, over the checksums, and returns them.
    pub fn strip<'a>(&self, blocks: &'a mut [u8]) -> &'a [u8] {
        let (block, mut kept) = (self.block_bytes as usize, 0);
        for start in (0..blocks.len()).step_by(block) {
            let end = (start + block).min(blocks.len());
            let payload = start..end.saturating_sub(CHECKSUM).max(start);
            let len = payload.len();
            if start != kept {
                blocks.copy_within(payload, kept);
            }
            kept += len;
        }
        &blocks[..kept]
    }
}
