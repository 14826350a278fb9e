//! `Watch` and `WatchValues`: stream key changes as messages.
//!
//! Elsewhere: what an event is, and when a watch ends (`minikv_service::kv::Watch`).

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, Response};
use bytes::{BufMut, Bytes};
use futures::{StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::PrincipalRole;
use minikv_proto::kv::{ValueEvent, WatchRequest, WatchResponse, WatchValuesResponse};
use minikv_service::kv::{Event, KvCallError, ValueWatch, Watch};
use minikv_service::ops::UnboundedResponse;
use prost::Message;
use tonic::Status;
use tonic::metadata::GRPC_CONTENT_TYPE;

use super::status::status_of;
use super::{Call, streamed};
use crate::kv::KvErrorResponse;

/// Responds immediately. The stream continues until the client cancels it or the watch ends.
pub async fn watch(call: Call, asked: WatchRequest) -> Result<Response<Body>, KvErrorResponse> {
    let (ops, watch) = (call.ops().clone(), begin(&call, asked).await?);
    let caller = call.caller.clone();
    let pages = stream::unfold(Some(watch), move |watch| {
        let (ops, caller) = (ops.clone(), caller.clone());
        async move {
            let mut watch = watch?;
            match watch.next(&ops).await {
                Ok(next) => Some((Ok(WatchResponse::from(next?)), Some(watch))),
                Err(refused) => Some((Err(ended(refused, &caller)), None)),
            }
        }
    });
    let mut response = streamed(pages);
    response.extensions_mut().insert(UnboundedResponse);
    Ok(response)
}

/// The status that ends a stream.
fn ended(refused: KvCallError, caller: &Caller) -> Status {
    let refusal = KvErrorResponse::from(refused).naming_suspension(caller);
    status_of(refusal, caller.role != PrincipalRole::Nobody)
}

async fn begin(call: &Call, asked: WatchRequest) -> Result<Watch, KvErrorResponse> {
    call.in_bucket(&asked.bucket);
    Ok(Watch::begin(
        call.ops(),
        &call.caller,
        asked.bucket,
        asked.prefix,
        &asked.after,
    )
    .await?)
}

/// Like `watch`. It frames its own messages, because tonic would keep a buffer as large as the
/// largest value for each stream, outside the memory budget.
pub async fn with_values(
    call: Call,
    asked: WatchRequest,
) -> Result<Response<Body>, KvErrorResponse> {
    let watch = ValueWatch::new(begin(&call, asked).await?, true);
    let first = (watch, call.ops().clone(), call.caller.clone());
    let frames = stream::unfold(Some(first), move |state| async move {
        let (mut watch, ops, caller) = state?;
        let status = match watch.next(&ops).await {
            Ok(Some(page)) => {
                return Some((
                    Ok(Frame::data(page.encode(frame))),
                    Some((watch, ops, caller)),
                ));
            }
            Ok(None) => Status::ok(""),
            Err(refused) => ended(refused, &caller),
        };
        let mut trailers = HeaderMap::new();
        let added = status.add_header(&mut trailers);
        Some((added.map(|()| Frame::trailers(trailers)), None))
    });
    let mut response = Response::new(Body::new(StreamBody::new(frames.fuse())));
    response
        .headers_mut()
        .insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response.extensions_mut().insert(UnboundedResponse);
    Ok(response)
}

fn frame(events: Vec<(Event, Option<Bytes>)>, token: String, is_whole: bool) -> Bytes {
    let mut message = WatchValuesResponse::default();
    for (event, value) in events {
        let mut item = ValueEvent::default();
        (item.event, item.value) = (Some(event.into()), value);
        message.events.push(item);
    }
    (message.token, message.whole) = (token, is_whole);
    // The prefix says that the message is not compressed, and gives its length.
    let mut prefix = vec![0];
    prefix.put_u32(message.encoded_len() as u32);
    [prefix, message.encode_to_vec()].concat().into()
}
