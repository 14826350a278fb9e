//! Checks the disk that holds the data directory, and process limits.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use minikv_base::env::disk::{Disk, RealDisk, Space};
use rustix::process::{Resource, getrlimit};

use super::Finding;
use crate::operations::status::size;
use minikv_client::exit::Failure;

/// A store needs about this much space for its own use.
const LITTLE_ROOM: u64 = 1 << 30;
/// Recommended minimum for the open file limit. Each of thousands of clients needs a connection,
/// and the log needs files too.
const ENOUGH_FILES: u64 = 8_192;
const MOST_FSYNCS: usize = 200;
const MOST_TIME: Duration = Duration::from_secs(1);
/// The threshold for a slow fsync. Each object write waits for about one fsync.
const SLOW_FSYNC: Duration = Duration::from_millis(20);

const BTRFS: u64 = 0x9123_683E;
const ZFS: u64 = 0x2FC1_2FC1;
const BCACHEFS: u64 = 0xCA45_1A4E;

/// File systems whose fsync is in doubt, keyed by magic number (statfs(2)).
const DOUBTFUL: [(u64, &str, &str); 4] = [
    (0x6969, "NFS", "an fsync may not reach the server's disk"),
    (
        0xFF53_4D42,
        "CIFS",
        "an fsync may not reach the server's disk",
    ),
    (
        0xFE53_4D42,
        "SMB",
        "an fsync may not reach the server's disk",
    ),
    (
        0x6573_5546,
        "FUSE",
        "fsync behavior depends on the FUSE implementation",
    ),
];

pub fn look(data_dir: &Path) -> Vec<Finding> {
    let dir = nearest(&minikv_server::data_dir::scratch_dir(data_dir));
    let mut found = vec![room(&dir)];
    found.extend(doubtful_disk(&dir));
    found.extend(copy_on_write(&dir, &data_dir.join("log")));
    found.extend([fsync(&dir), files()]);
    found
}

/// The directory itself, or its nearest existing ancestor.
fn nearest(data_dir: &Path) -> PathBuf {
    let whole = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let found = whole.ancestors().find(|dir| dir.is_dir());
    found.unwrap_or(Path::new("/")).to_owned()
}

fn cannot(name: &'static str, what: &str, dir: &Path, cause: &io::Error) -> Finding {
    let what = format!("cannot {what} {}", dir.display());
    Finding::fails(name, &Failure::io(what, cause)).fix(
        "run this as the user that the server runs as, or specify its directory: --data-dir DIR",
    )
}

fn room(dir: &Path) -> Finding {
    match RealDisk.space(dir) {
        Err(cause) => cannot("room", "inspect", dir, &cause),
        Ok(Space { capacity, free }) => {
            let what = format!(
                "{} free of {} at {}",
                size(free),
                size(capacity),
                dir.display()
            );
            match free < LITTLE_ROOM {
                true => Finding::warns(
                    "room",
                    what,
                    "free up space: a full disk accepts deletes but no new objects",
                ),
                false => Finding::ok("room", what),
            }
        }
    }
}

/// The magic number of the directory's file system. Returns `None` if the directory cannot be
/// inspected; `room` reports that error.
fn file_system(dir: &Path) -> Option<u64> {
    Some(rustix::fs::statfs(dir).ok()?.f_type as u64 & 0xFFFF_FFFF)
}

/// Whether the space that the log reserves can be written once the disk is full.
fn copy_on_write(dir: &Path, log: &Path) -> Option<Finding> {
    judge_copy_on_write(file_system(dir)?, || is_written_in_place(log))
}

fn judge_copy_on_write(kind: u64, is_in_place: impl FnOnce() -> bool) -> Option<Finding> {
    const NAME: &str = "reserve";
    match kind {
        BTRFS if is_in_place() => Some(Finding::ok(
            NAME,
            "btrfs: the log is written in place; do not take snapshots of it, they undo its reserved space",
        )),
        BTRFS => Some(Finding::warns(
            NAME,
            "btrfs: the newest log segments are copy-on-write, so a full disk stops the server",
            "keep space free until the server has replaced them; if `lsattr -d DATA_DIR/log` shows no C, run `chattr +C DATA_DIR/log`",
        )),
        ZFS | BCACHEFS => Some(Finding::warns(
            NAME,
            "this copy-on-write file system cannot reserve space for the log, so a full disk stops the server",
            "give the data directory a volume that no other program fills, with a quota that you can raise; on ZFS: zfs set quota=SIZE reservation=SIZE DATASET",
        )),
        _ => None,
    }
}

/// Whether the current and the spare segment of each stream have btrfs's NOCOW attribute. A server sets it on a new log.
fn is_written_in_place(log: &Path) -> bool {
    let entries = fs::read_dir(log).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries
        .filter_map(|entry| entry.file_name().into_string().ok())
        .filter(|name| name.ends_with(".seg"))
        .collect();
    names.sort_unstable();
    let newest = |stream| {
        let newest_first = names.iter().rev();
        newest_first
            .filter(move |it| it.starts_with(stream))
            .take(2)
    };
    newest("meta")
        .chain(newest("blob"))
        .all(|name| has_nocow(&log.join(name)))
}

#[cfg(target_os = "linux")]
fn has_nocow(path: &Path) -> bool {
    let flags = fs::File::open(path).and_then(|file| Ok(rustix::fs::ioctl_getflags(file)?));
    flags.is_ok_and(|flags| flags.contains(rustix::fs::IFlags::NOCOW))
}

#[cfg(not(target_os = "linux"))]
fn has_nocow(_: &Path) -> bool {
    false
}

/// Says why the directory's file system is unsuitable for a store, if it is.
pub(crate) fn unsuitable_file_system(dir: &Path) -> Option<String> {
    if let Some(why) = minikv_server::location::volatile_file_system(dir) {
        return Some(why);
    }
    let kind = file_system(dir)?;
    let (_, name, why) = DOUBTFUL.iter().find(|(number, _, _)| *number == kind)?;
    Some(format!("{} is on {name}: {why}", dir.display()))
}

fn doubtful_disk(dir: &Path) -> Option<Finding> {
    Some(Finding::warns(
        "disk",
        unsuitable_file_system(dir)?,
        "put the data directory on a local disk with ext4 or XFS: --data-dir DIR",
    ))
}

fn fsync(dir: &Path) -> Finding {
    let path = dir.join(format!(".minikv-doctor-{}", std::process::id()));
    let times = time_fsyncs(&path);
    let removed = fs::remove_file(&path);
    match (times, removed) {
        (Ok(times), Ok(())) => judge_fsyncs(times),
        (Err(cause), _) | (_, Err(cause)) => cannot("fsync", "write to", dir, &cause),
    }
}

/// How long each 4 KiB write took to become durable.
fn time_fsyncs(path: &Path) -> io::Result<Vec<Duration>> {
    let mut file = OpenOptions::new().write(true).create_new(true).open(path)?;
    let begun = Instant::now();
    let mut times = Vec::with_capacity(MOST_FSYNCS);
    while times.len() < MOST_FSYNCS && begun.elapsed() < MOST_TIME {
        let before = Instant::now();
        file.write_all(&[0x5A; 4096])?;
        file.sync_data()?;
        times.push(before.elapsed());
    }
    Ok(times)
}

fn judge_fsyncs(mut times: Vec<Duration>) -> Finding {
    times.sort_unstable();
    let at = |share: usize| times.get(times.len() * share / 100).copied();
    let (median, worst) = (at(50).unwrap_or_default(), at(99).unwrap_or_default());
    let ms = |time: Duration| format!("{:.2} ms", time.as_secs_f64() * 1_000.0);
    let what = format!("p50 {}, p99 {}", ms(median), ms(worst));
    match median > SLOW_FSYNC {
        true => Finding::warns(
            "fsync",
            format!("{what}: every client write waits that long"),
            "put the data directory on an SSD, or on a disk that no other program writes to",
        ),
        false => Finding::ok("fsync", what),
    }
}

fn files() -> Finding {
    // A server raises its own limit up to the hard one.
    let most = getrlimit(Resource::Nofile).maximum;
    match most {
        Some(most) if most < ENOUGH_FILES => Finding::warns(
            "files",
            format!("a process can open only {most} files, and each connection uses one"),
            "raise the hard limit: ulimit -Hn 65536, or LimitNOFILE=65536 in the service",
        ),
        Some(most) => Finding::ok("files", format!("the open file limit is {most}")),
        None => Finding::ok("files", "there is no open file limit"),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::operations::doctor::Verdict;

    #[test]
    fn slow_fsync_gets_a_warning() {
        let of = |ms: u64| judge_fsyncs(vec![Duration::from_millis(ms); 100]);
        assert_eq!(of(1).what, "p50 1.00 ms, p99 1.00 ms");
        assert_eq!(
            (of(1).verdict, of(50).verdict),
            (Verdict::Ok, Verdict::Warns)
        );
    }

    #[test]
    fn file_systems_that_cannot_reserve_space_get_a_warning() {
        const EXT4: u64 = 0xEF53;
        let verdict = |kind, in_place| judge_copy_on_write(kind, || in_place).map(|it| it.verdict);
        assert_eq!(verdict(EXT4, false), None);
        assert_eq!(verdict(BTRFS, true), Some(Verdict::Ok));
        assert_eq!(verdict(BTRFS, false), Some(Verdict::Warns));
        assert_eq!(verdict(ZFS, true), Some(Verdict::Warns));
    }

    #[test]
    fn disk_check_leaves_no_files_behind() {
        let dir = tempfile::tempdir().unwrap();
        let found = look(&dir.path().join("not/made/yet"));
        assert!(
            found
                .iter()
                .all(|finding| finding.verdict != Verdict::Fails),
            "{found:?}"
        );
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
