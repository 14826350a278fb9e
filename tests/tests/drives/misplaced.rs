//! A part of a node is absent, outdated or from elsewhere for one run. Undoing the mistake must bring
//! every object back, so that run may not have deleted anything.

use std::path::PathBuf;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::env::disk::Disk;
use minikv_node::Node;
use minikv_sim::{Scope, SimDisk, SimMounts, run};
use minikv_tests::cluster::drives::path;

use super::machine::{Machine, options};

/// Prefixes of paths. The last one includes the log's manifest.
const PARTS: [&str; 5] = [
    "/data/places/",
    "/data/groups/g0/",
    "/data/groups/g1/",
    "/data/log/",
    "/data/log",
];

fn files(disk: &SimDisk, prefix: &str) -> Vec<PathBuf> {
    let all = disk.files().into_iter().map(|(file, _)| file);
    all.filter(|file| file.to_string_lossy().starts_with(prefix))
        .collect()
}

fn replace(disk: &SimDisk, prefix: &str, from: &SimDisk) {
    for file in files(disk, prefix) {
        disk.remove(&file).unwrap();
    }
    for file in files(from, prefix) {
        disk.plant(&file, &from.contents(&file).unwrap()).unwrap();
    }
}

/// A store with packed and loose objects `0..24`, and an earlier copy of its data directory.
async fn store() -> (SimMounts, SimDisk) {
    let machine = Machine::packed(options(3), 0..2).await;
    machine.node.checkpoint_now().await.unwrap();
    let old = machine.disks.root().after_kill();
    machine.put_all(2..8).await;
    machine.flush().await;
    machine.put_all(8..24).await;
    machine.node.checkpoint_now().await.unwrap();
    clock::sleep(Duration::from_secs(1)).await;
    (machine.kill(), old)
}

/// Lets the node collect its garbage, if it starts. Otherwise also returns the error.
async fn run_for_a_while(disks: SimMounts) -> (SimMounts, Option<String>) {
    let (scope, mut options) = (Scope::new("mistake"), options(3));
    options.limits.compact_every = Duration::from_secs(1);
    let started = scope
        .enter(Node::start(disks.env(), options))
        .await
        .unwrap();
    clock::sleep(Duration::from_secs(20)).await;
    scope.kill();
    (
        disks.after_kill(),
        started.err().map(|error| error.to_string()),
    )
}

/// Runs with `part` taken from `from`, and then with the original. Returns the first run's error.
async fn assert_reversible(original: &SimMounts, part: &str, from: &SimDisk) -> Option<String> {
    let disks = original.after_kill();
    replace(&disks.root(), part, from);
    let (disks, error) = run_for_a_while(disks).await;
    println!("{part}: {error:?}");
    replace(&disks.root(), part, &original.root());
    let machine = Machine::start(disks, options(3)).await.unwrap();
    clock::sleep(Duration::from_secs(5)).await;
    machine.read_all(0..24).await;
    machine.kill();
    error
}

#[test]
#[ignore = "slow"]
fn unmounted_subdirectory_destroys_nothing() {
    run(1, async {
        let (disks, _) = store().await;
        for part in PARTS {
            assert_reversible(&disks, part, &SimDisk::new(9)).await;
        }
    });
}

#[test]
#[ignore = "slow"]
fn old_subdirectory_destroys_nothing() {
    run(2, async {
        let (disks, old) = store().await;
        for part in PARTS {
            assert_reversible(&disks, part, &old).await;
        }
    });
}

#[test]
#[ignore = "slow"]
fn foreign_subdirectory_destroys_nothing() {
    run(3, async {
        let ((disks, _), (other, _)) = (store().await, store().await);
        for part in PARTS.into_iter().chain(["/data/identity"]) {
            let error = assert_reversible(&disks, part, &other.root()).await;
            assert!(error.unwrap().contains("another store, node or group"));
        }
    });
}

#[test]
fn old_checkpoint_copied_over_a_group_removes_no_newer_file() {
    run(4, async {
        let (disks, old) = store().await;
        for file in files(&old, "/data/groups/g1/") {
            replace(&disks.root(), file.to_str().unwrap(), &old);
        }
        let before = files(&disks.root(), "/data/groups/g1/");
        let (disks, error) = run_for_a_while(disks).await;
        assert!(error.unwrap().contains("old copy"));
        assert_eq!(files(&disks.root(), "/data/groups/g1/"), before);
    });
}

#[test]
fn fragments_on_the_wrong_drive_are_kept() {
    let swap = |disks: &SimMounts| {
        let [first, second] = [0, 1].map(|drive| disks.disk(path(drive)).unwrap());
        let copy = first.after_kill();
        replace(&first, "/fragments/", &second);
        replace(&second, "/fragments/", &copy);
    };
    run(5, async {
        let disks = Machine::packed(options(3), 0..4).await.kill();
        swap(&disks);
        let (disks, error) = run_for_a_while(disks).await;
        assert_eq!(error, None);
        swap(&disks);
        let machine = Machine::start(disks, options(3)).await.unwrap();
        machine.settle().await;
        machine.read_all(0..4).await;
    });
}

#[test]
#[ignore = "slow"]
fn one_old_or_foreign_copy_of_a_small_file_destroys_nothing() {
    run(6, async {
        let ((disks, old), (other, _)) = (store().await, store().await);
        let error = assert_reversible(&disks, "/data/identity.twin", &other.root()).await;
        assert!(error.unwrap().contains("different nodes"));

        let (root, current) = (disks.root(), "/data/groups/g1/CURRENT");
        root.overwrite(current, 0, &old.contents(current).unwrap())
            .unwrap();
        let machine = Machine::start(disks, options(3)).await.unwrap();
        machine.read_all(0..24).await;
    });
}
