//! Tests of `SimMounts`.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::executor::block_on;
use minikv_base::env::disk::{Disk, File, Open};
use rustix::io::Errno;

use super::{MountHealth, PowerCut, SimDisk, SimMounts};

static DATA: [Bytes; 1] = [Bytes::from_static(b"data")];

/// A machine with two mounts, and an open file `/d1/f` that is durable and empty.
fn machine() -> (SimMounts, Arc<dyn File>) {
    let machine = SimMounts::new(SimDisk::new(0));
    machine.mount("/d1", SimDisk::new(1)).unwrap();
    machine.mount("/d2", SimDisk::new(2)).unwrap();
    let file = machine.open(Path::new("/d1/f"), Open::CreateNew).unwrap();
    block_on(machine.sync_dir(Path::new("/d1"))).unwrap();
    (machine, file)
}

fn errno<T>(result: io::Result<T>) -> Option<Errno> {
    Errno::from_io_error(&result.err()?)
}

#[test]
fn unmounted_disk_leaves_an_empty_directory_and_can_be_mounted_elsewhere() {
    let (machine, file) = machine();
    let device = |path| machine.device(Path::new(path)).unwrap();
    assert!(device("/d1") != device("/d2") && device("/d1") != device("/"));
    let moved = machine.rename(Path::new("/d1/f"), Path::new("/d2/f"));
    assert_eq!(errno(moved), Some(Errno::XDEV));
    let disk = machine.unmount("/d1").unwrap();
    assert_eq!(machine.list(Path::new("/d1")).unwrap(), []);
    assert_eq!(device("/d1"), device("/"));
    machine.mount("/mnt/x", disk).unwrap();
    assert_eq!(errno(file.len()), Some(Errno::IO));
    let listed = machine.list(Path::new("/mnt/x")).unwrap();
    assert_eq!(listed[0].path, Path::new("/mnt/x/f"));
}

#[test]
fn unhealthy_mount_fails_or_hangs_until_it_is_healed() {
    let (machine, file) = machine();
    machine.set_health("/d1", MountHealth::Failing).unwrap();
    assert_eq!(errno(machine.list(Path::new("/d1"))), Some(Errno::IO));
    assert_eq!(errno(machine.list(Path::new("/d2"))), None);
    machine.set_health("/d1", MountHealth::ReadOnly).unwrap();
    assert_eq!(errno(block_on(file.write_at(&DATA, 0))), Some(Errno::ROFS));
    assert_eq!(file.len().unwrap(), 0);
    machine.set_health("/d1", MountHealth::Hanging).unwrap();
    let mut write = file.write_at(&DATA, 0);
    assert!((&mut write).now_or_never().is_none());
    assert!(file.readable().now_or_never().is_none());
    machine.heal("/d1").unwrap();
    block_on(write).unwrap();
    assert_eq!(file.len().unwrap(), 4);
}

#[test]
fn kill_keeps_unsynced_writes_and_a_power_cut_may_drop_them() {
    let (machine, file) = machine();
    machine.record_states();
    block_on(file.write_at(&DATA, 0)).unwrap();
    let contents = |machine: &SimMounts| machine.disk("/d1").unwrap().contents("/f").unwrap();
    assert_eq!(contents(&machine.take_states()[0]), b"");
    assert_eq!(contents(&machine.after_kill()), b"data");
    assert_eq!(
        contents(&machine.after_power_cut(|_, _| PowerCut::None)),
        b""
    );
}

#[test]
fn wiped_file_accepts_writes_and_reports_that_it_is_deleted() {
    let (machine, file) = machine();
    assert!(!file.is_deleted());
    machine.wipe("/d1").unwrap();
    block_on(file.write_at(&DATA, 0)).unwrap();
    assert!(file.is_deleted());
    let after = machine.after_power_cut(|_, _| PowerCut::None);
    assert_eq!(after.list(Path::new("/d1")).unwrap(), []);
}
