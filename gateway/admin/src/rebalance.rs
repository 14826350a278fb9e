//! `/admin/v1/cluster/rebalance`: GET shows the moves that would balance the cluster, and POST runs
//! them.
//!
//! Always true: fields are added, but never renamed or removed. The `names` test enforces this for
//! the responses of a single node.

use axum::extract::State;
use axum::response::Response;
use minikv_cluster::kv::KvError;
use minikv_node as node;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::cluster::{alone, refused};
use super::{HttpState, answer};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Rebalance {
    pub moves: Vec<Move>,
    pub leaders: Vec<Leader>,
    /// Nodes that did not respond. The groups that they lead keep their leader.
    pub silent: Vec<u64>,
}

/// A move of a group's replicas to other nodes.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GroupMove")]
pub struct Move {
    pub group: u16,
    pub from: Vec<u64>,
    pub to: Vec<u64>,
}

/// A transfer of a group's leadership to another node.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LeaderMove")]
pub struct Leader {
    pub group: u16,
    pub from: u64,
    pub to: u64,
}

impl From<node::Rebalance> for Rebalance {
    fn from(plan: node::Rebalance) -> Rebalance {
        let moves = plan.moves.into_iter().map(|one| Move {
            group: one.group,
            from: one.from,
            to: one.to,
        });
        let leaders = plan.leaders.into_iter().map(|one| Leader {
            group: one.group,
            from: one.from,
            to: one.to,
        });
        Rebalance {
            moves: moves.collect(),
            leaders: leaders.collect(),
            silent: plan.silent,
        }
    }
}

fn answered(plan: Result<node::Rebalance, KvError>) -> Response {
    match plan {
        Ok(plan) => answer(&Rebalance::from(plan)),
        Err(error) => refused(&error.into()),
    }
}

pub async fn plan(State(state): State<HttpState>) -> Response {
    match &state.cluster {
        Some(_) => answered(state.probes.node().plan_rebalance().await),
        None => alone(),
    }
}

/// Responds with the plan. By then, the group moves have started and leadership has been
/// transferred.
pub async fn run(State(state): State<HttpState>) -> Response {
    match &state.cluster {
        Some(_) => answered(state.probes.node().rebalance().await),
        None => alone(),
    }
}
