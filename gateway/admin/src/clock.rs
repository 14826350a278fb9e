//! `/admin/v1/clock`: this server's time and floor, and an operator's confirmation of the time.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::wire::Query;
use super::{HttpState, answer, refusal};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClockStatus {
    /// Whether the time is good enough for timestamps, joins and certificates.
    pub trusted: bool,
    /// The machine's clock, in ms since 1970.
    pub clock_ms: u64,
    /// The time that new objects get, in ms since 1970. Absent before release 0.7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_ms: Option<u64>,
    /// The time by which data expires and retentions end, in ms since 1970: the last confirmed time plus the uptime since then.
    pub floor_ms: u64,
    /// What is wrong, and what to do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
pub struct ConfirmClockQuery {
    /// The current time, in ms since 1970. The server's clock must be within a minute of it.
    time_ms: u64,
}

pub async fn status(State(state): State<HttpState>) -> Response {
    let kv = state.probes.node().kv();
    let time = kv.clock().report();
    answer(&ClockStatus {
        trusted: time.trusted,
        clock_ms: time.wall_ms,
        time_ms: Some(kv.clock().stamp_ms()),
        floor_ms: kv.clock().expiry_ms(),
        problem: kv.clock().problem().map(|problem| problem.to_string()),
    })
}

pub async fn confirm(
    State(state): State<HttpState>,
    Query(query): Query<ConfirmClockQuery>,
) -> Response {
    if let Err(error) = state.probes.node().confirm_time(query.time_ms).await {
        return refusal(StatusCode::CONFLICT, "Conflict", &error.to_string());
    }
    status(State(state)).await
}
