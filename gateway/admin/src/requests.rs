//! `/admin/v1/requests/ID`: the outcome of a recent request to this server.
//!
//! Always true: a tenant's administrators see only what the audit trail would show them, and cannot
//! tell that other requests exist.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use minikv_base::steps::StepTiming;
use minikv_model::auth::permit::{REFUSED_ACTION, REFUSED_BECAUSE};
use minikv_model::auth::principal::account_number;
use minikv_model::object::redact::redact;
use minikv_model::object::span;
use minikv_service::tenancy::audit::record::{Identity, Lines, Parameters, Record, cut, is_read};
use minikv_service::tenancy::audit::search::seen_by;
use minikv_service::trace::{KEPT, MESSAGE, RecentCoverage, RequestRecord};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::identity::AdminContext;
use super::refusal;
use super::wire::{Json, Path};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RequestExplained {
    /// The caller, action, source and outcome, in audit record format.
    pub record: Value,
    /// The response status, or 0 if the client disconnected before a response was sent.
    pub status: u16,
    /// The message of an error response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// What was denied, such as `s3:PutObject`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    /// Why it was denied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub because: Option<String>,
    /// Time until the response started.
    pub answered_ms: f64,
    /// Time until the response was sent or abandoned.
    pub took_ms: f64,
    /// The steps that the request waited for.
    pub steps: Vec<RequestStep>,
    /// The trace that was sent to the collector.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RequestStep {
    pub step: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<u16>,
    /// Time since the request headers arrived.
    pub began_ms: f64,
    pub waited_ms: f64,
    pub times: u32,
}

fn ms(time: Duration) -> f64 {
    // Whole microseconds.
    time.as_micros() as f64 / 1_000.0
}

impl From<StepTiming> for RequestStep {
    fn from(line: StepTiming) -> RequestStep {
        RequestStep {
            step: line.step.name().to_owned(),
            group: line.group.map(|group| group.0),
            began_ms: ms(line.began),
            waited_ms: ms(line.waited),
            times: line.times,
        }
    }
}

pub async fn explain(by: AdminContext, Path(request): Path<String>) -> Response {
    let number = match read_id(&request) {
        Some(number) => number,
        None => {
            let why = "a request ID is 16 hex digits, as returned in the x-amz-request-id header";
            return refusal(StatusCode::BAD_REQUEST, "InvalidArgument", why);
        }
    };
    let requests = &by.state.requests;
    let found = requests.find(number);
    match found.and_then(|found| explained(&by, &found)) {
        Some(explained) => Json(explained).into_response(),
        None => {
            let words = not_known(requests.memory(), by.state.cluster.is_none());
            refusal(StatusCode::NOT_FOUND, "NoSuchRequest", &words)
        }
    }
}

/// The IDs that `read_id` accepts.
pub(super) fn id_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "description": "The x-amz-request-id header of a response.",
        "type": "string",
        "pattern": "^[0-9A-Fa-f]{16}$",
        "not": { "const": "0000000000000000" },
    })
}

fn read_id(text: &str) -> Option<u64> {
    let is_id = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let number = u64::from_str_radix(text, 16).ok();
    number.filter(|number| is_id && *number != 0)
}

fn not_known(memory: RecentCoverage, is_alone: bool) -> String {
    let mut words = format!(
        "this server does not know the request: it keeps the last {KEPT} failed or slow requests (currently going back {}) and the last {KEPT} others (going back {})",
        span::text(memory.notable),
        span::text(memory.others)
    );
    if !is_alone {
        words.push_str(
            "; another node may have served it: query that node with --http-endpoint http://NODE:9001",
        );
    }
    words
}

/// `None` if this administrator may not see the request.
fn explained(by: &AdminContext, handled: &RequestRecord) -> Option<RequestExplained> {
    let requests = &by.state.requests;
    let (bucket, key) = requests.names(handled);
    let key = redact(&key);
    let names = by.state.operations.keys();
    let user_identity = match &handled.who {
        Some(who) => Lines::default().identity(who, || names.name_of(who.canonical_id())),
        None => Identity::unproven(None),
    };
    let began = handled.recording.began().elapsed();
    let ended = began.saturating_sub(handled.took).as_millis() as u64;
    let record = Record {
        at_ms: by.state.operations.now_ms().saturating_sub(ended),
        event_source: "s3.amazonaws.com",
        event_name: handled.api,
        read_only: is_read(handled.api),
        source: handled.client,
        user_agent: "",
        user_identity,
        request_parameters: Parameters {
            bucket_name: cut(&bucket),
            key: cut(&key),
            ..Parameters::default()
        },
        recipient: handled.tenant,
        error_code: handled.error,
        request_id: &format!("{:016X}", handled.recording.number()),
        additional_event_data: handled.traffic,
    };
    let whole = record.to_json();
    let record = match by.caller.only() {
        Some(tenant) => seen_by(&account_number(tenant), whole.clone())?,
        None => whole.clone(),
    };
    // Policy names are visible only to the user's tenant.
    let is_own = record["userIdentity"] == whole["userIdentity"];
    let note = |name| handled.recording.note(name);
    let is_denied = handled.error == Some("AccessDenied");
    Some(RequestExplained {
        record,
        status: handled.status,
        message: note(MESSAGE).filter(|_| handled.status >= 400),
        action: note(REFUSED_ACTION).filter(|_| is_denied),
        because: note(REFUSED_BECAUSE).filter(|_| is_denied && is_own),
        answered_ms: ms(handled.answered_after),
        took_ms: ms(handled.took),
        steps: handled
            .recording
            .lines()
            .into_iter()
            .map(Into::into)
            .collect(),
        trace: handled
            .span
            .as_ref()
            .map(|span| format!("{:032x}", span.trace)),
    })
}
