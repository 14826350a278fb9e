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

/// Parity did not decode to the data that it was computed from.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("parity does not decode to its data; check this machine's memory and CPU")]
pub struct WrongParity;

pub struct PackEncoder {
    pack: PackId,
    layout: PackLayout,
    codec: Codec,
    checks: Vec<ParityCheck>,
    /// One block for each slot that a check decodes.
    decoded: Vec<Vec<u8>>,
    crc64: Vec<Digest>,
    next_stripe: u64,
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
        }
    }

    /// Encodes the next stripe, whose bytes it takes from the front of `source`. Returns each slot's
    /// cell as it is stored.
    pub fn encode_stripe(
        &mut self,
        source: &mut VecDeque<Bytes>,
    ) -> Result<Vec<Bytes>, WrongParity> {
        let (layout, stripe) = (self.layout, self.next_stripe);
        self.next_stripe += 1;
        let (cell, payload) = (layout.cell_len(stripe) as usize, layout.payload() as usize);
        let block_bytes = layout.block_bytes() as usize;
        let stored_len = cell + cell.div_ceil(payload) * (block_bytes - payload);

        let mut left = layout.stripe_len(stripe) as usize;
        let mut sources: Vec<VecDeque<Bytes>> = Vec::new();
        for _ in 0..layout.scheme.data() {
            sources.push(split_off_front(source, left.min(cell)));
            left = left.saturating_sub(cell);
        }
        let mut cells: Vec<Buffer> = (0..layout.scheme.width())
            .map(|_| CELL_BUFFERS.take(stored_len))
            .collect();
        // One block of every slot at a time, so that all steps work on cached memory.
        for start in (0..stored_len).step_by(block_bytes) {
            let end = stored_len.min(start + block_bytes);
            let payload_end = end - (block_bytes - payload);
            for (cell, source) in cells.iter_mut().zip(&mut sources) {
                let mut at = start;
                for piece in split_off_front(source, payload_end - start) {
                    cell[at..at + piece.len()].copy_from_slice(&piece);
                    at += piece.len();
                }
                cell[at..payload_end].fill(0);
            }
            self.add_parity(&mut cells, start, payload_end)?;
            for (slot, cell) in cells.iter_mut().enumerate() {
                let blocks = SlotBlocks {
                    pack: self.pack,
                    slot: slot as u8,
                    block_bytes: layout.block_bytes(),
                };
                blocks.stamp(
                    layout.cell_offset(stripe) + start as u64,
                    &mut cell[start..end],
                );
                self.crc64[slot].update(&cell[start..end]);
            }
        }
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

/// Removes up to `len` bytes from the front, without copying them.
fn split_off_front(source: &mut VecDeque<Bytes>, mut len: usize) -> VecDeque<Bytes> {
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
