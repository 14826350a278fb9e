//! Transactions while groups move.

use std::sync::Arc;

use bytes::Bytes;
use minikv_base::ids::VShard;
use minikv_cluster::kv::{
    Conditions, KvError, NewContent, NewVersion, TransactChange, TransactWrite, VersionSelector,
};
use minikv_node::Node;
use minikv_sim::Sim;
use minikv_tests::cluster::objects::content;

use crate::members::world::{World, get};

/// A large value: several chunks.
const VALUE: u64 = 4_005;

/// Large values are staged before the transaction. By the time it commits, most members that stored
/// them have left their groups.
#[test]
#[ignore = "slow"]
fn staged_values_are_committed_although_the_members_have_changed() {
    Sim::new(40).run(async {
        let world = World::start(40, 3).await;
        let (kv, scope) = world.nodes.access(1).unwrap();
        let bucket = world.bucket.clone();
        let of = |rest: u8| {
            let all = (0..).map(|number| Bytes::from(format!("staged-{number}")));
            let mut of_group = all.filter(|key| VShard::of(bucket.id, key).0 % 2 == rest);
            [(); 2].map(|()| of_group.next().unwrap())
        };
        // One transaction in one group, another one in both.
        let ([a, b], [c, d]) = (of(0), of(1));
        let transactions = [vec![a.clone(), b.clone()], vec![c.clone(), d.clone(), a, b]];
        let mut staged = Vec::new();
        for keys in transactions {
            let mut writes = Vec::new();
            for key in keys {
                let (kv, bucket) = (kv.clone(), bucket.clone());
                let write = scope.enter(async move {
                    let bytes = content(VALUE);
                    let new = NewVersion {
                        etag: VALUE.to_string(),
                        size: bytes.len() as u64,
                        ..NewVersion::default()
                    };
                    let (declared, always) = (Some(new.size), Conditions::default());
                    let stage = kv.open_stage(&bucket, key.clone(), declared, &always);
                    let mut stage = stage.await?;
                    stage.write(bytes).await?;
                    let content = NewContent::Staged(stage.finish().await?);
                    Ok::<_, KvError>(TransactWrite {
                        bucket,
                        key,
                        change: TransactChange::Put(new, content),
                    })
                });
                writes.push(write.await.unwrap().unwrap());
            }
            staged.push(writes);
        }
        for node in [4, 5] {
            world.nodes.join();
            world.until_active(node).await;
        }
        let drain = |running: Arc<Node>| async move {
            running.drain(2).await?;
            running.drain(3).await
        };
        world.change(1, drain).await.unwrap();
        world.until_all_lie_on(&[1, 4, 5]).await;
        for writes in staged {
            let (kv, keys) = (
                kv.clone(),
                writes
                    .iter()
                    .map(|write| write.key.clone())
                    .collect::<Vec<_>>(),
            );
            let committed = scope.enter(async move { kv.transact(Vec::new(), writes).await });
            let written = committed.await.unwrap().unwrap();
            assert_eq!(written.iter().flatten().count(), keys.len());
            let (kv, bucket) = world
                .nodes
                .access(4)
                .map(|(kv, _)| kv)
                .zip(Some(bucket.clone()))
                .unwrap();
            let read = scope.enter(async move {
                for key in keys {
                    let there = kv.head(&bucket, &key, &VersionSelector::Current).await?;
                    assert!(there.is_some());
                    assert_eq!(get(&kv, &bucket, &key).await?, content(VALUE));
                }
                Ok::<_, KvError>(())
            });
            read.await.unwrap().unwrap();
        }
        world.settle(&[1, 4, 5]).await;
    });
}
