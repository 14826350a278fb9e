//! ListenBucketNotification, a MinIO extension that streams a bucket's events. `mc watch` uses it.
//!
//! ```text
//!   GET /photos?events=s3:ObjectCreated:*&events=s3:ObjectRemoved:*&prefix=2026/&suffix=.jpg&ping=10
//!   {"Records":[{"eventName":"s3:ObjectCreated:Put",…}]}              one line per event
//!   {"Records":[]}                                                     at least every 10 s, with `ping`; without it a space
//! ```
//! The protocol cannot resume after a disconnect, so events that occur before the client reconnects
//! are not sent. The key-value API can resume.
//!
//! Always true: a bucket's events are sent only to callers that may list it.
//!
//! Elsewhere: the S3 event format (`object::s3_event`); when the response ends
//! (`ops::ObjectWatch`).

use std::convert::Infallible;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::header::{CONTENT_TYPE, HOST};
use http::request::Parts;
use http::{HeaderValue, Method, Response, StatusCode};
use http_body::Frame;
use http_body_util::StreamBody;
use minikv_model::auth::canonical;
use minikv_model::auth::policy::MinioAction;
use minikv_model::object::event_object::EventObject;
use minikv_model::object::s3_event::{EventName, KeyForm, S3Event, is_event};
use minikv_service::ops::{
    self, Changes, ObjectChange, OpContext, UnboundedResponse, WatchObjects,
};
use minikv_service::tenancy::bucket::BucketRef;
use serde_json::{Value, json};

use super::audited::AuditedCaller;
use super::call::S3Call;
use super::error::{WireError, stamp};
use super::front;
use super::host::Hosts;
use super::reply_body::ReplyBody;
use super::request_body::Leftover;
use super::request_id::RequestId;
use super::route::ResourceLevel;

/// Whether this is a listen request, for one bucket or for all.
pub fn listens(parts: &Parts) -> bool {
    let query = parts.uri.query().unwrap_or_default();
    // Every request passes through here, and very few need their query parsed.
    parts.method == Method::GET
        && query.contains("events")
        && query
            .split('&')
            .any(|one| one.split('=').next() == Some("events"))
}

/// The events that a client listens for.
struct EventFilter {
    events: Vec<String>,
    suffix: String,
    has_pings: bool,
}

/// Fails if the request is not admitted.
pub async fn answer(
    parts: Parts,
    leftover: &Leftover,
    ctx: &OpContext,
    hosts: &Hosts,
    v2: bool,
    now: u64,
    id: RequestId,
) -> Result<Response<ReplyBody>, WireError> {
    let uri = parts.uri.clone();
    let admitted = front::admit(parts, leftover, ctx, hosts, v2, now).await?;
    let call = &admitted.call;
    let mut answer = match begin(ctx, hosts, uri.path(), call).await {
        Ok(body) => {
            let mut answer = Response::new(body);
            let headers = answer.headers_mut();
            stamp(headers, id);
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
            answer.extensions_mut().insert(UnboundedResponse);
            answer
        }
        Err(error) => error
            .naming_suspension(&call.caller)
            .render(id, uri.path(), true),
    };
    let who = AuditedCaller::about(&call.caller, uri, None);
    answer.extensions_mut().insert(who);
    Ok(answer)
}

async fn begin(
    ctx: &OpContext,
    hosts: &Hosts,
    path: &str,
    call: &S3Call,
) -> Result<ReplyBody, WireError> {
    let request = WatchObjects {
        bucket: bucket_of(hosts, path, call)?,
        prefix: call.parameter("prefix").unwrap_or_default().to_owned(),
        after: None,
    };
    let events = call.query.iter().filter(|(name, _)| name == "events");
    let wanted = EventFilter {
        events: events.map(|(_, event)| event.clone()).collect(),
        suffix: call.parameter("suffix").unwrap_or_default().to_owned(),
        has_pings: call.parameter("ping").is_some(),
    };
    if let Some(unknown) = wanted.events.iter().find(|event| !is_event(event)) {
        let message = format!("A specified event is not supported for notifications: {unknown}");
        return Err(WireError::bad("InvalidArgument", message).detail("ArgumentName", "events"));
    }
    let caller = call
        .caller
        .with_minio_action(MinioAction::ListenBucketNotification);
    let watch = ops::watch_objects(ctx, &caller, request).await?;
    let (ctx, region) = (ctx.clone(), ctx.region_name());
    let events = stream::unfold(watch, move |mut watch| {
        let ctx = ctx.clone();
        async move {
            let mut objects = Vec::new();
            // An error also ends the response. The client then reconnects and gets the reason.
            let changes = watch.next_with(&ctx, Some(&mut objects)).await.ok()??;
            Some(((changes, objects), watch))
        }
    });
    let events = events.map(move |(changes, objects)| {
        let lines = wanted.encode(&changes, &objects, &region);
        Ok::<_, Infallible>(Frame::data(lines))
    });
    let body = s3s::Body::http_body_unsync(StreamBody::new(events));
    Ok(ReplyBody::wire(body))
}

fn bucket_of(hosts: &Hosts, path: &str, call: &S3Call) -> Result<BucketRef, WireError> {
    let bad_uri = |_| WireError::bad("InvalidURI", "Couldn't parse the specified URI.");
    let path = canonical::decode(path, false).map_err(bad_uri)?;
    let host = call.header("host").unwrap_or_default();
    let level = front::level(hosts, call.headers.get(HOST), &path);
    if level != ResourceLevel::Bucket {
        let message = "ListenNotification is not implemented: specify one bucket, as in mc watch ALIAS/BUCKET";
        return Err(WireError::new(
            "NotImplemented",
            StatusCode::NOT_IMPLEMENTED,
            message,
        ));
    }
    let in_path = || path.trim_matches('/').to_owned();
    Ok(BucketRef::named(hosts.bucket(host).unwrap_or_else(in_path)))
}

impl EventFilter {
    /// Returns output even if no change matches, so that the connection is never idle for long.
    fn encode(&self, changes: &Changes, objects: &[EventObject], region: &str) -> Bytes {
        let mut lines = String::new();
        for (found, object) in changes.changes.iter().zip(objects) {
            if let Some(record) = self.record(changes, found, object, region) {
                lines += &json!({ "Records": [record] }).to_string();
                lines.push('\n');
            }
        }
        match (lines.is_empty(), self.has_pings) {
            (false, _) => lines.into(),
            (true, true) => Bytes::from_static(b"{\"Records\":[]}\n"),
            (true, false) => Bytes::from_static(b" "),
        }
    }

    /// Returns `None` if the change does not match the filter.
    fn record(
        &self,
        changes: &Changes,
        found: &ObjectChange,
        object: &EventObject,
        region: &str,
    ) -> Option<Value> {
        let name = EventName::of(&found.change).filter(|name| self.wants(*name))?;
        if !found.change.key.ends_with(self.suffix.as_bytes()) {
            return None;
        }
        let version = found.version.map(|version| version.to_string());
        let event = S3Event {
            name,
            change: &found.change,
            bucket: &changes.bucket,
            owner: &changes.owner,
            region,
            version: version.as_deref(),
            rule: "",
        };
        Some(event.record(KeyForm::Plain, object))
    }

    /// MinIO reports lifecycle deletions as removals, and `mc watch` has no separate event name for
    /// them.
    fn wants(&self, name: EventName) -> bool {
        let is_removed = matches!(
            name,
            EventName::ExpirationDelete | EventName::ExpirationMarker
        );
        let mut events = self.events.iter();
        events.any(|event| name.is(event) || (is_removed && event == "s3:ObjectRemoved:*"))
    }
}
