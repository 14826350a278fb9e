//! Computes the MD5s of large bodies together, in the SIMD lanes of one core.
//!
//! ```text
//!   a frame arrives ── it is queued, and written to disk ── its upload's queue is full ── the first frames of up to 16 queues are hashed
//! ```
//! Uploads run in bursts, so each queues several frames. Otherwise most queues would be empty when
//! one of them is needed.
//!
//! Always true:
//! * no upload waits for a batch to fill. An MD5 is computed as soon as it is needed, alone if
//!   nothing else is queued;
//! * while few uploads are running, a frame is hashed immediately, in parallel with its write;
//! * an upload that ends leaves nothing queued, and does not discard another upload's result.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use md5_many::Md5State;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::memory;
use minikv_cluster::kv::KvError;
use minikv_model::object::checksum::{Lane, hash_together};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::frame_buffer::free_spare_frames;
use super::md5::{Hashers, LANES};

/// With fewer large uploads than this, hashing in parallel with the write is faster than batching
/// frames into SIMD lanes.
const MANY_UPLOADS: usize = 4;
/// Frames are still batched for this long after there were `MANY_UPLOADS`. In a cluster, an upload
/// spends most of its time opening and claiming its stage, and is not counted then.
const BUSY_FOR: Duration = Duration::from_secs(1);
/// The frames that all uploads together may queue. Each may queue at least one.
const QUEUED_FRAMES: usize = 32;

/// The frames that wait to be hashed.
#[derive(Default)]
pub(super) struct FrameQueues {
    uploads: BTreeMap<u64, FrameQueue>,
    next_id: u64,
    last_busy: Option<Instant>,
}

struct FrameQueue {
    progress: Progress,
    frames: VecDeque<Bytes>,
    advanced: Arc<Notify>,
}

#[derive(Clone, Copy)]
enum Progress {
    /// The state after the frames that have left the queue.
    Idle(Md5State),
    Hashing,
    Failed,
}

impl FrameQueue {
    fn take_frame(&mut self) -> Option<(Md5State, Bytes)> {
        let Progress::Idle(state) = self.progress else {
            return None;
        };
        let frame = self.frames.pop_front()?;
        self.progress = Progress::Hashing;
        Some((state, frame))
    }
}

/// A frame that is being hashed. Dropping it wakes its upload, even after a panic.
struct HashingGuard<'a> {
    queues: &'a Mutex<FrameQueues>,
    id: u64,
    outcome: Progress,
}

impl Drop for HashingGuard<'_> {
    fn drop(&mut self) {
        if let Some(queue) = self.queues.lock().uploads.get_mut(&self.id) {
            queue.progress = self.outcome;
            queue.advanced.notify_one();
        }
    }
}

/// Hashes the next frame of this upload, and of others. Does nothing if another thread has taken it.
fn hash(queues: &Mutex<FrameQueues>, id: u64) {
    let lane = |id: u64, queue: &mut FrameQueue| {
        let ((state, bytes), outcome) = (queue.take_frame()?, Progress::Failed);
        let owner = HashingGuard {
            queues,
            id,
            outcome,
        };
        Some(Lane {
            state,
            bytes,
            owner,
        })
    };
    let lanes = {
        let uploads = &mut queues.lock().uploads;
        let Some(own) = uploads.get_mut(&id).and_then(|queue| lane(id, queue)) else {
            return;
        };
        let others = uploads
            .iter_mut()
            .filter_map(|(id, queue)| lane(*id, queue));
        others.take(LANES - 1).chain([own]).collect()
    };
    hash_together(lanes, |mut guard, state| {
        guard.outcome = Progress::Idle(state);
    });
}

/// The MD5 of one large body.
pub(super) struct Md5Stream {
    hashers: Arc<Hashers>,
    id: u64,
    advanced: Arc<Notify>,
}

impl Md5Stream {
    pub fn new(hashers: &Arc<Hashers>) -> Md5Stream {
        let (mut queues, advanced) = (hashers.frames.lock(), Arc::<Notify>::default());
        let id = queues.next_id;
        queues.next_id += 1;
        let queue = FrameQueue {
            progress: Progress::Idle(Md5State::new()),
            frames: VecDeque::new(),
            advanced: advanced.clone(),
        };
        queues.uploads.insert(id, queue);
        Md5Stream {
            hashers: hashers.clone(),
            id,
            advanced,
        }
    }

    /// Queues a frame for hashing, after waiting for space in the queue.
    pub async fn add(&mut self, frame: Bytes) -> Result<(), KvError> {
        let limit = self.queue_limit();
        self.hash_all_but(limit.unwrap_or(1) - 1).await?;
        if let Some(queue) = self.hashers.frames.lock().uploads.get_mut(&self.id) {
            queue.frames.push_back(frame);
        }
        if limit.is_none() {
            self.begin();
        }
        Ok(())
    }

    /// Leaves the last frame, which another upload may take into its batch.
    pub(crate) async fn hash_all_but_last(&mut self) -> Result<(), KvError> {
        self.hash_all_but(1).await.map(drop)
    }

    /// The state after all frames added so far.
    pub async fn so_far(&mut self) -> Result<Md5State, KvError> {
        self.hash_all_but(0).await?.ok_or_else(thread_exited)
    }

    /// `None` if there are too few uploads to batch their frames.
    fn queue_limit(&self) -> Option<usize> {
        let mut queues = self.hashers.frames.lock();
        let uploads = queues.uploads.len();
        if uploads >= MANY_UPLOADS {
            queues.last_busy = Some(clock::now());
        }
        let is_busy = queues.last_busy.is_some_and(|at| at.elapsed() < BUSY_FOR);
        is_busy.then(|| (memory::scaled(QUEUED_FRAMES) / uploads.max(MANY_UPLOADS)).max(1))
    }

    /// Waits until at most `left` frames are not hashed. Returns the state, unless one is being hashed.
    async fn hash_all_but(&mut self, left: usize) -> Result<Option<Md5State>, KvError> {
        loop {
            let seen = |queue: &FrameQueue| (queue.progress, queue.frames.len());
            let seen = self.hashers.frames.lock().uploads.get(&self.id).map(seen);
            match seen {
                Some((Progress::Idle(state), queued)) if queued <= left => return Ok(Some(state)),
                Some((Progress::Idle(_), _)) => self.begin(),
                Some((Progress::Hashing, queued)) if queued < left => return Ok(None),
                Some((Progress::Hashing, _)) => {}
                Some((Progress::Failed, _)) | None => return Err(thread_exited()),
            }
            self.advanced.notified().await;
        }
    }

    fn begin(&self) {
        let (queues, id) = (self.hashers.frames.clone(), self.id);
        self.hashers.spawn(move || hash(&queues, id));
    }
}

fn thread_exited() -> KvError {
    KvError::Unavailable("the hashing thread exited".to_owned())
}

impl Drop for Md5Stream {
    fn drop(&mut self) {
        let mut queues = self.hashers.frames.lock();
        queues.uploads.remove(&self.id);
        let is_idle = queues.uploads.is_empty();
        drop(queues);
        if is_idle {
            free_spare_frames();
        }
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

    fn queued(hashers: &Hashers) -> usize {
        let queues = hashers.frames.lock();
        queues.uploads.values().map(|one| one.frames.len()).sum()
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
            queued(&hashers),
            9,
            "15 others were hashed with each of its two frames"
        );
        uploads.truncate(30);
        assert_eq!(queued(&hashers), 0);
        for (number, upload) in uploads.iter_mut().enumerate() {
            let md5 = upload.so_far().await.unwrap().finalize();
            assert_eq!(md5, Md5::digest(body(number))[..]);
        }
    }

    #[tokio::test]
    async fn uploads_that_send_in_bursts_share_their_batches() {
        let hashers = Arc::new(Hashers::new(2));
        let mut uploads: Vec<_> = (0..4).map(|_| Md5Stream::new(&hashers)).collect();
        for upload in &mut uploads {
            for frame in 0..8 {
                upload.add(body(frame)).await.unwrap();
            }
        }
        assert_eq!(queued(&hashers), QUEUED_FRAMES);
        uploads[0].so_far().await.unwrap();
        assert_eq!(queued(&hashers), 0);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn frames_are_hashed_in_order_with_any_number_of_uploads() {
        for count in [1, 3, 4, 9, 40] {
            let hashers = Arc::new(Hashers::new(2));
            let upload = async |number: usize| {
                let (mut stream, mut expected) = (Md5Stream::new(&hashers), Md5::new());
                for frame in number..30 + number % 7 {
                    expected.update(body(frame));
                    stream.add(body(frame)).await.unwrap();
                }
                stream.hash_all_but_last().await.unwrap();
                let found = stream.so_far().await.unwrap().finalize();
                assert_eq!(found, expected.finalize()[..]);
            };
            join_all((0..count).map(upload)).await;
        }
    }
}
