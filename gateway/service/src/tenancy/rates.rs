//! Request rate limits per access key and per tenant, and bandwidth limits per tenant.
//!
//! Always true:
//! * a caller that was idle for a second may send a burst of one second's requests, and never more;
//! * a request rate that is set for a tenant replaces the one that is configured for all tenants;
//! * unsigned requests belong to no key or tenant, and are not counted.
//!
//! Each server counts separately. Behind a load balancer, a limit of 100 on three servers is
//! effectively 300.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::Method;
use http::header::CONTENT_LENGTH;
use http::request::Parts;
use minikv_base::env::clock;
use minikv_base::ids::TenantId;
use minikv_cluster::kv::TenantRates;
use minikv_model::auth::principal::{Principal, PrincipalRole};
use parking_lot::{Mutex, RwLock};

use super::admission::AdmissionSlot;
use super::shares::{RequestSize, TurnRequest};

const SECOND: u64 = 1_000_000_000;
/// How long a busy tenant's short requests should take beside other tenants, plus their round trips.
const TARGET_LATENCY: Duration = Duration::from_millis(50);
/// Less for reads, which mostly need the CPU: another tenant's write waits behind them several times.
const TARGET_READ_LATENCY: Duration = Duration::from_millis(15);
/// A small request is late if it takes longer than this and its round trips.
const LATE_AFTER: Duration = Duration::from_millis(100);
const MAX_SMALL_UPLOAD: u64 = 64 << 10;
/// The most round trips between nodes that a small write needs.
const ROUND_TRIPS: u32 = 4;
/// A new transfer is rejected if its first bytes would have to wait longer for bandwidth.
const MAX_BACKLOG: Duration = Duration::from_secs(5);
/// A lower limit is probably a number without its unit.
const MIN_BYTES_PER_SECOND: u64 = 16 << 10;

/// Requests per second. 0 means unlimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RateLimits {
    pub of_key: u32,
    pub of_tenant: u32,
}

pub struct Rates {
    keys: Rate<Arc<str>>,
    tenants: Rate<TenantId>,
    limited: RwLock<BTreeMap<TenantId, Arc<LimitedTenant>>>,
    round_trip_ns: AtomicU64,
}

impl std::panic::UnwindSafe for Rates {}

/// A tenant with limits of its own.
struct LimitedTenant {
    rates: TenantRates,
    requests: Option<Rate<()>>,
    bandwidth: Option<TenantBandwidth>,
}

#[derive(Clone, Debug)]
pub(super) struct TenantBandwidth {
    pub upload: Arc<Bandwidth>,
    pub download: Arc<Bandwidth>,
}

/// The expected cost of a request. Each value is its weight in its tenant's share.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestCost {
    OneKey = 1,
    ManyKeys = 8,
}

/// A change to a tenant's limits. `None` keeps a limit, and 0 removes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RateChange {
    pub requests_per_second: Option<u32>,
    pub bytes_per_second: Option<u64>,
}

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "a bandwidth of {0} bytes per second is below the minimum of 16 KiB; add a unit, such as MB"
)]
pub struct BandwidthTooLow(u64);

impl RateChange {
    /// The change that gives these limits to a tenant without any.
    pub fn setting(rates: TenantRates) -> RateChange {
        RateChange {
            requests_per_second: Some(rates.requests_per_second).filter(|rate| *rate > 0),
            bytes_per_second: Some(rates.bytes_per_second).filter(|rate| *rate > 0),
        }
    }

    pub fn apply(self, old: TenantRates) -> Result<TenantRates, BandwidthTooLow> {
        if let Some(rate @ 1..MIN_BYTES_PER_SECOND) = self.bytes_per_second {
            return Err(BandwidthTooLow(rate));
        }
        Ok(TenantRates {
            requests_per_second: self.requests_per_second.unwrap_or(old.requests_per_second),
            bytes_per_second: self.bytes_per_second.unwrap_or(old.bytes_per_second),
        })
    }
}

impl LimitedTenant {
    fn new(rates: TenantRates) -> LimitedTenant {
        let limits = RateChange::setting(rates);
        let bandwidth = |bytes_per_second| {
            let until = Mutex::new(0);
            Arc::new(Bandwidth {
                bytes_per_second,
                until,
            })
        };
        LimitedTenant {
            rates,
            requests: limits.requests_per_second.map(Rate::new),
            bandwidth: limits.bytes_per_second.map(|rate| TenantBandwidth {
                upload: bandwidth(rate),
                download: bandwidth(rate),
            }),
        }
    }
}

/// One direction of a tenant's bandwidth, which all of its transfers share.
#[derive(Debug)]
pub struct Bandwidth {
    bytes_per_second: u64,
    /// When the bytes so far would have been sent at exactly that rate.
    until: Mutex<u64>,
}

impl Bandwidth {
    /// Transfers take turns with pieces of this length, so that none is silent for long.
    pub fn piece_len(&self) -> usize {
        (self.bytes_per_second / 64).clamp(4 << 10, 1 << 20) as usize
    }

    /// Counts a piece, and returns how long it must wait.
    pub fn take(&self, len: usize) -> Duration {
        let (now, mut until) = (clock::now().nanos(), self.until.lock());
        *until = now.max(*until) + len as u64 * SECOND / self.bytes_per_second;
        Duration::from_nanos((*until - now).saturating_sub(SECOND))
    }
}

/// The caller has exceeded its rate limit. It may retry after this time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("Please reduce your request rate.")]
pub struct RateLimited(pub Duration);

impl Rates {
    pub fn new(limits: RateLimits) -> Rates {
        Rates {
            keys: Rate::new(limits.of_key),
            tenants: Rate::new(limits.of_tenant),
            limited: RwLock::default(),
            round_trip_ns: AtomicU64::new(0),
        }
    }

    /// Counts a request from this caller, or rejects it.
    pub fn take(&self, caller: &Principal) -> Result<(), RateLimited> {
        self.count(caller).map(drop)
    }

    /// Like `take`, and returns the tenant's bandwidth limits.
    fn count(&self, caller: &Principal) -> Result<Option<TenantBandwidth>, RateLimited> {
        let own = self.limited.read().get(&caller.tenant).cloned();
        let is_unlimited = own.is_none() && self.keys.interval == 0 && self.tenants.interval == 0;
        if is_unlimited || caller.role == PrincipalRole::Nobody {
            return Ok(None);
        }
        let now = clock::now().nanos();
        self.keys.take(&caller.access_key, now)?;
        match own.as_ref().and_then(|own| own.requests.as_ref()) {
            Some(requests) => requests.take(&(), now)?,
            None => self.tenants.take(&caller.tenant, now)?,
        }
        Ok(own.and_then(|own| own.bandwidth.clone()))
    }

    /// Like `take`. A request that came with an admission slot also waits for its tenant's turn, and
    /// becomes subject to the tenant's bandwidth limit.
    #[doc(hidden)]
    pub async fn admit(
        &self,
        request: &Parts,
        caller: &Principal,
        cost: RequestCost,
    ) -> Result<(), RateLimited> {
        let bandwidth = self.count(caller)?;
        let Some(slot) = request.extensions.get::<AdmissionSlot>() else {
            return Ok(());
        };
        let backlog = match (&bandwidth, &request.method) {
            (Some(limits), &Method::GET) => limits.download.take(0),
            (Some(limits), &Method::PUT) => limits.upload.take(0),
            (Some(limits), &Method::POST) => limits.upload.take(0).max(limits.download.take(0)),
            _ => Duration::ZERO,
        };
        if backlog > MAX_BACKLOG {
            return Err(RateLimited(backlog - MAX_BACKLOG));
        }
        let round_trip = Duration::from_nanos(self.round_trip_ns.load(Ordering::Relaxed));
        let latency = match request.method {
            Method::GET | Method::HEAD => TARGET_READ_LATENCY,
            _ => TARGET_LATENCY,
        };
        let size = match request_size(request, cost, LATE_AFTER + ROUND_TRIPS * round_trip) {
            // It may be late because of its own limit.
            RequestSize::Small { .. } if bandwidth.is_some() => RequestSize::Other,
            size => size,
        };
        let turn = TurnRequest {
            tenant: caller.tenant,
            weight: cost as usize,
            latency: latency + ROUND_TRIPS * round_trip,
            size,
        };
        if !slot.take_turn(turn).await {
            return Err(RateLimited(Duration::ZERO));
        }
        if let Some(bandwidth) = bandwidth {
            slot.limit_bandwidth(bandwidth);
        }
        Ok(())
    }

    /// A tenant whose limits are unchanged keeps its counters.
    pub(crate) fn set_tenant_rates(&self, all: BTreeMap<TenantId, TenantRates>) {
        let mut limited = self.limited.write();
        limited.retain(|tenant, old| all.get(tenant) == Some(&old.rates));
        for (tenant, rates) in all {
            let new = || Arc::new(LimitedTenant::new(rates));
            limited.entry(tenant).or_insert_with(new);
        }
    }

    pub(crate) fn set_round_trip(&self, time: Duration) {
        self.round_trip_ns
            .store(time.as_nanos() as u64, Ordering::Relaxed);
    }
}

/// A download or a watch counts as small, because its turn ends when its response begins. A PUT without
/// content does not, because it may be a copy.
fn request_size(request: &Parts, cost: RequestCost, late_after: Duration) -> RequestSize {
    let length = || {
        // A chunked upload may have only the second header.
        let headers = &request.headers;
        let value = headers
            .get(CONTENT_LENGTH)
            .or_else(|| headers.get("x-amz-decoded-content-length"));
        value?.to_str().ok()?.parse().ok()
    };
    match request.method {
        _ if cost == RequestCost::ManyKeys => RequestSize::Other,
        Method::GET | Method::HEAD => RequestSize::Small { late_after },
        Method::PUT => match length() {
            None | Some(0) => RequestSize::Other,
            Some(1..=MAX_SMALL_UPLOAD) => RequestSize::Small { late_after },
            Some(bytes) => RequestSize::Upload { bytes },
        },
        _ => RequestSize::Other,
    }
}

/// A rate limiter. For each caller, it tracks the time at which the requests so far would have
/// ended if they had been spaced `interval` apart.
struct Rate<K> {
    /// Nanoseconds between two requests; 0: no limit.
    interval: u64,
    until: Mutex<HashMap<K, u64>>,
}

impl<K: Clone + Eq + Hash> Rate<K> {
    fn new(per_second: u32) -> Rate<K> {
        Rate {
            interval: SECOND.checked_div(per_second.into()).unwrap_or(0),
            until: Mutex::default(),
        }
    }

    fn take(&self, who: &K, now: u64) -> Result<(), RateLimited> {
        if self.interval == 0 {
            return Ok(());
        }
        let mut all = self.until.lock();
        let until = match all.get_mut(who) {
            Some(until) => until,
            None => all.entry(who.clone()).or_default(),
        };
        let next = now.max(*until) + self.interval;
        match next - now {
            ahead if ahead > SECOND => Err(RateLimited(Duration::from_nanos(ahead - SECOND))),
            _ => {
                *until = next;
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_gets_its_rate_and_no_more() {
        let rate = Rate::new(100);
        let count = |who: &str, now| {
            (0..1_000)
                .filter(|_| rate.take(&who.to_owned(), now).is_ok())
                .count()
        };
        let start = 50 * SECOND;
        assert_eq!(count("a", start), 100, "a second's worth at once");
        assert_eq!(count("a", start + SECOND / 10), 10);
        assert_eq!(count("b", start), 100, "another key has its own");
        assert_eq!(
            count("a", start + 60 * SECOND),
            100,
            "idle time earns at most one second's burst"
        );
        let refused = rate.take(&"a".to_owned(), start + 60 * SECOND);
        assert_eq!(refused, Err(RateLimited(Duration::from_millis(10))));
    }

    #[test]
    fn own_limits_replace_the_configured_rate_for_one_tenant() {
        minikv_base::env::sim::run(1, async {
            let rates = Rates::new(RateLimits {
                of_key: 0,
                of_tenant: 5,
            });
            let own = TenantRates {
                requests_per_second: 20,
                bytes_per_second: 1 << 20,
            };
            let taken = |tenant| {
                let caller = Principal::user("k", TenantId(tenant), "x");
                (0..100).filter(|_| rates.take(&caller).is_ok()).count()
            };
            rates.set_tenant_rates([(TenantId(7), own)].into());
            assert_eq!((taken(7), taken(8)), (20, 5));
            rates.set_tenant_rates([(TenantId(7), own)].into());
            assert_eq!(taken(7), 0, "a refresh grants no new burst");

            let bandwidth = LimitedTenant::new(own).bandwidth.expect("it is set");
            let waits = [(); 3].map(|()| bandwidth.upload.take(1 << 20).as_secs());
            assert_eq!(waits, [0, 1, 2]);
            assert_eq!(bandwidth.download.take(1 << 20), Duration::ZERO);
        });
    }

    #[test]
    fn size_follows_the_method_and_the_length() {
        let size = |method, header, bytes: u64, cost| {
            let request = http::Request::builder()
                .method(method)
                .header(header, bytes);
            let (parts, ()) = request.body(()).expect("it is valid").into_parts();
            request_size(&parts, cost, LATE_AFTER)
        };
        let (length, one) = ("content-length", RequestCost::OneKey);
        let small = RequestSize::Small {
            late_after: LATE_AFTER,
        };
        assert_eq!(size("GET", length, 0, one), small);
        assert_eq!(size("PUT", length, 4096, one), small);
        assert_eq!(size("PUT", length, 0, one), RequestSize::Other);
        assert_eq!(
            size("GET", length, 0, RequestCost::ManyKeys),
            RequestSize::Other
        );
        for header in [length, "x-amz-decoded-content-length"] {
            let bytes = 2 << 20;
            assert_eq!(
                size("PUT", header, bytes, one),
                RequestSize::Upload { bytes }
            );
        }
    }

    #[test]
    fn without_limits_no_request_is_rejected() {
        let rates = Rates::new(RateLimits::default());
        let caller = Principal::root("k");
        assert!((0..10_000).all(|_| rates.take(&caller).is_ok()));
    }

    #[test]
    fn tenant_has_one_limit_for_all_its_keys() {
        let limits = RateLimits {
            of_key: 0,
            of_tenant: 5,
        };
        let rates = Rates::new(limits);
        let taken = (0..20).filter(|number| {
            let key = Principal::user(&format!("k{number}"), TenantId(7), "x");
            rates.take(&key).is_ok()
        });
        assert!(taken.count() < 20);
        assert!((0..20).all(|_| rates.take(Principal::nobody()).is_ok()));
    }
}
