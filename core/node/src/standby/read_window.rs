//! How many reads a standby sends to its primary at once.
//!
//! A response is stored only when it is complete. Reads that share a slow link all take long, and an
//! interruption loses them all. So a round starts with one read, and adds more while they are fast.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

pub(super) const MAX_READS: usize = 8;
/// A full response of 1 MiB takes about four seconds at this rate.
const FAST_BYTES_PER_MS: u128 = 256;
const SLOW: Duration = Duration::from_secs(10);

pub(super) struct ReadWindow {
    slots: Semaphore,
    width: AtomicUsize,
}

fn next_width(width: usize, bytes: usize, took: Duration) -> usize {
    if took > SLOW {
        (width - 1).max(1)
    } else if bytes > 0 && bytes as u128 >= took.as_millis() * FAST_BYTES_PER_MS {
        (width + 1).min(MAX_READS)
    } else {
        width
    }
}

impl ReadWindow {
    pub fn new() -> ReadWindow {
        ReadWindow {
            slots: Semaphore::new(1),
            width: AtomicUsize::new(1),
        }
    }

    pub async fn begin(&self) -> io::Result<SemaphorePermit<'_>> {
        self.slots.acquire().await.map_err(io::Error::other)
    }

    /// Ends a read whose response had this size, and took this long. All reads run in one task.
    pub fn end(&self, slot: SemaphorePermit<'_>, bytes: usize, took: Duration) {
        let before = self.width.load(Ordering::Relaxed);
        let after = next_width(before, bytes, took);
        self.width.store(after, Ordering::Relaxed);
        if after < before {
            slot.forget();
        } else {
            self.slots.add_permits(after - before);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_share_a_link_only_while_each_is_fast() {
        let settled = |start: usize, rate: usize| {
            (0..20).fold(start, |width, _| {
                let took = Duration::from_millis((1000 * (width << 20) / rate) as u64);
                next_width(width, 1 << 20, took)
            })
        };
        assert_eq!(settled(1, 100 << 20), MAX_READS);
        assert_eq!(settled(1, 400 << 10), 2);
        assert_eq!(settled(1, 50 << 10), 1);
        assert_eq!(settled(MAX_READS, 50 << 10), 1);
    }
}
