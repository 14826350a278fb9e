//! Asks btrfs which file system and subvolume hold a directory. Neither needs privileges.
//!
//! Elsewhere: what sysfs says about them (`topology`).

use std::fs;
use std::path::Path;

use rustix::ioctl::{Opcode, Updater, ioctl, opcode};

/// `btrfs_ioctl_fs_info_args` and `btrfs_ioctl_ino_lookup_args` of linux/btrfs.h.
type FsInfo = [u64; 128];
type InodeLookup = [u64; 512];

const FS_INFO: Opcode = opcode::read::<FsInfo>(0x94, 31);
const INODE_LOOKUP: Opcode = opcode::read_write::<InodeLookup>(0x94, 18);
/// The inode of every subvolume's top directory. Looking it up returns the subvolume's ID.
const TOP_INODE: u64 = 256;

pub(super) const MAGIC: u64 = 0x9123_683E;

pub(super) struct Subvolume {
    /// The file system's UUID, as it is written in sysfs.
    pub uuid: String,
    pub id: u64,
}

/// `None`: the directory is not on btrfs, or cannot be examined.
pub(super) fn subvolume(dir: &Path) -> Option<Subvolume> {
    let is_btrfs = |stat: rustix::fs::StatFs| stat.f_type as u64 & 0xFFFF_FFFF == MAGIC;
    if !rustix::fs::statfs(dir).is_ok_and(is_btrfs) {
        return None;
    }
    let dir = fs::File::open(dir).ok()?;
    let (mut info, mut lookup): (FsInfo, InodeLookup) = ([0; 128], [0; 512]);
    lookup[1] = TOP_INODE;
    // SAFETY: each opcode encodes the size of its argument, and the kernel writes no more than that.
    // Any bytes are valid in an array of integers.
    #[expect(unsafe_code, reason = "no safe call identifies a btrfs subvolume")]
    unsafe {
        ioctl(&dir, Updater::<FS_INFO, FsInfo>::new(&mut info)).ok()?;
        ioctl(&dir, Updater::<INODE_LOOKUP, InodeLookup>::new(&mut lookup)).ok()?;
    }
    let [high, low] = [info[2], info[3]].map(u64::from_be);
    let mut uuid = format!("{high:016x}{low:016x}");
    for at in [8, 13, 18, 23] {
        uuid.insert(at, '-');
    }
    Some(Subvolume {
        uuid,
        id: lookup[0],
    })
}
