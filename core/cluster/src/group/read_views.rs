//! Read views that a replica holds for nodes that have no replica. Such a node gets the rows of one
//! view, in as many responses as needed.
//!
//! ```text
//!   rows? ──────────────> a linearizable view ── all rows fit ──────────> rows
//!   rows? ──────────────> a linearizable view ── the response is full ──> some rows, view 7, which is held
//!   more rows of view 7? ──────────────────────────────────────────────> more rows, view 7
//! ```
//! Always true:
//! * a response is about `ANSWER_BYTES` long and exceeds that by at most one row, because votes on
//!   the same connection must not wait behind bulk data;
//! * a response holds at least one requested row, so repeated requests make progress;
//! * the ID of a view is random, so an ID from before a restart or from another node is unknown
//!   here;
//! * only a few views are held, because a view prevents files and rows from being removed. Each is
//!   dropped once it has been unused for `HOLD_FOR`.
//!
//! Elsewhere: the requesting side (`remote`).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::{random, task};
use minikv_base::ids::NodeId;
use minikv_base::types::KvError;
use minikv_proto::peer;
use minikv_storage::engine::{EngineError, View, unreadable};
use parking_lot::Mutex;

use super::Group;
use crate::replica::peers::LinkDelay;

/// The approximate size of one response.
pub const ANSWER_BYTES: usize = 1 << 20;
/// A view is held for this long after the last request, not counting the time in which the link to its
/// reader is busy. A reader that takes longer starts over.
const HOLD_FOR: Duration = Duration::from_secs(3);
/// The maximum number of held views. Beyond it, the least recently used view is dropped and its
/// reader starts over.
const MAX_HELD: usize = 64;

/// Views by id.
#[derive(Default)]
pub(crate) struct HeldViews(Mutex<BTreeMap<u64, Held>>);

struct Held {
    view: Arc<dyn View>,
    last_asked: Instant,
    /// On the link to the reader, since the last request.
    delay: LinkDelay,
}

impl HeldViews {
    fn hold(self: &Arc<Self>, view: Arc<dyn View>, delay: LinkDelay) -> u64 {
        // ID 0 requests a new view.
        let id = random::u64().max(1);
        let last_asked = clock::now();
        let mut held = self.0.lock();
        let oldest = held.iter().min_by_key(|(_, held)| held.last_asked);
        let oldest = oldest.map(|(oldest, _)| *oldest);
        let dropped = oldest.filter(|_| held.len() >= MAX_HELD);
        let dropped = dropped.and_then(|oldest| held.remove(&oldest));
        held.insert(
            id,
            Held {
                view,
                last_asked,
                delay,
            },
        );
        // Release the lock before dropping the evicted view, because dropping a view can close
        // files.
        drop(held);
        drop(dropped);
        task::spawn(drop_in_time(Arc::downgrade(self), id));
        id
    }

    fn find(&self, id: u64, delay: LinkDelay) -> Option<Arc<dyn View>> {
        let mut held = self.0.lock();
        let held = held.get_mut(&id)?;
        (held.last_asked, held.delay) = (clock::now(), delay);
        Some(held.view.clone())
    }

    /// How much longer the view is held if it stays unused. Returns `None` if it is dropped now or
    /// already gone.
    fn time_left(&self, id: u64) -> Option<Duration> {
        let mut held = self.0.lock();
        let view = held.get(&id)?;
        let since = view.last_asked.elapsed().saturating_sub(view.delay.get());
        let dropped = (since >= HOLD_FOR).then(|| held.remove(&id));
        drop(held);
        match dropped {
            Some(_) => None,
            None => Some(HOLD_FOR - since),
        }
    }
}

async fn drop_in_time(views: Weak<HeldViews>, id: u64) {
    let time_left = || views.upgrade()?.time_left(id);
    while let Some(time_left) = time_left() {
        clock::sleep(time_left).await;
    }
}

impl Group {
    /// The same, but holds a view longer while the link to that node is busy.
    pub async fn rows_for_node(
        &self,
        from: Option<NodeId>,
        asked: peer::Rows,
    ) -> peer::RowsResponse {
        self.replica.store.repair_budget.note_request();
        let rows = self.rows_of_one_view(from, asked).await;
        rows.unwrap_or_else(|error| peer::RowsResponse {
            refused: error.to_string(),
            ..peer::RowsResponse::default()
        })
    }

    async fn rows_of_one_view(
        &self,
        from: Option<NodeId>,
        asked: peer::Rows,
    ) -> Result<peer::RowsResponse, KvError> {
        let delay = || LinkDelay::new(self.peers.clone(), from);
        if asked.moment != 0 {
            let view = self.read_views.find(asked.moment, delay());
            let gone = || KvError::Unavailable("the read view has expired".to_owned());
            let answer = rows_of(&*view.ok_or_else(gone)?, &asked).map_err(unreadable)?;
            return Ok(peer::RowsResponse {
                moment: asked.moment,
                ..answer.rows
            });
        }
        let is_poll = asked.await_change != 0;
        if !is_poll || !self.await_change(asked.await_change).await {
            self.confirm_read().await?;
        }
        let view = self.replica.indexed_view();
        let RowsResponse { mut rows, is_full } = rows_of(&*view, &asked).map_err(unreadable)?;
        rows.applied = self.replica.applied();
        if is_full && !is_poll {
            rows.moment = self.read_views.hold(Arc::from(view), delay());
        }
        Ok(rows)
    }
}

/// As many of the requested rows as fit into a message.
pub struct RowsResponse {
    pub rows: peer::RowsResponse,
    /// More rows remain.
    pub is_full: bool,
}

pub(crate) fn rows_of(view: &dyn View, asked: &peer::Rows) -> Result<RowsResponse, EngineError> {
    let mut answer = RowsResponse {
        rows: peer::RowsResponse::default(),
        is_full: false,
    };
    let mut bytes = 0;
    for key in &asked.gets {
        if bytes >= ANSWER_BYTES {
            answer.is_full = true;
            return Ok(answer);
        }
        let row = view.get(key)?;
        bytes += row.as_ref().map_or(0, Bytes::len);
        answer.rows.gets.push(peer::Got { row });
    }
    for (at, scan) in asked.scans.iter().enumerate() {
        if bytes >= ANSWER_BYTES {
            answer.is_full = true;
            return Ok(answer);
        }
        // Every scan gets an equal share of the response, because a reader that merges them needs
        // rows from each.
        let share = bytes + (ANSWER_BYTES - bytes) / (asked.scans.len() - at);
        let mut scanned = peer::Scanned::default();
        let mut rows = view.scan(&scan.from, &scan.to);
        loop {
            let has_all = scanned.rows.len() as u32 >= scan.most;
            let is_full = bytes >= share && !has_all;
            if (has_all || is_full) && !scanned.rows.is_empty() {
                answer.is_full |= is_full;
                break;
            }
            let Some(found) = rows.next() else {
                scanned.ended = true;
                break;
            };
            let (key, row) = found?;
            bytes += key.len() + row.len();
            scanned.rows.push(peer::Found { key, row });
        }
        answer.rows.scans.push(scanned);
    }
    Ok(answer)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_sim::run;
    use minikv_storage::engine::RowIter;

    use super::*;

    fn no_delay() -> LinkDelay {
        LinkDelay::new(None, [])
    }

    struct Nothing;

    impl View for Nothing {
        fn get(&self, _: &[u8]) -> Result<Option<Bytes>, EngineError> {
            Ok(None)
        }

        fn scan<'a>(&'a self, _: &[u8], _: &[u8]) -> RowIter<'a> {
            Box::new(std::iter::empty())
        }
    }

    /// However long a read takes, its view is held while it keeps sending requests, and is dropped
    /// soon after.
    #[test]
    fn view_is_held_until_it_is_no_longer_used() {
        run(1, async {
            let views = Arc::new(HeldViews::default());
            let id = views.hold(Arc::new(Nothing), no_delay());
            for _ in 0..10 {
                clock::sleep(HOLD_FOR * 9 / 10).await;
                assert!(views.find(id, no_delay()).is_some());
            }
            assert!(
                views.find(id + 1, no_delay()).is_none(),
                "an ID from before a restart"
            );
            clock::sleep(HOLD_FOR * 11 / 10).await;
            assert!(views.0.lock().is_empty());
        });
    }

    /// However many readers there are, only the most recently used views are held.
    #[test]
    fn least_recently_used_view_is_dropped_first() {
        run(2, async {
            let views = Arc::new(HeldViews::default());
            let mut held = Vec::new();
            for _ in 0..MAX_HELD {
                held.push(views.hold(Arc::new(Nothing), no_delay()));
                clock::sleep(Duration::from_millis(1)).await;
            }
            assert!(views.find(held[0], no_delay()).is_some());
            views.hold(Arc::new(Nothing), no_delay());
            assert_eq!(views.0.lock().len(), MAX_HELD);
            assert!(views.find(held[0], no_delay()).is_some());
            assert!(views.find(held[1], no_delay()).is_none());
        });
    }
}
