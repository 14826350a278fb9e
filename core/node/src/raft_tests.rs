//! The Raft adapter's handling of leader leases and of leadership transfers that get lost.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::GroupId;
use minikv_proto::peer::{self, ask::What, message::Content};
use minikv_sim::{Delivery, Poller, run};
use prost::Message;

use super::cluster_tests::Nodes;
use super::tests::{make_bucket, put};

const POLL: Poller = Poller::within_secs(10).every_ms(10);
const GROUP: GroupId = GroupId(1);
const TIMEOUT: Duration = Duration::from_secs(1);

/// Node 1 leads. Node 2 has all its entries, and has just heard from it.
async fn leader_and_follower(seed: u64) -> Nodes {
    let nodes = Nodes::start(seed, 2, |_| {}, |it| it.data_groups = 1).await;
    nodes.lead(GROUP, 1).await;
    let kv = nodes.node(1).kv();
    let bucket = make_bucket(&kv, "b").await;
    clock::sleep(Duration::from_secs(2)).await;
    put(&kv, &bucket, "key", "value".into()).await;
    nodes
}

fn drop_requests(nodes: &Nodes, which: fn(&What) -> bool) {
    nodes.net.tap(move |sent| {
        let message = peer::Message::decode(sent.message.clone()).unwrap();
        match message.content {
            Some(Content::Ask(ask)) if ask.what.as_ref().is_some_and(which) => Delivery::Held,
            _ => Delivery::Normal,
        }
    });
}

/// A follower's start renews the lease in the same way as an append.
#[test]
fn follower_adopts_a_term_despite_the_lease_of_its_leader() {
    run(1, async {
        let nodes = leader_and_follower(1).await;
        let follower = nodes.raft(2, GROUP);
        let term = follower.status().term + 1_000;
        follower.adopt_term(term).await.unwrap();
        POLL.until("it has the term", || follower.status().term >= term)
            .await;
    });
}

#[test]
fn transfer_fails_if_it_expires_and_the_leader_is_elected_again() {
    run(2, async {
        let nodes = leader_and_follower(2).await;
        let (leader, to) = (nodes.raft(1, GROUP), BTreeSet::from([2]));
        nodes.raft(2, GROUP).set_may_lead(false, true);
        // Without votes, the leader stays a candidate once the transfer has expired.
        drop_requests(&nodes, |what| {
            matches!(what, What::Transfer(_) | What::Vote(_))
        });
        let term = leader.status().term;
        POLL.until_async("the leader campaigns", || async {
            assert!(!leader.transfer_leadership(&to, TIMEOUT).await);
            leader.status().term > term
        })
        .await;
        drop_requests(&nodes, |what| matches!(what, What::Transfer(_)));
        POLL.until("it leads again", || leader.status().leads).await;
    });
}

/// Found by seed 8003766.
#[test]
fn leader_that_must_not_campaign_repeats_a_lost_transfer() {
    run(3, async {
        let nodes = leader_and_follower(3).await;
        let (leader, to) = (nodes.raft(1, GROUP), BTreeSet::from([2]));
        // As with a stalled disk or a wrong clock.
        leader.set_may_lead(false, true);
        // Without pre-votes, only a transfer can start an election.
        drop_requests(&nodes, |what| {
            matches!(what, What::Transfer(_) | What::PreVote(_))
        });
        assert!(!leader.transfer_leadership(&to, TIMEOUT).await);
        clock::sleep(TIMEOUT).await;
        drop_requests(&nodes, |what| matches!(what, What::PreVote(_)));
        POLL.until("node 2 leads", || nodes.raft(2, GROUP).status().leads)
            .await;
    });
}
