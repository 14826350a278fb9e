//! `Watch`: streams key changes as messages.
//!
//! Elsewhere: what an event is, and when a watch ends (`minikv_service::kv::Watch`).

use axum::body::Body;
use axum::http::Response;
use futures::stream;
use minikv_proto::kv::event::Kind;
use minikv_proto::kv::{self as wire, WatchRequest, WatchResponse};
use minikv_service::kv::{Event, EventKind, Events, Watch};
use minikv_service::ops::UnboundedResponse;

use super::message::revision;
use super::status::status_of;
use super::{Call, streamed};
use crate::http::kv::KvErrorResponse;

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
                Ok(next) => Some((Ok(response_of(next?)), Some(watch))),
                Err(refused) => Some((Err(status_of(refused.into(), is_known)), None)),
            }
        }
    });
    let mut response = streamed(pages);
    response.extensions_mut().insert(UnboundedResponse);
    Ok(response)
}

fn response_of(next: Events) -> WatchResponse {
    WatchResponse {
        events: next.events.into_iter().map(event_of).collect(),
        token: next.token,
    }
}

fn event_of(event: Event) -> wire::Event {
    let kind = match event.kind {
        EventKind::Put => Kind::Put,
        EventKind::Delete => Kind::Delete,
        EventKind::Expire => Kind::Expire,
    };
    wire::Event {
        kind: kind.into(),
        key: event.name.to_string(),
        revision: event.revision.to_string(),
        previous: revision(event.previous),
        token: event.token,
    }
}
