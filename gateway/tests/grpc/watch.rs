//! Watching changes as they occur.

use minikv_proto::kv::event::Kind;
use minikv_proto::kv::{
    DeleteRequest, DeleteResponse, PutResponse, RangeRequest, RangeResponse, WatchRequest,
    WatchResponse, WatchValuesResponse,
};
use tonic::{Code, Streaming};

use super::World;
use super::client::Client;
use super::keys::put;

async fn watch(client: &Client, after: &str) -> Streaming<WatchResponse> {
    let asked = WatchRequest {
        bucket: "kv".to_owned(),
        prefix: "cfg/".to_owned(),
        after: after.to_owned(),
    };
    client.stream("Watch", asked).await.unwrap()
}

/// The kinds and revisions of the next events, and the token after them.
async fn events(
    stream: &mut Streaming<WatchResponse>,
    count: usize,
) -> (Vec<(Kind, String)>, String) {
    let (mut found, mut token) = (Vec::new(), String::new());
    while found.len() < count {
        let next = stream.message().await.unwrap().unwrap();
        for event in next.events {
            assert_eq!(event.key, "kv/cfg/a");
            found.push((event.kind(), event.revision));
        }
        token = next.token;
    }
    (found, token)
}

#[tokio::test]
async fn both_kinds_of_watch_mark_whole_transactions() {
    let world = World::start(&[]).await;
    let _: PutResponse = world
        .client
        .call("Put", put("kv/cfg/a", "0"))
        .await
        .unwrap();
    let mut plain = watch(&world.client, "now").await;
    let asked = WatchRequest {
        bucket: "kv".to_owned(),
        prefix: String::new(),
        after: "now".to_owned(),
    };
    let mut with_values: Streaming<WatchValuesResponse> =
        world.client.stream("WatchValues", asked).await.unwrap();
    // The first response has no mark if the server is slow.
    let mut marks = [false; 2];
    for _ in 0..2 {
        marks[0] = marks[0] || plain.message().await.unwrap().unwrap().whole;
        marks[1] = marks[1] || with_values.message().await.unwrap().unwrap().whole;
    }
    assert_eq!(marks, [true; 2]);
}

/// A client that reads a range and watches from there misses nothing, even if the connection
/// breaks.
#[tokio::test]
async fn watch_resumes_where_the_last_one_ended() {
    let world = World::start(&[]).await;
    let client = &world.client;
    let write = async |key: &str, value: &'static str| {
        let made: PutResponse = client.call("Put", put(key, value)).await.unwrap();
        made.revision
    };
    write("kv/cfg/a", "0").await;
    let range = RangeRequest {
        bucket: "kv".to_owned(),
        ..RangeRequest::default()
    };
    let list: RangeResponse = client.call("Range", range).await.unwrap();
    let first = write("kv/cfg/a", "1").await;
    write("kv/other", "1").await;
    let mut stream = watch(client, &list.watch).await;
    let (found, token) = events(&mut stream, 1).await;
    assert_eq!(found, [(Kind::Put, first)]);
    drop(stream);

    let second = write("kv/cfg/a", "2").await;
    let key = "kv/cfg/a".to_owned();
    let delete = DeleteRequest {
        key,
        condition: None,
    };
    client
        .call::<DeleteResponse>("Delete", delete)
        .await
        .unwrap();
    let mut stream = watch(client, &token).await;
    let (found, _) = events(&mut stream, 2).await;
    assert_eq!(found[0], (Kind::Put, second));
    assert_eq!(found[1].0, Kind::Delete);

    let asked = WatchRequest {
        bucket: "kv".to_owned(),
        after: "rubbish".to_owned(),
        ..WatchRequest::default()
    };
    let refused = client.stream::<WatchResponse>("Watch", asked).await;
    assert_eq!(refused.unwrap_err().code(), Code::InvalidArgument);

    // It does not keep the server from stopping.
    let World { server, home, .. } = world;
    let stopped = tokio::task::spawn_blocking(|| server.stop()).await;
    let (code, took) = stopped.unwrap();
    assert!(code == Some(0) && took.as_secs() < 10, "{took:?}");
    drop(home);
}

#[tokio::test]
async fn watch_with_values_delivers_them_and_ends_with_a_status() {
    let world = World::start(&[]).await;
    let asked = WatchRequest {
        bucket: "demo".to_owned(),
        after: "now".to_owned(),
        ..WatchRequest::default()
    };
    let mut stream: Streaming<WatchValuesResponse> =
        world.client.stream("WatchValues", asked).await.unwrap();
    let _: PutResponse = world.client.call("Put", put("demo/a", "1")).await.unwrap();
    let mut events = Vec::new();
    while events.is_empty() {
        events = stream.message().await.unwrap().unwrap().events;
    }
    assert_eq!(events[0].value.as_deref(), Some(&b"1"[..]));
    world.server.signal("TERM");
    while stream.message().await.unwrap().is_some() {}
}
