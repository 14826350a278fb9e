//! Another program fills the disk while writes are on their way to it.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;

use super::tests::{get, keys, make_bucket, new, put};
use super::{Node, sim_tests};
use crate::env::disk::{Disk, Open};
use crate::env::sim::{SimDisk, run};
use crate::env::{clock, task};
use crate::types::{Conditions, KvError, NewContent};

const FILLER: &str = "/filler";

async fn start(disk: &SimDisk) -> Arc<Node> {
    disk.set_capacity(256 << 20);
    let mut options = sim_tests::options();
    options.limits.segment_bytes = Some(256 << 10);
    options.limits.abandon_after = Duration::from_secs(600);
    Node::start(disk.env(), options).await.unwrap()
}

fn fill(disk: &SimDisk) {
    let free = disk.space(Path::new("/data")).unwrap().free;
    let file = disk.open(Path::new(FILLER), Open::CreateNew).unwrap();
    file.allocate(free).unwrap();
}

#[test]
fn uploads_are_told_that_the_disk_is_full() {
    run(1, async {
        let disk = sim_tests::disk(1);
        let node = start(&disk).await;
        let kv = node.kv();
        let bucket = make_bucket(&kv, "b").await;
        let body = Bytes::from(vec![7; 64 << 10]);
        let mut stages = Vec::new();
        for number in 0..40 {
            let (key, any) = (format!("k{number}").into(), Conditions::default());
            stages.push(kv.open_stage(&bucket, key, None, &any).await.unwrap());
        }
        fill(&disk);
        let uploads = stages.into_iter().map(async |mut stage| {
            stage.write(body.clone()).await?;
            stage.finish().await.map(drop)
        });
        let answers = clock::timeout(Duration::from_secs(1), join_all(uploads)).await;
        let answers = answers.expect("they wait for room");
        let refused: Vec<_> = answers.into_iter().filter_map(Result::err).collect();
        assert!(refused.len() >= 30, "{refused:?}");
        let is_full = |error: &KvError| matches!(error, KvError::NoRoom(_));
        assert!(refused.iter().all(is_full), "{refused:?}");

        disk.remove(Path::new(FILLER)).unwrap();
        clock::sleep(Duration::from_secs(2)).await;
        put(&kv, &bucket, "later", body.clone()).await;
        assert_eq!(get(&kv, &bucket, "later").await, body);
        node.shutdown(Duration::from_secs(5)).await;
    });
}

#[test]
fn a_node_stops_while_its_entries_wait_for_room() {
    run(2, async {
        let disk = sim_tests::disk(2);
        let node = start(&disk).await;
        let kv = node.kv();
        let bucket = make_bucket(&kv, "b").await;
        let body = Bytes::from(vec![7; 4000]);
        fill(&disk);
        let write = |number| {
            let (kv, bucket, key) = (kv.clone(), bucket.clone(), format!("k{number}"));
            let (version, content) = (new(body.len(), "etag"), NewContent::Inline(body.clone()));
            task::spawn(async move {
                let any = Conditions::default();
                let written = kv.put(&bucket, key.clone().into(), version, content, any);
                written.await.map(|_| key)
            })
        };
        let writes: Vec<_> = (0..400).map(write).collect();
        clock::sleep(Duration::from_secs(1)).await;
        let log = Arc::clone(&node.log);
        let stopped = node.shutdown(Duration::from_secs(5));
        let stopped = clock::timeout(Duration::from_secs(10), stopped).await;
        stopped.expect("it waits for room");
        assert!(log.has_failed(), "no entry waited");
        let answers = join_all(writes).await.into_iter();
        let acknowledged: Vec<String> = answers.flat_map(Result::unwrap).collect();
        drop((kv, node, log));

        disk.remove(Path::new(FILLER)).unwrap();
        let node = start(&disk).await;
        let there = keys(&node.kv(), &bucket).await;
        assert!(acknowledged.iter().all(|key| there.contains(key)));
        node.shutdown(Duration::from_secs(5)).await;
    });
}
