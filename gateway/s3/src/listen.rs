//! ListenBucketNotification, a MinIO extension that streams the events of a bucket, or of all
//! buckets without one in the path. `mc watch` and `mc mirror --watch` use it.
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
//! Elsewhere: the event format (`object::minio_event`); when the response ends (`ops::Listener`).

use std::convert::Infallible;

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::header::{CONTENT_TYPE, HOST};
use http::request::Parts;
use http::{HeaderValue, Method, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use minikv_model::auth::canonical;
use minikv_model::object::minio_event::{self, matches_key, matches_wildcard, minio_name};
use minikv_model::object::notification::MAX_LENGTH;
use minikv_model::object::s3_event::{EventName, KeyForm, S3Event, is_event};
use minikv_service::ops::{self, BucketEvents, OpContext, UnboundedResponse};
use minikv_service::store::{ChangeKind, KeyChange};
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

const BUCKET_CREATED: &str = "s3:BucketCreated:*";
const NO_OPERATION: &str = "s3:ObjectRemoved:NoOP";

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
    prefix: String,
    suffix: String,
    has_pings: bool,
    /// Whether the client may be `mc mirror`. Unlike `mc watch`, it never selects reads.
    may_be_mirror: bool,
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
    let bucket = bucket_of(hosts, path, call)?;
    let wanted = EventFilter::parse(call)?;
    let literal = wanted.prefix.split(['*', '?']).next().unwrap_or_default();
    let listener = ops::listen(ctx, &call.caller, bucket, literal).await?;
    let (ctx, region) = (ctx.clone(), ctx.region_name());
    let pages = stream::unfold(listener, move |mut listener| {
        let ctx = ctx.clone();
        // An error also ends the response. The client then reconnects and gets the reason.
        async move { Some((listener.next(&ctx).await.ok()??, listener)) }
    });
    let frames =
        pages.map(move |page| Ok::<_, Infallible>(Frame::data(wanted.encode(&page, &region))));
    let body = s3s::Body::http_body_unsync(StreamBody::new(frames));
    Ok(ReplyBody::wire(body))
}

/// `None` for all buckets.
fn bucket_of(hosts: &Hosts, path: &str, call: &S3Call) -> Result<Option<BucketRef>, WireError> {
    let bad_uri = |_| WireError::bad("InvalidURI", "Couldn't parse the specified URI.");
    let path = canonical::decode(path, false).map_err(bad_uri)?;
    let host = call.header("host").unwrap_or_default();
    let in_path = || path.trim_matches('/').to_owned();
    match front::level(hosts, call.headers.get(HOST), &path) {
        ResourceLevel::Service => Ok(None),
        ResourceLevel::Bucket => Ok(Some(BucketRef::named(
            hosts.bucket(host).unwrap_or_else(in_path),
        ))),
        ResourceLevel::Object => Err(WireError::invalid(
            "The parameter events applies to a bucket; select keys with prefix and suffix",
        )),
    }
}

impl EventFilter {
    fn parse(call: &S3Call) -> Result<EventFilter, WireError> {
        let invalid = |name, message: String| {
            WireError::bad("InvalidArgument", message).detail("ArgumentName", name)
        };
        let affix = |name: &'static str| match call.parameter(name).unwrap_or_default() {
            text if text.len() <= MAX_LENGTH => Ok(text.to_owned()),
            _ => Err(invalid(
                name,
                format!("The {name} can have at most {MAX_LENGTH} bytes"),
            )),
        };
        let events = call.query.iter().filter(|(name, _)| name == "events");
        let events: Vec<_> = events.map(|(_, event)| event.clone()).collect();
        if let Some(unknown) = events.iter().find(|event| !is_event(event)) {
            return Err(invalid(
                "events",
                format!("A specified event is not supported for notifications: {unknown}"),
            ));
        }
        let agent = call.header("user-agent").unwrap_or_default();
        let is_mc = agent.starts_with("MinIO")
            && (agent.contains(" mc") || agent.contains(" minio-client"));
        let has_reads = events
            .iter()
            .any(|event| event.starts_with("s3:ObjectAccessed:"));
        Ok(EventFilter {
            may_be_mirror: is_mc && !has_reads,
            events,
            prefix: affix("prefix")?,
            suffix: affix("suffix")?,
            has_pings: call.parameter("ping").is_some(),
        })
    }

    /// Returns output even if no change matches, so that the connection is never idle for long.
    fn encode(&self, page: &[BucketEvents], region: &str) -> Bytes {
        let mut lines = String::new();
        let mut add = |record: Value| lines += &format!("{}\n", json!({ "Records": [record] }));
        for found in page {
            let mut is_new = found.is_new && self.selects(BUCKET_CREATED);
            for (change, version, object) in &found.events {
                let version = version.map(|version| version.to_string());
                let record = |name| {
                    let event = S3Event {
                        name,
                        change,
                        bucket: &found.bucket,
                        owner: "",
                        region,
                        version: version.as_deref(),
                        rule: "",
                    };
                    minio_event::record(&event, KeyForm::Plain, object)
                };
                // A mirror must create the bucket before it copies the first object.
                if std::mem::take(&mut is_new) {
                    let mut created = record(BUCKET_CREATED);
                    created["s3"]["object"] = json!({ "key": "", "sequencer": "" });
                    add(created);
                }
                if let Some(name) = self.name_of(change) {
                    add(record(name));
                }
            }
        }
        match (lines.is_empty(), self.has_pings) {
            (false, _) => lines.into(),
            (true, true) => Bytes::from_static(b"{\"Records\":[]}\n"),
            (true, false) => Bytes::from_static(b" "),
        }
    }

    /// `None` if the change does not match. A client that selects a type which only AWS has gets
    /// that name.
    fn name_of(&self, change: &KeyChange) -> Option<&'static str> {
        let names = [
            EventName::of(change).map(EventName::as_str),
            minio_name(change),
        ];
        let mut name = names
            .into_iter()
            .flatten()
            .find(|name| self.selects(name))?;
        // A mirror ignores version IDs. It would delete its copy of the current object whenever a
        // noncurrent version is removed.
        if self.may_be_mirror
            && change.kind == ChangeKind::RemoveVersion
            && change.before == change.after
        {
            name = NO_OPERATION;
        }
        matches_key(&self.prefix, &self.suffix, &change.key).then_some(name)
    }

    fn selects(&self, name: &str) -> bool {
        self.events
            .iter()
            .any(|pattern| matches_wildcard(pattern, name))
    }
}
