//! Nodes that are restored from a snapshot of their current run, and clones of running nodes.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_node::Limits;
use minikv_node::MemberRole::{Admitted, Member};
use minikv_proto::peer::message::Content;
use minikv_proto::peer::{self, peer_request};
use minikv_sim::{Delivery, SimNet, run};
use minikv_tests::Poller;
use minikv_tests::cluster::drive_audit;
use minikv_tests::cluster::nodes::snapshots::RestoredDisks;
use minikv_tests::cluster::nodes::{Nodes, fixed_limits, usual_latency};
use minikv_tests::cluster::objects::content;
use minikv_tests::cluster::restore_accidents::{ClusterChange, Exit, LostWrite, OldFounder};
use minikv_tests::cluster::three_nodes::{LARGE, SMALL, ThreeNodes};
use minikv_tests::cluster::trace::Trace;
use minikv_tests::invariants::packs::PackDemands;
use minikv_tests::on_disk::{Record, SpotKind, settled, spots};
use prost::Message;

use super::world::{CHANGE_TIMEOUT, VALUES, World, until};

async fn seconds(count: u64) {
    clock::sleep(Duration::from_secs(count)).await;
}

fn drop_requests(
    cluster: &ThreeNodes,
    which: impl Fn(u64, &peer_request::What) -> bool + Send + 'static,
) {
    drop_between(&cluster.net, move |from, _, what| which(from, what));
}

fn drop_replication_to(net: &SimNet, node: u64) {
    drop_between(net, move |_, to, what| {
        to == node
            && matches!(
                what,
                peer_request::What::Append(_) | peer_request::What::Install(_)
            )
    });
}

fn drop_between(
    net: &SimNet,
    which: impl Fn(u64, u64, &peer_request::What) -> bool + Send + 'static,
) {
    net.tap(
        move |sent| match peer::Message::decode(sent.message.clone()).unwrap().content {
            Some(Content::Request(peer::PeerRequest {
                what: Some(what), ..
            })) if which(sent.from, sent.to, &what) => Delivery::Held,
            _ => Delivery::Normal,
        },
    );
}

/// Leaves an acknowledged write of group 1 on a single running node. Returns that node and the key.
async fn forget_a_write(cluster: &ThreeNodes) -> (u64, String) {
    let (restored, [intact, behind]) = cluster.roles(1);
    let (snapshot, key) = (
        cluster.nodes.snapshot(restored),
        cluster.key_in(1, "forgotten"),
    );
    cluster.nodes.crash(behind, None);
    seconds(2).await;
    cluster.put(intact, &key, LARGE).await;
    seconds(1).await;
    cluster.nodes.restore(snapshot, RestoredDisks::All);
    (intact, key)
}

fn start_all(cluster: &ThreeNodes) {
    (1..=3).for_each(|node| cluster.nodes.start(node));
}

async fn assert_on_every_disk(cluster: &ThreeNodes, key: &str) {
    seconds(8).await;
    // Before any read, because reading a missing chunk would trigger its repair.
    cluster.settle(CHANGE_TIMEOUT).await;
    for node in 1..=3 {
        assert_eq!(cluster.damaged(node).await, [""; 0]);
        assert_eq!(cluster.get(node, key).await, content(LARGE));
    }
}

/// If the intact node restarts too, it no longer knows that the write was committed.
#[test]
fn restored_node_and_stale_node_elect_no_leader() {
    for all_restart in [false, true] {
        run(1, async move {
            let cluster = ThreeNodes::start(1).await;
            let (intact, key) = forget_a_write(&cluster).await;
            if all_restart {
                cluster.nodes.crash(intact, None);
            }
            drop_requests(&cluster, move |from, what| {
                from == intact && matches!(what, peer_request::What::PreVote(_))
            });
            start_all(&cluster);
            seconds(10).await;
            assert_eq!(cluster.nodes.leader(1), None);
            drop_requests(&cluster, |_, _| false);
            assert_on_every_disk(&cluster, &key).await;
        });
    }
}

#[test]
fn restored_node_waits_for_a_briefly_unreachable_voter() {
    run(2, async {
        let cluster = ThreeNodes::start(2).await;
        let (intact, key) = forget_a_write(&cluster).await;
        cluster.isolate(intact);
        start_all(&cluster);
        seconds(3).await;
        cluster.net.clear_cuts();
        assert_on_every_disk(&cluster, &key).await;
    });
}

#[test]
fn replica_stops_instead_of_replacing_committed_entries() {
    for by_snapshot in [false, true] {
        run(3, async move {
            let keep_log_bytes = if by_snapshot { 1 } else { 1 << 20 };
            let cluster = ThreeNodes::with_drives(
                3,
                Limits {
                    keep_log_bytes,
                    ..fixed_limits()
                },
                0,
            )
            .await;
            let (intact, _) = forget_a_write(&cluster).await;
            cluster.isolate(intact);
            start_all(&cluster);
            seconds(9).await;
            let (other, key) = (intact % 3 + 1, cluster.key_in(1, "new"));
            for _ in 0..30 {
                cluster.put(other, &key, SMALL).await;
            }
            seconds(3).await;
            let digest = || cluster.node(intact).replicas()[1].digest;
            let before = digest();
            cluster.net.clear_cuts();
            seconds(5).await;
            assert_eq!(digest(), before);
            for _ in 0..2 {
                let damage = cluster.node(intact).status().await.damage.join("\n");
                assert!(damage.contains("g1: the replica has diverged"), "{damage}");
                assert!(cluster.node(intact).ready().is_err());
                cluster.put(other, &key, SMALL).await;
                cluster.nodes.crash(intact, None);
                cluster.nodes.start(intact);
                seconds(3).await;
            }
        });
    }
}

const LOST_WRITE: LostWrite = LostWrite {
    value: LARGE,
    holder_leads: true,
    is_checkpointed: false,
    exit: Exit::Kill,
    others_purge: false,
    others_restart: false,
};

#[test]
fn last_copy_of_a_write_is_kept_and_reported_after_a_crash() {
    let follower = LostWrite {
        value: SMALL,
        holder_leads: false,
        exit: Exit::PowerCut,
        ..LOST_WRITE
    };
    for accident in [LOST_WRITE, follower] {
        assert_eq!(run(14, accident.play(14)), Ok(()), "{accident:?}");
    }
}

#[test]
fn snapshot_of_a_restarted_leader_does_not_overwrite_the_last_copy() {
    let accident = LostWrite {
        exit: Exit::Shutdown,
        others_purge: true,
        others_restart: true,
        ..LOST_WRITE
    };
    assert_eq!(run(15, accident.play(15)), Ok(()));
}

#[test]
fn last_copy_is_not_deleted_after_its_replica_was_rebuilt_elsewhere() {
    run(16, async {
        let limits = Limits {
            rebuild_nodes_after: Duration::from_secs(4),
            ..fixed_limits()
        };
        let cluster = ThreeNodes::with_drives(16, limits, 0).await;
        assert_eq!(cluster.nodes.upgrade().await, Ok(()));
        let (intact, _) = forget_a_write(&cluster).await;
        cluster.isolate(intact);
        start_all(&cluster);
        let new = cluster.nodes.join();
        cluster.net.cut(intact, new);
        cluster.net.cut(new, intact);
        until("the replica is rebuilt", || {
            let members = cluster
                .nodes
                .running(new)
                .and_then(|node| node.members().remove(&1));
            members.is_some_and(|all| all.iter().all(|it| it.0 != intact && it.1 == Member))
        })
        .await;
        seconds(5).await;
        cluster.net.clear_cuts();
        seconds(15).await;
        let damage = cluster.node(intact).status().await.damage.join("\n");
        assert!(damage.contains("g1: the replica has diverged"), "{damage}");
    });
}

/// The other two elect a leader without its report, exactly as after a restore.
#[test]
fn truncation_of_uncommitted_entries_raises_no_alarm() {
    run(17, async {
        let cluster = ThreeNodes::start(17).await;
        let ((leader, others), key) = (cluster.roles(1), cluster.key_in(1, "key"));
        cluster.put(leader, &key, LARGE).await;
        cluster.isolate(leader);
        assert!(cluster.try_put(leader, &key, SMALL).await.is_err());
        (1..=3).for_each(|node| cluster.nodes.crash(node, None));
        cluster.net.clear_cuts();
        others.iter().for_each(|node| cluster.nodes.start(*node));
        seconds(9).await;
        cluster.put(others[0], &key, LARGE).await;
        cluster.nodes.start(leader);
        assert_on_every_disk(&cluster, &key).await;
        assert_eq!(cluster.node(leader).status().await.damage, [""; 0]);
    });
}

#[test]
fn first_node_restored_to_when_it_was_alone_serves_nothing() {
    for change in ClusterChange::ALL {
        let redial = Duration::from_millis(1_800);
        let accident = OldFounder { change, redial };
        assert_eq!(run(18, accident.play(18)), Ok(()), "{change:?}");
    }
}

/// Without a quorum, the other node sends no entries.
#[test]
fn restored_first_node_stops_when_a_single_peer_reaches_it_late() {
    run(19, async {
        let accident = OldFounder {
            change: ClusterChange::PeerStopped,
            redial: Duration::from_secs(10),
        };
        let cluster = accident.restore(19, "key").await.unwrap();
        clock::sleep(accident.redial).await;
        assert_eq!(cluster.node(1).ready(), Ok(()));
        drop_replication_to(&cluster.net, 1);
        cluster.net.clear_cuts();
        seconds(5).await;
        assert!(cluster.try_put(1, "key", SMALL).await.is_err());
    });
}

#[test]
fn sole_voter_does_not_wait_once_its_peers_have_reported() {
    run(20, async {
        let world = World::start(20, 1).await;
        world.until_active(world.nodes.join()).await;
        seconds(3).await;
        world.nodes.crash(1, None);
        world.nodes.start(1);
        seconds(2).await;
        world.fill(1).await;
    });
}

#[test]
fn restored_node_fetches_a_copy_that_it_had_confirmed() {
    run(4, async {
        let cluster = ThreeNodes::start(4).await;
        let ((leader, [node, _]), key) = (cluster.roles(1), cluster.key_in(1, "key"));
        let drop_fetches = || {
            drop_requests(&cluster, |_, what| {
                matches!(what, peer_request::What::FetchFrame(_))
            })
        };
        cluster.nodes.crash(node, None);
        seconds(2).await;
        cluster.put(leader, &key, LARGE).await;
        drop_fetches();
        cluster.nodes.start(node);
        seconds(3).await;
        cluster.node(node).checkpoint_now().await.unwrap();
        let snapshot = cluster.nodes.snapshot(node);
        drop_requests(&cluster, |_, _| false);
        cluster.settle(CHANGE_TIMEOUT).await;

        cluster.nodes.restore(snapshot, RestoredDisks::All);
        // The next leader does not know what the node acknowledged, and so sends entries, not a snapshot.
        cluster.nodes.crash(leader, None);
        // The node searches its rows while they still list the copy as missing.
        cluster.isolate(node);
        drop_fetches();
        start_all(&cluster);
        seconds(30).await;
        cluster.net.clear_cuts();
        seconds(30).await;
        drop_requests(&cluster, |_, _| false);
        assert_on_every_disk(&cluster, &key).await;
    });
}

#[test]
fn restored_node_regains_replicas_that_it_received_after_the_snapshot() {
    run(5, async {
        let world = World::start(5, 1).await;
        world.fill(1).await;
        let (node, _) = (world.nodes.join(), world.nodes.join());
        until("it has started", || world.nodes.running(node).is_some()).await;
        assert!(world.node(node).replicas().is_empty());
        let snapshot = world.nodes.snapshot(node);
        world.until_all_lie_on(&[1, 2, 3]).await;
        seconds(3).await;
        world.nodes.restore(snapshot, RestoredDisks::All);
        world.nodes.start(node);
        world.until_all_lie_on(&[1, 2, 3]).await;
        seconds(8).await;
        // No leader can be elected without its vote.
        world.nodes.crash(1, None);
        seconds(3).await;
        world.all_is_there(&[2, 3], VALUES).await;
    });
}

#[test]
fn first_node_restored_to_when_it_was_alone_does_not_harm_the_others() {
    run(6, async {
        let world = World::start(6, 1).await;
        let snapshot = world.nodes.snapshot(1);
        let others = [world.nodes.join(), world.nodes.join()];
        world.until_all_lie_on(&[1, 2, 3]).await;
        world.fill(2).await;
        world.nodes.restore(snapshot, RestoredDisks::All);
        others.iter().for_each(|other| world.net.cut(*other, 1));
        world.nodes.start(1);
        seconds(3).await;
        world.net.clear_cuts();
        seconds(5).await;
        assert!(world.node(1).ready().is_err());
        world.all_is_there(&others, VALUES).await;
    });
}

#[test]
fn first_node_restored_to_when_it_had_learners_does_not_harm_them() {
    run(9, async {
        let world = World::start(9, 1).await;
        let drop_appends = |senders: &'static [u64]| {
            world.net.tap(move |sent| {
                match peer::Message::decode(sent.message.clone()).unwrap().content {
                    Some(Content::Request(peer::PeerRequest {
                        what: Some(peer_request::What::Append(_) | peer_request::What::Install(_)),
                        ..
                    })) if senders.contains(&sent.from) => Delivery::Held,
                    _ => Delivery::Normal,
                }
            });
        };
        drop_appends(&[1]);
        let others = [world.nodes.join(), world.nodes.join()];
        seconds(5).await;
        let snapshot = world.nodes.snapshot(1);
        drop_appends(&[]);
        world.until_all_lie_on(&[1, 2, 3]).await;
        world.fill(2).await;
        world.nodes.restore(snapshot, RestoredDisks::All);
        drop_appends(&[2, 3]);
        world.nodes.start(1);
        seconds(5).await;
        drop_appends(&[]);
        seconds(5).await;
        assert!(world.node(1).ready().is_err());
        world.all_is_there(&others, VALUES).await;
    });
}

#[test]
#[ignore = "slow"]
fn fragments_are_complete_whichever_disks_are_restored() {
    run(7, async {
        let mut limits = fixed_limits();
        // The repair must not depend on a periodic check.
        limits.packs.check_every = Duration::from_secs(86_400);
        limits.scrub_every = limits.packs.check_every;
        let cluster = ThreeNodes::with_drives(7, limits, 2).await;
        seconds(5).await;
        for disks in RestoredDisks::CHOICES {
            let (snapshot, key) = (cluster.nodes.snapshot(2), format!("{disks:?}"));
            cluster.put(1, &key, LARGE).await;
            drive_audit::flush(&cluster.nodes, 1).await.unwrap();
            cluster.nodes.restore(snapshot, disks);
            cluster.nodes.start(2);
            seconds(5).await;
            let demands = PackDemands::Complete { node_failures: 1 };
            drive_audit::settle(&cluster.nodes, demands).await.unwrap();
            assert_eq!(cluster.get(2, &key).await, content(LARGE));
        }
    });
}

#[test]
fn clone_is_rejected_and_the_original_can_restart() {
    run(8, async {
        let cluster = ThreeNodes::start(8).await;
        for node in 1..=3 {
            cluster
                .nodes
                .start_clone(cluster.nodes.snapshot(node))
                .await;
            assert_eq!(cluster.nodes.failed(), [""; 0]);
            cluster.put(node, "key", SMALL).await;
            cluster.nodes.crash(node, None);
            cluster.nodes.start(node);
            seconds(3).await;
            assert_eq!(cluster.get(node, "key").await, content(SMALL));
        }
    });
}

/// Its log names no voters to ask.
#[test]
fn founder_restored_to_an_empty_log_elects_no_stale_node() {
    run(10, async {
        let net = SimNet::new(10);
        let nodes = Nodes::new(10, 3, net.clone(), Trace::default());
        drop_replication_to(&net, 3);
        (1..=3).for_each(|node| nodes.start(node));
        seconds(3).await;
        let snapshot = nodes.snapshot(3);
        drop_between(&net, |_, _, _| false);
        let world = World::from_started(nodes, net).await;
        world.nodes.crash(2, None);
        seconds(3).await;
        world.fill(1).await;

        world.nodes.restore(snapshot, RestoredDisks::All);
        world.nodes.crash(1, None);
        drop_between(&world.net, |from, _, what| {
            from == 1 && matches!(what, peer_request::What::PreVote(_))
        });
        (1..=3).for_each(|node| world.nodes.start(node));
        seconds(10).await;
        assert_eq!(world.nodes.leader(1), None);
        drop_between(&world.net, |_, _, _| false);
        seconds(10).await;
        world.all_is_there(&[1, 2, 3], VALUES).await;
    });
}

#[test]
fn repair_does_not_overwrite_a_diverged_replica() {
    run(11, async {
        let cluster = ThreeNodes::start(11).await;
        let (intact, _) = forget_a_write(&cluster).await;
        cluster.node(intact).checkpoint_now().await.unwrap();
        cluster.isolate(intact);
        start_all(&cluster);
        seconds(9).await;
        let key = cluster.key_in(1, "new");
        for _ in 0..30 {
            cluster.put(intact % 3 + 1, &key, SMALL).await;
        }

        let digest = || cluster.node(intact).replicas()[1].digest;
        let before = digest();
        cluster.nodes.crash(intact, None);
        let disk = cluster.nodes.disk(intact);
        for spot in settled(spots(&disk)) {
            if spot.kind == SpotKind::RecordHead(Record::Vote) && spot.len > 0 {
                disk.flip_bit(&spot.path, spot.at, 2).unwrap();
            }
        }
        // Only the repair can reveal the divergence.
        drop_replication_to(&cluster.net, intact);
        cluster.net.clear_cuts();
        cluster.nodes.start(intact);
        seconds(20).await;
        let damage = cluster.node(intact).status().await.damage.join("\n");
        assert!(damage.contains("g1: the replica has diverged"), "{damage}");
        assert_eq!(digest(), before);
    });
}

#[test]
fn node_restored_to_when_it_was_a_learner_catches_up_and_votes() {
    run(12, async {
        let world = World::start(12, 1).await;
        drop_replication_to(&world.net, 2);
        let (node, _) = (world.nodes.join(), world.nodes.join());
        until("it has a replica", || {
            let running = world.nodes.running(node);
            running.is_some_and(|node| !node.replicas().is_empty())
        })
        .await;
        let snapshot = world.nodes.snapshot(node);
        drop_between(&world.net, |_, _, _| false);
        world.until_all_lie_on(&[1, 2, 3]).await;
        world.fill(1).await;
        world.nodes.restore(snapshot, RestoredDisks::All);
        world.nodes.start(node);
        world.until_all_lie_on(&[1, 2, 3]).await;
        seconds(15).await;
        // No leader can be elected without its vote.
        world.nodes.crash(1, None);
        seconds(3).await;
        world.all_is_there(&[2, 3], VALUES).await;
    });
}

/// If it resumed the promotion, it would no longer be guarded as the only voter.
#[test]
fn first_node_restored_to_when_it_had_admitted_learners_does_not_harm_them() {
    run(13, async {
        let world = World::start(13, 1).await;
        // A write outlasts a poll, so the snapshot cannot contain the joint membership.
        let mut slow = usual_latency();
        slow.write = (Duration::from_millis(5), Duration::from_millis(6));
        world.nodes.set_latency(1, slow);
        let others = [world.nodes.join(), world.nodes.join()];
        let admitted = [(1, Member), (2, Admitted), (3, Admitted)];
        let group = Poller::within(CHANGE_TIMEOUT)
            .every_ms(1)
            .until("a group has admitted both learners", || {
                let groups = world.node(1).members();
                let found = groups.iter().find(|(_, members)| **members == admitted);
                found
                    .map(|(group, _)| *group)
                    .ok_or_else(|| format!("{groups:?}"))
            })
            .await;
        let snapshot = world.nodes.snapshot(1);
        world.nodes.set_latency(1, usual_latency());
        world.until_all_lie_on(&[1, 2, 3]).await;
        world.fill(2).await;

        world.nodes.restore(snapshot, RestoredDisks::All);
        // Node 1 has its boot confirmed, but learns nothing about the other replicas.
        let (sender, replicated) = std::sync::mpsc::channel();
        world.net.tap(move |sent| {
            if sent.from != 1 && sent.to != 1 {
                return Delivery::Normal;
            }
            match peer::Message::decode(sent.message.clone()).unwrap().content {
                Some(Content::Request(request)) => match request.what {
                    Some(peer_request::What::Boot(_)) => Delivery::Normal,
                    Some(peer_request::What::Append(_) | peer_request::What::Install(_))
                        if sent.from == 1 =>
                    {
                        sender.send((request.group, sent.to)).unwrap();
                        Delivery::Held
                    }
                    _ => Delivery::Held,
                },
                Some(_) => Delivery::Normal,
                None => Delivery::Held,
            }
        });
        world.nodes.start(1);
        seconds(10).await;
        // It could not have elected itself if the snapshot had the joint membership.
        let replicas = world.node(1).replicas();
        assert!(replicas.iter().any(|one| one.group.0 == group && one.leads));
        let members = &world.node(1).members()[&group];
        assert!(members.iter().any(|(_, role)| *role == Admitted));
        assert_eq!(
            replicated.try_recv().ok(),
            None,
            "it replicated without a report"
        );

        // Only the reports can reveal that it is outdated.
        drop_between(&world.net, |from, to, what| {
            (from == 1 || to == 1) && !matches!(what, peer_request::What::Boot(_))
        });
        seconds(5).await;
        drop_between(&world.net, |_, _, _| false);
        seconds(5).await;
        let damage = world.node(1).status().await.damage.join("\n");
        let expected = format!("g{group}: the replica has diverged");
        assert!(damage.contains(&expected), "{damage}");
        world.all_is_there(&others, VALUES).await;
    });
}
