//! Request IDs for responses and logs.
//!
//! Always true: a process does not repeat an ID within 2^64 requests, and each process starts at a
//! random one.

use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use minikv_base::env::random;
use minikv_base::steps;

/// `x-amz-request-id`: 16 uppercase hex digits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestId(u64);

static COUNTER: AtomicU64 = AtomicU64::new(0);
static START: OnceLock<(u64, u64)> = OnceLock::new();

fn start() -> (u64, u64) {
    *START.get_or_init(|| (random::u64(), random::u64()))
}

impl RequestId {
    /// A counter, mixed so that ids look random.
    pub fn next() -> RequestId {
        let number = COUNTER
            .fetch_add(1, Ordering::Relaxed)
            .wrapping_add(start().0);
        // The splitmix64 finalizer. It is a bijection, so IDs stay distinct.
        let mixed = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        RequestId(mixed ^ (mixed >> 31))
    }

    /// Assigns an ID to the current request. The ID can later be used to look up what happened to
    /// the request.
    pub fn of_request() -> RequestId {
        let id = RequestId::next();
        steps::number(id.0);
        id
    }

    /// `x-amz-id-2`, which also identifies the process.
    pub(crate) fn host_id(self) -> String {
        let mut bytes = [0; 24];
        bytes[..8].copy_from_slice(&start().1.to_be_bytes());
        bytes[8..16].copy_from_slice(&start().0.to_be_bytes());
        bytes[16..].copy_from_slice(&self.0.to_be_bytes());
        BASE64.encode(bytes)
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016X}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_16_upper_case_hex_digits_and_distinct() {
        let ids: std::collections::BTreeSet<String> =
            (0..1_000).map(|_| RequestId::next().to_string()).collect();
        assert_eq!(ids.len(), 1_000);
        assert!(ids.iter().all(|id| {
            id.len() == 16
                && id
                    .bytes()
                    .all(|b| b.is_ascii_digit() || (b'A'..=b'F').contains(&b))
        }));
    }
}
