//! Calls that share one connection do not block or end each other.

use std::time::Duration;

use futures::future::join_all;
use minikv_proto::kv::{PutResponse, WatchRequest, WatchResponse};
use minikv_tests::Poller;
use tokio::time::timeout;
use tonic::{Code, Status, Streaming};

use super::World;
use super::keys::put;

const PATIENCE: Duration = Duration::from_secs(60);

/// With the smallest window for requests.
async fn start() -> World {
    let world = World::start_with(&[], &[("MINIKV_LIMITS_MEMORY_MIB", "256")]).await;
    write(&world, "kv/first").await.unwrap();
    world
}

async fn write(world: &World, key: &str) -> Result<PutResponse, Status> {
    world.client.call("Put", put(key, "1")).await
}

async fn watch(world: &World, method: &str) -> Result<Streaming<WatchResponse>, Status> {
    let asked = WatchRequest {
        bucket: "kv".to_owned(),
        prefix: "watched".to_owned(),
        after: "now".to_owned(),
    };
    timeout(PATIENCE, world.client.stream(method, asked))
        .await
        .unwrap()
}

#[tokio::test]
async fn watches_leave_streams_for_other_calls() {
    let world = start().await;
    let mut open = Vec::new();
    let rejection = loop {
        match watch(&world, ["Watch", "WatchValues"][open.len() % 2]).await {
            Ok(stream) => open.push(stream),
            Err(status) => break status,
        }
    };
    assert_eq!(
        (open.len(), rejection.code()),
        (192, Code::ResourceExhausted)
    );
    timeout(PATIENCE, write(&world, "kv/a"))
        .await
        .unwrap()
        .unwrap();
    open.pop();
    Poller::within_secs(60)
        .until_async("a canceled watch frees its stream", async || {
            watch(&world, "Watch").await.is_ok()
        })
        .await;
}

#[tokio::test]
async fn deadlines_that_expire_during_a_stall_do_not_end_a_watch() {
    let world = start().await;
    let mut stream = watch(&world, "Watch").await.unwrap();
    world.server.signal("STOP");
    // In total, more than h2 is allowed to hold.
    for _ in 0..50 {
        let expiring = || timeout(Duration::from_millis(50), write(&world, "kv/a"));
        join_all(std::iter::repeat_with(expiring).take(100)).await;
    }
    world.server.signal("CONT");
    Poller::within_secs(60)
        .until_async("the connection serves a write", async || {
            write(&world, "kv/watched").await.is_ok()
        })
        .await;
    while stream.message().await.unwrap().unwrap().events.is_empty() {}
}
