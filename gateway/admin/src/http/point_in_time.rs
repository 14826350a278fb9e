//! Browses and restores a bucket at an earlier time.
//!
//! Always true: the caller needs the same permissions as for the equivalent S3 requests, and each
//! changed key gets an audit record.

use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::Response;
use minikv_model::auth::caller::Caller;
use minikv_model::object::dates;
use minikv_service::ops::OpError;
use minikv_service::ops::point_in_time::{self, PointInTime, RewindAction, RewindChange};
use minikv_service::tenancy::audit::record::{Parameters, Record, Traffic, cut};
use minikv_service::tenancy::bucket::BucketRef;
use schemars::JsonSchema;
use serde::Deserialize;

use super::identity::AdminContext;
use super::wire::{Path, Query};
use super::{access, answer, quotas, refusal};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SnapshotQuery {
    /// A time in RFC 3339 format.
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

fn admit(by: &AdminContext, parts: &Parts, time: &str) -> Result<(Caller, u64), OpError> {
    let at_ms = dates::parse_rfc3339(time).ok_or_else(|| {
        OpError::argument("time", "the time must have the form 2026-12-24T10:00:00Z")
    })?;
    by.state.operations.rates().take(&by.who.who)?;
    Ok((
        by.state
            .gate
            .caller(parts, Vec::new(), by.who.who.clone(), access::now()),
        at_ms,
    ))
}

fn failed(error: OpError) -> Response {
    match error {
        OpError::Argument { message, .. } => {
            refusal(StatusCode::BAD_REQUEST, "InvalidArgument", &message)
        }
        error => quotas::refused(&error),
    }
}

pub async fn snapshot(
    by: AdminContext,
    Path(bucket): Path<String>,
    Query(query): Query<SnapshotQuery>,
    parts: Parts,
) -> Result<Response, Response> {
    let (caller, at_ms) = admit(&by, &parts, &query.at).map_err(failed)?;
    let request = PointInTime {
        bucket: BucketRef::named(bucket),
        prefix: query.prefix,
        at_ms,
        after: query.after,
    };
    Ok(answer(
        &point_in_time::browse_past(&by.state.operations, &caller, &request)
            .await
            .map_err(failed)?,
    ))
}

pub async fn rewind(
    by: AdminContext,
    Path(bucket): Path<String>,
    Query(query): Query<RewindQuery>,
    parts: Parts,
) -> Result<Response, Response> {
    let (caller, at_ms) = admit(&by, &parts, &query.to).map_err(failed)?;
    let request = PointInTime {
        bucket: BucketRef::named(bucket),
        prefix: query.prefix,
        at_ms,
        after: query.after,
    };
    // A task, so that a client cannot avoid the audit records by disconnecting.
    let step = tokio::spawn(async move {
        let mut step =
            point_in_time::rewind(&by.state.operations, &caller, &request, query.dry_run).await?;
        if !query.dry_run {
            record(&by, caller, request.bucket.name, step.changes.clone());
        }
        step.failure.take().map_or(Ok(step), Err)
    });
    let step = step
        .await
        .unwrap_or_else(|error| Err(OpError::Unknown(error.to_string())));
    Ok(answer(&step.map_err(failed)?))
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
