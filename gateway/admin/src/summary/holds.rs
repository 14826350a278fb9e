//! The backups and standby updates for which nodes hold their state (pure).

use std::collections::BTreeMap;

use minikv_proto::control::Condition;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::standby_record::age_text;

/// A running backup or standby update. Its nodes reclaim no space until it ends.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct HoldSummary {
    pub text: String,
    /// Backup ID, for use in the backup routes.
    pub id: String,
    pub nodes: Vec<u64>,
    pub age_seconds: u64,
    /// Time since its client last read from any of these nodes.
    pub idle_seconds: u64,
}

/// `conditions` are by node ID. Returns the oldest hold first.
pub(super) fn all(conditions: &BTreeMap<u64, Condition>) -> Vec<HoldSummary> {
    let mut by_id: BTreeMap<u64, (Vec<u64>, u64, u64)> = BTreeMap::new();
    for (node, condition) in conditions {
        for hold in &condition.holds {
            let (nodes, age, idle) = by_id.entry(hold.id).or_insert((Vec::new(), 0, u64::MAX));
            nodes.push(*node);
            *age = hold.age_seconds.max(*age);
            *idle = hold.idle_seconds.min(*idle);
        }
    }
    let holds = by_id
        .into_iter()
        .map(|(id, (nodes, age, idle))| HoldSummary {
            text: format!(
                "a backup or standby update has delayed compaction for {}; it last read {} ago",
                age_text(age),
                age_text(idle)
            ),
            id: id.to_string(),
            nodes,
            age_seconds: age,
            idle_seconds: idle,
        });
    let mut holds: Vec<HoldSummary> = holds.collect();
    holds.sort_by_key(|hold| std::cmp::Reverse(hold.age_seconds));
    holds
}
