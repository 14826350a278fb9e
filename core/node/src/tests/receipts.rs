//! Receipts on simulated nodes: how long they last, and the cluster version that they need.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::TenantId;
use minikv_base::types::{Bucket, Conditions, IdempotentRequest, KvError, NewContent, Refusal};
use minikv_cluster::kv::{ClusterVersion, Kv};
use minikv_sim::{run, set_wall_offset_ms};

use super::cluster::Nodes;
use super::simulated;
use super::single_node::{make_bucket, new};
use crate::Node;

const MINUTE: Duration = Duration::from_secs(60);

/// Whether the store has rejected the write as a repeat.
async fn is_repeat(kv: &Kv, bucket: &Bucket) -> Result<bool, KvError> {
    let conditions = Conditions {
        request: Some(Box::new(IdempotentRequest {
            id: [1; 16],
            tenant: TenantId(1),
            fingerprint: 2,
        })),
        ..Conditions::default()
    };
    let content = NewContent::Inline("x".into());
    match kv
        .put(bucket, "a".into(), new(1, "x"), content, conditions)
        .await
    {
        Err(KvError::Refused(Refusal::Repeated)) => Ok(true),
        written => written.map(|_| false),
    }
}

#[test]
fn receipt_expires_after_ten_minutes_despite_restarts_and_clock_jumps() {
    run(1, async {
        let disk = simulated::disk(1);
        let mut options = simulated::options();
        options.limits.sweep_every = Duration::from_secs(10);
        let start = || Node::start(disk.env(), options.clone());
        let mut node = start().await.unwrap();
        let bucket = make_bucket(&node.kv(), "bucket").await;
        assert!(!is_repeat(&node.kv(), &bucket).await.unwrap());
        let began = clock::now();
        set_wall_offset_ms(3_600_000);
        while is_repeat(&node.kv(), &bucket).await.unwrap() {
            assert!(began.elapsed() < 30 * MINUTE, "the receipt never expires");
            clock::sleep(MINUTE * 5 / 2).await;
            node.shutdown(MINUTE).await;
            drop(node);
            node = start().await.unwrap();
        }
        assert!(began.elapsed() > 10 * MINUTE, "{:?}", began.elapsed());
    });
}

#[test]
fn cluster_writes_no_receipt_before_its_upgrade() {
    run(1, async {
        let old = |options: &mut crate::NodeOptions| {
            options.max_initial_version = Some(ClusterVersion::OLDEST);
        };
        let nodes = Nodes::start(1, 3, |_| {}, old).await;
        let kv = nodes.node(2).kv();
        let bucket = make_bucket(&kv, "bucket").await;
        assert!(!kv.reach_version(ClusterVersion::V20).await.unwrap());
        let refused = is_repeat(&kv, &bucket).await;
        assert!(matches!(
            refused,
            Err(KvError::Refused(Refusal::Unsupported(_)))
        ));
        nodes.node(1).upgrade_cluster().await.unwrap();
        assert!(kv.reach_version(ClusterVersion::V20).await.unwrap());
        assert!(!is_repeat(&kv, &bucket).await.unwrap());
        let other = nodes.node(3).kv();
        assert!(other.reach_version(ClusterVersion::V20).await.unwrap());
        assert!(is_repeat(&other, &bucket).await.unwrap());
    });
}

#[test]
fn single_node_raises_its_version_only_when_a_request_needs_it() {
    run(1, async {
        let mut options = simulated::options();
        options.max_initial_version = Some(ClusterVersion::OLDEST);
        let node = Node::start(simulated::disk(1).env(), options)
            .await
            .unwrap();
        assert!(!node.kv().knows_version(ClusterVersion::V20));
        clock::sleep(3 * MINUTE).await;
        assert_eq!(node.cluster_version(), ClusterVersion::OLDEST);
        assert!(node.kv().reach_version(ClusterVersion::V20).await.unwrap());
    });
}
