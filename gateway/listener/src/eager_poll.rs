//! Polls a connection again at once if it woke itself.
//!
//! hyper passes each piece of a body through a channel, whose two ends are in the connection's task.
//! tokio treats a task that wakes itself as one that yields, and wakes an idle thread to steal it.
//! That costs several system calls for each piece, and moves the task away from its cached data.
//!
//! Always true: every wakeup is followed by a poll, and the task yields after `MAX_POLLS`.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

use parking_lot::Mutex;

/// About 1 MiB of a body.
const MAX_POLLS: usize = 8;

struct HeldWaker {
    task: Waker,
    /// Whether it was woken during the current poll. `None` once wakeups go to the task again.
    is_woken: Mutex<Option<bool>>,
}

impl Wake for HeldWaker {
    fn wake(self: Arc<Self>) {
        if let Some(is_woken) = &mut *self.is_woken.lock() {
            *is_woken = true;
            return;
        }
        self.task.wake_by_ref();
    }
}

pub(super) fn poll_eagerly<T>(
    cx: &Context<'_>,
    poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<T>,
) -> Poll<T> {
    let held = Arc::new(HeldWaker {
        task: cx.waker().clone(),
        is_woken: Mutex::default(),
    });
    let waker = Waker::from(held.clone());
    for _ in 0..MAX_POLLS {
        *held.is_woken.lock() = Some(false);
        let polled = poll(&mut Context::from_waker(&waker));
        let is_woken = held.is_woken.lock().take() == Some(true);
        if polled.is_ready() || !is_woken {
            return polled;
        }
    }
    cx.waker().wake_by_ref();
    Poll::Pending
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[derive(Default)]
    struct CountingTask(AtomicUsize);

    impl Wake for CountingTask {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn task_is_woken_only_to_yield_or_by_a_later_event() {
        for (own_wakeups, polls, yields) in [(0, 1, 0), (3, 4, 0), (100, MAX_POLLS, 1)] {
            let (task, mut wakers) = (Arc::<CountingTask>::default(), Vec::new());
            let mut poll = |cx: &mut Context<'_>| {
                if wakers.len() < own_wakeups {
                    cx.waker().wake_by_ref();
                }
                wakers.push(cx.waker().clone());
                Poll::<()>::Pending
            };
            let waker = Waker::from(task.clone());
            assert!(poll_eagerly(&Context::from_waker(&waker), &mut poll).is_pending());
            let wakeups = || task.0.load(Ordering::Relaxed);
            assert_eq!((wakers.len(), wakeups()), (polls, yields));
            wakers[0].wake_by_ref();
            assert_eq!(wakeups(), yields + 1);
        }
    }
}
