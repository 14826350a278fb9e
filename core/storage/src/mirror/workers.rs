//! Runs I/O on several drives in parallel, with a deadline.
//!
//! A real drive blocks inside the system call, so each operation runs on one of the drive's threads while the caller
//! blocks on a channel. That needs no runtime. A simulation uses tasks and virtual time instead.
//!
//! Always true: while an operation that missed its deadline is still running, its drive rejects all others. A late
//! write therefore never overtakes a newer one, and a hanging drive does not accumulate threads.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use minikv_base::env::{clock, descriptors, sim, task};
use parking_lot::{Condvar, Mutex};

use super::MAX_LAG;
use super::rules::Outcome;

/// A thread exits after this long without work.
const IDLE: Duration = Duration::from_secs(10);
/// How often an operation checks whether another one has given up on the drive that it waits for.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A drive may also lag by this multiple of the time that the others took, because then all of them are busy.
const LAG_FACTOR: u32 = 4;
/// For this long after a timeout, a drive gets the full deadline. Otherwise one that stalls often is copied forever.
const GRACE_PERIOD: Duration = Duration::from_secs(24 * 3600);

/// The threads of one drive.
#[derive(Default)]
pub(super) struct Workers {
    queue: Mutex<Queue>,
    queued: Condvar,
    /// Tokens of the operations that missed their deadline. Each is alive until its operation ends.
    overdue: Mutex<Vec<Weak<()>>>,
    grace_until: Mutex<Option<clock::Instant>>,
}

#[derive(Default)]
struct Queue {
    jobs: VecDeque<BoxFuture<'static, ()>>,
    idle: usize,
}

/// One operation on one drive.
pub(super) struct Job<T> {
    workers: Arc<Workers>,
    work: BoxFuture<'static, io::Result<T>>,
}

#[derive(Clone, Copy)]
pub(super) struct Deadline {
    pub after: Duration,
    /// The time starts once one of the first `pacers` jobs has completed on a working drive, or all of them have
    /// failed. This way, legs that are all slow are not struck out. With 0, it starts immediately.
    pub pacers: usize,
    /// Once all but this many jobs have completed on working drives, the rest get only about `MAX_LAG`.
    pub dispensable: usize,
}

impl Workers {
    pub(super) fn job<T>(
        self: &Arc<Self>,
        work: impl Future<Output = io::Result<T>> + Send + 'static,
    ) -> Job<T> {
        Job {
            workers: self.clone(),
            work: work.boxed(),
        }
    }

    /// Drops `value` without waiting, because closing a file can block.
    pub(super) fn discard(self: &Arc<Self>, value: impl Send + 'static) {
        if !sim::active() {
            self.submit(async move { drop(value) }.boxed());
        }
    }

    fn has_grace(&self, now: clock::Instant) -> bool {
        self.grace_until.lock().is_some_and(|until| now < until)
    }

    fn is_hanging(&self) -> bool {
        let mut overdue = self.overdue.lock();
        overdue.retain(|token| token.strong_count() > 0);
        !overdue.is_empty()
    }

    fn submit(self: &Arc<Self>, job: BoxFuture<'static, ()>) {
        let mut queue = self.queue.lock();
        queue.jobs.push_back(job);
        if queue.idle >= queue.jobs.len() {
            self.queued.notify_one();
            return;
        }
        drop(queue);
        let workers = self.clone();
        task::spawn_thread("mirror-io", async move {
            while let Some(job) = workers.next() {
                job.await;
            }
        });
    }

    fn next(&self) -> Option<BoxFuture<'static, ()>> {
        let mut queue = self.queue.lock();
        while queue.jobs.is_empty() {
            queue.idle += 1;
            let waited = self.queued.wait_for(&mut queue, IDLE);
            queue.idle -= 1;
            if waited.timed_out() {
                break;
            }
        }
        queue.jobs.pop_front()
    }
}

fn timed_out() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "the drive is not responding")
}

/// The results of jobs that run in parallel.
struct Pending<T> {
    results: Vec<Option<io::Result<T>>>,
    tokens: Vec<(Arc<Workers>, Weak<()>)>,
    deadline: Deadline,
    started: clock::Instant,
    expires: Option<clock::Instant>,
}

type Numbered<T> = BoxFuture<'static, (usize, io::Result<T>)>;

impl<T: Send + 'static> Pending<T> {
    fn start(
        jobs: Vec<Job<T>>,
        deadline: Deadline,
        mut spawn: impl FnMut(&Arc<Workers>, Numbered<T>),
    ) -> Pending<T> {
        let (mut results, mut tokens) = (Vec::new(), Vec::new());
        for (number, Job { workers, work }) in jobs.into_iter().enumerate() {
            let token = Arc::new(());
            tokens.push((workers.clone(), Arc::downgrade(&token)));
            if workers.is_hanging() {
                results.push(Some(Err(timed_out())));
                continue;
            }
            results.push(None);
            let numbered = async move {
                let result = work.await;
                drop(token);
                (number, result)
            };
            spawn(&workers, numbered.boxed());
        }
        Pending {
            results,
            tokens,
            deadline,
            started: clock::now(),
            expires: None,
        }
    }

    /// How long to wait for the next result. `None` if all are there, or the rest are overdue.
    fn next_wait(&mut self) -> Option<Duration> {
        if self.results.iter().all(Option::is_some) {
            return None;
        }
        let pacers = &self.results[..self.deadline.pacers];
        let works = |result: &&io::Result<T>| Outcome::of(result) != Outcome::Failed;
        if pacers.iter().any(Option::is_none)
            && !pacers.iter().flatten().any(|result| works(&result))
        {
            return Some(Duration::MAX);
        }
        let now = clock::now();
        if descriptors::are_exhausted() {
            self.expires = None;
        }
        let expires = self.expires.get_or_insert(now + self.deadline.after);
        let working = self.results.iter().flatten().filter(works).count();
        let mut jobs = self.results.iter().zip(&self.tokens);
        if working > 0
            && self.results.len() - working <= self.deadline.dispensable
            && !jobs.any(|(result, (workers, _))| result.is_none() && workers.has_grace(now))
        {
            *expires = (*expires).min(now + MAX_LAG + (now - self.started) * LAG_FACTOR);
        }
        let mut jobs = self.results.iter().zip(&self.tokens);
        let has_hope = jobs.any(|(result, (workers, _))| result.is_none() && !workers.is_hanging());
        (has_hope && now < *expires).then(|| (*expires - now).min(CHECK_INTERVAL))
    }

    fn finish(self) -> Vec<io::Result<T>> {
        let results = self.results.into_iter().zip(self.tokens);
        let finished = results.map(|(result, (workers, token))| {
            result.unwrap_or_else(|| {
                workers.overdue.lock().push(token);
                *workers.grace_until.lock() = Some(clock::now() + GRACE_PERIOD);
                Err(timed_out())
            })
        });
        finished.collect()
    }
}

/// Runs jobs that write or fsync. The results are in the order of the jobs.
pub(super) async fn run<T: Send + 'static>(
    jobs: Vec<Job<T>>,
    deadline: Deadline,
) -> Vec<io::Result<T>> {
    if !sim::active() {
        return call(jobs, deadline);
    }
    let mut tasks = FuturesUnordered::new();
    let mut pending = Pending::start(jobs, deadline, |_, work| tasks.push(task::spawn(work)));
    while let Some(wait) = pending.next_wait() {
        let next = match wait {
            Duration::MAX => Ok(tasks.next().await),
            wait => clock::timeout(wait, tasks.next()).await,
        };
        match next {
            Ok(Some(Ok((number, result)))) => pending.results[number] = Some(result),
            Ok(_) => break,
            Err(_) => {}
        }
    }
    pending.finish()
}

/// Runs jobs that do not await anything, and blocks until they are done.
pub(super) fn call<T: Send + 'static>(jobs: Vec<Job<T>>, deadline: Deadline) -> Vec<io::Result<T>> {
    let (sender, receiver) = mpsc::channel();
    let mut pending = Pending::start(jobs, deadline, |workers, work| {
        let sender = sender.clone();
        // The receiver is gone if the deadline has passed.
        let work = work.map(move |result| drop(sender.send(result)));
        if sim::active() {
            work.now_or_never();
        } else {
            workers.submit(work.boxed());
        }
    });
    drop(sender);
    while let Some(wait) = pending.next_wait() {
        match receiver.recv_timeout(wait) {
            Ok((number, result)) => pending.results[number] = Some(result),
            Err(mpsc::RecvTimeoutError::Disconnected) => break,
            Err(mpsc::RecvTimeoutError::Timeout) => {}
        }
    }
    // This process may have been paused while results arrived.
    for (number, result) in receiver.try_iter() {
        pending.results[number] = Some(result);
    }
    pending.finish()
}

impl<T: Send + 'static> Job<T> {
    /// Runs a job that writes or fsyncs.
    pub(super) async fn run(self, after: Duration) -> io::Result<T> {
        let mut results = run(
            vec![self],
            Deadline {
                after,
                pacers: 0,
                dispensable: 0,
            },
        )
        .await;
        results.swap_remove(0)
    }

    /// Runs a job that does not await anything.
    pub(super) fn call(self, after: Duration) -> io::Result<T> {
        call(
            vec![self],
            Deadline {
                after,
                pacers: 0,
                dispensable: 0,
            },
        )
        .swap_remove(0)
    }
}
