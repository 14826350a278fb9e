//! Decides whether a tenant may start another request on this server. Pure.
//!
//! Always true:
//! * a tenant holds at most seven times as many slots as are free. A tenant that is alone gets 7/8 of
//!   them, busy tenants get equal parts, and some remain for a tenant that has none. The same goes for
//!   download slots;
//! * while another tenant is active, a tenant runs only as many short requests as it finishes within
//!   the target latency. Its excess then waits in its own queue, instead of in queues that all share;
//! * a request stops counting as short after two periods, so long transfers make way for others.
//!
//! Elsewhere: waiting (`admission`), limits that an administrator sets (`rates`).

use std::collections::BTreeMap;
use std::time::Duration;

use minikv_base::env::clock::Instant;
use minikv_base::ids::TenantId;

const HELD_PER_FREE: usize = 7;
const PERIOD: Duration = Duration::from_millis(500);
/// A tenant counts as active for this long after a request.
const ACTIVE_FOR: Duration = Duration::from_secs(60);
/// Its requests do not make it active, or any port scanner could slow down the real tenants.
const ANONYMOUS: TenantId = TenantId(0);

/// A running request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    weight: usize,
    period: u64,
    /// Whether the tenant's window applied.
    pub is_paced: bool,
}

#[derive(Debug)]
pub(super) struct Shares {
    slots: Pool,
    downloads: Pool,
    /// The weight of short requests that a tenant may always run.
    min_window: usize,
    tenants: BTreeMap<TenantId, TenantLoad>,
    /// The tenant of the latest request, and when it arrived.
    latest: Option<(TenantId, Instant)>,
    /// The latest request of any tenant but that one.
    latest_other: Option<Instant>,
}

#[derive(Debug)]
struct Pool {
    size: usize,
    used: usize,
}

impl Pool {
    fn take(&mut self, held: &mut usize) -> bool {
        let is_allowed = *held < HELD_PER_FREE * (self.size - self.used);
        self.used += usize::from(is_allowed);
        *held += usize::from(is_allowed);
        is_allowed
    }

    fn release(&mut self, held: &mut usize) {
        self.used -= 1;
        *held -= 1;
    }
}

#[derive(Default, Debug)]
struct TenantLoad {
    slots: usize,
    downloads: usize,
    period: u64,
    /// The weight of running requests that started in this period, and in the one before.
    running: [usize; 2],
    /// The weight of short requests that finished in these periods.
    finished: [usize; 2],
}

impl TenantLoad {
    fn advance(&mut self, now: Instant) {
        let period = (now.nanos() / PERIOD.as_nanos() as u64).max(self.period);
        for _ in 0..(period - self.period).min(2) {
            self.running = [0, self.running[0]];
            self.finished = [0, self.finished[0]];
        }
        self.period = period;
    }

    /// By Little's law, the concurrency at which requests take `latency`.
    fn window(&self, latency: Duration) -> usize {
        let finished = self.finished[0].max(self.finished[1]);
        (finished as f64 * latency.div_duration_f64(PERIOD)) as usize
    }
}

impl Shares {
    pub fn new(slots: usize, downloads: usize, min_window: usize) -> Shares {
        let pool = |size| Pool { size, used: 0 };
        Shares {
            slots: pool(slots),
            downloads: pool(downloads),
            min_window,
            tenants: BTreeMap::new(),
            latest: None,
            latest_other: None,
        }
    }

    pub fn note_arrival(&mut self, tenant: TenantId, now: Instant) {
        if tenant != ANONYMOUS
            && let Some((other, at)) = self.latest.replace((tenant, now))
            && other != tenant
        {
            self.latest_other = Some(at);
        }
    }

    fn is_another_tenant_active(&self, tenant: TenantId, now: Instant) -> bool {
        let other = match self.latest {
            Some((other, at)) if other != tenant => Some(at),
            _ => self.latest_other,
        };
        other.is_some_and(|at| now.since(at) < ACTIVE_FOR)
    }

    /// `weight` is the request's cost, in small requests. With 0, only the slots limit it.
    pub fn start(
        &mut self,
        tenant: TenantId,
        weight: usize,
        latency: Duration,
        now: Instant,
    ) -> Option<Turn> {
        let is_paced = weight > 0 && self.is_another_tenant_active(tenant, now);
        let load = self.tenants.entry(tenant).or_default();
        load.advance(now);
        let window = load.window(latency).max(self.min_window);
        let is_full = is_paced && load.running[0] + load.running[1] >= window;
        if is_full || !self.slots.take(&mut load.slots) {
            return None;
        }
        load.running[0] += weight;
        let period = load.period;
        Some(Turn {
            weight,
            period,
            is_paced,
        })
    }

    pub fn finish(&mut self, tenant: TenantId, turn: Turn, now: Instant) {
        let load = self.tenants.entry(tenant).or_default();
        load.advance(now);
        self.slots.release(&mut load.slots);
        if let Some(running) = load.running.get_mut((load.period - turn.period) as usize) {
            *running -= turn.weight;
            load.finished[0] += turn.weight;
        }
    }

    pub fn start_download(&mut self, tenant: TenantId) -> bool {
        let load = self.tenants.entry(tenant).or_default();
        self.downloads.take(&mut load.downloads)
    }

    pub fn finish_download(&mut self, tenant: TenantId) {
        let load = self.tenants.entry(tenant).or_default();
        self.downloads.release(&mut load.downloads);
    }
}

#[cfg(test)]
mod tests {
    use minikv_base::env::{clock, sim};

    use super::*;

    const LATENCY: Duration = Duration::from_millis(50);

    fn start_all(shares: &mut Shares, tenant: u64, weight: usize) -> Vec<Turn> {
        let (tenant, now) = (TenantId(tenant), clock::now());
        shares.note_arrival(tenant, now);
        std::iter::from_fn(|| shares.start(tenant, weight, LATENCY, now)).collect()
    }

    #[test]
    fn busy_tenants_get_equal_parts_and_leave_slots_for_another() {
        sim::run(1, async {
            let mut shares = Shares::new(512, 0, 512);
            let mut held = [start_all(&mut shares, 0, 1), start_all(&mut shares, 1, 1)];
            assert_eq!(held.each_ref().map(Vec::len), [448, 56]);
            for _ in 0..512 {
                for tenant in [0, 1] {
                    if let Some(turn) = held[tenant].pop() {
                        shares.finish(TenantId(tenant as u64), turn, clock::now());
                    }
                    held[tenant].extend(start_all(&mut shares, tenant as u64, 1));
                }
            }
            assert!(held[0].len().abs_diff(held[1].len()) < 8);
            assert!(start_all(&mut shares, 2, 1).len() > 20);
        });
    }

    #[test]
    fn beside_another_tenant_concurrency_follows_throughput() {
        sim::run(1, async {
            let mut shares = Shares::new(512, 0, 32);
            shares.note_arrival(TenantId(9), clock::now());
            let mut concurrency = 0;
            // A server that finishes 2,000 requests per second.
            for _ in 0..100 {
                let turns = start_all(&mut shares, 1, 1);
                concurrency = turns.len();
                clock::sleep(Duration::from_micros(500) * concurrency as u32).await;
                for turn in turns {
                    shares.finish(TenantId(1), turn, clock::now());
                }
            }
            assert!((85..=115).contains(&concurrency), "{concurrency}");
            clock::sleep(ACTIVE_FOR).await;
            shares.note_arrival(ANONYMOUS, clock::now());
            assert_eq!(start_all(&mut shares, 1, 1).len(), 448, "it is alone again");
        });
    }

    #[test]
    fn long_requests_make_way_for_new_ones() {
        sim::run(1, async {
            let mut shares = Shares::new(512, 0, 32);
            shares.note_arrival(TenantId(9), clock::now());
            let long = start_all(&mut shares, 1, 1);
            assert_eq!(long.len(), 32);
            clock::sleep(2 * PERIOD).await;
            assert_eq!(start_all(&mut shares, 1, 4).len(), 8);
            for turn in long {
                shares.finish(TenantId(1), turn, clock::now());
            }
            assert!(start_all(&mut shares, 1, 1).is_empty());
        });
    }
}
