//! The state of a group and of the directory after lost nodes were given up.

use bytes::Bytes;
use minikv_base::ids::GroupId;
use minikv_proto::row::{MemberRole, NodeState};
use minikv_proto::{entry as wire, row};

use super::world::*;
use crate::apply_result::ApplyResult;
use crate::cluster_version::{self, VersionRow};
use crate::entry::Body;
use crate::read;

/// The members keep their `since_index`, so chunks that they acknowledged earlier are not requested
/// again.
#[test]
fn group_continues_with_the_surviving_members() {
    let mut w = World::new();
    let before = read::members(&w.rows).unwrap();
    let stays = before[0];
    w.done(Body::Learner(wire::Learner { node: 77 }));
    let incarnation = read::incarnation(&w.rows).unwrap().unwrap();
    w.done(Body::GiveUpNodes(wire::GiveUpNodes {
        members: vec![stays.node],
        ..wire::GiveUpNodes::default()
    }));
    assert_eq!(read::members(&w.rows).unwrap(), [stays]);
    assert_eq!(stays.role, MemberRole::Member as i32);
    assert_eq!(read::incarnation(&w.rows).unwrap(), Some(incarnation + 1));
    w.check();
}

/// One entry does all of it: a crash cannot leave the lost nodes in the directory.
#[test]
fn directory_removes_lost_nodes_and_never_reuses_their_ids() {
    let mut w = World::of(GroupId::DIRECTORY, Vec::new());
    let node = |id| row::Node {
        id,
        weight: 1,
        ..row::Node::default()
    };
    w.done(Body::FoundCluster(wire::FoundCluster {
        id: Bytes::from_static(&[7; 16]),
        data_groups: 2,
        root_access_key: "root".to_owned(),
        root: Some(row::Credential::default()),
        first_node: Some(node(1)),
        other_nodes: vec![node(2), node(3)],
        ..wire::FoundCluster::default()
    }));
    w.done(Body::GiveUpNodes(wire::GiveUpNodes {
        members: vec![2],
        nodes: vec![2],
        next_node: 1001,
        groups: vec![wire::LeftOn {
            group: 1,
            nodes: vec![2],
        }],
    }));
    let nodes = read::nodes(&w.rows).unwrap();
    let states: Vec<_> = nodes.iter().map(|node| (node.id, node.state())).collect();
    use NodeState::{Active, Gone};
    assert_eq!(states, [(1, Gone), (2, Active), (3, Gone)]);
    let placed = read::placement(&w.rows, GroupId(1)).unwrap().unwrap();
    assert_eq!((placed.nodes, placed.epoch), (vec![2], 2));
    assert_eq!(VersionRow::read(&w.rows).unwrap().version().0, 2);
    let join = row::Node {
        join: Bytes::from_static(b"new disk"),
        ..row::Node::default()
    };
    w.done(Body::JoinNode(wire::JoinNode { node: Some(join) }));
    let ids = read::nodes(&w.rows).unwrap();
    assert_eq!(ids.last().map(|node| node.id), Some(1001));
}

/// Giving up nodes reads the version row, and a row that does not decode would halt the group.
#[test]
fn malformed_cluster_version_is_rejected_so_that_recovery_can_read_it() {
    let mut w = World::of(GroupId::DIRECTORY, Vec::new());
    w.done(Body::FoundCluster(wire::FoundCluster {
        id: Bytes::from_static(&[7; 16]),
        data_groups: 2,
        root_access_key: "root".to_owned(),
        root: Some(row::Credential::default()),
        first_node: Some(row::Node {
            id: 1,
            weight: 1,
            ..row::Node::default()
        }),
        ..wire::FoundCluster::default()
    }));
    let result = w.answer(Body::PutOpaque(wire::PutOpaque {
        table: u32::from(cluster_version::TABLE),
        key: Bytes::from_static(cluster_version::KEY),
        value: Some(Bytes::from_static(&[0xff])),
        revision: 0,
    }));
    w.done(Body::GiveUpNodes(wire::GiveUpNodes {
        members: vec![1],
        nodes: vec![1],
        ..wire::GiveUpNodes::default()
    }));
    assert!(matches!(result, ApplyResult::Refused(_)), "{result:?}");
    assert_eq!(VersionRow::read(&w.rows).unwrap().version().0, 2);
}
