//! Raises the open file limit, so that thousands of connections still leave file descriptors for
//! the log.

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
