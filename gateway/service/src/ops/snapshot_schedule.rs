//! A bucket's snapshot schedule, as a declared state and the admin API write it.

use std::time::Duration;

use minikv_cluster::kv::snapshots::{MAX_SNAPSHOTS, SnapshotSchedule, is_valid_schedule};
use minikv_model::object::span;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, thiserror::Error)]
#[error(
    "a snapshot schedule needs `every`, an interval such as 90s, 1h or 7d, and `keep`, from 1 to {MAX_SNAPSHOTS}"
)]
pub struct InvalidSchedule;

/// Empty if there is no schedule.
#[derive(Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeclaredSchedule {
    /// The interval, such as `1h`.
    pub every: Option<String>,
    /// How many scheduled snapshots to keep.
    pub keep: Option<u32>,
}

impl From<SnapshotSchedule> for DeclaredSchedule {
    fn from(stored: SnapshotSchedule) -> DeclaredSchedule {
        DeclaredSchedule {
            every: Some(span::exact_text(Duration::from_secs(stored.every_seconds))),
            keep: Some(stored.keep),
        }
    }
}

impl DeclaredSchedule {
    /// Fails for an empty value too.
    pub fn stored(&self) -> Result<SnapshotSchedule, InvalidSchedule> {
        self.every
            .as_deref()
            .and_then(span::parse)
            .filter(|every| every.subsec_nanos() == 0)
            .zip(self.keep)
            .map(|(every, keep)| SnapshotSchedule {
                every_seconds: every.as_secs(),
                keep,
            })
            .filter(is_valid_schedule)
            .ok_or(InvalidSchedule)
    }
}
