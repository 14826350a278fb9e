//! The send queue for one peer and one traffic class, and the connection that drains it.
//!
//! ```text
//!   send ──> waiting (bounded by bytes) ──> the newest connection
//! ```
//! Always true:
//! * the queue is bounded. While it is below the limit, it accepts one more message of any length;
//! * a queue without a connection accepts messages only during the first connection attempt. If
//!   that fails, the queue is emptied, so that no sender waits for an unreachable peer;
//! * messages are sent in FIFO order, on one connection at a time unless there are extra ones
//!   (`extra`). Messages handed to a connection are lost with it;
//! * a request that its sender has abandoned is dropped when its turn comes.
//!
//! **Two connections.** Both nodes can dial at the same time. The newest connection is used, and
//! the node with the higher ID closes the one that it dialed. A node dials only if it has no
//! connection of this class, and a restarted peer has none at all. An older connection is therefore
//! dead if the same node dialed it or if the peer has restarted since, even if the kernel has not
//! noticed yet.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::connection::Connection;

#[derive(Debug)]
pub(crate) enum EnqueueError {
    Full,
    /// There is no connection.
    Closed(QueuedMessage),
}

#[derive(Clone, Debug)]
pub(crate) struct QueuedMessage {
    /// The message is `head`, which is short and may be empty, followed by `tail`.
    pub head: Bytes,
    pub tail: Bytes,
    /// The original sender and final recipient of a relayed message. `None` for a direct message to
    /// the peer.
    pub between: Option<(u64, u64)>,
    /// See `Net::send_while_wanted`. `None`: the message is always sent.
    pub wanted: Option<Weak<()>>,
}

impl From<Bytes> for QueuedMessage {
    fn from(message: Bytes) -> QueuedMessage {
        QueuedMessage {
            head: Bytes::new(),
            tail: message,
            between: None,
            wanted: None,
        }
    }
}

impl QueuedMessage {
    pub(crate) fn len(&self) -> usize {
        self.head.len() + self.tail.len()
    }

    fn is_abandoned(&self) -> bool {
        self.wanted
            .as_ref()
            .is_some_and(|wanted| wanted.strong_count() == 0)
    }
}

pub(crate) struct Queue {
    limit: usize,
    state: Mutex<State>,
    /// Wakes one waiting sender when capacity is available or the connection is gone.
    room: Arc<Notify>,
    /// Whether a message was queued since the peer was last heard from.
    pub has_sent: AtomicBool,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<QueuedMessage>,
    bytes: usize,
    /// The newest is last.
    connections: Vec<Arc<Connection>>,
    /// The first connection attempt is in progress.
    is_opening: bool,
    extra: Vec<Arc<Connection>>,
    /// An extra connection is being opened, or was opened recently.
    is_adding: bool,
}

impl State {
    fn is_closed(&self) -> bool {
        self.connections.is_empty() && !self.is_opening
    }

    fn has_room(&self, limit: usize) -> bool {
        self.is_closed() || self.bytes < limit
    }

    fn pop_wanted(&mut self) -> Option<QueuedMessage> {
        loop {
            let message = self.waiting.pop_front()?;
            self.bytes -= message.len();
            if !message.is_abandoned() {
                return Some(message);
            }
        }
    }

    fn clear(&mut self) {
        self.waiting = VecDeque::new();
        self.bytes = 0;
    }
}

impl Queue {
    pub(crate) fn new(limit: usize) -> Queue {
        Queue {
            limit,
            state: Mutex::default(),
            room: Arc::default(),
            has_sent: AtomicBool::new(false),
        }
    }

    pub(crate) fn push(&self, letter: QueuedMessage) -> Result<(), EnqueueError> {
        let mut state = self.state.lock();
        if state.is_closed() {
            return Err(EnqueueError::Closed(letter));
        }
        // Use the same capacity check as waiting senders do, so that a sender that is woken can
        // always enqueue, however long its message is.
        if !state.has_room(self.limit) {
            return Err(EnqueueError::Full);
        }
        state.bytes += letter.len();
        state.waiting.push_back(letter);
        self.has_sent.store(true, Ordering::Relaxed);
        state.extra.iter().for_each(|extra| extra.wake());
        let current = state.connections.last().cloned();
        drop(state);
        if let Some(current) = current {
            current.wake();
        }
        Ok(())
    }

    /// The next message for this connection.
    pub(crate) fn pop(&self, by: &Arc<Connection>) -> Option<QueuedMessage> {
        let mut state = self.state.lock();
        let current = state.connections.last()?;
        let is_caller = |connection| Arc::ptr_eq(connection, by);
        if !is_caller(current) && !state.extra.iter().any(is_caller) {
            return None;
        }
        if state.waiting.is_empty() {
            return None;
        }
        let letter = state.pop_wanted();
        let has_room = state.has_room(self.limit);
        drop(state);
        if has_room {
            self.room.notify_one();
        }
        letter
    }

    /// Resolves when the queue has capacity again or has no connection. Senders are woken one at a
    /// time, so that they do not all encode a message when only one fits.
    pub(crate) fn room(self: &Arc<Queue>) -> impl Future<Output = ()> + Send + use<> {
        let queue = self.clone();
        async move {
            loop {
                let notified = queue.room.notified();
                if queue.state.lock().has_room(queue.limit) {
                    queue.room.notify_one();
                    return;
                }
                notified.await;
            }
        }
    }

    pub(crate) fn is_connected(&self) -> bool {
        !self.state.lock().connections.is_empty()
    }

    /// The connection currently used for sending.
    pub(crate) fn connection(&self) -> Option<Arc<Connection>> {
        self.state.lock().connections.last().cloned()
    }

    #[cfg(test)]
    pub(crate) fn connections(&self) -> usize {
        self.state.lock().connections.len()
    }

    /// Accepts messages until the connection attempt ends.
    pub(crate) fn open(&self) {
        self.state.lock().is_opening = true;
    }

    /// Called when the connection attempt has failed.
    pub(crate) fn give_up(&self) {
        let mut state = self.state.lock();
        state.is_opening = false;
        if state.connections.is_empty() {
            state.clear();
            drop(state);
            self.room.notify_one();
        }
    }

    /// Switches to this connection. Returns whether there is also one that the other node dialed.
    pub(crate) fn attach(&self, connection: Arc<Connection>) -> bool {
        let mut state = self.state.lock();
        let is_alive = |other: &Arc<Connection>| {
            other.run() == connection.run() && other.dialed_by != connection.dialed_by
        };
        let (alive, mut dead): (Vec<_>, Vec<_>) = state.connections.drain(..).partition(is_alive);
        if alive.is_empty() {
            dead.append(&mut state.extra);
        }
        state.connections = alive;
        state.connections.push(connection.clone());
        state.is_opening = false;
        let is_second = state.connections.len() > 1;
        drop(state);
        for other in dead {
            other.kill();
        }
        connection.wake();
        is_second
    }

    /// Whether the caller should open an extra connection, and then call `end_adding`.
    pub(crate) fn try_begin_adding(&self, max_extra: usize) -> bool {
        let mut state = self.state.lock();
        !state.has_room(self.limit)
            && !state.connections.is_empty()
            && state.extra.len() < max_extra
            && !std::mem::replace(&mut state.is_adding, true)
    }

    pub(crate) fn end_adding(&self) {
        self.state.lock().is_adding = false;
    }

    /// Ends the connection instead, unless it leads to the same process as the main one.
    pub(crate) fn attach_extra(&self, connection: Arc<Connection>) {
        let mut state = self.state.lock();
        let main = state.connections.last();
        if main.is_some_and(|main| main.run() == connection.run()) {
            connection.wake();
            state.extra.push(connection);
        } else {
            connection.end();
        }
    }

    #[cfg(test)]
    pub(crate) fn extra_connections(&self) -> usize {
        self.state.lock().extra.len()
    }

    /// Stops using this connection. Returns whether it was the last one, in which case the caller
    /// chooses between `open` and `give_up`.
    pub(crate) fn detach(&self, connection: &Arc<Connection>) -> bool {
        let mut state = self.state.lock();
        let before = state.connections.len();
        state
            .connections
            .retain(|other| !Arc::ptr_eq(other, connection));
        let current = state.connections.last().cloned();
        let is_last = current.is_none() && before > 0;
        state.extra.retain(|other| !Arc::ptr_eq(other, connection));
        if is_last {
            state.extra.drain(..).for_each(|extra| extra.kill());
        }
        drop(state);
        if let Some(current) = current {
            current.wake();
        }
        is_last
    }

    /// Ends the connection that `node` dialed, if there is another one.
    pub(crate) fn end_second(&self, node: u64) {
        let mut state = self.state.lock();
        if state.connections.len() < 2 {
            return;
        }
        let second = state
            .connections
            .iter()
            .position(|one| one.dialed_by == node);
        let ended = second.map(|at| state.connections.remove(at));
        let current = state.connections.last().cloned();
        drop(state);
        if let Some(connection) = ended {
            connection.end();
        }
        if let Some(connection) = current {
            connection.wake();
        }
    }

    pub(crate) fn kill_connections(&self, of: impl Fn(&Connection) -> bool) {
        let state = self.state.lock();
        let connections = [&state.connections[..], &state.extra[..]].concat();
        drop(state);
        for connection in connections.iter().filter(|connection| of(connection)) {
            connection.kill();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// A sender that is woken and then rejected again would spin forever and starve other tasks.
    #[test]
    fn push_succeeds_whenever_capacity_was_signaled() {
        let queue = Arc::new(Queue::new(10));
        queue.open();
        let message = || QueuedMessage::from(Bytes::from_static(b"sixsix"));
        for _ in 0..2 {
            assert!(queue.room().now_or_never().is_some());
            assert!(queue.push(message()).is_ok());
        }
        assert!(queue.room().now_or_never().is_none());
        assert!(matches!(queue.push(message()), Err(EnqueueError::Full)));
    }

    #[test]
    fn abandoned_message_is_not_sent() {
        let (queue, request) = (Queue::new(100), Arc::new(()));
        queue.open();
        for (text, wanted) in [
            ("abandoned", Weak::new()),
            ("wanted", Arc::downgrade(&request)),
        ] {
            let message = QueuedMessage {
                wanted: Some(wanted),
                ..Bytes::from(text).into()
            };
            assert!(queue.push(message).is_ok());
        }
        let mut state = queue.state.lock();
        let sent = state.pop_wanted().map(|message| message.tail);
        assert_eq!((sent, state.bytes), (Some("wanted".into()), 0));
    }
}
