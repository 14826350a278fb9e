//! Forces checkpoints and compactions at awkward moments: between two steps of a transaction or an upload, and right before a crash.
//!
//! Always true:
//! * a node only does what its own limits could trigger at any time;
//! * a node crashes only if the plan has kills or power cuts, and never during a quiet period of
//!   the storm.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_sim::PowerCut;

use super::faults::{Fault, Faults};
use super::nodes::Nodes;
use super::rare_states::RareState;
use super::request_steps::RequestSteps;
use super::trace::Trace;
use super::triggered_faults::{Quiet, TRANSACTION_STEPS, UPLOAD_STEPS};
use crate::rng::Rng;

/// If the step does not happen in this time, the job runs on any node.
const STEP_TIMEOUT: Duration = Duration::from_millis(500);
/// A crash comes at most this long after the job began: a few fsyncs.
const MAX_CRASH_DELAY_MICROS: u64 = 20_000;

#[derive(Clone, Copy, Debug)]
enum Job {
    Checkpoint,
    Compaction,
}

pub struct Maintenance {
    pub nodes: Nodes,
    pub trace: Trace,
    pub request_steps: RequestSteps,
    pub faults: Faults,
    pub quiet: Quiet,
    pub rng: Rng,
}

impl Maintenance {
    /// Forces jobs, `every` apart on average, until its task is aborted.
    pub async fn run(mut self, every: Duration) {
        loop {
            let pause = self.rng.below(2 * every.as_millis() as u64);
            clock::sleep(Duration::from_millis(pause)).await;
            self.force_one().await;
        }
    }

    async fn force_one(&mut self) {
        let (job, in_request, crashed) = if self.rng.percent(50) {
            let job = Job::Checkpoint;
            (
                job,
                RareState::CheckpointInRequest,
                RareState::CrashInCheckpoint,
            )
        } else {
            let job = Job::Compaction;
            (
                job,
                RareState::CompactionInRequest,
                RareState::CrashInCompaction,
            )
        };
        let steps = [&TRANSACTION_STEPS[..], &UPLOAD_STEPS[..]].concat();
        let step = steps[self.rng.below(steps.len() as u64) as usize];
        let any = 1 + self.rng.below(self.nodes.count());
        let reached = self.request_steps.next(step, STEP_TIMEOUT).await;
        let node = reached.map_or(any, |reached| reached.to);
        // A node that lost its disk or was removed has no groups to work on.
        if self.quiet.is_set() || !self.nodes.intact().contains(&node) {
            return;
        }
        let Some(((_, scope), running)) = self.nodes.access(node).zip(self.nodes.running(node))
        else {
            return;
        };
        let moment = reached.map_or(String::new(), |_| format!(" at {step:?}"));
        self.trace
            .say(format!("{job:?} is forced on node {node}{moment}"));
        if reached.is_some() {
            self.trace.reach(in_request);
        }
        let work = scope.spawn(async move {
            match job {
                Job::Checkpoint => running.checkpoint_now().await,
                Job::Compaction => running.compact_now().await,
            }
        });
        let delay = Duration::from_micros(self.rng.below(MAX_CRASH_DELAY_MICROS));
        match clock::timeout(delay, work).await {
            // Under faults a job may fail. The audit checks what it leaves behind.
            Ok(Ok(Err(error))) => self.trace.say(format!("{job:?} failed: {error}")),
            Ok(_) => {}
            Err(_) => self.maybe_crash(node, crashed),
        }
    }

    /// Sometimes crashes a node whose job is still running, and restarts it.
    fn maybe_crash(&mut self, node: u64, state: RareState) {
        let (kill, power) = (self.faults.has(Fault::Kill), self.faults.has(Fault::Power));
        let may_crash = (kill || power) && !self.quiet.is_set();
        if !may_crash || self.nodes.running(node).is_none() || !self.rng.percent(25) {
            return;
        }
        let loses_power = power && (!kill || self.rng.percent(70));
        let keeps = loses_power.then(|| PowerCut::Random(self.rng.next_u64()));
        self.nodes.crash(node, keeps.as_ref());
        self.trace.reach(state);
        self.nodes.start(node);
    }
}
