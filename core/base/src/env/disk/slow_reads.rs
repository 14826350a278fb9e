//! Synchronous reads that do not hold up other tasks when they miss the page cache.
//!
//! A seek of a hard disk takes as long as a thousand requests. Handing the thread's other tasks to another
//! thread costs about as much as a read from an SSD, so that is done only while reads are slow.
//!
//! Always true: after one slow read, the next ones block no task but their own.

use std::io;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use super::File;
use crate::env::{clock, sim, task};

const SLOW: Duration = Duration::from_millis(1);
/// After this many fast reads that may have needed the device, the disk counts as fast again.
const FAST_READS: u32 = 256;

static CAUTIOUS_READS_LEFT: AtomicU32 = AtomicU32::new(0);

/// Like `File::read_at`, for code that may run on the runtime's threads.
pub fn read_in_task(file: &dyn File, buf: &mut [u8], at: u64) -> io::Result<usize> {
    if sim::active() {
        return file.read_at(buf, at);
    }
    let is_cached =
        |buf: &mut [u8]| matches!(file.try_read_at(buf, at), Some(Ok(len)) if len == buf.len());
    read_adaptively(&CAUTIOUS_READS_LEFT, buf, is_cached, |buf| {
        file.read_at(buf, at)
    })
}

fn read_adaptively(
    cautious_reads_left: &AtomicU32,
    buf: &mut [u8],
    read_cached: impl FnOnce(&mut [u8]) -> bool,
    read: impl FnOnce(&mut [u8]) -> io::Result<usize>,
) -> io::Result<usize> {
    let left = cautious_reads_left.load(Relaxed);
    if left > 0 && read_cached(buf) {
        return Ok(buf.len());
    }
    let timed = || {
        let began = clock::now();
        let result = read(buf);
        if began.elapsed() >= SLOW {
            cautious_reads_left.store(FAST_READS, Relaxed);
        } else if left > 0 {
            // If another read has changed the count, this one does not matter.
            let _ = cautious_reads_left.compare_exchange(left, left - 1, Relaxed, Relaxed);
        }
        result
    };
    if left == 0 {
        timed()
    } else {
        task::block_in_place(timed)
    }
}

#[cfg(test)]
mod tests {
    #![allow(
        clippy::disallowed_methods,
        reason = "only a real runtime can be blocked"
    )]

    use std::sync::mpsc;

    use super::*;

    #[test]
    fn other_tasks_run_during_the_read_that_follows_a_slow_one() {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).build().unwrap();
        let reading = runtime.spawn(async {
            let left = AtomicU32::new(0);
            let seek = |_: &mut [u8]| {
                std::thread::sleep(2 * SLOW);
                Ok(0)
            };
            read_adaptively(&left, &mut [], |_| false, seek).unwrap();
            let (sender, has_run) = mpsc::channel();
            task::spawn(async move { sender.send(7) });
            let wait = |_: &mut [u8]| {
                has_run
                    .recv_timeout(Duration::from_secs(20))
                    .map_err(io::Error::other)
            };
            read_adaptively(&left, &mut [], |_| false, wait)
        });
        assert_eq!(runtime.block_on(reading).unwrap().unwrap(), 7);
    }
}
