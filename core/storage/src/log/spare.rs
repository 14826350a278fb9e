//! The next segment of a stream. The keeper creates it before it is needed, and the writer takes it.
//!
//! Always true:
//! * the spare's number is one above that of the current segment;
//! * no segment is created twice, because taking the spare and changing the current number is one step. Otherwise the
//!   keeper could see the spare gone and the old number still there, and create the segment in use again;
//! * a spare is replaced only while the writer cannot take it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use minikv_base::env::sync::{AtomicU32, Mutex};
use tokio::sync::Notify;

pub(super) struct Spare<T> {
    next: Mutex<Option<Arc<T>>>,
    /// Number of the segment that the writer writes to. Changes under the lock of `next`.
    current: AtomicU32,
    /// Set when the keeper failed to create the spare because the disk was full.
    no_room: AtomicBool,
    changed: Notify,
}

impl<T> Spare<T> {
    pub(super) fn new(current: u32, next: Option<Arc<T>>) -> Spare<T> {
        Spare {
            next: Mutex::new(next),
            current: AtomicU32::new(current),
            no_room: AtomicBool::new(false),
            changed: Notify::new(),
        }
    }

    /// Number of the segment that the writer writes to.
    pub(super) fn current(&self) -> u32 {
        self.current.load(Ordering::Acquire)
    }

    /// Takes the spare, which becomes the current segment.
    pub(super) fn take(&self) -> Option<Arc<T>> {
        let mut next = self.next.lock();
        let taken = next.take()?;
        self.current.fetch_add(1, Ordering::AcqRel);
        Some(taken)
    }

    /// Number of the spare to create. `None`: it already exists.
    pub(super) fn missing(&self) -> Option<u32> {
        let next = self.next.lock();
        match *next {
            Some(_) => None,
            None => Some(self.current() + 1),
        }
    }

    /// Withdraws the spare if `is_unfit` returns true, so that a better one can replace it. The
    /// writer waits for the replacement.
    pub(super) fn withdraw(&self, is_unfit: impl FnOnce(&T) -> bool) -> Option<Arc<T>> {
        let mut next = self.next.lock();
        match next.as_deref().is_some_and(is_unfit) {
            true => next.take(),
            false => None,
        }
    }

    pub(super) fn put(&self, made: Arc<T>) {
        let mut next = self.next.lock();
        assert!(next.is_none(), "a spare was created twice");
        *next = Some(made);
        drop(next);
        self.changed.notify_one();
    }

    /// Tells the writer that the spare could not be created.
    pub(super) fn note_no_room(&self) {
        self.no_room.store(true, Ordering::Release);
        self.changed.notify_one();
    }

    /// Whether `note_no_room` was called since the last call to this method.
    pub(super) fn take_no_room(&self) -> bool {
        self.no_room.swap(false, Ordering::AcqRel)
    }

    pub(super) fn peek<A>(&self, look: impl FnOnce(Option<&T>) -> A) -> A {
        look(self.next.lock().as_deref())
    }

    /// Waits until `put`, `note_no_room` or `wake` was called since the last wait.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Wakes the writer because the log is stopping.
    pub(super) fn wake(&self) {
        self.changed.notify_one();
    }
}
