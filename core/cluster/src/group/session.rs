//! Sessions: a command that is sent twice is applied once.
//!
//! A node opens a session in each group with an entry, whose index is the session's ID. Every
//! command carries (session, sequence, lowest open sequence). The group's state keeps the results
//! of open sequences, so a resent command gets its original result. This file allocates the
//! sequences.
//!
//! ```text
//!   closed | lowest .......... open or closed, any mix .......... next
//!          |<------------------ at most 4,096 ----------------->|
//! ```
//! Always true:
//! * a sequence is allocated once;
//! * `lowest` never passes an open sequence, so the group forgets no result that may still be
//!   requested;
//! * a sequence is at most 4,096 above the lowest open one. A command waits rather than exceed that
//!   limit, which bounds the number of stored results.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

const WINDOW: u64 = 4096;

/// The sequences of one session.
#[derive(Debug)]
struct Window {
    next: u64,
    open: BTreeSet<u64>,
}

impl Window {
    fn take(&mut self) -> Option<u64> {
        if self.next >= self.lowest() + WINDOW {
            return None;
        }
        let sequence = self.next;
        self.next += 1;
        self.open.insert(sequence);
        Some(sequence)
    }

    fn lowest(&self) -> u64 {
        self.open.first().copied().unwrap_or(self.next)
    }

    /// Returns whether the lowest open sequence has increased, in which case a waiting command may
    /// proceed.
    fn close(&mut self, sequence: u64) -> bool {
        let before = self.lowest();
        let was_open = self.open.remove(&sequence);
        assert!(was_open, "sequence {sequence} was closed twice");
        self.lowest() != before
    }
}

/// This node's session in one group.
#[derive(Debug)]
pub(crate) struct Session {
    /// Index of the entry that opened it.
    pub id: u64,
    window: Mutex<Window>,
    moved: Notify,
}

/// An open sequence. Dropping it closes it, after which its result is never requested again.
#[derive(Debug)]
pub(crate) struct Sequence {
    session: Arc<Session>,
    number: u64,
}

impl Session {
    pub fn new(id: u64) -> Session {
        let window = Window {
            next: 1,
            open: BTreeSet::new(),
        };
        Session {
            id,
            window: Mutex::new(window),
            moved: Notify::new(),
        }
    }

    /// The next sequence; waits while the window is full.
    pub async fn take(self: &Arc<Self>) -> Sequence {
        loop {
            let moved = self.moved.notified();
            tokio::pin!(moved);
            // Register before checking, so that a notification in between is not missed.
            moved.as_mut().enable();
            let taken = self.window.lock().take();
            if let Some(number) = taken {
                return Sequence {
                    session: self.clone(),
                    number,
                };
            }
            moved.await;
        }
    }
}

impl Sequence {
    /// The session fields for a command that is sent now.
    pub fn command(&self) -> minikv_proto::entry::Command {
        minikv_proto::entry::Command {
            session: self.session.id,
            sequence: self.number,
            lowest: self.session.window.lock().lowest(),
        }
    }

    pub fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn session(&self) -> &Arc<Session> {
        &self.session
    }
}

impl Drop for Sequence {
    fn drop(&mut self) {
        let moved = self.session.window.lock().close(self.number);
        if moved {
            self.session.moved.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A slow command must not let the group forget its result, however many others pass it.
    #[test]
    fn lowest_stays_at_the_slowest_command() {
        let mut window = Window {
            next: 1,
            open: BTreeSet::new(),
        };
        assert_eq!(window.take(), Some(1));
        for _ in 1..WINDOW {
            let taken = window.take();
            assert!(taken.is_some());
            window.close(taken.unwrap_or_default());
        }
        assert_eq!(window.lowest(), 1);
        assert_eq!(
            window.take(),
            None,
            "4,096 above the lowest: the gateway waits"
        );
        assert!(window.close(1));
        assert_eq!(window.lowest(), WINDOW + 1);
        assert!(window.take().is_some());
    }
}
