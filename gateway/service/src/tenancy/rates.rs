//! Request rate limits per access key and per tenant.
//!
//! Always true:
//! * a caller that was idle for a second may send a burst of one second's requests, and never more;
//! * unsigned requests belong to no key or tenant, and are not counted.
//!
//! Each server counts separately. Behind a load balancer, a limit of 100 on three servers is
//! effectively 300.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::TenantId;
use minikv_model::auth::principal::{Principal, PrincipalRole};
use parking_lot::Mutex;

const SECOND: u64 = 1_000_000_000;

/// Requests per second. 0 means unlimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RateLimits {
    pub of_key: u32,
    pub of_tenant: u32,
}

pub struct Rates {
    keys: Rate<Arc<str>>,
    tenants: Rate<TenantId>,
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
        }
    }

    /// Counts a request from this caller, or rejects it.
    pub fn take(&self, caller: &Principal) -> Result<(), RateLimited> {
        if (self.keys.interval == 0 && self.tenants.interval == 0)
            || caller.role == PrincipalRole::Nobody
        {
            return Ok(());
        }
        let now = clock::now().nanos();
        self.keys.take(&caller.access_key, now)?;
        self.tenants.take(&caller.tenant, now)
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
