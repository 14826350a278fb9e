//! Limits the object data that this node has requested from, or sent to, one disk of a peer.
//!
//! ```text
//!   waiting, in order of arrival ──> in flight, up to the window's bytes ──> answered
//! ```
//! Always true:
//! * a slow disk makes requests wait here, where they take no memory of the peer, and a canceled
//!   request is never sent;
//! * a busy peer is not mistaken for a dead one: a request times out only if no earlier request
//!   was answered in the meantime. Later ones do not count, so a lost message still times out;
//! * neither is a slow link: the time in which it is busy does not count.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use minikv_base::env::clock::{self, Elapsed, Instant};
use minikv_base::env::transit::{self, Transit};
use minikv_base::ids::NodeId;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// More than a window has in flight.
const REMEMBERED_ANSWERS: usize = 1024;

/// What serves a request on the peer. Each has its own window, so that a hung drive holds up
/// nothing else.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Resource {
    PayloadReads,
    FrameReads,
    FrameWrites,
    DriveReads(u64),
    DriveWrites(u64),
}

impl Resource {
    fn window_bytes(self) -> usize {
        match self {
            Resource::DriveReads(_) => 4 << 20,
            Resource::PayloadReads | Resource::DriveWrites(_) => 8 << 20,
            Resource::FrameReads | Resource::FrameWrites => 16 << 20,
        }
    }
}

/// The object data in a request or its response.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transfer {
    pub resource: Resource,
    pub bytes: usize,
}

#[derive(Default)]
pub(super) struct Windows(Mutex<BTreeMap<(NodeId, Resource), Arc<Window>>>);

struct Window {
    bytes: Semaphore,
    next_ticket: AtomicU64,
    /// Tickets and when they were answered, ascending by both.
    answers: Mutex<VecDeque<(u64, Moment)>>,
}

/// A time, and the link's reading at that time.
type Moment = (Instant, Transit);

impl Windows {
    /// Runs `exchange` once the window has space for it. The caller must keep polling, because a
    /// waiter that is not polled blocks those behind it.
    pub(super) async fn run<T>(
        &self,
        (to, transfer): (NodeId, Transfer),
        timeout: Duration,
        transit: impl Fn() -> Transit,
        exchange: impl Future<Output = T>,
    ) -> Result<T, Elapsed> {
        let size = transfer.resource.window_bytes();
        let window = self.window(to, transfer.resource);
        let ticket = window.next_ticket.fetch_add(1, Ordering::Relaxed);
        let mut answered = pin!(async {
            // The semaphore is never closed.
            let _bytes = window
                .bytes
                .acquire_many(transfer.bytes.min(size) as u32)
                .await;
            let answer = exchange.await;
            window.note_answer(ticket, transit());
            answer
        });
        let (mut since, mut at_start) = (clock::now(), transit());
        loop {
            let delay = || transit().delay_since(at_start);
            if let Ok(answer) = transit::timeout_at(since + timeout, delay, &mut answered).await {
                return Ok(answer);
            }
            let progress = window.last_answer_before(ticket);
            (since, at_start) = progress.filter(|(at, _)| *at > since).ok_or(Elapsed)?;
        }
    }

    fn window(&self, to: NodeId, resource: Resource) -> Arc<Window> {
        let new = || {
            Arc::new(Window {
                bytes: Semaphore::new(resource.window_bytes()),
                next_ticket: AtomicU64::new(0),
                answers: Mutex::default(),
            })
        };
        let mut windows = self.0.lock();
        windows.entry((to, resource)).or_insert_with(new).clone()
    }
}

impl Window {
    fn note_answer(&self, ticket: u64, transit: Transit) {
        let mut answers = self.answers.lock();
        while answers.pop_back_if(|(later, _)| *later > ticket).is_some() {}
        if answers.len() == REMEMBERED_ANSWERS {
            answers.pop_front();
        }
        answers.push_back((ticket, (clock::now(), transit)));
    }

    fn last_answer_before(&self, ticket: u64) -> Option<Moment> {
        let answers = self.answers.lock();
        let earlier = answers.partition_point(|(other, _)| *other < ticket);
        Some(answers[earlier.checked_sub(1)?].1)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use futures::future::{join, join_all, pending};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(2);

    fn read(drive: u64) -> (NodeId, Transfer) {
        let (resource, bytes) = (Resource::DriveReads(drive), 1 << 20);
        (NodeId(2), Transfer { resource, bytes })
    }

    #[test]
    fn slow_drive_gets_a_window_of_requests_and_none_times_out() {
        minikv_sim::run(1, async {
            let (windows, in_flight) = (Windows::default(), AtomicUsize::new(0));
            let drive = tokio::sync::Mutex::new(());
            let exchange = || async {
                let before = in_flight.fetch_add(1, Ordering::Relaxed);
                let _busy = drive.lock().await;
                clock::sleep(TIMEOUT / 2).await;
                in_flight.fetch_sub(1, Ordering::Relaxed);
                before + 1
            };
            let reads =
                (0..100).map(|_| windows.run(read(1), TIMEOUT, Transit::default, exchange()));
            let reads: Result<Vec<_>, _> = join_all(reads).await.into_iter().collect();
            assert_eq!(reads.map(|all| all.into_iter().max()), Ok(Some(4)));
        });
    }

    #[test]
    fn lost_request_times_out_while_later_ones_are_answered() {
        minikv_sim::run(1, async {
            let (windows, began) = (Windows::default(), clock::now());
            let lost = async {
                let lost = windows
                    .run(read(1), TIMEOUT, Transit::default, pending::<()>())
                    .await;
                (lost, began.elapsed().as_secs())
            };
            let later = async {
                for _ in 0..20 {
                    let answer = windows.run(
                        read(1),
                        TIMEOUT,
                        Transit::default,
                        clock::sleep(TIMEOUT / 4),
                    );
                    assert_eq!(answer.await, Ok(()));
                }
            };
            assert_eq!(join(lost, later).await.0, (Err(Elapsed), 2));
        });
    }

    #[test]
    fn hung_drive_fails_its_whole_queue_in_time_and_delays_no_other_drive() {
        minikv_sim::run(1, async {
            let (windows, began) = (Windows::default(), clock::now());
            let hung =
                (0..100).map(|_| windows.run(read(1), TIMEOUT, Transit::default, pending::<()>()));
            let other = windows.run(read(2), TIMEOUT, Transit::default, async {
                began.elapsed().as_secs()
            });
            let (hung, other) = join(join_all(hung), other).await;
            assert!(hung.iter().all(Result::is_err));
            assert_eq!((other, began.elapsed().as_secs()), (Ok(0), 2));
        });
    }
}
