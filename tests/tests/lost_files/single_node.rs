//! A node without peers.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::env::disk::Disk;
use minikv_node::{Node, RecoverError, Recovery, Upkeep, UpkeepReport, recover_all};
use minikv_sim::{PowerCut, SimDisk};
use minikv_tests::client::SharedOracle;
use minikv_tests::content::Piece;
use minikv_tests::damaged::run_on_damaged;
use minikv_tests::lost_files::{Loss, all_losses, lose, used_segments};
use minikv_tests::model::{Name, Op};
use minikv_tests::phases::{self, PreparedStore};
use minikv_tests::steps::Shape;
use minikv_tests::world::{World, small_options};

fn in_simulation(work: impl Future<Output = ()>) {
    let work = async {
        work.await;
        Ok(())
    };
    phases::simulate(1, work).unwrap();
}

async fn start(disk: &SimDisk, ledger: &SharedOracle) -> World {
    let started = World::start(disk, &small_options(), ledger.clone()).await;
    started.unwrap()
}

/// Writes an object that takes a quarter of a blob segment.
async fn put_large(world: &World, number: u64) {
    let put = Op::Put(Piece::new(70_000 + number, 60_000).into());
    let name = Name::new("b", format!("large-{number}"));
    world.client.run(&name, put).await.unwrap();
}

/// An aged store with several segments in each stream, killed or stopped cleanly.
fn store(is_stopped_cleanly: bool) -> PreparedStore {
    let (disk, ledger) = PreparedStore::aged().unwrap().copy();
    in_simulation(async {
        let world = start(&disk, &ledger).await;
        for number in 0..10 {
            put_large(&world, number).await;
            let put = Op::Put(Piece::new(71_000 + number, 30_000).into());
            let name = Name::new("b", format!("small-{number}"));
            world.client.run(&name, put).await.unwrap();
        }
        if is_stopped_cleanly {
            world.node.shutdown(Duration::from_secs(10)).await;
        }
    });
    PreparedStore::of(&disk, &ledger)
}

fn with_loss(store: &PreparedStore, path: &Path, loss: Loss) -> (SimDisk, SharedOracle) {
    let (disk, ledger) = store.copy();
    in_simulation(async { lose(&disk, path, loss).await.unwrap() });
    (disk, ledger)
}

fn recover(disk: &SimDisk, accept: bool) -> Result<Vec<Recovery>, RecoverError> {
    let mut result = None;
    in_simulation(async { result = Some(recover_all(disk.env(), small_options(), accept).await) });
    result.unwrap()
}

async fn verify(node: &Arc<Node>, how: Upkeep) -> UpkeepReport {
    node.begin_upkeep(how);
    while node.upkeep(how).unwrap().running {
        clock::sleep(Duration::from_millis(100)).await;
    }
    node.upkeep(how).unwrap()
}

/// Asserts that the store starts, stays ready across a restart, and accepts writes.
fn assert_usable(disk: &SimDisk, case: &str) {
    let mut disk = disk.after_kill();
    for number in 100..102 {
        in_simulation(async {
            let started = World::start(&disk, &small_options(), SharedOracle::default()).await;
            let world = started.unwrap_or_else(|error| panic!("{case}: {error}"));
            assert_eq!(world.node.ready(), Ok(()), "{case}");
            world.client.create_bucket("b", false).await.unwrap();
            put_large(&world, number).await;
        });
        disk = disk.after_power_cut(&PowerCut::None);
    }
}

fn enumerate(store: &PreparedStore) {
    let (mut complete, mut reported, mut recovered) = (0, 0, 0);
    for (path, loss) in all_losses(&store.copy().0) {
        let case = format!("{} {loss:?}", path.display());
        let (disk, ledger) = with_loss(store, &path, loss);
        // A wrong response, a panic or a hang is an error here.
        let outcome =
            run_on_damaged(&disk, &ledger).unwrap_or_else(|what| panic!("{case}: {what}"));
        match &outcome.stopped {
            Some(why) if why.contains("minikv recover") => match recover(&disk, true) {
                Ok(_) => {
                    assert_usable(&disk, &case);
                    recovered += 1;
                }
                Err(RecoverError::NothingLeft { .. }) => {}
                Err(error) => panic!("{case}: {error}"),
            },
            Some(why) => assert!(
                !case.contains(".seg") && why.contains("missing"),
                "{case}: {why}"
            ),
            None if outcome.serves_everything() => complete += 1,
            None => {
                let name = path.file_name().unwrap().to_str().unwrap();
                let lines = outcome.damage.iter().filter(|line| line.contains(name));
                assert_eq!(lines.count(), 1, "{case}: {outcome:?}");
                assert_eq!(outcome.write, None, "{case}");
                reported += 1;
            }
        }
    }
    assert!(
        complete > 40 && reported > 4 && recovered > 2,
        "{complete}, {reported}, {recovered}"
    );
}

#[test]
#[ignore = "slow"]
fn every_lost_file_after_a_kill_leaves_complete_data_or_an_explicit_error() {
    enumerate(&store(false));
}

#[test]
#[ignore = "slow"]
fn every_lost_file_after_a_clean_stop_leaves_complete_data_or_an_explicit_error() {
    enumerate(&store(true));
}

/// Neither the failed start nor `recover` without `--accept-loss` makes the loss permanent.
#[test]
fn lost_meta_segment_can_be_restored() {
    let store = store(false);
    let (original, _) = store.copy();
    let newest = used_segments(&original, "meta").pop().unwrap();
    let (disk, ledger) = with_loss(&store, &newest, Loss::Removed);
    let name = newest.file_name().unwrap().to_str().unwrap();
    let why = run_on_damaged(&disk, &ledger).unwrap().stopped.unwrap();
    assert!(why.contains(&format!("log/{name} is missing")), "{why}");
    for group in recover(&disk, false).unwrap() {
        assert!(group.more_may_be_lost && !group.accepted, "{group:?}");
        assert_eq!(group.lost_segments, [format!("log/{name} is missing")]);
    }
    disk.plant(&newest, &original.contents(&newest).unwrap())
        .unwrap();
    phases::recover(&disk, &ledger, Shape::ONE_GROUP).unwrap();
}

/// A store from a version without the manifest, or one that has lost the manifest too.
#[test]
fn lost_newest_segment_is_detected_without_a_manifest() {
    let store = store(false);
    let newest = used_segments(&store.copy().0, "meta").pop().unwrap();
    let (disk, ledger) = with_loss(&store, &newest, Loss::Removed);
    for name in ["/data/log.manifest", "/data/log.manifest.twin"] {
        disk.remove(Path::new(name)).unwrap();
    }
    let why = run_on_damaged(&disk, &ledger).unwrap().stopped.unwrap();
    assert!(why.contains("is missing"), "{why}");
}

/// After a crash anywhere in `recover --accept-loss`, the store does not serve as if nothing were lost until the command has
/// succeeded.
#[test]
#[ignore = "slow"]
fn accepting_a_lost_segment_may_crash_anywhere() {
    let store = store(false);
    let newest = used_segments(&store.copy().0, "meta").pop().unwrap();
    let (lost, _) = with_loss(&store, &newest, Loss::EndCut);
    let recorded = lost.after_kill();
    recorded.record_states(true);
    recover(&recorded, true).unwrap();
    for op in 0..recorded.op_count() {
        let Some(state) = recorded.state_before(op) else {
            continue;
        };
        let disk = state.after_power_cut(&PowerCut::None);
        for group in recover(&disk, true).unwrap() {
            assert!(group.incarnation >= 2, "operation {op}: {group:?}");
        }
        assert_usable(&disk, &format!("operation {op}"));
    }
}

#[test]
fn lost_blob_segment_is_reported_once_until_it_is_restored() {
    let store = store(true);
    let (original, _) = store.copy();
    let path = used_segments(&original, "blob")
        .into_iter()
        .rev()
        .nth(1)
        .unwrap();
    let line = format!("log/{} is missing", path.file_name().unwrap().display());
    let (disk, ledger) = with_loss(&store, &path, Loss::Removed);
    in_simulation(async {
        let world = start(&disk, &ledger).await;
        for how in [Upkeep::Verify, Upkeep::VerifyDeep] {
            let damage = verify(&world.node, how).await.damage;
            assert_eq!(damage[0].what, line);
            assert!(damage.len() > 3, "{damage:?}");
            assert!(
                damage[1..].iter().all(|one| one.object.is_some()),
                "{damage:?}"
            );
            assert_eq!(
                world.node.status().await.damage,
                std::slice::from_ref(&line)
            );
        }
        disk.plant(&path, &original.contents(&path).unwrap())
            .unwrap();
        clock::sleep(Duration::from_secs(30)).await;
        assert_eq!(world.node.status().await.damage, [""; 0]);
        phases::check_everything(&world).await.unwrap();
    });
}

/// The index never recorded the objects in it, so compaction would treat the file as garbage.
#[test]
fn blob_segment_lost_before_indexing_can_be_restored_later() {
    let store = store(false);
    let (original, _) = store.copy();
    let path = used_segments(&original, "blob").pop().unwrap();
    let (disk, ledger) = with_loss(&store, &path, Loss::Removed);
    in_simulation(async {
        let world = start(&disk, &ledger).await;
        assert_eq!(world.node.status().await.damage.len(), 1);
        put_large(&world, 50).await;
        world.node.checkpoint_now().await.unwrap();
        disk.plant(&path, &original.contents(&path).unwrap())
            .unwrap();
        clock::sleep(Duration::from_secs(30)).await;
        world.node.compact_now().await.unwrap();
    });
    phases::recover(&disk.after_kill(), &ledger, Shape::ONE_GROUP).unwrap();
}

/// Every file that holds data is open, so nothing is lost, and a power cut afterwards finds the files again.
#[test]
#[ignore = "slow"]
fn files_removed_while_the_node_runs_are_reported_and_restored() {
    let store = store(false);
    for (path, loss) in all_losses(&store.copy().0) {
        let case = path.display().to_string();
        let is_restored = ["/data/groups", "/data/places", "/data/log."];
        let is_restored = is_restored.iter().any(|prefix| case.starts_with(prefix));
        // An owner mark holds no data, and returns at the next start.
        let is_restored = is_restored && !case.contains("/owner-");
        if loss != Loss::Removed || !(is_restored || used_by_log(&store, &path)) {
            continue;
        }
        let (disk, ledger) = store.copy();
        in_simulation(async {
            let world = start(&disk, &ledger).await;
            // Opens every segment that holds something.
            verify(&world.node, Upkeep::VerifyDeep).await;
            if lose(&disk, &path, loss).await.is_err() {
                // Startup has replaced this manifest or SSTable.
                return;
            }
            let status = world.node.status().await;
            assert!(status.damage.len() + status.repaired.len() > 0, "{case}");
            clock::sleep(Duration::from_secs(30)).await;
            put_large(&world, 50).await;
        });
        let disk = disk.after_power_cut(&PowerCut::None);
        phases::recover(&disk, &ledger, Shape::ONE_GROUP)
            .unwrap_or_else(|what| panic!("{case}: {what}"));
    }
}

/// One of the two newest segments of a stream.
fn used_by_log(store: &PreparedStore, path: &Path) -> bool {
    let newest = |stream| {
        used_segments(&store.copy().0, stream)
            .into_iter()
            .rev()
            .take(2)
    };
    newest("meta")
        .chain(newest("blob"))
        .any(|used| used == path)
}

#[test]
fn small_file_removed_at_runtime_is_reported() {
    let (disk, ledger) = PreparedStore::new().unwrap().copy();
    in_simulation(async {
        let world = start(&disk, &ledger).await;
        clock::sleep(Duration::from_secs(1)).await;
        lose(&disk, Path::new("/data/identity"), Loss::Removed)
            .await
            .unwrap();
        let damage = verify(&world.node, Upkeep::Verify).await.damage;
        assert!(
            damage[0].what.starts_with("identity is missing"),
            "{damage:?}"
        );
        assert_eq!(world.node.status().await.damage, [damage[0].what.clone()]);
    });
}
