//! Follows the change feed of a remote group by long polling. Each response has the new changes, so
//! the feed's readers on this node need no request of their own.
//!
//! ```text
//!   rows from entry 8 on, once there are any? ──> the replica applies entry 9 ──> its changes, the feed's new end
//!   rows from entry 10 on, once there are any? ──> nothing for a second ──> no changes, from a linearizable view
//! ```
//! Always true:
//! * the kept rows hold every change from the first one up to the end that they report, or a reader
//!   finds rows missing and queries the group. They may be stale, like those of a local replica;
//! * a replica that is cut off delays a change by at most `MAX_WAIT` and the time to find another;
//! * a node that does not know how to wait responds at once, and is then polled by the caller.
//!
//! Elsewhere: when to ask, and waking the readers (`kv::change_notifier`).

use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::types::FeedPosition;
use minikv_proto::peer::{self, peer_request, reply};
use minikv_state::{keys, read};
use minikv_storage::engine::View;
use parking_lot::Mutex;

use super::remote_rows::{MissingRows, RemoteRows};
use super::{Group, MemberStatus};

/// How long a replica waits for a change.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// In addition to `MAX_WAIT` and two round trips.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(400);
/// The changes in one response. Readers fetch a longer burst themselves.
const MAX_CHANGES: u32 = 512;
/// Beyond this size, the next response replaces the kept rows.
const MAX_KEPT_BYTES: usize = 64 << 10;

/// The newest rows of a remote group's feed. Readers use them until this is cleared or dropped.
#[derive(Default)]
pub(crate) struct RemoteFeed(Option<Arc<Mutex<RemoteRows>>>);

impl RemoteFeed {
    pub(crate) fn clear(&mut self) {
        self.0 = None;
    }
}

impl Group {
    /// Waits for a change after `end`, for a limited time, and returns the feed's end. `None` if
    /// the replica gave no usable response; the caller must then clear `feed`.
    pub(crate) async fn poll_feed(
        &self,
        feed: &mut RemoteFeed,
        end: FeedPosition,
    ) -> Option<FeedPosition> {
        // Without rows, readers would query this group after every change of another one.
        if feed.0.is_none() {
            let current = self.fetch_changes(feed, end, false).await?;
            if current != end {
                return Some(current);
            }
        }
        self.fetch_changes(feed, end, true).await
    }

    async fn fetch_changes(
        &self,
        feed: &mut RemoteFeed,
        end: FeedPosition,
        waits: bool,
    ) -> Option<FeedPosition> {
        let (peers, others) = (self.peers.as_ref()?, self.others()?);
        let node = others.next(self.id)?;
        let range = keys::changes_from(end.index, end.ordinal);
        let kept = feed.0.as_ref();
        let continued = kept.and_then(|rows| rows.lock().continuation(&range.to, MAX_KEPT_BYTES));
        let is_continued = continued.is_some();
        let asked = MissingRows::new(
            [keys::feed(), keys::the_group()],
            (continued.unwrap_or(range.from), range.to),
            MAX_CHANGES,
        );
        let request = peer_request::What::Rows(peer::Rows {
            await_change: if waits { end.index } else { 0 },
            ..asked.to_wire(0)
        });
        let timeout = MAX_WAIT + RESPONSE_TIMEOUT + 2 * peers.round_trip(node).unwrap_or_default();
        let Ok(reply::What::Rows(response)) = peers.ask(node, self.id, request, timeout).await
        else {
            return None;
        };
        if !is_continued {
            feed.clear();
        }
        let kept = feed.0.get_or_insert_default();
        let mut rows = kept.lock();
        let is_taken = rows.take(&asked, response);
        let new_end = rows.look(read::end_of_feed).0.ok().flatten();
        // Any other end belongs to another history, whose rows must not be read together with these.
        let continues = |new: &FeedPosition| new.incarnation == end.incarnation && *new >= end;
        let new_end = new_end.filter(|new| is_taken && continues(new));
        match new_end {
            Some(_) => *others.feed.lock() = Arc::downgrade(kept),
            None => *rows = RemoteRows::default(),
        }
        new_end
    }

    /// The result of `look`, if it needs only rows of the feed that are kept here.
    pub(super) fn look_at_feed<T>(&self, look: impl Fn(&dyn View) -> T) -> Option<T> {
        let rows = self.others()?.feed.lock().upgrade()?;
        let (found, missing) = rows.lock().look(look);
        missing.is_empty().then_some(found)
    }

    /// On a replica: waits until the feed has a change of this entry or a later one. Returns false
    /// if that takes `MAX_WAIT`, or if the replica cannot tell.
    pub(super) async fn await_change(&self, index: u64) -> bool {
        let deadline = clock::now() + MAX_WAIT;
        loop {
            let activity = self.next_activity();
            if self.is_remote() || !matches!(self.status(), MemberStatus::Serving { .. }) {
                return false;
            }
            self.note_watched();
            let end = read::end_of_feed(&*self.replica.view());
            match end {
                Ok(Some(end)) if end.index > index => return true,
                Ok(_) if clock::timeout_at(deadline, activity).await.is_ok() => {}
                _ => return false,
            }
        }
    }

    /// Asks the leader to send the commit index to this replica at once, for the next few seconds.
    pub(crate) fn note_watched(&self) {
        if let Some(raft) = self.raft() {
            raft.note_watched();
        }
    }
}
