//! The end of a fragment file, which describes its pack. No I/O.
//!
//! ```text
//!   Trailer (protobuf) | its length u32 | format u32 | CRC32C of all three u32 | "minikvFR"       big-endian
//! ```
//! Rows hold the same facts. The trailer lets a repack list a pack's runs, a scrub verify a file on
//! its own, and a recovery restore rows that were lost.

use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use minikv_base::ids::PackId;
use minikv_base::types::content::{ChunkRun, Malformed};
use minikv_proto::drive;
use prost::Message;

use super::layout::PackLayout;

const FORMAT: u32 = 1;
const MAGIC: &[u8; 8] = b"minikvFR";
/// The length of the fixed fields at the end.
pub(super) const FOOTER: usize = 20;
const MAX_LEN: usize = 1 << 20;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PackTrailer {
    pub pack: PackId,
    pub layout: PackLayout,
    /// CRC64NVME of each slot's blocks.
    pub crc64: Vec<u64>,
    pub runs: Vec<ChunkRun>,
}

fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

fn word(footer: &[u8; FOOTER], at: usize) -> u32 {
    u32::from_be_bytes([footer[at], footer[at + 1], footer[at + 2], footer[at + 3]])
}

impl PackTrailer {
    /// The most runs that a pack may have, so that its trailer fits into one message.
    pub const MAX_RUNS: usize = 8192;

    /// The length does not depend on the values of `crc64`.
    pub fn encode(&self) -> Bytes {
        let message = drive::Trailer {
            pack: Some(self.pack.to_row()),
            layout: Some(self.layout.to_row()),
            crc64: self.crc64.clone(),
            runs: self.runs.iter().map(ChunkRun::to_row).collect(),
        };
        let mut bytes = message.encode_to_vec();
        bytes.extend_from_slice(&(bytes.len() as u32).to_be_bytes());
        bytes.extend_from_slice(&FORMAT.to_be_bytes());
        bytes.extend_from_slice(&crc32c(&bytes).to_be_bytes());
        bytes.extend_from_slice(MAGIC);
        bytes.into()
    }

    /// The length of the whole trailer that ends with `footer`.
    pub(super) fn len_from_footer(footer: &[u8; FOOTER]) -> Result<usize, Malformed> {
        let len = word(footer, 0) as usize;
        if !footer.ends_with(MAGIC) || len > MAX_LEN {
            return Err(Malformed("end of a fragment"));
        }
        Ok(len + FOOTER)
    }

    pub fn decode(bytes: &[u8]) -> Result<PackTrailer, Malformed> {
        let malformed = || Malformed("trailer of a fragment");
        let (body, footer) = bytes.split_last_chunk::<FOOTER>().ok_or_else(malformed)?;
        if PackTrailer::len_from_footer(footer)? != bytes.len()
            || word(footer, 8) != crc32c(&bytes[..body.len() + 8])
            || word(footer, 4) != FORMAT
        {
            return Err(malformed());
        }
        let message = drive::Trailer::decode(body).map_err(|_| malformed())?;
        let runs = message.runs.iter().map(ChunkRun::of_row);
        let trailer = PackTrailer {
            pack: PackId::of_row(message.pack.as_ref())?,
            layout: PackLayout::of_row(message.layout.as_ref())?,
            runs: runs.collect::<Result<_, _>>()?,
            crc64: message.crc64,
        };
        let mut lens = trailer.runs.iter().map(|run| run.len);
        if trailer.crc64.len() != trailer.layout.scheme.width()
            || lens.try_fold(0, u64::checked_add) != Some(trailer.layout.len)
        {
            return Err(malformed());
        }
        Ok(trailer)
    }

    /// Each run with its offset in the pack.
    pub fn offsets(&self) -> impl Iterator<Item = (&ChunkRun, u64)> {
        self.runs.iter().scan(0, |next, run| {
            let offset = *next;
            *next += run.len;
            Some((run, offset))
        })
    }
}
