//! Reads that share a confirmation round with a request of another node.
#![allow(clippy::unwrap_used)]

use futures::future::join3;
use minikv_base::ids::GroupId;
use minikv_proto::peer::read_at::Outcome;
use minikv_sim::run;

use super::cluster_tests::Nodes;

/// A round for a peer ends at its first failure. A local read has its own deadline.
#[test]
fn read_is_retried_when_the_round_that_it_joined_fails() {
    run(1, async {
        let nodes = Nodes::start(1, 3, |_| {}, |_| {}).await;
        nodes.lead(GroupId(1), 1).await;
        let follower = nodes.node(2).router.groups.get(GroupId(1)).unwrap();
        // The first request runs a round, the second opens the next one, and the read joins that.
        let for_peer = || follower.read_index_for_peer();
        let (_, second, read) = join3(for_peer(), for_peer(), follower.confirm_read()).await;
        assert!(matches!(second.outcome, Some(Outcome::Refused(_))));
        read.unwrap();
    });
}

/// The nodes without a member respond at once, and so respond last.
#[test]
fn failed_remote_read_reports_the_error_of_a_member() {
    run(1, async {
        let nodes = Nodes::five_with_three_replicas(1, |_| {}).await;
        let id = GroupId(1);
        let group = |node| nodes.node(node).router.groups.get(id).unwrap();
        let (others, members): (Vec<u64>, Vec<u64>) =
            (1..=5).partition(|node| group(*node).is_remote());
        for member in &members {
            nodes.net.cut(others[0], *member);
        }
        let remote = group(others[0]);
        let read = remote.query(|view| view.get(b"key")).await;
        let error = read.unwrap_err().to_string();
        let names = |node: &u64| error.contains(&format!("node {node} cannot be reached"));
        assert!(members.iter().any(names), "{error}");
    });
}
