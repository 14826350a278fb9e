//! Nodes join, are replaced, drained and removed, while clients continue.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use minikv_base::env::{clock, task};
use minikv_node::{ClusterError, MemberRole, Node};
use minikv_sim::Sim;
use minikv_tests::cluster::objects::{content, put_bytes};

use crate::members::world::{CHANGE_TIMEOUT, VALUES, World, key_of, until};

/// The seeds of a test. `MINIKV_MEMBER_SEEDS` runs more.
fn seeds(first: u64, usual: u64) -> Range<u64> {
    let count = std::env::var("MINIKV_MEMBER_SEEDS").map_or(usual, |count| count.parse().unwrap());
    first..first + count
}

/// Two nodes join a single one. Afterwards every object is on all three: chunks, and inline contents from the log and from a checkpoint.
#[test]
#[ignore = "slow"]
fn one_node_grows_to_three_and_nothing_is_lost() {
    Sim::new(1).run(async {
        let world = World::start(1, 1).await;
        world.fill(1).await;
        world.nodes.join();
        world.until_active(2).await;
        clock::sleep(Duration::from_secs(5)).await;
        assert!(
            world.all_lie_on(&[1]),
            "groups must not settle on two nodes"
        );
        world.nodes.join();
        world.until_all_lie_on(&[1, 2, 3]).await;
        world.all_is_there(&[1, 2, 3], VALUES).await;
        // Now one of them may fail.
        world.nodes.crash(1, None);
        until("two of them agree without the first", || {
            (0..3).all(|group| world.nodes.leader(group).is_some_and(|leader| leader != 1))
        })
        .await;
        for value in VALUES {
            assert_eq!(world.get(2, value).await.unwrap(), content(value));
        }
        world.put(3, 4_100).await.unwrap();
    });
}

/// The group grows during an upload, and the new members get the frames sent before they joined.
/// This also holds if a member leaves, deletes its frames and rejoins while another member is down.
#[test]
#[ignore = "slow"]
fn upload_continues_while_members_change() {
    Sim::new(10).run(async {
        let world = Arc::new(World::start(10, 1).await);
        let (grown, back) = (world.slow_upload(4_000), world.slow_upload(4_005));
        grown.until_begun().await;
        back.until_begun().await;
        for node in [2, 3] {
            world.nodes.join();
            world.until_active(node).await;
        }
        world.until_all_lie_on(&[1, 2, 3]).await;
        grown.end().await.unwrap();
        let left = world.slow_upload(4_010);
        left.until_begun().await;
        world.nodes.join();
        world.until_active(4).await;
        world.drain(1, 3).await.unwrap();
        world.until_all_lie_on(&[1, 2, 4]).await;
        until("its copies are gone", || world.node(3).members().is_empty()).await;
        let swap = |running: Arc<Node>| async move {
            running.undrain(3).await?;
            running.drain(4).await
        };
        world.change(1, swap).await.unwrap();
        world.until_all_lie_on(&[1, 2, 3]).await;
        world.nodes.crash(2, None);
        until("the others agree without it", || {
            (0..3).all(|group| world.nodes.leader(group).is_some_and(|leader| leader != 2))
        })
        .await;
        back.end().await.unwrap();
        left.end().await.unwrap();
        world.nodes.start(2);
        world.until_all_lie_on(&[1, 2, 3]).await;
        world.all_is_there(&[1, 2, 3], [4_000, 4_005, 4_010]).await;
    });
}

/// An operator who waits for a drain can see which node is blocking it.
#[test]
#[ignore = "slow"]
fn pending_change_names_the_node_that_blocks_it() {
    Sim::new(40).run(async {
        let world = World::start(40, 3).await;
        world.fill(1).await;
        world.nodes.join();
        world.until_active(4).await;
        world.drain(1, 3).await.unwrap();
        // Nothing is assigned to a node that is already down.
        let nodes = |running: Arc<Node>| async move { running.cluster().await.unwrap() };
        while !world.change(1, nodes).await[2].groups.is_empty() {
            clock::sleep(Duration::from_millis(5)).await;
        }
        world.nodes.crash(4, None);
        let waiting = || -> Vec<String> {
            let running = (1..=3).map(|node| world.node(node).waiting_changes());
            running.flatten().collect()
        };
        until("the leaders of all groups name node 4", || {
            let waiting = waiting();
            waiting.len() == 3 && waiting.iter().all(|line| line.contains("node 4"))
        })
        .await;
        world.nodes.start(4);
        world.until_all_lie_on(&[1, 2, 4]).await;
        until("nothing waits any more", || waiting().is_empty()).await;
    });
}

/// Node 4 replaces node 3. Every acknowledged write is on the new three members.
#[test]
#[ignore = "slow"]
fn member_is_replaced_while_clients_write() {
    for seed in seeds(2, 2) {
        Sim::new(seed).run(async move {
            let world = Arc::new(World::start(seed, 3).await);
            world.fill(1).await;
            world.nodes.join();
            world.until_active(4).await;
            let (stop, next) = (
                Arc::new(AtomicBool::new(false)),
                Arc::new(AtomicU64::new(5_000)),
            );
            let writers: Vec<_> = (1..=2)
                .map(|node| {
                    let (world, stop, next) = (world.clone(), stop.clone(), next.clone());
                    task::spawn(async move {
                        let mut written = Vec::new();
                        while !stop.load(Ordering::Relaxed) {
                            let value = next.fetch_add(1, Ordering::Relaxed);
                            if world.put(node, value).await.is_ok() {
                                written.push(value);
                            }
                            clock::sleep(Duration::from_millis(30)).await;
                        }
                        written
                    })
                })
                .collect();
            world.drain(1, 3).await.unwrap();
            world.until_all_lie_on(&[1, 2, 4]).await;
            stop.store(true, Ordering::Relaxed);
            let mut written: BTreeSet<u64> = VALUES.collect();
            for writer in writers {
                let some = writer.await.unwrap();
                assert!(
                    some.len() > 20,
                    "clients were held up: {} writes",
                    some.len()
                );
                written.extend(some);
            }
            world.all_is_there(&[1, 2, 4], written).await;
        });
    }
}

/// A node can be removed once it is drained and has no data, but not before.
#[test]
#[ignore = "slow"]
fn drained_node_can_be_removed() {
    Sim::new(4).run(async {
        let world = World::start(4, 3).await;
        world.fill(1).await;
        let too_few = world.drain(1, 3).await.unwrap_err();
        assert!(
            matches!(too_few, ClusterError::TooFew { left: 2, needed: 3 }),
            "{too_few}"
        );
        world.nodes.join();
        world.until_active(4).await;
        let holds = world.remove(1, 2, false).await.unwrap_err();
        assert!(
            matches!(holds, ClusterError::StillHolds { node: 2, .. }),
            "{holds}"
        );
        world.drain(1, 2).await.unwrap();
        world.until_all_lie_on(&[1, 3, 4]).await;
        until("its copies are gone", || world.node(2).members().is_empty()).await;
        // Readers on that node may finish first.
        until("nothing is left behind", || {
            minikv_checks::unsettled_storage(&world.node(2).kv(), &[])
                .unwrap()
                .is_empty()
        })
        .await;
        world.remove(1, 2, false).await.unwrap();
        until("it knows that it was removed", || world.nodes.is_refused(2)).await;
        world.all_is_there(&[1, 3, 4], VALUES).await;
        let again = world.drain(1, 2).await.unwrap_err();
        assert!(
            matches!(again, ClusterError::Gone(2) | ClusterError::TooFew { .. }),
            "{again}"
        );
    });
}

/// A force-removed node restarts with all its data. It learns that it was removed and does not
/// participate. The same applies to an empty disk under its ID.
#[test]
#[ignore = "slow"]
fn removed_node_that_restarts_does_not_participate() {
    Sim::new(5).run(async {
        let world = World::start(5, 3).await;
        world.fill(1).await;
        world.nodes.crash(3, None);
        world.nodes.join();
        world.until_active(4).await;
        world.remove(1, 3, true).await.unwrap();
        world.until_all_lie_on(&[1, 2, 4]).await;
        world.nodes.start(3);
        until("it knows that it was removed", || world.nodes.is_refused(3)).await;
        let why = world.node(3).refused().unwrap();
        assert!(why.contains("was removed"), "{why}");
        let (kv, scope) = world.nodes.access(3).unwrap();
        let bucket = world.bucket.clone();
        let put = scope
            .enter(async move { put_bytes(&kv, &bucket, key_of(1), content(4_001), "1").await });
        assert!(put.await.unwrap().is_err());
        world.all_is_there(&[1, 2, 4], VALUES).await;
        world.nodes.crash(3, None);
        world.nodes.wipe(3);
        world.nodes.start(3);
        clock::sleep(Duration::from_secs(20)).await;
        assert!(world.all_lie_on(&[1, 2, 4]));
        world.all_is_there(&[1, 2, 4], VALUES).await;
    });
}

/// The learner crashes before it has caught up, and is removed. The group continues, and another
/// node replaces it.
#[test]
#[ignore = "slow"]
fn learner_that_crashes_while_catching_up_is_canceled() {
    Sim::new(6).run(async {
        let world = World::start(6, 3).await;
        world.fill(1).await;
        world.nodes.join();
        world.until_active(4).await;
        world.drain(1, 3).await.unwrap();
        let is_learner = |node: u64, role: MemberRole| {
            let members = world.node(1).members();
            members
                .values()
                .any(|members| members.contains(&(node, role)))
        };
        until("it is a learner", || is_learner(4, MemberRole::Learner)).await;
        world.nodes.crash(4, None);
        clock::sleep(Duration::from_secs(10)).await;
        world.put(1, 4_200).await.unwrap();
        world.remove(1, 4, true).await.unwrap();
        let names_4 = || {
            let members = world.node(1).members();
            members.values().flatten().any(|(node, _)| *node == 4)
        };
        // Groups in which it was already a full member keep it until another node replaces it.
        world.nodes.join();
        world.until_active(5).await;
        world.until_all_lie_on(&[1, 2, 5]).await;
        assert!(!names_4());
        world.all_is_there(&[1, 2, 5], VALUES.chain([4_200])).await;
    });
}

/// The leader crashes at each step of a membership change, and another one finishes it.
#[test]
#[ignore = "slow"]
fn membership_change_survives_a_leader_crash_at_every_step() {
    for seed in seeds(10, 8) {
        Sim::new(seed).run(async move {
            let world = World::start(seed, 3).await;
            world.fill(1).await;
            world.nodes.join();
            world.until_active(4).await;
            world.drain(1, 3).await.unwrap();
            // Each seed crashes the leader at a different moment.
            let mut seen = BTreeMap::new();
            let deadline = clock::now() + CHANGE_TIMEOUT;
            let mut killed = 0;
            while !world.all_lie_on(&[1, 2, 4]) && clock::now() < deadline {
                clock::sleep(Duration::from_millis(3 + seed % 5)).await;
                let group = 1 + (seed % 2) as u16;
                let Some(leader) = world.nodes.leader(group) else {
                    continue;
                };
                let Some(running) = world.nodes.running(leader) else {
                    continue;
                };
                let members = running.members().remove(&group).unwrap_or_default();
                let step = format!("{members:?}");
                let times = seen.entry(step).or_insert(0);
                *times += 1;
                if *times == 1 + (seed - 10) / 2 % 4 * 7 && killed < 4 {
                    killed += 1;
                    world.nodes.crash(leader, None);
                    clock::sleep(Duration::from_millis(1_500)).await;
                    world.nodes.start(leader);
                }
            }
            world.until_all_lie_on(&[1, 2, 4]).await;
            assert!(killed > 0, "no leader died");
            world.all_is_there(&[1, 2, 4], VALUES).await;
        });
    }
}

/// A planned stop needs no election timeout, because another node leads before this one has
/// stopped.
#[test]
fn stopping_leader_transfers_leadership_first() {
    Sim::new(7).run(async {
        let world = World::start(7, 3).await;
        world.fill(1).await;
        let leader = world.nodes.leader(1).unwrap();
        let began = clock::now();
        world
            .change(leader, |running| async move {
                running.shutdown(Duration::from_secs(5)).await;
            })
            .await;
        let took = clock::now() - began;
        let next = world.nodes.leader(1);
        assert!(
            next.is_some_and(|next| next != leader),
            "{next:?} after {took:?}"
        );
        world.nodes.crash(leader, None);
        let other = (1..=3).find(|node| *node != leader).unwrap();
        let asked = clock::now();
        // A small object: an upload would wait a moment for the stopped node.
        world.put(other, 4_301).await.unwrap();
        let waited = clock::now() - asked;
        assert!(waited < Duration::from_millis(300), "waited {waited:?}");
        drop(world.net.clone());
    });
}
