//! Decides which copy of a file is right when the legs differ.
//!
//! Always true: a copy loses only to one that passes a checksum, to two that agree, or to one that contains all of its
//! non-zero bytes.
//!
//! Elsewhere: acting on the verdict (`recovery`), the checksums of files that have none of their own (`checksums`).

use std::cmp::Reverse;
use std::io;
use std::path::Path;

use bytes::Bytes;
use minikv_base::env::disk::{Disk, File, Open};

use super::checksums::{self, Checksums};
use super::file::read_bytes;
use super::rules::PAGE;
use crate::engine::block::{BlockKind, SstableId, unseal};
use crate::engine::manifest::{CurrentFile, EngineManifest};
use crate::engine::sstable::FOOTER_LEN;
use crate::log;
use crate::mirrored_file::MirroredFile;

/// No file that is read as a whole is this large.
const MAX_WHOLE_FILE: u64 = 64 << 20;
pub(super) const KEY_FILES: [&str; 3] = ["keyring.toml", "tls/ca-key.pem", "node.pem"];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FileKind {
    /// A log segment or an SSTable. Its reader verifies each block, and falls back to another leg.
    Blocks,
    /// The log's reserved space. Only its length matters.
    Reserve,
    /// Any other file. Its reader sees only the first leg.
    Whole,
}

impl FileKind {
    pub(super) fn new(path: &Path, len: u64) -> FileKind {
        match name_parts(path) {
            ("ballast", "") => FileKind::Reserve,
            (_, "seg" | "run") => FileKind::Blocks,
            (stem, "new") if stem.starts_with("meta-") || stem.starts_with("blob-") => {
                FileKind::Blocks
            }
            _ if len > MAX_WHOLE_FILE => FileKind::Blocks,
            _ => FileKind::Whole,
        }
    }
}

/// The stem and the first extension, which `.twin` and `.new` may follow.
fn name_parts(path: &Path) -> (&str, &str) {
    let name = path.file_name().and_then(|name| name.to_str());
    let mut parts = name.unwrap_or_default().split('.');
    (
        parts.next().unwrap_or_default(),
        parts.next().unwrap_or_default(),
    )
}

pub(super) fn is_sstable(path: &Path) -> bool {
    name_parts(path).1 == "run"
}

/// Which leg a new file is read from first, modulo their number. The segments of the blob stream take turns, so that
/// packing and downloads use all legs.
pub(super) fn preferred_leg(path: &Path) -> usize {
    let number = name_parts(path).0.strip_prefix("blob-");
    let number = number.and_then(|number| number.parse::<usize>().ok());
    number.map_or(0, |number| number.saturating_sub(1))
}

/// Whether the file holds keys, so that using a damaged copy would do lasting harm.
pub(super) fn holds_keys(path: &Path) -> bool {
    KEY_FILES.iter().any(|name| path == Path::new(name))
}

/// Reads a small file from the device. The page cache may hold bytes that a failed fsync did not write.
pub(super) fn read_whole(disk: &dyn Disk, path: &Path) -> io::Result<Bytes> {
    let file = disk.open(path, Open::Read)?;
    let len = file.len()?;
    if FileKind::new(path, len) != FileKind::Whole {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    read_bytes(&*file, 0, len as usize, true)
}

/// Whether a segment's header or an SSTable's footer confirms the length of the file.
pub(super) fn confirms_length(path: &Path, file: &dyn File) -> io::Result<bool> {
    let len = file.len()?;
    let (stem, extension) = name_parts(path);
    if extension == "seg" {
        return Ok(log::segment_length(&read_bytes(file, 0, PAGE, true)?) == Some(len));
    }
    let (Some(id), Some(at)) = (sstable_id(stem), len.checked_sub(FOOTER_LEN as u64)) else {
        return Ok(false);
    };
    let footer = read_bytes(file, at, FOOTER_LEN, true)?;
    Ok(unseal(BlockKind::Footer, id, at, &footer).is_ok())
}

fn sstable_id(stem: &str) -> Option<SstableId> {
    let (number, nonce) = stem.split_once('-')?;
    Some(SstableId {
        number: u64::from_str_radix(number, 16).ok()?,
        nonce: u64::from_str_radix(nonce, 16).ok()?,
    })
}

/// If the file contains a checksum and passes it: its generation, or 0 if its format has none.
pub(super) fn intact_generation(bytes: &Bytes) -> Option<u64> {
    if let Ok(current) = CurrentFile::decode("", bytes) {
        return Some(current.generation);
    }
    if let Some(checksums) = Checksums::decode(bytes) {
        return Some(checksums.generation);
    }
    let framed = MirroredFile::new(Path::new(""), "", *bytes.first_chunk()?);
    let is_intact = framed.decode(bytes).is_ok()
        || log::is_intact_manifest(bytes)
        || EngineManifest::decode("", bytes).is_ok();
    is_intact.then_some(0)
}

/// What a whole file should contain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    /// These bytes pass a checksum.
    Verified(Bytes),
    /// Two copies agree on these bytes, or no copy contradicts them.
    Agreed(Bytes),
    Undecided,
}

/// Judges the readable copies of a file, in the order of their legs. Intact copies differ only if a crash interrupted a
/// replacement, and then either is valid.
pub(super) fn judge(copies: &[Bytes], recorded: Option<u64>) -> Verdict {
    let intact = copies.iter().filter_map(|copy| {
        let matches = || (recorded == Some(checksums::checksum(copy))).then_some(0);
        Some((intact_generation(copy).or_else(matches)?, copy))
    });
    if let Some((_, newest)) = intact.min_by_key(|(generation, _)| Reverse(*generation)) {
        return Verdict::Verified(newest.clone());
    }
    let votes = |copy: &Bytes| copies.iter().filter(|other| *other == copy).count();
    // Blank copies agree with each other without being right.
    let wins_vote = |copy: &&Bytes| votes(copy) > 1 && copy.iter().any(|byte| *byte != 0);
    let agreed = copies.iter().find(wins_vote).cloned();
    agreed
        .or_else(|| superimpose(copies))
        .map_or(Verdict::Undecided, Verdict::Agreed)
}

/// Combines copies that differ only where some are zero or too short, as after appends that were not fsynced.
fn superimpose(copies: &[Bytes]) -> Option<Bytes> {
    let mut combined = vec![0; copies.iter().map(Bytes::len).max()?];
    for copy in copies {
        for (kept, byte) in combined.iter_mut().zip(copy) {
            if *kept == 0 {
                *kept = *byte;
            } else if *byte != 0 && byte != kept {
                return None;
            }
        }
    }
    Some(combined.into())
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Agreed, Undecided, Verified};
    use super::*;

    #[test]
    fn copy_wins_only_with_evidence() {
        let good = Some(checksums::checksum(b"good"));
        for (copies, recorded, verdict) in [
            (&["gold", "good"][..], good, Verified("good".into())),
            (&["gold", "gold", "good"], good, Verified("good".into())),
            (&["gold", "good", "good"], None, Agreed("good".into())),
            (
                &["\0\0\0\0", "\0\0\0\0", "good"],
                None,
                Agreed("good".into()),
            ),
            (&["go", "\0\0od"], None, Agreed("good".into())),
            (&["newer", "newer"], good, Agreed("newer".into())),
            (&["gold", "good"], None, Undecided),
            (&["gold", "food"], good, Undecided),
            (&[], good, Undecided),
        ] {
            let copies: Vec<Bytes> = copies.iter().copied().map(Bytes::from).collect();
            assert_eq!(judge(&copies, recorded), verdict, "{copies:?}");
        }
    }

    #[test]
    fn newest_intact_generation_wins() {
        let copies = [4, 5].map(|generation| CurrentFile::of(generation, b"").encode());
        assert_eq!(judge(&copies, None), Verified(copies[1].clone()));
    }
}
