//! Timeouts of a connection between requests: while it is idle, and while a request head is
//! arriving.
//!
//! hyper has a single timeout for "no request yet" and "partial head". An idle keep-alive
//! connection should get a minute, but a client that sends its head byte by byte should not. So the
//! socket records when bytes arrive, the handler records when a request is running, and the
//! connection's task checks both every second.
//!
//! ```text
//!   idle ──first byte──> head ──whole head──> request ──response sent──> idle
//!    75 s                 10 s                 body and response have their own timeouts
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// What a connection is doing, shared by its socket, its requests and its task.
#[derive(Debug)]
pub struct Activity {
    start: Instant,
    requests: AtomicU32,
    /// Milliseconds after `start`.
    idle_since: AtomicU64,
    /// When the first byte of the current head arrived, in milliseconds after `start`, plus one.
    /// Zero means that no byte has arrived yet.
    head_since: AtomicU64,
    /// A handler responded without reading the whole body.
    unread_body: AtomicBool,
    /// A request was dispatched, and its response has not been fully sent.
    owes_answer: AtomicBool,
    /// The running request has sent many pieces of its body.
    long_body: AtomicBool,
}

/// Which timeout of a connection has expired.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Timeout {
    Idle,
    Head,
}

impl Activity {
    /// The activity of a new, idle connection.
    pub fn new() -> Arc<Activity> {
        Arc::new(Activity {
            start: Instant::now(),
            requests: AtomicU32::new(0),
            idle_since: AtomicU64::new(0),
            head_since: AtomicU64::new(0),
            unread_body: AtomicBool::new(false),
            owes_answer: AtomicBool::new(false),
            long_body: AtomicBool::new(false),
        })
    }

    fn now_ms(&self) -> u64 {
        self.start.elapsed().as_millis() as u64
    }

    pub(crate) fn bytes_received(&self) {
        self.bytes_received_at(self.now_ms());
    }

    fn bytes_received_at(&self, now: u64) {
        if self.requests.load(Ordering::Relaxed) == 0
            && self.head_since.load(Ordering::Relaxed) == 0
        {
            self.head_since.store(now + 1, Ordering::Relaxed);
        }
    }

    /// Called when the head of a request is complete. The request runs until the guard is dropped.
    pub(crate) fn begin_request(self: &Arc<Activity>) -> InRequest {
        self.request_began();
        InRequest(self.clone())
    }

    fn request_began(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.head_since.store(0, Ordering::Relaxed);
        self.owes_answer.store(true, Ordering::Relaxed);
    }

    fn request_ended_at(&self, now: u64) {
        self.idle_since.store(now, Ordering::Relaxed);
        self.head_since.store(0, Ordering::Relaxed);
        self.long_body.store(false, Ordering::Relaxed);
        self.requests.fetch_sub(1, Ordering::Relaxed);
    }

    pub(crate) fn body_is_long(&self) {
        self.long_body.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_long_body(&self) -> bool {
        self.long_body.load(Ordering::Relaxed)
    }

    /// Called when the response was sent before the request body was read, so the client is still
    /// sending.
    pub(crate) fn body_left_unread(&self) {
        self.unread_body.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_unread_body(&self) -> bool {
        self.unread_body.load(Ordering::Relaxed)
    }

    /// Called when everything that was written has been sent.
    pub fn flushed(&self) {
        if self.requests.load(Ordering::Relaxed) == 0 {
            self.owes_answer.store(false, Ordering::Relaxed);
        }
    }

    pub(crate) fn owes_answer(&self) -> bool {
        self.owes_answer.load(Ordering::Relaxed)
    }

    /// Whether no request has been in progress for this long.
    pub(crate) fn is_idle_for(&self, time: Duration) -> bool {
        self.expired(time, time) == Some(Timeout::Idle)
    }

    pub fn expired(&self, head: Duration, idle: Duration) -> Option<Timeout> {
        self.expired_at(self.now_ms(), head, idle)
    }

    fn expired_at(&self, now: u64, head: Duration, idle: Duration) -> Option<Timeout> {
        if self.requests.load(Ordering::Relaxed) > 0 {
            return None;
        }
        let over =
            |since: u64, limit: Duration| now.saturating_sub(since) >= limit.as_millis() as u64;
        match self.head_since.load(Ordering::Relaxed) {
            0 => over(self.idle_since.load(Ordering::Relaxed), idle).then_some(Timeout::Idle),
            since => over(since - 1, head).then_some(Timeout::Head),
        }
    }
}

/// A guard that marks a request as running on its connection.
#[derive(Debug)]
pub(crate) struct InRequest(Arc<Activity>);

impl Drop for InRequest {
    fn drop(&mut self) {
        self.0.request_ended_at(self.0.now_ms());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEAD: Duration = Duration::from_secs(10);
    const IDLE: Duration = Duration::from_secs(75);

    /// An idle connection gets 75 seconds and a partial head gets ten. Neither timeout applies to a
    /// running request.
    #[test]
    fn slow_head_times_out_long_before_an_idle_connection() {
        let activity = Activity::new();
        let expired = |seconds: u64| activity.expired_at(seconds * 1000, HEAD, IDLE);
        assert_eq!(expired(60), None);
        activity.bytes_received_at(60_000);
        activity.bytes_received_at(69_000);
        assert_eq!(expired(69), None);
        assert_eq!(expired(70), Some(Timeout::Head));
        activity.request_began();
        assert_eq!(expired(1000), None);
        activity.request_ended_at(1_000_000);
        assert_eq!(expired(1074), None);
        assert_eq!(expired(1075), Some(Timeout::Idle));
    }
}
