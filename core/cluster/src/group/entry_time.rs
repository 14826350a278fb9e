//! The time that a leader puts in an entry.
//!
//! | an entry that | while time is trusted | while it is not |
//! |---|---|---|
//! | may check a retention | gets the time by which data expires | the same |
//! | needs a default retention | gets the trusted time | is not proposed in a cluster, because that date could never be corrected |
//! | starts an age | gets the trusted time | is proposed once the group has recorded an untrusted period (`state::group_time`) |
//!
//! Elsewhere: when time is trusted (`time`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::clock;
use minikv_base::ids::GroupId;
use minikv_base::types::KvError;
use minikv_state::entry::Body;
use minikv_state::group_time::{
    UntrustedPeriods, checks_lock, needs_default_retention, starts_age,
};
use minikv_storage::engine::unreadable;

use super::Group;
use super::command::Proposal;
use crate::time::{ClockProblem, NodeClock};

/// After an election or a jump, commands wait this long for the clocks to be compared.
const POLL_WAIT: Duration = Duration::from_secs(2);
/// How long a single node may take of an older release to create the `time` row.
const MIGRATION_WAIT: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(20);
const RECORD_TIMEOUT: Duration = Duration::from_secs(3);

impl Group {
    /// Without this, as in offline recovery, entries get the time of the wall clock.
    pub fn set_clock(&self, clock: Arc<NodeClock>) {
        _ = self.clock.set(clock);
    }

    pub(crate) fn trusted_ms(&self) -> Option<u64> {
        self.read_clock(NodeClock::trusted_ms)
    }

    /// The time for any command, if it is trusted and data expires by it.
    pub(crate) fn confirmed_ms(&self) -> Option<u64> {
        self.read_clock(NodeClock::confirmed_ms)
    }

    /// The time by which the group's data expires, unless its ages are in doubt.
    pub(crate) fn expiry_ms(&self) -> Option<u64> {
        self.read_clock(|clock| Some(clock.expiry_ms()))
    }

    fn read_clock(&self, read: impl FnOnce(&NodeClock) -> Option<u64>) -> Option<u64> {
        self.clock
            .get()
            .map_or_else(|| Some(clock::wall_ms()), |clock| read(clock))
            .filter(|_| self.unrecorded_since_ms().is_none())
    }

    /// The start of a period whose timestamps proved to be too early. Nothing expires by date until
    /// `leader::group_time` has recorded it.
    pub(crate) fn unrecorded_since_ms(&self) -> Option<u64> {
        let since_ms = self.clock.get()?.behind_since_ms()?;
        let is_recorded = self.has_recorded_start.load(Ordering::Acquire);
        (!is_recorded && self.id != GroupId::DIRECTORY).then_some(since_ms)
    }

    pub(crate) fn note_start_recorded(&self) {
        self.has_recorded_start.store(true, Ordering::Release);
    }

    /// The time for a command if `confirmed_ms` has none. After an error it must not be proposed.
    pub(super) fn unconfirmed_time<'a>(
        &'a self,
        body: Option<&'a Body>,
    ) -> BoxFuture<'a, Result<u64, KvError>> {
        Box::pin(async move {
            let (Some(node_clock), Some(body)) = (self.clock.get(), body) else {
                return Err(self.unavailable("cannot decode the command"));
            };
            let trusted_ms = match self.trusted_ms() {
                Some(now_ms) => Some(now_ms),
                None => self.regain_trust(node_clock).await,
            };
            if checks_lock(&*self.replica.view(), body).map_err(unreadable)? {
                return Ok(node_clock.expiry_ms());
            }
            if let Some(now_ms) = trusted_ms {
                return Ok(now_ms);
            }
            let stamp_ms = node_clock.stamp_ms();
            if !starts_age(body) || self.id == GroupId::DIRECTORY {
                return Ok(stamp_ms);
            }
            self.confirm_read().await?;
            if !node_clock.is_alone()
                && needs_default_retention(&*self.replica.view(), body).map_err(unreadable)?
            {
                return Err(self.unavailable(ClockProblem::NoMajority));
            }
            clock::timeout(RECORD_TIMEOUT, self.record_untrusted(node_clock, stamp_ms))
                .await
                .map_err(|_| self.unavailable("timed out recording that time is untrusted"))?
        })
    }

    async fn regain_trust(&self, node_clock: &NodeClock) -> Option<u64> {
        if node_clock.is_alone() {
            node_clock.judge_alone();
        } else {
            let waited = self.memory.has_led_for().min(node_clock.untrusted_for());
            let deadline = clock::now() + POLL_WAIT.saturating_sub(waited);
            while node_clock.trusted_ms().is_none() && clock::now() < deadline {
                clock::sleep(CHECK_INTERVAL).await;
            }
        }
        node_clock.trusted_ms()
    }

    /// Returns the timestamp once the group has an open period for it. This bypasses admission,
    /// because the commands that wait for it might hold all permits.
    async fn record_untrusted(
        &self,
        node_clock: &NodeClock,
        stamp_ms: u64,
    ) -> Result<u64, KvError> {
        loop {
            let periods = UntrustedPeriods::read(&*self.replica.view()).map_err(unreadable)?;
            if !periods.are_recorded() {
                let waited = self.memory.has_led_for().min(node_clock.untrusted_for());
                if node_clock.is_alone() && node_clock.may_be_reset() && waited < MIGRATION_WAIT {
                    clock::sleep(CHECK_INTERVAL).await;
                    continue;
                }
                // The age will count from the timestamp, so it is safer too late than too early.
                return Ok(stamp_ms.max(clock::wall_ms()));
            }
            let Some(open) = periods.open(stamp_ms) else {
                return Ok(stamp_ms);
            };
            let raft = self
                .raft()
                .ok_or_else(|| self.unavailable("not running here"))?;
            let command = Proposal::new(open, &[])?.stamp(stamp_ms, None);
            raft.write(command)
                .await
                .map_err(|error| self.unavailable(error))?;
        }
    }
}
