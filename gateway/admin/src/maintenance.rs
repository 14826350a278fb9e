//! `/admin/v1/upkeep/…`: runs `minikv verify`, `repair` and `compact` on this node. POST starts the
//! task, and GET reports its progress.
//!
//! Always true: fields are added, but never renamed or removed. The `names` test enforces this.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use minikv_node::{self as node, Phase, UpkeepReport};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::wire::Path;
use super::{HttpState, answer, refusal};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Upkeep {
    /// If false, all other fields are final.
    pub running: bool,
    /// `reading` (`done` and `total` are bytes), `comparing` (objects), `repairing` (damaged items)
    /// or `compacting` (bytes).
    pub phase: String,
    pub done: u64,
    pub total: u64,
    /// Objects and upload parts whose data was checked for presence.
    pub objects: u64,
    /// Bytes that were read and checked.
    pub read_bytes: u64,
    pub damage: Vec<Damage>,
    /// Damaged items that did not fit in `damage`.
    pub more_damage: u64,
    /// Copies that are still in transit. These are not damage.
    pub waits: Vec<String>,
    /// Space reclaimed by compaction.
    pub freed_bytes: u64,
    /// Bytes of deleted objects that compaction cannot reclaim before the release delay has passed.
    #[serde(default)]
    pub unreleased_bytes: u64,
    /// Why the task ended early.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Damage {
    pub what: String,
    /// BUCKET/KEY of the object that cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object: Option<String>,
    /// The item is intact again, or is no longer needed.
    pub repaired: bool,
    /// What to do if `repair` cannot fix it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fix: Option<String>,
}

impl From<UpkeepReport> for Upkeep {
    fn from(report: UpkeepReport) -> Upkeep {
        let phase = match report.phase {
            Phase::Reading => "reading",
            Phase::Comparing => "comparing",
            Phase::Repairing => "repairing",
            Phase::Compacting => "compacting",
        };
        let damage = report.damage.into_iter().map(|damage| Damage {
            what: damage.what,
            object: damage.object,
            repaired: damage.repaired,
            fix: damage.fix,
        });
        Upkeep {
            running: report.running,
            phase: phase.to_owned(),
            done: report.done,
            total: report.total,
            objects: report.objects,
            read_bytes: report.read_bytes,
            damage: damage.collect(),
            more_damage: report.more_damage,
            waits: report.waits,
            freed_bytes: report.freed_bytes,
            unreleased_bytes: report.unreleased_bytes,
            error: report.error.filter(|_| !report.running),
        }
    }
}

#[derive(Clone, Copy, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Task {
    Verify,
    /// Reads every byte, including data that has another copy.
    VerifyDeep,
    Repair,
    Compact,
}

impl From<Task> for node::Upkeep {
    fn from(task: Task) -> node::Upkeep {
        match task {
            Task::Verify => node::Upkeep::Verify,
            Task::VerifyDeep => node::Upkeep::VerifyDeep,
            Task::Repair => node::Upkeep::Repair,
            Task::Compact => node::Upkeep::Compact,
        }
    }
}

/// Starts the task, unless it is already running.
pub async fn begin(State(state): State<HttpState>, Path(task): Path<Task>) -> Response {
    answer(&Upkeep::from(state.probes.node().begin_upkeep(task.into())))
}

pub async fn report(State(state): State<HttpState>, Path(task): Path<Task>) -> Response {
    match state.probes.node().upkeep(task.into()) {
        Some(report) => answer(&Upkeep::from(report)),
        None => {
            let why = "this task has not run since the server started; start it with POST";
            refusal(StatusCode::NOT_FOUND, "NotFound", why)
        }
    }
}
