//! Request rate limits per access key and per tenant, and bandwidth limits per tenant.
//!
//! Always true:
//! * a caller that was idle for a second may send a burst of one second's requests, and never more;
//! * a request rate that is set for a tenant replaces the one that is configured for all tenants;
//! * each key of a batch counts as a request. One batch at a time may overdraw a limit;
//! * anonymous requests are not counted. They have a bandwidth of their own, as large as that of the
//!   bucket's tenant, so that the public cannot lock the tenant out.
//!
//! Each server counts separately. Behind a load balancer, a limit of 100 on three servers is
//! effectively 300.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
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
use super::bandwidth::{RECHECK_INTERVAL, SECOND, TenantBandwidth};
use super::shares::{RequestSize, TurnRequest};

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
/// Some SDKs time out after 30 s. Later requests pay for the rest of a larger batch.
const MAX_BATCH_DELAY: Duration = Duration::from_secs(20);
/// A lower limit is probably a number without its unit.
pub const MIN_BYTES_PER_SECOND: u64 = 16 << 10;

/// Requests per second. 0 means unlimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RateLimits {
    pub of_key: u32,
    pub of_tenant: u32,
}

pub struct Rates {
    keys: Rate<Arc<str>>,
    tenants: Rate<TenantId>,
    /// The tenants that have limits or recent requests.
    limits: RwLock<BTreeMap<TenantId, TenantLimits>>,
    limits_any_bandwidth: AtomicBool,
    round_trip_ns: AtomicU64,
}

impl std::panic::UnwindSafe for Rates {}

#[derive(Default)]
struct TenantLimits {
    requests_per_second: u32,
    requests: Option<Rate<TenantId>>,
    bandwidth: TenantBandwidth,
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

impl TenantLimits {
    /// An unchanged limit keeps its counter.
    fn set(&mut self, rates: TenantRates) {
        if self.requests_per_second != rates.requests_per_second {
            self.requests_per_second = rates.requests_per_second;
            self.requests = RateChange::setting(rates)
                .requests_per_second
                .map(Rate::new);
        }
        self.bandwidth.set(rates.bytes_per_second);
    }
}

/// The anonymous users of a tenant's buckets, as a tenant of their own. While they are throttled, they then
/// do not hold the slots that other tenants' websites need.
fn public_of(owner: TenantId) -> TenantId {
    TenantId(!owner.0)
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
            limits: RwLock::default(),
            limits_any_bandwidth: AtomicBool::new(false),
            round_trip_ns: AtomicU64::new(0),
        }
    }

    /// Counts a request from this caller, or rejects it.
    pub fn take(&self, caller: &Principal) -> Result<(), RateLimited> {
        self.count(caller).map(drop)
    }

    /// Like `take`, and returns the tenant's bandwidth unless the caller is anonymous.
    fn count(&self, caller: &Principal) -> Result<Option<TenantBandwidth>, RateLimited> {
        if caller.role == PrincipalRole::Nobody {
            return Ok(None);
        }
        self.with_limits(caller.tenant, |requests, bandwidth| {
            if self.keys.interval > 0 || requests.interval > 0 {
                let now = clock::now().nanos();
                self.keys.take(&caller.access_key, now)?;
                requests.take(&caller.tenant, now)?;
            }
            Ok(Some(bandwidth.clone()))
        })
    }

    fn with_limits<T>(
        &self,
        tenant: TenantId,
        read: impl FnOnce(&Rate<TenantId>, &TenantBandwidth) -> T,
    ) -> T {
        let read = |own: &TenantLimits| {
            read(
                own.requests.as_ref().unwrap_or(&self.tenants),
                &own.bandwidth,
            )
        };
        if let Some(own) = self.limits.read().get(&tenant) {
            return read(own);
        }
        read(self.limits.write().entry(tenant).or_default())
    }

    /// Counts the other keys of an admitted request that has `keys` of them, and waits until the limits
    /// allow them. Fails while an earlier batch has not been paid for.
    pub async fn take_batch(&self, caller: &Principal, keys: usize) -> Result<(), RateLimited> {
        if keys <= 1 || caller.role == PrincipalRole::Nobody {
            return Ok(());
        }
        let overdraw = |count| {
            self.with_limits(caller.tenant, |requests, _| {
                let now = clock::now().nanos();
                // If one limit rejects the batch, the other must not count it.
                requests.overdraw(&caller.tenant, 0, now)?;
                let of_key = self.keys.overdraw(&caller.access_key, count, now)?;
                Ok::<_, RateLimited>(of_key.max(requests.overdraw(&caller.tenant, count, now)?))
            })
        };
        let due = clock::now() + overdraw(keys as u64 - 1)?.min(MAX_BATCH_DELAY);
        // A changed limit cancels the debt.
        while clock::now() < due && overdraw(0).is_err() {
            clock::sleep(due.since(clock::now()).min(RECHECK_INTERVAL)).await;
        }
        Ok(())
    }

    /// The bandwidth that this caller uses in a bucket of `owner`.
    pub fn bandwidth(&self, caller: &Principal, owner: TenantId) -> TenantBandwidth {
        let tenant = match caller.role {
            PrincipalRole::Nobody => public_of(owner),
            _ => caller.tenant,
        };
        self.with_limits(tenant, |_, bandwidth| bandwidth.clone())
    }

    pub(crate) fn limits_any_bandwidth(&self) -> bool {
        self.limits_any_bandwidth.load(Ordering::Relaxed)
    }

    /// Limits an anonymous request whose bucket was not known at its admission.
    pub async fn limit_anonymous(&self, slot: &AdmissionSlot, owner: TenantId) {
        slot.limit_bandwidth(self.bandwidth(Principal::nobody(), owner))
            .await;
    }

    /// Like `take`. A request that came with an admission slot also waits for its tenant's turn, and
    /// becomes subject to the tenant's bandwidth limit. `owner` comes from `ops::public_owner`.
    pub async fn admit(
        &self,
        request: &Parts,
        caller: &Principal,
        owner: Option<TenantId>,
        cost: RequestCost,
    ) -> Result<(), RateLimited> {
        let bandwidth = self
            .count(caller)?
            .or_else(|| Some(self.bandwidth(caller, owner?)));
        let limits = bandwidth
            .as_ref()
            .filter(|limits| limits.upload.is_limited());
        let Some(slot) = request.extensions.get::<AdmissionSlot>() else {
            return Ok(());
        };
        let backlog = match (limits, &request.method) {
            (Some(limits), &Method::GET) => limits.download.backlog(),
            (Some(limits), &Method::PUT) => limits.upload.backlog(),
            (Some(limits), &Method::POST) => limits.upload.backlog().max(limits.download.backlog()),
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
            RequestSize::Small { .. } if limits.is_some() => RequestSize::Other,
            size => size,
        };
        let turn = TurnRequest {
            tenant: limits.and(owner).map_or(caller.tenant, public_of),
            weight: cost as usize,
            latency: latency + ROUND_TRIPS * round_trip,
            size,
        };
        if !slot.take_turn(turn).await {
            return Err(RateLimited(Duration::ZERO));
        }
        if let Some(bandwidth) = bandwidth {
            slot.limit_bandwidth(bandwidth).await;
        }
        Ok(())
    }

    pub(crate) fn set_tenant_rates(&self, all: BTreeMap<TenantId, TenantRates>) {
        let mut limits = self.limits.write();
        limits.retain(|tenant, own| {
            // `public_of` is its own inverse.
            let is_listed = all.contains_key(tenant) || all.contains_key(&public_of(*tenant));
            if !is_listed {
                own.set(TenantRates::default());
            }
            is_listed || own.bandwidth.is_in_use()
        });
        for (tenant, rates) in &all {
            for tenant in [*tenant, public_of(*tenant)] {
                limits.entry(tenant).or_default().set(*rates);
            }
        }
        let any = all.values().any(|rates| rates.bytes_per_second > 0);
        self.limits_any_bandwidth.store(any, Ordering::Relaxed);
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

    /// Counts `count` requests even if they exceed the limit, and returns the resulting debt. Fails if the
    /// caller is in debt already.
    fn overdraw(&self, who: &K, count: u64, now: u64) -> Result<Duration, RateLimited> {
        if self.interval == 0 {
            return Ok(Duration::ZERO);
        }
        let debt = |until: u64| Duration::from_nanos(until.saturating_sub(now + SECOND));
        let mut all = self.until.lock();
        let until = all.entry(who.clone()).or_default();
        if !debt(*until).is_zero() {
            return Err(RateLimited(debt(*until)));
        }
        *until = now.max(*until) + count * self.interval;
        Ok(debt(*until))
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
        });
    }

    fn limit(rates: &Rates, requests_per_second: u32, bytes_per_second: u64) {
        rates.set_tenant_rates(
            [(
                TenantId(7),
                TenantRates {
                    requests_per_second,
                    bytes_per_second,
                },
            )]
            .into(),
        );
    }

    fn unlimited() -> (Rates, Principal) {
        (
            Rates::new(RateLimits::default()),
            Principal::user("k", TenantId(7), "x"),
        )
    }

    #[test]
    fn batch_waits_for_its_keys_and_leaves_the_rest_as_debt() {
        for (keys, seconds, debt) in [(5, 0, None), (55, 4, Some(0)), (995, 20, Some(78))] {
            minikv_base::env::sim::run(1, async move {
                let ((rates, caller), began) = (unlimited(), clock::now());
                limit(&rates, 10, 0);
                let batch = || rates.take_batch(&caller, keys);
                let (first, second) = futures::future::join(batch(), batch()).await;
                assert_eq!((first.is_ok(), second.is_ok()), (true, debt.is_none()));
                assert_eq!(began.elapsed().as_secs(), seconds);
                assert_eq!(rates.take(&caller).err().map(|wait| wait.0.as_secs()), debt);
            });
        }
    }

    #[test]
    fn running_transfers_follow_their_limit() {
        let (rates, caller) = unlimited();
        let running =
            [&caller, Principal::nobody()].map(|who| rates.bandwidth(who, TenantId(7)).download);
        assert!(!Arc::ptr_eq(&running[0], &running[1]));
        for _ in 0..2 {
            rates.set_tenant_rates(BTreeMap::new());
            assert!(!running.iter().any(|limit| limit.is_limited()));
            limit(&rates, 0, 1 << 20);
            assert!(running.iter().all(|limit| limit.is_limited()));
        }
        drop(running);
        rates.set_tenant_rates(BTreeMap::new());
        assert!(rates.limits.read().is_empty());
    }

    #[test]
    fn admission_waits_for_the_bytes_that_were_read_before_it() {
        minikv_base::env::sim::run(1, async {
            let ((rates, caller), began) = (unlimited(), clock::now());
            limit(&rates, 0, 100_000);
            let limiter = crate::tenancy::admission::RequestLimiter::new(16);
            let slot = limiter.enter().await.unwrap();
            assert!(slot.upload_limit(950_000).is_none());
            let request = http::Request::put("/").extension(slot).body(());
            let (parts, ()) = request.unwrap().into_parts();
            let admitted = rates.admit(&parts, &caller, None, RequestCost::OneKey);
            assert_eq!((admitted.await, began.elapsed().as_secs()), (Ok(()), 8));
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
