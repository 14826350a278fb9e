//! The transaction coordinator.
//!
//! Always true:
//! * A client waits for exactly two Raft rounds: the pending record and all prepares in parallel,
//!   then the decision.
//! * The commit is proposed only after every participant has voted yes, and only once. It may be
//!   redelivered under the same session sequence. A commit whose outcome is unknown is never
//!   proposed again: others may have finished the transaction and dropped its record, and "no
//!   record" would then look like an abort.
//! * No transaction waits while it holds intents. In a conflict, the older transaction aborts the
//!   younger one and continues; the younger one aborts itself and retries with its original age.
//!   The oldest therefore always finishes.
//! * "Committed" is reported only after the commit is in the record, and a rejection only after the
//!   abort is.
//!
//! Elsewhere: proposing and waiting (`driver`), how others handle its intents (`recovery`,
//! `resolver`).

use std::collections::{BTreeMap, BTreeSet};

use minikv_base::ids::{BucketId, GroupId};
use minikv_base::types::Refusal;
use minikv_state::intent::{TxnRef, TxnState};

use super::participant::Vote;

/// How many younger transactions an older one resolves in one group before it aborts itself and
/// retries.
const MAX_RESOLVED_PER_GROUP: u32 = 8;

/// An action that runs concurrently with all other steps in progress.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum CoordinatorStep {
    /// Write the pending record in the coordinator's group, and prepare that group's own part if it has one.
    Begin,
    Prepare(GroupId),
    /// Finish or abort a younger transaction that blocks this group, without waiting for it. `Event::Resolved` follows.
    Resolve(GroupId, Box<BlockingTxn>),
    /// Write the commit to the record.
    Commit,
    /// Write the abort to the record.
    Abort,
    /// Send the decision (true for commit) to a participant until it is acknowledged.
    Finish(GroupId, bool),
    /// Drop the record, once all participants have the decision. The group rejects this while the
    /// transaction's sequence is open; the sweeper then retries it.
    Drop,
}

/// The transaction that blocks this one. Ordered by age.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BlockingTxn(pub TxnRef);

impl PartialOrd for BlockingTxn {
    fn partial_cmp(&self, other: &BlockingTxn) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for BlockingTxn {
    fn cmp(&self, other: &BlockingTxn) -> std::cmp::Ordering {
        (self.0.age_ms, self.0.id).cmp(&(other.0.age_ms, other.0.id))
    }
}

/// The result of a step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// A group responded to `Begin` (the coordinator's group) or `Prepare`.
    Voted(GroupId, Vote),
    /// Whether the blocking transaction was resolved in this group.
    Resolved(GroupId, bool),
    /// The state of the record after `Commit` or `Abort`, or `None` if unknown.
    Decided(Option<TxnState>),
    /// A participant has the decision.
    Finished(GroupId),
}

/// How a transaction ended, as reported to its caller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TxnOutcome {
    Committed,
    /// Aborted, because this group rejected it.
    Refused(GroupId, Refusal),
    /// Aborted, with no intents left. The caller waits for the transactions in `blocked_by`, pushes
    /// the bucket states in `facts_behind`, and then retries with the original age.
    Retry {
        /// Older transactions, and the groups where they blocked this one.
        blocked_by: Vec<(GroupId, TxnRef)>,
        /// Groups whose state for a bucket is missing or outdated.
        facts_behind: Vec<(GroupId, BucketId)>,
    },
    /// Aborted, because a disk is too full.
    NoRoom(String),
    /// Aborted, because this group did not respond.
    Unreachable(GroupId),
    /// The transaction may or may not be committed, and is never run again. Any request that
    /// encounters its intents determines the outcome.
    Unknown,
}

impl TxnOutcome {
    /// A `Retry` outcome with nothing to wait for.
    fn retry() -> TxnOutcome {
        TxnOutcome::Retry {
            blocked_by: Vec::new(),
            facts_behind: Vec::new(),
        }
    }
}

/// The coordinator's reaction to an event.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Reaction {
    pub steps: Vec<CoordinatorStep>,
    /// The transaction's outcome, set in exactly one reaction. Later steps only clean up.
    pub outcome: Option<TxnOutcome>,
}

/// The coordinator of one two-phase commit, as a state machine without I/O: it consumes responses from groups and
/// returns the next steps. Here, a transaction writes to groups 1 and 2, and group 1 stores its record:
///
/// | Input                      | Next steps             | Outcome     |
/// |----------------------------|------------------------|-------------|
/// | `begin`                    | `Begin`, `Prepare(g2)` |             |
/// | `Voted(g2, Yes)`           |                        |             |
/// | `Voted(g1, Yes)`           | `Commit`               |             |
/// | `Decided(Some(Committed))` | `Finish(g2, true)`     | `Committed` |
/// | `Finished(g2)`             | `Drop`                 |             |
///
/// Group 1 needs no `Prepare` or `Finish`, because `Begin` and `Commit` include its part. The client gets its response
/// at the outcome, and the remaining steps only clean up.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Coordinator {
    txn: TxnRef,
    phase: Phase,
    /// Groups that voted yes: the participants, and the coordinator's group in response to `Begin`.
    yes: BTreeSet<GroupId>,
    /// Number of younger transactions resolved, per group.
    resolved: BTreeMap<GroupId, u32>,
    finished: BTreeSet<GroupId>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Phase {
    Voting,
    /// All groups voted yes.
    Committing,
    /// A group did not vote yes. Holds the outcome to report.
    Aborting(TxnOutcome),
    /// Decided (true for commit) and reported. The decision is being sent to the participants.
    Finishing(bool),
    /// Every participant has the decision, or the outcome is unknown.
    Over,
}

impl Coordinator {
    /// Starts a transaction and returns its first steps. They include the coordinator's group even
    /// if it is not a participant, because it stores the record.
    pub fn begin(txn: TxnRef) -> (Coordinator, Vec<CoordinatorStep>) {
        let others = txn
            .participants
            .iter()
            .filter(|group| **group != txn.id.coordinator);
        let steps = std::iter::once(CoordinatorStep::Begin)
            .chain(others.map(|group| CoordinatorStep::Prepare(*group)))
            .collect();
        let coordinator = Coordinator {
            txn,
            phase: Phase::Voting,
            yes: BTreeSet::new(),
            resolved: BTreeMap::new(),
            finished: BTreeSet::new(),
        };
        (coordinator, steps)
    }

    /// Handles an event. A late event never changes a decision.
    pub fn on(&mut self, event: Event) -> Reaction {
        match event {
            Event::Voted(group, vote) => self.on_vote(group, vote),
            Event::Resolved(group, done) => self.on_resolved(group, done),
            Event::Decided(state) => self.on_decided(state),
            Event::Finished(group) => self.on_finished(group),
        }
    }

    fn on_vote(&mut self, group: GroupId, vote: Vote) -> Reaction {
        if self.phase != Phase::Voting {
            // These intents were written after the abort. Without a `Finish` they would remain
            // until another request encounters them.
            let late = vote == Vote::Yes
                && self.phase == Phase::Finishing(false)
                && self.needs_finish(group);
            return steps(if late {
                vec![CoordinatorStep::Finish(group, false)]
            } else {
                Vec::new()
            });
        }
        match vote {
            Vote::Yes => self.on_yes(group),
            // Another request encountered an intent before the record existed, and recorded an
            // abort.
            Vote::No(Refusal::Aborted) => self.abort(TxnOutcome::retry()),
            Vote::No(refusal) => self.abort(TxnOutcome::Refused(group, refusal)),
            Vote::Blocked(other) => {
                let times = self.resolved.entry(group).or_default();
                if self.txn.is_older_than(&other) && *times < MAX_RESOLVED_PER_GROUP {
                    *times += 1;
                    return steps(vec![CoordinatorStep::Resolve(
                        group,
                        Box::new(BlockingTxn(other)),
                    )]);
                }
                self.abort(TxnOutcome::Retry {
                    blocked_by: vec![(group, other)],
                    facts_behind: Vec::new(),
                })
            }
            Vote::FactsBehind(bucket) => self.abort(TxnOutcome::Retry {
                blocked_by: Vec::new(),
                facts_behind: vec![(group, bucket)],
            }),
            Vote::Replan => self.abort(TxnOutcome::retry()),
            Vote::NoRoom(why) => self.abort(TxnOutcome::NoRoom(why)),
            Vote::Unknown => self.abort(TxnOutcome::Unreachable(group)),
        }
    }

    fn on_yes(&mut self, group: GroupId) -> Reaction {
        self.yes.insert(group);
        let coordinator = &self.txn.id.coordinator;
        let mut asked = self.txn.participants.iter().chain([coordinator]);
        let all_yes = asked.all(|group| self.yes.contains(group));
        let may_commit = minikv_base::planted!(
            "commit-before-every-yes",
            self.yes.contains(coordinator),
            all_yes
        );
        if !may_commit {
            return Reaction::default();
        }
        self.phase = Phase::Committing;
        Reaction {
            steps: vec![CoordinatorStep::Commit],
            outcome: minikv_base::planted!(
                "answer-before-the-commit",
                Some(TxnOutcome::Committed),
                None
            ),
        }
    }

    fn on_resolved(&mut self, group: GroupId, done: bool) -> Reaction {
        match (&self.phase, done) {
            (Phase::Voting, true) if group == self.txn.id.coordinator => {
                steps(vec![CoordinatorStep::Begin])
            }
            (Phase::Voting, true) => steps(vec![CoordinatorStep::Prepare(group)]),
            (Phase::Voting, false) => self.abort(TxnOutcome::Unreachable(group)),
            _ => Reaction::default(),
        }
    }

    fn abort(&mut self, answer: TxnOutcome) -> Reaction {
        self.phase = Phase::Aborting(answer);
        steps(vec![CoordinatorStep::Abort])
    }

    fn on_decided(&mut self, recorded: Option<TxnState>) -> Reaction {
        let state = minikv_base::planted!(
            "silence-is-an-abort",
            recorded.or(Some(TxnState::Aborted)),
            recorded
        );
        let committed = state == Some(TxnState::Committed);
        let outcome = match (&self.phase, state) {
            (Phase::Committing, Some(TxnState::Committed)) => TxnOutcome::Committed,
            // Another request encountered an intent and aborted the transaction instead of waiting.
            (Phase::Committing, Some(TxnState::Aborted)) => TxnOutcome::retry(),
            (Phase::Aborting(answer), Some(TxnState::Aborted)) => answer.clone(),
            (Phase::Committing | Phase::Aborting(_), _) => {
                self.phase = Phase::Over;
                return Reaction {
                    steps: Vec::new(),
                    outcome: Some(TxnOutcome::Unknown),
                };
            }
            _ => return Reaction::default(),
        };
        self.phase = Phase::Finishing(committed);
        let participants = self.txn.participants.iter().copied();
        let mut steps: Vec<CoordinatorStep> = participants
            .filter(|group| self.needs_finish(*group))
            .map(|group| CoordinatorStep::Finish(group, committed))
            .collect();
        if steps.is_empty() {
            self.phase = Phase::Over;
            steps.push(CoordinatorStep::Drop);
        }
        Reaction {
            steps,
            outcome: Some(outcome),
        }
    }

    /// Whether `group` needs a `Finish` step. The coordinator's group does not, because it finishes
    /// its own part in the entry that records the decision.
    fn needs_finish(&self, group: GroupId) -> bool {
        group != self.txn.id.coordinator
    }

    fn on_finished(&mut self, group: GroupId) -> Reaction {
        self.finished.insert(group);
        let participants = self.txn.participants.iter();
        let mut to_finish = participants.filter(|group| self.needs_finish(**group));
        let is_finishing = matches!(self.phase, Phase::Finishing(_));
        if !is_finishing || !to_finish.all(|group| self.finished.contains(group)) {
            return Reaction::default();
        }
        self.phase = Phase::Over;
        steps(vec![CoordinatorStep::Drop])
    }
}

fn steps(steps: Vec<CoordinatorStep>) -> Reaction {
    Reaction {
        steps,
        outcome: None,
    }
}

#[cfg(test)]
mod tests {
    use minikv_base::ids::TxnId;

    use super::*;

    const A: GroupId = GroupId(1);
    const B: GroupId = GroupId(2);

    fn txn(age_ms: u64) -> TxnRef {
        TxnRef {
            id: TxnId {
                coordinator: A,
                session: age_ms,
                sequence: 1,
            },
            age_ms,
            participants: vec![A, B],
        }
    }

    #[test]
    fn outcome_is_reported_after_two_rounds() {
        let (mut c, first) = Coordinator::begin(txn(1));
        assert_eq!(first, [CoordinatorStep::Begin, CoordinatorStep::Prepare(B)]);
        assert_eq!(c.on(Event::Voted(B, Vote::Yes)), Reaction::default());
        assert_eq!(
            c.on(Event::Voted(A, Vote::Yes)).steps,
            [CoordinatorStep::Commit]
        );
        let answered = c.on(Event::Decided(Some(TxnState::Committed)));
        assert_eq!(
            (answered.outcome, answered.steps),
            (
                Some(TxnOutcome::Committed),
                vec![CoordinatorStep::Finish(B, true)]
            )
        );
        assert_eq!(c.on(Event::Finished(B)).steps, [CoordinatorStep::Drop]);
    }

    #[test]
    fn single_no_vote_aborts_and_late_votes_change_nothing() {
        let (mut c, _) = Coordinator::begin(txn(1));
        assert_eq!(
            c.on(Event::Voted(B, Vote::No(Refusal::CheckFailed(3))))
                .steps,
            [CoordinatorStep::Abort]
        );
        assert_eq!(c.on(Event::Voted(A, Vote::Yes)), Reaction::default());
        let answered = c.on(Event::Decided(Some(TxnState::Aborted)));
        assert_eq!(
            answered.outcome,
            Some(TxnOutcome::Refused(B, Refusal::CheckFailed(3)))
        );
        assert_eq!(answered.steps, [CoordinatorStep::Finish(B, false)]);
        assert_eq!(
            c.on(Event::Decided(Some(TxnState::Aborted))),
            Reaction::default()
        );
        // A duplicate prepare was applied after the abort. Its intents are removed too.
        assert_eq!(
            c.on(Event::Voted(B, Vote::Yes)).steps,
            [CoordinatorStep::Finish(B, false)]
        );
    }

    #[test]
    fn older_transaction_aborts_the_younger_which_retries() {
        let (mut older, _) = Coordinator::begin(txn(1));
        let reaction = older.on(Event::Voted(B, Vote::Blocked(txn(2))));
        assert_eq!(
            reaction.steps,
            [CoordinatorStep::Resolve(B, Box::new(BlockingTxn(txn(2))))]
        );
        assert_eq!(
            older.on(Event::Resolved(B, true)).steps,
            [CoordinatorStep::Prepare(B)]
        );
        let (mut younger, _) = Coordinator::begin(txn(2));
        assert_eq!(
            younger.on(Event::Voted(B, Vote::Blocked(txn(1)))).steps,
            [CoordinatorStep::Abort]
        );
        let outcome = younger.on(Event::Decided(Some(TxnState::Aborted))).outcome;
        assert_eq!(
            outcome,
            Some(TxnOutcome::Retry {
                blocked_by: vec![(B, txn(1))],
                facts_behind: vec![]
            })
        );
    }

    #[test]
    fn commit_with_unknown_outcome_is_never_proposed_again() {
        let (mut c, _) = Coordinator::begin(txn(1));
        c.on(Event::Voted(A, Vote::Yes));
        c.on(Event::Voted(B, Vote::Yes));
        let answered = c.on(Event::Decided(None));
        assert_eq!(
            (answered.outcome, answered.steps),
            (Some(TxnOutcome::Unknown), vec![])
        );
        assert_eq!(
            c.on(Event::Decided(Some(TxnState::Committed))),
            Reaction::default()
        );
    }
}
