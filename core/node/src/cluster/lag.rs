//! Finds the replicas that are up but have not caught up.
//!
//! A count of entries cannot tell: a thousand may be a moment's writes, and a hundred may take a slow
//! link a minute. So a replica is behind if it does not apply within `PATIENCE` what another one had
//! already applied.
//!
//! Always true: without a replica that is behind, the check sends no request beyond the overview's.
//!
//! Elsewhere: what that means for failures (`tolerance`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use minikv_base::env::clock;
use minikv_base::ids::NodeId;
use minikv_base::types::KvError;
use minikv_proto::row::MemberRole;

use super::overview::{GroupOverview, Overview, Responses};
use super::report::{self, Response};
use crate::Node;

/// Enough for several of the slowest supported fsyncs and round trips.
const PATIENCE: Duration = Duration::from_secs(2);
/// How long the check at the end of that time may take.
const LAST_RESPONSE: Duration = Duration::from_millis(500);
const FIRST_DELAY: Duration = Duration::from_millis(20);

/// An overview, and the replicas that are behind.
#[derive(Clone, Debug)]
pub struct CheckedOverview {
    pub overview: Overview,
    /// The entries that each of those lacks, by group and node.
    pub lag: BTreeMap<(u16, u64), u64>,
}

/// `None`: the node has not reported on that group.
fn applied(responses: &Responses, group: u16, node: u64) -> Option<u64> {
    let Response::Report(report) = responses.get(&node)? else {
        return None;
    };
    let mut replicas = report.groups.iter();
    let replica = replicas.find(|replica| replica.group == u32::from(group))?;
    Some(replica.applied)
}

/// For each voter that another one is ahead of, its applied index and the index to reach.
fn gaps(groups: &[GroupOverview], responses: &Responses) -> BTreeMap<(u16, u64), (u64, u64)> {
    let mut gaps = BTreeMap::new();
    for group in groups {
        let members = group.members.iter();
        let voters = members.filter(|(_, role)| **role != MemberRole::Learner);
        let voters =
            voters.filter_map(|(node, _)| Some((*node, applied(responses, group.id, *node)?)));
        // A replica that is out of service may have another history.
        let serving = voters
            .clone()
            .filter(|(node, _)| !group.trouble.contains_key(node));
        let goal = serving.map(|(_, index)| index).max().unwrap_or(0);
        let behind = voters.filter(|(_, index)| *index < goal);
        gaps.extend(behind.map(|(node, index)| ((group.id, node), (index, goal))));
    }
    gaps
}

impl Node {
    /// Like `overview`, but takes about two seconds longer if a replica is behind.
    pub fn checked_overview(&self) -> BoxFuture<'_, Result<CheckedOverview, KvError>> {
        Box::pin(async move {
            let (overview, responses) = self.overview_and_responses().await?;
            let mut gaps = gaps(&overview.groups, &responses);
            let (deadline, mut delay) = (clock::now() + PATIENCE, FIRST_DELAY);
            while !gaps.is_empty() && clock::now() < deadline {
                clock::sleep(delay.min(deadline.since(clock::now()))).await;
                delay *= 2;
                let nodes: BTreeSet<u64> = gaps.keys().map(|(_, node)| *node).collect();
                let requests = nodes
                    .iter()
                    .map(|node| report::request(&self.host, NodeId(*node)));
                let reports = clock::timeout_at(deadline + LAST_RESPONSE, join_all(requests));
                let Ok(reports) = reports.await else { break };
                let responses: Responses = nodes.into_iter().zip(reports).collect();
                gaps.retain(|(group, node), (index, goal)| {
                    *index = applied(&responses, *group, *node).unwrap_or(*index);
                    index < goal
                });
            }
            let lag = gaps
                .into_iter()
                .map(|(replica, (index, goal))| (replica, goal - index));
            Ok(CheckedOverview {
                overview,
                lag: lag.collect(),
            })
        })
    }
}
