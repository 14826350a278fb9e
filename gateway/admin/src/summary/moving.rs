//! The state of a move from MinIO, from the last report of `minikv import --move` (pure).

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::StoreFacts;
use crate::standby_record::age_text;

/// The command reports every two seconds.
const MAX_SILENCE_SECONDS: u64 = 20;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum MoveState {
    Running,
    Stalled,
    Stopped,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct MoveSummary {
    pub text: String,
    /// `stalled`: the command waits for something, or has given up. `stopped`: it no longer reports.
    pub state: MoveState,
}

impl MoveSummary {
    pub(super) fn new(facts: &StoreFacts) -> Option<MoveSummary> {
        let (report, at_ms) = facts.move_report.as_ref()?;
        let (state, word) = match facts.now_ms.saturating_sub(*at_ms) / 1_000 {
            age if age > MAX_SILENCE_SECONDS => {
                (MoveState::Stopped, format!("stopped {} ago", age_text(age)))
            }
            _ if report.is_stalled => (MoveState::Stalled, "stalled".to_owned()),
            _ => (MoveState::Running, "running".to_owned()),
        };
        let text = format!("{word}; {}", report.text);
        Some(MoveSummary { text, state })
    }
}
