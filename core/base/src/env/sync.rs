//! Locks and atomics for the few places where threads share memory without a queue between them.
//!
//! With the feature `interleave`, these are shuttle's types, and shuttle chooses the next thread to
//! run at each operation on them. A test can then try thousands of interleavings, and replay one
//! that failed. Only these tests run with the feature:
//! `cargo test -p minikv-storage -p minikv-cluster --features interleave --lib interleaved`.

#[cfg(not(feature = "interleave"))]
pub use plain::*;
#[cfg(feature = "interleave")]
pub use shuttled::*;

#[cfg(not(feature = "interleave"))]
mod plain {
    pub use std::sync::atomic::{AtomicU32, AtomicU64};

    pub use futures::task::AtomicWaker;
    pub use parking_lot::Mutex;
    pub use tokio::sync::Notify;
}

#[cfg(feature = "interleave")]
mod shuttled {
    use std::task::Waker;

    pub use shuttle::sync::atomic::{AtomicU32, AtomicU64};
    use shuttle::sync::{self, MutexGuard};

    /// A mutex that, like parking_lot's, is not poisoned by a panic. A panic ends the test anyway.
    #[derive(Default, Debug)]
    pub struct Mutex<T>(sync::Mutex<T>);

    impl<T> Mutex<T> {
        pub fn new(value: T) -> Mutex<T> {
            Mutex(sync::Mutex::new(value))
        }

        pub fn lock(&self) -> MutexGuard<'_, T> {
            self.0
                .lock()
                .unwrap_or_else(std::sync::PoisonError::into_inner)
        }
    }

    /// Wraps tokio's `Notify`, and lets another thread run right before each call.
    #[derive(Default, Debug)]
    pub struct Notify(tokio::sync::Notify);

    impl Notify {
        pub fn notified(&self) -> tokio::sync::futures::Notified<'_> {
            shuttle::thread::yield_now();
            self.0.notified()
        }

        pub fn notify_waiters(&self) {
            shuttle::thread::yield_now();
            self.0.notify_waiters();
        }
    }

    /// Deliberately minimal, because the tests target the code that uses it.
    #[derive(Default, Debug)]
    pub struct AtomicWaker(Mutex<Option<Waker>>);

    impl AtomicWaker {
        pub fn register(&self, waker: &Waker) {
            *self.0.lock() = Some(waker.clone());
        }

        pub fn wake(&self) {
            let waiting = self.0.lock().take();
            if let Some(waker) = waiting {
                waker.wake();
            }
        }
    }
}
