//! The Raft adapter's handling of leader leases, lost leadership transfers, and long backlogs.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::GroupId;
use minikv_base::types::{Conditions, NewContent, VersionSelector};
use minikv_proto::peer::{self, message::Content, peer_request::What};
use minikv_sim::{Delivery, Machine, Poller, Scope, run, set_machine};
use prost::Message;

use super::cluster::Nodes;
use super::simulated;
use super::single_node::{make_bucket, new, put};
use crate::Node;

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
            Some(Content::Request(ask)) if ask.what.as_ref().is_some_and(which) => Delivery::Held,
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

#[test]
fn full_leader_retries_the_transfer_after_it_is_elected_again() {
    run(4, async {
        let nodes = leader_and_follower(4).await;
        let (leader, follower) = (nodes.raft(1, GROUP), nodes.raft(2, GROUP));
        let term = leader.status().term;
        follower.set_may_lead(false, true);
        drop_requests(&nodes, |what| matches!(what, What::Transfer(_)));
        let disk = &nodes.disks[0];
        let space = disk.env().disk.space(Path::new("/")).unwrap();
        disk.set_capacity(space.capacity - space.free + (64 << 10));
        clock::sleep(Duration::from_secs(12)).await;
        assert!(leader.status().leads && leader.status().term > term);
        follower.set_may_lead(true, true);
        drop_requests(&nodes, |_| false);
        Poller::within_secs(20)
            .until("node 2 leads", || follower.status().leads)
            .await;
    });
}

/// The entries since the checkpoint are several times what `read_ahead` keeps in memory.
#[test]
fn long_backlog_is_applied_in_full_after_a_crash() {
    run(5, async {
        set_machine(Machine {
            memory_mib: 128,
            cores: 1,
        });
        let mut options = simulated::options();
        options.data_groups = 1;
        options.limits.segment_bytes = Some(8 << 20);
        (
            options.limits.overlay_bytes,
            options.limits.checkpoint_entries,
        ) = (64 << 20, 10_000);
        let disk = simulated::disk(5);
        let start = Node::start(disk.env(), options.clone());
        let node = Scope::new("before").spawn(start).await.unwrap().unwrap();
        let bucket = make_bucket(&node.kv(), "b").await;
        for key in 0..200 {
            let mut version = new(1, "etag");
            version.meta = vec![key; 16_000].into();
            let (content, any) = (NewContent::Inline("1".into()), Conditions::default());
            let kv = node.kv();
            kv.put(&bucket, vec![key].into(), version, content, any)
                .await
                .unwrap();
        }
        let node = Node::start(disk.after_kill().env(), options).await.unwrap();
        for key in 0..200 {
            let found = node
                .kv()
                .head(&bucket, &[key], &VersionSelector::Current)
                .await;
            assert!(found.unwrap().unwrap().new.meta == vec![key; 16_000]);
        }
    });
}
