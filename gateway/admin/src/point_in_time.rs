//! Browses and restores a bucket at an earlier time, or from a snapshot.
//!
//! Always true: the caller needs the same permissions as for the equivalent S3 requests, and each
//! changed key gets an audit record.

use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use minikv_model::auth::caller::Caller;
use minikv_model::object::dates;
use minikv_service::ops::OpError;
use minikv_service::ops::bucket_snapshots::SnapshotOpError;
use minikv_service::ops::point_in_time::{self, PastMoment, PastQuery, RewindAction, RewindChange};
use minikv_service::tenancy::audit::record::{Parameters, Record, Traffic, cut};
use minikv_service::tenancy::bucket::BucketRef;
use schemars::JsonSchema;
use serde::Deserialize;

use super::identity::AdminContext;
use super::wire::{Path, Query};
use super::{access, answer, quotas, refusal};

/// Narrows RFC 3339 as `parse_time` does: no year before 1970, leap second or lowercase letter.
const TIME: &str = r"^(19[7-9][0-9]|[2-9][0-9]{3})-(0[1-9]|1[0-2])-(0[1-9]|[12][0-9]|3[01])T([01][0-9]|2[0-3]):[0-5][0-9]:[0-5][0-9](\.[0-9]+)?(Z|[+-]([01][0-9]|2[0-3]):[0-5][0-9])$";

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BrowseQuery {
    /// A time in RFC 3339 format.
    #[schemars(regex(pattern = TIME), extend("format" = "date-time"))]
    at: String,
    #[serde(default)]
    prefix: String,
    /// `after` of the previous response.
    #[serde(default)]
    after: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RewindQuery {
    /// A time in RFC 3339 format.
    #[schemars(regex(pattern = TIME), extend("format" = "date-time"))]
    to: String,
    #[serde(default)]
    prefix: String,
    /// `after` of the previous response.
    #[serde(default)]
    after: String,
    /// Reports the changes without making them.
    #[serde(default)]
    dry_run: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SnapshotBrowseQuery {
    /// The snapshot's ID, in case its name is reused. Required with `after`.
    id: Option<String>,
    #[serde(default)]
    prefix: String,
    /// `after` of the previous response.
    #[serde(default)]
    after: String,
    /// Lists the objects of subfolders too.
    #[serde(default)]
    recursive: bool,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct SnapshotRewindQuery {
    /// The snapshot's ID, in case its name is reused. Required with `after`.
    id: Option<String>,
    #[serde(default)]
    prefix: String,
    /// `after` of the previous response.
    #[serde(default)]
    after: String,
    /// Reports the changes without making them.
    #[serde(default)]
    dry_run: bool,
}

fn parse_time(time: &str) -> Result<PastMoment, OpError> {
    dates::parse_rfc3339(time)
        .map(PastMoment::Time)
        .ok_or_else(|| {
            OpError::argument("time", "the time must have the form 2026-12-24T10:00:00Z")
        })
}

/// Applies the rate limit, and returns the caller for checks of S3 permissions.
pub(super) fn admit(by: &AdminContext, parts: &Parts) -> Result<Caller, OpError> {
    by.state.operations.rates().take(&by.caller.principal)?;
    Ok(by.state.gate.caller(
        parts,
        Vec::new(),
        by.caller.principal.clone(),
        access::now(),
    ))
}

pub(super) fn failed(error: impl Into<SnapshotOpError>) -> Response {
    match error.into() {
        SnapshotOpError::Op(OpError::Argument { message, .. }) => {
            refusal(StatusCode::BAD_REQUEST, "InvalidArgument", &message)
        }
        SnapshotOpError::Op(error) => quotas::refused(&error),
        SnapshotOpError::NotFound(error) => error.into_response(),
    }
}

pub async fn browse(
    by: AdminContext,
    Path(bucket): Path<String>,
    Query(query): Query<BrowseQuery>,
    parts: Parts,
) -> Result<Response, Response> {
    let request = PastQuery {
        bucket: BucketRef::named(bucket),
        prefix: query.prefix,
        at: parse_time(&query.at).map_err(failed)?,
        after: query.after,
    };
    browse_page(by, parts, request, false).await
}

pub(crate) async fn browse_snapshot(
    by: AdminContext,
    Path((bucket, name)): Path<(String, String)>,
    Query(query): Query<SnapshotBrowseQuery>,
    parts: Parts,
) -> Result<Response, Response> {
    let request = PastQuery {
        bucket: BucketRef::named(bucket),
        prefix: query.prefix,
        at: PastMoment::Snapshot { name, id: query.id },
        after: query.after,
    };
    browse_page(by, parts, request, query.recursive).await
}

async fn browse_page(
    by: AdminContext,
    parts: Parts,
    request: PastQuery,
    is_recursive: bool,
) -> Result<Response, Response> {
    let caller = admit(&by, &parts).map_err(failed)?;
    let page = point_in_time::browse_past(&by.state.operations, &caller, &request, is_recursive);
    let page = page
        .await
        .map_err(|error| access::naming_suspension(failed(error), &caller))?;
    Ok(answer(&page))
}

pub async fn rewind(
    by: AdminContext,
    Path(bucket): Path<String>,
    Query(query): Query<RewindQuery>,
    parts: Parts,
) -> Result<Response, Response> {
    let request = PastQuery {
        bucket: BucketRef::named(bucket),
        prefix: query.prefix,
        at: parse_time(&query.to).map_err(failed)?,
        after: query.after,
    };
    rewind_step(by, parts, request, query.dry_run).await
}

pub(crate) async fn rewind_to_snapshot(
    by: AdminContext,
    Path((bucket, name)): Path<(String, String)>,
    Query(query): Query<SnapshotRewindQuery>,
    parts: Parts,
) -> Result<Response, Response> {
    let request = PastQuery {
        bucket: BucketRef::named(bucket),
        prefix: query.prefix,
        at: PastMoment::Snapshot { name, id: query.id },
        after: query.after,
    };
    rewind_step(by, parts, request, query.dry_run).await
}

async fn rewind_step(
    by: AdminContext,
    parts: Parts,
    request: PastQuery,
    is_dry_run: bool,
) -> Result<Response, Response> {
    let caller = admit(&by, &parts).map_err(failed)?;
    let requester = caller.clone();
    // A task, so that a client cannot avoid the audit records by disconnecting.
    let step = tokio::spawn(async move {
        let mut step =
            point_in_time::rewind(&by.state.operations, &caller, &request, is_dry_run).await?;
        if !is_dry_run {
            record(&by, caller, request.bucket.name, step.changes.clone());
        }
        step.failure
            .take()
            .map(SnapshotOpError::Op)
            .map_or(Ok(step), Err)
    });
    let step = step
        .await
        .unwrap_or_else(|error| Err(OpError::Unknown(error.to_string()).into()));
    let step = step.map_err(|error| access::naming_suspension(failed(error), &requester))?;
    Ok(answer(&step))
}

fn record(by: &AdminContext, caller: Caller, bucket: String, changes: Vec<RewindChange>) {
    let Some(audit) = &by.state.audit else {
        return;
    };
    let (at_ms, keys) = (audit.now_ms(), by.state.operations.keys().clone());
    audit.note(move |lines| {
        for change in &changes {
            let event_name = match change.action {
                RewindAction::Restore => "CopyObject",
                RewindAction::Delete => "DeleteObject",
                RewindAction::Skip => continue,
            };
            let user_identity =
                lines.identity(caller.principal(), || keys.name_of(caller.canonical_id()));
            lines.add(&Record {
                at_ms,
                event_source: "minikv",
                event_name,
                read_only: false,
                source: caller.request().address,
                user_agent: cut(&caller.header("user-agent").unwrap_or_default()),
                user_identity,
                request_parameters: Parameters {
                    bucket_name: &bucket,
                    key: cut(&change.key),
                    ..Parameters::default()
                },
                recipient: caller.buckets().tenant(),
                error_code: None,
                request_id: "",
                additional_event_data: Traffic::default(),
            });
        }
    });
}
