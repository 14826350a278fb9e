//! One client per node, all working on the same bucket during a fault.
//!
//! ```text
//!   put an object of its own -> put the next number under a key of its own -> read a number that some client wrote     repeat
//! ```
//! Always true:
//! * every response is a success or 503. Anything else fails the test;
//! * a read returns the last number that was acknowledged before the read started, or a later one.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use http::StatusCode;
use minikv_tests::load::{BUCKET, LoadHistory};
use minikv_tests::s3::{S3, S3Attempt};
use parking_lot::Mutex;

use super::world::{Cluster, verify};

/// The guarantee is two seconds. The rest is slack for a machine that also runs other tests.
pub const GOES_ON: Duration = Duration::from_secs(6);
const NUMBERS: usize = 4;
/// From the end of a fault until a node serves again.
const BACK_TIMEOUT: Duration = Duration::from_secs(20);

/// The increasing numbers written under one key.
#[derive(Default)]
struct Number {
    last: u64,
    acknowledged: u64,
    /// Writes that got a 503. They may still take effect, even later.
    unknown: BTreeSet<u64>,
}

#[derive(Default)]
pub struct Load {
    known: LoadHistory,
    numbers: [[Mutex<Number>; NUMBERS]; 3],
    ended: Mutex<Option<Instant>>,
}

/// What the client of one node saw.
#[derive(Debug)]
pub struct ClientStats {
    pub served: u32,
    /// Responses with status 503.
    pub refused: u32,
    /// The longest time without a success, until the fault ended.
    pub gap: Duration,
    /// The latency of the slowest 503.
    pub slowest: Duration,
    /// From the end of the fault to a success.
    pub back: Duration,
}

fn is_served(node: usize, answer: &S3Attempt) -> bool {
    match answer.status() {
        Some(status) if status.is_success() => true,
        Some(StatusCode::SERVICE_UNAVAILABLE) => false,
        _ => panic!("node {node}: {}", answer.tell()),
    }
}

impl Load {
    pub async fn begin(cluster: &Cluster) -> Load {
        let load = Load::default();
        let s3 = cluster.any().s3();
        load.known.create_bucket(&s3).await.unwrap();
        load
    }

    /// Marks the end of the fault. Each client continues until it is served.
    pub fn end(&self) {
        *self.ended.lock() = Some(Instant::now());
    }

    /// Runs clients against these nodes while `fault` runs, until `end`.
    pub async fn during<T>(
        &self,
        cluster: &Cluster,
        nodes: &[usize],
        fault: impl Future<Output = T>,
    ) -> (Vec<ClientStats>, T) {
        *self.ended.lock() = None;
        let clients = nodes.iter().map(|node| self.client(cluster, *node));
        let fault = async {
            tokio::time::sleep(Duration::from_millis(300)).await;
            let told = fault.await;
            self.end();
            told
        };
        tokio::join!(futures::future::join_all(clients), fault)
    }

    async fn client(&self, cluster: &Cluster, node: usize) -> ClientStats {
        let s3 = cluster.server(node).s3();
        let mut seen = ClientStats {
            served: 0,
            refused: 0,
            gap: Duration::ZERO,
            slowest: Duration::ZERO,
            back: Duration::ZERO,
        };
        let mut last = Instant::now();
        loop {
            let (ended, began) = (*self.ended.lock(), Instant::now());
            let turn = (seen.served + seen.refused) as usize;
            let is_done = self.step(&s3, node, turn).await;
            let until = ended.unwrap_or_else(Instant::now);
            seen.gap = seen.gap.max(until.saturating_duration_since(last));
            match is_done {
                true => {
                    seen.served += 1;
                    last = Instant::now();
                }
                false => {
                    seen.refused += 1;
                    seen.slowest = seen.slowest.max(began.elapsed());
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
            if let Some(ended) = ended {
                seen.back = ended.elapsed();
                if is_done {
                    return seen;
                }
                assert!(
                    seen.back < BACK_TIMEOUT,
                    "node {node} does not serve {:?} after the fault: {seen:?}",
                    seen.back
                );
            }
        }
    }

    async fn step(&self, s3: &S3, node: usize, turn: usize) -> bool {
        let size = [100, 5000, 300_000, 1000][turn % 4];
        let key = format!("node-{node}/{}", turn % 13);
        let put = self.known.put(s3, &key, size).await.unwrap();
        is_served(node, &put)
            && self.write_number(s3, node, turn % NUMBERS).await
            && self
                .read_number(s3, node, turn / 3 % 3, turn % NUMBERS)
                .await
    }

    async fn write_number(&self, s3: &S3, node: usize, key: usize) -> bool {
        let number = &self.numbers[node][key];
        let next = {
            let mut number = number.lock();
            number.last += 1;
            let next = number.last;
            number.unknown.insert(next);
            next
        };
        let body = next.to_string().into();
        let put = s3.put(BUCKET, &format!("number-{node}-{key}"), body).await;
        let is_done = is_served(node, &put);
        if is_done {
            let mut number = number.lock();
            number.unknown.remove(&next);
            number.acknowledged = next;
        }
        is_done
    }

    async fn read_number(&self, s3: &S3, node: usize, writer: usize, key: usize) -> bool {
        let number = &self.numbers[writer][key];
        let before = number.lock().acknowledged;
        let got = s3.get(BUCKET, &format!("number-{writer}-{key}")).await;
        if got.status() == Some(StatusCode::NOT_FOUND) {
            assert_eq!(before, 0, "node {node} does not find number-{writer}-{key}");
            return true;
        }
        if !is_served(node, &got) {
            return false;
        }
        let body = got.ok().map(|reply| reply.body.to_vec());
        let read = String::from_utf8(body.unwrap()).unwrap();
        let read: u64 = read.parse().unwrap();
        assert!(
            read >= before || number.lock().unknown.contains(&read),
            "node {node} reads {read} from number-{writer}-{key} after {before} was acknowledged"
        );
        true
    }

    /// Checks that every acknowledged write is readable through every node.
    pub async fn verify(&self, cluster: &Cluster) {
        for (node, server) in cluster.servers.iter().enumerate() {
            let Some(server) = server else { continue };
            verify(&self.known, server).await;
            for (writer, keys) in self.numbers.iter().enumerate() {
                for key in 0..keys.len() {
                    let is_read = self.read_number(&server.s3(), node, writer, key).await;
                    assert!(is_read, "node {node} returns 503");
                }
            }
        }
    }
}
