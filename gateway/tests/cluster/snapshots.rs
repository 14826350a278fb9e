//! A real process keeps fetching its snapshot while its group changes leader.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use minikv_base::skipped;
use minikv_tests::Poller;

use super::is_full;
use super::slow_disks::{can_slow_disks, restart_with_slow_disk};
use super::world::{Cluster, set, setup};

const POLL: Poller = Poller::within_secs(120).every_ms(10);

/// Together more than the log that a group retains.
const OBJECTS: usize = 9_000;
const OBJECT_BYTES: usize = 60_000;

fn body(key: usize) -> Bytes {
    vec![key as u8; OBJECT_BYTES].into()
}

/// The SSTables that have been received completely. Each replica has its own names for them.
fn received_files(dir: &Path) -> BTreeSet<OsString> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let names = entries.map(|entry| entry.file_name());
    names
        .filter(|name| name.to_string_lossy().ends_with(".twin"))
        .collect()
}

/// A field of the only data group, as this node reports it.
fn of_group(cluster: &Cluster, node: usize, field: &str) -> u64 {
    cluster.server(node).status().unwrap()["groups"][1][field]
        .as_u64()
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn snapshot_transfer_continues_after_a_leader_change() {
    if !is_full() {
        return skipped::report("writes 1.6 GB; set MINIKV_CLUSTER_FAULTS=full");
    }
    if !can_slow_disks() {
        return;
    }
    let mut cluster = Cluster::start_with(|_, data_dir| {
        let mut setup = setup(data_dir);
        set(&mut setup, "MINIKV_GROUPS", "1");
        setup
    })
    .await;
    cluster.kill(2);
    let s3 = &cluster.any().s3();
    let made = s3.create_bucket("large").await;
    assert!(made.ok().is_some(), "{}", made.tell());
    let put = async |key: usize| {
        let put = s3.put("large", &key.to_string(), body(key)).await;
        assert!(put.ok().is_some(), "{}", put.tell());
    };
    stream::iter(0..OBJECTS).for_each_concurrent(16, put).await;
    let leader = cluster.status()["groups"][1]["leader"].as_u64().unwrap() as usize - 1;
    let successor = 1 - leader;
    let (term, end) = (
        of_group(&cluster, successor, "term"),
        of_group(&cluster, leader, "applied"),
    );

    // Otherwise the new leader can finish the transfer while a status request waits for the old one.
    restart_with_slow_disk(&mut cluster, 2, Duration::from_millis(10)).await;
    let incoming = cluster.setups[2].data_dir.join("incoming/g1");
    POLL.until("the rows arrive", || !received_files(&incoming).is_empty())
        .await;
    cluster.server(leader).signal("STOP").unwrap();
    POLL.until("another node campaigns", || {
        of_group(&cluster, successor, "term") > term
    })
    .await;
    let first = received_files(&incoming);
    assert!(
        of_group(&cluster, 2, "applied") < 100,
        "the transfer ended too early"
    );
    cluster.server(leader).signal("CONT").unwrap();
    POLL.until("the node catches up", || {
        assert!(
            received_files(&incoming).is_subset(&first),
            "the transfer started over"
        );
        of_group(&cluster, 2, "applied") >= end
    })
    .await;

    let s3 = cluster.server(2).s3();
    for key in (0..OBJECTS).step_by(97) {
        let got = s3.get("large", &key.to_string()).await;
        assert!(
            got.ok().is_some_and(|reply| reply.body == body(key)),
            "{}",
            got.tell()
        );
    }
}
