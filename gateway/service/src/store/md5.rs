//! The threads that hash bodies, and the batching of small bodies into the SIMD lanes of one core.
//!
//! Always true: no body waits for a batch to fill.
//!
//! Elsewhere: large bodies (`md5_stream`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use md5_many::Md5State;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task;
use minikv_cluster::kv::KvError;
use minikv_model::object::checksum::{Lane, hash_together};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use super::md5_stream::FrameQueues;

pub(super) const LANES: usize = 16;
/// A shorter body is faster to hash than to queue.
const SHORTEST_LISTED: usize = 4 << 10;
/// Small bodies that arrive this close together are likely to be followed by more.
const CLOSE: Duration = Duration::from_micros(200);

type Job = Lane<oneshot::Sender<Md5State>>;

/// Bytes that wait to be hashed, oldest first.
#[derive(Default)]
struct List {
    jobs: BTreeMap<u64, Job>,
    next: u64,
}

impl List {
    /// Removes this job and the oldest other jobs. Empty if another task has already taken this
    /// job.
    fn take(&mut self, number: u64) -> Vec<Job> {
        let Some(own) = self.jobs.remove(&number) else {
            return Vec::new();
        };
        let others = std::iter::from_fn(|| Some(self.jobs.pop_first()?.1));
        others.take(LANES - 1).chain([own]).collect()
    }
}

/// A queued job. Dropping it removes the job from the queue.
struct Listed {
    list: Arc<Mutex<List>>,
    number: u64,
    hashed: oneshot::Receiver<Md5State>,
}

impl Listed {
    fn on(list: &Arc<Mutex<List>>, state: Md5State, bytes: Bytes) -> Listed {
        let (owner, hashed) = oneshot::channel();
        let mut locked = list.lock();
        let number = locked.next;
        locked.next += 1;
        locked.jobs.insert(
            number,
            Lane {
                state,
                bytes,
                owner,
            },
        );
        let list = list.clone();
        Listed {
            list,
            number,
            hashed,
        }
    }

    async fn hashed(mut self) -> Result<Md5State, KvError> {
        let lost = |_| KvError::Unavailable("the hashing thread exited".to_owned());
        (&mut self.hashed).await.map_err(lost)
    }
}

impl Drop for Listed {
    fn drop(&mut self) {
        self.list.lock().jobs.remove(&self.number);
    }
}

fn hash(list: &Mutex<List>, number: u64) {
    let jobs = list.lock().take(number);
    // The job's upload might have ended, so a failed send is ignored.
    hash_together(jobs, |owner, state| _ = owner.send(state));
}

/// The hashing state shared by all uploads of a server.
pub(super) struct Hashers {
    /// One hashing permit per core. More threads would only cost memory.
    turns: Arc<Semaphore>,
    pub(super) frames: Arc<Mutex<FrameQueues>>,
    small: Arc<Mutex<List>>,
    last_small: Mutex<Option<Instant>>,
}

impl Hashers {
    pub fn new(cores: usize) -> Hashers {
        Hashers {
            turns: Arc::new(Semaphore::new(cores)),
            frames: Arc::new(Mutex::new(FrameQueues::new(cores))),
            small: Arc::default(),
            last_small: Mutex::default(),
        }
    }

    /// Runs work that is too long for a socket's thread.
    pub fn spawn<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> task::JoinHandle<T> {
        if let Ok(turn) = self.turns.clone().try_acquire_owned() {
            return task::spawn_blocking(Box::new(move || {
                let _turn = turn;
                work()
            }));
        }
        let turns = self.turns.clone();
        task::spawn(async move {
            // The semaphore is never closed.
            let _turn = turns.acquire_owned().await;
            task::blocking(work).await
        })
    }

    /// Hashes a whole inline body on this thread. Yields first, so that runnable requests can join
    /// the batch.
    pub async fn small(&self, bytes: &Bytes) -> Result<Md5State, KvError> {
        let mut state = Md5State::new();
        if bytes.len() < SHORTEST_LISTED || !self.follows_closely() {
            state.update(bytes);
            return Ok(state);
        }
        let listed = Listed::on(&self.small, state, bytes.clone());
        task::yield_now().await;
        hash(&self.small, listed.number);
        listed.hashed().await
    }

    fn follows_closely(&self) -> bool {
        let now = clock::now();
        let before = self.last_small.lock().replace(now);
        before.is_some_and(|before| now < before + CLOSE)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use futures::future::join_all;
    use md5::{Digest, Md5};

    use super::*;

    fn body(number: usize) -> Bytes {
        vec![number as u8; 5000 + 100 * number].into()
    }

    #[tokio::test]
    async fn batched_small_bodies_keep_their_own_etags() {
        let (hashers, bodies) = (Hashers::new(2), (0..40).map(body).collect::<Vec<_>>());
        let states = join_all(bodies.iter().map(|body| hashers.small(body))).await;
        for (body, state) in bodies.iter().zip(states) {
            assert_eq!(state.unwrap().finalize(), Md5::digest(body)[..]);
        }
    }
}
