//! Differences that no retry resolves, counted by their reason. Pure.
//!
//! Elsewhere: versions that the site has rejected (`outcome`).

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum SkipReason {
    /// The version is older than its rule, which omits existing objects.
    Existing,
    /// Only the client has the version's key (SSE-C).
    CustomerKey,
    /// The replica lacks the version's retention or legal hold.
    Lock,
    /// The replica has a retention that was shortened or removed at the source.
    Retention,
    /// The version is encrypted, and its replica is not.
    Unencrypted,
    /// The destination has a newer version of the key.
    Order,
    /// The version was removed at the source, and its replica may still exist.
    Removal,
}

impl SkipReason {
    fn explanation(self) -> &'static str {
        match self {
            SkipReason::Existing => "older than their rule; a resync sends them",
            SkipReason::CustomerKey => {
                "encrypted with a client's key (SSE-C), so minikv cannot read them"
            }
            SkipReason::Lock => {
                "sent without their retention or legal hold; enable object lock at the site, allow s3:GetBucketObjectLockConfiguration, and resync"
            }
            SkipReason::Retention => {
                "retained for longer at the site; replication never shortens a retention"
            }
            SkipReason::Unencrypted => "encrypted here, but not at the site",
            SkipReason::Order => "missing at the site, which already has newer versions",
            SkipReason::Removal => {
                "removed here, but locked at the site, or removed while replication was interrupted"
            }
        }
    }
}

/// The number of versions, and the first of their keys, for each reason.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Skipped(BTreeMap<SkipReason, (u64, String)>);

/// Versions that differ at the destination for one reason.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SkippedLine {
    pub reason: SkipReason,
    pub count: u64,
    /// One of their keys. Empty if it is unknown.
    pub key: String,
    pub text: String,
}

impl Skipped {
    pub fn add(&mut self, reason: SkipReason, key: &str, count: u64) {
        if count > 0 {
            let entry = self.0.entry(reason).or_insert_with(|| (0, key.to_owned()));
            entry.0 += count;
        }
    }

    pub fn add_all(&mut self, other: &Skipped) {
        for (reason, (count, key)) in &other.0 {
            self.add(*reason, key, *count);
        }
    }

    pub fn has(&self, reason: SkipReason) -> bool {
        self.0.contains_key(&reason)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn total(&self) -> u64 {
        self.0.values().map(|(count, _)| count).sum()
    }

    /// Whether anything differs that the rules did not ask to omit.
    pub fn has_unwanted(&self) -> bool {
        self.0.keys().any(|reason| *reason != SkipReason::Existing)
    }

    /// Forgets what a resync counts again. It does not find removed versions.
    pub fn reset(&mut self) {
        self.0.retain(|reason, _| *reason == SkipReason::Removal);
    }

    pub fn lines(&self) -> Vec<SkippedLine> {
        let lines = self.0.iter().map(|(reason, (count, key))| SkippedLine {
            reason: *reason,
            count: *count,
            key: key.clone(),
            text: reason.explanation().to_owned(),
        });
        lines.collect()
    }
}
