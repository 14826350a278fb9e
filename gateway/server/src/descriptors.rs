//! Raises the open file limit, so that thousands of connections still leave file descriptors for
//! the log.

use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the soft limit, 1024 on many systems, to the hard one. Returns the limit.
pub fn raise_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let (Some(soft), hard) = (limit.current, limit.maximum) else {
        return u64::MAX;
    };
    // Without a hard limit, the kernel's own still applies (fs.nr_open, 1,048,576 by default).
    let highest = hard.unwrap_or(1 << 20).min(1 << 20);
    // macOS can reject a value above its own limit for one process, which is at least 10,240.
    let is_accepted = |wanted: &u64| {
        let limit = Rlimit {
            current: Some(*wanted),
            maximum: hard,
        };
        *wanted > soft && setrlimit(Resource::Nofile, limit).is_ok()
    };
    [highest, highest.min(10_240)]
        .into_iter()
        .find(is_accepted)
        .unwrap_or(soft)
}

/// Grows the kernel's table of descriptors now. On a busy machine, each later growth would block the
/// threads that accept connections or open files for up to hundreds of milliseconds.
pub(crate) fn reserve(limit: u64) {
    let highest = limit.min(1 << 15) as i32 - 1;
    if let Err(cause) = fcntl_dupfd_cloexec(std::io::stderr(), highest) {
        tracing::debug!(%cause, "cannot reserve file descriptors");
    }
}
