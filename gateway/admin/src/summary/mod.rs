//! `/admin/v1/summary`: whether the store is healthy, how full it is, what may fail, and when it was
//! last backed up. `minikv status`, the console and the metrics all show these answers.
//!
//! ```text
//!   facts (all I/O) ──> health, space, tolerance (pure) ──> StoreSummary;  recent: shares it among scrapes
//! ```
//! Always true:
//! * every node and gateway responds, with or without a quorum;
//! * a figure that is unknown is null, never guessed;
//! * no answer names a bucket of a tenant, or an object.

pub mod certificates;
mod facts;
mod health;
mod holds;
mod moving;
mod recent;
mod slow;
mod space;
#[cfg(test)]
mod tests;
mod tolerance;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use minikv_node::drives::Freshness;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::certificates::FirstExpiry;
use self::facts::StoreFacts;
pub use self::health::{HealthState, HealthSummary, StoreProblem};
pub use self::holds::HoldSummary;
pub use self::moving::{MoveState, MoveSummary};
pub(super) use self::recent::RecentSummary;
pub use self::space::SpaceSummary;
pub use self::tolerance::ToleranceSummary;
use super::backup_record::BackupStatus;
use super::drives::RebuildSummary;
use super::standby_record::StandbyLag;
use super::wire::Query;
use super::{HttpState, answer, refusal};

const UNKNOWN: &str = "unknown";

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct StoreSummary {
    pub health: HealthSummary,
    pub space: SpaceSummary,
    pub tolerance: ToleranceSummary,
    pub backup: BackupSummary,
    pub standbys: Option<Vec<StandbyLag>>,
    /// Running backups and standby updates, oldest first.
    #[serde(default)]
    pub holds: Vec<HoldSummary>,
    /// Absent unless fragments on drives are being rebuilt or drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebuild: Option<RebuildSummary>,
    /// Absent unless buckets are being moved from MinIO.
    #[serde(default, rename = "move", skip_serializing_if = "Option::is_none")]
    pub moving: Option<MoveSummary>,
    /// Only for the metrics.
    #[serde(skip)]
    pub(crate) first_expiry: FirstExpiry,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackupSummary {
    pub text: String,
    pub record: Option<BackupStatus>,
}

impl StoreSummary {
    fn new(facts: &StoreFacts) -> StoreSummary {
        let space = SpaceSummary::new(facts);
        let rebuild = facts.erasure.as_ref().and_then(|erasure| erasure.rebuild);
        StoreSummary {
            health: HealthSummary::new(facts, &space),
            space,
            tolerance: ToleranceSummary::new(facts),
            standbys: facts.standbys.clone(),
            holds: holds::all(&facts.conditions),
            rebuild: rebuild.map(RebuildSummary::from),
            moving: MoveSummary::new(facts),
            first_expiry: FirstExpiry::new(&facts.conditions, facts.now_ms / 1000),
            backup: BackupSummary {
                text: facts
                    .backup
                    .as_ref()
                    .map_or(UNKNOWN.to_owned(), BackupStatus::text),
                record: facts.backup.clone(),
            },
        }
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SummaryQuery {
    /// Use the last known state of the drives instead of checking them, for frequent polling.
    #[serde(default)]
    passive: bool,
}

pub(super) async fn get(
    State(state): State<HttpState>,
    Query(query): Query<SummaryQuery>,
) -> Response {
    let freshness = if query.passive {
        Freshness::LastSeen
    } else {
        Freshness::Probed
    };
    match StoreFacts::collect(&state, freshness).await {
        Ok(facts) => answer(&StoreSummary::new(&facts)),
        Err(error) => refusal(
            StatusCode::SERVICE_UNAVAILABLE,
            "ServiceUnavailable",
            &error.to_string(),
        ),
    }
}
