//! Lists, creates, schedules and deletes a bucket's snapshots.
//!
//! Elsewhere: browsing and restoring one (`point_in_time`).

use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use minikv_cluster::kv::snapshots::SnapshotSchedule;
use minikv_declared::DeclaredSchedule;
use minikv_service::ops::{OpError, bucket_snapshots};
use minikv_service::tenancy::bucket::BucketRef;
use schemars::JsonSchema;
use serde::Deserialize;

use super::access::naming_suspension;
use super::answer;
use super::identity::AdminContext;
use super::point_in_time::{admit, failed};
use super::wire::{Path, Query};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SnapshotListQuery {
    /// For a caller that may list versions only under this prefix. It does not change the result.
    #[serde(default)]
    prefix: String,
}

#[derive(Deserialize)]
pub struct NewSnapshotPath {
    bucket: String,
    snapshot: Option<String>,
}

pub async fn list(
    by: AdminContext,
    Path(bucket): Path<String>,
    Query(query): Query<SnapshotListQuery>,
    parts: Parts,
) -> Result<Response, Response> {
    let caller = admit(&by, &parts).map_err(failed)?;
    let bucket = BucketRef::named(bucket);
    let list = bucket_snapshots::list(&by.state.operations, &caller, &bucket, query.prefix);
    let list = list
        .await
        .map_err(|error| naming_suspension(failed(error), &caller))?;
    Ok(answer(&list))
}

pub async fn create(
    by: AdminContext,
    Path(path): Path<NewSnapshotPath>,
    parts: Parts,
) -> Result<Response, Response> {
    let caller = admit(&by, &parts).map_err(failed)?;
    let (bucket, name) = (BucketRef::named(path.bucket), path.snapshot.as_deref());
    let created = bucket_snapshots::create(&by.state.operations, &caller, &bucket, name);
    Ok(answer(&created.await.map_err(failed)?))
}

pub async fn delete(
    by: AdminContext,
    Path((bucket, name)): Path<(String, String)>,
    parts: Parts,
) -> Result<StatusCode, Response> {
    let caller = admit(&by, &parts).map_err(failed)?;
    let bucket = BucketRef::named(bucket);
    bucket_snapshots::delete(&by.state.operations, &caller, &bucket, &name)
        .await
        .map_err(failed)?;
    Ok(StatusCode::NO_CONTENT)
}

pub async fn schedule(
    by: AdminContext,
    Path(bucket): Path<String>,
    Query(query): Query<DeclaredSchedule>,
    parts: Parts,
) -> Result<Response, Response> {
    let schedule = query
        .stored()
        .map_err(|error| failed(OpError::argument("schedule", error.to_string())))?;
    set_schedule(by, bucket, parts, Some(schedule)).await
}

pub async fn unschedule(
    by: AdminContext,
    Path(bucket): Path<String>,
    parts: Parts,
) -> Result<Response, Response> {
    set_schedule(by, bucket, parts, None).await
}

async fn set_schedule(
    by: AdminContext,
    bucket: String,
    parts: Parts,
    schedule: Option<SnapshotSchedule>,
) -> Result<Response, Response> {
    let caller = admit(&by, &parts).map_err(failed)?;
    let bucket = BucketRef::named(bucket);
    bucket_snapshots::set_schedule(&by.state.operations, &caller, &bucket, schedule)
        .await
        .map_err(failed)?;
    Ok(answer(
        &schedule.map(DeclaredSchedule::from).unwrap_or_default(),
    ))
}
