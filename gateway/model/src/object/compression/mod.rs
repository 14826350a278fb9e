//! Compressed content: independent blocks, so that reading a range decompresses only the blocks it needs.
//!
//! ```text
//!   plain    | 128 KiB       | 128 KiB       | rest |
//!   packed   | head | block  | head | block  | head | block | table |
//!              8 bytes: length of the block and whether it is uncompressed (u32), CRC-32C of its plain bytes (u32)
//!              table: 4 bytes for each block, its length including the head (u32); all little-endian
//! ```
//! Always true:
//! * only blocks with a valid checksum are used; a block is never longer than its plain bytes;
//! * a block that does not shrink by a sixteenth is stored uncompressed. If the first blocks do not
//!   shrink, the content is not compressed at all. Incompressible data therefore costs no space and
//!   little time;
//! * only one block and the input are held in memory.
//!
//! Elsewhere: the bucket's setting (`bucket_settings`), records (`record`), reading and writing (`store/unpack`,
//! `store/encoder`).

mod packing;
mod unpacking;

use std::fmt;
use std::str::FromStr;

pub use packing::{Packer, is_worth_it};
pub use unpacking::{BadBlock, CompressedStretch, Tables, Unpacker};

use super::record::RecordError;

/// Uncompressed size of a block. Smaller blocks make small ranges cheaper, but compress worse.
pub const BLOCK: usize = 128 << 10;
/// Size of the header before each block.
const HEAD: usize = 8;
/// Flag in the length of a block that is not compressed.
const RAW: u32 = 1 << 31;
/// Size of a table entry.
const ENTRY: u64 = 4;

/// Number of blocks for `plain` bytes of content.
fn blocks(plain: u64) -> u64 {
    plain.div_ceil(BLOCK as u64)
}

/// Plain bytes of block `number`.
fn block_len(plain: u64, number: u64) -> usize {
    let begin = number.saturating_mul(BLOCK as u64);
    plain.saturating_sub(begin).min(BLOCK as u64) as usize
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Codec {
    /// Fast, but saves half as much space as zstd.
    Lz4,
    /// Level 3.
    Zstd,
}

impl FromStr for Codec {
    type Err = String;

    fn from_str(text: &str) -> Result<Codec, String> {
        match text {
            "lz4" => Ok(Codec::Lz4),
            "zstd" => Ok(Codec::Zstd),
            other => Err(format!("`{other}` is not one of lz4, zstd, off")),
        }
    }
}

impl fmt::Display for Codec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Codec::Lz4 => "lz4",
            Codec::Zstd => "zstd",
        })
    }
}

impl Codec {
    /// The number stored in records. It must never change.
    pub(super) fn number(self) -> u32 {
        match self {
            Codec::Lz4 => 1,
            Codec::Zstd => 2,
        }
    }

    pub(super) fn of_number(number: u32) -> Result<Codec, RecordError> {
        match number {
            1 => Ok(Codec::Lz4),
            2 => Ok(Codec::Zstd),
            other => Err(RecordError::new(format!(
                "unknown compression type {other}"
            ))),
        }
    }
}

/// The compression metadata in the record of a version or part.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Compression {
    /// `None` for a multipart object, where each part's record has the codec.
    pub codec: Option<Codec>,
    /// The size that clients see.
    pub plain: u64,
}

pub(super) mod wire {
    //! The stored format. Field numbers must never change.

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Compression {
        /// 1 LZ4, 2 zstd, 0 recorded per part.
        #[prost(uint32, tag = "1")]
        pub codec: u32,
        #[prost(uint64, tag = "2")]
        pub plain: u64,
    }
}

impl Compression {
    pub(super) fn to_wire(self) -> wire::Compression {
        wire::Compression {
            codec: self.codec.map_or(0, Codec::number),
            plain: self.plain,
        }
    }

    pub(super) fn of_wire(stored: wire::Compression) -> Result<Compression, RecordError> {
        let codec = match stored.codec {
            0 => None,
            number => Some(Codec::of_number(number)?),
        };
        Ok(Compression {
            codec,
            plain: stored.plain,
        })
    }
}

#[cfg(test)]
mod tests;
