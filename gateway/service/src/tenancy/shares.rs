//! Decides whether a tenant may start another request on this server. Pure.
//!
//! Always true:
//! * a tenant holds at most seven times as many slots as are free. A tenant that is alone gets 7/8 of
//!   them, busy tenants get equal parts, and some remain for a tenant that has none;
//! * while another tenant is active, a tenant runs only as many short requests as it finishes within
//!   the target latency. Its excess then waits in its own queue, instead of in queues that all share;
//! * an upload weighs more than a small request only while another tenant's small requests are late.
//!   Otherwise uploads that mostly wait for the network would be held back on an idle server;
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
/// A tenant counts as delayed for this long after a small request was late.
const DELAYED_FOR: Duration = Duration::from_secs(5);
const UPLOAD_BYTES_PER_WEIGHT: u64 = 512 << 10;
/// Leaves two uploads per core in the smallest window.
const MAX_UPLOAD_WEIGHT: u64 = 4;
/// Its requests do not make it active, or any port scanner could slow down the real tenants.
pub(super) const ANONYMOUS: TenantId = TenantId(0);

/// What a request needs from its tenant's share.
#[derive(Clone, Copy, Debug)]
pub(super) struct TurnRequest {
    pub tenant: TenantId,
    /// The request's cost, in small requests. With 0, only the slots limit it.
    pub weight: usize,
    /// How long short requests should take while the server is saturated.
    pub latency: Duration,
    pub size: RequestSize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RequestSize {
    /// Its turn lasts longer than `late_after` only on a busy server.
    Small {
        late_after: Duration,
    },
    Upload {
        bytes: u64,
    },
    Other,
}

/// A running request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Turn {
    weight: usize,
    period: u64,
    late_at: Option<Instant>,
    /// Whether the tenant's window applied.
    pub is_paced: bool,
}

#[derive(Debug)]
pub(super) struct Shares {
    slots: Pool,
    /// The weight of short requests that a tenant may always run.
    min_window: usize,
    tenants: BTreeMap<TenantId, TenantLoad>,
    arrivals: LatestEvents,
    delays: LatestEvents,
}

/// Tells each tenant when something last happened to any other tenant.
#[derive(Default, Debug)]
struct LatestEvents {
    latest: Option<(TenantId, Instant)>,
    /// The latest event of any tenant but that one.
    latest_other: Option<Instant>,
}

impl LatestEvents {
    fn record(&mut self, tenant: TenantId, now: Instant) {
        if tenant != ANONYMOUS
            && let Some((other, at)) = self.latest.replace((tenant, now))
            && other != tenant
        {
            self.latest_other = Some(at);
        }
    }

    fn has_other_within(&self, time: Duration, tenant: TenantId, now: Instant) -> bool {
        let other = match self.latest {
            Some((other, at)) if other != tenant => Some(at),
            _ => self.latest_other,
        };
        other.is_some_and(|at| now.since(at) < time)
    }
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
    pub fn new(slots: usize, min_window: usize) -> Shares {
        Shares {
            slots: Pool {
                size: slots,
                used: 0,
            },
            min_window,
            tenants: BTreeMap::new(),
            arrivals: LatestEvents::default(),
            delays: LatestEvents::default(),
        }
    }

    pub(crate) fn note_arrival(&mut self, tenant: TenantId, now: Instant) {
        self.arrivals.record(tenant, now);
    }

    fn weight(&self, request: TurnRequest, now: Instant) -> usize {
        if let RequestSize::Upload { bytes } = request.size
            && self
                .delays
                .has_other_within(DELAYED_FOR, request.tenant, now)
        {
            return bytes
                .div_ceil(UPLOAD_BYTES_PER_WEIGHT)
                .min(MAX_UPLOAD_WEIGHT) as usize;
        }
        request.weight
    }

    pub fn start(&mut self, request: TurnRequest, now: Instant) -> Option<Turn> {
        let (tenant, weight) = (request.tenant, self.weight(request, now));
        let is_paced = weight > 0 && self.arrivals.has_other_within(ACTIVE_FOR, tenant, now);
        let load = self.tenants.entry(tenant).or_default();
        load.advance(now);
        let window = load.window(request.latency).max(self.min_window);
        let is_full = is_paced && load.running[0] + load.running[1] >= window;
        if is_full || !self.slots.take(&mut load.slots) {
            return None;
        }
        load.running[0] += weight;
        let late_at = match request.size {
            RequestSize::Small { late_after } => Some(now + late_after),
            _ => None,
        };
        Some(Turn {
            weight,
            period: load.period,
            late_at,
            is_paced,
        })
    }

    pub fn finish(&mut self, tenant: TenantId, turn: Turn, now: Instant) {
        if turn.late_at.is_some_and(|at| now > at) {
            self.delays.record(tenant, now);
        }
        let load = self.tenants.entry(tenant).or_default();
        load.advance(now);
        self.slots.release(&mut load.slots);
        if let Some(running) = load.running.get_mut((load.period - turn.period) as usize) {
            *running -= turn.weight;
            load.finished[0] += turn.weight;
        }
    }
}

#[cfg(test)]
mod tests {
    use minikv_base::env::{clock, sim};

    use super::*;

    const LATENCY: Duration = Duration::from_millis(50);

    fn start_all(shares: &mut Shares, tenant: u64, weight: usize) -> Vec<Turn> {
        start_all_of(shares, tenant, weight, RequestSize::Other)
    }

    fn start_all_of(
        shares: &mut Shares,
        tenant: u64,
        weight: usize,
        size: RequestSize,
    ) -> Vec<Turn> {
        let (tenant, now) = (TenantId(tenant), clock::now());
        let request = TurnRequest {
            tenant,
            weight,
            latency: LATENCY,
            size,
        };
        shares.note_arrival(tenant, now);
        std::iter::from_fn(|| shares.start(request, now)).collect()
    }

    #[test]
    fn uploads_are_held_back_only_while_another_tenant_is_delayed() {
        sim::run(1, async {
            let mut shares = Shares::new(512, 32);
            let mut run = async |tenant, size, time| {
                let turns = start_all_of(&mut shares, tenant, 1, size);
                clock::sleep(time).await;
                for turn in &turns {
                    shares.finish(TenantId(tenant), *turn, clock::now());
                }
                turns.len()
            };
            let small = RequestSize::Small {
                late_after: 2 * LATENCY,
            };
            let upload = |mib: u64| RequestSize::Upload { bytes: mib << 20 };
            run(9, small, LATENCY).await;
            run(9, RequestSize::Other, PERIOD).await;
            run(1, small, PERIOD).await;
            assert_eq!(run(1, upload(2), PERIOD).await, 32);
            run(9, small, 3 * LATENCY).await;
            assert_eq!(run(1, upload(1), PERIOD).await, 16);
            assert_eq!(run(1, upload(64), DELAYED_FOR).await, 8);
            assert_eq!(run(1, upload(64), PERIOD).await, 32);
        });
    }

    #[test]
    fn busy_tenants_get_equal_parts_and_leave_slots_for_another() {
        sim::run(1, async {
            let mut shares = Shares::new(512, 512);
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
            let mut shares = Shares::new(512, 32);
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
            let mut shares = Shares::new(512, 32);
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
