//! Turns the bytes of a pack into the blocks of its fragments, one stripe at a time. No I/O.
//!
//! Always true: every parity block has been used to decode data, and the result equaled the source.
//! Otherwise wrong parity would be found only when a drive fails, perhaps years later.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};
use crc_fast::{CrcAlgorithm, Digest};
use minikv_base::buffers::{Buffer, BufferPool};
use minikv_base::ids::PackId;

use super::layout::{BLOCK_BYTES, CELL_BLOCKS, PackLayout, SlotBlocks};
use crate::erasure::{Codec, Decoder};

/// Each holds a full cell. Shrink it when no pack is being written.
pub static CELL_BUFFERS: BufferPool = BufferPool::new((CELL_BLOCKS * BLOCK_BYTES) as usize, 32);
/// The same for the cells of a run that is appended.
pub static SMALL_CELL_BUFFERS: BufferPool = BufferPool::new(SMALL_CELL, 64);
const SMALL_CELL: usize = 1 << 20;

/// Parity did not decode to the data that it was computed from.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("parity does not decode to its data; check this machine's memory and CPU")]
pub struct WrongParity;

pub struct PackEncoder {
    pack: PackId,
    layout: PackLayout,
    codec: Codec,
    checks: Vec<ParityCheck>,
    /// One buffer for each slot that a check decodes.
    decoded: Vec<Vec<u8>>,
    crc64: Vec<Digest>,
    next_stripe: u64,
    /// The file offset of the next cell.
    offset: u64,
}

/// Decodes the first data slots from the remaining ones and as many parity slots.
struct ParityCheck {
    present: Vec<usize>,
    wanted: usize,
    decoder: Option<Decoder>,
}

impl PackEncoder {
    pub fn new(pack: PackId, layout: PackLayout) -> PackEncoder {
        let (scheme, codec) = (layout.scheme, Codec::new(layout.scheme));
        let parity: Vec<usize> = (scheme.data()..scheme.width()).collect();
        let checks = parity.chunks(scheme.data()).map(|parity| {
            let wanted: Vec<usize> = (0..parity.len()).collect();
            let data = parity.len()..scheme.data();
            let present: Vec<usize> = data.chain(parity.iter().copied()).collect();
            ParityCheck {
                decoder: codec.decoder(&present, &wanted),
                wanted: wanted.len(),
                present,
            }
        });
        PackEncoder {
            pack,
            layout,
            checks: checks.collect(),
            codec,
            decoded: vec![Vec::new(); scheme.data().min(scheme.parity())],
            crc64: (0..scheme.width())
                .map(|_| Digest::new(CrcAlgorithm::Crc64Nvme))
                .collect(),
            next_stripe: 0,
            offset: 0,
        }
    }

    /// Continues files of `len` bytes that have these checksums. Use it with `encode_next`.
    pub fn continuing(pack: PackId, layout: PackLayout, len: u64, crc64: &[u64]) -> PackEncoder {
        // The checksum is the inverse of the state.
        let resume = |crc64: &u64| Digest::new_with_init_state(CrcAlgorithm::Crc64Nvme, !crc64);
        PackEncoder {
            crc64: crc64.iter().map(resume).collect(),
            offset: len,
            ..PackEncoder::new(pack, layout)
        }
    }

    /// Encodes the next stripe, whose bytes it takes from the front of `source`. Returns each slot's
    /// cell as it is stored.
    pub fn encode_stripe(
        &mut self,
        source: &mut VecDeque<Bytes>,
    ) -> Result<Vec<Bytes>, WrongParity> {
        self.next_stripe += 1;
        self.encode_next(source, self.layout.stripe_len(self.next_stripe - 1))
    }

    /// Like `encode_stripe`, for a stripe of `len` bytes.
    pub fn encode_next(
        &mut self,
        source: &mut VecDeque<Bytes>,
        len: u64,
    ) -> Result<Vec<Bytes>, WrongParity> {
        let (layout, mut left) = (self.layout, len as usize);
        let (cell, payload) = (
            left.div_ceil(layout.scheme.data()),
            layout.payload() as usize,
        );
        let block_bytes = layout.block_bytes() as usize;
        let checksum_len = block_bytes - payload;
        let stored_len = cell + cell.div_ceil(payload) * checksum_len;

        let mut sources: Vec<VecDeque<Bytes>> = Vec::new();
        for _ in 0..layout.scheme.data() {
            sources.push(split_off_front(source, left.min(cell)));
            left = left.saturating_sub(cell);
        }
        let pool = if stored_len <= SMALL_CELL {
            &SMALL_CELL_BUFFERS
        } else {
            &CELL_BUFFERS
        };
        let mut cells: Vec<Buffer> = (0..layout.scheme.width())
            .map(|_| pool.take(stored_len))
            .collect();
        // About 64 KiB of every slot at a time, so that all steps work on cached memory.
        let span = BLOCK_BYTES as usize / block_bytes * block_bytes;
        for start in (0..stored_len).step_by(span) {
            let end = stored_len.min(start + span);
            for (cell, source) in cells.iter_mut().zip(&mut sources) {
                for block in cell[start..end].chunks_mut(block_bytes) {
                    let payload_len = block.len() - checksum_len;
                    fill_from_front(source, &mut block[..payload_len]);
                }
            }
            // The places of the checksums are encoded too, and then overwritten.
            self.add_parity(&mut cells, start, end)?;
            for (slot, cell) in cells.iter_mut().enumerate() {
                let blocks = SlotBlocks {
                    pack: self.pack,
                    slot: slot as u8,
                    block_bytes: layout.block_bytes(),
                };
                blocks.stamp(self.offset + start as u64, &mut cell[start..end]);
                self.crc64[slot].update(&cell[start..end]);
            }
        }
        self.offset += stored_len as u64;
        Ok(cells.into_iter().map(Bytes::from).collect())
    }

    fn add_parity(
        &mut self,
        cells: &mut [Buffer],
        from: usize,
        to: usize,
    ) -> Result<(), WrongParity> {
        let (data, parity) = cells.split_at_mut(self.layout.scheme.data());
        let data: Vec<&[u8]> = data.iter().map(|cell| &cell[from..to]).collect();
        let mut parity: Vec<&mut [u8]> =
            parity.iter_mut().map(|cell| &mut cell[from..to]).collect();
        self.codec.encode(&data, &mut parity);
        minikv_base::planted!("parity-not-checked" => {
            parity.iter_mut().for_each(|block| block[0] ^= 1);
            return Ok(());
        });

        for check in &self.checks {
            let inputs: Vec<&[u8]> = check
                .present
                .iter()
                .map(|slot| &cells[*slot][from..to])
                .collect();
            let decoded = &mut self.decoded[..check.wanted];
            decoded
                .iter_mut()
                .for_each(|block| block.resize(to - from, 0));
            let mut outputs: Vec<&mut [u8]> = decoded.iter_mut().map(Vec::as_mut_slice).collect();
            let decoder = check.decoder.as_ref().ok_or(WrongParity)?;
            decoder.decode(&inputs, &mut outputs);
            if decoded
                .iter()
                .zip(&*cells)
                .any(|(block, cell)| *block != cell[from..to])
            {
                return Err(WrongParity);
            }
        }
        Ok(())
    }

    /// The checksum of each slot's blocks so far.
    pub fn crc64(&self) -> Vec<u64> {
        self.crc64.iter().map(Digest::finalize).collect()
    }
}

/// Moves bytes from the front into `target`, and fills the rest of it with zeros.
fn fill_from_front(source: &mut VecDeque<Bytes>, mut target: &mut [u8]) {
    while !target.is_empty()
        && let Some(first) = source.front_mut()
    {
        let (now, later) = target.split_at_mut(target.len().min(first.len()));
        first.copy_to_slice(now);
        if !first.has_remaining() {
            source.pop_front();
        }
        target = later;
    }
    target.fill(0);
}

/// Removes up to `len` bytes from the front, without copying them.
pub fn split_off_front(source: &mut VecDeque<Bytes>, mut len: usize) -> VecDeque<Bytes> {
    let mut front = VecDeque::new();
    while len > 0
        && let Some(first) = source.front_mut()
    {
        let piece = first.split_to(len.min(first.len()));
        if !first.has_remaining() {
            source.pop_front();
        }
        len -= piece.len();
        front.push_back(piece);
    }
    front
}
