//! `/admin/v1/standbys`: reads and updates the record of standbys, which is one row of group 0.
//!
//! Always true: concurrent reports do not overwrite each other, and a rejected one changes nothing.
//!
//! Elsewhere: what the record means (`standby_record`), the rows and data that a standby copies (`backups`).

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use minikv_base::env::clock;
use minikv_cluster::kv::KvError;
use minikv_node::ClusterVersion;

use super::backups::failed;
use super::standby_record::{
    NAME_RULE, RecordError, StandbyCounter, StandbyLag, StandbyList, StandbyRecord, StandbyReport,
};
use super::wire::{Json, Path};
use super::{HttpState, answer, refusal};

pub const ROUTE: &str = "/admin/v1/standbys";
/// The error code if the store's counter is below the standby's.
pub const ROLLED_BACK: &str = "StoreRolledBack";

fn malformed(cause: &serde_json::Error) -> KvError {
    KvError::Damaged(format!("the record of standbys: {cause}"))
}

/// Also returns the row's revision.
async fn load(state: &HttpState) -> Result<(StandbyRecord, u64), KvError> {
    let kv = state.probes.node().kv();
    let (record, revision) = match kv.standby_record().await? {
        Some(row) => (
            serde_json::from_slice(&row.value).map_err(|cause| malformed(&cause))?,
            row.revision,
        ),
        None => (StandbyRecord::default(), 0),
    };
    Ok((record.for_store(kv.store_id().await?), revision))
}

pub async fn read(state: &HttpState) -> Result<Vec<StandbyLag>, KvError> {
    Ok(load(state).await?.0.lags(clock::wall_ms()))
}

pub async fn list(State(state): State<HttpState>) -> Response {
    read(&state).await.map_or_else(
        |error| failed(&error),
        |standbys| answer(&StandbyList { standbys }),
    )
}

pub async fn report(State(state): State<HttpState>, Json(report): Json<StandbyReport>) -> Response {
    let change = |record: &mut StandbyRecord| {
        let counter = record.apply(&report, clock::wall_ms())?;
        Ok(answer(&StandbyCounter { counter }))
    };
    let recorded = async {
        let response = update(&state, &change).await?;
        if response.status().is_success() {
            let supported = ClusterVersion(report.supported_version);
            state.probes.node().postpone_upgrade(supported).await?;
        }
        Ok::<_, KvError>(response)
    };
    recorded.await.unwrap_or_else(|error| failed(&error))
}

pub async fn forget(State(state): State<HttpState>, Path(name): Path<String>) -> Response {
    let change = |record: &mut StandbyRecord| {
        record.forget(&name)?;
        Ok(StatusCode::NO_CONTENT.into_response())
    };
    update(&state, &change)
        .await
        .unwrap_or_else(|error| failed(&error))
}

async fn update(
    state: &HttpState,
    change: &(dyn Fn(&mut StandbyRecord) -> Result<Response, RecordError> + Sync),
) -> Result<Response, KvError> {
    let kv = state.probes.node().kv();
    loop {
        let (mut record, revision) = load(state).await?;
        let response = match change(&mut record) {
            Ok(response) => response,
            Err(error) => return Ok(rejected(&error)),
        };
        let row = serde_json::to_vec(&record).map_err(|cause| malformed(&cause))?;
        if kv.put_standby_record(revision, row.into()).await? {
            return Ok(response);
        }
    }
}

fn rejected(error: &RecordError) -> Response {
    let conflict = |code, why| refusal(StatusCode::CONFLICT, code, why);
    match error {
        RecordError::InvalidName => refusal(StatusCode::BAD_REQUEST, "InvalidArgument", NAME_RULE),
        RecordError::OtherStore => conflict("OtherStore", "the standby follows another store"),
        RecordError::RolledBack => {
            conflict(ROLLED_BACK, "this store is older than the standby's copy")
        }
        RecordError::TooMany => conflict(
            "TooManyStandbys",
            "the store has too many standbys; retire one with `minikv restore --forget NAME`",
        ),
        RecordError::NotFound => refusal(
            StatusCode::NOT_FOUND,
            "NoSuchStandby",
            "no standby has this name; `minikv status` lists them",
        ),
    }
}
