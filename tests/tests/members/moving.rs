//! Groups move between nodes without affecting clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use minikv_base::env::{clock, task};
use minikv_cluster::kv::{Conditions, KvError, VersionSelector};
use minikv_node::Node;
use minikv_sim::Sim;
use minikv_tests::cluster::objects::content;

use crate::members::world::{World, key_of, until};

/// The maximum duration of a request while groups move.
const LONGEST: Duration = Duration::from_secs(4);

/// Alternates writes and reads through one node. Returns the number of requests, and the failures.
async fn client(
    world: Arc<World>,
    node: u64,
    next: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
) -> (usize, Vec<String>) {
    let (mut requests, mut wrong) = (0, Vec::new());
    while !stop.load(Ordering::Relaxed) {
        let value = next.fetch_add(1, Ordering::Relaxed);
        let began = clock::now();
        let put = world.put(node, value).await;
        let put_took = began.elapsed();
        let got = world.get(node, value).await;
        let got_took = began.elapsed() - put_took;
        requests += 2;
        if let Err(error) = put {
            wrong.push(format!("PUT of {value} through node {node}: {error}"));
        } else if !got.as_ref().is_ok_and(|got| *got == content(value)) {
            let got = got.map(|got| got.len());
            wrong.push(format!("GET of {value} through node {node}: {got:?}"));
        }
        if put_took.max(got_took) > LONGEST {
            let what = format!("{value} through node {node}: {put_took:?}, {got_took:?}");
            wrong.push(what);
        }
        clock::sleep(Duration::from_millis(50)).await;
    }
    (requests, wrong)
}

/// Two nodes take turns hosting the groups. No request fails, whichever node receives it and
/// whichever groups that node drops in the meantime.
#[test]
#[ignore = "slow"]
fn no_request_fails_while_groups_move() {
    Sim::new(30).run(async {
        let world = Arc::new(World::start(30, 3).await);
        world.fill(1).await;
        world.nodes.join();
        world.until_active(4).await;
        until("node 4 serves", || world.node(4).ready().is_ok()).await;
        let (next, stop) = (Arc::new(AtomicU64::new(10_000)), Arc::default());
        let clients: Vec<_> = (0..8)
            .map(|number| {
                let (world, next, stop) = (world.clone(), next.clone(), Arc::clone(&stop));
                task::spawn(client(world, 1 + number % 4, next, stop))
            })
            .collect();
        world.drain(1, 3).await.unwrap();
        let has_none = |node| world.node(node).members().is_empty();
        until("the groups of node 3 have moved", || has_none(3)).await;
        let swap = |running: Arc<Node>| async move {
            running.undrain(3).await?;
            running.drain(4).await
        };
        world.change(1, swap).await.unwrap();
        until("the groups of node 4 have moved", || has_none(4)).await;
        stop.store(true, Ordering::Relaxed);
        for client in clients {
            let (requests, wrong) = client.await.unwrap();
            assert_eq!(wrong, [""; 0]);
            assert!(requests > 20, "{requests} requests");
        }
    });
}

/// A download continues through a node that drops the group, for longer than deleted data is kept.
/// That node notifies the leader that the data is still being read.
#[test]
#[ignore = "slow"]
fn download_completes_although_its_node_drops_the_group() {
    /// It has twelve chunks.
    const VALUE: u64 = 4_035;
    Sim::new(34).run(async {
        let world = World::start(34, 3).await;
        world.put(1, VALUE).await.unwrap();
        world.nodes.join();
        world.until_active(4).await;
        let (kv, scope) = world.nodes.access(3).unwrap();
        let bucket = world.bucket.clone();
        let (has_begun, may_end) = <(Arc<AtomicBool>, Arc<AtomicBool>)>::default();
        let (begun, end) = (has_begun.clone(), may_end.clone());
        let read = task::spawn(scope.enter(async move {
            let current = VersionSelector::Current;
            let version = kv.head(&bucket, &key_of(VALUE), &current).await?;
            let version = version.ok_or(KvError::Unavailable("not there".to_owned()))?;
            let mut pieces = kv.content(&version, 0..version.new.size);
            let mut read = BytesMut::new();
            while let Some(piece) = pieces.next().await {
                read.extend_from_slice(&piece?);
                begun.store(true, Ordering::Relaxed);
                while !end.load(Ordering::Relaxed) {
                    clock::sleep(Duration::from_millis(100)).await;
                }
            }
            Ok::<Bytes, KvError>(read.freeze())
        }));
        until("the download has begun", || {
            has_begun.load(Ordering::Relaxed)
        })
        .await;
        let (kv, scope) = world.nodes.access(1).unwrap();
        let bucket = world.bucket.clone();
        let deleted = scope.enter(async move {
            let (current, always) = (VersionSelector::Current, Conditions::default());
            kv.delete(&bucket, key_of(VALUE), current, always).await
        });
        deleted.await.unwrap().unwrap();
        world.drain(1, 3).await.unwrap();
        until("the groups of node 3 have moved", || {
            world.node(3).members().is_empty()
        })
        .await;
        // Three times as long as freed chunks are kept in these tests.
        clock::sleep(Duration::from_secs(45)).await;
        may_end.store(true, Ordering::Relaxed);
        let read = read.await.unwrap().unwrap().unwrap();
        assert_eq!(read, content(VALUE));
        // The chunks are released afterwards.
        world.settle(&[1, 2, 4]).await;
    });
}
