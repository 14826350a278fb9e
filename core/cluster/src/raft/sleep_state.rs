//! Whether a member is asleep, and when it was last used.
//!
//! Elsewhere: when it may fall asleep (`sleep`).

use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use parking_lot::Mutex;

use super::pace::Pace;
use super::types::RaftVote;

/// A leader is idle after this long without a call.
const IDLE_AFTER: Duration = Duration::from_secs(1);

pub(super) struct SleepState {
    pace: Arc<Pace>,
    pub(super) activity: Mutex<Activity>,
}

pub(super) struct Activity {
    pub(super) asleep: Option<Role>,
    /// Calls into openraft that are pending.
    pub(super) calls: u32,
    used_at: Instant,
    /// When this follower last accepted a node heartbeat.
    pub(super) heartbeat_at: Option<Instant>,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Role {
    Leader,
    Follower(RaftVote),
}

/// Keeps a member awake until dropped.
pub(super) struct AwakeGuard<'a>(&'a SleepState);

impl Drop for AwakeGuard<'_> {
    fn drop(&mut self) {
        self.0.activity.lock().calls -= 1;
    }
}

impl Activity {
    pub(super) fn is_unused(&self) -> bool {
        self.calls == 0 && self.used_at.elapsed() >= IDLE_AFTER
    }
}

impl SleepState {
    pub(super) fn new(pace: Arc<Pace>) -> SleepState {
        let activity = Mutex::new(Activity {
            asleep: None,
            calls: 0,
            used_at: clock::now(),
            heartbeat_at: None,
        });
        SleepState { pace, activity }
    }

    pub(super) fn wake(&self, activity: &mut Activity) {
        activity.used_at = clock::now();
        match activity.asleep.take() {
            Some(Role::Leader) => self.pace.slowdown.resume(Duration::ZERO),
            Some(Role::Follower(_)) => self.pace.slowdown.resume(self.silence()),
            None => {}
        }
    }

    pub(super) fn keep_awake(&self) -> AwakeGuard<'_> {
        let mut activity = self.activity.lock();
        self.wake(&mut activity);
        activity.calls += 1;
        AwakeGuard(self)
    }

    /// The time since a leader was last heard from.
    pub(super) fn silence(&self) -> Duration {
        self.pace.led_at().map_or(Duration::MAX, Instant::elapsed)
    }

    /// A follower sleeps through the empty appends of its leader, which might be awake because of
    /// another follower.
    pub(super) fn on_append(&self, vote: &RaftVote, has_entries: bool) {
        let mut activity = self.activity.lock();
        if has_entries || activity.asleep != Some(Role::Follower(*vote)) {
            self.wake(&mut activity);
        }
    }
}
