//! A scripted Kafka broker that enforces a quota.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Instant;

use super::brokers::accept;
use super::{ALL, World, document};

const ZERO: &[u8] = &[0; 4];
const ONE: &[u8] = &[0, 0, 0, 1];
const TOPIC: &[u8] = b"\0\x01t";
const NO_ERROR: &[u8] = &[0, 0];
const MESSAGE_TOO_LARGE: &[u8] = &[0, 10];
const PAUSE_MS: u32 = 300;

/// Responds to the next request, and returns it.
fn respond(mut stream: &TcpStream, fields: &[&[u8]]) -> String {
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut request = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut request).unwrap();
    let mut response = request[4..8].to_vec();
    response.extend(fields.concat());
    stream
        .write_all(&(response.len() as u32).to_be_bytes())
        .unwrap();
    stream.write_all(&response).unwrap();
    String::from_utf8_lossy(&request).into_owned()
}

/// Offers version 3 of Produce, and version 0 of Metadata.
fn greet(listener: &TcpListener) -> TcpStream {
    let stream = accept(listener);
    let (produce, metadata) = ([0, 0, 0, 3, 0, 3, 0], [0, 3, 0, 0, 0, 0, 0]);
    respond(&stream, &[NO_ERROR, &[3], &produce, &metadata, ZERO, &[0]]);
    stream
}

#[test]
fn throttled_or_oversized_record_is_sent_once() {
    let world = World::start();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let url = format!("kafka://{address}");
    world.run(&["target", "add", "a", "--url", &url, "--set", "topic=t"]);
    world.put(
        "/photos?notification",
        &document(&[("a", ALL)]).replace("webhook", "kafka"),
    );
    for body in ["1", "22", "333"] {
        world.put(&format!("/photos/{}", "k".repeat(500)), body);
    }
    let port = u32::from(address.port()).to_be_bytes();
    let brokers = [ONE, ONE, b"\0\x09127.0.0.1", &port].concat();
    let partitions = [ONE, NO_ERROR, ZERO, ONE, ZERO, ZERO].concat();
    let bootstrap = greet(&listener);
    respond(&bootstrap, &[&brokers, ONE, NO_ERROR, TOPIC, &partitions]);

    let (leader, started) = (greet(&listener), Instant::now());
    for (size, error) in [(1, NO_ERROR), (2, MESSAGE_TOO_LARGE), (3, NO_ERROR)] {
        let pause = PAUSE_MS.to_be_bytes();
        let request = respond(&leader, &[ONE, TOPIC, ONE, ZERO, error, &[0; 16], &pause]);
        assert!(request.contains(&format!("\"size\":{size}")), "{request}");
    }
    assert!(started.elapsed().as_millis() >= u128::from(2 * PAUSE_MS));
    assert_eq!(world.target("a:kafka")["dropped"]["count"], 1);
}
