//! The storm: the phase of a simulation in which faults are injected, in sequence and sometimes
//! concurrently.
//!
//! Always true: the seed determines every fault. The strings passed to `Rng::named` are part of a
//! seed's meaning.

use std::time::Duration;

use minikv_base::env::{clock, task};
use minikv_sim::{Fault as DiskFault, Latency, NetworkConditions, OpKind, PowerCut, SimNet};

use super::faults::{ALL, Fault, Faults, TRIGGERED};
use super::nodes::{Nodes, crash_choice, usual_latency};
use super::raft_events::{RaftEvent, RaftEvents};
use super::rare_states::RareState;
use super::request_steps::{Hold, ProtocolStep, RequestSteps, StepProgress};
use super::trace::{Trace, now};
use super::triggered_faults::{Quiet, TriggeredFault};
use super::{disks, links};
use crate::lost_files::lose;
use crate::rng::Rng;

/// In parts per million.
const MAX_DRIFT: u32 = 100_000;
/// Enough time for every node to request boot confirmation from all others, and for an old copy of
/// a disk to be rejected.
const EXCHANGE_TIME: Duration = Duration::from_millis(2_500);

pub struct Storm {
    pub nodes: Nodes,
    pub net: SimNet,
    pub trace: Trace,
    pub faults: Faults,
    pub seed: u64,
    /// Choices for the current fault.
    pub rng: Rng,
    pub raft_events: RaftEvents,
    /// The node whose disk has flipped bits.
    pub damaged: Option<u64>,
    pub conditions: NetworkConditions,
    pub request_steps: RequestSteps,
    pub quiet: Quiet,
}

impl Storm {
    /// Injects faults for this long. Some outlast the call; see `end`.
    pub async fn run(&mut self, how_long: Duration) {
        // Membership changes are made by the operator.
        let all = self.faults.0.keys();
        if all.filter(|kind| **kind != Fault::Membership).count() == 0 {
            clock::sleep(how_long).await;
            return;
        }
        let until = now() + how_long.as_nanos() as u64;
        for turn in 0.. {
            if now() >= until {
                return;
            }
            let mut rng = Rng::named(self.seed, &format!("storm, turn {turn}"));
            let pause = match rng.percent(30) {
                true => rng.below(100),
                false => 200 + rng.below(2_500),
            };
            clock::sleep(Duration::from_millis(pause)).await;
            // A triggered fault waits in the background, alongside the other fault.
            if rng.percent(50) {
                self.next_fault(turn, true).await;
            }
            self.next_fault(turn, false).await;
            // Crashed nodes start again sooner or later.
            for node in 1..=self.nodes.count() {
                if !self.nodes.is_alive(node) && rng.percent(50) {
                    self.nodes.start(node);
                }
            }
            if rng.percent(35) {
                self.restore_network();
            }
        }
    }

    /// Injects the fault for this turn. Each fault draws as many numbers as its weight, and the
    /// highest wins. A new fault therefore takes some turns from the others and changes nothing
    /// else in a seed.
    async fn next_fault(&mut self, turn: u32, triggered: bool) {
        let takes_part = ALL.iter().filter(|(_, fault)| {
            let is_mine = *fault != Fault::Membership && self.faults.has(*fault);
            is_mine && TRIGGERED.contains(fault) == triggered
        });
        let draw = |name: &str, fault: Fault| {
            let mut rng = Rng::named(self.seed, &format!("storm, turn {turn}: {name}"));
            (0..self.faults.weight(fault)).map(|_| rng.next_u64()).max()
        };
        if let Some((name, fault)) = takes_part.max_by_key(|(name, fault)| draw(name, *fault)) {
            self.rng = Rng::named(self.seed, &format!("storm, turn {turn}: how {name}"));
            self.bring(*fault).await;
        }
    }

    pub(super) fn restore_network(&mut self) {
        self.net.clear_cuts();
        self.net.clear_links();
        self.conditions = NetworkConditions::default();
        self.net.set_conditions(self.conditions);
        self.trace.say("the network works again");
    }

    /// Ends all faults. Damaged bytes stay damaged.
    pub fn end(&mut self) {
        self.silence_triggered_faults();
        self.restore_network();
        self.nodes.resume_all();
        self.nodes.end_disk_faults();
        for node in 1..=self.nodes.count() {
            self.nodes.start(node);
        }
        self.trace.say("the faults have ended");
    }

    /// Stops triggered faults and ends all message holds.
    pub(super) fn silence_triggered_faults(&self) {
        self.quiet.set(true);
        self.request_steps.release_all();
    }

    pub(super) fn any_node(&mut self) -> u64 {
        1 + self.rng.below(self.nodes.count())
    }

    /// Picks a leader half of the time, since that is where most can go wrong.
    fn victim(&mut self) -> u64 {
        let any = self.any_node();
        match self.rng.percent(50) {
            true => self.nodes.leader(self.rng.below(3) as u16).unwrap_or(any),
            false => any,
        }
    }

    async fn bring(&mut self, fault: Fault) {
        match fault {
            Fault::Kill => {
                let node = self.victim();
                self.crash(node, false).await;
            }
            Fault::Power => {
                let node = self.victim();
                self.crash(node, true).await;
            }
            Fault::PowerAll => {
                for node in 1..=self.nodes.count() {
                    let keeps = crash_choice(&mut self.rng);
                    if self.nodes.is_alive(node) {
                        self.nodes.crash(node, keeps.as_ref());
                    }
                }
            }
            Fault::Pause => {
                let node = self.victim();
                let how_long = match self.rng.percent(70) {
                    true => 100 + self.rng.below(2_000),
                    false => 3_000 + self.rng.below(5_000),
                };
                self.nodes.pause(node, Duration::from_millis(how_long));
            }
            Fault::Partition => {
                let side: Vec<u64> = (1..=self.nodes.count())
                    .filter(|_| self.rng.percent(50))
                    .collect();
                // A node that reaches both sides may vote on one and serve on the other.
                let bridge = self.any_node();
                let bridge = self.rng.percent(35).then_some(bridge);
                self.trace.say(format!(
                    "the network is partitioned around {side:?}, except for {bridge:?}"
                ));
                for one in 1..=self.nodes.count() {
                    for other in 1..=self.nodes.count() {
                        let is_bridge = bridge == Some(one) || bridge == Some(other);
                        if side.contains(&one) != side.contains(&other) && !is_bridge {
                            self.net.cut(one, other);
                        }
                    }
                }
            }
            Fault::OneWay => {
                let (from, to) = (self.any_node(), self.any_node());
                self.trace
                    .say(format!("nothing gets from node {from} to node {to}"));
                self.net.cut(from, to);
            }
            Fault::Isolate => {
                let node = self.victim();
                let (out, into) = match self.rng.below(3) {
                    0 => (true, true),
                    1 => (true, false),
                    _ => (false, true),
                };
                self.trace
                    .say(format!("node {node} is cut off (out {out}, in {into})"));
                for other in 1..=self.nodes.count() {
                    if out {
                        self.net.cut(node, other);
                    }
                    if into {
                        self.net.cut(other, node);
                    }
                }
            }
            Fault::Delay => {
                let longest = Duration::from_millis(1 + self.rng.below(400));
                self.trace.say(format!("messages take up to {longest:?}"));
                self.conditions.delay = (Duration::from_micros(50), longest);
                self.net.set_conditions(self.conditions);
            }
            Fault::Lose => {
                let lost = (1 + self.rng.below(200_000)) as u32;
                self.trace
                    .say(format!("{lost} of a million messages get lost"));
                self.conditions.lost = lost;
                self.net.set_conditions(self.conditions);
            }
            Fault::Double => {
                let doubled = (1 + self.rng.below(300_000)) as u32;
                let strays = (1 + self.rng.below(50_000)) as u32;
                self.trace.say(format!(
                    "{doubled} of a million messages come twice, {strays} late"
                ));
                let delay = self.conditions.delay.1.max(Duration::from_millis(20));
                self.conditions.delay = (Duration::from_micros(50), delay);
                (self.conditions.doubled, self.conditions.strays) = (doubled, strays);
                self.net.set_conditions(self.conditions);
            }
            Fault::SlowDisk => {
                let node = self.victim();
                let slowest = Duration::from_millis(1 + self.rng.below(700));
                let (latency, what) = match self.rng.percent(60) {
                    true => {
                        let latency = Latency {
                            write: usual_latency().write,
                            sync: (Duration::from_millis(1), slowest),
                        };
                        (latency, format!("takes up to {slowest:?} for an fsync"))
                    }
                    false => (usual_latency(), "is as fast as usual".to_owned()),
                };
                self.trace.say(format!("node {node}'s disk {what}"));
                self.nodes.set_latency(node, latency);
            }
            Fault::SlowLinks => {
                let drawn = links::slow_down(&self.net, self.nodes.count(), &mut self.rng);
                self.trace.say(format!("the links are slow: {drawn}"));
            }
            Fault::Drift => {
                let node = self.any_node();
                let drift = self.rng.below(2 * u64::from(MAX_DRIFT)) as i32 - MAX_DRIFT as i32;
                self.trace.say(format!(
                    "node {node}'s clocks will drift by {drift} millionths"
                ));
                self.nodes.set_drift(node, drift);
            }
            Fault::Rollback | Fault::Wipe | Fault::WipeHolder => self.lose_a_disk(fault).await,
            Fault::WallJump => {
                let node = self.any_node();
                let jump = self.rng.below(7_200_000) as i64 - 3_600_000;
                self.trace
                    .say(format!("node {node}'s wall clock is off by {jump} ms"));
                self.nodes.set_wall_offset_ms(node, jump);
            }
            Fault::Restore => self.restore_a_node().await,
            Fault::Clone => self.clone_a_node().await,
            Fault::WrongClock => self.set_wrong_clock(),
            Fault::ClocksAhead => self.set_all_clocks(),
            Fault::Aimed => self.crash_at_raft_event().await,
            Fault::Full => {
                let node = self.victim();
                let (left, how_long) = (self.rng.below(3 << 20), self.some_seconds());
                self.trace.say(format!(
                    "node {node}'s disk has {left} bytes left for {how_long:?}"
                ));
                self.nodes.fill(node, left, how_long);
            }
            Fault::Eio if Rng::named(self.seed, "eio at start").percent(25) => {
                self.restart_on_failing_disk();
            }
            Fault::Eio => {
                let node = self.victim();
                let mut rate = || self.rng.below(20_000) as u32;
                let faults = [OpKind::Read, OpKind::Write, OpKind::Sync, OpKind::SyncDir]
                    .map(|kind| (kind, rate(), DiskFault::Eio));
                self.fail_disk(node, &faults, "fails now and then");
            }
            Fault::Hang => {
                let node = self.victim();
                let hangs = [(OpKind::Sync, 1_000_000, DiskFault::Hang)];
                self.fail_disk(node, &hangs, "does not finish its fsyncs");
            }
            Fault::Rot => self.damage_disk(),
            Fault::LostFile => self.lose_a_file().await,
            Fault::Membership => {}
            Fault::Misdirected => {
                let node = self.victim();
                let Some(by) = disks::misdirection(&self.nodes.disk(node), &mut self.rng) else {
                    return;
                };
                let rate = (1 + self.rng.below(30_000)) as u32;
                let faults = [(OpKind::Read, rate, DiskFault::Misdirect(by))];
                self.fail_disk(node, &faults, "reads from elsewhere");
            }
            Fault::DriverDeath
            | Fault::DriverDelay
            | Fault::GatewayDeath
            | Fault::GatewayDelay
            | Fault::LeaderMoves
            | Fault::KillThenPower
            | Fault::FramesLost
            | Fault::LateReplies
            | Fault::FactsLate
            | Fault::DealsLate => {
                let triggered = TriggeredFault {
                    nodes: self.nodes.clone(),
                    net: self.net.clone(),
                    trace: self.trace.clone(),
                    request_steps: self.request_steps.clone(),
                    rng: self.rng.fork(),
                    quiet: self.quiet.clone(),
                };
                task::spawn(triggered.run(fault));
            }
        }
    }

    /// Usually under 6 seconds, at most 30.
    fn some_seconds(&mut self) -> Duration {
        Duration::from_millis(match self.rng.percent(75) {
            true => 500 + self.rng.below(5_000),
            false => 5_000 + self.rng.below(25_000),
        })
    }

    fn fail_disk(&mut self, node: u64, faults: &[(OpKind, u32, DiskFault)], what: &str) {
        // Startup trusts a single read of the log tail, so a misread there would lose entries.
        if self.nodes.running(node).is_none() {
            return;
        }
        let how_long = self.some_seconds();
        self.trace
            .say(format!("node {node}'s disk {what} for {how_long:?}"));
        self.nodes.fail_disk(node, faults, how_long);
    }

    /// Reads do not fail, for the reason given in `fail_disk`.
    fn restart_on_failing_disk(&mut self) {
        let node = self.victim();
        if self.nodes.running(node).is_none() {
            return;
        }
        let (rate, how_long) = (self.rng.below(50_000) as u32, self.some_seconds());
        let faults =
            [OpKind::Write, OpKind::Sync, OpKind::SyncDir].map(|kind| (kind, rate, DiskFault::Eio));
        self.nodes.crash(node, None);
        self.trace.say(format!(
            "node {node}'s disk fails some writes for {how_long:?}"
        ));
        self.nodes.fail_disk(node, &faults, how_long);
        self.nodes.start(node);
    }

    /// Whether the cluster began with fewer than three nodes, and a group may not have three replicas yet.
    fn may_lack_replicas(&self) -> bool {
        let may_lack = self.nodes.founders() < 3 && !self.has_three_copies();
        if may_lack {
            self.trace
                .say("no disk is harmed, because a group may lack replicas");
        }
        may_lack
    }

    /// The one node whose disk may be damaged: see `disks`.
    pub(super) fn node_to_damage(&mut self) -> Option<u64> {
        if !self.nodes.lost_disks().is_empty() || self.may_lack_replicas() {
            return None;
        }
        let any = self.any_node();
        Some(*self.damaged.get_or_insert(any))
    }

    async fn lose_a_file(&mut self) {
        let Some(node) = self.node_to_damage() else {
            return;
        };
        if self.nodes.is_alive(node) {
            self.nodes.crash(node, None);
        }
        let disk = self.nodes.disk(node);
        let Some((path, loss)) = disks::file_to_lose(&disk, node.is_multiple_of(2), &mut self.rng)
        else {
            return;
        };
        self.nodes.mark_damaged(node);
        // Another fault may crash the disk meanwhile.
        let outcome = clock::timeout(Duration::from_secs(1), lose(&disk, &path, loss)).await;
        let is_durable = matches!(outcome, Ok(Ok(())));
        self.trace.say(format!(
            "node {node} loses {}: {loss:?}, durable: {is_durable}",
            path.display()
        ));
    }

    fn damage_disk(&mut self) {
        let Some(node) = self.node_to_damage() else {
            return;
        };
        let rot = disks::ROTS[self.rng.below(disks::ROTS.len() as u64) as usize];
        let twin = node.is_multiple_of(2);
        let Some(what) = disks::rot(&self.nodes.disk(node), rot, twin, &mut self.rng) else {
            return;
        };
        self.nodes.mark_damaged(node);
        self.trace.say(format!("node {node}'s disk rots: {what}"));
        // The log is read at the start.
        let dies = match rot {
            disks::Rot::Log => 70,
            _ => 20,
        };
        if self.rng.percent(dies) && self.nodes.is_alive(node) {
            self.nodes.crash(node, None);
        }
    }

    async fn crash_at_raft_event(&mut self) {
        let events = [
            RaftEvent::Vote,
            RaftEvent::Vote,
            RaftEvent::Append,
            RaftEvent::Truncation,
        ];
        let event = events[self.rng.below(events.len() as u64) as usize];
        if event != RaftEvent::Append {
            // These need another leader first. After a pause the old one still believes that it leads.
            let leader = self.victim();
            let how_long = 500 + self.rng.below(2_000);
            self.nodes.pause(leader, Duration::from_millis(how_long));
        }
        let Some(sent) = self.raft_events.next(event, Duration::from_secs(4)).await else {
            return;
        };
        if !self.nodes.is_alive(sent.from) {
            return;
        }
        self.trace.say(format!(
            "{event:?} of node {} for node {}",
            sent.from, sent.to
        ));
        let keeps = match self.rng.percent(70) {
            true => PowerCut::None,
            false => PowerCut::Random(self.rng.next_u64()),
        };
        self.nodes.crash(sent.from, Some(&keeps));
        match event {
            RaftEvent::Vote => self.trace.reach(RareState::CrashAfterVote),
            RaftEvent::Truncation => self.trace.reach(RareState::CrashAfterTruncation),
            RaftEvent::Append => {}
        }
        // The node that got the response relies on it. Isolate it until the others have continued
        // without it.
        if self.rng.percent(50) {
            for other in 1..=self.nodes.count() {
                self.net.cut(sent.to, other);
                self.net.cut(other, sent.to);
            }
            self.trace.say(format!("node {} is cut off", sent.to));
            self.nodes.start(sent.from);
            clock::sleep(Duration::from_millis(200 + self.rng.below(1_500))).await;
        }
    }

    /// Makes a node lose its disk. A group of three survives that only without other faults:
    /// another running node must have what this one acknowledged, and the running nodes must know
    /// its last boot.
    async fn lose_a_disk(&mut self, fault: Fault) {
        let present = |node: &u64| !self.nodes.is_removed(*node);
        let whole = self.nodes.intact();
        let all_run = whole.iter().all(|node| self.nodes.running(*node).is_some());
        // A damaged disk may have lost the same entries.
        // The fragments of a node that was removed may not be rebuilt yet.
        let is_out = |node: &u64| present(node) || self.nodes.drives_per_node() > 0;
        let one_is_out = self.nodes.lost_disks().iter().any(is_out) || self.damaged.is_some();
        if whole.len() < 3 || !all_run || one_is_out || self.rng.percent(60) {
            return;
        }
        self.silence_triggered_faults();
        self.restore_network();
        self.nodes.resume_all();
        clock::sleep(EXCHANGE_TIME).await;
        // Fewer copies are guaranteed during membership changes.
        if !self.nodes.is_settled() || self.may_lack_replicas() {
            return;
        }
        let node = self.victim();
        // It could forget that it has peers; see the limits in docs/internals/decisions/boot-numbers.md.
        if node == 1 && self.nodes.founders() == 1 {
            return self.trace.say("the sole founder keeps its disk");
        }
        if self.nodes.is_removed(node) {
            return;
        }
        if fault == Fault::WipeHolder {
            self.until_an_upload_through(node).await;
        }
        if self.nodes.is_alive(node) {
            self.nodes.crash(node, None);
        }
        match fault {
            Fault::Rollback => _ = self.nodes.restore_disk(node),
            _ => self.nodes.wipe(node),
        }
        self.nodes.start(node);
        // The others must be running to reject it.
        let until = now() + EXCHANGE_TIME.as_nanos() as u64;
        while now() < until && !self.nodes.is_refused(node) {
            clock::sleep(Duration::from_millis(10)).await;
        }
        self.quiet.set(false);
    }

    /// Waits until an object has been uploaded through this node. Frames for the others are held
    /// back for as long as possible, since the upload is acknowledged only once a majority has
    /// them.
    async fn until_an_upload_through(&mut self, node: u64) {
        let others = (1..=self.nodes.count()).filter(|other| *other != node);
        let holds: Vec<_> = others
            .map(|other| self.request_steps.hold(Hold::Frames(other)))
            .collect();
        let until = now() + EXCHANGE_TIME.as_nanos() as u64;
        while now() < until {
            let soon = Duration::from_millis(200);
            let claimed = self
                .request_steps
                .next((ProtocolStep::Claim, StepProgress::Stored), soon)
                .await;
            if claimed.is_some_and(|claimed| claimed.driver == Some(node)) {
                break;
            }
        }
        for hold in holds {
            self.request_steps.release(hold);
        }
    }

    async fn crash(&mut self, node: u64, power: bool) {
        if !self.nodes.is_alive(node) {
            return;
        }
        match (power, self.rng.percent(50)) {
            (true, true) => {
                let mut rng = self.rng.fork();
                self.nodes.crash_at_an_operation(node, &mut rng).await;
            }
            (true, false) => {
                let keeps = crash_choice(&mut self.rng);
                self.nodes.crash(node, keeps.as_ref());
            }
            (false, _) => self.nodes.crash(node, None),
        }
    }
}
