//! The order in which compaction deletes a segment: first a durable location index that does not refer to it, then the file.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_sim::{PowerCut, run};

use super::simulated;
use super::single_node::{get, make_bucket, put};
use crate::Node;

const OBJECTS: u8 = 24;

fn content(number: u8) -> Bytes {
    Bytes::from(vec![number; 100_000])
}

#[test]
fn segment_is_deleted_only_after_no_durable_location_refers_to_it() {
    run(1, async {
        let disk = simulated::disk(1);
        let mut options = simulated::options();
        options.limits.compact_every = Duration::from_secs(3600);
        let node = Node::start(disk.env(), options.clone()).await.unwrap();
        let kv = node.kv();
        let bucket = make_bucket(&kv, "b").await;
        for number in 0..OBJECTS {
            put(&kv, &bucket, &number.to_string(), content(number)).await;
        }
        // Every segment keeps a live object, which compaction has to move.
        for number in (0..OBJECTS).filter(|number| number % 4 != 0) {
            put(&kv, &bucket, &number.to_string(), Bytes::new()).await;
        }
        clock::sleep(Duration::from_secs(5)).await;
        node.checkpoint_now().await.unwrap();
        let segments = || {
            let all = node.log.segments().into_iter();
            all.map(|segment| (segment.stream, segment.number))
        };
        let mut deleted: Vec<_> = segments().collect();
        node.compact_now().await.unwrap();
        deleted.retain(|before| segments().all(|now| now != *before));
        assert!(!deleted.is_empty());
        for (stream, number) in deleted {
            let is_referenced = node.store.locations.references(stream, number);
            assert!(!is_referenced, "{stream} segment {number}");
        }

        let disk = disk.after_power_cut(&PowerCut::None);
        let node = Node::start(disk.env(), options).await.unwrap();
        for number in (0..OBJECTS).step_by(4) {
            let read = get(&node.kv(), &bucket, &number.to_string()).await;
            assert!(read == content(number), "object {number}");
        }
    });
}
