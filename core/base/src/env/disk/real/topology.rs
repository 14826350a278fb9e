//! Finds the pool, the disks and the btrfs quota of a directory in Linux's sysfs and mountinfo.
//!
//! The rules are pure: they get the text of files from a `ReadText`, which is `read_text` outside tests.
//!
//! Always true:
//! * what cannot be read is unknown and not an error, because containers and older kernels lack
//!   these files. A file system then counts as a disk of its own, without a quota;
//! * a loop device or virtual disk is a disk, wherever its image is stored.

use std::fs;

use xxhash_rust::xxh3::xxh3_64;

use super::btrfs::Subvolume;
use crate::env::disk::{Backing, Space};

/// Returns the text of a file, or the names in a directory with one on each line.
type ReadText<'a> = &'a dyn Fn(&str) -> Option<String>;

pub(super) fn read_text(path: &str) -> Option<String> {
    let Ok(entries) = fs::read_dir(path) else {
        // The paths in mountinfo need not be UTF-8.
        return Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned());
    };
    let names = entries.map(|entry| entry.ok()?.file_name().into_string().ok());
    Some(names.collect::<Option<Vec<String>>>()?.join("\n"))
}

/// `device` is the directory's `st_dev`, which differs for each subvolume and dataset.
pub(super) fn backing(read: ReadText, device: u64, subvolume: Option<&Subvolume>) -> Backing {
    if let Some(Subvolume { uuid, .. }) = subvolume {
        let disks = disks_of_members(read, &format!("/sys/fs/btrfs/{uuid}/devices"));
        return Backing::new(xxh3_64(uuid.as_bytes()), disks);
    }
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let number = format!("{major}:{minor}");
    // Major 0 is for file systems that name no block device.
    if major != 0 {
        return Backing::new(device, disks(read, &format!("/sys/dev/block/{number}")));
    }
    let mounts = read("/proc/self/mountinfo").unwrap_or_default();
    let pool = zfs_pool(&mounts, &number).map(|name| xxh3_64(name.as_bytes()));
    Backing::new(pool.unwrap_or(device), [])
}

/// The disks under the block device with this sysfs directory, through partitions, LVM, dm-crypt and md.
fn disks(read: ReadText, device: &str) -> Vec<u64> {
    let is_partition = read(&format!("{device}/partition")).is_some();
    let whole = format!("{device}{}", if is_partition { "/.." } else { "" });
    let mut disks = disks_of_members(read, &format!("{whole}/slaves"));
    if disks.is_empty() {
        disks.extend(read(&format!("{whole}/dev")).and_then(|text| parse_device(&text)));
    }
    disks
}

/// The disks under all block devices that a directory links to.
fn disks_of_members(read: ReadText, dir: &str) -> Vec<u64> {
    let names = read(dir).unwrap_or_default();
    let of_member = |name: &str| disks(read, &format!("{dir}/{name}"));
    names.lines().flat_map(of_member).collect()
}

fn parse_device(text: &str) -> Option<u64> {
    let (major, minor) = text.trim().split_once(':')?;
    Some(rustix::fs::makedev(
        major.parse().ok()?,
        minor.parse().ok()?,
    ))
}

/// The pool of the dataset that is mounted with this device number. proc_pid_mountinfo(5) has the format.
fn zfs_pool<'a>(mountinfo: &'a str, number: &str) -> Option<&'a str> {
    let mut lines = mountinfo.lines();
    let line = lines.find(|line| line.split(' ').nth(2) == Some(number))?;
    let dataset = line.split_once(" - ")?.1.strip_prefix("zfs ")?;
    dataset.split(['/', '@', ' ']).next()
}

/// Lowers `space` to what the subvolume's own quota group allows, which `statvfs` ignores on btrfs.
pub(super) fn within_quota(read: ReadText, subvolume: &Subvolume, mut space: Space) -> Space {
    let group = format!(
        "/sys/fs/btrfs/{}/qgroups/0_{}",
        subvolume.uuid, subvolume.id
    );
    let number =
        |name: &str| -> Option<u64> { read(&format!("{group}/{name}"))?.trim().parse().ok() };
    let flags = number("limit_flags").unwrap_or(0);
    for (flag, kind) in [(1, "referenced"), (2, "exclusive")] {
        if flags & flag != 0
            && let Some(limit) = number(&format!("max_{kind}"))
        {
            // Writes count as reserved until their transaction is committed.
            let parts = [kind, "rsv_data", "rsv_meta_pertrans", "rsv_meta_prealloc"];
            let used = parts
                .into_iter()
                .filter_map(number)
                .fold(0, u64::saturating_add);
            space.capacity = space.capacity.min(limit);
            space.free = space.free.min(limit.saturating_sub(used));
        }
    }
    space
}

#[cfg(test)]
mod tests {
    use rustix::fs::makedev;

    use super::*;

    const MOUNTINFO: &str = "\
30 28 0:27 / /dev/shm rw,relatime - tmpfs tank rw,size=24681188k
61 32 0:51 / /tank rw,noatime shared:31 - zfs tank rw,xattr,noacl
62 61 0:52 / /mnt/a\\040-\\040b rw shared:32 master:2 - zfs tank/s3/d1 rw,xattr
63 32 0:53 /sub /data rw - zfs tank/d2 rw
64 32 0:54 / /tank2 rw - zfs tank2/d1 rw
";
    const FILES: &[(&str, &str)] = &[
        ("/proc/self/mountinfo", MOUNTINFO),
        // A partition, and a disk without any.
        ("/sys/dev/block/8:1/partition", "1\n"),
        ("/sys/dev/block/8:1/dev", "8:1\n"),
        ("/sys/dev/block/8:1/../dev", "8:0\n"),
        ("/sys/dev/block/7:3/slaves", ""),
        ("/sys/dev/block/7:3/dev", "7:3\n"),
        // A logical volume on a disk and an encrypted partition.
        ("/sys/dev/block/253:1/dev", "253:1\n"),
        ("/sys/dev/block/253:1/slaves", "dm-0\nsdb"),
        ("/sys/dev/block/253:1/slaves/sdb/dev", "8:16\n"),
        ("/sys/dev/block/253:1/slaves/dm-0/slaves", "sda2"),
        (
            "/sys/dev/block/253:1/slaves/dm-0/slaves/sda2/partition",
            "2\n",
        ),
        (
            "/sys/dev/block/253:1/slaves/dm-0/slaves/sda2/../dev",
            "8:0\n",
        ),
        ("/sys/fs/btrfs/f00d/devices", "sda3"),
        ("/sys/fs/btrfs/f00d/devices/sda3/partition", "3\n"),
        ("/sys/fs/btrfs/f00d/devices/sda3/../dev", "8:0\n"),
        ("/sys/fs/btrfs/f00d/qgroups/0_256/limit_flags", "1\n"),
        ("/sys/fs/btrfs/f00d/qgroups/0_256/max_referenced", "500\n"),
        ("/sys/fs/btrfs/f00d/qgroups/0_256/max_exclusive", "0\n"),
        ("/sys/fs/btrfs/f00d/qgroups/0_256/referenced", "100\n"),
        ("/sys/fs/btrfs/f00d/qgroups/0_256/rsv_data", "30\n"),
        ("/sys/fs/btrfs/f00d/qgroups/0_257/limit_flags", "2\n"),
        ("/sys/fs/btrfs/f00d/qgroups/0_257/max_exclusive", "50\n"),
        ("/sys/fs/btrfs/f00d/qgroups/0_257/exclusive", "60\n"),
    ];

    fn sample(path: &str) -> Option<String> {
        let (_, text) = FILES.iter().find(|(name, _)| *name == path)?;
        Some((*text).to_owned())
    }

    fn on(major: u32, minor: u32) -> Backing {
        backing(&sample, makedev(major, minor), None)
    }

    fn subvolume(id: u64) -> Subvolume {
        let uuid = "f00d".to_owned();
        Subvolume { uuid, id }
    }

    #[test]
    fn partitions_and_volumes_lead_to_their_disks() {
        let (sda, sdb) = (makedev(8, 0), makedev(8, 16));
        assert_eq!(on(8, 1), Backing::new(makedev(8, 1), [sda]));
        assert_eq!(on(253, 1), Backing::new(makedev(253, 1), [sda, sdb]));
        assert!(on(7, 3).is_whole_disk() && on(9, 9).is_whole_disk());
        assert!(!on(7, 3).shares_disk(&on(9, 9)));
    }

    #[test]
    fn datasets_of_one_zfs_pool_share_it() {
        assert_eq!([on(0, 52), on(0, 53)], [on(0, 51), on(0, 51)]);
        for other in [27, 54, 5] {
            assert!(!on(0, other).shares_disk(&on(0, 51)), "{other}");
        }
    }

    #[test]
    fn btrfs_subvolumes_share_their_pool_and_its_disks() {
        let [one, other] = [46, 47]
            .map(|minor| backing(&sample, makedev(0, minor), Some(&subvolume(minor.into()))));
        assert_eq!(one, other);
        assert!(one.shares_disk(&on(8, 1)) && one.pool != on(8, 1).pool);
    }

    #[test]
    fn btrfs_quota_limits_the_space() {
        let space = |capacity, free| Space { capacity, free };
        let within = |id, free| within_quota(&sample, &subvolume(id), space(1000, free));
        assert_eq!(within(256, 900), space(500, 370));
        assert_eq!(within(256, 20), space(500, 20));
        assert_eq!(within(257, 900), space(50, 0));
        assert_eq!(within(258, 900), space(1000, 900));
    }
}
