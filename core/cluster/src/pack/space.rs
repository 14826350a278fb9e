//! Holds back writes while packing frees space in the data directories.
//!
//! Clients can write faster than the drives take data. They then wait, and are told to slow down if
//! that is not enough. "Out of space" is reported only when neither packing nor the space of deleted
//! objects can help.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::types::KvError;
use minikv_storage::log::{Log, LogSpace};
use tokio::sync::Notify;

/// The longest time that one piece of a body waits. Clients time out after a minute.
const MAX_WAIT: Duration = Duration::from_secs(20);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
const RETRY_DRIVES_AFTER: Duration = Duration::from_millis(500);

fn drives_are_full() -> KvError {
    KvError::SlowDown("the drives are full until the space of deleted objects is freed".to_owned())
}

#[derive(Default)]
pub struct SpaceGate {
    is_freeing: AtomicBool,
    is_reclaiming: AtomicBool,
    packing_space: AtomicU64,
    /// Notified when a write lacks space.
    pub needed: Arc<Notify>,
}

impl SpaceGate {
    /// Whether uploads should wait. The margin lets frames that are in flight be accepted.
    pub(crate) fn is_tight(space: &LogSpace) -> bool {
        !space.above_soft_mark() || space.free < space.soft_mark + space.soft_mark / 2
    }

    /// Sets the space that uploads leave for the next pack, if drives share the file system.
    pub fn set_packing_space(&self, bytes: u64) {
        self.packing_space.store(bytes, Ordering::Relaxed);
    }

    /// Like `is_tight`, without the space for the next pack.
    pub fn holds_back(&self, space: &LogSpace) -> bool {
        let packing_space = self.packing_space.load(Ordering::Relaxed);
        let free = space.free.saturating_sub(packing_space);
        SpaceGate::is_tight(&LogSpace { free, ..*space })
    }

    /// Records whether packing can free space in every data directory that lacks it.
    pub fn set_freeing(&self, is_freeing: bool) {
        self.is_freeing.store(is_freeing, Ordering::Relaxed);
    }

    pub fn is_freeing(&self) -> bool {
        minikv_base::planted!("no-slow-down-while-packing" => return false);
        self.is_freeing.load(Ordering::Relaxed) || self.is_reclaiming()
    }

    pub fn set_reclaiming(&self, is_reclaiming: bool) {
        self.is_reclaiming.store(is_reclaiming, Ordering::Relaxed);
    }

    /// Whether uploads have found the drives full, and the space of deleted objects is returning to them.
    pub fn is_reclaiming(&self) -> bool {
        self.is_reclaiming.load(Ordering::Relaxed)
    }

    /// Pauses a run that has found no drives since `began`, if only they can take it and their space
    /// is returning. Returns whether the run should try them again.
    pub(crate) async fn wait_for_drives(
        &self,
        log: &Log,
        len: u64,
        began: Instant,
    ) -> Result<bool, KvError> {
        if !self.is_reclaiming() || len <= log.room().spare() {
            return Ok(false);
        }
        if began.elapsed() >= MAX_WAIT {
            return Err(drives_are_full());
        }
        clock::sleep(RETRY_DRIVES_AFTER).await;
        Ok(true)
    }

    /// Waits while this node's data directory is nearly full and packing is freeing it.
    pub(crate) async fn wait(&self, log: &Log) -> Result<(), KvError> {
        if !self.is_freeing() || !self.holds_back(&log.room()) {
            return Ok(());
        }
        self.needed.notify_one();
        let deadline = clock::now() + MAX_WAIT;
        // If the free space cannot be measured, the write itself reports that.
        while self.is_freeing()
            && clock::now() < deadline
            && log
                .measure_room()
                .is_ok_and(|space| self.holds_back(&space))
        {
            clock::sleep(CHECK_INTERVAL).await;
        }
        // Unfinished bodies may be what fills the log. A retry can go to the drives.
        if clock::now() >= deadline && self.is_reclaiming() {
            return Err(drives_are_full());
        }
        Ok(())
    }

    /// Turns "out of space" into "slow down" if packing is freeing space.
    pub(crate) fn explain(&self, error: KvError) -> KvError {
        match error {
            KvError::NoRoom(_) if self.is_freeing() => {
                self.needed.notify_one();
                KvError::SlowDown(
                    "the data directory is full until more data has moved to the drives".to_owned(),
                )
            }
            error => error,
        }
    }
}
