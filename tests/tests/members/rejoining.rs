//! A member that rejoins a group with an empty log does not vote until it has caught up.

use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::env::disk::{Disk, Open};
use minikv_node::Node;
use minikv_sim::Sim;
use minikv_tests::Poller;
use minikv_tests::lost_files::{used_length, used_segments};

use crate::members::world::{CHANGE_TIMEOUT, VALUES, World, until};

const FAST_POLL: Poller = Poller::within(CHANGE_TIMEOUT).every(Duration::from_micros(200));

/// Node `old` is cut off before node `back` leaves the group, and still counts on its vote. Node
/// `back` rejoins with an empty log. The two must not elect a leader, because neither has the
/// entries committed in the meantime.
#[test]
#[ignore = "slow"]
fn member_that_rejoins_empty_does_not_elect_a_stale_candidate() {
    Sim::new(8).run(async {
        let world = World::start(8, 3).await;
        world.fill(1).await;
        world.nodes.join();
        world.until_active(4).await;
        // Each group has members on three of the four nodes now.
        clock::sleep(Duration::from_secs(10)).await;
        until("no change is under way", || world.nodes.is_settled()).await;
        let leader = world.nodes.leader(1).unwrap();
        let members = world.node(leader).members().remove(&1).unwrap();
        let members: Vec<u64> = members.into_iter().map(|(node, _)| node).collect();
        let [back, stays, old] = members[..] else {
            panic!("three members: {members:?}")
        };
        let spare = 10 - back - stays - old;
        let cut = |nodes: [u64; 2], others: [u64; 2]| {
            for (one, other) in nodes
                .into_iter()
                .flat_map(|one| others.map(|other| (one, other)))
            {
                world.net.cut(one, other);
                world.net.cut(other, one);
            }
        };
        cut([old, old], [back, stays]);
        cut([old, old], [spare, spare]);
        clock::sleep(Duration::from_secs(3)).await;
        world.drain(stays, back).await.unwrap();
        let has = || world.node(back).members().contains_key(&1);
        let deadline = clock::now() + 2 * CHANGE_TIMEOUT;
        while has() {
            let all = world.all_members();
            assert!(
                clock::now() < deadline,
                "node {back} keeps the group: {all:?}"
            );
            clock::sleep(Duration::from_millis(50)).await;
        }
        world
            .change(stays, move |running| async move {
                running.undrain(back).await.unwrap();
                running.drain(spare).await
            })
            .await
            .unwrap();
        FAST_POLL.until("it is added again", has).await;
        // It only reaches the old candidate.
        world.net.clear_cuts();
        cut([back, old], [stays, spare]);
        clock::sleep(Duration::from_secs(10)).await;
        for node in [back, old] {
            let copies = world.node(node).replicas().into_iter();
            let leads = copies.filter(|copy| copy.leads && copy.group.0 == 1);
            assert_eq!(leads.count(), 0, "node {node} leads");
        }
        world.net.clear_cuts();
        world.until_all_lie_on(&members).await;
        world.all_is_there(&members, VALUES).await;
    });
}

/// The log shows the purge point of the earlier replica again, which the new replica's directory has not reached.
#[test]
fn member_that_rejoined_starts_although_its_log_lost_the_removal() {
    Sim::new(11).run(async {
        let world = World::start(11, 3).await;
        for _ in 0..8 {
            world.fill(1).await;
        }
        world.nodes.join();
        world.until_active(4).await;
        clock::sleep(Duration::from_secs(10)).await;
        until("no change is under way", || world.nodes.is_settled()).await;
        let has = |node| world.node(node).members().contains_key(&1);
        let back = (2..=3).find(|node| has(*node)).unwrap();
        let spare = (1..=4).find(|node| !has(*node)).unwrap();
        let disk = world.nodes.disk(back);
        let segment = used_segments(&disk, "meta").pop().unwrap();
        let before_removal = used_length(&disk, &segment);

        world.drain(1, back).await.unwrap();
        until("it has left the group", || !has(back)).await;
        let swap = move |running: Arc<Node>| async move {
            running.undrain(back).await.unwrap();
            running.drain(spare).await
        };
        world.change(1, swap).await.unwrap();
        FAST_POLL.until("it is added again", || has(back)).await;
        world.nodes.crash(back, None);
        let disk = world.nodes.disk(back);
        assert_eq!(used_segments(&disk, "meta").last(), Some(&segment));
        let file = disk.open(&segment, Open::ReadWrite).unwrap();
        file.set_len(before_removal).unwrap();
        file.sync_data().await.unwrap();

        world.nodes.start(back);
        clock::sleep(Duration::from_secs(10)).await;
        assert_eq!(world.nodes.failed(), [""; 0]);
        let members = Vec::from_iter((1..=4).filter(|node| *node != spare));
        world.until_all_lie_on(&members).await;
        world.all_is_there(&members, VALUES).await;
    });
}

/// The log begins with the membership in which the founder was alone. With only that prefix of the
/// log, it would be a majority by itself.
#[test]
#[ignore = "slow"]
fn founder_that_rejoins_empty_does_not_lead_alone() {
    Sim::new(9).run(async {
        let world = World::start(9, 1).await;
        world.fill(1).await;
        for value in 1_000..2_200 {
            world.put(1, value).await.unwrap();
        }
        for node in 2..=4 {
            world.nodes.join();
            world.until_active(node).await;
        }
        clock::sleep(Duration::from_secs(10)).await;
        until("no change is under way", || world.nodes.is_settled()).await;
        world.drain(2, 1).await.unwrap();
        let has = || world.node(1).members().contains_key(&1);
        until("node 1 has no member of group 1", || !has()).await;
        world
            .change(2, |running| async move {
                running.undrain(1).await.unwrap();
                running.drain(4).await
            })
            .await
            .unwrap();
        FAST_POLL.until("it is added again", has).await;
        let copy = |node: u64| {
            let mut copies = world.node(node).replicas().into_iter();
            copies.find(|copy| copy.group.0 == 1).unwrap()
        };
        FAST_POLL
            .until("it has some of the log", || copy(1).applied > 0)
            .await;
        assert!(copy(1).applied < copy(2).applied, "it has all of it");
        for other in 2..=4 {
            world.net.cut(1, other);
            world.net.cut(other, 1);
        }
        clock::sleep(Duration::from_secs(5)).await;
        assert!(!copy(1).leads);
        world.net.clear_cuts();
        world.until_all_lie_on(&[1, 2, 3]).await;
        world.all_is_there(&[1, 2, 3], VALUES).await;
        world.all_is_there(&[1, 2, 3], 1_000..2_200).await;
    });
}

/// All founders are removed, and all other nodes restart. They still find each other, because they remember more nodes than the founders.
#[test]
#[ignore = "slow"]
fn cluster_outlives_its_founders() {
    Sim::new(10).run(async {
        let world = World::start(10, 3).await;
        world.fill(1).await;
        for node in 4..=6 {
            world.nodes.join();
            world.until_active(node).await;
        }
        for founder in 1..=3 {
            world.drain(4, founder).await.unwrap();
            let has_none = || world.node(founder).members().is_empty();
            until("its groups have moved", has_none).await;
            world.remove(4, founder, false).await.unwrap();
            world.nodes.crash(founder, None);
        }
        world.until_all_lie_on(&[4, 5, 6]).await;
        (4..=6).for_each(|node| world.nodes.crash(node, None));
        (4..=6).for_each(|node| world.nodes.start(node));
        until("they run", || {
            (4..=6).all(|node| world.nodes.running(node).is_some())
        })
        .await;
        world.until_all_lie_on(&[4, 5, 6]).await;
        world.all_is_there(&[4, 5, 6], VALUES).await;
    });
}
