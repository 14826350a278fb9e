//! Encodes requests as OTLP: one span for the request, and one for each step that it waited on.
//!
//! Field numbers are those of opentelemetry-proto 1.x, where they are stable. A test decodes them
//! with the types that OpenTelemetry publishes. Attributes use OpenTelemetry's names where they
//! exist.
//!
//! Always true: spans contain no object keys and no URL queries.

use std::collections::BTreeMap;
use std::time::Duration;

use minikv_base::env::clock::Instant;
use minikv_base::steps::StepTiming;
use prost::Message;

use super::context::{Span as Context, mixed};
use super::{BucketKeyResolver, RequestRecord};

#[derive(Clone, PartialEq, Message)]
pub struct ExportRequest {
    #[prost(message, repeated, tag = "1")]
    resource_spans: Vec<ResourceSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

/// A message without rejected spans is a warning.
#[derive(Clone, PartialEq, Message)]
pub struct PartialSuccess {
    #[prost(int64, tag = "1")]
    pub rejected_spans: i64,
    #[prost(string, tag = "2")]
    pub error_message: String,
}

impl PartialSuccess {
    /// Empty unless the body of a successful response reports one.
    pub fn read(body: &[u8]) -> PartialSuccess {
        let response = ExportResponse::decode(body).unwrap_or_default();
        let mut partial = response.partial_success.unwrap_or_default();
        let printable = partial.error_message.chars().filter(|c| !c.is_control());
        partial.error_message = printable.take(300).collect();
        partial
    }
}

#[derive(Clone, PartialEq, Message)]
struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    scope_spans: Vec<ScopeSpans>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct ScopeSpans {
    #[prost(message, optional, tag = "1")]
    scope: Option<Scope>,
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Span>,
}

#[derive(Clone, PartialEq, Message)]
struct Scope {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    version: String,
}

#[derive(Clone, PartialEq, Message)]
struct Span {
    #[prost(bytes = "vec", tag = "1")]
    trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    span_id: Vec<u8>,
    #[prost(string, tag = "3")]
    trace_state: String,
    #[prost(bytes = "vec", tag = "4")]
    parent_span_id: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(fixed64, tag = "7")]
    start_time_unix_nano: u64,
    #[prost(fixed64, tag = "8")]
    end_time_unix_nano: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<KeyValue>,
    #[prost(message, optional, tag = "15")]
    status: Option<Status>,
    #[prost(fixed32, tag = "16")]
    flags: u32,
}

#[derive(Clone, PartialEq, Message)]
struct Status {
    #[prost(string, tag = "2")]
    message: String,
    #[prost(int32, tag = "3")]
    code: i32,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct AnyValue {
    #[prost(oneof = "Value", tags = "1, 3, 4")]
    value: Option<Value>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Value {
    #[prost(string, tag = "1")]
    Text(String),
    #[prost(int64, tag = "3")]
    Number(i64),
    #[prost(double, tag = "4")]
    Fraction(f64),
}

const INTERNAL: i32 = 1;
const SERVER: i32 = 2;
const ERROR: i32 = 2;
/// Bits of `flags`. Bit 0 is the trace's "sampled" flag, and bits 8 and 9 say whether the parent is
/// in another process.
const SAMPLED: u32 = 1;
const SAYS_REMOTE: u32 = 1 << 8;
const IS_REMOTE: u32 = 1 << 9;

impl From<&str> for Value {
    fn from(text: &str) -> Value {
        Value::Text(text.to_owned())
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Value {
        Value::Number(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

fn attribute(key: &str, value: impl Into<Value>) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue {
            value: Some(value.into()),
        }),
    }
}

pub fn resource(attributes: &BTreeMap<String, String>) -> Resource {
    let attributes = attributes.iter();
    Resource {
        attributes: attributes
            .map(|(key, value)| attribute(key, &**value))
            .collect(),
    }
}

/// Converts requests into spans.
pub struct Writer<'a> {
    pub resource: &'a Resource,
    pub named: &'a BucketKeyResolver,
    pub scheme: &'static str,
    /// The same moment on the monotonic clock and the wall clock.
    pub now: Instant,
    pub now_unix_ms: u64,
}

impl Writer<'_> {
    pub fn message(&self, requests: &[RequestRecord]) -> ExportRequest {
        let spans = requests.iter().flat_map(|request| {
            let span = request.span.as_deref();
            span.map_or_else(Vec::new, |span| self.spans(request, span))
        });
        ExportRequest {
            resource_spans: vec![ResourceSpans {
                resource: Some(self.resource.clone()),
                scope_spans: vec![ScopeSpans {
                    scope: Some(Scope {
                        name: "minikv".to_owned(),
                        version: env!("CARGO_PKG_VERSION").to_owned(),
                    }),
                    spans: spans.collect(),
                }],
            }],
        }
    }

    fn spans(&self, request: &RequestRecord, context: &Context) -> Vec<Span> {
        let ago = self.now.since(request.recording.began());
        let began = nanos(Duration::from_millis(self.now_unix_ms)).saturating_sub(nanos(ago));
        let at = |after: Duration| began + nanos(after);
        let trace_id = context.trace.to_be_bytes().to_vec();
        let (is_remote, parent) = match context.parent {
            Some(parent) => (IS_REMOTE, parent.to_be_bytes().to_vec()),
            None => (0, Vec::new()),
        };
        let root = Span {
            trace_id: trace_id.clone(),
            span_id: context.id.to_be_bytes().to_vec(),
            trace_state: context.state.clone(),
            parent_span_id: parent,
            name: name(request),
            kind: SERVER,
            start_time_unix_nano: began,
            end_time_unix_nano: at(request.took),
            attributes: self.attributes(request),
            status: status(request),
            flags: SAMPLED | SAYS_REMOTE | is_remote,
        };
        let lines = request.recording.lines().into_iter();
        let steps = (1..).zip(lines).map(|(number, line)| Span {
            trace_id: trace_id.clone(),
            span_id: mixed(context.id.wrapping_add(number))
                .max(1)
                .to_be_bytes()
                .to_vec(),
            trace_state: context.state.clone(),
            parent_span_id: context.id.to_be_bytes().to_vec(),
            name: line.step.name().to_owned(),
            kind: INTERNAL,
            start_time_unix_nano: at(line.began),
            end_time_unix_nano: at(line.ended.unwrap_or(request.took).max(line.began)),
            attributes: of_step(&line),
            status: None,
            flags: SAMPLED | SAYS_REMOTE,
        });
        std::iter::once(root).chain(steps).collect()
    }

    fn attributes(&self, request: &RequestRecord) -> Vec<KeyValue> {
        let mut all = vec![
            attribute("http.request.method", request.method.as_str()),
            attribute("url.scheme", self.scheme),
            attribute("http.request.body.size", request.traffic.received),
            attribute("http.response.body.size", request.traffic.sent),
        ];
        if request.status != 0 {
            let status = u64::from(request.status);
            all.push(attribute("http.response.status_code", status));
        }
        if let Some(client) = request.client {
            all.push(attribute("client.address", &*client.to_string()));
        }
        match &request.route {
            Some(route) => all.push(attribute("http.route", &**route)),
            None => {
                all.push(attribute("s3.operation", request.api));
                let (bucket, _) = request.names(self.named);
                if !bucket.is_empty() {
                    all.push(attribute("aws.s3.bucket", &*bucket));
                }
            }
        }
        let number = request.recording.number();
        if number != 0 {
            all.push(attribute("aws.request_id", &*format!("{number:016X}")));
        }
        if let Some(code) = request.error {
            all.push(attribute("s3.error_code", code));
        }
        if let Some(Status { message, .. }) = status(request) {
            all.push(attribute("error.type", &*message));
        }
        all
    }
}

/// A low-cardinality span name, as OpenTelemetry requires.
fn name(request: &RequestRecord) -> String {
    match &request.route {
        Some(route) => format!("{} {route}", request.method),
        None => request.api.to_owned(),
    }
}

/// The error status of a request's span, if any. A rejection (4xx) is not a server error.
fn status(request: &RequestRecord) -> Option<Status> {
    let message = match request.status {
        0 => "ClientLeft",
        500.. => request.error.unwrap_or("InternalError"),
        _ => return None,
    };
    Some(Status {
        message: message.to_owned(),
        code: ERROR,
    })
}

fn of_step(line: &StepTiming) -> Vec<KeyValue> {
    let mut all = Vec::new();
    if let Some(group) = line.group {
        all.push(attribute("minikv.group", u64::from(group.0)));
    }
    if line.times > 1 {
        all.push(attribute("minikv.waits", u64::from(line.times)));
        let waited = Value::Fraction(line.waited.as_secs_f64());
        all.push(attribute("minikv.waited_seconds", waited));
    }
    all
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
