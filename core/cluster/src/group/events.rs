//! Wakes the background jobs of a group when something changes, so that they need not poll.
//!
//! Always true: a future from this file covers every event since it was created, even before its first
//! poll. A job creates it before it examines the group, and awaits it afterward.

use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::env::task::race;

use super::Group;

/// Jobs also run this often without an event, so that no repair depends on a single notification.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);

impl Group {
    /// Resolves when the replica's status, leader, vote or membership changes, when its Raft stops, or
    /// when damage is found in its rows. It may also resolve without a change.
    pub(crate) fn next_state_change(&self) -> impl Future<Output = ()> {
        let (changed, damaged) = (
            self.state_changed.notified(),
            self.replica.engine.next_damage(),
        );
        async move {
            let recheck = clock::sleep(clock::until_tick(RECHECK_INTERVAL));
            race(race(changed, damaged), recheck).await;
        }
    }

    /// Like `next_state_change`, but also resolves when an entry is applied.
    pub(crate) fn next_activity(&self) -> impl Future<Output = ()> {
        let (changed, applied) = (self.next_state_change(), self.replica.applied());
        async move {
            race(self.replica.applies_more_than(applied), changed).await;
        }
    }

    /// The end of the log when this process first won an election. A leader has all committed entries,
    /// so none from before this start has a higher index.
    pub fn first_led_index(&self) -> Option<u64> {
        self.first_led_index.get().copied()
    }

    /// Turns changes of the Raft state into events, and resets the leader's in-memory state at the start
    /// of each term that this replica leads. Runs until dropped.
    pub async fn follow_raft(self: Arc<Self>) {
        let mut led_term = 0;
        loop {
            let replaced = self.raft_replaced.notified();
            if let Some(raft) = self.raft() {
                let on_change = || {
                    let status = raft.status();
                    if status.leads && status.term != led_term {
                        if let Some(last) = self.log.log_state(self.id).last {
                            self.first_led_index
                                .get_or_init(|| last.index.max(self.replica.applied()));
                        }
                        self.memory.begin_term(status.term, self.replica.applied());
                        led_term = status.term;
                    }
                    self.state_changed.notify_waiters();
                };
                raft.follow_state(on_change).await;
            }
            // A repair starts the replica's Raft again.
            replaced.await;
        }
    }
}
