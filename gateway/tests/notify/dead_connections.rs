//! A load balancer that forgets its connections without closing them.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use minikv_tests::Poller;

use super::receiver::Receiver;
use super::{ALL, World};

#[derive(Default)]
struct Balancer {
    accepted: AtomicUsize,
    /// Connections with a lower number are forgotten.
    first_known: AtomicUsize,
    /// The forgotten connections that were used.
    wasted: AtomicUsize,
}

impl Balancer {
    /// Is slow, so that concurrent events open several connections.
    fn carry(&self, number: usize, mut from: TcpStream, mut to: TcpStream) -> io::Result<()> {
        let mut buffer = vec![0; 64 << 10];
        while let len @ 1.. = from.read(&mut buffer)? {
            if number < self.first_known.load(SeqCst) {
                self.wasted.fetch_add(1, SeqCst);
                return io::copy(&mut from, &mut io::sink()).map(drop);
            }
            std::thread::sleep(Duration::from_millis(300));
            to.write_all(&buffer[..len])?;
        }
        Ok(())
    }
}

#[test]
#[ignore = "slow"]
fn forgotten_connections_cost_one_timeout() {
    let (world, receiver) = (World::start(), Receiver::start());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    world.define(
        "hooks",
        &format!("http://{}", listener.local_addr().unwrap()),
    );
    let balancer = Arc::new(Balancer::default());
    let (shared, port) = (balancer.clone(), receiver.port);
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let (client, server) = (
                client.unwrap(),
                TcpStream::connect(("127.0.0.1", port)).unwrap(),
            );
            let number = shared.accepted.fetch_add(1, SeqCst);
            for (from, to) in [(&client, &server), (&server, &client)] {
                let (from, to, shared) = (
                    from.try_clone().unwrap(),
                    to.try_clone().unwrap(),
                    shared.clone(),
                );
                // An error means that one side has closed the connection.
                std::thread::spawn(move || shared.carry(number, from, to));
            }
        }
    });
    world.rules(&[("hooks", ALL)]);
    for number in 0..32 {
        world.put(&format!("/photos/{number}"), "x");
    }
    let delivered = "minikv_notification_delivered_events_total{target=\"hooks\"} 32";
    Poller::within_secs(60).until_blocking("the events are acknowledged", || {
        crate::process::http(&world.server.http, "GET", "/metrics", &[], b"")
            .1
            .contains(delivered)
    });
    let open = balancer.accepted.load(SeqCst);
    assert!(open > 2, "{open}");
    balancer.first_known.store(open, SeqCst);
    world.put("/photos/later", "x");
    receiver.expect(&["ObjectCreated:Put later"]);
    assert!(balancer.wasted.load(SeqCst) <= 1);
}
