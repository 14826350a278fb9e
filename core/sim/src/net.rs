//! The simulated network: each message is independently delayed, lost or duplicated.
//!
//! ```text
//!   node 1 ── send ──> lost? duplicated? ── delay, perhaps a long one ──> inbox of node 2, by time ── cut? ── receive
//! ```
//! Always true:
//! * any message may overtake any other, except on a link with a rate (`link`);
//! * the same seed and the same messages give the same deliveries, because the network has its own
//!   random number generator;
//! * a cut is one-way, and also drops messages that were sent earlier and arrive during the cut;
//! * a message outlives its sender and reaches whichever process is listening when it arrives, even
//!   after a restart.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::net::{Net, NotSent, TrafficClass};
use minikv_base::env::sim::{Timer, virtual_time};
use minikv_base::env::transit::Transit;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::sync::Notify;

use crate::link::Link;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NetworkConditions {
    /// The minimum and maximum delay, uniformly distributed.
    pub delay: (Duration, Duration),
    /// Lost messages per million.
    pub lost: u32,
    /// Duplicated messages per million.
    pub doubled: u32,
    /// The number of messages (or duplicates) per million that are delayed by up to `stray_for`,
    /// which is longer than any sender waits.
    pub strays: u32,
    pub stray_for: Duration,
}

impl Default for NetworkConditions {
    /// A local network without losses.
    fn default() -> NetworkConditions {
        NetworkConditions {
            delay: (Duration::from_micros(50), Duration::from_micros(300)),
            lost: 0,
            doubled: 0,
            strays: 0,
            stray_for: Duration::from_secs(20),
        }
    }
}

/// A message that was just sent, for a test that watches the network.
#[derive(Clone, Copy, Debug)]
pub struct SentMessage<'a> {
    pub from: u64,
    pub to: u64,
    pub message: &'a Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Delivery {
    /// Delivered according to the network's conditions.
    Normal,
    /// Not delivered. The test may forward the message later (`deliver`).
    Held,
}

type Tap = Box<dyn FnMut(SentMessage<'_>) -> Delivery + Send>;

/// The network between all nodes of a simulation.
#[derive(Clone)]
pub struct SimNet {
    shared: Arc<Shared>,
}

struct Shared {
    state: Mutex<State>,
    tap: Mutex<Option<Tap>>,
}

struct State {
    rng: SmallRng,
    conditions: NetworkConditions,
    /// The links that are cut, as (from, to).
    cuts: BTreeSet<(u64, u64)>,
    /// The links that have had a rate, by their lower and higher node.
    links: BTreeMap<(u64, u64), Link>,
    listeners: BTreeMap<u64, Arc<Inbox>>,
    next: u64,
    sent: u64,
}

/// Messages on their way to one node.
#[derive(Default)]
struct Inbox {
    /// Pending (sender, message) pairs, keyed by arrival time in virtual nanoseconds and then by
    /// message number.
    arriving: Mutex<BTreeMap<(u64, u64), (u64, Bytes)>>,
    added: Notify,
    /// Peers whose processes have ended.
    refusals: Mutex<VecDeque<u64>>,
    refused: Notify,
}

fn now() -> u64 {
    virtual_time().as_nanos() as u64
}

/// The key of the link between two nodes, and the direction on it.
fn link_key(from: u64, to: u64) -> ((u64, u64), usize) {
    ((from.min(to), from.max(to)), usize::from(from > to))
}

impl SimNet {
    pub fn new(seed: u64) -> SimNet {
        let state = State {
            rng: SmallRng::seed_from_u64(seed ^ 0x6e65_7477_6f72_6b00),
            conditions: NetworkConditions::default(),
            cuts: BTreeSet::new(),
            links: BTreeMap::new(),
            listeners: BTreeMap::new(),
            next: 0,
            sent: 0,
        };
        SimNet {
            shared: Arc::new(Shared {
                state: Mutex::new(state),
                tap: Mutex::default(),
            }),
        }
    }

    /// The connection of node `node`. After a restart, the new connection receives the messages
    /// that are still in flight.
    pub fn of(&self, node: u64) -> Arc<dyn Net> {
        let mut state = self.shared.state.lock();
        let inbox = state.listeners.entry(node).or_default().clone();
        inbox.refusals.lock().clear();
        Arc::new(Port {
            node,
            shared: self.shared.clone(),
            inbox,
        })
    }

    /// Sets the conditions for messages that are sent from now on.
    pub fn set_conditions(&self, conditions: NetworkConditions) {
        self.shared.state.lock().conditions = conditions;
    }

    /// Limits the rate from `from` to `to`. 0 is unlimited.
    #[doc(hidden)]
    pub fn set_rate(&self, from: u64, to: u64, mbit_per_second: u64) {
        let ((key, direction), mut state) = (link_key(from, to), self.shared.state.lock());
        state.links.entry(key).or_default().rates[direction] = mbit_per_second * 1_000_000;
    }

    /// The bytes of all long messages that were sent on links after `set_rate`.
    #[doc(hidden)]
    pub fn carried(&self) -> u64 {
        let state = self.shared.state.lock();
        state.links.values().flat_map(|link| link.carried).sum()
    }

    /// Drops all messages from `from` to `to` until `clear_cuts` is called.
    pub fn cut(&self, from: u64, to: u64) {
        self.shared.state.lock().cuts.insert((from, to));
    }

    pub fn clear_cuts(&self) {
        self.shared.state.lock().cuts.clear();
    }

    /// Tells every node that can reach `node` that its port refuses connections.
    pub fn refuse(&self, node: u64) {
        let state = self.shared.state.lock();
        for (other, inbox) in &state.listeners {
            if *other != node && !state.cuts.contains(&(node, *other)) {
                inbox.refusals.lock().push_back(node);
                inbox.refused.notify_one();
            }
        }
    }

    /// Forwards a message that was held.
    pub fn deliver(&self, from: u64, to: u64, message: Bytes) {
        self.shared.state.lock().deliver(from, to, message, 0);
    }

    /// Number of messages sent so far.
    pub fn sent(&self) -> u64 {
        self.shared.state.lock().sent
    }

    /// Calls `tap` for every message that is sent. It decides whether the message is delivered.
    pub fn tap(&self, tap: impl FnMut(SentMessage<'_>) -> Delivery + Send + 'static) {
        *self.shared.tap.lock() = Some(Box::new(tap));
    }
}

impl State {
    fn happens(&mut self, of_a_million: u32) -> bool {
        of_a_million > 0 && self.rng.next_u32() % 1_000_000 < of_a_million
    }

    fn between(&mut self, from: Duration, to: Duration) -> u64 {
        let (from, to) = (from.as_nanos() as u64, to.as_nanos() as u64);
        from + self.rng.next_u64() % (to.saturating_sub(from) + 1)
    }

    /// The message leaves after `queued` nanoseconds.
    fn deliver(&mut self, from: u64, to: u64, message: Bytes, queued: u64) {
        let NetworkConditions {
            delay,
            stray_for,
            strays,
            ..
        } = self.conditions;
        let takes = match self.happens(strays) {
            true => self.between(Duration::from_secs(1), stray_for),
            false => self.between(delay.0, delay.1),
        };
        self.next += 1;
        let arrival = (now() + queued + takes, self.next);
        let inbox = self.listeners.entry(to).or_default();
        inbox.arriving.lock().insert(arrival, (from, message));
        inbox.added.notify_one();
    }
}

/// The connection of one node.
struct Port {
    node: u64,
    shared: Arc<Shared>,
    inbox: Arc<Inbox>,
}

impl Net for Port {
    fn send(&self, to: u64, lane: TrafficClass, message: Bytes) -> Result<(), NotSent> {
        let delivery = match &mut *self.shared.tap.lock() {
            Some(tap) => tap(SentMessage {
                from: self.node,
                to,
                message: &message,
            }),
            None => Delivery::Normal,
        };
        let mut state = self.shared.state.lock();
        state.sent += 1;
        if delivery == Delivery::Held {
            return Ok(());
        }
        let (key, direction) = link_key(self.node, to);
        let link = state.links.get_mut(&key);
        let queued = link.map_or(0, |link| link.queue(now(), direction, lane, message.len()));
        let conditions = state.conditions;
        if state.happens(conditions.doubled) {
            state.deliver(self.node, to, message.clone(), queued);
        }
        if !state.happens(conditions.lost) {
            state.deliver(self.node, to, message, queued);
        }
        Ok(())
    }

    fn transit(&self, peer: u64, lane: TrafficClass) -> Transit {
        let state = self.shared.state.lock();
        let link = state.links.get(&link_key(self.node, peer).0);
        link.filter(|_| lane != TrafficClass::Urgent)
            .map_or_else(Transit::default, |link| link.transit(now()))
    }

    fn refusal(&self) -> BoxFuture<'_, u64> {
        Box::pin(async move {
            loop {
                let refused = self.inbox.refused.notified();
                let next = self.inbox.refusals.lock().pop_front();
                match next {
                    Some(node) => return node,
                    None => refused.await,
                }
            }
        })
    }

    fn receive(&self) -> BoxFuture<'_, (u64, Bytes)> {
        Box::pin(async move {
            loop {
                let added = self.inbox.added.notified();
                let next = {
                    let mut arriving = self.inbox.arriving.lock();
                    match arriving.first_entry() {
                        Some(first) if first.key().0 <= now() => Ok(first.remove()),
                        Some(first) => Err(Some(first.key().0)),
                        None => Err(None),
                    }
                };
                match next {
                    Ok((from, message)) => {
                        let is_cut = self.shared.state.lock().cuts.contains(&(from, self.node));
                        if !is_cut {
                            return (from, message);
                        }
                    }
                    Err(Some(at)) => {
                        // Use the simulation's clock, because a node's clock may drift.
                        let wait = Duration::from_nanos(at - now().min(at));
                        let arrived = Timer::after(wait);
                        futures::future::select(std::pin::pin!(added), arrived).await;
                    }
                    Err(None) => added.await,
                }
            }
        })
    }
}
