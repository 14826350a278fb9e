//! Keys with a TTL on simulated nodes. They never expire early, whatever clocks and leaders do, and
//! expire soon after their TTL.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::GroupId;
use minikv_base::types::{
    Bucket, Conditions, KvError, NewContent, NewVersion, Refusal, Revision, VersionSelector,
};
use minikv_cluster::kv::Kv;
use minikv_sim::{Poller, run, set_wall_offset_ms};

use super::cluster::Nodes;
use super::simulated;
use super::single_node::{make_bucket, new};
use crate::Node;

const SECOND: Duration = Duration::from_secs(1);
const HOUR_MS: i64 = 3_600_000;
/// How long after its TTL a key may still exist.
const SOON: Duration = Duration::from_millis(300);

fn name(key: &str) -> Bytes {
    Bytes::copy_from_slice(key.as_bytes())
}

async fn lock(kv: &Kv, bucket: &Bucket, key: &str, ttl: Duration) -> Result<Revision, KvError> {
    let version = NewVersion {
        ttl: Some(ttl),
        ..new(4, "mine")
    };
    let content = NewContent::Inline(Bytes::from_static(b"mine"));
    let free = Conditions {
        if_none_match: Some(vec!["*".to_owned()]),
        ..Conditions::default()
    };
    let written = kv.put(bucket, name(key), version, content, free).await;
    written.map(|written| written.revision())
}

async fn is_there(kv: &Kv, bucket: &Bucket, key: &str) -> bool {
    let found = kv.head(bucket, key.as_bytes(), &VersionSelector::Current);
    found.await.unwrap().is_some()
}

/// How long after `since` the key expired.
async fn gone_after(kv: &Kv, bucket: &Bucket, key: &str, since: Instant) -> Duration {
    Poller::within(since + 600 * SECOND - clock::now())
        .every_ms(10)
        .until_async(&format!("{key} has expired"), || async {
            !is_there(kv, bucket, key).await
        })
        .await;
    since.elapsed()
}

#[track_caller]
fn assert_soon(took: Duration, ttl: Duration) {
    assert!(took >= ttl, "gone after {took:?} instead of {ttl:?}");
    assert!(took < ttl + SOON, "gone after {took:?} instead of {ttl:?}");
}

#[test]
fn lock_exists_for_as_long_as_it_is_renewed() {
    run(1, async {
        let disk = simulated::disk(1);
        let node = Node::start(disk.env(), simulated::options()).await.unwrap();
        let kv = node.kv();
        let bucket = make_bucket(&kv, "locks").await;
        let ttl = 10 * SECOND;
        let began = clock::now();
        let mine = lock(&kv, &bucket, "lock", ttl).await.unwrap();
        let taken = lock(&kv, &bucket, "lock", ttl).await;
        assert!(
            matches!(taken, Err(KvError::Refused(Refusal::PreconditionFailed))),
            "{taken:?}"
        );
        // NTP steps the clock while the lock is held.
        set_wall_offset_ms(HOUR_MS);
        let mut renewed = began;
        for _ in 0..5 {
            clock::sleep(9 * SECOND).await;
            renewed = clock::now();
            let when = Conditions::default();
            let again = kv
                .renew(&bucket, name("lock"), Some(mine), when, Some(ttl))
                .await;
            assert_eq!(again.unwrap().revision(), mine);
        }
        assert_soon(gone_after(&kv, &bucket, "lock", renewed).await, ttl);
        let renewal = kv.renew(
            &bucket,
            name("lock"),
            Some(mine),
            Conditions::default(),
            Some(ttl),
        );
        let refused = renewal.await;
        assert!(
            matches!(refused, Err(KvError::Refused(Refusal::NoSuchKey))),
            "{refused:?}"
        );
        let next = lock(&kv, &bucket, "lock", ttl).await.unwrap();
        assert!(next > mine, "a fencing token only grows");

        // A thousand keys expire at once, and one remains.
        let began = clock::now();
        let many = (0..1_000).map(|number| {
            let (kv, bucket) = (&kv, &bucket);
            async move { lock(kv, bucket, &format!("many/{number}"), 5 * SECOND).await }
        });
        futures::future::try_join_all(many).await.unwrap();
        let locked_in = began.elapsed();
        for number in [0, 499, 999] {
            let took = gone_after(&kv, &bucket, &format!("many/{number}"), began).await;
            assert!(
                took >= 5 * SECOND && took < 5 * SECOND + locked_in + 2 * SECOND,
                "{took:?}"
            );
        }
        node.shutdown(5 * SECOND).await;
    });
}

/// The downtime is unknown, so the TTL restarts. It is not lost.
#[test]
fn restart_resets_every_ttl() {
    run(2, async {
        let disk = simulated::disk(2);
        let node = Node::start(disk.env(), simulated::options()).await.unwrap();
        let bucket = make_bucket(&node.kv(), "locks").await;
        let mine = lock(&node.kv(), &bucket, "lock", 10 * SECOND)
            .await
            .unwrap();
        let remaining = async |kv: Kv| {
            kv.remaining_ttl(&bucket, name("lock"), mine)
                .await
                .unwrap()
                .unwrap()
        };
        clock::sleep(8 * SECOND).await;
        assert!((SECOND..=2 * SECOND).contains(&remaining(node.kv()).await));
        node.shutdown(5 * SECOND).await;
        drop(node);
        let started = clock::now();
        let node = Node::start(disk.env(), simulated::options()).await.unwrap();
        assert!(remaining(node.kv()).await > 8 * SECOND);
        let took = gone_after(&node.kv(), &bucket, "lock", started).await;
        assert_eq!(remaining(node.kv()).await, Duration::ZERO);
        assert!(took >= 10 * SECOND && took < 12 * SECOND, "{took:?}");
        node.shutdown(5 * SECOND).await;
    });
}

#[test]
fn lock_survives_leader_changes() {
    run(3, async {
        let nodes = Nodes::start(3, 3, |_| {}, |_| {}).await;
        let kv = nodes.node(1).kv();
        let bucket = make_bucket(&kv, "locks").await;
        let ttl = 10 * SECOND;
        let began = clock::now();
        lock(&kv, &bucket, "lock", ttl).await.unwrap();
        for leader in [2, 3, 1] {
            clock::sleep(4 * SECOND).await;
            for group in [1, 2].map(GroupId) {
                nodes.lead(group, leader).await;
            }
            assert!(is_there(&kv, &bucket, "lock").await);
        }
        let took = gone_after(&kv, &bucket, "lock", began).await;
        assert!(took < 24 * SECOND, "{took:?}");
    });
}
