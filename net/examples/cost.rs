//! Measures the cost of messages between two nodes, summed over both sides:
//! `cargo run --release --example cost`.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "measures on real sockets"
)]

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all, ready};
use minikv_base::env::net::{KnownPeer, Net, NotSent, TrafficClass};
use minikv_net::{
    Authority, ClusterNetwork, JoinAdmission, JoinReply, JoinRequest, Membership, NodeKey,
    NotAdmitted,
};
use tokio::net::TcpListener;

struct RejectAllJoins;

impl JoinAdmission for RejectAllJoins {
    fn admit(&self, _: JoinRequest) -> BoxFuture<'_, Result<JoinReply, NotAdmitted>> {
        let why = "joining is disabled".to_owned();
        Box::pin(ready(Err(NotAdmitted::Refused(why))))
    }
}

/// CPU seconds used by this process.
fn cpu() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let after_name = stat.rsplit(')').next().unwrap();
    let fields: Vec<&str> = after_name.split_whitespace().collect();
    let ticks = |at: usize| fields[at].parse::<f64>().unwrap();
    (ticks(11) + ticks(12)) / 100.0
}

async fn start(authority: &Authority, node: u64) -> (Arc<ClusterNetwork>, String) {
    let key = NodeKey::generate();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let membership = Membership {
        cluster: 1,
        node,
        authority_pem: authority.certificate_pem().to_owned(),
        certificate_pem: authority.certify(node, &key.public_key(), now).unwrap(),
        key,
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let network = ClusterNetwork::start(membership, listener, Arc::new(RejectAllJoins)).unwrap();
    (network, address)
}

async fn send(from: &ClusterNetwork, to: u64, lane: TrafficClass, message: Bytes) {
    while let Err(error) = from.send(to, lane, message.clone()) {
        assert_eq!(error, NotSent::Full);
        from.room(to, lane).await;
    }
}

#[tokio::main]
async fn main() {
    let authority = Authority::generate(1);
    let ((one, _), (two, address)) = (start(&authority, 1).await, start(&authority, 2).await);
    one.know(vec![KnownPeer {
        node: 2,
        address,
        key: Bytes::new(),
    }]);
    for lane in TrafficClass::ALL {
        send(&one, 2, lane, Bytes::new()).await;
        two.receive().await;
    }

    let question = Bytes::from(vec![7; 200]);
    for (at_once, count) in [(1, 40_000), (16, 300_000), (256, 600_000)] {
        let (start, before) = (Instant::now(), cpu());
        let answering = async {
            for _ in 0..count {
                let (from, message) = two.receive().await;
                send(&two, from, TrafficClass::Log, message).await;
            }
        };
        let asking = async {
            join_all((0..at_once).map(|_| send(&one, 2, TrafficClass::Log, question.clone())))
                .await;
            for answered in 1..=count {
                one.receive().await;
                if answered + at_once <= count {
                    send(&one, 2, TrafficClass::Log, question.clone()).await;
                }
            }
        };
        futures::future::join(answering, asking).await;
        let (cpu, took) = (cpu() - before, start.elapsed().as_secs_f64());
        let messages = 2.0 * count as f64;
        println!(
            "200-byte round trips, {at_once:>3} in flight: {:5.1} us CPU/message, {:7.0} messages/s",
            cpu * 1e6 / messages,
            messages / took
        );
    }

    let frame = Bytes::from(vec![7; 1 << 20]);
    let count = 4096;
    let (start, before) = (Instant::now(), cpu());
    let sending = async {
        for _ in 0..count {
            send(&one, 2, TrafficClass::Bulk, frame.clone()).await;
        }
    };
    let receiving = async {
        for _ in 0..count {
            two.receive().await;
        }
    };
    futures::future::join(sending, receiving).await;
    let gb = f64::from(count) * 1_048_576.0 / 1e9;
    let (cpu, took) = (cpu() - before, start.elapsed().as_secs_f64());
    println!(
        "1 MiB frames: {:.2} s CPU/GB, {:.0} MB/s",
        cpu / gb,
        gb * 1e3 / took
    );
}
