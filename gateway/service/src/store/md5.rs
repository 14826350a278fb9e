//! Batches bodies so that their MD5s are computed in the SIMD lanes of one core.
//!
//! ```text
//!   a frame arrives ── it is queued, and written to disk ── its upload needs the MD5 ── it is hashed, with up to 15 other queued frames
//! ```
//! Always true:
//! * no upload waits for a batch to fill. An MD5 is computed as soon as it is needed, alone if
//!   nothing else is queued;
//! * while few uploads are running, a frame is hashed immediately, in parallel with its write;
//! * an upload that ends leaves nothing in the queue, and does not discard another upload's result.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use md5_many::Md5State;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task;
use minikv_cluster::kv::KvError;
use minikv_model::object::checksum::{Lane, hash_together};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

const LANES: usize = 16;
/// With fewer large uploads than this, hashing in parallel with the write is faster than batching
/// frames into SIMD lanes.
const MANY_UPLOADS: usize = 4;
/// Frames are still batched for this long after there were `MANY_UPLOADS`. In a cluster, an upload
/// spends most of its time opening and claiming its stage, and is not counted then.
const BUSY_FOR: Duration = Duration::from_secs(1);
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
    frames: Arc<Mutex<List>>,
    uploads: AtomicUsize,
    last_busy: Mutex<Option<Instant>>,
    small: Arc<Mutex<List>>,
    last_small: Mutex<Option<Instant>>,
}

impl Hashers {
    pub fn new(cores: usize) -> Hashers {
        Hashers {
            turns: Arc::new(Semaphore::new(cores)),
            frames: Arc::default(),
            uploads: AtomicUsize::new(0),
            last_busy: Mutex::default(),
            small: Arc::default(),
            last_small: Mutex::default(),
        }
    }

    /// Runs work that is too long for a socket's thread.
    pub fn spawn<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> task::JoinHandle<T> {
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

    fn is_busy(&self) -> bool {
        let mut last_busy = self.last_busy.lock();
        if self.uploads.load(Ordering::Relaxed) >= MANY_UPLOADS {
            *last_busy = Some(clock::now());
        }
        last_busy.is_some_and(|at| at.elapsed() < BUSY_FOR)
    }

    fn follows_closely(&self) -> bool {
        let now = clock::now();
        let before = self.last_small.lock().replace(now);
        before.is_some_and(|before| now < before + CLOSE)
    }
}

/// The MD5 of one large body.
pub(super) struct Md5Stream {
    hashers: Arc<Hashers>,
    /// The state after the frames that precede the queued one.
    state: Md5State,
    listed: Option<Listed>,
}

impl Md5Stream {
    pub fn new(hashers: &Arc<Hashers>) -> Md5Stream {
        hashers.uploads.fetch_add(1, Ordering::Relaxed);
        Md5Stream {
            hashers: hashers.clone(),
            state: Md5State::new(),
            listed: None,
        }
    }

    /// Queues a frame for hashing, after waiting until the previous frame is hashed.
    pub async fn add(&mut self, frame: Bytes) -> Result<(), KvError> {
        let state = self.so_far().await?;
        let listed = Listed::on(&self.hashers.frames, state, frame);
        if !self.hashers.is_busy() {
            self.begin(&listed);
        }
        self.listed = Some(listed);
        Ok(())
    }

    /// The state after all frames added so far.
    pub async fn so_far(&mut self) -> Result<Md5State, KvError> {
        if let Some(listed) = self.listed.take() {
            self.begin(&listed);
            self.state = listed.hashed().await?;
        }
        Ok(self.state)
    }

    fn begin(&self, listed: &Listed) {
        let (list, number) = (listed.list.clone(), listed.number);
        if list.lock().jobs.contains_key(&number) {
            self.hashers.spawn(move || hash(&list, number));
        }
    }
}

impl Drop for Md5Stream {
    fn drop(&mut self) {
        self.hashers.uploads.fetch_sub(1, Ordering::Relaxed);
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
    async fn upload_completes_even_if_all_others_stall_or_abort() {
        let hashers = Arc::new(Hashers::new(2));
        let mut uploads: Vec<_> = (0..40).map(|_| Md5Stream::new(&hashers)).collect();
        for (number, upload) in uploads.iter_mut().enumerate() {
            upload.add(body(number)).await.unwrap();
        }
        uploads[39].add(body(1)).await.unwrap();
        let both = uploads[39].so_far().await.unwrap().finalize();
        assert_eq!(both, Md5::digest([body(39), body(1)].concat())[..]);
        assert_eq!(
            hashers.frames.lock().jobs.len(),
            9,
            "15 others were hashed with each of its two frames"
        );
        uploads.truncate(30);
        assert_eq!(hashers.frames.lock().jobs.len(), 0);
        for (number, upload) in uploads.iter_mut().enumerate() {
            let md5 = upload.so_far().await.unwrap().finalize();
            assert_eq!(md5, Md5::digest(body(number))[..]);
        }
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
