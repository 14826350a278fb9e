//! A bounded queue of blocking I/O, and the threads that serve it.
//!
//! Always true:
//! * a hanging disk blocks only these threads. Callers give up at their deadline;
//! * work whose caller has given up is not started;
//! * the threads end when all clones of the queue are dropped.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};

const MAX_QUEUED: usize = 128;

type Work = BoxFuture<'static, ()>;

#[derive(Clone)]
pub(super) struct IoQueue {
    sender: Arc<WorkSender>,
    /// When each thread began its current work.
    busy_since: Arc<Mutex<Vec<Option<Instant>>>>,
}

struct WorkSender {
    queue: mpsc::Sender<Work>,
    /// One permit for each piece of work, so that it wakes only one thread.
    queued: Arc<Semaphore>,
}

impl Drop for WorkSender {
    fn drop(&mut self) {
        self.queued.close();
    }
}

impl IoQueue {
    pub(super) fn new(name: &str, threads: usize) -> IoQueue {
        let (queue, receiver) = mpsc::channel::<Work>(MAX_QUEUED);
        let queued = Arc::new(Semaphore::new(0));
        let receiver = Arc::new(Mutex::new(receiver));
        let busy_since = Arc::new(Mutex::new(vec![None; threads]));
        for thread in 0..threads {
            let (receiver, busy_since) = (receiver.clone(), busy_since.clone());
            let queued = queued.clone();
            task::spawn_thread(name, async move {
                while let Ok(permit) = queued.acquire().await {
                    permit.forget();
                    let Ok(work) = receiver.lock().try_recv() else {
                        return;
                    };
                    busy_since.lock()[thread] = Some(clock::now());
                    work.await;
                    busy_since.lock()[thread] = None;
                }
            });
        }
        let sender = Arc::new(WorkSender { queue, queued });
        IoQueue { sender, busy_since }
    }

    pub(super) fn is_busy_for(&self, time: Duration) -> bool {
        let busy_since = self.busy_since.lock();
        busy_since
            .iter()
            .flatten()
            .any(|since| since.elapsed() >= time)
    }

    /// Whether some work has been running for longer than `timeout`. Each is reported once.
    pub(super) fn take_overdue(&self, timeout: Duration) -> bool {
        let mut busy_since = self.busy_since.lock();
        let threads = busy_since.iter_mut();
        let overdue = threads.filter_map(|since| since.take_if(|since| since.elapsed() >= timeout));
        overdue.count() > 0
    }

    /// Returns `None` if the work did not finish in time. It may still finish later.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        timeout: Duration,
        work: BoxFuture<'static, T>,
    ) -> Option<T> {
        let (sender, result) = oneshot::channel();
        let work = Box::pin(async move {
            if !sender.is_closed() {
                // The caller may have given up in the meantime.
                _ = sender.send(work.await);
            }
        });
        let finished = async {
            self.sender.queue.send(work).await.ok()?;
            self.sender.queued.add_permits(1);
            result.await.ok()
        };
        minikv_base::planted!("drive-io-without-deadline" => return finished.await);
        clock::timeout(timeout, finished).await.ok().flatten()
    }
}
