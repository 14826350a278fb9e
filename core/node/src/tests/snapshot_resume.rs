//! A change of leader while node 3 fetches a snapshot from node 1.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::ids::GroupId;
use minikv_base::types::Bucket;
use minikv_cluster::replica::Replica;
use minikv_proto::peer::{self, message::Content, peer_request};
use minikv_sim::{Delivery, Poller, run};
use parking_lot::Mutex;
use prost::Message;

use super::cluster::Nodes;
use super::single_node::{get, make_bucket, put};
use crate::NodeOptions;

const POLL: Poller = Poller::within_secs(8).every_ms(5);
const GROUP: GroupId = GroupId(1);

struct Transfer {
    nodes: Nodes,
    bucket: Bucket,
    /// The nodes from which node 3 has requested rows.
    sources: Arc<Mutex<BTreeSet<u64>>>,
    written: usize,
}

fn value(number: usize) -> Bytes {
    vec![number as u8; 1000].into()
}

impl Transfer {
    /// Returns once the transfer has begun. Its first request is lost, so it takes two more seconds.
    async fn begin(seed: u64) -> Transfer {
        let short_log = |options: &mut NodeOptions| {
            options.data_groups = 1;
            options.limits.keep_log_bytes = 20_000;
        };
        let nodes = Nodes::start(seed, 3, |_| {}, short_log).await;
        nodes.lead(GroupId::DIRECTORY, 2).await;
        nodes.lead(GROUP, 1).await;
        let bucket = make_bucket(&nodes.node(1).kv(), "b").await;
        let mut transfer = Transfer {
            nodes,
            bucket,
            sources: Arc::default(),
            written: 0,
        };
        transfer.isolate(3);
        transfer.write_and_checkpoint(30, 1..3).await;
        transfer.write_and_checkpoint(30, 1..3).await;
        let sources = transfer.sources.clone();
        transfer.nodes.net.tap(move |sent| {
            let message = peer::Message::decode(sent.message.clone()).unwrap();
            let Some(Content::Request(peer::PeerRequest {
                what: Some(peer_request::What::Piece(_)),
                ..
            })) = message.content
            else {
                return Delivery::Normal;
            };
            if sources.lock().insert(sent.to) && sent.to == 1 {
                Delivery::Held
            } else {
                Delivery::Normal
            }
        });
        transfer.nodes.net.clear_cuts();
        POLL.until("the transfer begins", || {
            !transfer.sources.lock().is_empty()
        })
        .await;
        transfer
    }

    fn isolate(&self, node: u64) {
        for other in 1..=3 {
            self.nodes.net.cut(node, other);
            self.nodes.net.cut(other, node);
        }
    }

    fn replica(&self, node: u64) -> Arc<Replica> {
        self.nodes
            .node(node)
            .router
            .groups
            .get(GROUP)
            .unwrap()
            .replica
            .clone()
    }

    async fn write_and_checkpoint(&mut self, count: usize, on: Range<u64>) {
        let kv = self.nodes.node(1).kv();
        for number in self.written..self.written + count {
            put(&kv, &self.bucket, &number.to_string(), value(number)).await;
        }
        self.written += count;
        POLL.until("node 2 has all writes", || {
            self.replica(2).applied() == self.replica(1).applied()
        })
        .await;
        for node in on {
            self.nodes.node(node).checkpoint_now().await.unwrap();
        }
    }

    /// Checks that node 3 catches up, and returns the nodes that it fetched rows from.
    async fn finish(self) -> Vec<u64> {
        POLL.until("node 3 catches up", || {
            self.replica(3).applied_and_digest() == self.replica(2).applied_and_digest()
        })
        .await;
        assert_eq!(self.replica(3).installs(), 1);
        // Now no write commits without node 3.
        self.isolate(1);
        let kv = self.nodes.node(3).kv();
        put(&kv, &self.bucket, "last", "value".into()).await;
        for number in 0..self.written {
            assert_eq!(
                get(&kv, &self.bucket, &number.to_string()).await,
                value(number)
            );
        }
        self.sources.lock().iter().copied().collect()
    }
}

#[test]
#[ignore = "slow"]
fn transfer_continues_under_the_new_leader() {
    for writes_since_the_snapshot in [0, 10] {
        run(1, async move {
            let mut transfer = Transfer::begin(1).await;
            transfer
                .write_and_checkpoint(writes_since_the_snapshot, 2..3)
                .await;
            transfer.nodes.lead(GROUP, 2).await;
            assert_eq!(transfer.replica(3).installs(), 0);
            assert_eq!(transfer.finish().await, [1]);
        });
    }
}

#[test]
fn transfer_restarts_if_the_new_leader_has_purged_the_entries_after_it() {
    run(2, async {
        let mut transfer = Transfer::begin(2).await;
        // The log is purged in steps, and these writes make one.
        transfer.write_and_checkpoint(2, 2..3).await;
        transfer.write_and_checkpoint(30, 2..3).await;
        transfer.nodes.lead(GROUP, 2).await;
        assert_eq!(transfer.finish().await, [1, 2]);
    });
}

#[test]
fn transfer_restarts_if_its_sender_fails() {
    run(3, async {
        let transfer = Transfer::begin(3).await;
        transfer.isolate(1);
        assert_eq!(transfer.finish().await, [1, 2]);
    });
}
