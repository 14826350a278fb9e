//! The job that places replicas by the nodes' capacity and health. It runs on the leader of group 0.
//!
//! ```text
//!   every node's report ── policy: weights, evacuated nodes ── plan ── placement rows ──> each group's leader moves its replicas
//! ```
//! Always true:
//! * a node's downtime is what this leader has observed itself, so it starts again after an election;
//! * the replicas of a node that is down move by ordinary membership changes. The node stays in the
//!   cluster, and receives its share again when it returns.
//!
//! Elsewhere: the rules (`shard::node_health`, `shard::planner`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task;
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::jobs::Job;
use minikv_base::types::KvError;
use minikv_cluster::group::cluster_cache::ClusterState;
use minikv_cluster::shard::node_health::{self, ClusterHealth, NodeHealth};
use minikv_cluster::shard::planner::{self, PlacementInputs};
use minikv_proto::row;
use minikv_state::apply_result::{ApplyResult, TryAgain};
use minikv_state::placement_policy::PlacementPolicy;

use super::ClusterError;
use super::hosting::GroupHost;
use super::report::{self, Response};
use crate::Node;

/// How often the cached directory is checked for changes.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How often the nodes' reports are requested while the directory is unchanged.
const SURVEY_INTERVAL: Duration = Duration::from_secs(15);
/// For this long after a change, every check requests reports until all nodes send one. A node that
/// has just joined may still be starting.
const STARTING_FOR: Duration = Duration::from_secs(10);
/// Attempts to change the policy row, which may change between the read and the write.
const MAX_TRIES: usize = 16;

/// What this node has seen since it became the leader.
#[derive(Default)]
struct Surveys {
    down_since: BTreeMap<u64, Instant>,
    is_zone_down: bool,
    /// The digest of the directory, and when it was first seen.
    directory: Option<(u64, Instant)>,
    next: Option<Instant>,
    /// The inputs of the last plan that was written completely.
    planned: Option<PlacementInputs>,
}

/// Runs until dropped.
pub(crate) async fn run(host: Arc<GroupHost>, job: Job) {
    let mut surveys = Surveys::default();
    loop {
        clock::next_poll(CHECK_INTERVAL).await;
        let directory = host.router.groups.find(GroupId::DIRECTORY);
        if !directory.is_some_and(|directory| directory.leads()) {
            surveys = Surveys::default();
            job.succeeded();
            continue;
        }
        let digest = host.router.cluster_cache.with(ClusterState::digest);
        if surveys.directory.is_none_or(|(known, _)| known != digest) {
            (surveys.directory, surveys.next) = (Some((digest, clock::now())), None);
        }
        if surveys.next.is_none_or(|next| clock::now() >= next) {
            job.report(survey(&host, &mut surveys).await);
        }
    }
}

async fn read_directory(host: &GroupHost) -> Result<(ClusterState, PlacementPolicy), KvError> {
    let directory = host.router.directory()?;
    directory
        .query(|view| Ok((ClusterState::read(view)?, PlacementPolicy::read(view)?)))
        .await
}

async fn survey(host: &GroupHost, surveys: &mut Surveys) -> Result<(), KvError> {
    let (known, old) = read_directory(host).await?;
    if known.data_groups == 0 {
        return Ok(());
    }
    let health = health_of(host, &known, &mut surveys.down_since).await;
    let delay = host.options.limits.rebuild_nodes_after;
    let policy = node_health::next_policy(&old, &known, &health, delay);
    let down_zone = node_health::zone_that_is_down(&known, &health);
    if let Some(zone) = down_zone.filter(|_| !surveys.is_zone_down) {
        tracing::warn!(
            zone,
            "all nodes of a zone are down; no rebuild of a node begins until one of them returns or is removed"
        );
    }
    surveys.is_zone_down = down_zone.is_some();
    if policy != old {
        if !store_policy(host, &policy).await? {
            return Ok(());
        }
        for node in policy.evacuated.difference(&old.evacuated) {
            tracing::warn!(
                node,
                "a node has been down for too long; its replicas will be rebuilt on other nodes where space and zones allow"
            );
        }
    }
    let inputs = inputs(known, policy, &health);
    if surveys.planned.as_ref() != Some(&inputs) {
        planner::update_placements(&host.router, plan(inputs.clone()).await).await?;
        surveys.planned = Some(inputs);
    }
    let is_complete = health
        .values()
        .all(|health| matches!(health, NodeHealth::Reported(_)));
    if is_complete
        || surveys
            .directory
            .is_some_and(|(_, since)| since.elapsed() > STARTING_FOR)
    {
        surveys.next = Some(clock::now() + SURVEY_INTERVAL.min(delay / 4));
    }
    Ok(())
}

fn inputs(known: ClusterState, policy: PlacementPolicy, health: &ClusterHealth) -> PlacementInputs {
    let spaces = node_health::spaces(&policy, health, known.data_groups);
    PlacementInputs {
        known,
        policy,
        spaces,
    }
}

async fn plan(inputs: PlacementInputs) -> Vec<(GroupId, row::Placement)> {
    task::blocking(move || planner::plan(&inputs)).await
}

async fn health_of(
    host: &GroupHost,
    known: &ClusterState,
    down_since: &mut BTreeMap<u64, Instant>,
) -> ClusterHealth {
    let nodes: Vec<NodeId> = known.present().collect();
    let responses = join_all(nodes.iter().map(|node| report::request(host, *node))).await;
    let earlier = std::mem::take(down_since);
    let health = nodes
        .into_iter()
        .zip(responses)
        .map(|(NodeId(node), response)| {
            let health = match response {
                Response::Report(report) => NodeHealth::Reported(report),
                Response::Partial(_) => NodeHealth::Unreported,
                Response::Down(_) => {
                    let since = earlier.get(&node).copied().unwrap_or_else(clock::now);
                    down_since.insert(node, since);
                    NodeHealth::Down(since.elapsed())
                }
            };
            (node, health)
        });
    health.collect()
}

/// Returns false if the row has changed since it was read.
async fn store_policy(host: &GroupHost, policy: &PlacementPolicy) -> Result<bool, KvError> {
    match host
        .router
        .directory()?
        .propose_idempotent(policy.entry())
        .await?
    {
        ApplyResult::Done(_) => Ok(true),
        ApplyResult::TryAgain(TryAgain::StaleEpoch(_)) => Ok(false),
        other => Err(KvError::Unavailable(format!("group 0: {other}"))),
    }
}

impl Node {
    /// The directory, and the changes that the job would make to it now.
    pub(super) async fn plan_placements(
        &self,
    ) -> Result<(ClusterState, Vec<(GroupId, row::Placement)>), KvError> {
        let (known, policy) = read_directory(&self.host).await?;
        let health = health_of(&self.host, &known, &mut BTreeMap::new()).await;
        let changes = plan(inputs(known.clone(), policy, &health)).await;
        Ok((known, changes))
    }

    /// Begins or ends the maintenance of a node. During maintenance, its replicas and drives are not
    /// rebuilt elsewhere, however long it is down. A rebuild that has begun continues.
    pub async fn set_maintenance(&self, node: u64, is_on: bool) -> Result<(), ClusterError> {
        for _ in 0..MAX_TRIES {
            let (known, mut policy) = read_directory(&self.host).await?;
            if !known.nodes.contains_key(&node) {
                return Err(ClusterError::NoSuchNode(node));
            }
            if known.is_gone(NodeId(node)) {
                return Err(ClusterError::Gone(node));
            }
            let has_changed = if is_on {
                policy.maintenance.insert(node)
            } else {
                policy.maintenance.remove(&node)
            };
            policy.evacuated.remove(&node);
            if !has_changed || store_policy(&self.host, &policy).await? {
                return Ok(());
            }
        }
        Err(KvError::Unavailable("the cluster is changing too quickly".to_owned()).into())
    }
}
