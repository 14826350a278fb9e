//! Supplies this node's `NodeClock` with evidence.
//!
//! Always true:
//! * a judgment uses only readings from one poll, because an older one may predate a correction;
//! * a node whose clock is trusted, uncontradicted and in line with the floor sends no requests;
//! * a node that is the sole voter of all groups does not depend on the others. If it needs their clocks and
//!   gets none, it is *independent*: it follows the rules of a single node, with them as witnesses.
//!
//! Elsewhere: the rules (`time`), saving the time (`time_file`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use minikv_base::env::host::ntp_time_ms;
use minikv_base::env::{clock, task};
use minikv_base::ids::{GroupId, NodeId};
use minikv_cluster::group::cluster_cache::{ClusterCache, node_state};
use minikv_cluster::leader::group_time;
use minikv_cluster::replica::peers::Peers;
use minikv_cluster::time::{ConfirmError, EARLIEST_MS, SavedTime, TOLERANCE_MS, majority_ms};
use minikv_proto::control::{self, request, response};

use super::boot::sole_voter::is_sole_voter;
use super::cluster::hosting::GroupHost;
use super::time_file::TimeFile;
use super::{Node, NodeState, peer_keys};

const INTERVAL: Duration = Duration::from_secs(1);
/// The polling interval during the first `EAGER_FOR` without trust.
const EAGER_INTERVAL: Duration = Duration::from_millis(100);
const EAGER_FOR: Duration = Duration::from_secs(3);
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// If a poll takes longer, the process was paused and the readings are stale.
const MAX_POLL_TIME: Duration = Duration::from_secs(5);
/// How often a node whose floor differs from its clock asks another node for a better one.
const FLOOR_INTERVAL: Duration = Duration::from_secs(5);
const NTP_INTERVAL: Duration = Duration::from_secs(60);

impl Node {
    /// Takes an operator's word that `time_ms` is the current time, and passes it on to the other
    /// nodes. Those that are offline ask for it later.
    pub async fn confirm_time(&self, time_ms: u64) -> Result<(), ConfirmError> {
        let cache = &self.router.cluster_cache;
        cache.clock().confirm(time_ms)?;
        if let Some(peers) = &self.host.peers {
            let others = other_nodes(&self.host).into_iter();
            join_all(others.map(|node| read_time(&**peers, cache, node))).await;
        }
        Ok(())
    }
}

/// `saved` is the result of `time_file::load`.
pub(super) fn start(node: &Node, saved: SavedTime) {
    node.keep(task::spawn(keep_judging(node.host.clone())));
    node.keep(task::spawn(keep_seeking_confirmation(node.host.clone())));
    if node.identity.node.is_gateway() {
        return;
    }
    let file = node
        .time_file
        .get_or_init(|| Arc::new(TimeFile::new(node.host.clone(), saved)));
    node.keep(task::spawn(file.clone().keep_saving()));
    let job = node.router.jobs.register("group-time");
    node.keep(task::spawn(group_time::run(node.router.clone(), job)));
    if node.transport.is_some() {
        node.keep(task::spawn(peer_keys::run(node.host.clone())));
    }
}

async fn keep_judging(host: Arc<GroupHost>) {
    let node_clock = host.router.cluster_cache.clock();
    let mut reported = None;
    let mut is_independent = false;
    loop {
        // Also before a poll, which may wait for a node that is offline.
        correct_wall(&host.router.cluster_cache);
        judge(&host, &mut is_independent).await;
        correct_wall(&host.router.cluster_cache);
        let problem = node_clock.problem();
        // A lag may grow, which is no news.
        let kind = problem.as_ref().map(std::mem::discriminant);
        if kind != reported {
            match problem {
                Some(problem) => tracing::warn!("{problem}"),
                None if node_clock.was_right() => {
                    tracing::info!("this machine's clock is trusted again")
                }
                None => {}
            }
            reported = kind;
        }
        let is_eager = node_clock.trusted_ms().is_none() && node_clock.untrusted_for() < EAGER_FOR;
        clock::next_poll(if is_eager { EAGER_INTERVAL } else { INTERVAL }).await;
    }
}

/// Asks NTP and, in turn, the other nodes, for as long as the clock is not confirmed.
async fn keep_seeking_confirmation(host: Arc<GroupHost>) {
    let cache = &host.router.cluster_cache;
    let (mut next_ntp_query, mut turn) = (clock::now(), 0);
    loop {
        if cache.clock().needs_confirmation() {
            // A gateway only follows the nodes.
            if !host.identity.node.is_gateway() && clock::now() >= next_ntp_query {
                next_ntp_query = clock::now() + NTP_INTERVAL;
                if let Some(time_ms) = ntp_time_ms().await {
                    cache.clock().witness_independent(time_ms);
                }
            }
            let others = Vec::from_iter(other_nodes(&host));
            if let Some(peers) = host.peers.as_ref().filter(|_| !others.is_empty()) {
                turn = (turn + 1) % others.len();
                read_time(&**peers, cache, others[turn]).await;
            }
        }
        clock::next_poll(FLOOR_INTERVAL).await;
    }
}

/// Passes the cluster's time to the code that has no access to the node.
fn correct_wall(cache: &ClusterCache) {
    let now_ms = cache.now_ms();
    let is_wrong = now_ms.abs_diff(clock::wall_ms()) > TOLERANCE_MS;
    clock::correct_wall(is_wrong.then_some(now_ms));
}

fn is_sole_voter_of_all(host: &GroupHost) -> bool {
    let groups = &host.router.groups;
    groups.find(GroupId::DIRECTORY).is_some() && groups.all().all(|group| is_sole_voter(&group))
}

async fn judge(host: &GroupHost, is_independent: &mut bool) {
    let cache = &host.router.cluster_cache;
    let (node_clock, others) = (cache.clock(), other_nodes(host));
    let Some(peers) = host.peers.as_ref().filter(|_| !others.is_empty()) else {
        node_clock.judge_alone();
        return;
    };
    *is_independent = *is_independent && is_sole_voter_of_all(host);
    if *is_independent {
        node_clock.judge_alone();
    } else {
        node_clock.advance_in_cluster();
    }
    if node_clock.was_right() && cache.clock_error(clock::wall_ms()).is_none() {
        return;
    }
    let began = clock::now();
    let own = (!host.identity.node.is_gateway()).then(|| node_clock.report());
    let mut clocks = Vec::from_iter(own);
    let nodes = others.len() + clocks.len();
    let mut pending: FuturesUnordered<_> = others
        .iter()
        .map(|node| read_time(&**peers, cache, *node))
        .collect();
    while majority_ms(&clocks, nodes).is_none()
        && let Some(response) = pending.next().await
    {
        clocks.extend(response);
    }
    if began.elapsed() > MAX_POLL_TIME {
        return;
    }
    if *is_independent {
        if let Some(time_ms) = majority_ms(&clocks, nodes) {
            node_clock.witness(time_ms);
        }
        return;
    }
    node_clock.judge_in_cluster(&clocks, nodes);
    let has_other_clock = clocks
        .iter()
        .skip(1)
        .any(|other| other.wall_ms >= EARLIEST_MS);
    if !has_other_clock
        && node_clock.trusted_ms().is_none()
        && node_clock.untrusted_for() >= EAGER_FOR
        && is_sole_voter_of_all(host)
    {
        *is_independent = true;
        node_clock.judge_alone();
    }
}

/// The other nodes that count toward a majority. The directory may not be known yet.
fn other_nodes(host: &GroupHost) -> BTreeSet<NodeId> {
    let Some(boots) = &host.boots else {
        return BTreeSet::new();
    };
    let mut nodes = BTreeSet::from_iter(host.options.first_peers());
    nodes.extend(boots.known_nodes());
    host.router.cluster_cache.with(|known| {
        // A machine that was admitted may never have started.
        let started = known
            .nodes
            .values()
            .filter(|node| node_state(node) != NodeState::Joining);
        nodes.extend(started.map(|node| NodeId(node.id)));
        nodes.retain(|node| !known.is_gone(*node));
    });
    nodes.retain(|node| *node != host.identity.node && !node.is_gateway() && !boots.refuses(*node));
    nodes
}

/// Also exchanges floors with the node. `None` if it does not respond.
async fn read_time(peers: &dyn Peers, cache: &ClusterCache, node: NodeId) -> Option<control::Time> {
    let asked = clock::now();
    let floor = Some(cache.clock().floor());
    let request = request::What::ReadTime(control::ReadTime { floor });
    let Ok(response::What::Time(time)) = peers.control(node, request, RESPONSE_TIMEOUT).await
    else {
        return None;
    };
    cache.note_clock(node, time.wall_ms, asked);
    cache.clock().merge_floor(time.floor);
    Some(time)
}
