//! The simulated network: each message is independently delayed, lost or duplicated.
//!
//! ```text
//!   node 1 ── send ──> lost? duplicated? ── delay, perhaps a long one ──> inbox of node 2, by time ── cut? ── receive
//! ```
//! Always true:
//! * any message may overtake any other, except while both are queued on a slow link (`link`);
//! * the same seed and the same messages give the same deliveries, because the network has its own
//!   random number generator;
//! * a cut is one-way, and also drops messages that were sent earlier and arrive during the cut;
//! * a message outlives its sender and reaches whichever process is listening when it arrives, even
//!   after a restart.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::net::{Net, NotSent, TrafficClass};
use minikv_base::env::sim::{Timer, virtual_time};
use minikv_base::env::task::race;
use minikv_base::env::transit::Transit;
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::sync::Notify;

use crate::link::{Link, LinkConditions, Queued};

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
    /// The links that have had conditions of their own, by their lower and higher node.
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

    /// Sets the conditions from `from` to `to`, which apply in addition to those of the network.
    pub fn set_link(&self, from: u64, to: u64, conditions: LinkConditions) {
        let ((key, direction), mut state) = (link_key(from, to), self.shared.state.lock());
        state.advance_links();
        state.links.entry(key).or_default().directions[direction].conditions = conditions;
    }

    /// Undoes all calls of `set_link`.
    pub fn clear_links(&self) {
        let mut state = self.shared.state.lock();
        state.advance_links();
        for direction in state
            .links
            .values_mut()
            .flat_map(|link| &mut link.directions)
        {
            direction.conditions = LinkConditions::default();
        }
    }

    /// The bytes of all long messages that links have carried since `set_link`.
    pub fn carried(&self) -> u64 {
        let mut state = self.shared.state.lock();
        state.advance_links();
        let links = state.links.values();
        links
            .map(|link| link.transit(TrafficClass::Bulk, now()).bytes)
            .sum()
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
        self.shared.state.lock().deliver(from, to, message, now());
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

    /// Forwards the messages that have left their links by now.
    fn advance_links(&mut self) {
        let mut departures = Vec::new();
        for (&(low, high), link) in &mut self.links {
            while let Some(departure) = link.next_departure(now(), &mut self.rng) {
                departures.push(([(low, high), (high, low)][departure.direction], departure));
            }
        }
        for ((from, to), departure) in departures {
            self.forward(from, to, departure.message, departure.arrives_at);
        }
    }

    /// When `advance_links` next has work on a link to this node.
    fn next_turn_to(&self, node: u64) -> Option<u64> {
        let turns = self.links.iter().filter_map(|(&(low, high), link)| {
            let direction = [high, low].iter().position(|to| *to == node)?;
            Some(link.directions[direction].next_turn()?.0)
        });
        turns.min()
    }

    /// Delivers a message once, twice or not at all.
    fn forward(&mut self, from: u64, to: u64, message: Bytes, earliest: u64) {
        let conditions = self.conditions;
        if self.happens(conditions.doubled) {
            self.deliver(from, to, message.clone(), earliest);
        }
        if !self.happens(conditions.lost) {
            self.deliver(from, to, message, earliest);
        }
    }

    fn deliver(&mut self, from: u64, to: u64, message: Bytes, earliest: u64) {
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
        let arrival = (earliest + takes, self.next);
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

impl Port {
    fn enqueue(&self, to: u64, lane: TrafficClass, message: Bytes, wanted: Option<Weak<()>>) {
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
            return;
        }
        let (key, direction) = link_key(self.node, to);
        let Some(link) = state.links.get_mut(&key) else {
            return state.forward(self.node, to, message, now());
        };
        let since = now();
        link.directions[direction].push(
            lane,
            Queued {
                message,
                wanted,
                since,
            },
        );
        state.advance_links();
        // The receiver advances the link from now on.
        state.listeners.entry(to).or_default().added.notify_one();
    }
}

impl Net for Port {
    fn send(&self, to: u64, lane: TrafficClass, message: Bytes) -> Result<(), NotSent> {
        self.enqueue(to, lane, message, None);
        Ok(())
    }

    fn send_while_wanted(
        &self,
        to: u64,
        lane: TrafficClass,
        (head, tail): (Bytes, Bytes),
        wanted: Weak<()>,
    ) -> Result<(), NotSent> {
        self.enqueue(to, lane, [head, tail].concat().into(), Some(wanted));
        Ok(())
    }

    fn transit(&self, peer: u64, lane: TrafficClass) -> Transit {
        let mut state = self.shared.state.lock();
        state.advance_links();
        let link = state.links.get(&link_key(self.node, peer).0);
        link.map_or_else(Transit::default, |link| link.transit(lane, now()))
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
                let next_turn = {
                    let mut state = self.shared.state.lock();
                    state.advance_links();
                    state.next_turn_to(self.node)
                };
                let next = {
                    let mut arriving = self.inbox.arriving.lock();
                    match arriving.first_entry() {
                        Some(first) if first.key().0 <= now() => Ok(first.remove()),
                        Some(first) => Err(next_turn.into_iter().chain([first.key().0]).min()),
                        None => Err(next_turn),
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
                        race(added, arrived).await;
                    }
                    Err(None) => added.await,
                }
            }
        })
    }
}
