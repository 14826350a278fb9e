//! Lets the next append to a follower carry the commit index.
//!
//! After each commit, openraft sends an append without entries. Under load, the next entries follow
//! soon and carry the same index, so that append is held back for them. A follower that needs the
//! index earlier, for a read, has just received it with the read's confirmation (`learn_commit`).
//!
//! Always true:
//! * nothing is held unless writes have recently overlapped, so a single client is not affected;
//! * nothing is held for a follower that serves a watch, which it reports in its responses;
//! * only the commit of entries with inline data is held. Uploads wait for other entries to be applied
//!   on followers;
//! * holding an append has the same effect as a slow network, and dropping it that of a lost message.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::stream::{self, BoxStream, Stream, StreamExt};
use minikv_base::env::clock::{self, Instant};
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;

use super::types::{RaftEntry, Types};

pub(crate) const MAX_HOLD: Duration = Duration::from_millis(20);
/// How long a group counts as busy after two of its entries were uncommitted at the same time.
const BUSY_FOR: Duration = Duration::from_millis(200);
/// How long a follower counts as watched after the last look at its change feed, which a watch repeats
/// every second.
pub(super) const WATCHED_FOR: Duration = Duration::from_secs(2);

type Append = AppendEntriesRequest<Types>;

/// What was sent to one follower.
#[derive(Default)]
struct SentAppends {
    overlapped_at: Option<Instant>,
    /// The newest entry whose commit must be sent at once.
    urgent: u64,
    committed: u64,
}

fn has_inline_data(entry: &RaftEntry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(command) if command.payload_len > 0)
}

impl SentAppends {
    fn record(&mut self, append: &Append, now: Instant) {
        self.committed = append.leader_commit.map_or(0, |id| id.index);
        for entry in &append.entries {
            if !has_inline_data(entry) {
                self.urgent = entry.log_id.index;
            } else if entry.log_id.index > self.committed + 1 {
                self.overlapped_at = Some(now);
            }
        }
    }

    fn may_hold(&self, append: &Append, now: Instant) -> bool {
        append.entries.is_empty()
            && self.urgent <= self.committed
            && self
                .overlapped_at
                .is_some_and(|at| now.since(at) < BUSY_FOR)
    }
}

/// Omits the appends without entries that a later append replaces in time.
pub(super) fn merge_commits(
    appends: impl Stream<Item = Append> + Send + Unpin + 'static,
    is_watched: Arc<AtomicBool>,
) -> BoxStream<'static, Append> {
    let state = (appends.fuse(), SentAppends::default(), is_watched);
    Box::pin(stream::unfold(
        state,
        |(mut appends, mut sent, is_watched)| async move {
            let mut append = appends.next().await?;
            let now = clock::now();
            while sent.may_hold(&append, now)
                && !is_watched.load(Ordering::Relaxed)
                && let Ok(Some(next)) = clock::timeout_at(now + MAX_HOLD, appends.next()).await
            {
                append = next;
            }
            sent.record(&append, now);
            Some((append, (appends, sent, is_watched)))
        },
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{Command, RaftVote, log_id};

    /// The delay in milliseconds, the index and payload length of an entry, and the commit index.
    type Step = (u64, Option<(u64, u32)>, u64);

    /// When each append was sent, and its commit index.
    fn sent(steps: &'static [Step]) -> Vec<(u128, u64)> {
        minikv_sim::run(1, async move {
            let appends =
                stream::iter(steps.to_vec()).then(|(delay, entry, committed)| async move {
                    clock::sleep(Duration::from_millis(delay)).await;
                    let entry = entry.map(|(index, payload_len)| RaftEntry {
                        log_id: log_id(1, index),
                        payload: EntryPayload::Normal(Command {
                            bytes: "command".into(),
                            payload_len,
                        }),
                    });
                    Append {
                        vote: RaftVote::new_committed(1, 1),
                        prev_log_id: None,
                        entries: entry.into_iter().collect(),
                        leader_commit: Some(log_id(1, committed)),
                    }
                });
            let began = clock::now();
            let describe = move |it: Append| {
                (
                    began.elapsed().as_millis(),
                    it.leader_commit.map_or(0, |id| id.index),
                )
            };
            merge_commits(Box::pin(appends), Arc::default())
                .map(describe)
                .collect()
                .await
        })
    }

    #[test]
    fn commits_of_a_single_client_are_sent_at_once() {
        let steps = &[(0, Some((1, 1)), 0), (1, None, 1), (1, Some((2, 1)), 1)];
        assert_eq!(sent(steps), [(0, 0), (1, 1), (2, 1)]);
    }

    #[test]
    fn commit_of_overlapping_writes_waits_briefly_for_the_next_entry() {
        let steps = &[
            (0, Some((2, 1)), 0),
            (1, None, 1),
            (1, None, 2),
            (1, Some((3, 1)), 2),
            (1, None, 3),
            (96, Some((4, 1)), 3),
        ];
        assert_eq!(
            sent(steps),
            [(0, 0), (3, 2), (4 + MAX_HOLD.as_millis(), 3), (100, 3)]
        );
    }

    #[test]
    fn commit_of_an_entry_without_inline_data_is_never_held() {
        let steps = &[
            (0, Some((1, 0)), 0),
            (0, Some((2, 1)), 0),
            (1, None, 2),
            (5, Some((3, 1)), 2),
        ];
        assert_eq!(sent(steps), [(0, 0), (0, 0), (1, 2), (6, 2)]);
    }
}
