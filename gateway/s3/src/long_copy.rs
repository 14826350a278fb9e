//! Keeps the client of a long copy from timing out.
//!
//! As in S3, the response begins with status 200 and continues with whitespace until the result or the error
//! is known. It then lacks the headers that depend on the result, such as the version ID.
//!
//! Always true: once the response has begun, the copy runs as part of it, and ends when its client disconnects.
//! It may have been committed by then, and is audited with an unknown outcome.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use minikv_base::env::clock;

use super::ApiName;
use super::audited::AuditedCaller;
use super::error::{ErrorCode, stamp};
use super::reply_body::ReplyBody;
use super::request_id::RequestId;

const OPERATIONS: [&str; 2] = ["CopyObject", "UploadPartCopy"];
/// Some SDKs time out after 30 s.
const MAX_SILENCE: Duration = Duration::from_secs(20);
const WHITESPACE_INTERVAL: Duration = Duration::from_secs(2);
/// XML allows no whitespace before it.
const DECLARATION: &[u8] = b"<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

/// An extension of a response that began early. It gets the real status and headers, for metrics and logs.
#[derive(Clone)]
pub struct LateOutcome {
    finished: Arc<OnceLock<Response<()>>>,
    abandoned: Response<()>,
}

impl LateOutcome {
    fn new(id: RequestId) -> LateOutcome {
        let mut abandoned = Response::new(());
        *abandoned.status_mut() = StatusCode::REQUEST_TIMEOUT;
        stamp(abandoned.headers_mut(), id);
        abandoned
            .extensions_mut()
            .insert(ErrorCode("OutcomeUnknown"));
        LateOutcome {
            finished: Arc::default(),
            abandoned,
        }
    }

    pub(super) fn describe(&mut self, api: ApiName, who: AuditedCaller) {
        self.abandoned.extensions_mut().insert(api);
        self.abandoned.extensions_mut().insert(who);
    }

    /// Call this after the response was sent or abandoned.
    pub fn into_response(self) -> Response<()> {
        self.finished.get().cloned().unwrap_or(self.abandoned)
    }
}

/// `operation` names the request once it has been routed. Clients look for an error after status 200 in only a few operations.
pub(super) async fn respond(
    mut copy: BoxFuture<'static, Response<ReplyBody>>,
    id: RequestId,
    operation: impl Fn() -> &'static str,
) -> Response<ReplyBody> {
    let mut wait = MAX_SILENCE;
    loop {
        match clock::timeout(wait, &mut copy).await {
            Ok(response) => return response,
            Err(_) if OPERATIONS.contains(&operation()) => return begin_early(copy, id),
            Err(_) => wait = WHITESPACE_INTERVAL,
        }
    }
}

fn begin_early(
    copy: BoxFuture<'static, Response<ReplyBody>>,
    id: RequestId,
) -> Response<ReplyBody> {
    let outcome = LateOutcome::new(id);
    let rest = stream::unfold(
        Some((copy, outcome.finished.clone())),
        |running| async move {
            let (mut copy, outcome) = running?;
            let Ok(response) = clock::timeout(WHITESPACE_INTERVAL, &mut copy).await else {
                return Some((Ok(Bytes::from_static(b" ")), Some((copy, outcome))));
            };
            let (head, body) = response.into_parts();
            outcome.get_or_init(|| Response::from_parts(head, ()));
            let document = body.collect().await.map(|body| {
                let xml = body.to_bytes();
                xml.slice_ref(xml.strip_prefix(DECLARATION).unwrap_or(&xml))
            });
            Some((document.map_err(std::io::Error::other), None))
        },
    );
    let frames = stream::iter([Ok(Bytes::from_static(DECLARATION))])
        .chain(rest)
        .map_ok(Frame::data);
    let body = s3s::Body::http_body_unsync(StreamBody::new(frames));
    let mut response = Response::new(ReplyBody::wire(body));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    stamp(headers, id);
    response.extensions_mut().insert(outcome);
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::WireError;

    #[test]
    fn only_a_long_copy_reports_its_error_after_status_200() {
        for (seconds, operation, status) in [
            (19, "CopyObject", 400),
            (25, "DeleteObject", 400),
            (25, "CopyObject", 200),
        ] {
            minikv_base::env::sim::run(1, async move {
                let id = RequestId::of_request();
                let copy = Box::pin(async move {
                    clock::sleep(Duration::from_secs(seconds)).await;
                    WireError::invalid("failed").render(id, "/", true)
                });
                let (head, body) = respond(copy, id, || operation).await.into_parts();
                assert_eq!(head.status, status);
                if status == 200 {
                    let outcome = head.extensions.get::<LateOutcome>().unwrap();
                    assert_eq!(outcome.clone().into_response().status(), 408);
                    let xml = body.collect().await.unwrap().to_bytes();
                    assert!(xml.starts_with(&[DECLARATION, b"  <Error>"].concat()));
                    assert_eq!(outcome.clone().into_response().status(), 400);
                }
            });
        }
    }
}
