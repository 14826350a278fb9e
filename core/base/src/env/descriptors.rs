//! The limit on this process's file descriptors, and what happens when they run out.
//!
//! Connections are capped below the limit, but other processes can exhaust the system's descriptors,
//! and the open files of a store grow with its data.
//!
//! Always true: while a server is serving, a storage thread waits for a descriptor instead of
//! failing. Its callers would otherwise take the error for a failed disk.
#![allow(clippy::disallowed_methods, reason = "it blocks real threads")]

use std::cell::Cell;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use tokio::sync::Notify;

use super::sim;

const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// The runtime's worker threads give up, because they are the ones that close connections.
const MAX_RETRIES_IN_TASK: u32 = 10;

static IS_SERVING: AtomicBool = AtomicBool::new(false);
static WAITING: AtomicUsize = AtomicUsize::new(0);
static SHORTAGE: Notify = Notify::const_new();

thread_local! {
    static MAY_BLOCK: Cell<bool> = const { Cell::new(false) };
}

/// Runs `work` for `task::blocking`. Only that work may wait without limit: its thread can become a worker later.
pub(super) fn allow_waiting<T>(work: impl FnOnce() -> T) -> T {
    struct Reset;
    impl Drop for Reset {
        fn drop(&mut self) {
            MAY_BLOCK.set(false);
        }
    }
    MAY_BLOCK.set(true);
    let _reset = Reset;
    work()
}

/// `usual` descriptors, but no more than one `part` of the limit.
pub fn share(usual: usize, part: u64) -> usize {
    let limit = getrlimit(Resource::Nofile)
        .current
        .filter(|_| !sim::active());
    limit.map_or(usual, |limit| {
        (limit / part).clamp(1, usual as u64) as usize
    })
}

/// Call it once there are clients, whose descriptors are worth waiting for.
pub fn wait_from_now_on() {
    IS_SERVING.store(true, Ordering::Relaxed);
}

/// Whether a file operation is waiting for a descriptor. Its slowness then says nothing about its disk.
pub fn are_exhausted() -> bool {
    WAITING.load(Ordering::Relaxed) > 0 && !sim::active()
}

/// Resolves when idle connections should be closed.
pub async fn shortage() {
    SHORTAGE.notified().await;
}

/// Returns whether this error means that no descriptor is free, and announces the shortage if so.
pub fn report_if_exhausted(error: &io::Error) -> bool {
    let is_exhausted = matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE)
    );
    if is_exhausted {
        SHORTAGE.notify_waiters();
    }
    is_exhausted
}

/// Repeats `open` while no descriptor is free.
pub(super) fn open_when_free<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let must_wait = |result: &io::Result<T>| {
        result.as_ref().is_err_and(report_if_exhausted) && IS_SERVING.load(Ordering::Relaxed)
    };
    let mut result = open();
    if !must_wait(&result) {
        return result;
    }
    if WAITING.fetch_add(1, Ordering::Relaxed) == 0 {
        tracing::error!(
            "storage is waiting because too many files are open; raise the limit with ulimit -Hn, or LimitNOFILE in the service"
        );
    }
    let is_worker = tokio::task::try_id().is_some() && !MAY_BLOCK.get();
    let mut retries = 0..MAX_RETRIES_IN_TASK;
    while must_wait(&result) && (!is_worker || retries.next().is_some()) {
        std::thread::sleep(RETRY_INTERVAL);
        result = open();
    }
    WAITING.fetch_sub(1, Ordering::Relaxed);
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_lack_of_descriptors_is_retried() {
        wait_from_now_on();
        let shortage = std::iter::repeat_n(Errno::MFILE, MAX_RETRIES_IN_TASK as usize + 1);
        let mut errors = shortage.chain([Errno::NFILE, Errno::IO]);
        let open =
            move || open_when_free(|| errors.next().map_or(Ok(()), |error| Err(error.into())));
        let result = crate::env::task::blocking(open).await;
        assert_eq!(
            result.map_err(|error| Errno::from_io_error(&error)),
            Err(Some(Errno::IO))
        );
    }

    /// A thread of the pool becomes a worker when another worker blocks.
    #[test]
    fn task_does_not_wait_forever_on_a_thread_that_ran_blocking_work() {
        wait_from_now_on();
        let mut errors = std::iter::repeat_n(Errno::MFILE, MAX_RETRIES_IN_TASK as usize + 1);
        let open =
            move || open_when_free(|| errors.next().map_or(Ok(()), |error| Err(error.into())));
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.max_blocking_threads(1).build().unwrap();
        runtime.block_on(crate::env::task::blocking(|| ()));
        let result = runtime.block_on(runtime.spawn_blocking(open)).unwrap();
        assert!(result.is_err());
    }
}
