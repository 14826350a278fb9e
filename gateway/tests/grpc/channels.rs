//! Calls that share one connection do not block or end each other.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use minikv_proto::kv::{PutResponse, WatchRequest, WatchResponse};
use minikv_tests::Poller;
use tokio::time::timeout;
use tonic::{Code, Status, Streaming};

use super::World;
use super::keys::put;

const PATIENCE: Duration = Duration::from_secs(60);

/// With the full window for requests, whatever the machine.
async fn start() -> World {
    let world = World::start_with(&[], &[("MINIKV_LIMITS_MEMORY_MIB", "2048")]).await;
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

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let head = [0, 0, payload.len() as u8, kind, flags];
    [&head[..], &stream.to_be_bytes(), payload].concat()
}

/// A library would hold most of these calls back, so the test writes their frames.
#[tokio::test]
async fn any_number_of_calls_may_be_canceled_during_a_stall() {
    let [headers, reset, settings, ping] = [1, 3, 4, 6];
    let world = start().await;
    let mut socket = TcpStream::connect(&world.server.http).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    socket
        .write_all(&[preface, frame(settings, 0, 0, &[])].concat())
        .unwrap();
    socket.read_exact(&mut [0]).unwrap();
    // POST http:/, canceled.
    let call = |id| {
        [
            frame(headers, 5, id, &[0x83, 0x86, 0x84]),
            frame(reset, 0, id, &[0, 0, 0, 8]),
        ]
        .concat()
    };
    let mut input: Vec<u8> = (1..4_000).step_by(2).flat_map(call).collect();
    input.extend(frame(ping, 0, 0, b"is alive"));
    world.server.signal("STOP");
    socket.write_all(&input).unwrap();
    world.server.signal("CONT");
    let mut output = Vec::new();
    while !output.ends_with(b"is alive") {
        let mut byte = [0];
        let read = socket.read_exact(&mut byte);
        assert!(read.is_ok(), "{}", output.escape_ascii());
        output.extend(byte);
    }
}
