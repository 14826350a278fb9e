//! Tests of the whole mirror, on simulated drives unless their file says otherwise.

#![allow(clippy::unwrap_used)]

mod changes;
mod crashes;
mod damage;
mod faults;
mod real;
mod starts;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::env::disk::{Disk, DiskPath, File, Open};
use minikv_sim::{SimDisk, SimMounts};

use super::{MirrorError, MirrorOptions, MirroredDisk};

fn drive(number: u64) -> PathBuf {
    format!("/d{number}").into()
}

fn drives(numbers: impl IntoIterator<Item = u64>) -> Vec<PathBuf> {
    numbers.into_iter().map(drive).collect()
}

/// A machine with empty drives, numbered from 1.
fn machine(count: u64) -> SimMounts {
    let machine = SimMounts::new(SimDisk::new(0));
    for number in 1..=count {
        machine.mount(drive(number), SimDisk::new(number)).unwrap();
    }
    machine
}

fn accepting_loss() -> MirrorOptions {
    MirrorOptions {
        accept_loss: true,
        ..MirrorOptions::default()
    }
}

async fn open_with(
    machine: &SimMounts,
    paths: &[PathBuf],
    options: MirrorOptions,
) -> Result<Arc<MirroredDisk>, MirrorError> {
    MirroredDisk::open(Arc::new(machine.clone()), paths, options).await
}

async fn try_open(machine: &SimMounts, count: u64) -> Result<Arc<MirroredDisk>, MirrorError> {
    open_with(machine, &drives(1..=count), MirrorOptions::default()).await
}

async fn open(machine: &SimMounts, count: u64) -> Arc<MirroredDisk> {
    try_open(machine, count).await.unwrap()
}

/// A machine whose mirror has the file `a` and was closed cleanly.
async fn stopped_store(count: u64) -> SimMounts {
    let machine = machine(count);
    let mirror = open(&machine, count).await;
    put(&mirror, "a", b"first").await.unwrap();
    mirror.close().await.unwrap();
    machine
}

fn create(mirror: &MirroredDisk, name: &str) -> Arc<dyn File> {
    mirror
        .open(&mirror.data_dir().join(name), Open::CreateNew)
        .unwrap()
}

async fn write(file: &dyn File, bytes: &[u8], at: u64) -> io::Result<()> {
    file.write_at(&[Bytes::copy_from_slice(bytes)], at).await
}

/// Replaces a file atomically and durably.
async fn put(mirror: &MirroredDisk, name: &str, bytes: &[u8]) -> io::Result<()> {
    let path = mirror.data_dir().join(name);
    let new = path.with_extension("new");
    let file = mirror.open(&new, Open::CreateNew)?;
    write(&*file, bytes, 0).await?;
    file.sync_data().await?;
    mirror.rename(&new, &path)?;
    mirror.sync_dir(path.parent().unwrap()).await
}

fn get(mirror: &Arc<MirroredDisk>, name: &str) -> Vec<u8> {
    DiskPath::new(mirror.clone(), mirror.data_dir().join(name))
        .read()
        .unwrap()
}

/// The files of the leg on a drive, read directly from its disk.
fn leg(machine: &SimMounts, drive: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let disk = machine.disk(drive).unwrap();
    let paths = disk.files().into_iter().map(|(path, _)| path);
    let paths = paths.filter(|path| path.starts_with("/mirror/data"));
    paths
        .map(|path| (path.clone(), disk.contents(path).unwrap()))
        .collect()
}

#[track_caller]
fn assert_equal_legs(machine: &SimMounts, mirror: &MirroredDisk, count: usize) {
    let legs = mirror.status().in_sync();
    assert_eq!(legs.len(), count, "{mirror:?}");
    for other in &legs[1..] {
        assert!(
            leg(machine, other) == leg(machine, &legs[0]),
            "{other:?} differs from {:?}",
            legs[0]
        );
    }
}

/// The number of changes to all disks so far.
fn changes(machine: &SimMounts) -> u64 {
    let mounted: u64 = machine
        .mounts()
        .iter()
        .map(|(_, disk)| disk.op_count())
        .sum();
    mounted + machine.root().op_count()
}
