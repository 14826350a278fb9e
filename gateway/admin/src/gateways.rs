//! `/admin/v1/cluster/gateway-tokens`: the tokens with which gateways join.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
pub use minikv_http::cluster_view::{
    GatewayToken, GatewayTokenError, GatewayTokenList, GatewayTokenService,
};
use schemars::JsonSchema;
use serde::Serialize;

use super::cluster::alone;
pub use super::cluster_status::GatewayLine;
use super::wire::Path;
use super::{HttpState, answer, refusal};

#[derive(Serialize, JsonSchema)]
pub struct Revoked {
    /// Number of the token.
    revoked: u32,
}

fn answered<T: Serialize>(done: Result<T, GatewayTokenError>) -> Response {
    match done {
        Ok(value) => answer(&value),
        Err(GatewayTokenError::NoSuchToken(why)) => {
            refusal(StatusCode::NOT_FOUND, "NoSuchToken", &why)
        }
        Err(GatewayTokenError::Other(why)) => {
            refusal(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", &why)
        }
    }
}

pub async fn invite(State(state): State<HttpState>) -> Response {
    match &state.cluster {
        Some(cluster) => answered(cluster.gateways.invite().await),
        None => alone(),
    }
}

pub async fn tokens(State(state): State<HttpState>) -> Response {
    match &state.cluster {
        Some(cluster) => answered(cluster.gateways.tokens().await),
        None => alone(),
    }
}

pub async fn revoke(State(state): State<HttpState>, Path(number): Path<u32>) -> Response {
    let Some(cluster) = &state.cluster else {
        return alone();
    };
    let done = cluster.gateways.revoke(number).await;
    answered(done.map(|()| Revoked { revoked: number }))
}
