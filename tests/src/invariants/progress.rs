//! Ten seconds after the faults have ended, every node reads and writes in every group. That includes nodes that start at the end of the
//! faults.

use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_cluster::kv::{Bucket, Kv, KvError, VersionSelector};

use crate::cluster::nodes::Nodes;
use crate::cluster::objects;

/// In simulated time.
pub const BOUND: Duration = Duration::from_secs(10);

/// The number of keys written. They cover all groups.
const PROBES: u64 = 8;

/// Writes and reads through one node until everything succeeds. Returns the error of the last
/// attempt.
pub async fn check(nodes: &Nodes, bucket: &Bucket, node: u64) -> Result<(), String> {
    let last = parking_lot::Mutex::new("no attempt has finished".to_owned());
    let tried = clock::timeout(BOUND, async {
        loop {
            match nodes.access(node) {
                None => *last.lock() = "it is not running".to_owned(),
                Some((kv, scope)) => match scope.enter(once(&kv, bucket, node)).await {
                    Ok(Ok(())) => return,
                    Ok(Err(error)) => *last.lock() = error.to_string(),
                    Err(_) => *last.lock() = "it crashed".to_owned(),
                },
            }
            clock::sleep(Duration::from_millis(100)).await;
        }
    });
    if tried.await.is_ok() {
        return Ok(());
    }
    let last = last.into_inner();
    Err(format!(
        "node {node} does not serve {BOUND:?} after healing: {last}"
    ))
}

async fn once(kv: &Kv, bucket: &Bucket, node: u64) -> Result<(), KvError> {
    let bytes = objects::content(u64::MAX);
    for probe in 0..PROBES {
        let key = Bytes::from(format!("probe-{node}-{probe}"));
        objects::put_bytes(kv, bucket, key.clone(), bytes.clone(), "probe").await?;
        let current = VersionSelector::Current;
        let read = match kv.head(bucket, &key, &current).await? {
            Some(version) => objects::read_all(kv, &version, false).await?,
            None => None,
        };
        if read.as_ref() != Some(&bytes) {
            return Err(KvError::Damaged(format!("{key:?} reads as {read:?}")));
        }
    }
    kv.bucket(&bucket.name).await.map(drop)
}
