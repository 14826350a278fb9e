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
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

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
    /// The bytes of responses to `read` and `compare` that have arrived so far, complete or not.
    fn received_bytes(&self) -> u64;
}

/// Limits a request, so that a dead connection cannot stop the follower.
pub(super) async fn in_time<T>(reply: PrimaryReply<'_, T>) -> Result<T, PrimaryError> {
    let silent = |_| PrimaryError("the primary did not respond within two minutes".to_owned());
    clock::timeout(TIMEOUT, reply).await.map_err(silent)?
}

/// Like `in_time`, for a large response: only silence counts, however slow the link is.
pub(super) async fn until_silent<T>(
    primary: &dyn Primary,
    mut reply: PrimaryReply<'_, T>,
) -> Result<T, PrimaryError> {
    let mut heard_at = clock::now();
    while heard_at.elapsed() < TIMEOUT {
        let before = primary.received_bytes();
        if let Ok(result) = clock::timeout(CHECK_INTERVAL, &mut reply).await {
            return result;
        }
        if primary.received_bytes() > before {
            heard_at = clock::now();
        }
    }
    Err(PrimaryError(
        "the primary sent nothing for two minutes".to_owned(),
    ))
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
        until_silent(self.primary, self.primary.read(self.hold, read)).await
    }
}
