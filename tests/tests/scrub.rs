//! Damage on one of three nodes is found and repaired without a reader, and never served.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_cluster::kv::KvError;
use minikv_node::Limits;
use minikv_sim::{Fault, OpKind, Sim, SimDisk};
use minikv_tests::client::SharedOracle;
use minikv_tests::cluster::nodes::usual_latency;
use minikv_tests::cluster::objects::content;
use minikv_tests::cluster::three_nodes::{LARGE, SMALL, ThreeNodes};
use minikv_tests::content::Piece;
use minikv_tests::model::{Name, Op};
use minikv_tests::on_disk::{Record, SpotKind, settled, spots};
use minikv_tests::world::{World, small_options};
use minikv_tests::{observe, phases};

/// Time for two passes of the scrubber, with repairs.
const SCRUBBED: Duration = Duration::from_secs(30);

/// The damaged contents are never read, and `status` reports the repair.
#[test]
#[ignore = "slow"]
fn damage_on_one_member_is_repaired_without_a_reader() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        world.put(1, "large", LARGE).await;
        world.put(1, "small", SMALL).await;
        world.settle(Duration::from_secs(20)).await;
        assert!(world.damage(2, LARGE) + world.damage(2, SMALL) > 3);
        assert!(!world.damaged(2).await.is_empty());
        clock::sleep(SCRUBBED).await;
        assert_eq!(world.damaged(2).await, [""; 0]);
        let counts = world.node(2).scrub_counts();
        assert!(counts.found > 3 && counts.repaired > 3, "{counts:?}");
        let status = world.node(2).status().await;
        assert_eq!(status.damage, [""; 0]);
        let said = |line: &String| line.ends_with("written again from another member");
        assert!(status.repaired.iter().any(said), "{:?}", status.repaired);
        world.settle(Duration::from_secs(20)).await;
    });
}

/// The restarted node finds the repaired copy, not the damaged one.
#[test]
#[ignore = "slow"]
fn repair_survives_a_power_cut() {
    Sim::new(2).run(async {
        let world = ThreeNodes::start(2).await;
        world.put(1, "large", LARGE).await;
        world.put(1, "small", SMALL).await;
        world.settle(Duration::from_secs(20)).await;
        world.damage(2, LARGE);
        world.damage(2, SMALL);
        clock::sleep(SCRUBBED).await;
        let nothing = minikv_sim::PowerCut::None;
        world.nodes.crash(2, Some(&nothing));
        world.nodes.start(2);
        let runs = || world.nodes.running(2).is_some();
        world.until("node 2 runs", SCRUBBED, runs).await;
        assert_eq!(world.damaged(2).await, [""; 0]);
        world.settle(Duration::from_secs(20)).await;
    });
}

/// A leader sends a snapshot to a lagging member, but cannot read some payloads itself. The member
/// gets them from the third member. While that one is unreachable, a reader gets "unavailable", not
/// "damaged".
#[test]
#[ignore = "slow"]
fn payload_missing_from_a_snapshot_is_read_from_another_member() {
    const KEYS: std::ops::Range<u64> = 4_001..4_005;
    Sim::new(8).run(async {
        let world = ThreeNodes::start(8).await;
        let key = |value: u64| format!("key-{value}");
        let cut_from_3 = |node| {
            world.net.cut(node, 3);
            world.net.cut(3, node);
        };
        [1, 2].iter().copied().for_each(cut_from_3);
        let leads = || (0..=2).all(|group| world.nodes.leader(group).is_some_and(|node| node < 3));
        world.until("the others lead", SCRUBBED, leads).await;
        for value in KEYS {
            world.put(1, &key(value), value).await;
        }
        for value in 5_000..5_400 {
            world
                .put(
                    1 + value % 2,
                    &format!("other-{}", value % 40),
                    value / 5 * 5 + 1,
                )
                .await;
        }
        let leader = world.nodes.leader(1).unwrap();
        for value in KEYS {
            world.damage(leader, value);
        }
        world.net.clear_cuts();
        // The leader cannot get them from the third member either.
        cut_from_3(3 - leader);
        world.net.cut(1, 2);
        world.net.cut(2, 1);
        let installed = || {
            let copies = world.node(3).replicas().into_iter();
            copies
                .filter(|copy| copy.group.0 > 0)
                .any(|copy| copy.installs > 0)
        };
        world
            .until("node 3 installed a snapshot", SCRUBBED, installed)
            .await;
        let damage = world.node(3).status().await.damage;
        assert!(
            damage.iter().any(|line| line.contains("at its leader")),
            "{damage:?}"
        );
        let mut told_to_wait = 0;
        for value in KEYS {
            match world.try_get(3, &key(value)).await {
                Ok(bytes) => assert_eq!(bytes, content(value)),
                Err(KvError::Unavailable(_)) => told_to_wait += 1,
                Err(error) => panic!("{value}: {error}"),
            }
        }
        assert!(told_to_wait > 0);
        world.net.clear_cuts();
        for value in KEYS {
            assert_eq!(world.get(3, &key(value)).await, content(value));
        }
        // After a restart, only the rows show what is missing.
        clock::sleep(SCRUBBED).await;
        assert_eq!(world.damaged(3).await, [""; 0]);
        world.settle(SCRUBBED).await;
    });
}

/// The member installs a snapshot, and keeps voting in the meantime.
#[test]
#[ignore = "slow"]
fn rows_damaged_in_both_copies_come_from_another_member() {
    Sim::new(3).run(async {
        let world = ThreeNodes::start(3).await;
        for number in 0..40 {
            world
                .put(1, &format!("key {number}"), SMALL + 10 * number)
                .await;
        }
        world.node(2).checkpoint_now().await.unwrap();
        let disk = world.nodes.disk(2);
        let mut rotten = 0;
        for spot in spots(&disk)
            .iter()
            .filter(|spot| spot.kind == SpotKind::Run)
        {
            if !spot.path.to_string_lossy().contains("/groups/") {
                continue;
            }
            let twin = format!("{}.twin", spot.path.display());
            disk.flip_bit(&spot.path, 40, 1).unwrap();
            disk.flip_bit(Path::new(&twin), 40, 1).unwrap();
            rotten += 1;
        }
        assert!(rotten > 0);
        clock::sleep(SCRUBBED).await;
        let status = world.node(2).status().await;
        assert_eq!(status.damage, [""; 0]);
        assert!(
            world
                .node(2)
                .replicas()
                .iter()
                .any(|copy| copy.installs > 0)
        );
        for number in [0, 7, 39] {
            let read = world.get(2, &format!("key {number}")).await;
            assert_eq!(read, content(SMALL + 10 * number));
        }
        world.put(2, "after", SMALL).await;
    });
}

/// The member needs the damaged rows to apply committed entries, and for a while its disk fails whenever it switches to a snapshot.
#[test]
#[ignore = "slow"]
fn damaged_rows_are_replaced_once_the_disk_allows_it() {
    Sim::new(5).run(async {
        let world = ThreeNodes::start(5).await;
        for number in 0..40 {
            world.put(1, &format!("key {number}"), SMALL).await;
        }
        world.node(2).checkpoint_now().await.unwrap();
        // These come after the checkpoint, so a restart applies them again.
        for number in 0..6 {
            world.put(1, &format!("key {number}"), SMALL + 10).await;
        }
        clock::sleep(Duration::from_secs(1)).await;
        world.nodes.crash(2, None);
        let disk = world.nodes.disk(2);
        for spot in spots(&disk)
            .iter()
            .filter(|spot| spot.kind == SpotKind::Run)
        {
            if spot.path.to_string_lossy().contains("/groups/") && spot.len > 0 {
                let twin = format!("{}.twin", spot.path.display());
                disk.flip_bit(&spot.path, spot.at, 1).unwrap();
                disk.flip_bit(Path::new(&twin), spot.at, 1).unwrap();
            }
        }
        world.nodes.start(2);
        clock::sleep(Duration::from_millis(200)).await;
        let disk = world.nodes.disk(2);
        disk.fail_rate(OpKind::Rename, 1_000_000, Fault::Eio);
        clock::sleep(Duration::from_secs(8)).await;
        disk.clear_faults();
        let is_whole = || {
            let node = world.nodes.running(2);
            node.is_some_and(|node| {
                node.ready().is_ok() && node.replicas().iter().any(|copy| copy.installs > 0)
            })
        };
        world.until("node 2 takes part", SCRUBBED, is_whole).await;
        for number in [0, 7, 39] {
            let len = if number < 6 { SMALL + 10 } else { SMALL };
            assert_eq!(world.get(2, &format!("key {number}")).await, content(len));
        }
    });
}

/// Stores 30 keys, damages the votes and entries of node 2, and starts it again.
async fn restart_with_a_damaged_log(world: &ThreeNodes) {
    for number in 0..30 {
        world
            .put(1, &format!("key {number}"), SMALL + 10 * number)
            .await;
    }
    clock::sleep(Duration::from_secs(1)).await;
    world.nodes.crash(2, None);
    let disk = world.nodes.disk(2);
    let mut rotten = 0;
    for spot in settled(spots(&disk)) {
        let of_log = [
            SpotKind::RecordHeader(Record::Vote),
            SpotKind::RecordHead(Record::Vote),
            SpotKind::RecordHead(Record::Entry),
        ];
        if of_log.contains(&spot.kind) && spot.len > 0 {
            disk.flip_bit(&spot.path, spot.at, 2).unwrap();
            rotten += 1;
        }
    }
    assert!(rotten > 10, "{rotten}");
    world.nodes.start(2);
    let runs = || world.nodes.running(2).is_some();
    world.until("node 2 runs", SCRUBBED, runs).await;
    assert!(world.node(2).ready().is_err(), "it knows what it lost");
}

/// A member that lost votes and entries does not participate when it starts. The leader repairs it,
/// and afterwards the group can lose another member.
#[test]
#[ignore = "slow"]
fn member_with_a_damaged_log_is_repaired_and_votes_again() {
    Sim::new(4).run(async {
        let world = ThreeNodes::start(4).await;
        restart_with_a_damaged_log(&world).await;
        let ready = || world.node(2).ready().is_ok();
        world.until("node 2 takes part", SCRUBBED, ready).await;
        assert!(
            world
                .node(2)
                .replicas()
                .iter()
                .any(|copy| copy.installs > 0)
        );
        // Now the group needs it.
        world.nodes.crash(3, None);
        clock::sleep(Duration::from_secs(3)).await;
        world.put(2, "after", SMALL).await;
        for number in [0, 13, 29] {
            let read = world.get(2, &format!("key {number}")).await;
            assert_eq!(read, content(SMALL + 10 * number));
        }
        // The repair survives a restart.
        world.nodes.crash(2, None);
        world.nodes.start(2);
        let runs = || world.nodes.running(2).is_some();
        world.until("node 2 runs", SCRUBBED, runs).await;
        world.until("node 2 takes part", SCRUBBED, ready).await;
        assert_eq!(world.get(2, "after").await, content(SMALL));
    });
}

/// Seed 8002968: the member's disk hung for longer than a leader keeps the checkpoint that it has offered.
#[test]
#[ignore = "slow"]
fn repair_restarts_immediately_if_its_checkpoint_is_gone() {
    Sim::new(4).run(async {
        let world = ThreeNodes::start(4).await;
        restart_with_a_damaged_log(&world).await;
        // Boots are confirmed by now, and the repair has not begun.
        clock::sleep(Duration::from_millis(200)).await;
        let stall = Duration::from_secs(15);
        let hangs = [OpKind::Sync, OpKind::SyncDir].map(|kind| (kind, 1_000_000, Fault::Hang));
        world.nodes.fail_disk(2, &hangs, stall);
        clock::sleep(stall).await;
        let ready = || world.node(2).ready().is_ok();
        assert!(!ready());
        let soon = Duration::from_secs(4);
        world.until("node 2 takes part", soon, ready).await;
    });
}

/// No other copy exists for a repair. A scrub reports the damage without a reader, and only that
/// object is rejected.
#[test]
fn single_node_reports_damage_and_never_serves_it() {
    let (disk, ledger) = (SimDisk::new(5), SharedOracle::default());
    disk.set_capacity(1 << 30);
    let mut options = small_options();
    options.limits = Limits {
        scrub_every: Duration::from_secs(10),
        ..options.limits
    };
    phases::simulate(5, async {
        disk.set_latency(usual_latency());
        let world = World::start(&disk, &options, ledger).await.unwrap();
        world.client.create_bucket("b", false).await.unwrap();
        for (number, key) in ["one", "two"].into_iter().enumerate() {
            let put = Op::Put(Piece::new(number as u64 + 1, 2_000).into());
            world.client.run(&Name::new("b", key), put).await.unwrap();
        }
        // So that the log purges the entries, and keeps only their contents.
        world.node.checkpoint_now().await.unwrap();
        clock::sleep(Duration::from_secs(1)).await;
        let payload = |spot: &&minikv_tests::on_disk::Spot| {
            spot.kind == SpotKind::RecordPayload(Record::Entry) && spot.len >= 2_000
        };
        let all = spots(&disk);
        let spot = all.iter().find(payload).unwrap();
        disk.flip_bit(&spot.path, spot.at + 7, 0).unwrap();
        assert_eq!(world.node.status().await.damage, [""; 0]);
        clock::sleep(Duration::from_secs(20)).await;
        let damage = world.node.status().await.damage;
        assert_eq!(damage.len(), 1, "{damage:?}");
        assert!(damage[0].ends_with("data checksum mismatch"), "{damage:?}");
        assert!(world.node.scrub_counts().found > 0);
        // A wrong response is an error here.
        let known = world.client.ledger().lock().clone();
        let found = observe::read_damaged(world.client.kv(), &known).await;
        let refused = found.map_err(|broken| broken.to_string())?.refused;
        assert_eq!(refused.len(), 1, "{refused:?}");
        // Overwriting the object clears the damage.
        for (number, key) in ["one", "two"].into_iter().enumerate() {
            let put = Op::Put(Piece::new(number as u64 + 7, 2_000).into());
            world.client.run(&Name::new("b", key), put).await.unwrap();
        }
        clock::sleep(Duration::from_secs(20)).await;
        assert_eq!(world.node.status().await.damage, [""; 0]);
        Ok(())
    })
    .unwrap();
}

/// A member that lost its vote may have voted in terms after the leader's. It must never vote in one of them again.
#[test]
fn member_that_lost_its_vote_continues_in_an_unused_term() {
    Sim::new(4).run(async {
        let world = ThreeNodes::start(4).await;
        restart_with_a_damaged_log(&world).await;
        let before = world.node(1).replicas();
        let ready = || world.node(2).ready().is_ok();
        world.until("node 2 is ready", SCRUBBED, ready).await;
        let after = world.node(2).replicas();
        let pairs = before.iter().zip(&after);
        let repaired: Vec<_> = pairs.filter(|(_, after)| after.installs > 0).collect();
        assert!(!repaired.is_empty());
        for (before, after) in repaired {
            // More elections than it can have missed.
            assert!(after.term > before.term + 1_000, "{before:?}, {after:?}");
        }
    });
}
