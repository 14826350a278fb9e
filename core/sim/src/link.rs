//! A simulated link between two nodes, with a rate, a delay and stalls.
//!
//! ```text
//!   urgent ── queue ─┐
//!   log ───── queue ─┼── in turn, 16 KiB at a time ── rate ── delay ──>       the same in the other direction
//!   bulk ──── queue ─┘
//! ```
//! Always true:
//! * the messages of a traffic class wait behind each other, as on a connection;
//! * a stall, like that of a lost packet, holds up only one traffic class.

use std::collections::VecDeque;
use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::net::TrafficClass;
use minikv_base::env::transit::Transit;
use rand::Rng;
use rand::rngs::SmallRng;

/// What a connection sends in one turn. As on the real network, a shorter message does not make the
/// link count as busy.
const TURN_BYTES: usize = 16 << 10;
/// TCP's shortest wait before it resends a packet, in addition to the round trip.
const MIN_STALL: Duration = Duration::from_millis(200);

/// One direction of a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LinkConditions {
    /// 0 is unlimited.
    pub mbit_per_second: u64,
    pub delay: Duration,
    /// The turns per million that end in a stall.
    pub stalls: u32,
}

pub(crate) struct Queued {
    pub message: Bytes,
    /// See `Net::send_while_wanted`.
    pub wanted: Option<Weak<()>>,
    pub since: u64,
}

/// Times are in virtual nanoseconds.
#[derive(Default)]
struct Connection {
    queue: VecDeque<Queued>,
    /// The bytes of the first message that have left.
    sent: usize,
    ready_at: u64,
}

#[derive(Default)]
pub(crate) struct Direction {
    pub conditions: LinkConditions,
    connections: [Connection; 3],
    free_at: u64,
}

impl Direction {
    pub(crate) fn push(&mut self, lane: TrafficClass, queued: Queued) {
        self.connections[lane as usize].queue.push_back(queued);
    }

    /// When the next turn begins, and for which class. The one that has waited longest goes first.
    pub(crate) fn next_turn(&self) -> Option<(u64, TrafficClass)> {
        let waiting = TrafficClass::ALL.into_iter().filter_map(|lane| {
            let connection = &self.connections[lane as usize];
            Some((
                connection.queue.front()?.since.max(connection.ready_at),
                lane,
            ))
        });
        waiting
            .min()
            .map(|(since, lane)| (since.max(self.free_at), lane))
    }
}

#[derive(Default)]
struct Meter {
    /// The busy time up to `busy_until`.
    busy: u64,
    busy_until: u64,
    bytes: u64,
}

impl Meter {
    fn add(&mut self, from: u64, to: u64, bytes: usize) {
        self.busy += to.saturating_sub(from.max(self.busy_until));
        self.busy_until = self.busy_until.max(to);
        self.bytes += bytes as u64;
    }
}

/// A message that has left.
pub(crate) struct Departure {
    pub direction: usize,
    pub message: Bytes,
    pub arrives_at: u64,
}

#[derive(Default)]
pub(crate) struct Link {
    /// From the node with the lower ID, and from the other.
    pub directions: [Direction; 2],
    /// By traffic class.
    meters: [Meter; 3],
}

impl Link {
    /// Runs the turns that have begun by `now`, until a message has left.
    pub(crate) fn next_departure(&mut self, now: u64, rng: &mut SmallRng) -> Option<Departure> {
        loop {
            let turns = (0..2).filter_map(|at| Some((self.directions[at].next_turn()?, at)));
            let ((start, lane), direction) = turns.min().filter(|((start, _), _)| *start <= now)?;
            if let Some(departure) = self.run_turn(direction, lane, start, rng) {
                return Some(departure);
            }
        }
    }

    fn run_turn(
        &mut self,
        direction: usize,
        lane: TrafficClass,
        start: u64,
        rng: &mut SmallRng,
    ) -> Option<Departure> {
        let Direction {
            conditions,
            connections,
            free_at,
        } = &mut self.directions[direction];
        let connection = &mut connections[lane as usize];
        let Queued {
            message, wanted, ..
        } = connection.queue.front()?;
        if connection.sent == 0
            && wanted
                .as_ref()
                .is_some_and(|wanted| wanted.strong_count() == 0)
        {
            connection.queue.pop_front();
            return None;
        }
        let (len, delay) = (message.len(), conditions.delay.as_nanos() as u64);
        let bytes = (len - connection.sent).min(TURN_BYTES);
        *free_at = start
            + (bytes as u64 * 8_000)
                .checked_div(conditions.mbit_per_second)
                .unwrap_or(0);
        connection.ready_at = *free_at;
        if conditions.stalls > 0 && rng.next_u32() % 1_000_000 < conditions.stalls {
            connection.ready_at += MIN_STALL.as_nanos() as u64 + 2 * delay;
        }
        if len >= TURN_BYTES && lane != TrafficClass::Urgent {
            // `Bulk` includes `Log`.
            for meter in &mut self.meters[lane as usize..] {
                meter.add(start, connection.ready_at, bytes);
            }
        }
        connection.sent += bytes;
        if connection.sent < len {
            return None;
        }
        connection.sent = 0;
        Some(Departure {
            direction,
            message: connection.queue.pop_front()?.message,
            arrives_at: connection.ready_at + delay,
        })
    }

    pub(crate) fn transit(&self, lane: TrafficClass, now: u64) -> Transit {
        let meter = &self.meters[lane as usize];
        Transit {
            time: Duration::from_nanos(meter.busy - meter.busy_until.saturating_sub(now)),
            bytes: meter.bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    /// The length and the arrival in milliseconds of each message, on a link of 8 Mbit/s and 10 ms.
    fn arrivals(stalls: u32, messages: &[(TrafficClass, usize, bool)]) -> Vec<(usize, u64)> {
        let (mut link, mut rng) = (Link::default(), SmallRng::seed_from_u64(1));
        let (mbit_per_second, delay) = (8, Duration::from_millis(10));
        link.directions[0].conditions = LinkConditions {
            mbit_per_second,
            delay,
            stalls,
        };
        for &(lane, len, is_abandoned) in messages {
            let (message, wanted) = (vec![0; len].into(), is_abandoned.then(Weak::new));
            link.directions[0].push(
                lane,
                Queued {
                    message,
                    wanted,
                    since: 0,
                },
            );
        }
        let departures = std::iter::from_fn(|| link.next_departure(u64::MAX, &mut rng));
        departures
            .map(|it| (it.message.len(), it.arrives_at / 1_000_000))
            .collect()
    }

    #[test]
    fn message_waits_only_behind_wanted_messages_of_its_class() {
        use TrafficClass::{Bulk, Log};
        let messages = [
            (Log, 1_000_000, false),
            (Log, 500_000, true),
            (Log, 2_000, false),
            (Bulk, 1_000, false),
        ];
        assert_eq!(
            arrivals(0, &messages),
            [(1_000, 27), (1_000_000, 1_011), (2_000, 1_013)]
        );
    }

    #[test]
    fn stall_delays_the_following_messages_too() {
        let messages = [(TrafficClass::Log, 1_000, false); 2];
        assert_eq!(arrivals(1_000_000, &messages), [(1_000, 231), (1_000, 452)]);
    }
}
