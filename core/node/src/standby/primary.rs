//! The requests that a standby sends to the store that it follows.
//!
//! Elsewhere: sending them over HTTP (the CLI), or to a simulated node (the tests).

use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::clock;
use minikv_proto::backup::{Answer, GroupAt, Read};
use minikv_proto::standby::{Compare, Difference};

use super::StandbyStatus;
use crate::backup::BackupPoint;

const TIMEOUT: Duration = Duration::from_secs(120);

/// A failed request. It ends the round, and the next round tries again.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct PrimaryError(pub String);

impl PrimaryError {
    pub(super) fn corrupt() -> PrimaryError {
        PrimaryError("received an invalid response from the primary".to_owned())
    }
}

pub type PrimaryReply<'a, T> = BoxFuture<'a, Result<T, PrimaryError>>;

pub trait Primary: Send + Sync {
    /// Saved in the directory, so that promotion can check whether the primary still responds.
    fn address(&self) -> String;
    fn hold(&self) -> PrimaryReply<'_, BackupPoint>;
    fn keep(&self, hold: u64) -> PrimaryReply<'_, ()>;
    fn release(&self, hold: u64) -> PrimaryReply<'_, ()>;
    fn read(&self, hold: u64, read: Read) -> PrimaryReply<'_, Answer>;
    fn compare(&self, request: Compare) -> PrimaryReply<'_, Difference>;
    /// Increments this standby's counter, and returns the result. If the counter is below
    /// `status.counter`, changes nothing and returns `None`.
    fn advance_counter<'a>(&'a self, status: &'a StandbyStatus) -> PrimaryReply<'a, Option<u64>>;
    /// Durably writes the key ring of the last hold to the standby's directory.
    fn save_keyring(&self) -> PrimaryReply<'_, ()>;
    /// Reports the outcome of a round that advanced the counter.
    fn report<'a>(&'a self, status: &'a StandbyStatus) -> PrimaryReply<'a, ()>;
}

/// Limits a request, so that a dead connection cannot stop the follower.
pub(super) async fn in_time<T>(reply: PrimaryReply<'_, T>) -> Result<T, PrimaryError> {
    let silent = |_| PrimaryError("the primary did not respond within two minutes".to_owned());
    clock::timeout(TIMEOUT, reply).await.map_err(silent)?
}

/// One group of the primary, as of a hold.
pub(super) struct HeldGroup<'a> {
    pub primary: &'a dyn Primary,
    pub hold: u64,
    pub at: &'a GroupAt,
}

impl<'a> HeldGroup<'a> {
    pub fn all(primary: &'a dyn Primary, point: &'a BackupPoint) -> Vec<HeldGroup<'a>> {
        let hold = point.id;
        point
            .groups
            .iter()
            .map(|at| HeldGroup { primary, hold, at })
            .collect()
    }

    pub async fn read(&self, mut read: Read) -> Result<Answer, PrimaryError> {
        (read.group, read.node) = (self.at.group, self.at.node);
        in_time(self.primary.read(self.hold, read)).await
    }
}
