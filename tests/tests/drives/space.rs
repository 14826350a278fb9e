//! Drives that lack space, nodes that stay dead, and what the status says about them.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_node::drives::{DriveCondition, SchemeChoice};
use minikv_sim::{MountHealth, run};
use minikv_tests::cluster::drive_audit::{flush, heal_without_lost_drives, restore_if_all_failed};
use minikv_tests::cluster::drives::{empty_drive, leave_free, path};
use minikv_tests::cluster::nodes::fixed_limits;
use minikv_tests::cluster::objects;
use minikv_tests::cluster::three_nodes::{LARGE, ThreeNodes};

use super::machine::{Machine, content, options};

const OBJECT: u64 = 256 << 10;
const OBJECTS: u64 = 24;

/// Three drives, of which the first also holds the data directory. The objects are loose.
async fn sharing_a_drive() -> Machine {
    let mut options = options(3);
    options.data_dir = path(0).join("minikv-data");
    let machine = Machine::packed(options, 0..0).await;
    for n in 0..OBJECTS {
        machine.put(n, content(n, OBJECT)).await.unwrap();
    }
    machine
}

fn set_free(machine: &Machine, drive: usize, bytes: u64) {
    leave_free(&machine.disks.disk(path(drive)).unwrap(), bytes);
}

async fn assert_intact(machine: &Machine) {
    for n in 0..OBJECTS {
        assert!(machine.get(n).await.unwrap() == content(n, OBJECT));
    }
}

#[test]
#[ignore = "slow"]
fn work_without_space_waits_says_why_and_does_not_stop_writes() {
    for work in ["drain", "rebuild", "conversion"] {
        run(1, async move {
            let machine = sharing_a_drive().await;
            let drives = machine.node.drives();
            machine.flush().await;
            clock::sleep(Duration::from_secs(30)).await;
            set_free(&machine, 0, 4 << 20);
            for rejected in [drives.drain(3).await, drives.remove(3, false).await] {
                assert!(rejected.unwrap_err().to_string().contains("lack about"));
            }
            set_free(&machine, 0, 30 << 20);
            let copies = SchemeChoice::Fixed("1+2".parse().unwrap());
            match work {
                "drain" => drives.drain(3).await.unwrap(),
                "rebuild" => drives.remove(3, false).await.unwrap(),
                _ => drives.set_scheme(copies).await.unwrap(),
            }
            set_free(&machine, 0, 5 << 20);
            for _ in 0..40 {
                clock::sleep(Duration::from_secs(1)).await;
                machine.put(100, content(0, 12)).await.unwrap();
            }
            let overview = drives.overview().await.unwrap();
            let (status, obstacle) = (overview.status, overview.obstacle.unwrap());
            assert!(obstacle.starts_with(&format!("the {work}")), "{obstacle}");
            assert!(obstacle.contains("free space") && status.warnings.contains(&obstacle));
            assert_eq!(status.rebuilding_bytes, 0);
            assert!(status.drives.iter().all(|drive| drive.errors == 0));

            set_free(&machine, 0, 30 << 20);
            clock::sleep(Duration::from_secs(30)).await;
            assert_eq!(machine.status().await.converting_bytes, 0);
            assert_intact(&machine).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn loose_data_is_packed_onto_the_drive_that_it_has_filled() {
    run(2, async {
        let machine = sharing_a_drive().await;
        assert_eq!(machine.status().await.loose_bytes, OBJECTS * OBJECT);
        set_free(&machine, 0, 3 << 20);
        machine.flush().await;
        assert_intact(&machine).await;
    });
}

#[test]
fn status_names_the_single_data_directory_and_counts_a_shared_disk_once() {
    run(3, async {
        let mut options = options(2);
        options.drives.paths = vec![path(0).join("a"), path(0).join("b"), path(1)];
        let machine = Machine::packed(options, 0..1).await;
        (0..2).for_each(|drive| set_free(&machine, drive, 10 << 20));
        let status = machine.status().await;
        let free = status.drives.iter().map(|drive| drive.free.unwrap());
        assert_eq!(free.sum::<u64>(), 20 << 20);
        assert!(
            status
                .warnings
                .concat()
                .contains("one copy of the data directory")
        );
    });
}

#[test]
#[ignore = "slow"]
fn scrub_is_spread_over_its_period() {
    run(4, async {
        let mut options = options(3);
        options.limits.scrub_every = Duration::from_secs(400);
        let machine = Machine::packed(options, 0..60).await;
        let first_drive = || machine.node.drives().metrics().drives.swap_remove(0).1;
        for _ in 0..5 {
            let before = first_drive();
            clock::sleep(Duration::from_secs(100)).await;
            let read = first_drive().read_bytes - before.read_bytes;
            let percent = read * 100 / before.fragment_bytes;
            assert!((10..45).contains(&percent), "{percent}");
        }
    });
}

/// A cluster with a packed object `a`.
async fn packed_cluster(count: u64, drives: usize) -> ThreeNodes {
    let (mut limits, hour) = (fixed_limits(), Duration::from_secs(3600));
    (limits.scrub_every, limits.packs.check_every) = (hour, hour);
    let cluster = ThreeNodes::with_drives(count, limits, drives).await;
    for _ in 3..count {
        cluster.nodes.join();
        clock::sleep(Duration::from_secs(15)).await;
    }
    cluster.put(1, "a", LARGE).await;
    flush(&cluster.nodes, 1).await.unwrap();
    cluster
}

#[test]
#[ignore = "slow"]
fn packs_of_a_dead_node_heal_and_packing_continues() {
    for (count, drives) in [(4, 3), (5, 2)] {
        run(count, async move {
            let cluster = packed_cluster(count, drives).await;
            let nodes = &cluster.nodes;
            nodes.crash(2, None);
            heal_without_lost_drives(nodes, 1).await.unwrap();
            cluster.put(1, "b", LARGE).await;
            flush(nodes, 1).await.unwrap();
            for drive in 0..drives {
                nodes.drives(3, |drives| drives.set_health(drive, MountHealth::Failing));
            }
            for key in ["a", "b"] {
                assert_eq!(cluster.get(1, key).await, objects::content(LARGE));
            }
        });
    }
}

#[test]
#[ignore = "slow"]
fn cleanly_removed_node_leaves_no_trace_in_the_status() {
    run(6, async {
        let nodes = packed_cluster(4, 1).await.nodes;
        let overview = nodes.command(1, |node| async move {
            node.drain(4).await.unwrap();
            clock::sleep(Duration::from_secs(40)).await;
            node.remove(4, false).await.unwrap();
            node.erasure_overview().await.unwrap()
        });
        let status = overview.await.unwrap().status;
        let conditions = status.drives.iter().map(|drive| drive.condition);
        assert!(conditions.eq([DriveCondition::Online; 3]), "{status:#?}");
        assert_eq!((status.node_tolerance, status.warnings.len()), (1, 0));
    });
}

/// The fragments would have to share two nodes, and so would not survive the loss of one.
#[test]
#[ignore = "slow"]
fn drain_waits_until_a_remaining_node_has_a_drive_again() {
    run(7, async {
        let cluster = packed_cluster(4, 2).await;
        let nodes = &cluster.nodes;
        let scheme = SchemeChoice::Fixed("2+1".parse().unwrap());
        let set = nodes.command(1, move |node| async move {
            node.drives().set_scheme(scheme).await
        });
        set.await.unwrap().unwrap();
        for drive in 0..2 {
            nodes.drives(2, |drives| drives.swap(drive, empty_drive(drive as u64)));
        }
        heal_without_lost_drives(nodes, 1).await.unwrap();
        let removed = nodes.command(2, |node| async move {
            node.drain(4).await.unwrap();
            clock::sleep(Duration::from_secs(120)).await;
            let error = node.remove(4, false).await.unwrap_err().to_string();
            assert!(error.contains("still holds fragments"), "{error}");
            let overview = node.erasure_overview().await.unwrap();
            assert!(overview.obstacle.is_some(), "{:#?}", overview.status);

            assert!(restore_if_all_failed(&node).await.unwrap());
            clock::sleep(Duration::from_secs(60)).await;
            node.remove(4, false).await
        });
        removed.await.unwrap().unwrap();
        assert_eq!(cluster.get(1, "a").await, objects::content(LARGE));
    });
}
