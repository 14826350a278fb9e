//! `/admin/v1/drives` and `/admin/v1/erasure`: the drives of all nodes, and the operations on them.
//!
//! | file | |
//! |---|---|
//! | `report` | the state of drives and packs as JSON |
//! | `findings` | the problems in that state, and their fixes (pure) |
//! | `impact` | what a command would cost existing objects |
//! | `node_drain` | what the drives of a draining node add to the cluster's status |
//! | `metrics` | this node's drives and packs as Prometheus metrics |
//!
//! Always true: fields are added, but never renamed or removed. The `names` test enforces this.
//!
//! Elsewhere: what each operation checks and does (`DriveManager`).

pub(super) mod findings;
pub mod impact;
mod node_drain;
mod report;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use minikv_base::env::clock;
use minikv_cluster::kv::{KvError, Refusal};
use minikv_node::drives::{
    DriveCommandError, DriveManager, FlushMark, FlushProgress, SchemeChoice, SchemeError,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::findings::{DriveFinding, Severity};
pub(super) use self::node_drain::add_draining_nodes;
pub use self::node_drain::waits_for_drives;
pub use self::report::{DriveLine, DriveList, ErasureReport, ErasureResponse, NodeDriveSummary};
pub use self::report::{DriveListResponse, RebuildSummary, SnapshotReport};
use super::node_name::NodeName;
use super::wire::{Path, Query};
use super::{HttpState, answer, refusal};

/// How long a request that continues a flush waits for its end. Every request is audited, so a
/// client should not have to poll faster.
const FLUSH_WAIT: Duration = Duration::from_secs(5);
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(250);

fn manager(state: &HttpState) -> &Arc<DriveManager> {
    state.probes.node().drives()
}

fn respond<T: Serialize>(result: Result<T, impl Into<DriveCommandError>>) -> Response {
    let error = match result {
        Ok(value) => return answer(&value),
        Err(error) => error.into(),
    };
    let (status, code) = match &error {
        DriveCommandError::NoSuchDrive(_) => (StatusCode::NOT_FOUND, "NoSuchDrive"),
        DriveCommandError::Rejected(_) => (StatusCode::CONFLICT, "Conflict"),
        // The cluster version is too old.
        DriveCommandError::Kv(KvError::Refused(Refusal::Unsupported(_))) => {
            (StatusCode::CONFLICT, "Unsupported")
        }
        DriveCommandError::Kv(_) => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
    };
    refusal(status, code, &error.to_string())
}

fn invalid(why: &str) -> Response {
    refusal(StatusCode::BAD_REQUEST, "InvalidArgument", why)
}

pub async fn list(State(state): State<HttpState>) -> Response {
    respond(
        manager(&state)
            .overview()
            .await
            .map(DriveListResponse::from),
    )
}

pub async fn erasure(State(state): State<HttpState>) -> Response {
    let overview = state.probes.node().erasure_overview().await;
    respond(overview.map(ErasureResponse::from))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DriveChanged {
    /// The ID of the drive. After a replacement, that of the new drive.
    pub id: u64,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddDriveQuery {
    /// An absolute path on the node. The directory must be empty, or a drive of this cluster.
    path: PathBuf,
    /// The ID or host name of the node that has the directory. The default is the node that receives the request.
    node: Option<NodeName>,
}

pub async fn add(
    State(state): State<HttpState>,
    Query(AddDriveQuery { path, node }): Query<AddDriveQuery>,
) -> Response {
    let node = match node {
        Some(name) => match name.resolve(state.probes.node()).await {
            Ok(node) => Some(node),
            Err(error) => return error.into_response(),
        },
        None => None,
    };
    let added = manager(&state).add(node, &path).await;
    respond(added.map(|id| DriveChanged { id }))
}

pub async fn drain(State(state): State<HttpState>, Path(id): Path<u64>) -> Response {
    let drained = manager(&state).drain(id).await;
    respond(drained.map(|()| DriveChanged { id }))
}

#[derive(Deserialize, JsonSchema)]
pub struct RemoveDriveQuery {
    /// Remove the drive even if some objects cannot be read without it.
    #[serde(default)]
    force: bool,
}

pub async fn remove(
    State(state): State<HttpState>,
    Path(id): Path<u64>,
    Query(RemoveDriveQuery { force }): Query<RemoveDriveQuery>,
) -> Response {
    let removed = manager(&state).remove(id, force).await;
    respond(removed.map(|()| DriveChanged { id }))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplaceDriveQuery {
    /// An absolute path on the node of the old drive.
    path: PathBuf,
    /// Replace an offline drive even if some objects cannot be read without it.
    #[serde(default)]
    force: bool,
}

pub async fn replace(
    State(state): State<HttpState>,
    Path(old): Path<u64>,
    Query(ReplaceDriveQuery { path, force }): Query<ReplaceDriveQuery>,
) -> Response {
    let added = manager(&state).replace(old, &path, force).await;
    respond(added.map(|id| DriveChanged { id }))
}

#[derive(Deserialize, JsonSchema)]
pub struct FlushQuery {
    /// The `mark` of the previous response. With it, the request waits a few seconds for the flush
    /// to end. A flush stops a minute after its last request.
    #[serde(default)]
    mark: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FlushState {
    /// Identifies the data that this flush covers. Any node accepts it.
    pub mark: String,
    pub remaining_bytes: u64,
    /// Everything is packed, and the copies in the data directories are released.
    pub done: bool,
    /// Why the flush makes no progress right now.
    pub blocked: Option<String>,
}

pub async fn flush(
    State(state): State<HttpState>,
    Query(FlushQuery { mark }): Query<FlushQuery>,
) -> Response {
    let Some(parsed) = FlushMark::parse(&mark) else {
        return invalid("invalid mark; pass the `mark` of the previous response, or none");
    };
    let wait = if mark.is_empty() {
        Duration::ZERO
    } else {
        FLUSH_WAIT
    };
    let flushed = flush_for(manager(&state), parsed, wait).await;
    respond(flushed.map(|progress| FlushState {
        mark: progress.mark.to_string(),
        remaining_bytes: progress.remaining_bytes,
        done: progress.is_done,
        blocked: progress.blocked,
    }))
}

async fn flush_for(
    drives: &Arc<DriveManager>,
    mut mark: FlushMark,
    wait: Duration,
) -> Result<FlushProgress, DriveCommandError> {
    let began = clock::now();
    loop {
        let progress = drives.flush(mark).await?;
        if progress.is_done || began.elapsed() >= wait {
            return Ok(progress);
        }
        mark = progress.mark;
        clock::sleep(FLUSH_POLL_INTERVAL).await;
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Purged {
    /// Whether the nodes were told to delete the files. They do so in the background.
    pub purged: bool,
}

pub async fn purge(State(state): State<HttpState>) -> Response {
    let purged = manager(&state).purge().await;
    respond(purged.map(|()| Purged { purged: true }))
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SnapshotsQuery {
    /// The most recent changes that a restore may lose, in seconds. 0 deletes all snapshots and takes no new ones.
    pub interval_seconds: Option<u32>,
    /// Whether snapshots include the key ring and the TLS keys.
    pub keys: Option<bool>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SnapshotsChanged {
    /// 0 if snapshots are turned off.
    pub interval_seconds: u32,
}

pub async fn set_snapshots(
    State(state): State<HttpState>,
    Query(query): Query<SnapshotsQuery>,
) -> Response {
    let changed = manager(&state).set_snapshots(query.interval_seconds, query.keys);
    let changed = changed.await;
    respond(changed.map(|interval_seconds| SnapshotsChanged { interval_seconds }))
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SchemeChanged {
    /// `auto` or K+M.
    pub choice: String,
}

/// Parses `auto` or K+M.
pub fn parse_choice(text: &str) -> Result<SchemeChoice, SchemeError> {
    if text == "auto" {
        return Ok(SchemeChoice::Auto);
    }
    text.parse().map(SchemeChoice::Fixed)
}

/// The text form of a choice. Only the server's settings can choose `EC:N`.
pub fn choice_text(choice: SchemeChoice) -> String {
    match choice {
        SchemeChoice::Auto => "auto".to_owned(),
        SchemeChoice::Parity(parity) => format!("EC:{parity}"),
        SchemeChoice::Fixed(scheme) => scheme.to_string(),
    }
}

pub async fn set_scheme(State(state): State<HttpState>, Path(text): Path<String>) -> Response {
    let choice = match parse_choice(&text) {
        Ok(choice) => choice,
        Err(error) => return invalid(&error.to_string()),
    };
    let changed = manager(&state).set_scheme(choice).await;
    respond(changed.map(|()| SchemeChanged {
        choice: choice_text(choice),
    }))
}
