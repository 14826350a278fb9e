//! The throughput of one node on simulated hard disks. Run with `--nocapture` to see the figures.

use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use futures::future::join_all;
use minikv_base::env::{Env, clock};
use minikv_cluster::kv::{Bucket, Kv, VersionSelector};
use minikv_node::Node;
use minikv_node::drives::PackLimits;
use minikv_sim::{SimDisk, SimMounts, run};
use minikv_tests::cluster::drives::path;
use minikv_tests::cluster::objects::put_direct;
use minikv_tests::hard_disks::{BYTES_PER_SECOND, HardDisks};

use super::machine::{bucket_of, content, options};

const TOTAL: u64 = 256 << 20;

async fn download(kv: &Kv, bucket: &Bucket, key: &str) {
    let version = kv.head(bucket, key.as_bytes(), &VersionSelector::Current);
    let version = version.await.unwrap().unwrap();
    let pieces = kv.content(&version, 0..version.new.size);
    let len = pieces.try_fold(0, async |len, piece| Ok(len + piece.len() as u64));
    assert_eq!(len.await.unwrap(), version.new.size);
}

/// Returns the upload and download rates, as shares of what the data fragments' drives can transfer.
async fn measure(drives: usize, clients: u64, len: u64) -> [f64; 2] {
    let (machine, mut options) = (SimMounts::new(SimDisk::new(100)), options(drives));
    for drive in 0..drives {
        machine
            .mount(path(drive), SimDisk::new(drive as u64))
            .unwrap();
    }
    options.limits.packs = PackLimits::default();
    let env = Env::alone(Arc::new(HardDisks::new(machine)));
    let node = Node::start(env, options).await.unwrap();
    let (kv, bucket, body) = (node.kv(), bucket_of(&node).await, content(1, len));
    clock::sleep(Duration::from_secs(10)).await;
    let scheme = node.drives().status().await.unwrap().scheme.unwrap();
    let allowed = (drives as u64 * BYTES_PER_SECOND) as f64 / scheme.overhead();

    let mut shares = [0.0; 2];
    // The first round opens the packs. The second appends to them, as most uploads do.
    for (round, is_upload) in [(0, true), (0, true), (1, false)] {
        let began = clock::now();
        let client = async |client| {
            for n in 0..TOTAL / len / clients {
                let key = format!("{client}/{n}");
                if is_upload {
                    put_direct(&kv, &bucket, key.into(), body.clone(), "etag")
                        .await
                        .unwrap();
                } else {
                    download(&kv, &bucket, &key).await;
                }
            }
        };
        join_all((0..clients).map(client)).await;
        shares[round] = TOTAL as f64 / began.elapsed().as_secs_f64() / allowed;
    }
    assert_eq!(node.drives().direct_write_counts().fallbacks, 0);
    node.shutdown(Duration::from_secs(10)).await;
    shares
}

#[test]
#[ignore = "slow"]
fn uploads_and_downloads_keep_hard_disks_busy() {
    for drives in [6, 12] {
        for (clients, mib) in [(1, 256), (4, 64), (4, 8)] {
            // The seed decides which objects share drives.
            let runs = [1, 2, 3, 4].map(|seed| run(seed, measure(drives, clients, mib << 20)));
            let [up, down] = [0, 1]
                .map(|way| runs.iter().map(|shares| shares[way]).sum::<f64>() / runs.len() as f64);
            println!(
                "{drives} drives, {clients} clients, {mib} MiB: upload {up:.2}, download {down:.2}"
            );
            // Each object costs every drive a seek and an fsync, which dominate if it is small.
            let least = match (drives, mib) {
                (_, 8) => 0.25,
                (12, 64) => 0.55,
                _ => 0.6,
            };
            assert!(up.min(down) >= least, "{up} {down}");
        }
    }
}
