//! `/admin/v1/traffic`: the rate, errors and latency of this server's recent S3 requests.

use axum::extract::State;
use minikv_http::metrics::traffic::{STEP_SECONDS, TrafficSample};
use schemars::JsonSchema;
use serde::Serialize;

use super::wire::Json;
use super::{HttpState, access};

#[derive(Serialize, JsonSchema)]
pub struct RecentTraffic {
    step_seconds: u64,
    /// Completed intervals, oldest first.
    samples: Vec<TrafficSample>,
}

pub async fn recent(State(state): State<HttpState>) -> Json<RecentTraffic> {
    Json(RecentTraffic {
        step_seconds: STEP_SECONDS,
        samples: state.metrics.recent_traffic(access::now()),
    })
}
