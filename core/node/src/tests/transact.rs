//! Transactions that hit a limit: a full disk, a quota or their own size.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::env::disk::{Disk, Open};
use minikv_base::ids::{GroupId, VShard};
use minikv_base::types::{
    AccountId, Bucket, Check, KeyCondition, KvError, Limit, NewContent, NewVersion, Refusal,
    TransactChange, TransactWrite, Written,
};
use minikv_cluster::kv::{Kv, MAX_INLINE_TOGETHER};
use minikv_sim::{SimDisk, run};

use super::simulated;
use super::single_node::{get, make_bucket, new, put, stage};
use crate::{Node, NodeOptions};

fn options() -> NodeOptions {
    let mut options = simulated::options();
    options.limits.inline_bytes = 64 << 10;
    options.limits.segment_bytes = Some(4 << 20);
    // Nothing but the transactions themselves reads rows, or abandons stages.
    options.limits.sweep_every = Duration::from_secs(3600);
    options.limits.abandon_after = Duration::from_secs(600);
    options
}

async fn start(disk: &SimDisk) -> Arc<Node> {
    Node::start(disk.env(), options()).await.unwrap()
}

/// Returns `count` keys in one group.
fn in_one_group(bucket: &Bucket, count: usize) -> Vec<Bytes> {
    let all = (0..).map(|number| Bytes::from(format!("one-{number}")));
    let chosen = all.filter(|key| VShard::of(bucket.id, key).0.is_multiple_of(2));
    chosen.take(count).collect()
}

/// Returns `count` keys, spread over both groups.
fn in_both_groups(bucket: &Bucket, count: usize) -> Vec<Bytes> {
    let of = |rest: u8| {
        let all = (0..).map(move |number| Bytes::from(format!("both-{number}")));
        all.filter(move |key| VShard::of(bucket.id, key).0 % 2 == rest)
    };
    let pairs = of(0).zip(of(1)).flat_map(|(one, other)| [one, other]);
    pairs.take(count).collect()
}

fn write(bucket: &Bucket, key: &Bytes, change: TransactChange) -> TransactWrite {
    TransactWrite {
        bucket: bucket.clone(),
        key: key.clone(),
        change,
    }
}

fn inline(len: usize) -> TransactChange {
    let bytes = Bytes::from(vec![7; len]);
    TransactChange::Put(new(len, "etag"), NewContent::Inline(bytes))
}

async fn put_all(kv: &Kv, bucket: &Bucket, keys: &[Bytes], len: usize) -> Answer {
    let writes = keys.iter().map(|key| write(bucket, key, inline(len)));
    kv.transact(Vec::new(), writes.collect()).await
}

type Answer = Result<Vec<Option<Written>>, KvError>;

fn is_too_large(answer: &Answer) -> bool {
    matches!(answer, Err(KvError::Refused(Refusal::Unsupported(_))))
}

/// With a retryable error, the client would retry forever.
#[test]
fn oversized_transaction_is_rejected_permanently() {
    run(1, async {
        let disk = simulated::disk(1);
        let node = start(&disk).await;
        let kv = node.kv();
        let bucket = make_bucket(&kv, "b").await;
        for keys in [in_one_group(&bucket, 20), in_both_groups(&bucket, 20)] {
            let one_value = put_all(&kv, &bucket, &keys[..2], (64 << 10) + 1).await;
            assert!(is_too_large(&one_value), "{one_value:?}");
            let together = put_all(&kv, &bucket, &keys, MAX_INLINE_TOGETHER / 20 + 1).await;
            assert!(is_too_large(&together), "{together:?}");
            put_all(&kv, &bucket, &keys, MAX_INLINE_TOGETHER / 20)
                .await
                .unwrap();
        }
        // Metadata counts, too: 60 versions in one of the groups have 1.9 MiB.
        let mut keys = in_one_group(&bucket, 60);
        keys.extend(in_both_groups(&bucket, 2));
        let described = NewVersion {
            meta: vec![1; 16 << 10].into(),
            tags: vec![1; 16 << 10].into(),
            ..new(0, "etag")
        };
        let put = || TransactChange::Put(described.clone(), NewContent::Inline(Bytes::new()));
        let writes = keys.iter().map(|key| write(&bucket, key, put()));
        let too_much = kv.transact(Vec::new(), writes.collect()).await;
        assert!(is_too_large(&too_much), "{too_much:?}");
        node.shutdown(Duration::from_secs(5)).await;
    });
}

/// A nearly full disk rejects writes, in one group or several, but allows all deletes.
#[test]
fn full_disk_accepts_delete_only_transactions() {
    run(2, async {
        let disk = simulated::disk(2);
        disk.set_capacity(256 << 20);
        let node = start(&disk).await;
        let kv = node.kv();
        let bucket = make_bucket(&kv, "b").await;
        let (one, both) = (in_one_group(&bucket, 4), in_both_groups(&bucket, 4));
        for keys in [&one, &both] {
            put_all(&kv, &bucket, keys, 100).await.unwrap();
        }
        let free = disk.space(Path::new("/data")).unwrap().free;
        let file = disk.open(Path::new("/filler"), Open::CreateNew).unwrap();
        file.allocate(free).unwrap();
        clock::sleep(Duration::from_secs(3)).await;
        assert!(!node.status().await.room);
        for keys in [&one, &both] {
            let written = put_all(&kv, &bucket, keys, 100).await;
            assert!(matches!(written, Err(KvError::NoRoom(_))), "{written:?}");
            let deletes = keys
                .iter()
                .map(|key| write(&bucket, key, TransactChange::Delete));
            kv.transact(Vec::new(), deletes.collect()).await.unwrap();
        }
        assert_eq!(super::single_node::keys(&kv, &bucket).await, [""; 0]);
        node.shutdown(Duration::from_secs(5)).await;
    });
}

/// The bucket was already looked up. Transactions must not query group 0 again for each key.
#[test]
fn transaction_does_not_read_group_0() {
    run(3, async {
        let disk = simulated::disk(3);
        let node = start(&disk).await;
        let kv = node.kv();
        let bucket = make_bucket(&kv, "b").await;
        let directory = node.router.groups.get(GroupId::DIRECTORY).unwrap();
        let rows_read = || directory.replica.rows_read.load(Ordering::Relaxed);
        for keys in [in_one_group(&bucket, 20), in_both_groups(&bucket, 20)] {
            put_all(&kv, &bucket, &keys, 10).await.unwrap();
            let before = rows_read();
            put_all(&kv, &bucket, &keys, 10).await.unwrap();
            assert_eq!(rows_read() - before, 0);
        }
        // After a bucket change, the bucket state is read once.
        let changed = |bucket: &mut Bucket| bucket.settings = Bytes::from_static(b"new");
        kv.change_bucket("b", changed).await.unwrap();
        for keys in [in_one_group(&bucket, 20), in_both_groups(&bucket, 20)] {
            let before = rows_read();
            put_all(&kv, &bucket, &keys, 10).await.unwrap();
            let read = rows_read() - before;
            assert!((1..10).contains(&read), "{read} rows");
        }
        node.shutdown(Duration::from_secs(5)).await;
    });
}

/// A large value uses disk space and quota. If it is not committed, both are freed at once, not ten
/// minutes later.
#[test]
fn rejected_transaction_leaves_no_staged_value() {
    run(4, async {
        let disk = simulated::disk(4);
        let node = start(&disk).await;
        let kv = node.kv();
        let bucket = make_bucket(&kv, "b").await;
        let large = Bytes::from(vec![3; 300_000]);
        for keys in [in_one_group(&bucket, 2), in_both_groups(&bucket, 2)] {
            let mut writes = Vec::new();
            for key in &keys {
                let staged = stage(&kv, &bucket, key, large.clone()).await;
                let change = TransactChange::Put(new(large.len(), "large"), staged);
                writes.push(write(&bucket, key, change));
            }
            assert!(kv.usage(&bucket).await.unwrap().reserved >= 600_000);
            // The group with the check rejects the transaction; the other has prepared its part.
            let check = Check {
                bucket: bucket.clone(),
                key: keys[1].clone(),
                must: KeyCondition::BePresent,
            };
            let refused = kv.transact(vec![check], writes).await;
            let check_failed = Refusal::CheckFailed(0);
            assert!(
                matches!(&refused, Err(KvError::Refused(why)) if *why == check_failed),
                "{refused:?}"
            );
            clock::sleep(Duration::from_secs(1)).await;
            assert_eq!(kv.usage(&bucket).await.unwrap().reserved, 0);
        }
        node.shutdown(Duration::from_secs(5)).await;
    });
}

/// A bucket's quota is divided into shares among its groups. Transactions succeed while any quota
/// remains, and then fail with a quota error.
#[test]
fn transactions_use_a_quota_up_to_its_last_byte() {
    run(5, async {
        let disk = simulated::disk(5);
        let node = start(&disk).await;
        let kv = node.kv();
        for (name, keys_of) in [
            ("one", in_one_group as fn(&Bucket, usize) -> Vec<Bytes>),
            ("both", in_both_groups),
        ] {
            let bucket = make_bucket(&kv, name).await;
            let limit = Limit {
                bytes: Some(24 * 1000),
                objects: Some(24),
            };
            let account = AccountId::Bucket(bucket.id);
            kv.set_limit(account, limit).await.unwrap();
            let keys = keys_of(&bucket, 28);
            for some in keys[..24].chunks(4) {
                put_all(&kv, &bucket, some, 1000).await.unwrap();
            }
            let refused = put_all(&kv, &bucket, &keys[24..], 1000).await;
            assert!(
                matches!(refused, Err(KvError::Refused(Refusal::QuotaExceeded))),
                "{refused:?}"
            );
            let deletes = keys[..4]
                .iter()
                .map(|key| write(&bucket, key, TransactChange::Delete));
            kv.transact(Vec::new(), deletes.collect()).await.unwrap();
            // The response is sent once the transaction is decided. The groups apply it slightly
            // later.
            clock::sleep(Duration::from_secs(1)).await;
            put_all(&kv, &bucket, &keys[24..], 1000).await.unwrap();
            clock::sleep(Duration::from_secs(1)).await;
            let usage = kv.usage(&bucket).await.unwrap();
            assert_eq!((usage.objects, usage.bytes), (24, 24_000));
        }
        // Other buckets are not affected.
        let bucket = make_bucket(&kv, "free").await;
        put(&kv, &bucket, "key", Bytes::from_static(b"value")).await;
        assert_eq!(get(&kv, &bucket, "key").await, "value");
        node.shutdown(Duration::from_secs(5)).await;
    });
}
