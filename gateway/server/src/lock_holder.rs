//! Finds the process that serves a data directory. Uses the kernel's lock table, which cannot be
//! stale like a PID file.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// `None` if no process holds the lock, or if it cannot be determined, for example inside a
/// container or on macOS.
pub fn of(data_dir: &Path) -> Option<u32> {
    let lock = std::fs::metadata(data_dir.join("lock")).ok()?;
    let device = lock.dev() as rustix::fs::Dev;
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let table = std::fs::read_to_string("/proc/locks").ok()?;
    holder(&table, &format!("{major:02x}:{minor:02x}:{}", lock.ino()))
}

/// Finds the lock holder's PID in a table with lines such as
/// `1: FLOCK  ADVISORY  WRITE 1234 fd:01:5678 0 EOF`.
fn holder(table: &str, file: &str) -> Option<u32> {
    table.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        (words.nth(1) == Some("FLOCK")).then_some(())?;
        let pid = words.nth(2)?.parse().ok()?;
        (words.next()? == file && pid != 0).then_some(pid)
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    fn lock_identifies_its_process() {
        let table = "1: POSIX  ADVISORY  WRITE 11 fd:01:5678 0 EOF\n\
                     2: FLOCK  ADVISORY  WRITE 22 fd:01:9999 0 EOF\n\
                     3: FLOCK  ADVISORY  WRITE 33 fd:01:5678 0 EOF\n";
        assert_eq!(holder(table, "fd:01:5678"), Some(33));
        assert_eq!(holder(table, "fd:01:1"), None);

        let dir = tempfile::tempdir().unwrap();
        assert_eq!(of(dir.path()), None);
        let file = std::fs::File::create(dir.path().join("lock")).unwrap();
        assert_eq!(of(dir.path()), None);
        file.try_lock().unwrap();
        assert_eq!(of(dir.path()), Some(std::process::id()));
    }
}
