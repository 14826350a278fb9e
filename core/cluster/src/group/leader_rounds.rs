//! Merges the rounds of several nodes on the leader. Each node sends its own shared entries
//! (`shard::put_queue`). The leader collects them briefly, and proposes those of all its groups at once,
//! so that they share appends, writes to the network and fsyncs.
//!
//! Always true:
//! * only short entries of plain puts wait, and only in a group where those of different nodes have
//!   recently overlapped. A single client is therefore never delayed;
//! * a round waits for three quarters of a recent commit's time, and at most `MAX_WAIT`. With a shorter
//!   wait, the nodes often take turns instead of sharing a round.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task;
use minikv_base::ids::GroupId;
use minikv_state::plain_puts;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::raft::RaftError;
use crate::raft::handle::RaftHandle;
use crate::raft::types::{Command, RaftResponse};

const MAX_WAIT: Duration = Duration::from_millis(8);
/// The resolution of timers.
const MIN_WAIT: Duration = Duration::from_millis(1);
/// A longer entry is worth a round of its own.
const MAX_ENTRY_BYTES: usize = 12 << 10;
/// How long entries are collected after an overlap.
const BUSY_FOR: Duration = Duration::from_millis(200);
/// How long a leader may take to commit and apply a command, allowing for the slowest disk of a majority.
/// The time in which its links are busy does not count.
pub(super) const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

/// `None` after `COMMIT_TIMEOUT`.
type Outcome = Option<Result<RaftResponse, RaftError>>;

/// Shared by the groups of a node.
#[derive(Clone, Default)]
pub(super) struct LeaderRounds(Arc<Mutex<State>>);

// Keeps the exported `Backpressure` unwind safe.
impl std::panic::UnwindSafe for LeaderRounds {}

#[derive(Default)]
struct State {
    groups: BTreeMap<GroupId, Traffic>,
    next_round: Vec<Waiting>,
}

#[derive(Default)]
struct Traffic {
    /// The session of the newest entry, until an entry of that session has finished.
    in_progress: Option<u64>,
    overlapped_at: Option<Instant>,
    commit_time: Duration,
}

struct Waiting {
    group: GroupId,
    raft: RaftHandle,
    command: Command,
    outcome: oneshot::Sender<Outcome>,
}

impl Traffic {
    /// How long a new entry of this session should wait for others.
    fn begin(&mut self, session: u64, now: Instant) -> Option<Duration> {
        if self
            .in_progress
            .replace(session)
            .is_some_and(|other| other != session)
        {
            self.overlapped_at = Some(now);
        }
        let wait = (self.commit_time * 3 / 4).min(MAX_WAIT);
        (now.since(self.overlapped_at?) < BUSY_FOR && wait >= MIN_WAIT).then_some(wait)
    }
}

impl LeaderRounds {
    /// Proposes a command in a group that this node leads.
    pub(super) async fn write(
        &self,
        group: GroupId,
        raft: &RaftHandle,
        command: Command,
    ) -> Outcome {
        if command.bytes.len() <= MAX_ENTRY_BYTES
            && let Some(session) = plain_puts::session_of(&command.bytes)
        {
            return Box::pin(self.write_shared(group, raft, command, session)).await;
        }
        raft.unless_silent(COMMIT_TIMEOUT, pin!(raft.write(command)))
            .await
            .ok()
    }

    async fn write_shared(
        &self,
        group: GroupId,
        raft: &RaftHandle,
        command: Command,
        session: u64,
    ) -> Outcome {
        let outcome = match self.update(group, |traffic| traffic.begin(session, clock::now())) {
            None => self.commit(group, raft, command).await,
            Some(wait) => {
                let (outcome, receiver) = oneshot::channel();
                self.join(
                    Waiting {
                        group,
                        raft: raft.clone(),
                        command,
                        outcome,
                    },
                    wait,
                );
                receiver.await.ok().flatten()
            }
        };
        self.update(group, |traffic| {
            traffic.in_progress.take_if(|newest| *newest == session)
        });
        outcome
    }

    fn join(&self, entry: Waiting, wait: Duration) {
        let mut state = self.0.lock();
        state.next_round.push(entry);
        if state.next_round.len() == 1 {
            task::spawn(self.clone().run_round(wait));
        }
    }

    /// One task proposes all entries, so that openraft receives them together.
    async fn run_round(self, wait: Duration) {
        clock::sleep(wait).await;
        let (rounds, entries) = (&self, std::mem::take(&mut self.0.lock().next_round));
        join_all(entries.into_iter().map(|entry| async move {
            let outcome = rounds.commit(entry.group, &entry.raft, entry.command).await;
            // The request may have been canceled.
            let _ = entry.outcome.send(outcome);
        }))
        .await;
    }

    async fn commit(&self, group: GroupId, raft: &RaftHandle, command: Command) -> Outcome {
        let began = clock::now();
        let outcome = raft
            .unless_silent(COMMIT_TIMEOUT, pin!(raft.write(command)))
            .await;
        self.update(group, |traffic| traffic.commit_time = began.elapsed());
        outcome.ok()
    }

    fn update<T>(&self, group: GroupId, change: impl FnOnce(&mut Traffic) -> T) -> T {
        change(self.0.lock().groups.entry(group).or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_wait_only_while_several_nodes_overlap_and_commits_are_slow() {
        minikv_sim::run(1, async {
            let (now, ms) = (clock::now(), Duration::from_millis);
            let mut traffic = Traffic {
                commit_time: ms(100),
                ..Traffic::default()
            };
            assert_eq!(
                [1, 1, 2].map(|session| traffic.begin(session, now)),
                [None, None, Some(MAX_WAIT)]
            );
            assert_eq!(traffic.begin(2, now + BUSY_FOR), None);
            for (commit_time, wait) in [(ms(4), Some(ms(3))), (ms(1), None)] {
                traffic.commit_time = commit_time;
                assert_eq!(traffic.begin(2, now), wait);
            }
        });
    }
}
