//! Limits how many requests are handled concurrently, and shares that limit between tenants.
//!
//! ```text
//!   arrives ── a slot of the server ── authenticated ── its tenant's turn ── handled ── response sent
//!                 0.1 s at most                           10 s at most
//! ```
//! A request that is waiting for its tenant's turn, memory or its client lends its slot to others.
//! Otherwise one tenant's backlog, or a few hundred slow transfers, would block all other requests.
//!
//! Always true:
//! * at most `limit` requests wait for a slot, and `QUEUED_PER_SLOT` times as many for one tenant's
//!   turn. The rest get SlowDown immediately;
//! * a tenant's requests get their turns in the order of their arrival;
//! * a request that has had its turn is rejected later only for lack of memory. If its lent slot has
//!   been taken, it continues without one.
//!
//! Elsewhere: when it is a tenant's turn (`shares`), and when it gets memory (`memory_pool`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::{clock, host, memory, task};
use minikv_base::ids::TenantId;
use minikv_base::steps::{self, WaitStep};
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use super::bandwidth::{Bandwidth, TenantBandwidth};
use super::memory_pool::{MemoryPool, Purpose, Reservation};
use super::request_memory::NoMemory;
use super::shares::{ANONYMOUS, RequestSize, Shares, Turn, TurnRequest};

/// How long a request may wait for a slot.
const QUEUE_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a request may wait for its tenant's turn.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);
/// A turn can also come because time has passed, or because another tenant has freed slots.
const TURN_CHECK_INTERVAL: Duration = Duration::from_millis(50);
const QUEUED_PER_SLOT: usize = 8;
/// Requests may reserve one part in this many of the memory budget.
const MEMORY_PART: u64 = 3;

#[derive(Clone, Debug)]
pub struct RequestLimiter(Arc<Inner>);

// Keeps the exported `RequestLimiter` unwind safe.
impl std::panic::RefUnwindSafe for Inner {}

#[derive(Debug)]
struct Inner {
    slots: Arc<Semaphore>,
    limit: usize,
    waiting: AtomicUsize,
    tenants: Mutex<Tenants>,
    memory: Arc<MemoryPool>,
}

#[derive(Debug)]
struct Tenants {
    shares: Shares,
    queues: BTreeMap<TenantId, Arc<TenantQueue>>,
}

#[derive(Default, Debug)]
struct TenantQueue {
    waiting: AtomicUsize,
    /// Held by the first request in the queue.
    head: tokio::sync::Mutex<()>,
    finished: Notify,
}

/// The slot of an admitted request. It is released when all clones are dropped.
#[derive(Clone, Debug)]
pub struct AdmissionSlot(Arc<SlotState>);

#[derive(Debug)]
struct SlotState {
    limiter: Arc<Inner>,
    held: Mutex<Held>,
    bandwidth: OnceLock<TenantBandwidth>,
    /// Bytes of the body that were read before `bandwidth` was known.
    unpaced: AtomicUsize,
    was_rejected: AtomicBool,
}

#[derive(Default, Debug)]
struct Held {
    /// `None` while the slot is lent to other requests, like `turn`.
    permit: Option<OwnedSemaphorePermit>,
    /// Set once the request has had its turn.
    tenant: Option<TenantId>,
    turn: Option<Turn>,
    /// At most one for each purpose.
    memory: Vec<Reservation>,
}

impl Held {
    fn reservation(&mut self, purpose: Purpose) -> Option<&mut Reservation> {
        self.memory.iter_mut().find(|one| one.purpose() == purpose)
    }
}

impl RequestLimiter {
    pub fn new(limit: u32) -> RequestLimiter {
        let limit = limit as usize;
        let min_window = (limit / 16).max(8 * host::cores());
        RequestLimiter(Arc::new(Inner {
            slots: Arc::new(Semaphore::new(limit)),
            limit,
            waiting: AtomicUsize::new(0),
            memory: MemoryPool::new(memory::budget() / MEMORY_PART),
            tenants: Mutex::new(Tenants {
                shares: Shares::new(limit, min_window),
                queues: BTreeMap::new(),
            }),
        }))
    }

    /// Acquires a slot. `None` means that the request must be rejected with SlowDown.
    pub async fn enter(&self) -> Option<AdmissionSlot> {
        let permit = match self.0.free_slot() {
            Some(permit) => permit,
            None => self.queue().await?,
        };
        Some(AdmissionSlot(Arc::new(SlotState {
            limiter: self.0.clone(),
            held: Mutex::new(Held {
                permit: Some(permit),
                ..Held::default()
            }),
            bandwidth: OnceLock::new(),
            unpaced: AtomicUsize::new(0),
            was_rejected: AtomicBool::new(false),
        })))
    }

    async fn queue(&self) -> Option<OwnedSemaphorePermit> {
        let _waiting = Waiting::begin(&self.0.waiting, self.0.limit)?;
        let slot = self.0.slots.clone().acquire_owned();
        let queued = clock::timeout(QUEUE_TIMEOUT, slot);
        steps::waits(WaitStep::Admission, None, queued)
            .await
            .ok()?
            .ok()
    }

    /// Memory for the body of a request that needs no slot. `None` means SlowDown.
    pub async fn reserve_unauthenticated(&self, bytes: u64) -> Option<Reservation> {
        self.0
            .memory
            .reserve((ANONYMOUS, Purpose::Request), bytes)
            .await
    }

    pub fn in_flight(&self) -> usize {
        self.0.limit - self.0.slots.available_permits()
    }
}

impl Inner {
    fn free_slot(&self) -> Option<OwnedSemaphorePermit> {
        self.slots.clone().try_acquire_owned().ok()
    }

    /// The turn if it is due now, and otherwise the queue to wait in.
    fn arrive(&self, request: TurnRequest) -> Result<Turn, Arc<TenantQueue>> {
        let Tenants { shares, queues } = &mut *self.tenants.lock();
        let now = clock::now();
        shares.note_arrival(request.tenant, now);
        let queue = queues.entry(request.tenant).or_default();
        let is_first = queue.waiting.load(Ordering::Relaxed) == 0;
        let turn = is_first.then(|| shares.start(request, now));
        turn.flatten().ok_or_else(|| queue.clone())
    }

    fn start(&self, request: TurnRequest) -> Option<Turn> {
        self.tenants.lock().shares.start(request, clock::now())
    }

    async fn wait_for_turn(&self, queue: &TenantQueue, request: TurnRequest) -> Option<Turn> {
        let _waiting = Waiting::begin(&queue.waiting, QUEUED_PER_SLOT * self.limit)?;
        let turn = clock::timeout(TURN_TIMEOUT, async {
            let _head = queue.head.lock().await;
            loop {
                let finished = queue.finished.notified();
                if let Some(turn) = self.start(request) {
                    return turn;
                }
                _ = clock::timeout(TURN_CHECK_INTERVAL, finished).await;
            }
        });
        steps::waits(WaitStep::Admission, None, turn).await.ok()
    }

    fn release(&self, held: &mut Held) {
        held.permit = None;
        if let (Some(tenant), Some(turn)) = (held.tenant, held.turn.take()) {
            let mut tenants = self.tenants.lock();
            tenants.shares.finish(tenant, turn, clock::now());
            if let Some(queue) = tenants.queues.get(&tenant)
                && queue.waiting.load(Ordering::Relaxed) > 0
            {
                queue.finished.notify_one();
            }
        }
    }
}

/// Counts a request as waiting until it is dropped.
struct Waiting<'a>(&'a AtomicUsize);

impl Waiting<'_> {
    fn begin(count: &AtomicUsize, max: usize) -> Option<Waiting<'_>> {
        let waiting = Waiting(count);
        let before = count.fetch_add(1, Ordering::Relaxed);
        (before < max).then_some(waiting)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl AdmissionSlot {
    /// Waits for the tenant's turn. False means that the request must be rejected with SlowDown.
    pub(super) async fn take_turn(&self, request: TurnRequest) -> bool {
        // A website page makes several S3 requests.
        if self.0.held.lock().tenant.is_some() {
            return true;
        }
        let limiter = &self.0.limiter;
        let turn = match limiter.arrive(request) {
            Ok(turn) => Some(turn),
            Err(queue) => {
                self.lend();
                Box::pin(limiter.wait_for_turn(&queue, request)).await
            }
        };
        let Some(turn) = turn else {
            self.0.was_rejected.store(true, Ordering::Relaxed);
            return false;
        };
        {
            let mut held = self.0.held.lock();
            (held.tenant, held.turn) = (Some(request.tenant), Some(turn));
            for reservation in &mut held.memory {
                reservation.move_to(request.tenant);
            }
            held.permit = held.permit.take().or_else(|| limiter.free_slot());
        }
        if turn.is_paced {
            // Otherwise requests that never wait would queue in the runtime, where no window counts them.
            task::yield_now().await;
        }
        true
    }

    /// Whether the request's turn or memory did not come in time.
    pub fn was_rejected(&self) -> bool {
        self.0.was_rejected.load(Ordering::Relaxed)
    }

    /// Called when the request waits for its client.
    pub fn lend(&self) {
        self.0.limiter.release(&mut self.0.held.lock());
    }

    /// Called when the request resumes. It takes a slot if its tenant may have one.
    pub fn resume(&self) {
        let (limiter, mut held) = (&self.0.limiter, self.0.held.lock());
        if let (Some(tenant), None) = (held.tenant, held.turn) {
            held.turn = limiter.start(TurnRequest {
                tenant,
                weight: 0,
                latency: Duration::ZERO,
                size: RequestSize::Other,
            });
        }
        if held.permit.is_none() && held.tenant.is_some() == held.turn.is_some() {
            held.permit = limiter.free_slot();
        }
    }

    pub(super) fn has_memory_for(&self, purposes: &[Purpose]) -> bool {
        self.0
            .held
            .lock()
            .memory
            .iter()
            .any(|one| purposes.contains(&one.purpose()))
    }

    /// An existing reservation grows without waiting. Otherwise requests could wait for each other.
    pub(super) fn try_reserve(&self, purpose: Purpose, bytes: u64) -> bool {
        let mut held = self.0.held.lock();
        if let Some(reservation) = held.reservation(purpose) {
            reservation.grow_to(bytes);
            return true;
        }
        let holder = (held.tenant.unwrap_or(ANONYMOUS), purpose);
        let reservation = self.0.limiter.memory.try_reserve(holder, bytes);
        reservation.map(|new| held.memory.push(new)).is_some()
    }

    pub(super) fn reserve(
        &self,
        purpose: Purpose,
        bytes: u64,
    ) -> BoxFuture<'_, Result<(), NoMemory>> {
        Box::pin(async move {
            if self.try_reserve(purpose, bytes) {
                return Ok(());
            }
            if self.was_rejected() {
                return Err(NoMemory);
            }
            self.lend();
            let holder = (self.0.held.lock().tenant.unwrap_or(ANONYMOUS), purpose);
            let waiting = self.0.limiter.memory.reserve(holder, bytes);
            let reservation = steps::waits(WaitStep::Admission, None, waiting).await;
            let reservation = reservation.ok_or_else(|| self.reject())?;
            self.0.held.lock().memory.push(reservation);
            self.resume();
            Ok(())
        })
    }

    pub(super) fn reject(&self) -> NoMemory {
        self.0.was_rejected.store(true, Ordering::Relaxed);
        NoMemory
    }

    pub(super) fn shrink_memory(&self, purpose: Purpose, bytes: u64) {
        if let Some(reservation) = self.0.held.lock().reservation(purpose) {
            reservation.shrink_to(bytes);
        }
    }

    /// Returns the reservations, which the caller keeps until the response of `len` bytes has been
    /// sent. A download gives up its slot, because it will mostly wait for its client.
    pub fn begin_response(&self, len: Option<u64>) -> Vec<Reservation> {
        let mut held = self.0.held.lock();
        if held.reservation(Purpose::Download).is_some() {
            self.0.limiter.release(&mut held);
        }
        if let (Some(reservation), Some(len)) = (held.reservation(Purpose::Request), len) {
            reservation.shrink_to(2 * len);
        }
        std::mem::take(&mut held.memory)
    }

    /// Gives up the slot and the memory of a watch.
    pub fn begin_unbounded_response(&self) {
        self.lend();
        self.0.held.lock().memory.clear();
    }

    /// Waits until the limit allows the bytes that have been read already.
    pub(super) async fn limit_bandwidth(&self, bandwidth: TenantBandwidth) {
        let upload = &self.0.bandwidth.get_or_init(|| bandwidth).upload;
        if upload.is_limited() {
            Box::pin(upload.wait_for(self.0.unpaced.swap(0, Ordering::Relaxed))).await;
        }
    }

    /// The limit for `len` bytes that have arrived. If the caller is unknown yet, they are counted later.
    pub fn upload_limit(&self, len: usize) -> Option<&Arc<Bandwidth>> {
        if self.0.bandwidth.get().is_none() {
            self.0.unpaced.fetch_add(len, Ordering::Relaxed);
        }
        Some(&self.0.bandwidth.get()?.upload)
    }

    pub fn download_limit(&self) -> Option<&Arc<Bandwidth>> {
        Some(&self.0.bandwidth.get()?.download)
    }
}

impl Drop for SlotState {
    fn drop(&mut self) {
        self.limiter.release(self.held.get_mut());
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_base::env::sim;

    use super::*;

    /// Under sustained overload a request is rejected after 0.1 s. In a short burst it is served.
    #[test]
    fn overload_is_rejected_after_100_ms_and_a_burst_is_served() {
        sim::run(1, async {
            let admission = RequestLimiter::new(2);
            let first = admission.enter().await.unwrap();
            let _second = admission.enter().await.unwrap();

            let asked = clock::now();
            assert!(
                admission.enter().await.is_none(),
                "both slots are still held"
            );
            let waited = asked.elapsed();
            assert!(
                waited >= QUEUE_TIMEOUT && waited < 2 * QUEUE_TIMEOUT,
                "{waited:?}"
            );

            let asked = clock::now();
            let (third, ()) = tokio::join!(admission.enter(), async {
                clock::sleep(QUEUE_TIMEOUT / 2).await;
                drop(first);
            });
            assert!(third.is_some() && asked.elapsed() < QUEUE_TIMEOUT);
            assert_eq!(admission.in_flight(), 2);
        });
    }

    /// At most `limit` requests wait. The others are rejected immediately.
    #[test]
    fn flood_does_not_queue() {
        sim::run(1, async {
            let admission = RequestLimiter::new(2);
            let _slots = (
                admission.enter().await.unwrap(),
                admission.enter().await.unwrap(),
            );
            let asked = clock::now();
            let refusals = futures::future::join_all((0..1000).map(|_| async {
                let slot = admission.enter().await;
                assert!(slot.is_none());
                asked.elapsed()
            }));
            let waits = refusals.await;
            let at_once = waits.iter().filter(|after| after.is_zero()).count();
            assert_eq!(at_once, 998, "two timed out waiting for a slot");
            assert_eq!(admission.0.waiting.load(Ordering::Relaxed), 0);
        });
    }

    async fn admitted(admission: &RequestLimiter, tenant: u64) -> Option<AdmissionSlot> {
        let slot = admission.enter().await?;
        let request = TurnRequest {
            tenant: TenantId(tenant),
            weight: 1,
            latency: Duration::from_millis(50),
            size: RequestSize::Other,
        };
        slot.take_turn(request).await.then_some(slot)
    }

    #[test]
    fn backlog_of_one_tenant_waits_in_order_and_delays_no_other_tenant() {
        sim::run(1, async {
            let (admission, began) = (RequestLimiter::new(16), clock::now());
            let request = || async {
                let _slot = admitted(&admission, 1).await?;
                let waited = began.elapsed().as_secs();
                clock::sleep(Duration::from_secs(3)).await;
                Some(waited)
            };
            let flood = futures::future::join_all((0..1000).map(|_| request()));
            let quiet = async {
                clock::sleep(Duration::from_secs(1)).await;
                (
                    admitted(&admission, 2).await.is_some(),
                    began.elapsed().as_secs(),
                )
            };
            let (flood, quiet) = futures::join!(flood, quiet);
            assert_eq!(quiet, (true, 1));
            let mut waits: Vec<u64> = flood.into_iter().flatten().collect();
            assert_eq!(waits.len(), 4 * 14);
            waits.sort_unstable();
            waits.dedup();
            assert_eq!((waits, admission.in_flight()), (vec![0, 3, 6, 9], 0));
        });
    }

    #[test]
    fn resumed_uploads_leave_slots_for_other_tenants() {
        sim::run(1, async {
            let (admission, mut uploads) = (RequestLimiter::new(16), Vec::new());
            for _ in 0..100 {
                uploads.push(admitted(&admission, 1).await.unwrap());
                uploads.iter().for_each(AdmissionSlot::lend);
            }
            uploads.iter().for_each(AdmissionSlot::resume);
            assert_eq!(admission.in_flight(), 14);
            assert!(admitted(&admission, 2).await.is_some());
        });
    }

    /// A thousand slow uploads do not block fast requests.
    #[test]
    fn waiting_for_slow_clients_holds_no_slot() {
        sim::run(1, async {
            let admission = RequestLimiter::new(2);
            let mut slow = Vec::new();
            for _ in 0..1000 {
                let slot = admission.enter().await.unwrap();
                slot.lend();
                slow.push(slot);
            }
            assert_eq!(admission.in_flight(), 0);
            // Data arrives for all of them, and they continue with or without a slot.
            slow.iter().for_each(AdmissionSlot::resume);
            assert_eq!(admission.in_flight(), 2);
            assert!(admission.enter().await.is_none());
            slow.iter().for_each(AdmissionSlot::lend);
            assert!(admission.enter().await.is_some());
            drop(slow);
            assert_eq!(admission.in_flight(), 0);
        });
    }
}
