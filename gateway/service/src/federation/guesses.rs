//! Limits guesses of LDAP passwords, because many directories have no lockout policy. No I/O.
//!
//! Always true: failures count against one user at one client address, so a stranger cannot lock a
//! user out elsewhere, and a misconfigured program does not affect other users.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use minikv_base::env::clock::Instant;

const MAX_FAILURES: u32 = 10;
/// Each failure is forgotten after this time, one after the other.
const PAUSE: Duration = Duration::from_secs(60);
const MAX_ENTRIES: usize = 10_000;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Guesser(Option<IpAddr>, String);

impl Guesser {
    pub fn new(address: Option<IpAddr>, dn: &str) -> Guesser {
        let network = address.map(|address| match address.to_canonical() {
            // One IPv6 client usually has a whole /64.
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address @ IpAddr::V4(_) => address,
        });
        Guesser(network, dn.to_owned())
    }
}

/// When each client's failures will all be forgotten.
#[derive(Default)]
pub(super) struct Guesses(BTreeMap<Guesser, Instant>);

impl Guesses {
    pub fn allows(&self, who: &Guesser, now: Instant) -> bool {
        let limit = now + PAUSE * (MAX_FAILURES - 1);
        self.0.get(who).is_none_or(|until| *until <= limit)
    }

    pub(crate) fn record_failure(&mut self, who: Guesser, now: Instant) {
        let until = self.0.entry(who).or_insert(now);
        *until = now.max(*until) + PAUSE;
        if self.0.len() > MAX_ENTRIES {
            let soonest = self.0.values().min().copied();
            self.0
                .retain(|_, until| *until > now && Some(*until) != soonest);
        }
    }
}

#[cfg(test)]
mod tests {
    use minikv_base::env::clock;

    use super::*;

    #[tokio::test]
    async fn failures_delay_only_the_same_user_on_the_same_network() {
        let from = |address: &str, dn| Guesser::new(address.parse().ok(), dn);
        let (mut guesses, now) = (Guesses::default(), clock::now());
        let ann = from("2001:db8::1", "cn=ann");
        for _ in 0..MAX_FAILURES {
            assert!(guesses.allows(&ann, now));
            guesses.record_failure(ann.clone(), now);
        }
        assert!(!guesses.allows(&from("2001:db8::2", "cn=ann"), now));
        assert!(guesses.allows(&from("2001:db8:1::1", "cn=ann"), now));
        assert!(guesses.allows(&from("2001:db8::1", "cn=bob"), now));
        assert!(guesses.allows(&ann, now + PAUSE));
        guesses.record_failure(ann.clone(), now + PAUSE);
        assert!(!guesses.allows(&ann, now + PAUSE));
    }
}
