//! Changes to users and access keys on a running node.

#![allow(clippy::unwrap_used)]

use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_cluster::kv::{IdentityChange, IdentityView, KvError};
use minikv_sim::{SimDisk, run};

use crate::{Node, NodeOptions};

#[test]
fn first_identity_change_on_a_single_node_succeeds_immediately() {
    run(1, async {
        let disk = SimDisk::new(1);
        disk.plant_dir("/").unwrap();
        let mut options = NodeOptions::new("/data");
        options.data_groups = 1;
        options.limits.segment_bytes = Some(512 << 10);
        options.limits.overlay_bytes = 1 << 20;
        let node = Node::start(disk.env(), options).await.unwrap();
        let kv = node.kv();
        let began = clock::now();
        let add = |_: &IdentityView<'_>| {
            let change = IdentityChange::Put(Bytes::from_static(b"alice"), Bytes::new());
            Ok(Ok::<_, KvError>((change, ())))
        };
        kv.change_identity(add).await.unwrap();
        assert!(began.elapsed() < Duration::from_secs(1));
        let (bucket, revision) = kv.bucket_and_identity("photos").await.unwrap();
        assert!(bucket.is_none());
        assert_eq!(revision, 1);
        let all = kv.identities(|view| view.all(b"al")).await.unwrap();
        assert_eq!(all, [(Bytes::from_static(b"ice"), Bytes::new())]);
        node.shutdown(Duration::from_secs(5)).await;
    });
}
