//! Faults that wait for a step of a transaction or an upload while other faults continue. For
//! example, the driver crashes between two steps, or a message arrives after its receiver has
//! stopped waiting.
//!
//! Always true:
//! * a triggered fault only does what could happen at any other time. Only its timing is chosen,
//!   based on wire traffic (`request_steps`);
//! * it does nothing during a quiet period of the storm, or after the faults have ended.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use minikv_base::env::clock;
use minikv_sim::{Latency, PowerCut, SimNet};

use super::faults::Fault;
use super::nodes::{Nodes, crash_choice, usual_latency};
use super::rare_states::RareState;
use super::request_steps::{Hold, HoldId, ProtocolStep, RequestSteps, StepEvent, StepProgress};
use super::trace::Trace;
use crate::rng::Rng;

const STEP_TIMEOUT: Duration = Duration::from_secs(4);
/// The number of consecutive quota allocations to disturb, since each is brief.
const DEALS: usize = 4;

pub(super) const TRANSACTION_STEPS: [StepEvent; 11] = [
    (ProtocolStep::Pending, StepProgress::Sent),
    (ProtocolStep::Prepare, StepProgress::Sent),
    (ProtocolStep::Prepare, StepProgress::Stored),
    (ProtocolStep::Pending, StepProgress::Stored),
    (ProtocolStep::Commit, StepProgress::Sent),
    (ProtocolStep::Commit, StepProgress::Stored),
    (ProtocolStep::Commit, StepProgress::Answered),
    (ProtocolStep::Finish, StepProgress::Sent),
    (ProtocolStep::Finish, StepProgress::Stored),
    (ProtocolStep::Drop, StepProgress::Sent),
    (ProtocolStep::Drop, StepProgress::Stored),
];

pub(super) const UPLOAD_STEPS: [StepEvent; 7] = [
    (ProtocolStep::OpenStage, StepProgress::Sent),
    (ProtocolStep::OpenStage, StepProgress::Stored),
    (ProtocolStep::Frame, StepProgress::Sent),
    (ProtocolStep::Frame, StepProgress::Stored),
    (ProtocolStep::Claim, StepProgress::Sent),
    (ProtocolStep::Claim, StepProgress::Stored),
    (ProtocolStep::Claim, StepProgress::Answered),
];

/// Whether triggered faults have to wait.
#[derive(Clone, Default)]
pub struct Quiet(Arc<AtomicBool>);

impl Quiet {
    pub fn set(&self, quiet: bool) {
        self.0.store(quiet, Ordering::Relaxed);
    }

    pub(super) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

pub struct TriggeredFault {
    pub nodes: Nodes,
    pub net: SimNet,
    pub trace: Trace,
    pub request_steps: RequestSteps,
    pub rng: Rng,
    pub quiet: Quiet,
}

impl TriggeredFault {
    /// Waits for its step and injects the fault once.
    pub async fn run(mut self, fault: Fault) {
        match fault {
            Fault::DriverDeath => {
                self.crash_at_step(&TRANSACTION_STEPS, RareState::CrashInTransaction)
                    .await
            }
            Fault::GatewayDeath => {
                self.crash_at_step(&UPLOAD_STEPS, RareState::CrashInUpload)
                    .await
            }
            Fault::DriverDelay => self.driver_delay().await,
            Fault::GatewayDelay => self.gateway_delay().await,
            Fault::LeaderMoves => self.leader_moves().await,
            Fault::KillThenPower => self.kill_then_power().await,
            Fault::FramesLost => self.frames_lost().await,
            Fault::LateReplies => self.late_replies().await,
            Fault::FactsLate => {
                let how_long = self.millis(200, 4_000);
                self.delay_step(ProtocolStep::Facts, how_long).await;
            }
            Fault::DealsLate => {
                for _ in 0..DEALS {
                    let how_long = self.millis(10, 400);
                    self.delay_step(ProtocolStep::CloseQuota, how_long).await;
                }
            }
            _ => {}
        }
    }

    fn any<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.rng.below(of.len() as u64) as usize]
    }

    fn millis(&mut self, from: u64, to: u64) -> Duration {
        Duration::from_millis(from + self.rng.below(to - from))
    }

    /// Crashes a node, unless that is not allowed or it is not running. Returns whether it crashed.
    fn crash(&mut self, node: u64, keeps: Option<&PowerCut>) -> bool {
        let crashes = !self.quiet.is_set() && self.nodes.is_alive(node);
        if crashes {
            self.nodes.crash(node, keeps);
        }
        crashes
    }

    fn start(&self, node: u64) {
        if !self.quiet.is_set() {
            self.nodes.start(node);
        }
    }

    /// At this step, crashes the driver, the group's leader, or the recipient of the message.
    async fn crash_at_step(&mut self, events: &[StepEvent], state: RareState) {
        let event = self.any(events);
        let Some(reached) = self.request_steps.next(event, STEP_TIMEOUT).await else {
            return;
        };
        let leader = self.nodes.leader(reached.group as u16);
        let victim = match self.rng.below(10) {
            0..7 => reached.driver,
            7..9 => leader,
            _ => Some(reached.to),
        };
        let Some(victim) = victim else { return };
        let keeps = crash_choice(&mut self.rng);
        if !self.crash(victim, keeps.as_ref()) {
            return;
        }
        self.trace.reach(state);
        self.trace.say(format!(
            "{event:?} in group {}, driven by {:?}, led by {leader:?}: that was node {victim}",
            reached.group, reached.driver
        ));
        if self.rng.percent(50) {
            let soon = self.millis(0, 600);
            clock::sleep(soon).await;
            self.start(victim);
        }
    }

    /// The driver of a transaction pauses for longer than others wait for it, its messages are
    /// delayed, or the responses are lost.
    async fn driver_delay(&mut self) {
        match self.rng.below(5) {
            0 => {
                let event = self.any(&TRANSACTION_STEPS[..5]);
                let how_long = match self.rng.percent(70) {
                    true => self.millis(2_100, 4_000),
                    false => self.millis(10_200, 12_000),
                };
                self.pause_driver(event, how_long).await;
            }
            1 | 2 => {
                let how_long = self.millis(200, 2_900);
                self.delay_step(ProtocolStep::Pending, how_long).await;
            }
            3 => {
                let how_long = self.millis(2_000, 7_000);
                self.delay_step(ProtocolStep::Commit, how_long).await;
            }
            _ => {
                let step = self.any(&[
                    ProtocolStep::Commit,
                    ProtocolStep::Commit,
                    ProtocolStep::Prepare,
                    ProtocolStep::Pending,
                ]);
                self.lose_answers(step).await;
            }
        }
    }

    /// The same for uploads: claims arrive late, or after their stage has ended.
    async fn gateway_delay(&mut self) {
        match self.rng.below(3) {
            0 => {
                let event = self.any(&UPLOAD_STEPS[1..5]);
                let how_long = self.millis(10_500, 15_000);
                self.pause_driver(event, how_long).await;
            }
            1 => {
                let step = self.any(&[
                    ProtocolStep::Claim,
                    ProtocolStep::Claim,
                    ProtocolStep::OpenStage,
                ]);
                let how_long = self.millis(500, 5_500);
                self.delay_step(step, how_long).await;
            }
            _ => self.lose_answers(ProtocolStep::Claim).await,
        }
    }

    async fn pause_driver(&mut self, event: StepEvent, how_long: Duration) {
        let reached = self.request_steps.next(event, STEP_TIMEOUT).await;
        let Some(driver) = reached.and_then(|reached| reached.driver) else {
            return;
        };
        if self.quiet.is_set() || !self.nodes.is_alive(driver) {
            return;
        }
        self.trace.say(format!("{event:?} by node {driver}"));
        self.nodes.pause(driver, how_long);
    }

    /// Delays the next proposal of this step, and its retries, by `how_long`.
    async fn delay_step(&mut self, step: ProtocolStep, how_long: Duration) {
        let Some(hold) = self.hold(Hold::Next(step)).await else {
            return;
        };
        self.trace
            .say(format!("{step:?} comes late, by {how_long:?}"));
        clock::sleep(how_long).await;
        let kept = self.request_steps.release(hold);
        if self.quiet.is_set() {
            return;
        }
        self.trace
            .say(format!("{step:?} comes now, {} times", kept.len()));
        for (from, to, message) in kept {
            self.net.deliver(from, to, message);
        }
    }

    /// Drops the responses to the next proposal of this step for as long as its sender retries.
    async fn lose_answers(&mut self, step: ProtocolStep) {
        let Some(hold) = self.hold(Hold::AnswersToNext(step)).await else {
            return;
        };
        self.trace
            .say(format!("the responses to a {step:?} are lost"));
        let how_long = self.millis(5_500, 8_500);
        clock::sleep(how_long).await;
        self.request_steps.release(hold);
    }

    /// Starts a hold and waits until it has captured a message.
    async fn hold(&mut self, what: Hold) -> Option<HoldId> {
        let hold = self.request_steps.hold(what);
        for _ in 0..STEP_TIMEOUT.as_millis() / 10 {
            if self.request_steps.kept(hold) > 0 {
                return Some(hold);
            }
            clock::sleep(Duration::from_millis(10)).await;
        }
        self.request_steps.release(hold);
        None
    }

    /// Changes the leader of the step's group in the middle of a transaction or an upload.
    async fn leader_moves(&mut self) {
        let event = match self.rng.percent(60) {
            true => self.any(&TRANSACTION_STEPS),
            false => self.any(&UPLOAD_STEPS),
        };
        let Some(reached) = self.request_steps.next(event, STEP_TIMEOUT).await else {
            return;
        };
        let Some(leader) = self.nodes.leader(reached.group as u16) else {
            return;
        };
        if self.quiet.is_set() || !self.nodes.is_alive(leader) {
            return;
        }
        self.trace.say(format!(
            "{event:?} in group {}, led by node {leader}",
            reached.group
        ));
        let how_long = self.millis(700, 2_000);
        self.nodes.pause(leader, how_long);
    }

    /// A member is killed with entries in its disk cache, restarts, acknowledges them, and loses
    /// power. The leader that relied on them is cut off, and no other member has them.
    async fn kill_then_power(&mut self) {
        let steps = [
            ProtocolStep::Commit,
            ProtocolStep::Prepare,
            ProtocolStep::Finish,
            ProtocolStep::OpenStage,
        ];
        let event = (self.any(&steps), StepProgress::Sent);
        let Some(reached) = self.request_steps.next(event, STEP_TIMEOUT).await else {
            return;
        };
        let (leader, member) = (reached.from, reached.to);
        if self.quiet.is_set() || self.nodes.leader(reached.group as u16) != Some(leader) {
            return;
        }
        for other in (1..=self.nodes.count()).filter(|node| ![leader, member].contains(node)) {
            self.net.cut(leader, other);
            self.net.cut(other, leader);
        }
        // So that the entries are written and not fsynced when the member is killed.
        self.nodes.set_latency(
            member,
            Latency {
                write: usual_latency().write,
                sync: (Duration::from_millis(20), Duration::from_millis(60)),
            },
        );
        let soon = Duration::from_micros(600 + self.rng.below(4_000));
        clock::sleep(soon).await;
        if !self.crash(member, None) {
            return;
        }
        self.start(member);
        self.until_it_runs(member).await;
        // Its boot has to be confirmed before it acknowledges anything.
        let soon = self.millis(1, 700);
        clock::sleep(soon).await;
        if !self.crash(member, Some(&PowerCut::None)) {
            return;
        }
        self.trace.say(format!(
            "node {member} was killed before that, and node {leader} is cut off now"
        ));
        self.net.clear_cuts();
        for other in (1..=self.nodes.count()).filter(|other| *other != leader) {
            self.net.cut(leader, other);
            self.net.cut(other, leader);
        }
        self.start(member);
    }

    async fn until_it_runs(&self, node: u64) {
        for _ in 0..300 {
            if self.nodes.running(node).is_some() {
                return;
            }
            clock::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Drops the frames sent to a node, and its own requests for frames.
    async fn frames_lost(&mut self) {
        let node = 1 + self.rng.below(self.nodes.count());
        if self.quiet.is_set() {
            return;
        }
        let how_long = self.millis(300, 4_000);
        self.trace
            .say(format!("frames for node {node} get lost, for {how_long:?}"));
        let hold = self.request_steps.hold(Hold::Frames(node));
        clock::sleep(how_long).await;
        self.request_steps.release(hold);
    }

    /// Delivers responses meant for one run of a node to its next run, ahead of that run's own
    /// responses.
    async fn late_replies(&mut self) {
        let node = 1 + self.rng.below(self.nodes.count());
        if !self.crash(node, None) {
            return;
        }
        let hold = self.request_steps.hold(Hold::Replies(node));
        self.start(node);
        self.until_it_runs(node).await;
        let soon = self.millis(0, 500);
        clock::sleep(soon).await;
        let died = self.crash(node, None);
        let kept = self.request_steps.release(hold);
        if !died {
            return;
        }
        self.trace.say(format!(
            "{} responses to its previous run reach node {node} in its next run",
            kept.len()
        ));
        let later = self.request_steps.hold(Hold::Replies(node));
        self.start(node);
        for wait in [80, 80, 400] {
            let soon = self.millis(0, wait);
            clock::sleep(soon).await;
            for (from, to, message) in &kept {
                self.net.deliver(*from, *to, message.clone());
            }
        }
        for (from, to, message) in self.request_steps.release(later) {
            self.net.deliver(from, to, message);
        }
    }
}
