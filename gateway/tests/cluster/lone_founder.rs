//! A first node that is alone, and is called by a node whose certificate it cannot verify.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::disk::RealDisk;
use minikv_base::env::net::{KnownPeer, Net, TrafficClass};
use minikv_base::env::{clock, task};
use minikv_net::{Authority, ClusterNetwork, Membership, NodeKey};
use minikv_tests::server::free_port;

use crate::process::Server;

/// A node of the store in `dir` that keeps calling `address`, with a certificate from its own CA.
fn caller(dir: &Path, node: u64, address: &str, issued: u64) -> Arc<ClusterNetwork> {
    let stored = minikv_node::stored_node(&RealDisk, &dir.join("minikv-data"));
    let cluster = stored.unwrap().unwrap().cluster;
    let (authority, key) = (Authority::generate(cluster), NodeKey::generate());
    let network = ClusterNetwork::without_port(Membership {
        cluster,
        node,
        authority_pem: authority.certificate_pem().to_owned(),
        certificate_pem: authority.certify(node, &key.public_key(), issued).unwrap(),
        key,
    })
    .unwrap();
    let to = if node == 1 { 2 } else { 1 };
    network.know(vec![KnownPeer {
        node: to,
        address: address.to_owned(),
        key: bytes::Bytes::new(),
    }]);
    // A node dials only while it has something to send.
    let sender = Arc::downgrade(&network);
    drop(task::spawn(async move {
        while let Some(network) = sender.upgrade() {
            let _never_connects =
                network.send(to, TrafficClass::Log, bytes::Bytes::from_static(b"?"));
            drop(network);
            clock::sleep(Duration::from_millis(100)).await;
        }
    }));
    network
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn unverified_caller_stops_only_a_store_that_is_founding_its_cluster() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let address = format!("127.0.0.1:{}", free_port());
    let start = || Server::spawn(dir, &["--advertise-addr", &address], &[]);
    let now = clock::wall_ms() / 1_000;
    Server::spawn(dir, &[], &[]).unwrap().stop();
    for _ in 0..2 {
        let peer = caller(dir, 2, &address, now);
        let error = start().err().unwrap();
        assert!(
            error.contains("node 2 of its cluster is calling"),
            "{error}"
        );
        peer.stop().await;
    }
    let _own_probe = caller(dir, 1, &address, now);
    start().unwrap().stop();

    let year = 365 * 86_400;
    let _callers = [now, now - year].map(|issued| caller(dir, 2, &address, issued));
    start().unwrap().stop();
}
