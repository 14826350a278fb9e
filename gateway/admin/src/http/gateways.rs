//! `/admin/v1/cluster/gateway-tokens`, and the requests that a gateway rejects because they need a
//! node.

use std::sync::Arc;

use axum::extract::{MatchedPath, Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
pub use minikv_http::cluster_view::{
    GatewayToken, GatewayTokenError, GatewayTokenList, GatewayTokenService,
};
use minikv_node::Node;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cluster::alone;
use super::routes::{ROUTES, ServedBy};
use super::wire::Path;
use super::{HttpState, answer, refusal};

/// A connected gateway, as shown by `cluster status`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GatewayLine {
    /// Hexadecimal ID. It changes on every start.
    pub id: String,
    /// The client-facing address, as the gateway itself reports it.
    pub address: String,
    /// Number of the token with which it joined.
    pub token: u32,
}

impl GatewayLine {
    pub(super) fn all(node: &Node) -> Vec<GatewayLine> {
        let present = node.gateways().into_iter();
        let present = present.map(|gateway| GatewayLine {
            id: format!("{:016x}", gateway.id),
            address: gateway.address,
            token: gateway.token,
        });
        present.collect()
    }
}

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

pub async fn invite(State(state): State<Arc<HttpState>>) -> Response {
    match &state.cluster {
        Some(cluster) => answered(cluster.gateways.invite().await),
        None => alone(),
    }
}

pub async fn tokens(State(state): State<Arc<HttpState>>) -> Response {
    match &state.cluster {
        Some(cluster) => answered(cluster.gateways.tokens().await),
        None => alone(),
    }
}

pub async fn revoke(State(state): State<Arc<HttpState>>, Path(number): Path<u32>) -> Response {
    let Some(cluster) = &state.cluster else {
        return alone();
    };
    let done = cluster.gateways.revoke(number).await;
    answered(done.map(|()| Revoked { revoked: number }))
}

/// Whether only a node can serve a request. `path` is the pattern that matched.
fn needs_node(method: &Method, path: &str) -> bool {
    // The router serves HEAD with the GET handler.
    let method = if method == Method::HEAD {
        &Method::GET
    } else {
        method
    };
    ROUTES.iter().any(|route| {
        route.served_by == ServedBy::Nodes && route.path == path && route.method == method
    })
}

/// Rejects node-only requests on a gateway with a clear error. A gateway has no data to maintain,
/// and nodes do not let it change the cluster.
pub async fn left_to_nodes(
    State(state): State<Arc<HttpState>>,
    request: Request,
    next: Next,
) -> Response {
    let route = request.extensions().get::<MatchedPath>();
    let needs_node = route.is_some_and(|route| needs_node(request.method(), route.as_str()));
    if needs_node && state.probes.node().is_gateway() {
        let why = "this server is a gateway, which holds no data; send the command to a node: --http-endpoint http://NODE:9001";
        return refusal(StatusCode::CONFLICT, "Gateway", why);
    }
    next.run(request).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateway_lists_users_but_does_not_change_them_or_run_maintenance() {
        assert!(!needs_node(&Method::GET, "/admin/v1/users"));
        assert!(needs_node(&Method::POST, "/admin/v1/users"));
        assert!(needs_node(&Method::HEAD, "/admin/v1/upkeep/{task}"));
        assert!(!needs_node(&Method::PUT, "/admin/v1/quotas/{kind}/{name}"));
    }
}
