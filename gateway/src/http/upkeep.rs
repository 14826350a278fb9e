//! `/admin/v1/upkeep/…`: `minikv verify`, `repair` and `compact` on this node. POST begins the work, GET tells how far it is.
//!
//! Always true: fields are added, and never renamed or removed. The test `names` keeps their names.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use minikv_core::node::{self, Phase, UpkeepReport};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::wire::Path;
use super::{HttpState, answer, refusal};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Upkeep {
    /// `false`: everything below is final.
    pub running: bool,
    /// `reading` (`done` and `total` are bytes), `comparing` (objects), `repairing` (damaged things) or `compacting` (bytes).
    pub phase: String,
    pub done: u64,
    pub total: u64,
    /// Objects and parts of uploads whose bytes were looked for.
    pub objects: u64,
    /// Bytes that were read and checked.
    pub read_bytes: u64,
    pub damage: Vec<Damage>,
    /// Damaged things that `damage` has no room for.
    pub more_damage: u64,
    /// Copies that are on their way; that is no damage.
    pub waits: Vec<String>,
    /// Room that compaction gave back.
    pub freed_bytes: u64,
    /// Bytes of deleted objects that compaction cannot reclaim before the release delay has passed.
    #[serde(default)]
    pub unreleased_bytes: u64,
    /// Why the work ended early.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Damage {
    pub what: String,
    /// BUCKET/KEY of the object that cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object: Option<String>,
    /// It is intact again, or nothing needs it any more.
    pub repaired: bool,
    /// What to do about it, if `repair` could not help.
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
    /// Reads every byte, also of what has another copy.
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

/// Begins the work, unless it is under way.
pub async fn begin(State(state): State<Arc<HttpState>>, Path(task): Path<Task>) -> Response {
    answer(&Upkeep::from(state.probes.node().begin_upkeep(task.into())))
}

pub async fn report(State(state): State<Arc<HttpState>>, Path(task): Path<Task>) -> Response {
    match state.probes.node().upkeep(task.into()) {
        Some(report) => answer(&Upkeep::from(report)),
        None => {
            let why = "this was not asked for since the server started; POST begins it";
            refusal(StatusCode::NOT_FOUND, "NotFound", why)
        }
    }
}
