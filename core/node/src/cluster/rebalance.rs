//! `minikv rebalance`: plans and makes the moves that give every node its share of the work.
//!
//! Always true:
//! * the plan is based on the nodes' current responses. An unresponsive node is skipped, and the
//!   groups that it leads keep their leader;
//! * leadership is transferred one group at a time, so that clients wait for only one group at
//!   once.
//!
//! Elsewhere: group placement (`shard::planner`, which also runs automatically), leader selection
//! (`leader::balance`), the job that balances leaders (`leader_balance`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{join, join_all};
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::types::KvError;
use minikv_cluster::group::cluster_cache::{ClusterState, node_state};
pub use minikv_cluster::leader::balance::Handover;
use minikv_cluster::leader::balance::{self, Leadership};
use minikv_cluster::leader::commit_latency::{CommitLatencies, Speed};
use minikv_cluster::shard::planner;
use minikv_proto::control::{Latencies, ReadLatencies, request, response};
use minikv_proto::peer::{self, peer_request, reply};
use minikv_proto::row::NodeState;

use crate::Node;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// A group's move to other nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Move {
    pub group: u16,
    pub from: Vec<u64>,
    pub to: Vec<u64>,
}

/// The changes that would balance a cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Rebalance {
    pub moves: Vec<Move>,
    pub leaders: Vec<Handover>,
    /// Nodes that did not respond.
    pub silent: Vec<u64>,
}

impl Node {
    /// The changes that `rebalance` would make now.
    pub async fn plan_rebalance(&self) -> Result<Rebalance, KvError> {
        let (known, changes) = self.plan_placements().await?;
        let moves = changes.into_iter().map(|(group, placed)| Move {
            group: group.0,
            from: known
                .placements
                .get(&group)
                .map_or_else(Vec::new, |now| now.nodes.clone()),
            to: placed.nodes,
        });
        let moves = moves.collect();
        let (groups, silent) = self.leaderships(&known).await;
        let is_active = |node: &u64| {
            let node = known.nodes.get(node);
            node.is_some_and(|node| node_state(node) == NodeState::Active)
        };
        let nodes = known.nodes.keys().copied().filter(is_active);
        let nodes: BTreeSet<u64> = nodes.filter(|node| !silent.contains(node)).collect();
        Ok(Rebalance {
            moves,
            leaders: balance::plan(groups, &nodes),
            silent,
        })
    }

    /// Rebalances the cluster. Groups are still moving when this returns. Returns the plan, with
    /// only the leadership transfers that succeeded.
    pub async fn rebalance(&self) -> Result<Rebalance, KvError> {
        let mut plan = self.plan_rebalance().await?;
        if !plan.moves.is_empty() {
            planner::update_placements(&self.router, self.plan_placements().await?.1).await?;
        }
        let mut done = Vec::new();
        for handover in plan.leaders {
            if self.hand_over(&handover).await {
                done.push(handover);
            }
        }
        plan.leaders = done;
        Ok(plan)
    }

    /// Each group's leader, and the nodes that did not respond.
    async fn leaderships(&self, known: &ClusterState) -> (BTreeMap<GroupId, Leadership>, Vec<u64>) {
        let (reports, latencies) = self.leader_reports(known).await;
        let (mut groups, mut silent) = (BTreeMap::new(), Vec::new());
        for (node, led) in reports {
            let Some(led) = led else {
                silent.push(node.0);
                continue;
            };
            for group in led.groups {
                let voters = BTreeSet::from_iter(group.voters);
                let is_slow = |voter: &u64| latencies.speed(*voter, &voters) == Speed::Slow;
                let leadership = Leadership {
                    leader: node.0,
                    voters: voters
                        .iter()
                        .copied()
                        .filter(|voter| !is_slow(voter))
                        .collect(),
                    is_slow: is_slow(&node.0),
                };
                if let Ok(id) = u16::try_from(group.group) {
                    groups.insert(GroupId(id), leadership);
                }
            }
        }
        (groups, silent)
    }

    /// The groups that each node leads, unless it does not respond, and what the nodes have measured.
    pub(super) async fn leader_reports(
        &self,
        known: &ClusterState,
    ) -> (
        Vec<(NodeId, Option<peer::LeadingResponse>)>,
        CommitLatencies,
    ) {
        let requests = known.present().map(|node| async move {
            (node, join(self.led_by(node), self.latencies_of(node)).await)
        });
        let (mut reports, mut latencies) = (Vec::new(), CommitLatencies::default());
        for (node, (led, measured)) in join_all(requests.collect::<Vec<_>>()).await {
            if led.is_some() {
                latencies.0.insert(node.0, measured.unwrap_or_default());
            }
            reports.push((node, led));
        }
        (reports, latencies)
    }

    async fn latencies_of(&self, node: NodeId) -> Option<Latencies> {
        if node == self.identity.node {
            return Some(self.transport.as_ref()?.latencies());
        }
        let request = request::What::ReadLatencies(ReadLatencies {});
        match self
            .host
            .peers
            .as_ref()?
            .control(node, request, ANSWER_TIMEOUT)
            .await
        {
            Ok(response::What::Latencies(latencies)) => Some(latencies),
            _ => None,
        }
    }

    async fn led_by(&self, node: NodeId) -> Option<peer::LeadingResponse> {
        if node == self.identity.node {
            return Some(balance::led(
                &self.router.groups,
                &self.router.cluster_cache,
            ));
        }
        let question = peer_request::What::Leading(peer::Leading {});
        let peers = self.host.peers.as_ref()?;
        match peers
            .ask(node, GroupId::DIRECTORY, question, ANSWER_TIMEOUT)
            .await
        {
            Ok(reply::What::Leading(led)) => Some(led),
            _ => None,
        }
    }

    pub(super) async fn hand_over(&self, handover: &Handover) -> bool {
        let (group, to) = (GroupId(handover.group), NodeId(handover.to));
        if handover.from == self.identity.node.0 {
            return match self.router.groups.find(group) {
                Some(group) => balance::hand_over(&group, to).await,
                None => false,
            };
        }
        let Some(peers) = &self.host.peers else {
            return false;
        };
        let question = peer_request::What::HandOver(peer::HandOver { to: to.0 });
        let timeout = balance::HAND_OVER_TIMEOUT + ANSWER_TIMEOUT;
        let answer = peers
            .ask(NodeId(handover.from), group, question, timeout)
            .await;
        matches!(
            answer,
            Ok(reply::What::HandedOver(peer::HandedOver { done: true }))
        )
    }
}
