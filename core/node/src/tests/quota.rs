//! Quotas on one node: their cost, and the handling of a quota allocation that another node left
//! unfinished.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::ids::{BucketId, GroupId};
use minikv_base::types::{
    AccountId, Bucket, Conditions, KvError, Limit, Lock, NewContent, NewPart, Refusal,
    VersionSelector, Versioning,
};
use minikv_cluster::group::{Group, MemberStatus};
use minikv_proto::{entry as wire, row};
use minikv_sim::run;
use minikv_state::apply_result::ApplyResult;
use minikv_state::entry::Body;
use minikv_state::{keys, read};
use minikv_storage::engine::EngineBatch;
use minikv_storage::log::WriteKind;

use super::simulated;
use super::single_node::{make_bucket, new};
use crate::{Node, NodeOptions};

const LIMITED: u64 = 10_000;
const GROUPS: [GroupId; 2] = [GroupId(1), GroupId(2)];

fn options() -> NodeOptions {
    let mut options = simulated::options();
    // The test runs the sweep's work itself.
    options.limits.sweep_every = Duration::from_secs(3600);
    options.limits.overlay_bytes = 64 << 20;
    options
}

fn group(node: &Node, group: GroupId) -> Arc<Group> {
    node.router.groups.get(group).unwrap()
}

fn rows_read(node: &Node) -> u64 {
    let all = node.router.groups.all();
    all.map(|group| group.replica.rows_read.load(Ordering::Relaxed))
        .sum()
}

/// Creates buckets with settled quotas: their rows say that every group has its share.
fn limit_many(node: &Node) {
    let ids = 1_000..1_000 + LIMITED;
    let write = |group_id, changes| {
        let batch = EngineBatch {
            changes,
            applied: None,
            digest_delta: None,
        };
        group(node, group_id).replica.engine.write(batch).unwrap();
    };
    let deals = ids.clone().map(|id| {
        let deal = row::Deal {
            epoch: 1,
            bytes: Some(1 << 30),
            objects: Some(1 << 20),
            shares: Vec::new(),
        };
        let key = keys::deal(AccountId::Bucket(BucketId(id)));
        (key, Some(prost::Message::encode_to_vec(&deal).into()))
    });
    write(GroupId::DIRECTORY, deals.collect());
    for of in GROUPS {
        let buckets = ids.clone().map(|id| {
            let account = row::Account {
                epoch: 1,
                open: true,
                ..row::Account::default()
            };
            let bucket = row::Bucket {
                account: Some(account),
                ..row::Bucket::default()
            };
            let row = prost::Message::encode_to_vec(&bucket);
            (keys::bucket(BucketId(id)), Some(row.into()))
        });
        write(of, buckets.collect());
    }
}

fn known_deal(node: &Node, account: AccountId) -> row::Deal {
    let directory = group(node, GroupId::DIRECTORY);
    read::deal(&*directory.replica.view(), account).unwrap()
}

/// Starts a new quota allocation for a bucket, and stops once the groups are closed.
async fn close_and_stop(node: &Node, account: AccountId) {
    let (name, epoch) = (Some(account.to_wire()), known_deal(node, account).epoch + 1);
    for of in GROUPS {
        let close = Body::SetLimited(wire::SetLimited {
            account: name,
            epoch,
        });
        let closed = group(node, of).propose_idempotent(close).await.unwrap();
        assert!(matches!(closed, ApplyResult::Done(_)), "{closed:?}");
    }
}

/// Commits a new quota allocation for a bucket, but delivers no shares.
async fn deal_and_stop(node: &Node, account: AccountId) {
    close_and_stop(node, account).await;
    let directory = group(node, GroupId::DIRECTORY);
    let known = known_deal(node, account);
    let deal = Body::Deal(wire::Deal {
        account: Some(account.to_wire()),
        epoch: known.epoch + 1,
        after: known.epoch,
        bytes: known.bytes,
        objects: known.objects,
        used_bytes: 0,
        used_objects: 0,
        shares: known.shares,
    });
    let dealt = directory.propose(deal, &[], WriteKind::Releasing).await;
    assert!(matches!(dealt, Ok(ApplyResult::Done(_))), "{dealt:?}");
}

fn is_open_in(node: &Node, account: AccountId, of: GroupId) -> bool {
    let found = read::account(&*group(node, of).replica.view(), account).unwrap();
    found.0.unwrap().open
}

fn is_open(node: &Node, account: AccountId) -> bool {
    GROUPS.iter().all(|of| is_open_in(node, account, *of))
}

/// Writes an empty object under a new key in this group.
async fn put_in(node: &Node, bucket: &Bucket, of: GroupId, name: &str) -> Result<Bytes, KvError> {
    let mut keys = (0..).map(|number| Bytes::from(format!("{name}-{number}")));
    let is_there = |key: &Bytes| node.router.route(bucket.id, key).unwrap().group.id == of;
    let key = keys.find(is_there).unwrap();
    let (content, any) = (NewContent::Inline(Bytes::new()), Conditions::default());
    let kv = node.kv();
    let put = kv.put(bucket, key.clone(), new(0, "etag"), content, any);
    put.await.map(|_| key)
}

/// The sweep runs every 30 seconds. It must cost nothing for ten thousand idle quotas, but still
/// finish the work of a crashed node.
#[test]
fn sweep_reads_only_quotas_with_undelivered_shares() {
    run(1, async {
        let node = Node::start(simulated::disk(1).env(), options())
            .await
            .unwrap();
        let bucket = make_bucket(&node.kv(), "b").await;
        let account = AccountId::Bucket(bucket.id);
        let limit = Limit {
            bytes: Some(1 << 20),
            objects: Some(100),
        };
        node.kv().set_limit(account, limit).await.unwrap();
        limit_many(&node);
        let sweep = async || {
            let before = rows_read(&node);
            node.router.finish_deals().await.unwrap();
            rows_read(&node) - before
        };
        let first = sweep().await;
        assert!(first < 3 * LIMITED, "{first} rows, once a term");
        assert_eq!(sweep().await, 0);

        deal_and_stop(&node, account).await;
        assert!(!is_open(&node, account));
        let read = sweep().await;
        assert!(is_open(&node, account));
        assert!(read < 20, "{read} rows");
        assert_eq!(sweep().await, 0);
    });
}

/// A delete marker is written during a quota allocation whose node then crashes. The marker counts
/// as one object, not two, so the next allocation gives the last slot to the write that needs it.
#[test]
fn delete_marker_counts_once_during_a_quota_allocation() {
    run(2, async {
        let node = Node::start(simulated::disk(2).env(), options())
            .await
            .unwrap();
        let (kv, of) = (node.kv(), GROUPS[0]);
        let bucket = make_bucket(&kv, "b").await;
        let change = |bucket: &mut Bucket| bucket.versioning = Versioning::Enabled;
        let bucket = kv.change_bucket(&bucket.name, change).await.unwrap();
        let account = AccountId::Bucket(bucket.id);
        let hidden = put_in(&node, &bucket, of, "hidden").await.unwrap();
        put_in(&node, &bucket, of, "other").await.unwrap();
        let limit = Limit {
            bytes: None,
            objects: Some(4),
        };
        kv.set_limit(account, limit).await.unwrap();

        close_and_stop(&node, account).await;
        let (current, any) = (VersionSelector::Current, Conditions::default());
        kv.delete(&bucket, hidden, current, any).await.unwrap();
        let before = known_deal(&node, account).epoch;
        put_in(&node, &bucket, of, "last").await.unwrap();
        assert_eq!(known_deal(&node, account).epoch, before + 1, "one deal");
        let full = put_in(&node, &bucket, of, "more").await;
        assert!(matches!(
            full,
            Err(KvError::Refused(Refusal::QuotaExceeded))
        ));
    });
}

/// A node crashed before delivering the shares, and one group has no quorum. The other groups get
/// theirs on the next write or sweep.
#[test]
fn group_without_quorum_does_not_block_the_shares_of_others() {
    run(3, async {
        let node = Node::start(simulated::disk(3).env(), options())
            .await
            .unwrap();
        let limit = Limit {
            bytes: Some(1 << 20),
            objects: Some(100),
        };
        let mut buckets = Vec::new();
        for name in ["written", "swept"] {
            let bucket = make_bucket(&node.kv(), name).await;
            let account = AccountId::Bucket(bucket.id);
            node.kv().set_limit(account, limit).await.unwrap();
            deal_and_stop(&node, account).await;
            buckets.push((bucket, account));
        }
        let [(written, of_written), (_, of_swept)] = &buckets[..] else {
            panic!("two buckets");
        };
        let silent = group(&node, GROUPS[1]);
        let serving = silent.status();
        silent.set_status(MemberStatus::Refused("no majority".to_owned()));

        put_in(&node, written, GROUPS[0], "k").await.unwrap();
        assert!(is_open_in(&node, *of_written, GROUPS[0]));
        assert!(node.router.finish_deals().await.is_err());
        assert!(is_open_in(&node, *of_swept, GROUPS[0]));

        silent.set_status(serving);
        node.router.finish_deals().await.unwrap();
        assert!(is_open(&node, *of_written) && is_open(&node, *of_swept));
    });
}

#[test]
fn aborted_upload_frees_the_quota_of_stored_parts_and_parts_in_flight() {
    run(1, async {
        let node = Node::start(simulated::disk(1).env(), options())
            .await
            .unwrap();
        let (kv, key) = (node.kv(), Bytes::from_static(b"k"));
        let bucket = make_bucket(&kv, "b").await;
        let limit = Limit {
            bytes: Some(1000),
            objects: Some(100),
        };
        kv.set_limit(AccountId::Bucket(bucket.id), limit)
            .await
            .unwrap();
        let create = || kv.create_upload(&bucket, key.clone(), Bytes::new(), Lock::default());
        let (aborted, other) = (create().await.unwrap().id, create().await.unwrap().id);
        // More parts than one entry frees.
        for number in 1..=200 {
            let part = NewPart {
                etag: "etag".into(),
                size: 1,
                meta: Bytes::new(),
            };
            let content = NewContent::Inline(Bytes::from_static(b"x"));
            kv.put_part(&bucket, key.clone(), aborted, number, part, content)
                .await
                .unwrap();
        }
        let begin = |upload, len| kv.open_part_stage(&bucket, key.clone(), upload, Some(len));
        let _stalled = begin(aborted, 700).await.unwrap();
        let _unaffected = begin(other, 100).await.unwrap();

        kv.abort_upload(&bucket, key.clone(), aborted)
            .await
            .unwrap();
        let _fits = begin(other, 900).await.unwrap();
        let excess = begin(other, 1).await;
        assert!(matches!(
            excess,
            Err(KvError::Refused(Refusal::QuotaExceeded))
        ));
    });
}
