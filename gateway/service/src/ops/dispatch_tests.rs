//! A write or a changed bucket causes work only for the delivery queues that it concerns.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::future::try_join_all;
use minikv_base::env::{clock, task};
use minikv_base::ids::VShard;
use minikv_cluster::kv::{ChangeFilter, KeyChange, KvError};
use minikv_cluster::shard::map::ShardMap;
use minikv_node::NodeOptions;

use super::lookup_count_tests::{World, put};
use super::{put_bucket_versioning, put_object};
use crate::outbound::client::SendError;
use crate::outbound::delivery_queue::{DeliveryCounts, DeliveryQueue, Receiver};
use crate::outbound::dispatcher::{Dispatcher, Subscriptions};
use crate::outbound::progress::DeliveryProgress;
use crate::outbound::watermark::{TARGETS, Watermark};
use crate::store::{Conditions, NewContent, NewVersion, Versioning, WriteBatch};
use crate::tenancy::bucket::BucketRef;

/// Wants the key with its name. The one named `stalled` never responds.
#[derive(Default)]
struct Target {
    name: &'static str,
    pages: AtomicUsize,
    taken: AtomicUsize,
}

impl Receiver for Target {
    fn refresh(&self) -> BoxFuture<'_, Result<bool, KvError>> {
        self.pages.fetch_add(1, Ordering::SeqCst);
        Box::pin(async { Ok(false) })
    }

    fn filter(&self) -> ChangeFilter {
        ChangeFilter::default()
    }

    fn wants(&self, change: &KeyChange) -> bool {
        change.key == self.name
    }

    fn take<'a>(&'a self, _: &'a KeyChange) -> BoxFuture<'a, Result<(), SendError>> {
        Box::pin(async move {
            if self.name == "stalled" {
                std::future::pending::<()>().await;
            }
            self.taken.fetch_add(1, Ordering::SeqCst);
            Ok(())
        })
    }
}

struct ByKey;

impl Subscriptions for ByKey {
    fn reload<'a>(&'a mut self, _: &'a mut BTreeSet<String>) -> BoxFuture<'a, Result<(), KvError>> {
        Box::pin(async { Ok(()) })
    }

    fn arrange<'a>(
        &'a mut self,
        _: &'a str,
        _: &'a mut Dispatcher,
    ) -> BoxFuture<'a, Result<(), KvError>> {
        Box::pin(async { Ok(()) })
    }

    fn route(&self, change: &KeyChange, queues: &mut BTreeSet<String>) {
        queues.insert(String::from_utf8_lossy(&change.key).into_owned());
    }

    fn clear(&mut self) {}
}

async fn until_counted(count: &AtomicUsize, least: usize) {
    let counted = async {
        while count.load(Ordering::SeqCst) < least {
            clock::sleep(Duration::from_millis(5)).await;
        }
    };
    clock::timeout(Duration::from_secs(60), counted)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_queue_advances_without_reading_or_saving_and_others_keep_their_place() {
    let world = World::start().await;
    let kv = world.node.kv();
    let start = kv.feed_now().await.unwrap();
    let mut dispatcher = Dispatcher::new(&kv, TARGETS);
    let targets = ["idle", "busy", "stalled", "suspended"].map(|name| {
        let target = Arc::new(Target {
            name,
            ..Target::default()
        });
        let at = DeliveryProgress {
            token: start.clone(),
            ..DeliveryProgress::default()
        };
        let queue = DeliveryQueue::new(kv.clone(), name, target.clone(), Arc::default(), (at, 0));
        dispatcher.start(name, queue);
        target
    });
    for target in &targets {
        until_counted(&target.pages, 1).await;
    }
    dispatcher.stop("suspended").await.unwrap();
    dispatcher.suspend("suspended").await.unwrap();
    let all_idle = Watermark::new(start.clone(), ["suspended".to_owned()].iter());
    while Watermark::read(&kv, TARGETS).await.unwrap() != all_idle {
        dispatcher.save().await.unwrap();
    }

    for key in ["busy", "stalled", "suspended", "unwanted"] {
        put_object(&world.ctx, &world.who, put("other", key, 3), None)
            .await
            .unwrap();
    }
    dispatcher.round(&mut ByKey).await.unwrap();
    until_counted(&targets[1].taken, 1).await;
    dispatcher.save().await.unwrap();
    assert_eq!(targets[0].pages.load(Ordering::SeqCst), 1);

    let mut next_leader = Dispatcher::new(&kv, TARGETS);
    let (idle, saves) = next_leader.resume("idle").await.unwrap();
    assert_eq!((idle.token, saves), (kv.feed_now().await.unwrap(), 1));
    for name in ["stalled", "suspended"] {
        assert_eq!(next_leader.resume(name).await.unwrap().0.token, start);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn overflowed_backlog_resumes_at_the_oldest_retained_change() {
    const KEPT: usize = 10;
    let world = World::start().await;
    let kv = world.node.kv();
    let at = DeliveryProgress {
        token: kv.feed_now().await.unwrap(),
        ..DeliveryProgress::default()
    };
    // More changes than the group of the key `busy` keeps.
    let bucket = kv.bucket("other").await.unwrap().unwrap();
    let shard = VShard::of(bucket.id, b"busy");
    let map = ShardMap::initial(NodeOptions::new(Path::new("")).data_groups);
    let mut keys = (0_u32..).map(|number| Bytes::from(number.to_string()));
    let is_in_group = |key: &Bytes| map.home_of(bucket.id, key).1 == map.home(shard);
    for _ in 0..110 {
        let batch = WriteBatch::default();
        let puts = keys.by_ref().filter(is_in_group).take(1_000).map(|key| {
            let new = NewVersion {
                size: 1,
                ..NewVersion::default()
            };
            let content = NewContent::Inline(Bytes::from_static(b"x"));
            batch.put(&kv, &bucket, key, new, content, Conditions::default())
        });
        try_join_all(puts).await.unwrap();
    }
    for _ in 0..KEPT {
        put_object(&world.ctx, &world.who, put("other", "busy", 3), None)
            .await
            .unwrap();
    }
    let target = Arc::new(Target {
        name: "busy",
        ..Target::default()
    });
    let counts = Arc::new(DeliveryCounts::default());
    let queue = DeliveryQueue::new(kv.clone(), "busy", target.clone(), counts.clone(), (at, 0));
    let queue = Arc::new(queue.without_resync());
    queue.wake(&Default::default(), &kv.feed_now().await.unwrap());
    let work = task::spawn(queue.serve(Arc::default()));
    until_counted(&target.taken, KEPT).await;
    work.abort();
    assert_eq!(counts.gaps.load(Ordering::SeqCst), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_changed_bucket_is_reloaded() {
    let world = World::start().await;
    let (kv, bucket) = (world.node.kv(), BucketRef::named("other"));
    let (before, _) = kv.directory_changes(None).unwrap();
    put_bucket_versioning(&world.ctx, &world.who, &bucket, Versioning::Enabled)
        .await
        .unwrap();
    let (_, changes) = kv.directory_changes(Some(before)).unwrap();
    assert_eq!(Vec::from_iter(changes.unwrap().buckets()), ["other"]);
}
