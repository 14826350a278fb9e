//! Another program fills the disk while writes are in flight.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use minikv_base::env::disk::{Disk, Open};
use minikv_base::env::{clock, task};
use minikv_base::types::{Conditions, KvError, NewContent, VersionSelector};
use minikv_sim::{Scope, SimDisk, run};

use super::simulated;
use super::single_node::{get, keys, make_bucket, new, put};
use crate::Node;

const FILLER: &str = "/filler";

async fn start(disk: &SimDisk) -> Arc<Node> {
    disk.set_capacity(256 << 20);
    let mut options = simulated::options();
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
fn uploads_fail_with_a_disk_full_error() {
    run(1, async {
        let disk = simulated::disk(1);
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
        let answers = answers.expect("uploads must not wait for free space");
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
fn node_shuts_down_while_entries_wait_for_free_space() {
    run(2, async {
        let disk = simulated::disk(2);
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
        stopped.expect("shutdown must not wait for free space");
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

/// Another program takes every byte as soon as it is freed.
fn keep_full(disk: &SimDisk) -> task::JoinHandle<()> {
    let disk = disk.clone();
    let filler = disk.open(Path::new(FILLER), Open::CreateNew).unwrap();
    let take = move || {
        let free = disk.space(Path::new("/data")).unwrap().free;
        if free > 0 {
            filler.allocate(filler.len().unwrap() + free).unwrap();
        }
    };
    take();
    task::spawn(async move {
        loop {
            clock::sleep(Duration::from_millis(1)).await;
            take();
        }
    })
}

#[test]
fn node_restarts_and_deletes_while_another_program_keeps_the_disk_full() {
    run(3, async {
        let mut disk = simulated::disk(3);
        let node = start(&disk).await;
        let bucket = make_bucket(&node.kv(), "b").await;
        for number in 0..9 {
            put(&node.kv(), &bucket, &number.to_string(), "kept".into()).await;
        }
        node.shutdown(Duration::from_secs(5)).await;
        drop(node);
        for number in 0..8 {
            let other_program = keep_full(&disk);
            let scope = Scope::new("node");
            let started = scope.spawn({
                let disk = disk.clone();
                async move { start(&disk).await }
            });
            let node = started.await.unwrap();
            let (kv, key) = (node.kv(), number.to_string().into());
            let deleted = kv.delete(
                &bucket,
                key,
                VersionSelector::Current,
                Conditions::default(),
            );
            deleted.await.unwrap();
            assert_eq!(keys(&kv, &bucket).await.len(), 8 - number);
            assert_eq!(get(&kv, &bucket, "8").await, "kept");
            // The other program takes the reserved space that the checkpoint borrows, so it may
            // fail.
            let _ = node.checkpoint_now().await;
            if number % 2 == 0 {
                node.shutdown(Duration::from_secs(5)).await;
            }
            other_program.abort();
            scope.kill();
            disk = disk.after_kill();
            disk.remove(Path::new(FILLER)).unwrap();
        }
    });
}

#[test]
fn checkpoint_and_shutdown_on_a_full_disk_keep_most_reserved_space() {
    run(4, async {
        let disk = simulated::disk(4);
        let node = start(&disk).await;
        let bucket = make_bucket(&node.kv(), "b").await;
        put(&node.kv(), &bucket, "a", "kept".into()).await;
        let ballast = || disk.contents("/data/log/ballast").unwrap().len();
        let whole = ballast();
        fill(&disk);
        node.checkpoint_now().await.unwrap();
        node.shutdown(Duration::from_secs(5)).await;
        assert!(ballast() > whole / 10 * 9, "{} of {whole}", ballast());
        assert_eq!(disk.space(Path::new("/data")).unwrap().free, 0);
    });
}
