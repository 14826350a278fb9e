//! Lets the members of an idle group sleep, by stopping their openraft clocks.
//!
//! ```text
//!   leader, idle for a second ── node heartbeat: vote, last entry ──> a follower that agrees sleeps
//!   all followers sleep ──> the leader sleeps;  any other response, or none ──> it wakes
//!   a follower hears nothing ──> it wakes, with the silence added to its clock ──> the usual election timeout
//! ```
//! Always true:
//! * sleeping affects only timeouts, and no guarantee of Raft depends on those. A sleeping member
//!   still handles every message;
//! * a leader is idle only if all members have all its entries and no call into openraft is pending.
//!   A leader that hangs therefore stops renewing its followers' leases;
//! * a follower with a full disk declines the heartbeat, because the leader learns of that only from
//!   appends.
//!
//! Elsewhere: sending the node heartbeats (`leader::heartbeat`), the clock (`runtime`).

use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::NodeId;
use minikv_proto::peer;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;

use super::handle::RaftHandle;
use super::sleep_state::{Activity, AwakeGuard, Role};
use super::timeouts::{ELECTION_TIMEOUT, LEADER_SILENCE};
use super::wire::{id_out, vote_out};

/// A follower falls asleep only this soon after an append, so that most of its lease is left.
const FRESH_LEASE: Duration = Duration::from_millis(250);

/// The state that a leader's followers must have in order to sleep.
#[derive(PartialEq)]
pub(crate) struct IdleLeader {
    pub vote: peer::RaftVote,
    pub last: peer::LogId,
    pub followers: Vec<NodeId>,
}

impl RaftHandle {
    pub(crate) fn wake(&self) {
        if let Some(among) = &self.among {
            among.sleep.wake(&mut among.sleep.activity.lock());
        }
    }

    pub(super) fn keep_awake(&self) -> Option<AwakeGuard<'_>> {
        Some(self.among.as_ref()?.sleep.keep_awake())
    }

    pub fn is_asleep(&self) -> bool {
        self.among
            .as_ref()
            .is_some_and(|among| among.sleep.activity.lock().asleep.is_some())
    }

    /// Whether node heartbeats show that the leader has recently reached all members.
    pub(crate) fn is_idle_and_connected(&self) -> bool {
        let Some(among) = &self.among else {
            return false;
        };
        let Activity {
            asleep,
            heartbeat_at,
            ..
        } = *among.sleep.activity.lock();
        match asleep {
            Some(Role::Leader) => self.idle_leader().is_some(),
            Some(Role::Follower(_)) => heartbeat_at.is_some_and(|at| at.elapsed() < LEADER_SILENCE),
            None => false,
        }
    }

    /// Wakes a follower whose leader is silent, and a leader that is no longer idle.
    pub(crate) fn wake_if_needed(&self) {
        let Some(among) = &self.among else { return };
        let asleep = among.sleep.activity.lock().asleep;
        let is_needed = match asleep {
            Some(Role::Leader) => self.idle_leader().is_none(),
            Some(Role::Follower(_)) => {
                among.sleep.silence() >= among.pace.slowdown.stretched(LEADER_SILENCE)
            }
            None => false,
        };
        if is_needed {
            self.wake();
        }
    }

    /// `None` unless this member is a healthy, idle leader.
    pub(crate) fn idle_leader(&self) -> Option<IdleLeader> {
        let among = self.among.as_ref()?;
        if !among.sleep.activity.lock().is_unused() {
            return None;
        }
        let (vote, last) = among.log.vote_and_last()?;
        if among.log.of_node().is_stalled() {
            return None;
        }
        let watched = self.raft().metrics();
        let metrics = watched.borrow_watched();
        let membership = metrics.membership_config.membership();
        let is_settled = metrics.running_state.is_ok()
            && metrics.state == ServerState::Leader
            && metrics.vote == vote
            && metrics.last_applied == Some(last)
            && membership.get_joint_config().len() == 1
            && membership.non_write_voter_ids().next().is_none();
        if !is_settled {
            return None;
        }
        let mut followers = Vec::new();
        for node in membership.voter_ids().filter(|node| *node != metrics.id) {
            let matched = (*metrics.replication.as_ref()?.get(&node)?)?;
            let responded = (*metrics.heartbeat.as_ref()?.get(&node)?)?;
            if matched != last || among.pace.slowdown.elapsed(*responded) > ELECTION_TIMEOUT {
                return None;
            }
            followers.push(NodeId(node));
        }
        Some(IdleLeader {
            vote: vote_out(&vote),
            last: id_out(&last),
            followers,
        })
    }

    /// On the leader, once all followers sleep in the state `agreed`.
    pub(crate) fn sleep_as_leader(&self, agreed: &IdleLeader) {
        let Some(among) = &self.among else { return };
        if self.idle_leader().as_ref() != Some(agreed) {
            return;
        }
        let mut activity = among.sleep.activity.lock();
        if activity.is_unused() && activity.asleep.is_none() {
            activity.asleep = Some(Role::Leader);
            among.pace.slowdown.stop();
        }
    }

    /// Handles the leader's node heartbeat. Returns whether this member sleeps.
    pub fn sleep_as_follower(&self, idle: &peer::IdleGroup) -> bool {
        let Some(among) = &self.among else {
            return false;
        };
        let Some((vote, last)) = among.log.vote_and_last() else {
            return false;
        };
        if idle.vote != Some(vote_out(&vote)) || idle.last != Some(id_out(&last)) {
            return false;
        }
        let has_applied = {
            let watched = self.raft().metrics();
            let metrics = watched.borrow_watched();
            metrics.running_state.is_ok() && metrics.last_applied == Some(last)
        };
        if !has_applied || self.has_lost_entries() || self.is_disk_full() {
            return false;
        }
        let mut activity = among.sleep.activity.lock();
        if activity.asleep != Some(Role::Follower(vote)) {
            let is_fresh = among.sleep.silence() <= among.pace.slowdown.stretched(FRESH_LEASE);
            if !is_fresh || activity.calls > 0 || activity.asleep.is_some() {
                return false;
            }
            activity.asleep = Some(Role::Follower(vote));
            among.pace.slowdown.stop();
        }
        activity.heartbeat_at = Some(clock::now());
        among.pace.note_leader_alive();
        true
    }
}
