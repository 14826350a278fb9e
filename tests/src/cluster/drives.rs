//! The drives of one simulated node. They outlive its runs, and crash with it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use minikv_node::drives::PackLimits;
use minikv_sim::{MountHealth, PowerCut, SimDisk, SimMounts};

use super::nodes::usual_latency;

pub const CAPACITY: u64 = 64 << 20;

/// Packs of some KiB, and delays of some seconds.
pub fn small_packs() -> PackLimits {
    PackLimits {
        pack_bytes: 256 << 10,
        pack_after: Duration::from_secs(1),
        rebuild_after: Duration::from_secs(12),
        check_every: Duration::from_secs(60),
        block_bytes: 1024,
        cell_blocks: 8,
    }
}

/// The mount point of a node's drive. Drives are numbered from 0.
pub fn path(drive: usize) -> PathBuf {
    PathBuf::from(format!("/mnt/d{drive}"))
}

pub fn empty_drive(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.set_capacity(CAPACITY);
    disk.set_latency(usual_latency());
    disk
}

/// Shrinks a disk so that it has this much free space.
pub fn leave_free(disk: &SimDisk, bytes: u64) {
    disk.set_capacity(CAPACITY);
    // A disk that has crashed is about to be replaced by its copy.
    if let Ok(space) = disk.env().disk.space(Path::new("/")) {
        disk.set_capacity(space.capacity - space.free + bytes);
    }
}

struct DriveBay {
    disk: SimDisk,
    /// `None` while it is unmounted.
    health: Option<MountHealth>,
}

#[derive(Default)]
pub struct NodeDrives {
    bays: Vec<DriveBay>,
    /// The file system of the node's current run.
    machine: Option<SimMounts>,
}

impl NodeDrives {
    pub fn new(seed: u64, count: usize) -> NodeDrives {
        let bays = (0..count as u64).map(|drive| DriveBay {
            disk: empty_drive(seed.wrapping_mul(100).wrapping_add(drive)),
            health: Some(MountHealth::Healthy),
        });
        NodeDrives {
            bays: bays.collect(),
            machine: None,
        }
    }

    pub fn paths(&self) -> Vec<PathBuf> {
        (0..self.bays.len()).map(path).collect()
    }

    /// Every disk, whether it is mounted or not.
    pub fn disks(&self) -> Vec<SimDisk> {
        self.bays.iter().map(|bay| bay.disk.clone()).collect()
    }

    /// The file system for a new run. `None` if the node has no drives.
    pub fn boot(&mut self, root: &SimDisk) -> Option<SimMounts> {
        self.machine = (!self.bays.is_empty()).then(|| SimMounts::new(root.clone()));
        (0..self.bays.len()).for_each(|drive| self.mount(drive));
        self.machine.clone()
    }

    fn mount(&self, drive: usize) {
        let bay = &self.bays[drive];
        if let (Some(machine), Some(health)) = (&self.machine, bay.health) {
            let at = path(drive);
            let mounted = machine.disk(&at).is_ok() || machine.mount(&at, bay.disk.clone()).is_ok();
            // The root disk may have crashed. The next start mounts the drive.
            assert!(!mounted || machine.set_health(&at, health).is_ok());
        }
    }

    /// `keeps` selects the unsynced writes that survive a power cut. `None` is a kill.
    pub fn crash(&mut self, keeps: Option<&PowerCut>) {
        self.machine = None;
        for bay in &mut self.bays {
            bay.disk = match keeps {
                None => bay.disk.after_kill(),
                Some(choice) => bay.disk.after_power_cut(choice),
            };
            bay.disk.set_latency(usual_latency());
        }
    }

    /// Mounts the drive if necessary.
    pub fn set_health(&mut self, drive: usize, health: MountHealth) {
        self.bays[drive].health = Some(health);
        self.mount(drive);
    }

    /// Pulls the drive's cable: it loses its unsynced writes, and leaves an empty mount point.
    pub fn unplug(&mut self, drive: usize) {
        let after = self.bays[drive].disk.after_power_cut(&PowerCut::None);
        self.swap(drive, after);
        self.bays[drive].health = None;
        self.unmount(&path(drive));
    }

    /// Pulls the cables of two drives, and mounts each at the other's path. One that was unmounted stays so.
    pub fn exchange(&mut self, one: usize, other: usize) {
        let healths = [
            (one, self.bays[other].health),
            (other, self.bays[one].health),
        ];
        self.unplug(one);
        self.unplug(other);
        self.bays.swap(one, other);
        for (drive, health) in healths {
            self.bays[drive].health = health;
            self.mount(drive);
        }
    }

    /// Mounts another disk in this drive's place.
    pub fn swap(&mut self, drive: usize, disk: SimDisk) {
        self.unmount(&path(drive));
        disk.set_latency(usual_latency());
        let health = Some(MountHealth::Healthy);
        self.bays[drive] = DriveBay { disk, health };
        self.mount(drive);
    }

    fn unmount(&self, at: &Path) {
        if let Some(machine) = self
            .machine
            .as_ref()
            .filter(|machine| machine.disk(at).is_ok())
        {
            assert!(machine.unmount(at).is_ok());
        }
    }

    /// Mounts every drive, healthy and with its full capacity. Lost files stay lost.
    pub fn heal(&mut self) {
        for drive in 0..self.bays.len() {
            self.bays[drive].disk.set_capacity(CAPACITY);
            self.set_health(drive, MountHealth::Healthy);
        }
    }
}
