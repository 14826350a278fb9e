//! `/admin/v1/cluster/recover?lost=2,3`: GET shows the effect of declaring these nodes permanently
//! lost, and POST performs the recovery. POST must specify the incarnation that GET returned, so
//! that an operator confirms only a plan they have seen.
//!
//! A node without a majority serves this route too (`serve::cluster::waiting`).
//!
//! Always true: fields are added, but never renamed or removed.

use axum::extract::{Query, State};
use axum::http::{Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use minikv_node::{Node, RecoveryPlan, RecoveryRefused};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cluster::alone;
use super::node_name::NodeName;
use super::{HttpState, answer, refusal};

pub const PATH: &str = "/admin/v1/cluster/recover";

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Recovery {
    pub incarnation: u64,
    pub lost: Vec<u64>,
    /// The surviving nodes.
    pub survivors: Vec<u64>,
    pub groups: Vec<GroupToRecover>,
    /// The objects that have too few fragments on the drives of the surviving nodes. Absent if there
    /// are none. Only GET counts them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreadable: Option<UnreadableObjects>,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct UnreadableObjects {
    /// Each version, and each multipart upload in progress, counts as one.
    pub objects: u64,
    /// Bytes of the objects in packs with too few fragments. Some small ones are still readable.
    pub pack_bytes: u64,
    /// The count ended early, so there may be more.
    pub partial: bool,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GroupRecovery")]
pub struct GroupToRecover {
    pub group: u16,
    /// The node that leads it into the new incarnation.
    pub node: u64,
    pub members: Vec<u64>,
    /// All writes up to this time are present, in milliseconds since 1970. Absent if unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub complete_until_ms: Option<u64>,
    /// The number of large objects whose data was only on the lost nodes.
    pub missing_contents: u64,
}

impl From<RecoveryPlan> for Recovery {
    fn from(plan: RecoveryPlan) -> Recovery {
        let groups = plan.groups.into_iter().map(|one| GroupToRecover {
            group: one.group,
            node: one.node,
            members: one.members,
            complete_until_ms: one.complete_until_ms,
            missing_contents: one.missing_contents,
        });
        Recovery {
            incarnation: plan.incarnation,
            lost: plan.lost,
            survivors: plan.survivors,
            groups: groups.collect(),
            unreadable: plan.unreadable.map(|found| UnreadableObjects {
                objects: found.objects,
                pack_bytes: found.pack_bytes,
                partial: found.is_partial,
            }),
        }
    }
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct RecoveryQuery {
    /// Comma-separated node IDs or host names.
    #[schemars(regex(pattern = r"^[\]\[A-Za-z0-9_.:-]{1,259}(,[\]\[A-Za-z0-9_.:-]{1,259})*$"))]
    lost: String,
    /// Required for POST: the incarnation that GET returned.
    incarnation: Option<u64>,
}

pub async fn plan(State(state): State<HttpState>, uri: Uri) -> Response {
    for_cluster(&state, &Method::GET, &uri).await
}

pub async fn run(State(state): State<HttpState>, uri: Uri) -> Response {
    for_cluster(&state, &Method::POST, &uri).await
}

async fn for_cluster(state: &HttpState, method: &Method, uri: &Uri) -> Response {
    match &state.cluster {
        Some(_) => answer_for(state.probes.node(), method, uri).await,
        None => alone(),
    }
}

/// Serves a request that is signed with the root key.
pub async fn answer_for(node: &Node, method: &Method, uri: &Uri) -> Response {
    let bad = |why: &str| refusal(StatusCode::BAD_REQUEST, "InvalidArgument", why);
    let Ok(Query(asked)) = Query::<RecoveryQuery>::try_from_uri(uri) else {
        return bad("specify the lost nodes: ?lost=2,3");
    };
    let mut lost = Vec::new();
    for name in asked.lost.split(',') {
        match async { NodeName::parse(name)?.resolve(node).await }.await {
            Ok(id) => lost.push(id),
            Err(error) => return error.into_response(),
        }
    }
    let done = match (method, asked.incarnation) {
        (&Method::GET, _) => node.plan_recovery(&lost).await,
        (&Method::POST, Some(incarnation)) => node.give_up_nodes(&lost, incarnation).await,
        _ => return bad("specify the incarnation returned by a GET of this path"),
    };
    match done {
        Ok(plan) => answer(&Recovery::from(plan)),
        Err(error) => {
            let (status, code) = match &error {
                RecoveryRefused::NoSuchNode { .. } => (StatusCode::NOT_FOUND, "NoSuchNode"),
                RecoveryRefused::Failed(_) => (StatusCode::INTERNAL_SERVER_ERROR, "InternalError"),
                _ => (StatusCode::CONFLICT, "Conflict"),
            };
            refusal(status, code, &error.to_string())
        }
    }
}
