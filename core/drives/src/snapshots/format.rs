//! Manifests, the names of a snapshot's files, and the settings file (docs/internals/formats/snapshots.md).

use std::io;
use std::path::{Component, Path};

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use minikv_base::env::disk::Disk;
use minikv_base::types::content::Malformed;
use minikv_proto::snapshot::{CopiedFile, Manifest, Settings};
use minikv_state::entry::crc64;
use minikv_storage::mirrored_file::{MirroredFile, MirroredRead};
use prost::Message;

const FORMAT: u32 = 1;
const MANIFEST_MAGIC: &[u8; 8] = b"minikvSM";
const SETTINGS_MAGIC: [u8; 8] = *b"minikvSS";
pub(super) const DRAFT: &str = "manifest.new";

/// How far a store has advanced: the sums of its groups' incarnations and applied indexes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct SnapshotPoint {
    pub incarnations: u64,
    pub entries: u64,
}

impl SnapshotPoint {
    /// Stands for a snapshot whose point is not chosen yet.
    pub(super) const MAX: SnapshotPoint = SnapshotPoint {
        incarnations: u64::MAX,
        entries: u64::MAX,
    };

    pub(super) fn of_manifest(manifest: &Manifest) -> SnapshotPoint {
        SnapshotPoint {
            incarnations: manifest.incarnations,
            entries: manifest.entries,
        }
    }

    pub(super) fn manifest_name(self) -> String {
        format!("{:08x}-{:016x}.manifest", self.incarnations, self.entries)
    }

    /// Accepts only a `manifest_name`.
    pub(super) fn parse(name: &str) -> Option<SnapshotPoint> {
        let (incarnations, entries) = name.strip_suffix(".manifest")?.split_once('-')?;
        let point = SnapshotPoint {
            incarnations: u64::from_str_radix(incarnations, 16).ok()?,
            entries: u64::from_str_radix(entries, 16).ok()?,
        };
        (point.manifest_name() == name).then_some(point)
    }
}

pub(super) fn copy_name(file: &CopiedFile) -> String {
    format!("{:016x}.copy", file.copy)
}

/// Whether this is the name of a file that a snapshot consists of.
pub(super) fn is_snapshot_file(name: &str) -> bool {
    name == DRAFT || name.ends_with(".copy") || SnapshotPoint::parse(name).is_some()
}

/// The CRC64 of a file that had the checksum `before`, with `bytes` appended.
pub(super) fn extend_crc64(before: u64, bytes: &[u8]) -> u64 {
    // The checksum is the inverse of the state.
    let mut digest = Digest::new_with_init_state(CrcAlgorithm::Crc64Nvme, !before);
    digest.update(bytes);
    digest.finalize()
}

pub(super) fn encode_manifest(manifest: &Manifest) -> Bytes {
    let body = manifest.encode_to_vec();
    let mut bytes = [MANIFEST_MAGIC, &FORMAT.to_be_bytes()[..], &body].concat();
    bytes.extend_from_slice(&crc64(&bytes).to_be_bytes());
    bytes.into()
}

pub(super) fn decode_manifest(bytes: &[u8]) -> Result<Manifest, Malformed> {
    let corrupt = || Malformed("manifest of a snapshot");
    let (checked, checksum) = bytes.split_last_chunk().ok_or_else(corrupt)?;
    let rest = checked.strip_prefix(MANIFEST_MAGIC).ok_or_else(corrupt)?;
    let (format, body) = rest.split_first_chunk().ok_or_else(corrupt)?;
    if crc64(checked) != u64::from_be_bytes(*checksum) {
        return Err(corrupt());
    }
    if u32::from_be_bytes(*format) != FORMAT {
        return Err(Malformed("snapshot of a newer version of minikv"));
    }
    let manifest = Manifest::decode(body).map_err(|_| corrupt())?;
    let small = manifest.small.iter().map(|file| &file.path);
    let mut paths = small.chain(manifest.copied.iter().map(|file| &file.path));
    if !paths.all(|path| is_inside(path)) {
        return Err(corrupt());
    }
    Ok(manifest)
}

fn is_inside(path: &str) -> bool {
    let mut components = Path::new(path).components();
    !path.is_empty() && components.all(|one| matches!(one, Component::Normal(_)))
}

fn settings_file(data_dir: &Path) -> MirroredFile {
    MirroredFile::new(data_dir, "snapshots", SETTINGS_MAGIC)
}

pub(super) fn read_settings(disk: &dyn Disk, data_dir: &Path) -> io::Result<Settings> {
    match settings_file(data_dir).read(disk)? {
        MirroredRead::Absent => Ok(Settings::default()),
        MirroredRead::Damaged(what) => Err(io::Error::new(io::ErrorKind::InvalidData, what)),
        // If the copies differ, the first is the newer one.
        MirroredRead::Intact { bodies, .. } => match bodies.into_iter().next() {
            Some(body) if body.format == FORMAT => Ok(Settings::decode(body.bytes)?),
            _ => Err(io::Error::other(
                "it was written by a newer version of minikv",
            )),
        },
    }
}

pub(crate) async fn write_settings(
    disk: &dyn Disk,
    data_dir: &Path,
    settings: Settings,
) -> io::Result<()> {
    let body = settings.encode_to_vec();
    settings_file(data_dir).write(disk, FORMAT, &body).await
}

#[cfg(test)]
mod tests {
    use minikv_proto::snapshot::SmallFile;

    use super::*;

    fn manifest(path: &str) -> Manifest {
        Manifest {
            incarnations: 9,
            entries: 300,
            highest_incarnation: 1,
            time_ms: 1_700_000_000_123,
            keys: true,
            small: vec![SmallFile {
                path: path.to_owned(),
                content: Bytes::from_static(b"abc"),
                twin: true,
            }],
            copied: vec![CopiedFile {
                path: "log/meta-0000000001.seg".to_owned(),
                copy: 42,
                len: 8192,
                stored: 4096,
                crc64: 1,
                tail_crc64: 2,
                complete: true,
                twin: false,
                verified_ms: 5,
            }],
        }
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn files_match_the_golden_files() {
        let manifest = manifest("places/CURRENT");
        let bytes = encode_manifest(&manifest);
        assert_eq!(hex(&bytes), include_str!("golden/manifest.hex").trim());
        assert_eq!(decode_manifest(&bytes).as_ref(), Ok(&manifest));
        let point = SnapshotPoint::of_manifest(&manifest);
        assert_eq!(point.manifest_name(), "00000009-000000000000012c.manifest");
        assert_eq!(SnapshotPoint::parse(&point.manifest_name()), Some(point));
        assert_eq!(copy_name(&manifest.copied[0]), "000000000000002a.copy");

        let settings = Settings {
            interval_seconds: Some(60),
            keys: Some(false),
        };
        let bytes = settings_file(Path::new("")).encode(FORMAT, &settings.encode_to_vec());
        assert_eq!(hex(&bytes), include_str!("golden/settings.hex").trim());
    }

    #[test]
    fn every_flipped_bit_and_truncation_of_a_manifest_is_detected() {
        let bytes = encode_manifest(&manifest("boot"));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(decode_manifest(&flipped).is_err(), "bit {bit}");
            assert!(decode_manifest(&bytes[..bit / 8]).is_err());
        }
    }

    #[test]
    fn manifest_cannot_name_a_file_outside_the_data_directory() {
        for path in ["", "/etc/passwd", "../x", "log/../../x"] {
            let bytes = encode_manifest(&manifest(path));
            assert!(decode_manifest(&bytes).is_err(), "{path}");
        }
    }

    #[test]
    fn checksum_is_extended_piece_by_piece() {
        let whole = [&b"ab"[..], b"cde"].into_iter().fold(0, extend_crc64);
        assert_eq!(whole, crc64(b"abcde"));
    }
}
