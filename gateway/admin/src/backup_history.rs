//! `/admin/v1/backup-history`: reads and updates the record of backups, which is one row of group 0.
//! The record also decides whether an old client may start a backup.
//!
//! Always true: concurrent reports do not overwrite each other.
//!
//! Elsewhere: what the record means (`backup_record`).

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::Response;
use minikv_base::env::clock;
use minikv_cluster::kv::KvError;

use super::backup_record::{BackupRecord, BackupReport, BackupStatus};
use super::backups::{self, failed};
use super::wire::Json;
use super::{HttpState, answer, refusal};

pub const ROUTE: &str = "/admin/v1/backup-history";

fn malformed(cause: &serde_json::Error) -> KvError {
    KvError::Damaged(format!("the record of backups: {cause}"))
}

/// Also returns the row's revision.
async fn load(state: &HttpState) -> Result<(BackupRecord, u64), KvError> {
    let kv = state.probes.node().kv();
    let (mut record, mut revision) = (BackupRecord::default(), 0);
    if let Some(row) = kv.backup_record().await? {
        revision = row.revision;
        match serde_json::from_slice(&row.value) {
            Ok(stored) => record = stored,
            // An error here would stop every schedule.
            Err(error) => tracing::warn!(%error, "the next backup replaces an unreadable record"),
        }
    }
    Ok((record.for_store(kv.store_id().await?), revision))
}

pub async fn read(state: &HttpState) -> Result<BackupStatus, KvError> {
    Ok(load(state).await?.0.status(clock::wall_ms()))
}

pub async fn show(State(state): State<HttpState>) -> Response {
    read(&state)
        .await
        .map_or_else(|error| failed(&error), |status| answer(&status))
}

/// Starts a backup, unless its client could write the key ring into an encrypted bucket. Releases
/// before 0.6 write a plain manifest before they read anything, and do not say where.
pub async fn begin_backup(State(state): State<HttpState>, headers: HeaderMap) -> Response {
    let agent = headers.get(header::USER_AGENT);
    if agent.is_none_or(|agent| predates_encryption(agent.as_bytes())) {
        let destinations = match read(&state).await {
            Ok(status) => status.destinations,
            Err(error) => return failed(&error),
        };
        if let Some(one) = destinations
            .iter()
            .find(|one| one.record.may_be_encrypted())
        {
            let why = format!(
                "this client predates encrypted backups, and could leave the store's keys unencrypted in {}; upgrade it to the server's release",
                one.record.destination
            );
            return refusal(StatusCode::CONFLICT, "ClientTooOld", &why);
        }
    }
    backups::begin(State(state)).await
}

fn predates_encryption(agent: &[u8]) -> bool {
    matches!(
        agent.strip_prefix(b"minikv/0."),
        Some([b'0'..=b'5', b'.', ..])
    )
}

pub async fn report(State(state): State<HttpState>, Json(report): Json<BackupReport>) -> Response {
    if !report.is_valid() {
        let why = "a destination or name needs 1 to 1024 bytes without control characters, and an interval must be positive";
        return refusal(StatusCode::BAD_REQUEST, "InvalidArgument", why);
    }
    update(&state, &report)
        .await
        .unwrap_or_else(|error| failed(&error))
}

async fn update(state: &HttpState, report: &BackupReport) -> Result<Response, KvError> {
    let kv = state.probes.node().kv();
    loop {
        let (mut record, revision) = load(state).await?;
        if report.store.as_ref().is_some_and(|id| *id != record.store) {
            return Ok(refusal(
                StatusCode::CONFLICT,
                "OtherStore",
                "the backup was taken from another store",
            ));
        }
        record.apply(report.clone(), clock::wall_ms());
        let row = serde_json::to_vec(&record).map_err(|cause| malformed(&cause))?;
        if kv.put_backup_record(revision, row.into()).await? {
            return Ok(answer(&record.status(clock::wall_ms())));
        }
    }
}
