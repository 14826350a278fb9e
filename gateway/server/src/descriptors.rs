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
    let wanted = hard.unwrap_or(1 << 20).min(1 << 20);
    if wanted > soft
        && setrlimit(
            Resource::Nofile,
            Rlimit {
                current: Some(wanted),
                maximum: hard,
            },
        )
        .is_ok()
    {
        return wanted;
    }
    soft
}
