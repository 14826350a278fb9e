//! The operations on a cluster that the server provides to the HTTP port.

use std::sync::Arc;

use futures::future::BoxFuture;
use minikv_net::ClusterNetwork;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

type Invite = Box<dyn Fn() -> BoxFuture<'static, Result<Invitation, String>> + Send + Sync>;
type Introduce = Box<dyn Fn(String) -> BoxFuture<'static, Result<String, String>> + Send + Sync>;

/// The cluster functions that this port needs from the server.
pub struct ClusterView {
    /// Creates a join token.
    pub invite: Invite,
    /// Returns a sealed response to a new node's challenge.
    pub introduce: Introduce,
    pub gateways: Arc<dyn GatewayTokenService>,
    pub network: Arc<ClusterNetwork>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Invitation {
    pub cluster: String,
    pub token: String,
    pub address: String,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GatewayToken {
    pub number: u32,
    /// Milliseconds since 1970.
    pub made_ms: u64,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct GatewayTokenList {
    pub tokens: Vec<GatewayToken>,
}

/// Why a token could not be created, listed or revoked.
pub enum GatewayTokenError {
    NoSuchToken(String),
    Other(String),
}

/// Creates, lists and revokes gateway join tokens. Implemented by the server.
pub trait GatewayTokenService: Send + Sync {
    fn invite(&self) -> BoxFuture<'_, Result<Invitation, GatewayTokenError>>;
    fn tokens(&self) -> BoxFuture<'_, Result<GatewayTokenList, GatewayTokenError>>;
    fn revoke(&self, number: u32) -> BoxFuture<'_, Result<(), GatewayTokenError>>;
}
