//! The manifest lists the SSTables of a store and their applied mark. The file CURRENT names the
//! current manifest.
//!
//! ```text
//!   SSTables written, fsynced -> manifest-N written, fsynced -> directory fsynced -> CURRENT.new fsynced, renamed to CURRENT
//!   -> directory fsynced -> only then are files removed that manifest N does not name
//! ```
//! Always true:
//! * after a crash at any point, CURRENT names the old or the new manifest, and all of its SSTables
//!   are durable;
//! * CURRENT holds the generation and checksum of its manifest, so a leftover file of the same
//!   generation is not mistaken for it;
//! * a generation is never reused.
//!
//! Elsewhere: the switch itself (`sstable_store`), the byte layout
//! ([runs.md](../../../../docs/internals/formats/runs.md)).

use bytes::Bytes;

use super::EngineError;
use super::block::{SstableId, crc32c, u32_at, u64_at};
use super::damage::damaged;
use super::sstable::SstableMeta;

/// The format this version writes, and the newest it reads.
pub const FORMAT: u32 = 1;
/// The file that names the current manifest.
pub const CURRENT: &str = "CURRENT";
const MANIFEST_MAGIC: &[u8; 8] = b"mkvmanif";
const CURRENT_MAGIC: &[u8; 8] = b"mkvcurnt";
const CURRENT_LEN: usize = 32;
/// The length value that marks an applied mark as absent.
const NONE: u32 = u32::MAX;

/// What a store holds. A store of one kind never opens files of the other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum StoreKind {
    /// Rows of a group, for every engine.
    Rows = 1,
    /// The location index.
    Places = 2,
}

impl std::fmt::Display for StoreKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            StoreKind::Rows => "a row store",
            StoreKind::Places => "a location index",
        })
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EngineManifest {
    pub kind: StoreKind,
    /// Increases with every switch.
    pub generation: u64,
    /// The number of the next SSTable.
    pub next_sstable: u64,
    /// For the location index, which applies no entries: its encoded `UncheckedItems`.
    pub applied: Option<Bytes>,
    /// See the module `digest`.
    pub digest: u128,
    /// For the location index: its encoded `LocationLedger`.
    pub extra: Bytes,
    /// Newest first.
    pub sstables: Vec<SstableMeta>,
}

impl EngineManifest {
    pub fn empty(kind: StoreKind) -> EngineManifest {
        EngineManifest {
            kind,
            generation: 0,
            next_sstable: 1,
            applied: None,
            digest: 0,
            extra: Bytes::new(),
            sstables: Vec::new(),
        }
    }

    /// The file name of a generation, or of its mirror copy.
    pub fn file_name(generation: u64, twin: bool) -> String {
        format!(
            "manifest-{generation:016x}{}",
            if twin { ".twin" } else { "" }
        )
    }

    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(256);
        out.extend_from_slice(MANIFEST_MAGIC);
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&FORMAT.to_le_bytes());
        out.extend_from_slice(&[self.kind as u8, 0, 0, 0, 0, 0, 0, 0]);
        out.extend_from_slice(&self.generation.to_le_bytes());
        out.extend_from_slice(&self.next_sstable.to_le_bytes());
        out.extend_from_slice(&self.digest.to_le_bytes());
        let mut put = |bytes: &[u8]| {
            out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
            out.extend_from_slice(bytes);
        };
        put(&self.extra);
        match &self.applied {
            Some(applied) => put(applied),
            None => out.extend_from_slice(&NONE.to_le_bytes()),
        }
        out.extend_from_slice(&(self.sstables.len() as u32).to_le_bytes());
        for sstable in &self.sstables {
            for number in [
                sstable.id.number,
                sstable.id.nonce,
                sstable.len,
                sstable.crc64,
                sstable.rows,
                sstable.tombstones,
            ] {
                out.extend_from_slice(&number.to_le_bytes());
            }
            for key in [&sstable.min, &sstable.max] {
                out.extend_from_slice(&(key.len() as u32).to_le_bytes());
                out.extend_from_slice(key);
            }
        }
        let crc = crc32c(&out[12..]);
        out[8..12].copy_from_slice(&crc.to_le_bytes());
        Bytes::from(out)
    }

    /// `file` is the name to use in errors.
    pub fn decode(file: &str, bytes: &Bytes) -> Result<EngineManifest, EngineError> {
        check(file, bytes, MANIFEST_MAGIC, 56)?;
        let kind = match bytes[16] {
            1 => StoreKind::Rows,
            2 => StoreKind::Places,
            other => return Err(damaged(file, format!("unknown store kind {other}"))),
        };
        let mut digest = [0; 16];
        digest.copy_from_slice(&bytes[40..56]);
        let mut reader = Reader { bytes, at: 56 };
        let mut rest = || {
            let extra = reader.part()?.unwrap_or_default();
            let applied = reader.part()?;
            let count = reader.u32()?;
            let mut sstables = Vec::new();
            for _ in 0..count {
                let id = SstableId {
                    number: reader.u64()?,
                    nonce: reader.u64()?,
                };
                let (len, crc64) = (reader.u64()?, reader.u64()?);
                let (rows, tombstones) = (reader.u64()?, reader.u64()?);
                let (min, max) = (reader.part()??, reader.part()??);
                sstables.push(SstableMeta {
                    id,
                    len,
                    crc64,
                    rows,
                    tombstones,
                    min,
                    max,
                });
            }
            (reader.at == bytes.len()).then_some((extra, applied, sstables))
        };
        let (extra, applied, sstables) = rest()
            .ok_or_else(|| damaged(file, "its field lengths do not match the file length"))?;
        Ok(EngineManifest {
            kind,
            generation: u64_at(bytes, 24),
            next_sstable: u64_at(bytes, 32),
            applied,
            digest: u128::from_le_bytes(digest),
            extra,
            sstables,
        })
    }
}

/// Checks the magic number, checksum and format version at the start of a manifest or of CURRENT.
fn check(file: &str, bytes: &[u8], magic: &[u8; 8], at_least: usize) -> Result<(), EngineError> {
    if bytes.len() < at_least {
        return Err(damaged(file, format!("truncated to {} bytes", bytes.len())));
    }
    if &bytes[..8] != magic || crc32c(&bytes[12..]) != u32_at(bytes, 8) {
        return Err(damaged(file, "checksum mismatch"));
    }
    match u32_at(bytes, 12) {
        FORMAT => Ok(()),
        found => Err(EngineError::Newer {
            file: file.into(),
            found,
            known: FORMAT,
        }),
    }
}

struct Reader<'a> {
    bytes: &'a Bytes,
    at: usize,
}

impl Reader<'_> {
    fn take(&mut self, len: usize) -> Option<Bytes> {
        let end = self
            .at
            .checked_add(len)
            .filter(|end| *end <= self.bytes.len())?;
        let taken = self.bytes.slice(self.at..end);
        self.at = end;
        Some(taken)
    }

    fn u32(&mut self) -> Option<u32> {
        self.take(4).map(|bytes| u32_at(&bytes, 0))
    }

    fn u64(&mut self) -> Option<u64> {
        self.take(8).map(|bytes| u64_at(&bytes, 0))
    }

    /// Reads a length-prefixed part. Returns `Some(None)` for an absent part.
    fn part(&mut self) -> Option<Option<Bytes>> {
        match self.u32()? {
            NONE => Some(None),
            len => Some(Some(Bytes::copy_from_slice(&self.take(len as usize)?))),
        }
    }
}

/// The content of CURRENT.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct CurrentFile {
    pub generation: u64,
    /// CRC-32C of the manifest's whole file.
    pub manifest_crc: u32,
}

impl CurrentFile {
    pub fn of(generation: u64, manifest: &[u8]) -> CurrentFile {
        CurrentFile {
            generation,
            manifest_crc: crc32c(manifest),
        }
    }

    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(CURRENT_LEN);
        out.extend_from_slice(CURRENT_MAGIC);
        out.extend_from_slice(&[0; 4]);
        out.extend_from_slice(&FORMAT.to_le_bytes());
        out.extend_from_slice(&self.generation.to_le_bytes());
        out.extend_from_slice(&self.manifest_crc.to_le_bytes());
        out.extend_from_slice(&[0; 4]);
        let crc = crc32c(&out[12..]);
        out[8..12].copy_from_slice(&crc.to_le_bytes());
        Bytes::from(out)
    }

    /// `file` is the name to use in errors.
    pub fn decode(file: &str, bytes: &[u8]) -> Result<CurrentFile, EngineError> {
        check(file, bytes, CURRENT_MAGIC, CURRENT_LEN)?;
        if bytes.len() != CURRENT_LEN {
            return Err(damaged(
                file,
                format!("unexpected length of {} bytes", bytes.len()),
            ));
        }
        Ok(CurrentFile {
            generation: u64_at(bytes, 16),
            manifest_crc: u32_at(bytes, 24),
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn manifest() -> EngineManifest {
        let sstable = |number| SstableMeta {
            id: SstableId { number, nonce: 9 },
            len: 1000,
            crc64: 77,
            rows: 5,
            tombstones: 1,
            min: Bytes::from_static(b""),
            max: Bytes::from_static(b"zebra"),
        };
        EngineManifest {
            generation: 12,
            next_sstable: 4,
            applied: Some(Bytes::from_static(b"at 99")),
            digest: u128::MAX - 5,
            extra: Bytes::from_static(b"more"),
            sstables: vec![sstable(3), sstable(1)],
            ..EngineManifest::empty(StoreKind::Places)
        }
    }

    #[test]
    fn manifest_round_trips_and_every_flipped_bit_is_detected() {
        for manifest in [manifest(), EngineManifest::empty(StoreKind::Rows)] {
            let bytes = manifest.encode();
            assert_eq!(EngineManifest::decode("m", &bytes).unwrap(), manifest);
            for bit in 0..bytes.len() * 8 {
                let mut bad = bytes.to_vec();
                bad[bit / 8] ^= 1 << (bit % 8);
                assert!(
                    EngineManifest::decode("m", &Bytes::from(bad)).is_err(),
                    "bit {bit}"
                );
            }
            for cut in 0..bytes.len() {
                assert!(EngineManifest::decode("m", &bytes.slice(..cut)).is_err());
            }
        }
        let current = CurrentFile::of(12, b"manifest");
        let bytes = current.encode();
        assert_eq!(CurrentFile::decode("CURRENT", &bytes).unwrap(), current);
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.to_vec();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(CurrentFile::decode("CURRENT", &bad).is_err(), "bit {bit}");
        }
    }

    /// A store written by a later version is left untouched and reported as newer, not as damaged.
    #[test]
    fn newer_format_is_reported_as_such() {
        let mut bytes = manifest().encode().to_vec();
        bytes[12] = 2;
        let crc = crc32c(&bytes[12..]);
        bytes[8..12].copy_from_slice(&crc.to_le_bytes());
        let error = EngineManifest::decode("m", &Bytes::from(bytes)).unwrap_err();
        assert!(
            matches!(
                error,
                EngineError::Newer {
                    found: 2,
                    known: 1,
                    ..
                }
            ),
            "{error}"
        );
    }
}
