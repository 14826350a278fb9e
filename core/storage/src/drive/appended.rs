//! The layout of a pack that grows by one run at a time. No I/O.
//!
//! ```text
//!   slot 0   | cell | cell | c || cell | c |       each run is striped on its own, and its last
//!   slot 1   | cell | cell | cF|| cell | cF|       stripe has shorter cells
//!   slot 2   | parity ...      || parity   |       F: zeros up to a whole block, then the footer
//! ```
//! Always true:
//! * a file consists of whole blocks of one page, so an append rewrites no byte of an earlier run;
//! * the blocks at one offset of all files form a code word, whichever run they belong to. Scrubs,
//!   rebuilds and degraded reads therefore need not know where runs begin.
//!
//! Elsewhere: writing the blocks (`append`).

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use minikv_base::ids::{GroupId, StageId, VShard};
use minikv_base::types::content::{ChunkRun, Malformed};

use super::layout::{FragmentRange, PAGE_BLOCK_BYTES, PackLayout};
use crate::erasure::Scheme;

const FOOTER_LEN: usize = 48;
const FORMAT: u32 = 1;
const MAGIC: &[u8; 8] = b"minikvAR";

/// Where one run is stored in the files of its pack.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AppendedRun {
    /// The layout that the run, its padding and its footer would have as a pack of their own.
    pub layout: PackLayout,
    first_block: u64,
    len: u64,
}

impl AppendedRun {
    /// The layout of a new pack, which has no run yet. A layout cannot be empty, so it has one block.
    pub fn first_layout(scheme: Scheme, cell_blocks: u32) -> Option<PackLayout> {
        let layout = PackLayout::new(scheme, 1, PAGE_BLOCK_BYTES, cell_blocks)?;
        Some(layout.with_blocks(1))
    }

    /// A run of `len` bytes that starts at this block of each file.
    pub fn new(pack: &PackLayout, first_block: u64, len: u64) -> AppendedRun {
        let blocks = len
            .saturating_add(FOOTER_LEN as u64)
            .div_ceil(pack.bytes_per_block());
        AppendedRun {
            layout: pack.with_blocks(blocks),
            first_block,
            len,
        }
    }

    /// The run that an extent with this offset describes.
    pub fn at_offset(pack: &PackLayout, offset: u64, len: u64) -> AppendedRun {
        AppendedRun::new(pack, offset / pack.bytes_per_block(), len)
    }

    /// The offset in the run's extent: the length of the pack before it.
    pub fn offset(&self) -> u64 {
        self.first_block * self.layout.bytes_per_block()
    }

    /// Its blocks in each file.
    pub fn blocks(&self) -> Range<u64> {
        self.first_block..self.first_block + self.layout.blocks()
    }

    /// The layout of the pack if this is its last run.
    pub fn pack_layout(&self) -> PackLayout {
        self.layout.with_blocks(self.blocks().end)
    }

    /// The reads that make up these bytes of the run, in order.
    pub fn locate(&self, range: Range<u64>) -> impl Iterator<Item = FragmentRange> + Send + use<> {
        self.layout
            .locate_from(self.first_block, range.start..range.end.min(self.len))
    }

    /// The padding and the footer that follow the bytes of `run`.
    pub fn suffix(&self, run: &ChunkRun) -> Bytes {
        let layout = &self.layout;
        let mut bytes = vec![0; (layout.len - self.len) as usize - FOOTER_LEN];
        bytes.put_u8(run.vshard.0);
        bytes.put_u16(run.stage.group.0);
        bytes.put_u32(run.stage.incarnation);
        bytes.put_u64(run.stage.index);
        bytes.put_u32(run.count);
        bytes.put_u32(run.chunk_size);
        bytes.put_u64(run.len);
        bytes.put_u8(layout.scheme.data() as u8);
        bytes.put_u8(layout.scheme.parity() as u8);
        bytes.put_uint(layout.to_row().cell_blocks.into(), 3);
        bytes.put_u32(FORMAT);
        bytes.put_slice(MAGIC);
        bytes.into()
    }

    /// The run that ends before block `end`. `payload` is that of its last block in the last data slot.
    pub fn from_footer(
        pack: &PackLayout,
        end: u64,
        payload: &[u8],
    ) -> Result<(ChunkRun, AppendedRun), Malformed> {
        let malformed = || Malformed("footer of a run");
        let footer = payload.last_chunk::<FOOTER_LEN>().ok_or_else(malformed)?;
        let mut fields = &footer[..];
        let run = ChunkRun {
            vshard: VShard(fields.get_u8()),
            stage: StageId {
                group: GroupId(fields.get_u16()),
                incarnation: fields.get_u32(),
                index: fields.get_u64(),
            },
            count: fields.get_u32(),
            chunk_size: fields.get_u32(),
            len: fields.get_u64(),
        };
        if run.len >= pack.len {
            return Err(malformed());
        }
        let blocks = AppendedRun::new(pack, 0, run.len).blocks().end;
        let first_block = end.checked_sub(blocks).ok_or_else(malformed)?;
        let appended = AppendedRun::new(pack, first_block, run.len);
        if !appended.suffix(&run).ends_with(footer) {
            return Err(malformed());
        }
        Ok((run, appended))
    }
}
