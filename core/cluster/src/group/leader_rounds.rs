//! Merges the rounds of several nodes on the leader. Each node sends its own shared entries
//! (`shard::put_queue`). The leader collects them briefly, and proposes those of all its groups at once,
//! so that they share appends, writes to the network and fsyncs.
//!
//! Always true:
//! * only short entries of plain puts wait, and only if those of different nodes have recently
//!   overlapped on this leader. A single client is therefore never delayed;
//! * a round waits for three quarters of a recent commit's time, and at most `MAX_WAIT`. With a shorter
//!   wait, the nodes often take turns instead of sharing a round.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task;
use minikv_base::ids::NodeId;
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
    traffic: Traffic,
    next_round: Vec<Waiting>,
}

#[derive(Default)]
struct Traffic {
    /// The number of entries of each node that has any.
    in_progress: BTreeMap<NodeId, usize>,
    overlapped_at: Option<Instant>,
    commit_time: Duration,
}

struct Waiting {
    raft: RaftHandle,
    command: Command,
    outcome: oneshot::Sender<Outcome>,
}

/// Counts an entry of a node until it is dropped.
struct ActiveEntry<'a>(&'a LeaderRounds, NodeId);

impl Drop for ActiveEntry<'_> {
    fn drop(&mut self) {
        self.0.0.lock().traffic.end(self.1);
    }
}

impl Traffic {
    fn end(&mut self, node: NodeId) {
        self.in_progress.entry(node).and_modify(|count| *count -= 1);
        self.in_progress.retain(|_, count| *count > 0);
    }

    /// Counts a new entry of this node. Returns how long it should wait for others.
    fn begin(&mut self, node: NodeId, now: Instant) -> Option<Duration> {
        *self.in_progress.entry(node).or_default() += 1;
        if self.in_progress.len() > 1 {
            self.overlapped_at = Some(now);
        }
        let wait = (self.commit_time * 3 / 4).min(MAX_WAIT);
        (now.since(self.overlapped_at?) < BUSY_FOR && wait >= MIN_WAIT).then_some(wait)
    }
}

impl LeaderRounds {
    /// Proposes a command of the node `from` in a group that this node leads.
    pub(super) async fn write(&self, from: NodeId, raft: &RaftHandle, command: Command) -> Outcome {
        if command.bytes.len() <= MAX_ENTRY_BYTES && plain_puts::is_plain(&command.bytes) {
            return Box::pin(self.write_shared(from, raft, command)).await;
        }
        raft.unless_silent(COMMIT_TIMEOUT, pin!(raft.write(command)))
            .await
            .ok()
    }

    async fn write_shared(&self, from: NodeId, raft: &RaftHandle, command: Command) -> Outcome {
        let wait = self.0.lock().traffic.begin(from, clock::now());
        let _active = ActiveEntry(self, from);
        let Some(wait) = wait else {
            return self.commit(raft, command).await;
        };
        let (outcome, receiver) = oneshot::channel();
        let entry = Waiting {
            raft: raft.clone(),
            command,
            outcome,
        };
        self.join(entry, wait);
        receiver.await.ok().flatten()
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
            let outcome = rounds.commit(&entry.raft, entry.command).await;
            // The request may have been canceled.
            let _ = entry.outcome.send(outcome);
        }))
        .await;
    }

    async fn commit(&self, raft: &RaftHandle, command: Command) -> Outcome {
        let began = clock::now();
        let outcome = raft
            .unless_silent(COMMIT_TIMEOUT, pin!(raft.write(command)))
            .await;
        if matches!(outcome, Ok(Ok(_))) {
            self.0.lock().traffic.commit_time = began.elapsed();
        }
        outcome.ok()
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
                [1, 1, 2].map(|node| traffic.begin(NodeId(node), now)),
                [None, None, Some(MAX_WAIT)]
            );
            for node in [1, 1, 2] {
                traffic.end(NodeId(node));
            }
            assert_eq!(traffic.begin(NodeId(2), now + BUSY_FOR), None);
            for (commit_time, wait) in [(ms(4), Some(ms(3))), (ms(1), None)] {
                traffic.commit_time = commit_time;
                assert_eq!(traffic.begin(NodeId(2), now), wait);
            }
        });
    }
}
