//! Stages that a busy node opens before their uploads arrive. Times are simulated.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::{GroupId, VShard};
use minikv_base::types::{AccountId, Bucket, Conditions, KvError, Limit, NewContent};
use minikv_cluster::kv::{Kv, StageWriter};
use minikv_sim::run;
use minikv_state::read;

use super::cluster::Nodes;
use super::single_node::{get, make_bucket, new};
use crate::NodeOptions;

const GROUP: GroupId = GroupId(1);
const LEN: usize = 5_000;
const SECOND: Duration = Duration::from_secs(1);

/// Node 1 leads the only data group, and node 2 has received enough uploads to open all spare stages.
async fn busy(seed: u64) -> (Nodes, Kv, Bucket) {
    let options = |options: &mut NodeOptions| {
        options.data_groups = 1;
        options.limits.checkpoint_entries = 10_000;
    };
    let nodes = Nodes::start(seed, 3, |_| {}, options).await;
    nodes.lead(GROUP, 1).await;
    let kv = nodes.node(2).kv();
    let bucket = make_bucket(&kv, "b").await;
    for key in 0..50 {
        if key == 30 {
            assert_eq!(open_stages(&nodes), 0);
        }
        upload(&kv, &bucket, key).await;
        clock::sleep(SECOND / 10).await;
    }
    clock::sleep(SECOND).await;
    (nodes, kv, bucket)
}

async fn open(
    kv: &Kv,
    bucket: &Bucket,
    key: u8,
    conditions: &Conditions,
) -> Result<StageWriter, KvError> {
    kv.open_direct_stage(bucket, key.to_string().into(), Some(LEN as u64), conditions)
        .await
}

/// Returns whether the upload began without waiting for an entry.
async fn upload(kv: &Kv, bucket: &Bucket, key: u8) -> bool {
    let (began, any) = (clock::now(), Conditions::default());
    let mut writer = open(kv, bucket, key, &any).await.unwrap();
    let was_spare = began.elapsed().is_zero();
    writer.write(vec![key; LEN].into()).await.unwrap();
    let content = NewContent::Staged(writer.finish().await.unwrap());
    kv.put(
        bucket,
        key.to_string().into(),
        new(LEN, "etag"),
        content,
        any,
    )
    .await
    .unwrap();
    was_spare
}

fn open_stages(nodes: &Nodes) -> usize {
    let view = nodes
        .node(1)
        .router
        .groups
        .get(GROUP)
        .unwrap()
        .replica
        .view();
    (0..=255)
        .map(|vshard| read::stages(&*view, VShard(vshard)).count())
        .sum()
}

#[test]
fn busy_node_opens_stages_ahead_and_abandons_the_unused_ones() {
    run(1, async {
        let (nodes, kv, bucket) = busy(1).await;
        assert!(open_stages(&nodes) > 250, "{}", open_stages(&nodes));
        // A few shards may be waiting for their next stage.
        let spares = [
            upload(&kv, &bucket, 100).await,
            upload(&kv, &bucket, 102).await,
        ];
        assert!(spares.contains(&true));
        assert!(get(&nodes.node(3).kv(), &bucket, "100").await == vec![100; LEN]);
        clock::sleep(31 * SECOND).await;
        assert_eq!(open_stages(&nodes), 0);
        assert!(!upload(&kv, &bucket, 101).await);
    });
}

#[test]
fn stages_that_a_new_leader_may_abandon_are_not_used() {
    run(2, async {
        let (nodes, kv, bucket) = busy(2).await;
        nodes.lead(GROUP, 3).await;
        clock::sleep(2 * SECOND).await;
        assert_eq!(open_stages(&nodes), 0);
        assert!(!upload(&kv, &bucket, 100).await);
    });
}

#[test]
fn busy_node_checks_conditions_and_quotas_before_the_body() {
    run(3, async {
        let (_nodes, kv, bucket) = busy(3).await;
        let absent = Conditions {
            if_none_match: Some(vec!["*".into()]),
            ..Conditions::default()
        };
        assert!(matches!(
            open(&kv, &bucket, 0, &absent).await,
            Err(KvError::Refused(_))
        ));
        let limit = Limit {
            bytes: Some(1),
            ..Limit::default()
        };
        kv.set_limit(AccountId::Bucket(bucket.id), limit)
            .await
            .unwrap();
        clock::sleep(SECOND).await;
        assert!(matches!(
            open(&kv, &bucket, 100, &Conditions::default()).await,
            Err(KvError::Refused(_))
        ));
    });
}

#[test]
#[ignore = "slow"]
fn one_upload_is_enough_if_the_replicas_are_distant() {
    run(5, async {
        let nodes = Nodes::start(5, 3, |_| {}, |options| options.data_groups = 1).await;
        nodes.set_delay(&[1, 2, 3], SECOND / 50);
        let kv = nodes.node(2).kv();
        let bucket = make_bucket(&kv, "b").await;
        for key in 0..3 {
            clock::sleep(15 * SECOND).await;
            assert_eq!(upload(&kv, &bucket, key).await, key > 0);
        }
        clock::sleep(160 * SECOND).await;
        assert_eq!(open_stages(&nodes), 0);
    });
}

#[test]
#[ignore = "slow"]
fn stage_is_not_replaced_while_that_would_delay_its_claim() {
    run(6, async {
        let nodes = Nodes::start(6, 3, |_| {}, |options| options.data_groups = 1).await;
        let kv = nodes.node(2).kv();
        let bucket = make_bucket(&kv, "b").await;
        clock::sleep(15 * SECOND).await;
        upload(&kv, &bucket, 0).await;
        nodes.set_delay(&[1, 2, 3], SECOND / 50);
        clock::sleep(20 * SECOND).await;
        for key in 1..4 {
            let writer = open(&kv, &bucket, key, &Conditions::default()).await;
            let before = open_stages(&nodes);
            clock::sleep(SECOND * 95 / 100).await;
            assert_eq!((before, open_stages(&nodes)), (256, 256));
            writer.unwrap().abandon().await;
            clock::sleep(SECOND * 5 / 3).await;
        }
    });
}
