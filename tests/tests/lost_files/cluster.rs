//! One member of three loses a file.

use std::path::{Path, PathBuf};
use std::time::Duration;

use minikv_base::env::clock;
use minikv_sim::{Fault, OpKind, PowerCut, Sim, SimDisk};
use minikv_tests::Poller;
use minikv_tests::cluster::objects::content;
use minikv_tests::cluster::three_nodes::{LARGE, SMALL, ThreeNodes};
use minikv_tests::lost_files::{Loss, all_losses, lose, used_segments};

const TIMEOUT: Duration = Duration::from_secs(60);
const KEYS: u64 = 8;

fn value(number: u64) -> u64 {
    [SMALL, LARGE][number as usize % 2] + 10 * number
}

async fn put_all(world: &ThreeNodes, prefix: &str) {
    for number in 0..KEYS {
        world
            .put(1, &format!("{prefix}-{number}"), value(number))
            .await;
    }
}

async fn assert_all_readable(world: &ThreeNodes, node: u64, prefix: &str) {
    for number in 0..KEYS {
        let read = world.get(node, &format!("{prefix}-{number}")).await;
        assert_eq!(read, content(value(number)));
    }
}

async fn wait_until_ready(world: &ThreeNodes, node: u64) {
    let is_ready = || {
        world
            .nodes
            .running(node)
            .is_some_and(|it| it.ready().is_ok())
    };
    world
        .until(&format!("node {node} is ready"), TIMEOUT, is_ready)
        .await;
}

/// Node 2 has every object on its own disk, and reports no damage.
async fn assert_node_2_is_repaired(world: &ThreeNodes) {
    wait_until_ready(world, 2).await;
    Poller::within(TIMEOUT)
        .every_ms(2000)
        .until_async("node 2 is repaired", || async {
            let mut left = world.node(2).status().await.damage;
            left.append(&mut world.damaged(2).await);
            if left.is_empty() {
                return Ok(());
            }
            Err(format!("{left:?}"))
        })
        .await;
}

/// Only nodes 1 and 2 have the newest writes. Node 2 then loses a file and connects to node 3
/// first. Together they must not elect a leader that lacks those writes. Returns `false` if
/// `choose` finds nothing to lose.
fn lose_on_one_of_two_holders(
    is_stopped_cleanly: bool,
    choose: impl FnOnce(&SimDisk) -> Option<(PathBuf, Loss)>,
) -> bool {
    let scenario = async {
        let world = ThreeNodes::start(1).await;
        put_all(&world, "old").await;
        world.node(2).checkpoint_now().await.unwrap();
        world.nodes.crash(3, None);
        clock::sleep(Duration::from_secs(3)).await;
        put_all(&world, "new").await;
        world.nodes.crash(1, None);
        if is_stopped_cleanly {
            world.node(2).shutdown(Duration::from_secs(1)).await;
        }
        world.nodes.crash(2, None);
        let disk = world.nodes.disk(2);
        let Some((path, loss)) = choose(&disk) else {
            return false;
        };
        println!("{} {loss:?}", path.display());
        lose(&disk, &path, loss).await.unwrap();
        world.nodes.start(2);
        world.nodes.start(3);
        clock::sleep(Duration::from_secs(6)).await;
        world.nodes.start(1);
        wait_until_ready(&world, 1).await;
        wait_until_ready(&world, 3).await;
        clock::sleep(Duration::from_secs(6)).await;
        assert_all_readable(&world, 1, "new").await;
        match world.nodes.failed().first() {
            // A member without its rows or its location index must be replaced.
            Some(why) => {
                let is_store = ["/data/groups", "/data/places"].map(|dir| path.starts_with(dir));
                assert!(is_store.contains(&true) && why.contains("missing"), "{why}");
            }
            None => {
                assert_node_2_is_repaired(&world).await;
                world.nodes.crash(1, None);
                clock::sleep(Duration::from_secs(3)).await;
                world.put(2, "after", SMALL).await;
                assert_all_readable(&world, 2, "old").await;
                assert_all_readable(&world, 2, "new").await;
            }
        }
        true
    };
    Sim::new(1).run(scenario).0
}

#[test]
#[ignore = "slow"]
fn lost_meta_segment_cannot_elect_a_leader_that_lacks_writes() {
    for loss in [Loss::Removed, Loss::EndCut] {
        let newest = |disk: &SimDisk| Some((used_segments(disk, "meta").pop()?, loss));
        assert!(lose_on_one_of_two_holders(false, newest));
    }
}

#[test]
#[ignore = "slow"]
fn member_without_its_log_directory_is_repaired() {
    let log = |_: &SimDisk| Some((Path::new("/data/log").to_owned(), Loss::Removed));
    assert!(lose_on_one_of_two_holders(false, log));
}

fn enumerate(is_stopped_cleanly: bool) {
    let nth = |n| move |disk: &SimDisk| all_losses(disk).into_iter().nth(n);
    let cases = (0..).take_while(|n| lose_on_one_of_two_holders(is_stopped_cleanly, nth(*n)));
    assert!(cases.count() > 100);
}

#[test]
#[ignore = "slow"]
fn every_lost_file_after_a_kill_is_repaired_or_prevents_startup() {
    enumerate(false);
}

#[test]
#[ignore = "slow"]
fn every_lost_file_after_a_clean_stop_is_repaired_or_prevents_startup() {
    enumerate(true);
}

#[test]
fn blob_segment_truncated_at_runtime_is_repaired_from_other_members() {
    Sim::new(2).run(async {
        let world = ThreeNodes::start(2).await;
        while used_segments(&world.nodes.disk(2), "blob").len() < 3 {
            put_all(&world, &format!("at-{}", clock::wall_ms())).await;
        }
        let disk = world.nodes.disk(2);
        let oldest = used_segments(&disk, "blob").remove(0);
        lose(&disk, &oldest, Loss::Halved).await.unwrap();
        let line = format!(
            "log/blob-0000000001.seg is truncated to {} bytes",
            128 << 10
        );
        assert_eq!(
            world.node(2).status().await.damage,
            std::slice::from_ref(&line)
        );
        assert_node_2_is_repaired(&world).await;
        let repaired = world.node(2).status().await.repaired;
        assert!(
            repaired.len() == 1 && repaired[0].starts_with(&line),
            "{repaired:?}"
        );
    });
}

/// The follower's disk reports fsyncs that it does not perform, so the follower cannot know what it
/// has lost.
#[test]
#[ignore = "slow"]
fn leader_detects_and_repairs_a_follower_whose_log_went_backward() {
    Sim::new(3).run(async {
        let world = ThreeNodes::start(3).await;
        // Node 2 must follow in every group, so that the leaders outlive it.
        world.nodes.crash(2, None);
        clock::sleep(Duration::from_secs(3)).await;
        world.nodes.start(2);
        wait_until_ready(&world, 2).await;
        clock::sleep(Duration::from_secs(1)).await;
        (world.nodes.disk(2)).fail_rate(OpKind::Sync, 1_000_000, Fault::Lost);
        world.put(1, "key", SMALL).await;
        clock::sleep(Duration::from_millis(200)).await;
        world.nodes.crash(2, Some(&PowerCut::None));
        world.nodes.start(2);
        clock::sleep(Duration::from_secs(10)).await;
        assert_node_2_is_repaired(&world).await;
        let repaired = world.node(2).status().await.repaired;
        assert!(
            repaired
                .iter()
                .any(|line| line.contains("its log was damaged")),
            "{repaired:?}"
        );
        world.nodes.crash(1, None);
        clock::sleep(Duration::from_secs(3)).await;
        assert_eq!(world.get(2, "key").await, content(SMALL));
        world.put(2, "after", SMALL).await;
    });
}
