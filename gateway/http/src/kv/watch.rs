//! `GET /kv/v1/BUCKET?watch=`: streams changes as JSON lines, or as server-sent events if the
//! client accepts them.
//!
//! ```text
//!   {"type":"put","key":"kv/cfg/a","revision":"…","previous":"…","token":"…"}
//!   {"type":"token","token":"…"}                                                  first, if there are no changes, and every 10 s
//!   {…,"whole":true}                                                              all lines so far are whole transactions
//! ```
//! Always true: an unusable token produces an error response, not a stream that ends immediately.
//! The last token is the position to resume from.
//!
//! Elsewhere: what an event is, and when a watch ends (`minikv_service::kv::Watch`); clients that stop
//! reading (`serve/socket`).

use std::convert::Infallible;

use axum::body::Body;
use axum::http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use bytes::Bytes;
use futures::{StreamExt, stream};
use minikv_model::object::json;
use minikv_service::kv::{Event, ValueWatch, Watch};
use minikv_service::ops::UnboundedResponse;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::response::text_or_base64;
use super::{KvErrorResponse, KvHttpCall};
use crate::error_body::Why as Said;

const LINES: &str = "application/x-ndjson";
const SERVER_SENT_EVENTS: &str = "text/event-stream";

/// One line of a watch stream.
#[derive(Serialize, Deserialize, JsonSchema, Default)]
#[schemars(rename = "KeyEvent")]
pub struct Line {
    /// `put`, `delete`, `expire` (the TTL elapsed), `token` (no changes) or `error` (the watch ends
    /// here).
    #[serde(rename = "type")]
    pub kind: String,
    /// `BUCKET/KEY`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// The key's previous revision. Absent if the key did not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<String>,
    /// The token to resume from after this line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// Set if all events up to and including this line consist of whole transactions. The first such
    /// line follows every change that was committed before the watch began.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub whole: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<Said>,
}

impl From<Event> for Line {
    fn from(event: Event) -> Line {
        Line {
            kind: event.kind.as_str().to_owned(),
            key: Some(event.name.to_string()),
            revision: Some(event.revision.to_string()),
            previous: event.previous.map(|revision| revision.to_string()),
            token: Some(event.token),
            ..Line::default()
        }
    }
}

/// One line of a watch stream.
#[derive(Serialize, Deserialize, JsonSchema, Default)]
#[schemars(rename = "KeyEvent")]
pub struct ValueLine {
    #[serde(flatten)]
    pub event: Line,
    /// With `values=1`, the value of a put, if it is valid UTF-8. Absent if it exceeds 1 MiB, the key
    /// has changed again, the caller cannot read it, or the server is short of memory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The value in base64, if it is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value64: Option<String>,
}

impl ValueLine {
    pub fn new(event: Line, value: Option<Bytes>) -> ValueLine {
        let (value, value64) = text_or_base64(value);
        ValueLine {
            event,
            value,
            value64,
        }
    }
}

fn lines_of(events: Vec<(Event, Option<Bytes>)>, token: String, is_whole: bool) -> Vec<ValueLine> {
    let line = |(event, value): (Event, _)| ValueLine::new(event.into(), value);
    let mut lines: Vec<_> = events.into_iter().map(line).collect();
    let mut last = lines.pop().unwrap_or_else(|| {
        let line = Line {
            kind: "token".to_owned(),
            token: Some(token),
            ..Line::default()
        };
        ValueLine::new(line, None)
    });
    last.event.whole = is_whole;
    lines.push(last);
    lines
}

/// The stream format that the client requested.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Form {
    Lines,
    ServerSentEvents,
}

impl Form {
    fn of(headers: &HeaderMap) -> Form {
        let accepted = headers.get(ACCEPT).and_then(|value| value.to_str().ok());
        match accepted.is_some_and(|accepted| accepted.contains(SERVER_SENT_EVENTS)) {
            true => Form::ServerSentEvents,
            false => Form::Lines,
        }
    }

    fn content_type(self) -> &'static str {
        match self {
            Form::Lines => LINES,
            Form::ServerSentEvents => SERVER_SENT_EVENTS,
        }
    }

    fn write(self, lines: &[ValueLine]) -> Bytes {
        let mut out = String::new();
        for line in lines {
            let json = json::encode(line);
            let line = &line.event;
            match (self, &line.token) {
                (Form::Lines, _) => out += &json,
                // A browser resends the ID when it reconnects.
                (Form::ServerSentEvents, Some(token)) => {
                    out += &format!("event: {}\nid: {token}\ndata: {json}\n", line.kind);
                }
                (Form::ServerSentEvents, None) => {
                    out += &format!("event: {}\ndata: {json}\n", line.kind);
                }
            }
            out.push('\n');
        }
        out.shrink_to_fit();
        out.into()
    }
}

/// Responds immediately. The body continues until the client disconnects or the watch ends.
pub async fn watch(call: KvHttpCall) -> Result<Response, KvErrorResponse> {
    let asked = &call.asked;
    asked.allow_parameters(&["watch", "prefix", "values"])?;
    let with_values = asked.flag("values")?;
    let text = |name| asked.parameter(name).unwrap_or_default();
    let headers = &call.asker.caller.request().headers;
    let form = Form::of(headers);
    let seen = headers.get("last-event-id").and_then(|id| id.to_str().ok());
    let token = seen.unwrap_or(text("watch"));
    let (ops, caller) = (call.ops().clone(), call.asker.caller.clone());
    let prefix = text("prefix").to_owned();
    let watch = Watch::begin(&ops, &caller, asked.bucket()?, prefix, token).await?;
    let watch = ValueWatch::new(watch, with_values);

    let pages = stream::unfold(Some(watch), move |watch| {
        let (ops, caller) = (ops.clone(), caller.clone());
        async move {
            let mut watch = watch?;
            let (lines, watch) = match watch.next(&ops).await {
                Ok(None) => return None,
                Ok(Some(page)) => (
                    page.encode(|events, token, is_whole| {
                        form.write(&lines_of(events, token, is_whole))
                    }),
                    Some(watch),
                ),
                Err(refused) => {
                    let refusal = KvErrorResponse::from(refused).naming_suspension(&caller);
                    let error = Line {
                        kind: "error".to_owned(),
                        error: Some(refusal.said()),
                        ..Line::default()
                    };
                    (form.write(&[ValueLine::new(error, None)]), None)
                }
            };
            Some((Ok::<_, Infallible>(lines), watch))
        }
    });
    let mut response = Response::new(Body::from_stream(pages.boxed()));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(form.content_type()));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response.extensions_mut().insert(UnboundedResponse);
    Ok(response)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_service::kv::{EventKind, KeyName, Revision};

    use super::*;

    #[test]
    fn event_is_encoded_as_a_json_line_or_a_server_sent_event() {
        let event = Event {
            kind: EventKind::Put,
            name: KeyName::parse("kv/a\nb").unwrap(),
            revision: Revision(2),
            previous: Some(Revision(1)),
            token: "T1".to_owned(),
            written: None,
        };
        let json = r#"{"type":"put","key":"kv/a\nb","revision":"0000000000000002","previous":"0000000000000001","token":"T1"}"#;
        let lines = lines_of(vec![(event, None)], "T2".to_owned(), false);
        assert_eq!(Form::Lines.write(&lines), format!("{json}\n"));
        let sent = Form::ServerSentEvents.write(&lines);
        assert_eq!(sent, format!("event: put\nid: T1\ndata: {json}\n\n"));
        let quiet = lines_of(Vec::new(), "T2".to_owned(), true);
        let quiet = Form::Lines.write(&quiet);
        assert_eq!(
            quiet,
            "{\"type\":\"token\",\"token\":\"T2\",\"whole\":true}\n"
        );
    }
}
