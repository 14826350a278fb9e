//! The actual state of the whole cluster, for `cluster status`: which nodes are up, and each group's leader and members.
//!
//! ```text
//!   group 0: nodes, planned placement ──┐
//!   every node, in parallel: a report ──┴──> for each group, the most recent member's view
//! ```
//! Always true:
//! * any node or gateway can build the overview, whichever groups it hosts;
//! * nodes that are down delay the overview by one timeout in total. Without a majority, it uses
//!   the cached directory;
//! * a node is shown without groups only if no group names it as a member.
//!
//! Elsewhere: the reports (`report`).

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures::future::{BoxFuture, Either, join_all};
use minikv_base::env::clock;
use minikv_base::env::disk::Space;
use minikv_base::env::task::race;
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::types::KvError;
use minikv_cluster::group::cluster_cache::ClusterState;
use minikv_proto::peer::MemberReport;
use minikv_proto::row::{MemberRole, NodeState};
use minikv_state::cluster_version::{ClusterVersion, VersionRow};
use minikv_state::placement_policy::PlacementPolicy;

use super::report::{self, Response};
use super::{ClusterNode, VersionStatus};
use crate::Node;

/// How much longer to wait for group 0 once the reports show no quorum. The reports can be wrong if
/// this node is cut off from some of the others.
const LAST_CHANCE: Duration = Duration::from_millis(500);

/// The response of each node, by node ID.
pub(super) type Responses = BTreeMap<u64, Response>;

#[derive(Clone, Debug)]
pub struct Overview {
    /// Whether group 0 has a quorum. If not, the list of nodes and the plan are the last ones that this node knew.
    pub quorum: bool,
    pub version: VersionStatus,
    pub nodes: Vec<NodeOverview>,
    pub groups: Vec<GroupOverview>,
}

#[derive(Clone, Debug)]
pub struct NodeOverview {
    /// Its row in the directory, with the planned groups.
    pub planned: ClusterNode,
    /// Why it counts as down. `None`: it is up.
    pub down: Option<String>,
    /// The groups that it is a member of now.
    pub groups: Vec<u16>,
    /// `None`: it sent no report.
    pub disk: Option<DiskOverview>,
    /// The newest cluster version that it reads. `None`: it sent no report.
    pub reads: Option<ClusterVersion>,
    /// Its longest round trip to another node. `None`: unknown.
    pub round_trip: Option<Duration>,
    pub in_maintenance: bool,
    /// Whether it has been down for so long that its replicas are rebuilt elsewhere.
    pub evacuated: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct DiskOverview {
    /// The disk's space, or `None` if the file system did not report it.
    pub space: Option<Space>,
    /// Whether the disk is so full that the node rejects new data.
    pub full: bool,
    /// Whether the disk's fsyncs are not completing.
    pub stalled: bool,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct GroupOverview {
    pub id: u16,
    pub planned: Vec<u64>,
    /// The group's leader. A leader that is down is still shown until the others have elected a new
    /// one, unless too few of them are up for an election.
    pub leader: Option<u64>,
    /// The group's members and their roles. Empty if no member responded.
    pub members: BTreeMap<u64, MemberRole>,
    /// Whether a majority of the voters is up and serving the group.
    pub quorum: bool,
    /// Whether the voters are exactly the planned nodes.
    pub settled: bool,
    /// Runs of chunks that each node still has to fetch.
    pub missing_copies: BTreeMap<u64, u64>,
    pub missing_copies_unknown: Option<String>,
    /// What a membership change waits for.
    pub waits_for: Option<String>,
    /// Members that are up but do not serve, with the reason.
    pub trouble: BTreeMap<u64, String>,
}

impl Node {
    /// Builds an overview of the cluster. Fails only if this node has neither a majority nor a copy
    /// of the directory.
    pub fn overview(&self) -> BoxFuture<'_, Result<Overview, KvError>> {
        Box::pin(async move { Ok(self.overview_and_responses().await?.0) })
    }

    pub(super) fn overview_and_responses(
        &self,
    ) -> BoxFuture<'_, Result<(Overview, Responses), KvError>> {
        Box::pin(async move {
            let cached = self.router.cluster_cache.known();
            let mut responses = Responses::new();
            let directory = self.read_directory_and_reports(&cached, &mut responses);
            let (known, version, policy) = match directory.await {
                Ok((known, version, policy)) => (known, Some(version), policy),
                Err(error) if cached.placements.is_empty() => return Err(error),
                Err(_) => (cached, None, PlacementPolicy::default()),
            };
            // Also query the nodes that have joined since the cache was updated.
            self.request_reports(&known, &mut responses).await;
            let groups = known.placements.keys();
            let groups = groups.map(|id| summarize_group(*id, &known, &responses));
            let groups: Vec<_> = groups.collect();
            let nodes = ClusterNode::all(&known).into_iter();
            let nodes =
                nodes.map(|node| summarize_node(node, &groups, &responses).with_policy(&policy));
            let overview = Overview {
                quorum: version.is_some(),
                version: VersionStatus::of(&self.host, version.as_ref()),
                nodes: nodes.collect(),
                groups,
            };
            Ok((overview, responses))
        })
    }

    /// Reads the directory and the reports concurrently, and stops waiting for group 0 when the
    /// reports show that it has no quorum.
    async fn read_directory_and_reports(
        &self,
        cached: &ClusterState,
        responses: &mut Responses,
    ) -> Result<(ClusterState, VersionRow, PlacementPolicy), KvError> {
        let directory = self.router.directory()?;
        let read = directory.query(|view| {
            Ok((
                ClusterState::read(view)?,
                VersionRow::read(view)?,
                PlacementPolicy::read(view)?,
            ))
        });
        let mut read = pin!(read);
        {
            let mut reports = pin!(self.request_reports(cached, responses));
            if let Either::Left(directory) = race(&mut read, &mut reports).await {
                reports.await;
                return directory;
            }
        }
        if cached.placements.is_empty()
            || summarize_group(GroupId::DIRECTORY, cached, responses).quorum
        {
            return read.await;
        }
        let late = clock::timeout(LAST_CHANCE, read).await;
        late.map_err(|_| KvError::Unavailable("group 0 has no quorum".to_owned()))?
    }

    /// Adds the responses of the nodes that have none yet.
    async fn request_reports(&self, known: &ClusterState, responses: &mut Responses) {
        let missing = known
            .present()
            .filter(|node| !responses.contains_key(&node.0));
        let missing: Vec<NodeId> = missing.collect();
        let requests = missing
            .iter()
            .map(|node| report::request(&self.host, *node));
        let received = join_all(requests).await;
        responses.extend(missing.iter().map(|node| node.0).zip(received));
    }
}

/// Combines the reports on one group.
fn summarize_group(id: GroupId, known: &ClusterState, responses: &Responses) -> GroupOverview {
    let reports = responses.iter().filter_map(|(node, response)| {
        let mut groups = response.groups().iter();
        Some((
            *node,
            groups.find(|report| report.group == u32::from(id.0))?,
        ))
    });
    let reports: BTreeMap<u64, &MemberReport> = reports.collect();
    // A deposed leader or a removed member might not know its status yet. It can be recognized
    // because its term or its log is behind.
    let with_leader = reports.values().filter(|report| report.leader != 0);
    let leader = with_leader
        .max_by_key(|report| report.term)
        .map(|report| report.leader);
    let complete = reports
        .iter()
        .filter(|(_, report)| !report.members.is_empty());
    let newest = complete.max_by_key(|(node, report)| (Some(**node) == leader, report.applied));
    let unknown = MemberReport::default();
    let view = newest.map_or(&unknown, |(_, report)| *report);

    let planned = Vec::from_iter(known.wanted(id).unwrap_or_default());
    let members = view
        .members
        .iter()
        .map(|member| (member.node, member.role()));
    let members: BTreeMap<u64, MemberRole> = members.collect();
    let voters: Vec<u64> = if !view.settled_voters.is_empty() {
        view.settled_voters.clone()
    } else if members.is_empty() {
        planned.clone()
    } else {
        let voters = members
            .iter()
            .filter(|(_, role)| **role != MemberRole::Learner);
        voters.map(|(node, _)| *node).collect()
    };
    let serves = |node: &&u64| {
        reports
            .get(node)
            .is_some_and(|report| report.trouble.is_none())
    };
    let quorum = 2 * voters.iter().filter(serves).count() > voters.len();
    // A node responds before it has opened its replicas.
    let is_starting = |node: &&u64| {
        !reports.contains_key(node) && responses.get(node).is_some_and(Response::is_up)
    };
    let starting = members
        .keys()
        .filter(|node| voters.contains(node))
        .filter(is_starting);
    let trouble = reports
        .iter()
        .filter_map(|(node, report)| Some((*node, report.trouble.clone()?)))
        .chain(starting.map(|node| (*node, "starting".to_owned())));
    let missing = view.missing_copies.iter();
    GroupOverview {
        id: id.0,
        leader: leader
            .filter(|leader| quorum || responses.get(leader).is_some_and(Response::is_up)),
        quorum,
        // A removed node keeps its slot in the plan until another one takes it.
        settled: view.settled_voters == planned
            && !planned.iter().any(|node| known.is_gone(NodeId(*node))),
        missing_copies: missing
            .map(|missing| (missing.node, missing.runs))
            .collect(),
        missing_copies_unknown: view.missing_copies_unknown.clone(),
        waits_for: view.waits_for.clone(),
        trouble: trouble.collect(),
        planned,
        members,
    }
}

fn summarize_node(
    planned: ClusterNode,
    groups: &[GroupOverview],
    responses: &Responses,
) -> NodeOverview {
    let is_member = |group: &&GroupOverview| {
        if group.members.is_empty() {
            // The group's members are unknown. A draining node must not look empty because of that.
            group.planned.contains(&planned.id) || planned.state == NodeState::Draining
        } else {
            group.members.contains_key(&planned.id)
        }
    };
    let (report, down) = match responses.get(&planned.id) {
        Some(Response::Report(report)) => (Some(report), None),
        Some(Response::Partial(_)) => (None, None),
        Some(Response::Down(why)) => (None, Some(why.clone())),
        None => (None, Some("removed".to_owned())),
    };
    NodeOverview {
        groups: groups
            .iter()
            .filter(is_member)
            .map(|group| group.id)
            .collect(),
        disk: report.map(|report| DiskOverview {
            space: (report.capacity_bytes > 0).then_some(Space {
                capacity: report.capacity_bytes,
                free: report.free_bytes,
            }),
            full: report.disk_full,
            stalled: report.disk_stalled,
        }),
        reads: report.map(|report| ClusterVersion(report.newest_version)),
        round_trip: report
            .filter(|report| report.round_trip_us > 0)
            .map(|report| Duration::from_micros(report.round_trip_us)),
        in_maintenance: false,
        evacuated: false,
        down,
        planned,
    }
}

impl NodeOverview {
    fn with_policy(mut self, policy: &PlacementPolicy) -> NodeOverview {
        let id = self.planned.id;
        self.planned.weight = policy
            .weights
            .get(&id)
            .copied()
            .unwrap_or(self.planned.weight);
        self.in_maintenance = policy.maintenance.contains(&id);
        self.evacuated = policy.evacuated.contains(&id);
        self
    }
}

#[cfg(test)]
mod tests {
    use minikv_proto::peer::NodeReport;

    use minikv_proto::row;

    use super::*;

    const GROUP: GroupId = GroupId(1);

    fn planned_on(nodes: &[u64]) -> ClusterState {
        let placement = row::Placement {
            nodes: nodes.to_vec(),
            epoch: 1,
        };
        ClusterState {
            placements: [(GROUP, placement)].into(),
            ..ClusterState::default()
        }
    }

    fn member(term: u64, leader: u64, voters: &[u64]) -> Response {
        let members = voters.iter().map(|node| row::Member {
            node: *node,
            ..row::Member::default()
        });
        let report = MemberReport {
            group: 1,
            term,
            leader,
            settled_voters: voters.to_vec(),
            members: members.collect(),
            ..MemberReport::default()
        };
        Response::Report(NodeReport {
            groups: vec![report],
            ..NodeReport::default()
        })
    }

    #[test]
    fn leader_of_the_highest_term_decides_who_the_members_are() {
        let responses = Responses::from([
            (1, member(4, 1, &[1, 2, 3])),
            (2, member(5, 2, &[2, 3, 4])),
            (3, member(5, 2, &[1, 2, 3])),
        ]);
        let group = summarize_group(GROUP, &planned_on(&[2, 3, 4]), &responses);
        assert_eq!(
            (group.leader, group.settled, group.quorum),
            (Some(2), true, true)
        );
        assert_eq!(Vec::from_iter(group.members.into_keys()), [2, 3, 4]);
    }

    #[test]
    fn group_without_quorum_does_not_name_a_leader_that_is_down() {
        let down = || Response::Down("not connected".to_owned());
        let responses = Responses::from([(1, down()), (2, down()), (3, member(5, 2, &[1, 2, 3]))]);
        let group = summarize_group(GROUP, &planned_on(&[1, 2, 3]), &responses);
        assert_eq!((group.leader, group.quorum), (None, false));
    }
}
