//! Small objects that move from a crowded data directory to the drives.

use std::time::Duration;

use futures::TryStreamExt;
use futures::future::join;
use minikv_base::env::clock;
use minikv_cluster::kv::{KvError, Version, VersionSelector};
use minikv_sim::{MountHealth, PowerCut, run};
use minikv_tests::cluster::drive_audit::flush;
use minikv_tests::cluster::drives::{leave_free, path};
use minikv_tests::cluster::nodes::fixed_limits;
use minikv_tests::cluster::objects::put_bytes;
use minikv_tests::cluster::three_nodes::ThreeNodes;

use super::machine::{Machine, content, options};

const LEN: u64 = 30_000;

impl Machine {
    async fn with_small_objects(drives: usize, keys: usize) -> (Machine, Vec<u64>) {
        let machine = Machine::ready(options(drives)).await;
        let keys = machine.keys_of_one_shard(keys);
        for n in &keys {
            machine.put(*n, content(*n, LEN)).await.unwrap();
        }
        (machine, keys)
    }

    /// Returns once the payloads are gone.
    pub async fn move_small_objects(&self) {
        self.node.drives().move_small_objects().unwrap();
        clock::sleep(Duration::from_secs(5)).await;
    }

    async fn expect_small(&self, keys: impl IntoIterator<Item = u64>) {
        for n in keys {
            assert!(self.get(n).await.unwrap() == content(n, LEN), "object {n}");
        }
    }

    async fn version(&self, n: u64) -> Version {
        let (kv, key) = (self.node.kv(), n.to_string());
        let found = kv.head(&self.bucket, key.as_bytes(), &VersionSelector::Current);
        found.await.unwrap().unwrap()
    }
}

#[test]
fn small_objects_stay_in_a_data_directory_that_has_space() {
    run(1, async {
        let (machine, _) = Machine::with_small_objects(3, 4).await;
        machine.flush().await;
        clock::sleep(Duration::from_secs(30)).await;
        assert_eq!(machine.status().await.packs, 0);
    });
}

#[test]
fn moved_objects_survive_m_drives_and_free_their_packs_when_deleted() {
    run(2, async {
        let (machine, keys) = Machine::with_small_objects(6, 3).await;
        let before = machine.version(keys[0]).await;
        machine.move_small_objects().await;
        assert_eq!(machine.status().await.packed_bytes, 3 * LEN);
        assert_eq!(machine.node.status().await.log_live_bytes, 0);
        let after = machine.version(keys[0]).await;
        assert_eq!((after.id, after.new), (before.id, before.new));

        machine.set_health(&[1, 4], MountHealth::Failing);
        machine.expect_small(keys.clone()).await;
        machine.set_health(&[1, 4], MountHealth::Healthy);
        for n in keys {
            machine.delete(n).await;
        }
        machine.node.sweep_now().await.unwrap();
        clock::sleep(Duration::from_secs(30)).await;
        assert_eq!(machine.bytes_on_drives(), 0);
    });
}

#[test]
fn reader_follows_an_object_that_moved_after_its_lookup() {
    run(3, async {
        let (machine, keys) = Machine::with_small_objects(3, 1).await;
        let (kv, version) = (machine.node.kv(), machine.version(keys[0]).await);
        machine.move_small_objects().await;
        assert_eq!(machine.node.status().await.log_live_bytes, 0);
        let expected = content(keys[0], LEN);
        assert!(kv.inline_content(&version).await.unwrap() == Some(expected.clone()));
        let range: Vec<_> = kv.content(&version, 10..2000).try_collect().await.unwrap();
        assert!(range.concat() == expected[10..2000]);
    });
}

#[test]
fn write_during_a_move_is_not_undone() {
    run(4, async {
        let (machine, keys) = Machine::with_small_objects(3, 2).await;
        machine.set_health(&[0], MountHealth::Slow(Duration::from_millis(300)));
        let overwrite = async {
            clock::sleep(Duration::from_millis(700)).await;
            machine.put(keys[0], content(99, 100)).await.unwrap();
        };
        join(machine.move_small_objects(), overwrite).await;
        clock::sleep(Duration::from_secs(5)).await;
        assert_eq!(machine.status().await.packed_bytes, LEN);
        assert!(machine.get(keys[0]).await.unwrap() == content(99, 100));
        machine.expect_small([keys[1]]).await;
    });
}

#[test]
#[ignore = "slow"]
fn store_takes_several_times_the_size_of_its_data_directory() {
    run(6, async {
        let machine = Machine::ready(options(3)).await;
        leave_free(&machine.disks.root(), 12 << 20);
        let keys = 0..(40 << 20) / LEN;
        for n in keys.clone() {
            while let Err(error) = machine.put(n, content(n, LEN)).await {
                assert!(matches!(error, KvError::SlowDown(_)), "object {n}: {error}");
            }
        }
        machine.expect_small(keys).await;
        assert!(machine.status().await.packed_bytes > 28 << 20);
    });
}

#[test]
#[ignore = "slow"]
fn power_cut_at_any_step_of_a_move_loses_nothing() {
    run(7, async {
        let (machine, keys) = Machine::with_small_objects(3, 3).await;
        machine.disks.record_states();
        machine.move_small_objects().await;
        let states = machine.disks.take_states();
        machine.kill();
        assert!(states.len() > 20, "{}", states.len());
        for (seed, state) in (0..).zip(&states).step_by(states.len() / 12) {
            let disks = state.after_power_cut(|_, _| PowerCut::Random(seed));
            let machine = Machine::start(disks, options(3)).await.unwrap();
            machine.expect_small(keys.clone()).await;
            machine.settle().await;
            machine.expect_small(keys.clone()).await;
            machine.kill();
        }
    });
}

#[test]
#[ignore = "slow"]
fn leader_moves_small_objects_for_a_crowded_follower() {
    run(8, async {
        let cluster = ThreeNodes::with_drives(8, fixed_limits(), 1).await;
        clock::sleep(Duration::from_secs(6)).await;
        flush(&cluster.nodes, 1).await.unwrap();
        let (leader, [follower, _]) = cluster.roles(1);
        let (kv, scope) = cluster.nodes.access(leader).unwrap();
        let keys: Vec<String> = (0..200)
            .map(|n| cluster.key_in(1, &format!("k{n}")))
            .collect();
        let (bucket, written) = (cluster.bucket.clone(), keys.clone());
        let puts = scope.enter(async move {
            for (n, key) in (0..).zip(written) {
                put_bytes(&kv, &bucket, key.into(), content(n, 8000), "etag")
                    .await
                    .unwrap();
            }
        });
        puts.await.unwrap();
        leave_free(&cluster.nodes.disk(follower), 3 << 20);
        clock::sleep(Duration::from_secs(60)).await;
        assert!(cluster.node(follower).status().await.log_live_bytes < 800_000);
        cluster.nodes.drives(leader, |drives| drives.unplug(0));
        for (n, key) in (0..).zip(&keys) {
            assert!(
                cluster.get(follower, key).await == content(n, 8000),
                "{key}"
            );
        }
    });
}

#[test]
fn drives_that_share_the_data_directory_without_gain_take_no_small_objects() {
    run(9, async {
        let mut options = options(2);
        options.data_dir = path(0).join("minikv-data");
        let machine = Machine::ready(options).await;
        for n in 0..60 {
            machine.put(n, content(n, LEN)).await.unwrap();
        }
        leave_free(&machine.disks.disk(path(0)).unwrap(), 4 << 20);
        clock::sleep(Duration::from_secs(20)).await;
        assert_eq!(machine.status().await.packs, 0);
    });
}
