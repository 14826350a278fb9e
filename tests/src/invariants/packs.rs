//! The files on the drives match the rows: every pack decodes with the margin that it promises, its
//! live bytes equal its extents, no node holds too many of its fragments, and no other file remains.
//!
//! Always true: the files are read from the disks, not through a node.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crc_fast::CrcAlgorithm;
use minikv_checks::PackRows;
use minikv_proto::drive::Label;
use minikv_sim::SimDisk;
use minikv_state::read::StoredPack;
use minikv_storage::drive::{PackTrailer, SlotBlocks};
use minikv_storage::erasure::Codec;
use minikv_storage::mirrored_file::MirroredFile;
use prost::Message;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PackDemands {
    /// Each pack with extents has k intact fragments.
    Readable,
    /// Each pack has all its fragments, and survives the loss of this many nodes. Nothing is left over.
    Complete { node_failures: usize },
}

/// The finished and unfinished fragment files of a drive, each with its length.
pub fn fragment_files(disk: &SimDisk) -> Vec<(PathBuf, u64)> {
    let mut files = disk.files();
    files.retain(|(path, _)| path.starts_with("/fragments") || path.starts_with("/tmp"));
    files
}

fn drive_id(disk: &SimDisk) -> Option<u64> {
    let file = MirroredFile::new(Path::new("/"), "label", *b"minikvDL");
    let body = ["/label", "/label.twin"]
        .into_iter()
        .find_map(|copy| file.decode(&disk.contents(copy).ok()?).ok())?;
    Some(Label::decode(body.bytes).ok()?.drive)
}

/// `disks` has each drive with its node. Returns the violations.
pub fn check(rows: &PackRows, disks: &[(u64, SimDisk)], demands: PackDemands) -> Vec<String> {
    let drives = disks
        .iter()
        .filter_map(|(node, disk)| Some((drive_id(disk)?, (*node, disk))));
    let drives: BTreeMap<u64, (u64, &SimDisk)> = drives.collect();
    let (mut broken, mut expected) = (Vec::new(), BTreeMap::new());
    for extent in &rows.extents {
        if !rows
            .packs
            .iter()
            .any(|pack| pack.id == extent.pack && pack.row.sealed)
        {
            broken.push(format!("{extent:?} refers to no sealed pack"));
        }
    }
    for pack in &rows.packs {
        let extents = rows.extents.iter().filter(|extent| extent.pack == pack.id);
        let attached: u64 = extents.map(|extent| extent.run.len).sum();
        let (mut payloads, mut per_node) = (BTreeMap::new(), BTreeMap::new());
        for slot in 0..pack.row.slots.len() {
            let Some((drive, name)) = pack.file(slot) else {
                continue;
            };
            let path = name.path(Path::new("/"));
            if let Some((node, disk)) = drives.get(&drive.0)
                && let Some(payload) = disk
                    .contents(&path)
                    .ok()
                    .and_then(|file| payload(pack, slot, file))
            {
                payloads.insert(slot, payload);
                *per_node.entry(*node).or_insert(0) += 1;
            }
            expected.insert((drive.0, path), pack.file_len());
        }
        let (scheme, id) = (pack.layout.scheme, pack.id);
        let needed = match demands {
            PackDemands::Readable if attached == 0 => continue,
            PackDemands::Readable => scheme.data(),
            PackDemands::Complete { node_failures } => {
                let mut counts: Vec<usize> = per_node.values().copied().collect();
                counts.sort_unstable();
                if counts.iter().rev().take(node_failures).sum::<usize>() > scheme.parity() {
                    broken.push(format!(
                        "{id} ({scheme}) has these fragments per node: {per_node:?}"
                    ));
                }
                if attached == 0 || pack.row.live != attached {
                    broken.push(format!(
                        "{id} has {} live bytes, and {attached} in extents",
                        pack.row.live
                    ));
                }
                scheme.width()
            }
        };
        if payloads.len() < needed {
            broken.push(format!(
                "{id} ({scheme}) has only the intact fragments {:?}: {:?}",
                payloads.keys(),
                pack.row
            ));
        } else if !decodes(pack, &payloads) {
            broken.push(format!("the parity of {id} does not match its data"));
        }
    }
    for (drive, (node, disk)) in drives.iter().filter(|_| demands != PackDemands::Readable) {
        for (path, len) in fragment_files(disk) {
            let shown = path.display().to_string();
            match expected.get(&(*drive, path)) {
                None => broken.push(format!("node {node} has the stray file {shown}")),
                Some(committed) if *committed < len => {
                    broken.push(format!("node {node} has uncommitted bytes in {shown}"));
                }
                Some(_) => {}
            }
        }
    }
    broken
}

/// The bytes of a fragment without checksums and trailer. `None` if it is not intact.
fn payload(pack: &StoredPack, slot: usize, mut file: Vec<u8>) -> Option<Vec<u8>> {
    let body_len = pack.layout.body_len() as usize;
    let rest = file.get(body_len..)?;
    if !pack.is_appended() && PackTrailer::decode(rest).ok()?.pack != pack.id {
        return None;
    }
    file.truncate(body_len);
    let crc64 = crc_fast::checksum(CrcAlgorithm::Crc64Nvme, &file);
    let blocks = SlotBlocks {
        pack: pack.id,
        slot: slot as u8,
        block_bytes: pack.layout.block_bytes(),
    };
    blocks.verify(0, &file).ok()?;
    let file = blocks.strip(&mut file).to_vec();
    (crc64 == pack.row.slots[slot].crc64).then_some(file)
}

/// Whether the last k of these fragments yield the others.
fn decodes(pack: &StoredPack, payloads: &BTreeMap<usize, Vec<u8>>) -> bool {
    let (scheme, slots) = (
        pack.layout.scheme,
        payloads.keys().copied().collect::<Vec<_>>(),
    );
    let (wanted, present) = slots.split_at(slots.len() - scheme.data());
    let inputs: Vec<&[u8]> = present.iter().map(|slot| &payloads[slot][..]).collect();
    wanted.iter().all(|slot| {
        let mut decoded = vec![0; inputs[0].len()];
        Codec::new(scheme)
            .decoder(present, &[*slot])
            .is_some_and(|decoder| {
                decoder.decode(&inputs, &mut [&mut decoded]);
                decoded == payloads[slot]
            })
    })
}
