//! A writer's queue, and how callers learn that their records are *settled*, meaning as durable as
//! the fsync policy requires.
//!
//! A job consists of a few prepared records and a completion. The writer takes all jobs at once.
//! Each job has a *ticket*, and tickets increase in write order, so a single number, the highest
//! settled ticket, serves all waiters.
//!
//! Always true:
//! * jobs are written in ticket order;
//! * a vote may overtake jobs of other groups (it then has no ticket), but never a job of its own
//!   group;
//! * every job completes exactly once: with `Ok` when its records are settled, or with an error;
//! * a closed queue accepts no jobs.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;

use minikv_base::env::sync::{AtomicU64, AtomicWaker, Mutex};
use tokio::sync::oneshot;

use super::batch;
use super::error::LogError;
use super::record::Draft;
use super::shared::{Cell, WrittenItems};

/// Called once when a job is settled or has failed. It runs on the writer's thread, so it must not
/// block.
pub type Ack = Box<dyn FnOnce(Result<(), LogError>) + Send>;

pub(super) struct Job {
    /// The job's ticket, or 0 for a vote that overtakes other jobs.
    pub ticket: u64,
    pub drafts: Vec<Draft>,
    /// Fsync regardless of the policy.
    pub sync: bool,
    pub completion: Completion,
}

impl Job {
    /// Length of its records in a batch.
    pub(super) fn len(&self) -> usize {
        self.drafts
            .iter()
            .map(|draft| batch::ROW + draft.len())
            .sum()
    }
}

/// The action to take when a job is settled.
pub(super) enum Completion {
    /// Entries of a group from index `first` on: their positions are stored in `cell`.
    Entries {
        cell: Arc<Cell>,
        first: u64,
        ack: Ack,
    },
    /// Frames or moved items: the caller gets their locations.
    Items(oneshot::Sender<Result<WrittenItems, LogError>>),
    /// The same for frames whose fsync may wait (`deferred`). The box is dropped once they are written.
    Deferred(
        oneshot::Sender<Result<WrittenItems, LogError>>,
        Box<dyn Send>,
    ),
    Plain(Ack),
}

impl Job {
    pub(super) fn fail(self, error: &LogError) {
        match self.completion {
            Completion::Entries { ack, .. } | Completion::Plain(ack) => ack(Err(error.clone())),
            // The caller may have stopped waiting.
            Completion::Items(sender) | Completion::Deferred(sender, _) => {
                drop(sender.send(Err(error.clone())))
            }
        }
    }
}

#[derive(Default)]
struct Inner {
    urgent: VecDeque<Job>,
    jobs: VecDeque<Job>,
    last_ticket: u64,
    /// Ticket of the last job that the writer took.
    taken: u64,
    /// The error for callers, once the queue is closed.
    closed: Option<LogError>,
}

#[derive(Default)]
pub(super) struct Queue {
    inner: Mutex<Inner>,
    writer: AtomicWaker,
}

pub(super) enum Ready {
    Jobs,
    Closed,
}

impl Queue {
    /// Queues a job. `make` gets its ticket, which is also returned.
    pub(super) fn push(&self, make: impl FnOnce(u64) -> Job) -> Result<u64, LogError> {
        let ticket = {
            let mut inner = self.inner.lock();
            if let Some(error) = &inner.closed {
                return Err(error.clone());
            }
            inner.last_ticket += 1;
            let ticket = inner.last_ticket;
            inner.jobs.push_back(make(ticket));
            ticket
        };
        self.writer.wake();
        Ok(ticket)
    }

    /// Queues a vote, at the front if its group has no queued job. `after` is the group's last
    /// ticket. Returns the group's new last ticket.
    pub(super) fn push_vote(
        &self,
        after: u64,
        make: impl FnOnce(u64) -> Job,
    ) -> Result<u64, LogError> {
        let ticket = {
            let mut inner = self.inner.lock();
            if let Some(error) = &inner.closed {
                return Err(error.clone());
            }
            if after <= inner.taken {
                inner.urgent.push_back(make(0));
                after
            } else {
                inner.last_ticket += 1;
                let ticket = inner.last_ticket;
                inner.jobs.push_back(make(ticket));
                ticket
            }
        };
        self.writer.wake();
        Ok(ticket)
    }

    /// Moves waiting jobs to the end of `to`, in write order, until none are left or they total
    /// `bytes`. A vote can still overtake the jobs that remain queued.
    pub(super) fn take(&self, bytes: usize, to: &mut VecDeque<Job>) {
        let mut inner = self.inner.lock();
        let mut taken = 0;
        while let Some(job) = inner.urgent.pop_front() {
            taken += job.len();
            to.push_back(job);
        }
        while taken < bytes
            && let Some(job) = inner.jobs.pop_front()
        {
            taken += job.len();
            inner.taken = inner.taken.max(job.ticket);
            to.push_back(job);
        }
    }

    /// Waits for a job, or until the queue is closed.
    pub(super) async fn ready(&self) -> Ready {
        poll_fn(|context| {
            self.writer.register(context.waker());
            let inner = self.inner.lock();
            if !inner.urgent.is_empty() || !inner.jobs.is_empty() {
                Poll::Ready(Ready::Jobs)
            } else if inner.closed.is_some() {
                Poll::Ready(Ready::Closed)
            } else {
                Poll::Pending
            }
        })
        .await
    }

    pub(super) fn is_closed(&self) -> bool {
        self.inner.lock().closed.is_some()
    }

    /// Stops accepting jobs. Queued jobs are still written.
    pub(super) fn close(&self, why: LogError) {
        self.inner.lock().closed.get_or_insert(why);
        self.writer.wake();
    }
}

/// The highest settled ticket of a stream, and the callers that wait for a higher one.
#[derive(Default)]
pub(super) struct Watermark {
    settled: AtomicU64,
    waiters: Mutex<Waiters>,
}

#[derive(Default)]
struct Waiters {
    by_ticket: BTreeMap<u64, Vec<oneshot::Sender<Result<(), LogError>>>>,
    failed: Option<LogError>,
}

impl Watermark {
    pub(super) async fn wait(&self, ticket: u64) -> Result<(), LogError> {
        if self.settled.load(Ordering::Acquire) >= ticket {
            return Ok(());
        }
        let receiver = {
            let mut waiters = self.waiters.lock();
            // Check again under the lock, which `advance` takes after raising the number.
            if self.settled.load(Ordering::Acquire) >= ticket {
                return Ok(());
            }
            if let Some(error) = &waiters.failed {
                return Err(error.clone());
            }
            let (sender, receiver) = oneshot::channel();
            waiters.by_ticket.entry(ticket).or_default().push(sender);
            receiver
        };
        receiver.await.unwrap_or(Err(LogError::Closed))
    }

    pub(super) fn advance(&self, ticket: u64) {
        let before = self.settled.swap(ticket, Ordering::AcqRel);
        assert!(
            before <= ticket,
            "the settled ticket decreased from {before} to {ticket}"
        );
        let reached = {
            let mut waiters = self.waiters.lock();
            if waiters.by_ticket.is_empty() {
                return;
            }
            let later = waiters.by_ticket.split_off(&(ticket + 1));
            std::mem::replace(&mut waiters.by_ticket, later)
        };
        for sender in reached.into_values().flatten() {
            let _ = sender.send(Ok(()));
        }
    }

    pub(super) fn fail(&self, error: &LogError) {
        let waiting = {
            let mut waiters = self.waiters.lock();
            waiters.failed.get_or_insert_with(|| error.clone());
            std::mem::take(&mut waiters.by_ticket)
        };
        for sender in waiting.into_values().flatten() {
            let _ = sender.send(Err(error.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use futures::FutureExt;

    use super::*;

    fn job(ticket: u64) -> Job {
        Job {
            ticket,
            drafts: Vec::new(),
            sync: false,
            completion: Completion::Plain(Box::new(|_| {})),
        }
    }

    fn order(queue: &Queue) -> Vec<u64> {
        let mut jobs = VecDeque::new();
        queue.take(1, &mut jobs);
        jobs.into_iter().map(|job| job.ticket).collect()
    }

    #[test]
    fn vote_overtakes_other_groups_but_not_its_own() {
        let queue = Queue::default();
        let first = queue.push(job).unwrap();
        assert_eq!(order(&queue), [first]);
        let second = queue.push(job).unwrap();
        queue.push_vote(first, job).unwrap();
        assert_eq!(order(&queue), [0, second]);
        let third = queue.push(job).unwrap();
        let vote = queue.push_vote(third, job).unwrap();
        // The next vote of that group stays behind the one before.
        let again = queue.push_vote(vote, job).unwrap();
        assert_eq!(order(&queue), [third, vote, again]);
    }

    #[test]
    fn waiters_get_their_ticket_or_the_failure() {
        let mark = Watermark::default();
        let mut early = Box::pin(mark.wait(1));
        let mut late = Box::pin(mark.wait(3));
        assert!(early.as_mut().now_or_never().is_none());
        assert!(late.as_mut().now_or_never().is_none());
        mark.advance(2);
        assert_eq!(early.now_or_never(), Some(Ok(())));
        assert!(late.as_mut().now_or_never().is_none());
        assert_eq!(mark.wait(2).now_or_never(), Some(Ok(())));
        mark.fail(&LogError::Closed);
        assert_eq!(late.now_or_never(), Some(Err(LogError::Closed)));
        assert_eq!(mark.wait(3).now_or_never(), Some(Err(LogError::Closed)));
    }
}
