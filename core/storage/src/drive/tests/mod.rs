//! Tests of one drive, on a simulated machine.

#![allow(clippy::unwrap_used)]

mod appends;
mod caching;
mod golden;
mod labels;
mod packs;
mod reads;
mod writes;

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::ids::{GroupId, PackId, StageId, VShard};
use minikv_base::types::content::ChunkRun;
use minikv_proto::drive::Label;
use minikv_sim::{SimDisk, SimMounts};
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::{Drive, DriveError, FragmentName, PackEncoder, PackLayout, PackTrailer};
use crate::erasure::Scheme;

const MOUNT: &str = "/mnt/d1";
const SHARD: VShard = VShard(0x2a);
const PACK: PackId = PackId(stage(5021));

const fn stage(index: u64) -> StageId {
    StageId {
        group: GroupId(3),
        incarnation: 1,
        index,
    }
}

fn label() -> Label {
    Label {
        cluster: (0x10..0x20).collect(),
        drive: 0x0102_0304_0506_0708,
        node: 2,
        boot: 300,
        boot_nonce: (0x20..0x30).collect(),
        incarnation: 1,
    }
}

fn name(slot: u8) -> FragmentName {
    FragmentName {
        vshard: SHARD,
        pack: PACK,
        slot,
        incarnation: 1,
        index: 6377,
        nonce: 0x9f3c_2b7a_11d0_4e58,
    }
}

/// The path of a fragment on the drive's own disk.
fn on_disk(name: FragmentName) -> PathBuf {
    name.path(Path::new("/"))
}

fn layout(scheme: &str, len: u64, block_bytes: u32, cell_blocks: u32) -> PackLayout {
    let scheme: Scheme = scheme.parse().unwrap();
    PackLayout::new(scheme, len, block_bytes, cell_blocks).unwrap()
}

fn random_bytes(seed: u64, len: u64) -> Bytes {
    let mut bytes = vec![0; len as usize];
    SmallRng::seed_from_u64(seed).fill_bytes(&mut bytes);
    bytes.into()
}

fn run(index: u64, len: u64) -> ChunkRun {
    ChunkRun {
        vshard: SHARD,
        stage: stage(index),
        count: len.div_ceil(4 << 20) as u32,
        chunk_size: 4 << 20,
        len,
    }
}

/// The trailer and the complete files of a pack with one run for each of `sources`.
fn encode(layout: PackLayout, sources: &[Bytes]) -> (PackTrailer, Vec<Bytes>) {
    let mut encoder = PackEncoder::new(PACK, layout);
    let mut source: VecDeque<Bytes> = sources.iter().cloned().collect();
    let mut files = vec![Vec::new(); layout.scheme.width()];
    for stripe in 0..layout.stripes() {
        let cells = encoder.encode_stripe(&mut source).unwrap();
        for (file, cell) in files.iter_mut().zip(cells) {
            assert_eq!(file.len() as u64, layout.cell_offset(stripe));
            file.extend_from_slice(&cell);
        }
    }
    assert!(source.is_empty());
    let runs = (100..).zip(sources);
    let trailer = PackTrailer {
        pack: PACK,
        layout,
        crc64: encoder.crc64(),
        runs: runs
            .map(|(at, bytes)| run(at, bytes.len() as u64))
            .collect(),
    };
    let end = trailer.encode();
    let files = files.iter().map(|body| [body, &end[..]].concat().into());
    (trailer, files.collect())
}

/// A pack of a few blocks, and the file of its first slot.
fn small_fragment() -> (PackLayout, Bytes) {
    let layout = layout("2+1", 10_000, 512, 4);
    let (_, files) = encode(layout, &[random_bytes(1, layout.len)]);
    (layout, files[0].clone())
}

/// A machine with an empty disk at `MOUNT`.
fn machine() -> SimMounts {
    machine_with(SimDisk::new(1))
}

fn machine_with(disk: SimDisk) -> SimMounts {
    let machine = SimMounts::new(SimDisk::new(0));
    machine.mount(MOUNT, disk).unwrap();
    machine
}

fn drive_on(machine: &SimMounts) -> Drive {
    Drive::new(Arc::new(machine.clone()), MOUNT.into())
}

async fn attached(machine: &SimMounts) -> Drive {
    let drive = drive_on(machine);
    drive.attach(label()).await.unwrap();
    drive.take_suspects();
    drive
}

/// A machine with a formatted drive that is online, and the drive's disk.
async fn new_drive() -> (SimMounts, SimDisk, Drive) {
    let machine = machine();
    drive_on(&machine).format(label()).await.unwrap();
    let (disk, drive) = (machine.disk(MOUNT).unwrap(), attached(&machine).await);
    (machine, disk, drive)
}

/// Writes piece 0 or piece 1 of a file.
async fn write_half(
    drive: &Drive,
    name: FragmentName,
    file: &Bytes,
    half: usize,
) -> Result<(), DriveError> {
    let range = [0..file.len() / 2, file.len() / 2..file.len()][half].clone();
    let (len, offset) = (file.len() as u64, range.start as u64);
    drive.write(name, len, offset, file.slice(range)).await
}

async fn store(drive: &Drive, name: FragmentName, file: &Bytes) -> Result<(), DriveError> {
    write_half(drive, name, file, 0).await?;
    write_half(drive, name, file, 1).await
}

#[track_caller]
fn assert_unavailable<T: std::fmt::Debug>(result: Result<T, DriveError>, text: &str) {
    assert!(
        matches!(&result, Err(DriveError::Unavailable(why)) if why.contains(text)),
        "expected {text:?}, found {result:?}"
    );
}

#[track_caller]
fn assert_damaged<T: std::fmt::Debug>(result: Result<T, DriveError>, text: &str) {
    assert!(
        matches!(&result, Err(DriveError::Damaged(what)) if what.contains(text)),
        "expected {text:?}, found {result:?}"
    );
}
