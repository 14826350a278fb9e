//! Damages the disk of a simulated node: flips bits, picks files to lose, and finds offsets for
//! misdirected reads.
//!
//! A cluster survives damage as long as one intact copy of every acknowledged byte remains. Three
//! nodes acknowledge with two copies, so only one disk may be damaged: the same one for a whole
//! seed, and never while another node has lost its disk. Bits flip on it repeatedly, anywhere
//! except in
//! * the newest records, where damage is indistinguishable from a torn tail (docs/operations/damage.md);
//! * both copies of a small file, a manifest, or an SSTable of the location index. The node would
//!   fail to start or to find its data, and would have to be replaced. Only one copy is damaged,
//!   always the same one.
//!
//! Elsewhere: full, failing and stalled disks (`nodes`). They lose no acknowledged write, so any
//! number of nodes may have one at a time.

use std::path::{Path, PathBuf};

use minikv_sim::SimDisk;

use crate::lost_files::{LOSSES, Loss, used_segments};
use crate::on_disk::{Record, Spot, SpotKind, settled, spots};
use crate::rng::Rng;

/// Where bits flip.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rot {
    /// Frames of chunks.
    Frames,
    /// Inline contents.
    Payloads,
    /// One copy of an SSTable, manifest or small file.
    OneCopy,
    /// The same byte in both copies of a group's SSTable.
    BothCopies,
    /// Entries and votes of the log.
    Log,
}

pub const ROTS: [Rot; 5] = [
    Rot::Frames,
    Rot::Payloads,
    Rot::OneCopy,
    Rot::BothCopies,
    Rot::Log,
];

fn is_of(rot: Rot, kind: SpotKind, twin: bool) -> bool {
    use SpotKind::{RecordHead, RecordHeader, RecordPayload};
    match kind {
        RecordHeader(Record::Frame | Record::MovedFrame)
        | RecordPayload(Record::Frame | Record::MovedFrame) => rot == Rot::Frames,
        RecordPayload(Record::Entry | Record::MovedPayload)
        | RecordHeader(Record::MovedPayload) => rot == Rot::Payloads,
        RecordHeader(Record::Entry | Record::Vote | Record::Truncate | Record::Purge)
        | RecordHead(Record::Entry | Record::Vote) => rot == Rot::Log,
        SpotKind::Run
        | SpotKind::Manifest
        | SpotKind::Current
        | SpotKind::Identity
        | SpotKind::Boot => rot == Rot::OneCopy && !twin,
        SpotKind::RunTwin
        | SpotKind::ManifestTwin
        | SpotKind::CurrentTwin
        | SpotKind::IdentityTwin
        | SpotKind::BootTwin => rot == Rot::OneCopy && twin,
        _ => false,
    }
}

/// Flips one to three bits. Where only one copy may be damaged, `twin` selects the mirror copy.
/// Returns what was damaged, or `None` if the disk has no such data.
pub fn rot(disk: &SimDisk, rot: Rot, twin: bool, rng: &mut Rng) -> Option<String> {
    let all = settled(spots(disk));
    if rot == Rot::BothCopies {
        return rot_both(disk, &all, rng);
    }
    let fits: Vec<&Spot> = all
        .iter()
        .filter(|spot| spot.len > 0 && is_of(rot, spot.kind, twin))
        .collect();
    let mut said = Vec::new();
    for _ in 0..1 + rng.below(3) {
        let spot = fits.get(rng.below(fits.len() as u64) as usize)?;
        let at = spot.at + rng.below(spot.len);
        disk.flip_bit(&spot.path, at, rng.below(8) as u8).ok()?;
        said.push(format!(
            "{:?} at {at} of {}",
            spot.kind,
            spot.path.display()
        ));
    }
    Some(said.join(", "))
}

fn rot_both(disk: &SimDisk, all: &[Spot], rng: &mut Rng) -> Option<String> {
    let is_run = |spot: &&Spot| {
        spot.kind == SpotKind::Run
            && spot.len > 0
            && spot.path.to_string_lossy().contains("/groups/")
    };
    let runs: Vec<&Spot> = all.iter().filter(is_run).collect();
    let run = runs.get(rng.below(runs.len() as u64) as usize)?;
    let (at, bit) = (rng.below(run.len), rng.below(8) as u8);
    let twin = format!("{}.twin", run.path.display());
    disk.flip_bit(&run.path, at, bit).ok()?;
    disk.flip_bit(Path::new(&twin), at, bit).ok()?;
    Some(format!("both copies at {at} of {}", run.path.display()))
}

/// Picks a segment, or one copy of a mirrored file. `twin` is as for `rot`.
pub fn file_to_lose(disk: &SimDisk, twin: bool, rng: &mut Rng) -> Option<(PathBuf, Loss)> {
    let mut files = match rng.below(4) {
        0 => used_segments(disk, "meta").pop().into_iter().collect(),
        1 => used_segments(disk, "meta"),
        2 => used_segments(disk, "blob"),
        _ => {
            let copies = spots(disk)
                .into_iter()
                .filter(|spot| is_of(Rot::OneCopy, spot.kind, twin));
            let has_other_copy = |path: &PathBuf| {
                let other = if twin {
                    path.with_extension("")
                } else {
                    path.with_added_extension("twin")
                };
                disk.contents(other).ok() == disk.contents(path).ok()
            };
            copies
                .map(|spot| spot.path)
                .filter(has_other_copy)
                .collect()
        }
    };
    let chosen = rng.below(files.len().max(1) as u64) as usize;
    let loss = LOSSES[rng.below(LOSSES.len() as u64) as usize];
    (chosen < files.len()).then(|| (files.swap_remove(chosen), loss))
}

/// The distance between two frames of the same length: a read that is misdirected by it returns an intact record.
pub fn misdirection(disk: &SimDisk, rng: &mut Rng) -> Option<i64> {
    let all = spots(disk);
    let is_frame = |spot: &&Spot| spot.kind == SpotKind::RecordPayload(Record::Frame);
    let frames: Vec<&Spot> = all.iter().filter(is_frame).collect();
    let one = frames.get(rng.below(frames.len() as u64) as usize)?;
    let like = |spot: &&&Spot| (&spot.path, spot.len) == (&one.path, one.len) && spot.at != one.at;
    let others: Vec<&&Spot> = frames.iter().filter(like).collect();
    let other = others.get(rng.below(others.len() as u64) as usize)?;
    Some(other.at as i64 - one.at as i64)
}
