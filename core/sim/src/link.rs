//! A simulated link of limited rate between two nodes.
//!
//! Always true: in each direction, long messages wait behind each other, as on a connection. Urgent and
//! short messages overtake them, as they do on a connection of their own.

use std::time::Duration;

use minikv_base::env::net::TrafficClass;
use minikv_base::env::transit::Transit;

/// A shorter message takes no time.
const LONG: usize = 16 << 10;

/// Times are in virtual nanoseconds. The direction is 0 from the node with the lower ID, and 1 from the other.
#[derive(Default)]
pub(crate) struct Link {
    /// In bits per second, by direction. 0: unlimited.
    pub rates: [u64; 2],
    /// The bytes of long messages, by direction.
    pub carried: [u64; 2],
    /// When the last message will have left, by direction.
    free_at: [u64; 2],
    /// The busy time up to the later of those.
    busy: u64,
}

impl Link {
    /// Returns how long the message needs to leave.
    pub(crate) fn queue(
        &mut self,
        now: u64,
        direction: usize,
        lane: TrafficClass,
        len: usize,
    ) -> u64 {
        if lane == TrafficClass::Urgent || len < LONG {
            return 0;
        }
        self.carried[direction] += len as u64;
        let Some(takes) = (len as u64 * 8_000_000_000).checked_div(self.rates[direction]) else {
            return 0;
        };
        let idle_at = self.idle_at(now);
        self.free_at[direction] = self.free_at[direction].max(now) + takes;
        self.busy += self.idle_at(now) - idle_at;
        self.free_at[direction] - now
    }

    fn idle_at(&self, now: u64) -> u64 {
        self.free_at.into_iter().fold(now, u64::max)
    }

    pub(crate) fn transit(&self, now: u64) -> Transit {
        Transit {
            time: Duration::from_nanos(self.busy - (self.idle_at(now) - now)),
            bytes: self.carried.iter().sum(),
        }
    }
}
