//! `/admin/v1/backups`: a point-in-time snapshot of the whole store, for backups and standbys.
//!
//! Always true:
//! * the responses contain all of the store's secrets, so they are sent only to the root key, never to
//!   a token, and only over a private connection (`access`);
//! * a trial is never copied, because the copy would lack its marker.

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use minikv_cluster::kv::KvError;
use minikv_model::object::etag::hex;
use minikv_node::backup::messages::{
    decode_compare, decode_read, encode_answer, encode_difference,
};
use minikv_service::ops::missing_keys::KEY_CHECK_JOB;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::wire::Path;
use super::{HttpState, answer, refusal};

pub const ROUTE: &str = "/admin/v1/backups";
pub(crate) const READ_ROUTE: &str = "/admin/v1/backups/{backup}/read";
pub const COMPARE_ROUTE: &str = "/admin/v1/backups/rows/compare";

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct BackupBegun {
    /// Backup ID, for use in the other backup routes.
    pub id: String,
    /// How long writes were paused to take the snapshot.
    pub paused_ms: u64,
    pub store: BackedUpStore,
    /// Set if the backup's key ring may lack a key that its data needs. Says which.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_key: Option<String>,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct BackedUpStore {
    /// Cluster ID. A single node has one too.
    pub cluster: String,
    pub cluster_version: u32,
    /// The time by which the store's data expired, in ms since 1970. Absent before release 0.7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub floor_ms: Option<u64>,
    /// The IDs of the stores from which this one was restored or promoted. Absent before release 0.7.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<String>,
    pub groups: Vec<BackedUpGroup>,
    /// The master keys. Null if the `keyring` setting stores them separately from the data.
    pub keyring: Option<String>,
}

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct BackedUpGroup {
    pub group: u32,
    /// The node that serves the group's snapshot.
    pub node: u64,
    pub term: u64,
    pub index: u64,
    /// Digest of all of the group's rows, in hexadecimal.
    pub digest: String,
}

pub(super) fn failed(error: &KvError) -> Response {
    let (status, code) = match error {
        KvError::Damaged(_) => (StatusCode::INTERNAL_SERVER_ERROR, "Damaged"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
    };
    refusal(status, code, &error.to_string())
}

pub async fn begin(State(state): State<HttpState>) -> Response {
    if state.probes.node().kv().is_trial() {
        let why = "this server is a trial, and a store that came from its backup or standby would send its test writes to the real replicas and event targets; use the real store, or save objects with `minikv export`";
        return refusal(StatusCode::CONFLICT, "Trial", why);
    }
    match minikv_service::ops::move_ledger::is_moving(&state.probes.node().kv()).await {
        Ok(false) => {}
        Ok(true) => {
            let why = "a bucket is being moved to this store, so a copy would be incomplete; try again when `minikv import --move` has finished";
            return refusal(StatusCode::CONFLICT, "NotMoved", why);
        }
        Err(error) => return failed(&error),
    }
    let ancestors = match state.probes.node().kv().ancestor_ids().await {
        Ok(ancestors) => ancestors,
        Err(error) => return failed(&error),
    };
    let point = match state.probes.node().begin_backup().await {
        Ok(point) => point,
        Err(error) => return failed(&error),
    };
    let groups = point.groups.iter().map(|at| BackedUpGroup {
        group: at.group,
        node: at.node,
        term: at.term,
        index: at.index,
        digest: hex(&at.digest),
    });
    // Read the key ring after the snapshot. Keys are only ever added, so the ring then has every
    // key that the snapshot uses.
    let ring = state.operations.ring();
    let mut jobs = state.probes.node().kv().jobs().statuses();
    jobs.retain(|job| job.name == KEY_CHECK_JOB && !state.is_ring_apart);
    let mut failures = jobs.into_iter().flat_map(|job| job.failing);
    let failure = failures.find(|failure| failure.scope.is_none());
    answer(&BackupBegun {
        missing_key: failure.map(|failure| failure.error),
        id: point.id.to_string(),
        paused_ms: point.paused.as_millis() as u64,
        store: BackedUpStore {
            cluster: format!("{:032x}", point.cluster),
            cluster_version: point.version.0,
            floor_ms: point.floor_ms,
            ancestors,
            groups: groups.collect(),
            keyring: (!state.is_ring_apart).then(|| ring.stored().text().to_string()),
        },
    })
}

pub async fn read(
    State(state): State<HttpState>,
    Path(backup): Path<u64>,
    body: Bytes,
) -> Response {
    let Some(read) = decode_read(body).ok().filter(|read| read.node != 0) else {
        let why =
            "the body must be a minikv.backup.Read message (backup.proto) that specifies a node";
        return refusal(StatusCode::BAD_REQUEST, "InvalidArgument", why);
    };
    match state.probes.node().read_backup(backup, read).await {
        Ok(found) => {
            let kind = [(header::CONTENT_TYPE, "application/octet-stream")];
            (kind, encode_answer(&found)).into_response()
        }
        Err(error) => failed(&error),
    }
}

pub async fn compare(State(state): State<HttpState>, body: Bytes) -> Response {
    let Some(request) = decode_compare(body)
        .ok()
        .filter(|request| request.method.is_some())
    else {
        let why = "the body must be a minikv.standby.Compare message (standby.proto) that specifies a method";
        return refusal(StatusCode::BAD_REQUEST, "InvalidArgument", why);
    };
    match state.probes.node().compare_for_standby(request).await {
        Ok(found) => encode_difference(&found).into_response(),
        Err(error) => failed(&error),
    }
}

pub async fn keep(State(state): State<HttpState>, Path(backup): Path<u64>) -> StatusCode {
    state.probes.node().keep_backup(backup).await;
    StatusCode::NO_CONTENT
}

pub async fn end(State(state): State<HttpState>, Path(backup): Path<u64>) -> StatusCode {
    state.probes.node().end_backup(backup).await;
    StatusCode::NO_CONTENT
}
