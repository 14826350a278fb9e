//! This server's most recent requests, in memory.
//!
//! Always true:
//! * it keeps the last `KEPT` failed or slow requests separately from the last `KEPT` other
//!   requests, so even a busy server still has requests that were rejected a while ago;
//! * a missing object (404) is not a failure, because programs request many of them.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use parking_lot::Mutex;

use super::RequestRecord;

/// Requests kept of each kind.
pub const KEPT: usize = 1024;
const SLOW: Duration = Duration::from_secs(1);

pub struct Recent {
    begun: Instant,
    notable: Ring,
    others: Ring,
}

/// How far back the kept requests reach.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecentCoverage {
    /// Failed or slow requests.
    pub notable: Duration,
    pub others: Duration,
}

impl Default for Recent {
    fn default() -> Recent {
        Recent {
            begun: clock::now(),
            notable: Ring::default(),
            others: Ring::default(),
        }
    }
}

struct Ring {
    slots: Box<[Mutex<Option<Box<RequestRecord>>>]>,
    next: AtomicUsize,
}

impl Default for Ring {
    fn default() -> Ring {
        Ring {
            slots: (0..KEPT).map(|_| Mutex::new(None)).collect(),
            next: AtomicUsize::new(0),
        }
    }
}

impl Ring {
    fn add(&self, handled: Box<RequestRecord>) {
        let slot = self.next.fetch_add(1, Ordering::Relaxed) % KEPT;
        // The replaced entry is dropped after the lock is released.
        let _before = self.slots[slot].lock().replace(handled);
    }

    fn find(&self, number: u64) -> Option<RequestRecord> {
        self.slots.iter().find_map(|slot| {
            let slot = slot.lock();
            let found = slot.as_ref()?;
            (found.recording.number() == number).then(|| RequestRecord::clone(found))
        })
    }

    /// The time since which the ring holds every request. `None` if nothing has been dropped yet.
    fn since(&self) -> Option<Instant> {
        let next = self.next.load(Ordering::Relaxed);
        let oldest = self.slots[next % KEPT].lock();
        let ended = |oldest: &RequestRecord| oldest.recording.began() + oldest.took;
        oldest.as_deref().map(ended)
    }
}

impl Recent {
    pub fn add(&self, handled: Box<RequestRecord>) {
        let is_notable = handled.status == 0
            || (handled.status >= 400 && handled.status != 404)
            || handled.answered_after >= SLOW;
        let ring = match is_notable {
            true => &self.notable,
            false => &self.others,
        };
        ring.add(handled);
    }

    pub fn find(&self, number: u64) -> Option<RequestRecord> {
        let found = self.notable.find(number);
        found.or_else(|| self.others.find(number))
    }

    pub fn memory(&self) -> RecentCoverage {
        let known = |ring: &Ring| ring.since().unwrap_or(self.begun).elapsed();
        RecentCoverage {
            notable: known(&self.notable),
            others: known(&self.others),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::sync::Arc;

    use minikv_base::env::sim;
    use minikv_base::steps;

    use super::*;
    use crate::trace::Requests;

    fn requests() -> Requests {
        let named = Arc::new(|_: &str, path: &str| (path.to_owned(), String::new()));
        Requests::start(&Default::default(), 1, false, named, &Default::default())
    }

    async fn handle(requests: &Requests, number: u64, status: u16) {
        let request = http::Request::get("/photos/a?X-Amz-Signature=secret").body(());
        let mut handled = requests.begin(&request.unwrap());
        steps::recorded(handled.recording.clone(), async { steps::number(number) }).await;
        handled.status = status;
        requests.end(handled);
    }

    /// A rejection can still be investigated after thousands of other requests.
    #[test]
    fn failures_are_kept_longer_than_successes() {
        sim::run(1, async {
            let requests = requests();
            handle(&requests, 1, 403).await;
            handle(&requests, 2, 200).await;
            assert!(requests.find(3).is_none());
            clock::sleep(Duration::from_secs(60)).await;
            for number in 0..KEPT as u64 {
                let status = if number % 2 == 0 { 200 } else { 404 };
                handle(&requests, 10 + number, status).await;
            }
            let found = requests.find(1).unwrap();
            assert_eq!(found.status, 403);
            assert_eq!(requests.names(&found).0, "/photos/a", "and no query");
            assert!(requests.find(2).is_none());
            let memory = requests.memory();
            assert!(memory.notable >= Duration::from_secs(60));
            assert_eq!(memory.others, Duration::ZERO);
        });
    }
}
