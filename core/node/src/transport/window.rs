//! Limits the object data that this node has requested from, or sent to, a peer: for each of its disks,
//! and for the link, which all groups share.
//!
//! ```text
//!   waiting, in order of arrival ──> in flight, up to the window's bytes and the link's budget ──> answered
//! ```
//! Always true:
//! * a slow disk or link makes requests wait here, where they take no memory of the peer, and a canceled
//!   request is never sent;
//! * every window may have one request in flight, so a hung disk cannot block the link;
//! * a busy peer is not mistaken for a dead one: a request times out only if no earlier request
//!   was answered in the meantime. Later ones do not count, so a lost message still times out;
//! * neither is a slow link: the time in which it is busy does not count.
//!
//! Elsewhere: the size of a link's budget (`link_budget`).

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use minikv_base::env::clock::{self, Elapsed, Instant};
use minikv_base::env::transit::{self, Transit};
use minikv_base::ids::NodeId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::link_budget::LinkBudget;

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

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Direction {
    ToPeer,
    FromPeer,
}

impl Resource {
    fn direction(self) -> Direction {
        match self {
            Resource::FrameWrites | Resource::DriveWrites(_) => Direction::ToPeer,
            Resource::PayloadReads | Resource::FrameReads | Resource::DriveReads(_) => {
                Direction::FromPeer
            }
        }
    }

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
pub(super) struct Windows {
    windows: Mutex<BTreeMap<(NodeId, Resource), Arc<Window>>>,
    links: Mutex<BTreeMap<(NodeId, Direction), Arc<Link>>>,
}

/// One direction of the link to a peer.
#[derive(Default)]
struct Link {
    load: Mutex<LinkLoad>,
    transfer_ended: Notify,
}

#[derive(Default)]
struct LinkLoad {
    budget: LinkBudget,
    in_flight: usize,
    in_flight_by_window: BTreeMap<Resource, usize>,
}

impl LinkLoad {
    fn try_send(&mut self, Transfer { resource, bytes }: Transfer) -> bool {
        let in_window = self.in_flight_by_window.entry(resource).or_default();
        let fits = *in_window == 0
            || (*in_window + bytes <= resource.window_bytes()
                && self.in_flight + bytes <= self.budget.limit(clock::now()));
        if fits {
            *in_window += bytes;
            self.in_flight += bytes;
        }
        fits
    }
}

/// Counts a transfer toward its link's load until it is dropped.
struct PendingTransfer<'a> {
    link: &'a Link,
    transfer: Transfer,
    is_sent: bool,
    is_answered: bool,
}

impl PendingTransfer<'_> {
    fn new(link: &Link, transfer: Transfer) -> PendingTransfer<'_> {
        link.load.lock().budget.add(transfer.bytes, clock::now());
        PendingTransfer {
            link,
            transfer,
            is_sent: false,
            is_answered: false,
        }
    }

    async fn wait_for_space(&mut self) {
        while !self.is_sent {
            let ended = self.link.transfer_ended.notified();
            self.is_sent = self.link.load.lock().try_send(self.transfer);
            if !self.is_sent {
                ended.await;
            }
        }
    }

    fn answered(mut self) {
        self.is_answered = true;
    }
}

impl Drop for PendingTransfer<'_> {
    fn drop(&mut self) {
        let (Transfer { resource, bytes }, mut load) = (self.transfer, self.link.load.lock());
        load.budget.remove(bytes, self.is_answered, clock::now());
        if self.is_sent {
            load.in_flight -= bytes;
            *load.in_flight_by_window.entry(resource).or_default() -= bytes;
            drop(load);
            self.link.transfer_ended.notify_waiters();
        }
    }
}

struct Window {
    link: Arc<Link>,
    /// Held by the request that is next to be sent.
    turn: tokio::sync::Mutex<()>,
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
        let window = self.window(to, transfer.resource);
        let ticket = window.next_ticket.fetch_add(1, Ordering::Relaxed);
        let mut answered = pin!(async {
            let mut pending = PendingTransfer::new(&window.link, transfer);
            let turn = window.turn.lock().await;
            pending.wait_for_space().await;
            drop(turn);
            let answer = exchange.await;
            pending.answered();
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

    /// How long new data for a peer would wait.
    pub(super) fn backlog(&self, to: NodeId) -> Duration {
        let link = self.links.lock().get(&(to, Direction::ToPeer)).cloned();
        link.map_or(Duration::ZERO, |link| {
            link.load.lock().budget.backlog(clock::now())
        })
    }

    fn window(&self, to: NodeId, resource: Resource) -> Arc<Window> {
        let new = || {
            let mut links = self.links.lock();
            Arc::new(Window {
                link: links.entry((to, resource.direction())).or_default().clone(),
                turn: tokio::sync::Mutex::default(),
                next_ticket: AtomicU64::new(0),
                answers: Mutex::default(),
            })
        };
        let mut windows = self.windows.lock();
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
    fn drives_behind_a_slow_link_share_its_budget() {
        minikv_sim::run(1, async {
            let (windows, in_flight) = (Windows::default(), AtomicUsize::new(0));
            let link = tokio::sync::Mutex::new(());
            let exchange = || async {
                let before = in_flight.fetch_add(1, Ordering::Relaxed);
                let _busy = link.lock().await;
                clock::sleep(TIMEOUT / 4).await;
                in_flight.fetch_sub(1, Ordering::Relaxed);
                before + 1
            };
            let began = clock::now();
            let transit = || Transit {
                time: began.elapsed(),
                bytes: 0,
            };
            let reads =
                (0..60).map(|number| windows.run(read(number % 3), TIMEOUT, transit, exchange()));
            let in_flight: Vec<usize> = join_all(reads).await.into_iter().flatten().collect();
            // Three full windows until the rate is known. Then the budget, and one request for each other window.
            assert_eq!((in_flight.len(), in_flight.iter().max()), (60, Some(&12)));
            assert!(
                in_flight[24..].iter().all(|count| *count <= 6),
                "{in_flight:?}"
            );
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
