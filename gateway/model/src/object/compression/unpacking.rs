//! Decompresses a range of an object that consists of one or more stretches (separately compressed
//! runs of content).
//!
//! ```text
//!   Tables    which table entries must be read first, to find the range's first and last block
//!   Unpacker  takes the packed bytes of these blocks and returns the plain bytes
//! ```

use std::collections::VecDeque;
use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};
use crc_fast::{CrcAlgorithm, checksum};

use super::{BLOCK, Codec, ENTRY, HEAD, RAW, block_len, blocks};

/// A separately compressed run of content: a whole object, or one part.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CompressedStretch {
    /// `None` if it is not compressed.
    pub codec: Option<Codec>,
    /// Plain bytes.
    pub plain: u64,
    /// Bytes after compression, before encryption.
    pub packed: u64,
}

impl CompressedStretch {
    fn table_len(&self) -> u64 {
        match self.codec {
            Some(_) => blocks(self.plain) * ENTRY,
            None => 0,
        }
    }

    /// The blocks that hold the plain bytes `range`.
    fn blocks_of(&self, range: &Range<u64>) -> Range<u64> {
        range.start / BLOCK as u64..range.end.div_ceil(BLOCK as u64)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("cannot decompress block {number}: {what}")]
pub struct BadBlock {
    /// Counted from 0 within the object or part.
    pub number: u64,
    pub what: &'static str,
}

/// A stretch that a range touches.
#[derive(Clone, Debug)]
struct StretchOverlap {
    stretch: CompressedStretch,
    /// Offset in the packed content.
    at: u64,
    /// Plain bytes within the stretch.
    range: Range<u64>,
    /// The location of the needed blocks within the stretch's packed bytes. Final only after
    /// `learn`.
    packed: Range<u64>,
}

/// The table entries that a range needs.
pub struct Tables {
    touched: VecDeque<StretchOverlap>,
}

impl Tables {
    /// `range` is a non-empty range of plain bytes within the object. Returns `None` if the lengths
    /// are inconsistent.
    pub fn new(
        stretches: impl IntoIterator<Item = CompressedStretch>,
        range: &Range<u64>,
    ) -> Option<Tables> {
        let mut touched = VecDeque::new();
        let (mut plain_at, mut packed_at) = (0_u64, 0_u64);
        for stretch in stretches {
            let end = plain_at.checked_add(stretch.plain)?;
            if plain_at < range.end && end > range.start {
                let within = range.start.max(plain_at) - plain_at..range.end.min(end) - plain_at;
                let packed = match stretch.codec {
                    None if stretch.packed != stretch.plain => return None,
                    None => within.clone(),
                    Some(_) => 0..stretch.packed.checked_sub(stretch.table_len())?,
                };
                touched.push_back(StretchOverlap {
                    stretch,
                    at: packed_at,
                    range: within,
                    packed,
                });
            }
            (plain_at, packed_at) = (end, packed_at.checked_add(stretch.packed)?);
        }
        (plain_at >= range.end).then_some(Tables { touched })
    }

    /// The packed ranges to read and pass to [`Tables::learn`], each with the index of its stretch.
    /// Empty if the range starts and ends at stretch boundaries.
    pub fn needed(&self) -> Vec<(usize, Range<u64>)> {
        let needs = |(number, touched): (usize, &StretchOverlap)| {
            let StretchOverlap { stretch, at, .. } = touched;
            stretch.codec?;
            let wanted = stretch.blocks_of(&touched.range);
            let all = blocks(stretch.plain);
            let entries = match wanted.end < all {
                true => wanted.end,
                false => wanted.start,
            };
            let table = at + stretch.packed - stretch.table_len();
            (entries > 0).then(|| (number, table..table + entries * ENTRY))
        };
        self.touched.iter().enumerate().filter_map(needs).collect()
    }

    /// Processes the table entries of the stretch with this index.
    pub fn learn(&mut self, number: usize, entries: &[u8]) -> Result<(), BadBlock> {
        let Some(touched) = self.touched.get_mut(number) else {
            return Ok(());
        };
        let wanted = touched.stretch.blocks_of(&touched.range);
        let data = touched.packed.end;
        let mut at = 0_u64;
        for (number, entry) in (0_u64..).zip(entries.as_chunks::<{ ENTRY as usize }>().0) {
            if number == wanted.start {
                touched.packed.start = at;
            }
            let length = u32::from_le_bytes([entry[0], entry[1], entry[2], entry[3]]);
            at += u64::from(length);
            if length <= HEAD as u32 || length as usize > HEAD + BLOCK || at > data {
                let what = "its length in the table is invalid";
                return Err(BadBlock { number, what });
            }
        }
        let known = entries.len() as u64 / ENTRY;
        if known == wanted.start {
            touched.packed.start = at;
        }
        if known == wanted.end && wanted.end < blocks(touched.stretch.plain) {
            touched.packed.end = at;
        }
        Ok(())
    }

    /// The packed bytes that the range needs, and their unpacker.
    pub fn unpacker(self) -> (Range<u64>, Unpacker) {
        let from = self.touched.front().map_or(0, |t| t.at + t.packed.start);
        let to = self.touched.back().map_or(0, |t| t.at + t.packed.end);
        let last = self.touched.len().saturating_sub(1);
        let mut steps = VecDeque::with_capacity(self.touched.len());
        for (number, StretchOverlap { stretch, range, .. }) in self.touched.into_iter().enumerate()
        {
            match stretch.codec {
                None => steps.push_back(Step::Plain(range.end - range.start)),
                Some(codec) => {
                    let wanted = stretch.blocks_of(&range);
                    steps.push_back(Step::Blocks {
                        codec,
                        plain: stretch.plain,
                        range,
                        wanted,
                    });
                    if number < last {
                        steps.push_back(Step::Skip(stretch.table_len()));
                    }
                }
            }
        }
        let unpacker = Unpacker {
            steps,
            buffer: BytesMut::new(),
            zstd: None,
        };
        (from..to, unpacker)
    }
}

/// How to interpret the next packed bytes.
enum Step {
    /// This many uncompressed bytes.
    Plain(u64),
    /// This many table bytes to skip.
    Skip(u64),
    /// Blocks of a stretch.
    Blocks {
        codec: Codec,
        /// Plain size of the stretch.
        plain: u64,
        range: Range<u64>,
        /// Numbers of the next blocks.
        wanted: Range<u64>,
    },
}

pub struct Unpacker {
    steps: VecDeque<Step>,
    buffer: BytesMut,
    zstd: Option<Box<zstd::bulk::Decompressor<'static>>>,
}

impl Unpacker {
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// The next plain bytes of the range. `None` if more input is needed or the range is complete.
    pub fn unpack_next(&mut self) -> Result<Option<Bytes>, BadBlock> {
        loop {
            let here = self.buffer.len() as u64;
            match self.steps.front_mut() {
                None => return Ok(None),
                Some(Step::Plain(0) | Step::Skip(0)) => drop(self.steps.pop_front()),
                Some(Step::Blocks { wanted, .. }) if wanted.is_empty() => {
                    self.steps.pop_front();
                }
                Some(Step::Plain(_) | Step::Skip(_)) if here == 0 => return Ok(None),
                Some(Step::Skip(left)) => {
                    let now = here.min(*left);
                    *left -= now;
                    self.buffer.advance(now as usize);
                }
                Some(Step::Plain(left)) => {
                    let now = here.min(*left);
                    *left -= now;
                    return Ok(Some(self.buffer.split_to(now as usize).freeze()));
                }
                Some(Step::Blocks { .. }) => return self.block(),
            }
        }
    }

    /// Whether the whole range has been returned.
    pub fn is_done(&self) -> bool {
        self.steps.iter().all(|step| match step {
            Step::Plain(left) => *left == 0,
            Step::Skip(_) => true,
            Step::Blocks { wanted, .. } => wanted.is_empty(),
        })
    }

    fn block(&mut self) -> Result<Option<Bytes>, BadBlock> {
        let Some(Step::Blocks {
            codec,
            plain,
            range,
            wanted,
        }) = self.steps.front_mut()
        else {
            return Ok(None);
        };
        let (codec, number) = (*codec, wanted.start);
        let bad = |what| BadBlock { number, what };
        if self.buffer.len() < HEAD {
            return Ok(None);
        }
        let mut head = &self.buffer[..HEAD];
        let (length, crc) = (head.get_u32_le(), head.get_u32_le());
        let (is_raw, length) = (length & RAW != 0, (length & !RAW) as usize);
        let whole = block_len(*plain, number);
        let possible = match is_raw {
            true => length == whole,
            false => length > 0 && length < whole,
        };
        if !possible {
            return Err(bad("its length is invalid"));
        }
        if self.buffer.len() < HEAD + length {
            return Ok(None);
        }
        self.buffer.advance(HEAD);
        let packed = self.buffer.split_to(length);
        let mut block = match is_raw {
            true => packed.freeze(),
            false => unpack(codec, &mut self.zstd, &packed, whole).ok_or(bad("it is malformed"))?,
        };
        if checksum(CrcAlgorithm::Crc32Iscsi, &block) as u32 != crc {
            return Err(bad("checksum mismatch"));
        }
        let begin = number * BLOCK as u64;
        let from = range.start.saturating_sub(begin) as usize;
        block.truncate((range.end - begin).min(whole as u64) as usize);
        block.advance(from);
        wanted.start += 1;
        Ok(Some(block))
    }
}

/// Decompresses a block to exactly `whole` bytes, or returns `None`. A damaged block cannot cause a
/// larger allocation.
fn unpack(
    codec: Codec,
    zstd: &mut Option<Box<zstd::bulk::Decompressor<'static>>>,
    packed: &[u8],
    whole: usize,
) -> Option<Bytes> {
    let mut plain = vec![0; whole];
    let len = match codec {
        Codec::Lz4 => lz4_flex::block::decompress_into(packed, &mut plain).ok()?,
        Codec::Zstd => {
            if zstd.is_none() {
                *zstd = Some(Box::new(zstd::bulk::Decompressor::new().ok()?));
            }
            let decompressor = zstd.as_mut()?;
            decompressor
                .decompress_to_buffer(packed, &mut plain[..])
                .ok()?
        }
    };
    (len == whole).then(|| Bytes::from(plain))
}
