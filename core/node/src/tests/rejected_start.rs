//! A rejected start leaves the disk unchanged, whatever the reason.
#![allow(clippy::unwrap_used)]
#![allow(
    clippy::disallowed_methods,
    reason = "looks at real directories from outside"
)]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use minikv_base::env::Env;
use minikv_base::env::disk::Disk;
use minikv_sim::{Fault, SimDisk, run};

use crate::{EngineKind, Limits, Node, NodeOptions, StartError};

/// Every file and directory.
fn all(dir: &Path) -> BTreeSet<PathBuf> {
    let mut found = BTreeSet::new();
    let mut left = vec![dir.to_owned()];
    while let Some(dir) = left.pop() {
        for entry in std::fs::read_dir(&dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                left.push(path.clone());
            }
            found.insert(path);
        }
    }
    found
}

async fn refused(options: NodeOptions) -> StartError {
    match Node::start(Env::real(), options).await {
        Err(error) => error,
        Ok(_) => panic!("the node started"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_with_other_files_is_left_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("thesis.txt"), "years").unwrap();
    std::fs::create_dir(dir.path().join("log")).unwrap();
    let before = all(dir.path());
    let error = refused(NodeOptions::new(dir.path())).await;
    assert!(matches!(error, StartError::Foreign { .. }), "{error}");
    assert_eq!(all(dir.path()), before);
}

#[cfg(not(feature = "rocksdb"))]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_engine_feature_creates_no_directory() {
    let dir = tempfile::tempdir().unwrap();
    let mut options = NodeOptions::new(dir.path().join("a/b/data"));
    options.engine = EngineKind::Rocksdb;
    let error = refused(options).await;
    assert!(matches!(error, StartError::NotBuilt), "{error}");
    assert_eq!(all(dir.path()), BTreeSet::new());
}

/// A store loses nothing when its start is rejected, here because both copies of its identity are
/// damaged.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn store_that_cannot_be_opened_keeps_all_files() {
    let dir = tempfile::tempdir().unwrap();
    let options = NodeOptions::new(dir.path());
    let node = Node::start(Env::real(), options.clone()).await.unwrap();
    // A second start finds the directory in use, and removes nothing.
    let error = refused(options.clone()).await;
    assert!(matches!(error, StartError::InUse { .. }), "{error}");
    assert!(dir.path().join("lock").exists());
    node.shutdown(Duration::from_secs(20)).await;
    drop(node);
    // As in a directory restored from a backup.
    std::fs::remove_file(dir.path().join("lock")).unwrap();
    for copy in ["identity", "identity.twin"] {
        std::fs::write(dir.path().join(copy), "nonsense").unwrap();
    }
    let before = all(dir.path());
    let error = refused(options).await;
    assert!(matches!(error, StartError::Damaged { .. }), "{error}");
    assert_eq!(all(dir.path()), before);
}

fn small() -> NodeOptions {
    let mut options = NodeOptions::new("/srv/minikv/data");
    options.data_groups = 1;
    options.limits = Limits {
        segment_bytes: Some(512 << 10),
        overlay_bytes: 1 << 20,
        ..Limits::default()
    };
    options
}

fn names(disk: &SimDisk, dir: &str) -> Vec<PathBuf> {
    let entries = disk.list(Path::new(dir)).unwrap();
    entries.into_iter().map(|entry| entry.path).collect()
}

#[test]
fn full_disk_leaves_no_partial_store() {
    run(1, async {
        let disk = SimDisk::new(1);
        disk.plant_dir("/srv").unwrap();
        disk.set_capacity(2 << 20);
        let started = Node::start(disk.env(), small()).await;
        let error = started.err().unwrap();
        assert!(matches!(error, StartError::NoRoom { .. }), "{error}");
        assert_eq!(names(&disk, "/srv"), [""; 0].map(PathBuf::from));
    });
}

/// Whichever disk operation fails during the first start, the result is a working store or nothing.
#[test]
#[ignore = "slow"]
fn first_start_that_fails_at_any_operation_leaves_nothing() {
    let (mut refused, mut last) = (0, false);
    for op in 0.. {
        for fault in [Fault::Eio, Fault::Enospc] {
            let (failed, ops) = run(op, async move {
                let disk = SimDisk::new(op);
                disk.plant_dir("/srv").unwrap();
                disk.fail_at(op, fault);
                let started = Node::start(disk.env(), small()).await;
                let ops = disk.op_count();
                match &started {
                    Ok(node) => node.shutdown(Duration::from_secs(20)).await,
                    Err(error) => {
                        let left = names(&disk, "/srv");
                        assert!(left.is_empty(), "operation {op}, {error}: {left:?}");
                    }
                }
                let failed = started.is_err();
                drop(started);
                let again = Node::start(disk.env(), small()).await;
                let again = again.unwrap_or_else(|error| panic!("operation {op}: {error}"));
                again.shutdown(Duration::from_secs(20)).await;
                (failed, ops)
            });
            refused += u32::from(failed);
            last = op > ops;
        }
        if last {
            break;
        }
    }
    assert!(refused > 50, "{refused}");
}
