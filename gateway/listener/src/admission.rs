//! Limits how many S3 requests are handled concurrently.
//!
//! A request over the limit waits 0.1 s for a slot and then gets SlowDown. A longer queue would
//! only hide the overload and delay every request; without a queue, short bursts would be rejected.
//!
//! A request that is waiting for its client lends its slot to others. Otherwise a few hundred slow
//! uploads, which may take hours, would block all other requests.
//!
//! Always true:
//! * a request holds its slot from before the handler sees it until the last byte of the response
//!   is written to the socket or the response is abandoned;
//! * no request waits longer than `QUEUE_TIMEOUT` for a slot, and at most `limit` requests wait;
//!   the rest are rejected immediately;
//! * an admitted request is never rejected later: if its lent slot has been taken, it continues
//!   without one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::steps::{self, WaitStep};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How long a request may wait for a slot.
const QUEUE_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub struct RequestLimiter(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    places: Arc<Semaphore>,
    limit: usize,
    waiting: AtomicUsize,
}

/// The slot of an admitted request. It is released when all clones are dropped.
#[derive(Clone, Debug)]
pub struct AdmissionSlot(Arc<SlotState>);

#[derive(Debug)]
struct SlotState {
    places: Arc<Semaphore>,
    /// `None` while the slot is lent to other requests.
    permit: Mutex<Option<OwnedSemaphorePermit>>,
}

impl RequestLimiter {
    pub fn new(limit: u32) -> RequestLimiter {
        let limit = limit as usize;
        RequestLimiter(Arc::new(Inner {
            places: Arc::new(Semaphore::new(limit)),
            limit,
            waiting: AtomicUsize::new(0),
        }))
    }

    /// Acquires a slot. `None` means that the request must be rejected with SlowDown.
    pub async fn enter(&self) -> Option<AdmissionSlot> {
        let places = &self.0.places;
        let permit = match places.clone().try_acquire_owned() {
            Ok(permit) => permit,
            Err(_) => self.queue().await?,
        };
        Some(AdmissionSlot(Arc::new(SlotState {
            places: places.clone(),
            permit: Mutex::new(Some(permit)),
        })))
    }

    async fn queue(&self) -> Option<OwnedSemaphorePermit> {
        let _waiting = Waiting::begin(&self.0)?;
        let place = self.0.places.clone().acquire_owned();
        let queued = clock::timeout(QUEUE_TIMEOUT, place);
        steps::waits(WaitStep::Admission, None, queued)
            .await
            .ok()?
            .ok()
    }

    pub fn in_flight(&self) -> usize {
        self.0.limit - self.0.places.available_permits()
    }
}

struct Waiting<'a>(&'a Inner);

impl Waiting<'_> {
    fn begin(inner: &Inner) -> Option<Waiting<'_>> {
        let waiting = Waiting(inner);
        let before = inner.waiting.fetch_add(1, Ordering::Relaxed);
        (before < inner.limit).then_some(waiting)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

impl AdmissionSlot {
    /// Called when the request waits for its client.
    pub fn lend(&self) {
        *self.0.permit.lock() = None;
    }

    /// Called when the request resumes. It takes a slot if one is free.
    pub fn resume(&self) {
        let mut permit = self.0.permit.lock();
        if permit.is_none() {
            *permit = self.0.places.clone().try_acquire_owned().ok();
        }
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
            let _places = (
                admission.enter().await.unwrap(),
                admission.enter().await.unwrap(),
            );
            let asked = clock::now();
            let refusals = futures::future::join_all((0..1000).map(|_| async {
                let place = admission.enter().await;
                assert!(place.is_none());
                asked.elapsed()
            }));
            let waits = refusals.await;
            let at_once = waits.iter().filter(|after| after.is_zero()).count();
            assert_eq!(at_once, 998, "two timed out waiting for a slot");
            assert_eq!(admission.0.waiting.load(Ordering::Relaxed), 0);
        });
    }

    /// A thousand slow uploads do not block fast requests.
    #[test]
    fn waiting_for_slow_clients_holds_no_slot() {
        sim::run(1, async {
            let admission = RequestLimiter::new(2);
            let mut slow = Vec::new();
            for _ in 0..1000 {
                let place = admission.enter().await.unwrap();
                place.lend();
                slow.push(place);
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
