//! `Watch`: streams key changes as messages.
//!
//! Elsewhere: what an event is, and when a watch ends (`crate::kv::Watch`).

use axum::body::Body;
use axum::http::Response;
use futures::stream;
use minikv_proto::kv::event::Kind;
use minikv_proto::kv::{self as wire, WatchRequest, WatchResponse};

use super::message::revision;
use super::status::status_of;
use super::{Call, streamed};
use crate::http::kv::Refusal;
use crate::kv::{Event, EventKind, Events, Watch};
use crate::ops::Endless;

/// Responds immediately. The stream continues until the client cancels it or the watch ends.
pub async fn watch(call: Call, asked: WatchRequest) -> Result<Response<Body>, Refusal> {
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
    response.extensions_mut().insert(Endless);
    Ok(response)
}

impl From<Events> for WatchResponse {
    fn from(next: Events) -> WatchResponse {
        WatchResponse {
            events: next.events.into_iter().map(wire::Event::from).collect(),
            token: next.token,
        }
    }
}

impl From<Event> for wire::Event {
    fn from(event: Event) -> wire::Event {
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
}
