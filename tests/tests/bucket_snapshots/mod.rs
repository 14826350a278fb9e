//! Bucket snapshots on simulated nodes. `simulate` also takes them, under random faults.
#![allow(clippy::unwrap_used)]

mod cluster;
mod recovery;
mod schedules;

use std::time::Duration;

use minikv_base::env::clock;
use minikv_cluster::kv::{Bucket, Kv};
use minikv_node::NodeOptions;
use minikv_sim::SimDisk;
use minikv_tests::client::SharedOracle;
use minikv_tests::cluster::nodes::usual_latency;
use minikv_tests::world::World;

fn disk() -> SimDisk {
    let disk = SimDisk::new(1);
    disk.plant_dir("/").unwrap();
    disk.set_latency(usual_latency());
    disk
}

async fn start(disk: &SimDisk, options: &NodeOptions) -> World {
    World::start(disk, options, SharedOracle::default())
        .await
        .unwrap()
}

async fn names(kv: &Kv, bucket: &Bucket) -> Vec<String> {
    let all = kv.bucket_snapshots(bucket.id).await.unwrap().snapshots;
    all.into_iter().map(|snapshot| snapshot.name).collect()
}

async fn sleep_secs(seconds: u64) {
    clock::sleep(Duration::from_secs(seconds)).await;
}
