//! Frames that are written, and wait for a later fsync.
//!
//! An upload needs to be durable only when it is committed. On a hard disk, an fsync after every few
//! frames would take longer than writing them.
//!
//! Always true:
//! * a frame's location is returned only after its fsync;
//! * so few bytes wait that their fsync does not look like a stalled disk.

use std::time::Duration;

use tokio::sync::oneshot;

use super::error::LogError;
use super::shared::WrittenItems;

/// No frame waits longer.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(1);
const MIN_BYTES: usize = 8 << 20;
const MAX_BYTES: usize = 128 << 20;
/// The limit is adapted so that an fsync takes between half of this time and all of it.
const LONG_FSYNC: Duration = Duration::from_millis(500);

type Sender = oneshot::Sender<Result<WrittenItems, LogError>>;

pub(super) struct DeferredFrames {
    waiting: Vec<(Sender, WrittenItems)>,
    /// Written since the last fsync.
    bytes: usize,
    limit: usize,
}

impl Default for DeferredFrames {
    fn default() -> DeferredFrames {
        DeferredFrames {
            waiting: Vec::new(),
            bytes: 0,
            limit: MIN_BYTES,
        }
    }
}

impl DeferredFrames {
    /// Counts a batch of such frames. Returns whether its fsync may wait.
    pub(super) fn admit(&mut self, bytes: usize) -> bool {
        self.bytes = self.bytes.saturating_add(bytes);
        self.bytes < self.limit
    }

    pub(super) fn push(&mut self, sender: Sender, items: WrittenItems) {
        self.waiting.push((sender, items));
    }

    /// Acknowledges the frames after an fsync that took this long.
    pub(super) fn synced(&mut self, took: Duration) {
        if took > LONG_FSYNC {
            self.limit = (self.limit / 2).max(MIN_BYTES);
        } else if took < LONG_FSYNC / 2 && self.bytes >= self.limit / 2 {
            self.limit = (self.limit * 2).min(MAX_BYTES);
        }
        self.bytes = 0;
        for (sender, items) in self.waiting.drain(..) {
            // If the caller has stopped waiting, this drops the hold.
            let _ = sender.send(Ok(items));
        }
    }

    pub(super) fn fail(&mut self, error: &LogError) {
        for (sender, _) in self.waiting.drain(..) {
            // The caller may have stopped waiting.
            let _ = sender.send(Err(error.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_bytes_wait_on_a_disk_that_fsyncs_them_quickly() {
        let mut frames = DeferredFrames::default();
        let mib_until_fsync = [10, 10, 10, 10, 10, 400, 900, 900].map(|ms| {
            let admitted = (0..).take_while(|_| frames.admit(1 << 20)).count();
            frames.synced(Duration::from_millis(ms));
            admitted + 1
        });
        assert_eq!(mib_until_fsync, [8, 16, 32, 64, 128, 128, 128, 64]);
    }
}
