//! Damaged, full and stalled disks on one of three nodes: damage is found and repaired without a reader, and never served; a full or
//! stalled disk stops only its own node.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::time::Duration;

use minikv_core::env::clock;
use minikv_core::env::sim::{Fault, Latency, OpKind, Sim, SimDisk};
use minikv_core::kv::KvError;
use minikv_core::node::Limits;
use minikv_tests::client::Ledger;
use minikv_tests::cluster::nodes::usual_latency;
use minikv_tests::cluster::objects::content;
use minikv_tests::cluster::three_nodes::{LARGE, SMALL, ThreeNodes};
use minikv_tests::content::Piece;
use minikv_tests::model::{Name, Op};
use minikv_tests::observe;
use minikv_tests::on_disk::{Kind, Record, settled, spots};
use minikv_tests::phases;
use minikv_tests::world::{World, small_options};

/// Time for two passes of the scrubber, with repairs.
const SCRUBBED: Duration = Duration::from_secs(30);

/// Nobody reads the damaged contents, and `status` reports the repair.
#[test]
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
fn a_repair_survives_a_power_cut() {
    Sim::new(2).run(async {
        let world = ThreeNodes::start(2).await;
        world.put(1, "large", LARGE).await;
        world.put(1, "small", SMALL).await;
        world.settle(Duration::from_secs(20)).await;
        world.damage(2, LARGE);
        world.damage(2, SMALL);
        clock::sleep(SCRUBBED).await;
        let nothing = minikv_core::env::sim::Choice::None;
        world.nodes.crash(2, Some(&nothing));
        world.nodes.start(2);
        let runs = || world.nodes.running(2).is_some();
        world.until("node 2 runs", SCRUBBED, runs).await;
        assert_eq!(world.damaged(2).await, [""; 0]);
        world.settle(Duration::from_secs(20)).await;
    });
}

/// A leader sends a snapshot to a member that lags, and cannot read some payloads itself. The member gets them from the third one. As long as
/// that cannot be reached, a reader gets "unavailable", not "damaged".
#[test]
fn a_payload_missing_in_a_snapshot_is_read_from_another_member() {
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
            .until("node 3 took over a state", SCRUBBED, installed)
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
        // After a restart only the rows tell what is missing.
        clock::sleep(SCRUBBED).await;
        assert_eq!(world.damaged(3).await, [""; 0]);
        world.settle(SCRUBBED).await;
    });
}

/// The member installs a snapshot, and votes meanwhile.
#[test]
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
        for spot in spots(&disk).iter().filter(|spot| spot.kind == Kind::Run) {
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
fn damaged_rows_are_replaced_once_the_disk_allows_it() {
    Sim::new(5).run(async {
        let world = ThreeNodes::start(5).await;
        for number in 0..40 {
            world.put(1, &format!("key {number}"), SMALL).await;
        }
        world.node(2).checkpoint_now().await.unwrap();
        // Behind the checkpoint: a start applies these again.
        for number in 0..6 {
            world.put(1, &format!("key {number}"), SMALL + 10).await;
        }
        clock::sleep(Duration::from_secs(1)).await;
        world.nodes.crash(2, None);
        let disk = world.nodes.disk(2);
        for spot in spots(&disk).iter().filter(|spot| spot.kind == Kind::Run) {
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
            Kind::RecordHeader(Record::Vote),
            Kind::RecordHead(Record::Vote),
            Kind::RecordHead(Record::Entry),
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

/// A member that lost votes and entries takes no part when it starts. The leader repairs it, and afterwards the group can lose another
/// member.
#[test]
fn a_member_with_a_damaged_log_is_repaired_and_votes_again() {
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
fn a_repair_whose_checkpoint_is_gone_begins_again_at_once() {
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

/// Seed 8003766: a leader with a full disk asks while nobody hears it. Disks were slow, so an election timeout is seconds away.
#[test]
fn a_leader_asks_for_a_successor_until_one_leads() {
    Sim::new(7).run(async {
        let world = ThreeNodes::start(7).await;
        let leads = |node| world.node(node).replicas().iter().any(|copy| copy.leads);
        assert!(leads(1) && !leads(2));
        world.nodes.crash(3, None);
        let half_a_second = Duration::from_millis(500);
        world.nodes.disk(1).set_latency(Latency {
            sync: (half_a_second, half_a_second),
            ..usual_latency()
        });
        // Until the fast disk of node 3 is forgotten.
        for number in 0..30 {
            world.put(1, &format!("key {number}"), SMALL).await;
        }
        world.nodes.disk(1).set_latency(usual_latency());
        world.net.cut(1, 2);
        let fills = async {
            clock::sleep(half_a_second).await;
            world.nodes.fill(1, 64 << 10, Duration::from_secs(3));
            clock::sleep(Duration::from_secs(5)).await;
        };
        let unheard = clock::timeout(half_a_second, world.try_put(1, "unheard", SMALL));
        let (unheard, ()) = futures::join!(unheard, fills);
        assert!(unheard.is_err());
        world.net.clear_cuts();
        // The entry that reaches node 2 now lets its election timeout begin anew.
        let soon = Duration::from_secs(4);
        world.until("node 2 leads", soon, || !leads(1)).await;
        assert_eq!(world.get(2, "key 7").await, content(SMALL));
    });
}

/// Also if the full member is the leader, clients continue through all nodes.
#[test]
fn a_full_member_does_not_stop_the_group() {
    for full in 1..=3 {
        Sim::new(10 + full).run(async {
            let world = ThreeNodes::start(10 + full).await;
            world.put(1, "before", LARGE).await;
            world.nodes.fill(full, 64 << 10, Duration::from_secs(30));
            clock::sleep(Duration::from_secs(5)).await;
            for (number, node) in (1..=3).enumerate() {
                let (key, value) = (format!("during {number}"), LARGE + 5 * number as u64);
                world.put(node, &key, value).await;
                assert_eq!(world.get(4 - node, &key).await, content(value));
                world.put(node, &format!("small {number}"), SMALL).await;
            }
            clock::sleep(Duration::from_secs(30)).await;
            world.settle(Duration::from_secs(60)).await;
            assert_eq!(world.damaged(full).await, [""; 0]);
        });
    }
}

/// Small objects would use up the ballast of both, and then nothing could be deleted any more.
#[test]
fn two_full_members_refuse_writes_whoever_leads() {
    for with_room in 1..=3 {
        Sim::new(40 + with_room).run(async {
            let world = ThreeNodes::start(40 + with_room).await;
            world.put(1, "before", LARGE).await;
            for full in (1..=3).filter(|node| *node != with_room) {
                world.nodes.fill(full, 64 << 10, Duration::from_secs(20));
            }
            clock::sleep(Duration::from_secs(12)).await;
            for node in 1..=3 {
                for value in [SMALL, LARGE] {
                    let refused = world.try_put(node, "refused", value).await;
                    assert!(matches!(refused, Err(KvError::NoRoom(_))), "{refused:?}");
                }
                assert_eq!(world.get(node, "before").await, content(LARGE));
            }
            clock::sleep(Duration::from_secs(11)).await;
            world.put(with_room, "after", SMALL).await;
            world.settle(Duration::from_secs(60)).await;
        });
    }
}

/// It takes the entries that the others commit for as long as its ballast lasts, and acknowledges none after that.
#[test]
fn a_member_whose_ballast_is_used_up_catches_up_when_it_has_room() {
    Sim::new(50).run(async {
        let world = ThreeNodes::start(50).await;
        world.nodes.fill(3, 0, Duration::from_secs(3600));
        clock::sleep(Duration::from_secs(5)).await;
        let is_long_and_inline = |value: &u64| (1400..1520).contains(&content(*value).len());
        let value = (1..).find(is_long_and_inline).unwrap();
        let applied = async |node| {
            let groups = world.node(node).status().await.groups;
            groups.iter().map(|group| group.applied).sum::<u64>()
        };
        let mut count = 0;
        while applied(1).await < applied(3).await + 100 {
            count += 1;
            assert!(count < 3000, "it keeps up");
            world.put(1, &format!("k{count}"), value).await;
        }
        assert_eq!(world.get(3, &format!("k{count}")).await, content(value));
        world.nodes.end_disk_faults();
        let written = applied(1).await;
        clock::sleep(Duration::from_secs(15)).await;
        assert!(applied(3).await >= written);
        world.settle(Duration::from_secs(60)).await;
    });
}

/// A member's fsyncs hang for half a minute. Within seconds other members lead its groups, and reads and writes continue through them. The
/// writes of its own clients are refused at once, and what they read comes from the others. Afterwards it catches up.
#[test]
fn a_stalled_disk_stops_only_its_own_node() {
    for hung in 1..=3 {
        Sim::new(20 + hung).run(async {
            let world = ThreeNodes::start(20 + hung).await;
            world.put(1, "before", LARGE).await;
            let hangs = [(OpKind::Sync, 1_000_000, Fault::Hang)];
            world.nodes.fail_disk(hung, &hangs, Duration::from_secs(30));
            clock::sleep(Duration::from_secs(6)).await;
            let others: Vec<u64> = (1..=3).filter(|node| *node != hung).collect();
            for (number, node) in others.iter().enumerate() {
                let began = clock::now();
                let (key, value) = (format!("during {number}"), LARGE + 5 * number as u64);
                world.put(*node, &key, value).await;
                assert_eq!(world.get(others[1 - number], &key).await, content(value));
                assert!(clock::now() - began < Duration::from_secs(3));
            }
            let began = clock::now();
            let refused = world.try_put(hung, "refused", SMALL).await.unwrap_err();
            assert!(matches!(refused, KvError::Unavailable(_)), "{refused}");
            assert_eq!(world.get(hung, "before").await, content(LARGE));
            assert!(clock::now() - began < Duration::from_secs(1));
            assert!(world.node(hung).ready().is_err());
            clock::sleep(Duration::from_secs(35)).await;
            assert!(world.node(hung).ready().is_ok());
            assert_eq!(world.get(hung, "during 1").await, content(LARGE + 5));
            world.settle(Duration::from_secs(60)).await;
        });
    }
}

/// There is no copy to repair it from. A scrub reports the damage without a reader, and only that object is refused.
#[test]
fn a_single_node_reports_damage_and_never_serves_it() {
    let (disk, ledger) = (SimDisk::new(5), Ledger::default());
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
            spot.kind == Kind::RecordPayload(Record::Entry) && spot.len >= 2_000
        };
        let all = spots(&disk);
        let spot = all.iter().find(payload).unwrap();
        disk.flip_bit(&spot.path, spot.at + 7, 0).unwrap();
        assert_eq!(world.node.status().await.damage, [""; 0]);
        clock::sleep(Duration::from_secs(20)).await;
        let damage = world.node.status().await.damage;
        assert_eq!(damage.len(), 1, "{damage:?}");
        assert!(damage[0].ends_with("its bytes do not verify"), "{damage:?}");
        assert!(world.node.scrub_counts().found > 0);
        // A wrong answer is an error here.
        let known = world.client.ledger().lock().clone();
        let found = observe::read_damaged(world.client.kv(), &known).await;
        let refused = found.map_err(|broken| broken.to_string())?.refused;
        assert_eq!(refused.len(), 1, "{refused:?}");
        // Writing the object again ends the damage.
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
