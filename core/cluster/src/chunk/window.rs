//! Bounds the number of frames of one body that are in flight to each replica.
//!
//! ```text
//!   member 1   [ 7 ][ 8 ][   ]     one slot for each frame in flight
//!   member 2   [ 5 ][ 6 ][ 7 ]     full: the body waits briefly, if at all, then frames skip this member
//! ```
//! Always true:
//! * no replica has more frames in flight than it has slots;
//! * a response is counted before it wakes the task that waits for all responses;
//! * frames skip a replica only while the others form a majority that gets the whole chunk.
//!
//! Elsewhere: sending the copies (`replicate`), the list built from the responses (`tally`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use futures::future::{Either, select_all};
use minikv_base::env::sync::{Mutex, Notify};
use minikv_base::env::task::race;
use minikv_base::ids::NodeId;
use minikv_base::types::content::Copies;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::tally::Tally;
use crate::store::frames::FrameIndex;

/// The slots for frames in flight to one replica.
struct ReplicaWindow {
    node: NodeId,
    room: Arc<Semaphore>,
    /// Whether the replica's last copy failed or its slots were full for too long. If so, frames do
    /// not wait for it.
    is_behind: AtomicBool,
    /// The first chunk after the last one of which the replica has missed a frame.
    whole_from: AtomicU32,
}

impl ReplicaWindow {
    fn note_missed(&self, at: FrameIndex) {
        self.whole_from.fetch_max(at.chunk + 1, Ordering::Relaxed);
    }
}

/// The send window of one body. See the module documentation.
pub(super) struct Window {
    lanes: Vec<ReplicaWindow>,
    /// Slots per replica.
    slots: usize,
    tally: Mutex<Tally>,
    answered: Notify,
}

/// The slot that a frame occupies in one replica's window until the replica responds.
pub(super) struct WindowSlot {
    window: Arc<Window>,
    lane: usize,
    at: FrameIndex,
    room: Option<OwnedSemaphorePermit>,
}

impl Window {
    /// A window with `slots` slots for each of these replicas.
    pub(super) fn new(members: impl IntoIterator<Item = u64>, slots: usize) -> Arc<Window> {
        let lane = |node| ReplicaWindow {
            node: NodeId(node),
            room: Arc::new(Semaphore::new(slots)),
            is_behind: AtomicBool::default(),
            whole_from: AtomicU32::default(),
        };
        Arc::new(Window {
            lanes: members.into_iter().map(lane).collect(),
            slots,
            tally: Mutex::default(),
            answered: Notify::default(),
        })
    }

    /// Acquires a slot on every replica for the next frame. Replicas without a free slot are
    /// skipped if the others are `enough`. `patience` returns how long to wait for such a replica,
    /// or `None` not to wait. Its boolean argument is true if the replica's last copy failed or
    /// this body has already timed out waiting for that replica.
    pub(super) async fn slots<P: Future<Output = ()>>(
        self: &Arc<Self>,
        at: FrameIndex,
        enough: impl Fn(&BTreeSet<u64>) -> bool,
        patience: impl Fn(NodeId, bool) -> Option<P>,
    ) -> Vec<WindowSlot> {
        let (mut taken, mut full) = (Vec::new(), Vec::new());
        for (number, lane) in self.lanes.iter().enumerate() {
            let room = match lane.room.clone().try_acquire_owned() {
                Ok(room) => Some(room),
                Err(_) => match patience(lane.node, lane.is_behind.load(Ordering::Relaxed)) {
                    None => None,
                    Some(timeout) => {
                        let acquired = lane.room.clone().acquire_owned();
                        match race(acquired, timeout).await {
                            Either::Left(room) => room.ok(),
                            Either::Right(_) => None,
                        }
                    }
                },
            };
            match room {
                Some(room) => taken.push((number, room)),
                None => {
                    lane.is_behind.store(true, Ordering::Relaxed);
                    full.push(number);
                }
            }
        }
        while let Some(needed) = self.needed_among(&full, at, &enough) {
            // Every remote copy has a timeout, so a slot will become free.
            let slots = needed
                .iter()
                .map(|number| Box::pin(self.lanes[*number].room.clone().acquire_owned()));
            #[allow(clippy::disallowed_methods, reason = "the losers are dropped at once")]
            let (room, first, _) = select_all(slots).await;
            full.retain(|number| *number != needed[first]);
            taken.extend(room.ok().map(|room| (needed[first], room)));
        }
        full.into_iter()
            .for_each(|number| self.lanes[number].note_missed(at));
        self.tally.lock().sent(at, taken.len());
        let slot = |(lane, room)| WindowSlot {
            window: self.clone(),
            lane,
            at,
            room: Some(room),
        };
        taken.into_iter().map(slot).collect()
    }

    /// The `full` replicas of which another one must get this frame. `None`: all may be skipped.
    ///
    /// A replica that lacks part of a chunk does not hold it. If frames alternated between replicas,
    /// none would, and the chunk would have to be sent again.
    fn needed_among(
        &self,
        full: &[usize],
        at: FrameIndex,
        enough: impl Fn(&BTreeSet<u64>) -> bool,
    ) -> Option<Vec<usize>> {
        if full.is_empty() {
            return None;
        }
        let are_enough = |numbers: &[usize]| {
            enough(
                &numbers
                    .iter()
                    .map(|number| self.lanes[*number].node.0)
                    .collect(),
            )
        };
        let all: Vec<usize> = (0..self.lanes.len()).collect();
        let mut whole = all.clone();
        whole.retain(|number| self.lanes[*number].whole_from.load(Ordering::Relaxed) <= at.chunk);
        let counted = if are_enough(&whole) { whole } else { all };
        let (needed, taken): (Vec<usize>, Vec<usize>) = counted
            .into_iter()
            .partition(|number| full.contains(number));
        (!needed.is_empty() && !are_enough(&taken)).then_some(needed)
    }

    /// Waits until no frame occupies a slot.
    pub(super) async fn all_slots_free(&self) {
        for lane in &self.lanes {
            drop(lane.room.acquire_many(self.slots as u32).await);
        }
    }

    /// Waits until no response is outstanding.
    pub(super) async fn all_answered(&self) {
        self.answered_until(|_| false).await;
    }

    /// Waits until no response is outstanding, or those so far are enough.
    pub(super) async fn answered_until(&self, are_enough: impl Fn(&Tally) -> bool) {
        loop {
            // Register before checking, so that a response in between is not missed.
            let answered = self.answered.notified();
            let is_done = |tally: &Tally| !tally.is_waiting() || are_enough(tally);
            if is_done(&self.tally.lock()) {
                return;
            }
            answered.await;
        }
    }

    /// The replicas with an outstanding response.
    pub(super) fn unanswered(&self) -> impl Iterator<Item = NodeId> {
        let lanes = self.lanes.iter();
        let waits = lanes.filter(|lane| lane.room.available_permits() < self.slots);
        waits.map(|lane| lane.node)
    }

    /// The chunks and their holders, according to the responses so far.
    pub(super) fn list(&self) -> Vec<Copies> {
        self.tally.lock().list()
    }
}

impl WindowSlot {
    /// The replica that this slot belongs to.
    pub(super) fn node(&self) -> NodeId {
        self.window.lanes[self.lane].node
    }

    /// Lets the slot be freed before the response.
    pub(super) fn detach(&mut self) -> Option<OwnedSemaphorePermit> {
        self.room.take()
    }

    /// Records that the replica stored the frame in the given life, or failed to (`None`).
    pub(super) fn answered(self, stored: Option<u64>) {
        let lane = &self.window.lanes[self.lane];
        self.window
            .tally
            .lock()
            .answered(self.at, lane.node.0, stored);
        lane.is_behind.store(stored.is_none(), Ordering::Relaxed);
        if stored.is_none() {
            lane.note_missed(self.at);
        }
        self.window.answered.notify_waiters();
        drop(self.room);
    }
}

#[cfg(all(test, feature = "interleave"))]
mod interleaved {
    //! Tests a body and its copies under many thread interleavings with shuttle, as in
    //! `log::interleaved`.

    #![allow(clippy::unwrap_used)]

    use shuttle::future::block_on;
    use shuttle::thread;

    use super::*;

    /// Number of random schedules, and of schedules with few context switches.
    const SCHEDULES: usize = 3_000;
    /// Slots per replica.
    const PLACES: usize = 2;
    /// Number of frames in the body, one per chunk.
    const FRAMES: u32 = 4;
    /// The life that the replicas report.
    const LIFE: u64 = 7;

    fn in_every_order(body: fn()) {
        shuttle::check_random(body, SCHEDULES);
        shuttle::check_pct(body, SCHEDULES, 3);
    }

    fn at(chunk: u32) -> FrameIndex {
        FrameIndex { chunk, frame: 0 }
    }

    /// Sends a body, with one thread per copy. `is_stored` decides whether a replica stores a
    /// chunk.
    fn send(
        window: &Arc<Window>,
        timeout: fn() -> futures::future::Either<
            futures::future::Pending<()>,
            futures::future::Ready<()>,
        >,
        is_stored: fn(u64, u32) -> bool,
    ) -> Vec<(u32, u64)> {
        let mut sent = Vec::new();
        let mut copies = Vec::new();
        for chunk in 0..FRAMES {
            let enough = |nodes: &BTreeSet<u64>| nodes.len() >= 2;
            let patience = |_, is_behind: bool| (!is_behind).then(timeout);
            let slots = block_on(window.slots(at(chunk), enough, patience));
            assert!(slots.len() >= 2, "a frame was sent to too few replicas");
            let under_way = window.tally.lock().outstanding();
            assert!(
                under_way <= PLACES * window.lanes.len(),
                "{under_way} frames are in flight"
            );
            for slot in slots {
                sent.push((chunk, slot.node().0));
                copies.push(thread::spawn(move || {
                    let is_stored = is_stored(slot.node().0, chunk);
                    slot.answered(is_stored.then_some(LIFE));
                }));
            }
        }
        // The last response must wake this task, or shuttle reports a deadlock.
        block_on(window.all_answered());
        copies.into_iter().for_each(|copy| copy.join().unwrap());
        sent
    }

    fn named(window: &Window) -> BTreeSet<(u32, u64)> {
        let lines = window.list();
        let chunks = lines.iter().flat_map(|copies| {
            let chunks = copies.first..copies.first + copies.count;
            chunks.flat_map(|chunk| copies.holders.keys().map(move |node| (chunk, *node)))
        });
        chunks.collect()
    }

    /// The window is never exceeded, its completion is detected, and a claim lists exactly the
    /// replicas that responded "stored".
    #[test]
    fn claim_lists_exactly_the_replicas_that_stored() {
        in_every_order(|| {
            let window = Window::new([1, 2, 3], PLACES);
            // Replica 2 fails one frame. No replica is slow enough to be skipped.
            let is_stored = |node, chunk| (node, chunk) != (2, 1);
            let patient = || Either::Left(futures::future::pending());
            let sent = send(&window, patient, is_stored);
            let stored = sent
                .into_iter()
                .filter(|(chunk, node)| is_stored(*node, *chunk));
            assert_eq!(named(&window), stored.collect());
        });
    }

    /// A body that does not wait for slow replicas skips them and does not list them for the frames
    /// they were not sent.
    #[test]
    fn skipped_replica_is_not_listed() {
        in_every_order(|| {
            let window = Window::new([1, 2, 3], PLACES);
            let impatient = || Either::Right(futures::future::ready(()));
            let sent = send(&window, impatient, |_, _| true);
            assert_eq!(named(&window), sent.into_iter().collect());
        });
    }
}
