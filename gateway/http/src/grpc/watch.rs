//! `Watch`: streams key changes as messages.
//!
//! Elsewhere: what an event is, and when a watch ends (`minikv_service::kv::Watch`).

use axum::body::Body;
use axum::http::Response;
use futures::stream;
use minikv_proto::kv::{WatchRequest, WatchResponse};
use minikv_service::kv::Watch;
use minikv_service::ops::UnboundedResponse;

use super::status::status_of;
use super::{Call, streamed};
use crate::kv::KvErrorResponse;

/// Responds immediately. The stream continues until the client cancels it or the watch ends.
pub async fn watch(call: Call, asked: WatchRequest) -> Result<Response<Body>, KvErrorResponse> {
    call.in_bucket(&asked.bucket);
    let ops = call.ops().clone();
    let WatchRequest {
        bucket,
        prefix,
        after,
    } = asked;
    let watch = Watch::begin(&ops, &call.caller, bucket, prefix, &after).await?;
    let is_known = call.is_known();
    let pages = stream::unfold(Some(watch), move |watch| {
        let ops = ops.clone();
        async move {
            let mut watch = watch?;
            match watch.next(&ops).await {
                Ok(next) => Some((Ok(WatchResponse::from(next?)), Some(watch))),
                Err(refused) => Some((Err(status_of(refused.into(), is_known)), None)),
            }
        }
    });
    let mut response = streamed(pages);
    response.extensions_mut().insert(UnboundedResponse);
    Ok(response)
}
