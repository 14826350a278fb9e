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
//! * while few uploads are running, a frame is hashed immediately, in parallel with its write. One
//!   thread then works through the upload's queue;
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
/// Lanes slow each stream down but save CPU time, so bulk uploads share them as soon as there is one for
/// each core. Such an upload has sent more than this many frames, and still sends them at this interval.
const BULK_FRAMES: u32 = 8;
const BULK_INTERVAL: Duration = Duration::from_millis(20);
/// After this many frames of one upload, other jobs get the thread's turn.
const FRAMES_PER_TURN: usize = 8;
/// Frames are still batched for this long after there were that many uploads. In a cluster, an upload
/// spends most of its time opening and claiming its stage, and is not counted then.
const BUSY_FOR: Duration = Duration::from_secs(1);
/// The frames that all uploads together may queue. Each may queue at least one.
const QUEUED_FRAMES: usize = 32;

/// The frames that wait to be hashed.
pub(super) struct FrameQueues {
    cores: usize,
    uploads: BTreeMap<u64, FrameQueue>,
    next_id: u64,
    /// Set while frames are batched.
    last_busy: Option<Instant>,
}

impl FrameQueues {
    pub fn new(cores: usize) -> FrameQueues {
        FrameQueues {
            cores,
            uploads: BTreeMap::new(),
            next_id: 0,
            last_busy: None,
        }
    }

    /// Decides whether frames are batched, and returns how many an upload may queue.
    fn plan(&mut self) -> usize {
        let uploads = self.uploads.len();
        let bulk = self.uploads.values().filter(|queue| queue.is_bulk());
        if uploads >= MANY_UPLOADS || bulk.count() >= self.cores.max(2) {
            self.last_busy = Some(clock::now());
        }
        self.last_busy.take_if(|at| at.elapsed() >= BUSY_FOR);
        (memory::scaled(QUEUED_FRAMES) / uploads.max(MANY_UPLOADS)).max(1)
    }
}

struct FrameQueue {
    progress: Progress,
    frames: VecDeque<Bytes>,
    /// The number of frames so far.
    added: u32,
    began: Instant,
    last_added: Instant,
    /// A job has been spawned for this queue, and has not started yet.
    is_scheduled: bool,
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
    fn is_bulk(&self) -> bool {
        self.added > BULK_FRAMES
            && self.began.elapsed() < BULK_INTERVAL * self.added
            && self.last_added.elapsed() < BULK_INTERVAL * BULK_FRAMES
    }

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

/// Hashes the next frame of this upload, and of others if frames are batched. Does nothing if another
/// thread has taken it. Returns whether to continue with the upload's next frame.
fn hash(queues: &Mutex<FrameQueues>, id: u64) -> bool {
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
    let (lanes, is_batched) = {
        let mut locked = queues.lock();
        let (is_batched, uploads) = (locked.last_busy.is_some(), &mut locked.uploads);
        let Some(own) = uploads.get_mut(&id).and_then(|queue| lane(id, queue)) else {
            return false;
        };
        let others = uploads
            .iter_mut()
            .filter_map(|(id, queue)| lane(*id, queue));
        let others = others.take(if is_batched { LANES - 1 } else { 0 });
        (others.chain([own]).collect(), is_batched)
    };
    hash_together(lanes, |mut guard, state| {
        guard.outcome = Progress::Idle(state);
    });
    !is_batched
}

/// Returns the previous value.
fn set_scheduled(queues: &Mutex<FrameQueues>, id: u64, is_scheduled: bool) -> bool {
    let mut queues = queues.lock();
    let queue = queues.uploads.get_mut(&id);
    queue.is_some_and(|queue| std::mem::replace(&mut queue.is_scheduled, is_scheduled))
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
            added: 0,
            began: clock::now(),
            last_added: clock::now(),
            is_scheduled: false,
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
        let limit = self.hashers.frames.lock().plan();
        self.hash_all_but(limit - 1).await?;
        let mut queues = self.hashers.frames.lock();
        let is_batched = queues.last_busy.is_some();
        let queue = queues.uploads.get_mut(&self.id).ok_or_else(thread_exited)?;
        queue.frames.push_back(frame);
        (queue.added, queue.last_added) = (queue.added + 1, clock::now());
        let is_idle = matches!(queue.progress, Progress::Idle(_));
        drop(queues);
        if is_idle && !is_batched {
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
        if set_scheduled(&queues, id, true) {
            return;
        }
        self.hashers.spawn(move || {
            set_scheduled(&queues, id, false);
            for _ in 0..FRAMES_PER_TURN {
                if !hash(&queues, id) {
                    break;
                }
            }
        });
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
    use std::sync::mpsc;

    use futures::FutureExt;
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

    #[tokio::test]
    async fn lone_upload_does_not_wait_for_the_hash_of_each_frame() {
        let (hashers, (release, released)) = (Arc::new(Hashers::new(1)), mpsc::channel::<()>());
        hashers.spawn(move || released.recv());
        let mut upload = Md5Stream::new(&hashers);
        for frame in 0..8 {
            upload.add(body(frame)).now_or_never().unwrap().unwrap();
        }
        assert!(upload.add(body(8)).now_or_never().is_none());
        // This job gets its turn after those that hash.
        let last = hashers.spawn(|| ());
        drop(release);
        last.await.unwrap();
        assert_eq!(queued(&hashers), 0);
    }

    #[tokio::test]
    async fn fast_upload_leaves_turns_for_other_jobs() {
        let hashers = Arc::new(Hashers::new(1));
        let upload = Md5Stream::new(&hashers);
        for queue in hashers.frames.lock().uploads.values_mut() {
            queue.frames.extend((0..20).map(body));
        }
        upload.begin();
        hashers.spawn(|| ()).await.unwrap();
        assert_eq!(queued(&hashers), 20 - FRAMES_PER_TURN);
    }

    #[test]
    fn two_uploads_share_lanes_only_if_both_are_long_and_fast_and_cores_are_scarce() {
        for (cores, frames, interval, stall, is_batched) in [
            (2, 40, 1, 0, true),
            (3, 40, 1, 0, false),
            (2, 8, 1, 0, false),
            (2, 40, 100, 0, false),
            (2, 40, 1, 500, false),
        ] {
            minikv_sim::run(1, async move {
                let hashers = Arc::new(Hashers::new(cores));
                let mut first = Md5Stream::new(&hashers);
                for frame in 0..frames {
                    clock::sleep(Duration::from_millis(interval)).await;
                    first.add(body(frame)).await.unwrap();
                }
                clock::sleep(Duration::from_millis(stall)).await;
                let mut second = Md5Stream::new(&hashers);
                for frame in 0..12 {
                    second.add(body(frame)).await.unwrap();
                }
                assert_eq!(hashers.frames.lock().last_busy.is_some(), is_batched);
            });
        }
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
