//! A node's report on its disk and replicas, and how another node or a gateway requests it.
//!
//! Always true:
//! * a report is made from local state, so it needs no majority;
//! * a node that is still starting is not mistaken for one that is down.
//!
//! Elsewhere: combining the reports of all nodes (`overview`).

use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock;
use minikv_base::ids::{GroupId, NodeId};
use minikv_cluster::group::{Group, MemberStatus};
use minikv_cluster::replica::peers::{PeerError, Peers};
use minikv_proto::peer::{self, peer_request, reply};
use minikv_proto::row::{self, MemberRole};
use minikv_state::read;

use super::hosting::GroupHost;

/// A node that does not respond within this time is reported as down.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

const GIB: u64 = 1 << 30;

/// The outcome of requesting a node's report.
#[derive(Clone, PartialEq, Debug)]
pub(super) enum Response {
    Report(peer::NodeReport),
    /// The node is up but sends no report. Only the term and the leader of its groups are known.
    Partial(Vec<peer::MemberReport>),
    /// The node is down, for the given reason.
    Down(String),
}

impl Response {
    pub(super) fn is_up(&self) -> bool {
        !matches!(self, Response::Down(_))
    }

    pub(super) fn groups(&self) -> &[peer::MemberReport] {
        match self {
            Response::Report(report) => &report.groups,
            Response::Partial(groups) => groups,
            Response::Down(_) => &[],
        }
    }
}

pub(super) fn of_this_node(host: &GroupHost) -> peer::NodeReport {
    let storage = &host.storage;
    let space = storage.disk.space(&host.options.data_dir);
    let (capacity_bytes, free_bytes) = space.map_or((0, 0), |space| (space.capacity, space.free));
    let groups = host.router.groups.all();
    let log_bytes = storage
        .log
        .segments()
        .into_iter()
        .map(|segment| u64::from(segment.length));
    // Every SSTable has a mirror copy.
    let row_bytes = host
        .router
        .groups
        .all()
        .map(|group| 2 * group.replica.engine.durable().bytes);
    let round_trips = host.peers.iter().flat_map(|peers| {
        peers
            .nodes()
            .into_iter()
            .filter_map(|node| peers.round_trip(node))
    });
    peer::NodeReport {
        weight: match host.options.presence.weight {
            0 => u32::try_from(capacity_bytes.saturating_add(GIB / 2) / GIB)
                .unwrap_or(u32::MAX)
                .max(1),
            weight => weight,
        },
        stored_bytes: log_bytes.chain(row_bytes).sum(),
        usable_bytes: free_bytes.saturating_sub(storage.log.room().soft_mark),
        round_trip_us: round_trips.max().map_or(0, |time| time.as_micros() as u64),
        newest_version: host.options.newest_version.0,
        capacity_bytes,
        free_bytes,
        disk_full: !storage.log.room().above_soft_mark(),
        disk_stalled: storage.log.is_stalled(),
        groups: groups.map(|group| of_member(&group)).collect(),
    }
}

fn of_member(group: &Group) -> peer::MemberReport {
    let mut report = peer::MemberReport {
        group: u32::from(group.id.0),
        applied: group.replica.applied(),
        waits_for: group.change_waits_for(),
        trouble: match group.status() {
            MemberStatus::Serving { .. } => None,
            MemberStatus::Starting => Some("starting".to_owned()),
            MemberStatus::ReadOnly(why)
            | MemberStatus::OutOfService(why)
            | MemberStatus::Refused(why) => Some(why),
        },
        ..peer::MemberReport::default()
    };
    let view = group.replica.view();
    match read::members(&*view) {
        Ok(members) => report.members = members,
        Err(error) => report.trouble = Some(error.to_string()),
    }
    match read::missing_copies_by_node(&*view) {
        Ok(missing) => {
            let missing = missing.into_iter().filter(|(_, runs)| *runs > 0);
            let missing = missing.map(|(node, runs)| peer::MissingCopies { node, runs });
            report.missing_copies = missing.collect();
        }
        Err(error) => report.missing_copies_unknown = Some(error.to_string()),
    }
    let Some(raft) = group.raft() else {
        return report;
    };
    report.term = raft.status().term;
    report.leader = raft.leader().map_or(0, |leader| leader.0);
    let membership = raft.recent_members();
    if let [voters] = &membership.voters[..]
        && membership.is_committed
    {
        report.settled_voters = voters.iter().copied().collect();
    }
    // `remove` waits until neither the rows nor Raft name a node, so both count here too.
    for node in membership.nodes() {
        if report.members.iter().all(|member| member.node != node) {
            let role = if membership.learners.contains(&node) {
                MemberRole::Learner
            } else {
                MemberRole::Member
            };
            report.members.push(row::Member {
                node,
                role: role as i32,
                since_index: 0,
            });
        }
    }
    report
}

/// Requests the report of a node, which may be this one. Returns within `TIMEOUT`.
pub(super) async fn request(host: &GroupHost, node: NodeId) -> Response {
    let peers = host.peers.as_deref();
    let Some(peers) = peers.filter(|_| node != host.identity.node) else {
        return Response::Report(of_this_node(host));
    };
    let deadline = clock::now() + TIMEOUT;
    let request = peer_request::What::Report(peer::Report {});
    match peers.ask(node, GroupId::DIRECTORY, request, TIMEOUT).await {
        Ok(reply::What::Report(report)) => Response::Report(report),
        Err(error) if clock::now() >= deadline => Response::Down(error.why),
        _ => {
            let partial = request_leaders(peers, node, deadline).await;
            partial.map_or_else(|error| Response::Down(error.why), Response::Partial)
        }
    }
}

/// Asks a node for the leaders of its groups. Uses only requests that a gateway may send.
async fn request_leaders(
    peers: &dyn Peers,
    node: NodeId,
    deadline: clock::Instant,
) -> Result<Vec<peer::MemberReport>, PeerError> {
    let ask = |group, what| peers.ask(node, group, what, deadline.since(clock::now()));
    let request = peer_request::What::Directory(peer::Directory::default());
    let reply::What::Directory(directory) = ask(GroupId::DIRECTORY, request).await? else {
        return Ok(Vec::new());
    };
    let data_groups = u16::try_from(directory.data_groups).unwrap_or(0);
    let groups = (0..=data_groups).map(|group| {
        // An empty keepalive changes nothing. It fails if the node has no replica of the group.
        let touched = ask(
            GroupId(group),
            peer_request::What::Touch(peer::Touch::default()),
        );
        async move {
            let Ok(reply::What::Touched(touched)) = touched.await else {
                return None;
            };
            Some(peer::MemberReport {
                group: u32::from(group),
                term: touched.term,
                leader: touched.leader,
                ..peer::MemberReport::default()
            })
        }
    });
    Ok(join_all(groups).await.into_iter().flatten().collect())
}
