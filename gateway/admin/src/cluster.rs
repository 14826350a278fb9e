//! `/admin/v1/cluster`: the cluster's nodes and the operations on them.
//!
//! Always true: fields are added, but never renamed or removed. The `names` test enforces this for
//! the responses of a single node.

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
pub use minikv_http::cluster_view::{ClusterView, Invitation};
use minikv_node::{ClusterError, ClusterVersion};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use super::cluster_status::{ClusterStatus, GroupLine, NodeLine};
use super::node_name::NodeName;
use super::wire::{Json, Path, Query};
use super::{HttpState, answer, refusal};

/// The route through which nodes that bootstrap a cluster together contact each other (the
/// `initial-nodes` setting).
pub const INITIAL_NODES: &str = "/admin/v1/cluster/initial-nodes";

const ALONE: &str = "this server is not in a cluster. Restart it once with --advertise-addr HOST:9002, the address that other machines use to reach it; its data is kept";

/// Describes the skew of a clock that is `ahead_ms` ahead of the other nodes' clocks.
pub fn clock_error(ahead_ms: i64) -> String {
    let seconds = ahead_ms.unsigned_abs() / 1000;
    let how_much = match seconds {
        0..600 => format!("{seconds} s"),
        600..7_200 => format!("{} minutes", seconds / 60),
        7_200..172_800 => format!("{} hours", seconds / 3600),
        _ => format!("{} days", seconds / 86_400),
    };
    let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
    format!("{how_much} {side} the other nodes")
}

pub(super) fn alone() -> Response {
    refusal(StatusCode::CONFLICT, "NotInCluster", ALONE)
}

pub(super) fn refused(error: &ClusterError) -> Response {
    let (status, code) = match error {
        ClusterError::NoSuchNode(_) => (StatusCode::NOT_FOUND, "NoSuchNode"),
        ClusterError::Kv(_) => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
        _ => (StatusCode::CONFLICT, "Conflict"),
    };
    refusal(status, code, &error.to_string())
}

#[derive(Clone, PartialEq, Debug, Default, Deserialize, JsonSchema)]
pub struct StatusOptions {
    /// Without a quorum, return what the remaining nodes know instead of 503.
    #[serde(default)]
    pub partial: bool,
}

pub async fn status(
    State(state): State<HttpState>,
    Query(options): Query<StatusOptions>,
) -> Response {
    let Some(cluster) = &state.cluster else {
        return alone();
    };
    let node = state.probes.node();
    match node.overview().await {
        Ok(overview) if !overview.quorum && !options.partial => {
            let why =
                "the cluster has no quorum; `minikv cluster status` shows which nodes are down";
            refusal(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", why)
        }
        Ok(overview) => {
            let mut status = ClusterStatus::of(node, &cluster.network.links(), overview);
            super::drives::add_draining_nodes(node, &mut status).await;
            answer(&status)
        }
        Err(error) => refused(&error.into()),
    }
}

pub async fn token(State(state): State<HttpState>) -> Response {
    let Some(cluster) = &state.cluster else {
        return alone();
    };
    match (cluster.invite)().await {
        Ok(made) => answer(&made),
        Err(why) => refusal(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", &why),
    }
}

/// A random challenge, so that an old response cannot be replayed.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct InitialQuestion {
    pub question: String,
}

/// Can be decrypted only with the root credentials.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Introduced {
    pub sealed: String,
    /// The newest cluster version that the node supports.
    #[serde(default)]
    pub supported_version: u32,
}

impl Introduced {
    pub fn new(sealed: String) -> Introduced {
        Introduced {
            sealed,
            supported_version: ClusterVersion::NEWEST.0,
        }
    }
}

pub async fn introduce(
    State(state): State<HttpState>,
    Json(InitialQuestion { question }): Json<InitialQuestion>,
) -> Response {
    let Some(cluster) = &state.cluster else {
        return alone();
    };
    match (cluster.introduce)(question).await {
        Ok(sealed) => answer(&Introduced::new(sealed)),
        Err(why) => refusal(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", &why),
    }
}

/// Also works on a single node, whose store has a version too.
pub async fn upgrade(State(state): State<HttpState>) -> Response {
    match state.probes.node().upgrade_cluster().await {
        Ok(version) => answer(&Upgraded {
            cluster_version: version.0.into(),
        }),
        Err(error) => refused(&error),
    }
}

pub async fn replicas(State(state): State<HttpState>, Path(copies): Path<usize>) -> Response {
    if state.cluster.is_none() {
        return alone();
    }
    match state.probes.node().set_replicas(copies).await {
        Ok(()) => answer(&Copies { replicas: copies }),
        Err(error) => refused(&error),
    }
}

#[derive(Serialize, JsonSchema)]
pub struct Upgraded {
    cluster_version: u64,
}

#[derive(Serialize, JsonSchema)]
pub struct Copies {
    replicas: usize,
}

#[derive(Deserialize, JsonSchema)]
pub struct Forced {
    /// Remove the node even if it is not empty.
    #[serde(default)]
    force: bool,
}

#[derive(Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NodeChange {
    Drain,
    Undrain,
    Remove,
    BeginMaintenance,
    EndMaintenance,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct NodeChanged {
    node: u64,
    done: NodeChange,
}

pub(crate) async fn change_named(
    State(state): State<HttpState>,
    Path((name, what)): Path<(NodeName, NodeChange)>,
    forced: Query<Forced>,
) -> Response {
    if state.cluster.is_none() {
        return alone();
    }
    match name.resolve(state.probes.node()).await {
        Ok(node) => change(State(state), Path((node, what)), forced).await,
        Err(error) => error.into_response(),
    }
}

pub async fn change(
    State(state): State<HttpState>,
    Path((node, what)): Path<(u64, NodeChange)>,
    Query(Forced { force }): Query<Forced>,
) -> Response {
    if state.cluster.is_none() {
        return alone();
    }
    let this = state.probes.node();
    let done = match what {
        NodeChange::Drain => this.drain(node).await,
        NodeChange::Undrain => this.undrain(node).await,
        NodeChange::Remove => this.remove(node, force).await,
        NodeChange::BeginMaintenance => this.set_maintenance(node, true).await,
        NodeChange::EndMaintenance => this.set_maintenance(node, false).await,
    };
    match done {
        Ok(()) => answer(&NodeChanged { node, done: what }),
        Err(error) => refused(&error),
    }
}
