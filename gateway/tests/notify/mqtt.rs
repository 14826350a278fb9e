//! What a scripted MQTT broker responds decides whether an event counts as delivered.
//!
//! Elsewhere: the real Mosquitto (`compat-tests/integrations/brokers`).

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};

use super::World;

#[derive(Clone, Copy, Debug)]
enum Broker {
    /// Acknowledges each message with this reason code.
    Version5(u8),
    /// Responds to a client of version 5 with these bytes, and hangs up.
    Version3(&'static [u8]),
}

/// The first byte of a packet, and its body.
fn packet(stream: &mut TcpStream) -> io::Result<(u8, Vec<u8>)> {
    let mut head = [0; 2];
    stream.read_exact(&mut head)?;
    assert!(head[1] < 0x80, "a test event is short");
    let mut body = vec![0; head[1].into()];
    stream.read_exact(&mut body)?;
    Ok((head[0], body))
}

fn serve(broker: Broker, mut stream: TcpStream) -> io::Result<()> {
    let version = packet(&mut stream)?.1[6];
    let reason = match (broker, version) {
        (Broker::Version3(rejection), 5) => return stream.write_all(rejection),
        (Broker::Version5(reason), 5) => {
            stream.write_all(&[0x20, 3, 0, 0, 0])?;
            vec![reason]
        }
        _ => {
            stream.write_all(&[0x20, 2, 0, 0])?;
            Vec::new()
        }
    };
    loop {
        // The topic has one byte.
        let (kind, id) = match packet(&mut stream)? {
            (0x32, body) => (0x40, [&body[3..5], &reason].concat()),
            (0x34, body) => (0x50, [&body[3..5], &reason].concat()),
            (0x62, body) => (0x70, body),
            _ => continue,
        };
        stream.write_all(&[&[kind, id.len() as u8], &id[..]].concat())?;
    }
}

#[test]
fn rejected_event_is_an_error_and_an_older_broker_still_works() {
    let world = World::start();
    for (broker, error) in [
        (Broker::Version5(0), None),
        // No subscriber matches.
        (Broker::Version5(0x10), None),
        (Broker::Version5(0x83), Some("allows messages of")),
        (Broker::Version5(0x87), Some("not authorized")),
        (Broker::Version5(0x95), Some("too large")),
        (Broker::Version3(&[0x20, 2, 0, 1]), None),
        (Broker::Version3(&[]), None),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("mqtt://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                // An error means that the client has closed the connection.
                std::thread::spawn(move || serve(broker, stream?));
            }
        });
        for qos in ["qos=1", "qos=2"] {
            world.run(&[
                "target", "add", "events", "--url", &url, "--set", "topic=t", "--set", qos,
            ]);
            let test = ["target", "test", "events:mqtt"];
            match error {
                None => _ = world.run(&test),
                Some(expected) => {
                    let (_, printed) = world.fails(&test);
                    assert!(printed.contains(expected), "{broker:?} {qos}: {printed}");
                }
            }
        }
    }
}
