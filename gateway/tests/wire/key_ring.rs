//! The key ring: rotation, missing keys, and changes to its file.

use std::path::Path;
use std::time::Duration;

use minikv_model::object::encryption::ring::KeyRing;
use minikv_server::keyring::{self, new_key};

use crate::wire::encryption::{Kind, expect, store, writing};
use crate::wire::world::{World, noise};

fn save(file: &Path, ring: &KeyRing) {
    keyring::write(&file.into(), &ring.stored()).unwrap();
}

fn rotated(ring: &KeyRing, name: &str) -> KeyRing {
    let mut ring = ring.clone();
    ring.rotate(name, new_key()).unwrap();
    ring
}

/// After a rotation, old objects stay readable and new ones use the new key. Copying an old object
/// onto itself moves it to the new key.
#[tokio::test(flavor = "multi_thread")]
async fn objects_stay_readable_after_key_rotation() {
    let world = World::with_bucket().await;
    let body = noise(200_000);
    let old = world.ops.ring();
    for (uri, kind) in [
        ("/bucket/s3", Kind::S3),
        ("/bucket/kms", Kind::Kms("payroll")),
    ] {
        store(&world, uri, &body, kind).await;
    }
    world
        .ops
        .replace_ring(rotated(&rotated(&old, "main"), "payroll"));
    for (uri, kind) in [
        ("/bucket/s3", Kind::S3),
        ("/bucket/kms", Kind::Kms("payroll")),
    ] {
        expect(&world, uri, &body, kind).await;
    }
    store(&world, "/bucket/new", &body, Kind::S3).await;
    let copy = world
        .put("/bucket/s3")
        .with("x-amz-copy-source", "/bucket/s3");
    assert_eq!(writing(copy, Kind::S3).send().await.status, 200);

    // A ring without the original keys reads the moved objects, and reports the missing key for the
    // others.
    let now = world.ops.ring();
    let text = now.text();
    let first = old.current().unwrap().newest().text();
    let without = text.replace(&format!("\"{}\", ", first.as_str()), "");
    let without = KeyRing::parse(&without).unwrap();
    assert!(
        without
            .master(old.current().unwrap().newest().id())
            .is_none()
    );
    world.ops.replace_ring(without);
    expect(&world, "/bucket/s3", &body, Kind::S3).await;
    expect(&world, "/bucket/new", &body, Kind::S3).await;

    let mut unrelated_ring = KeyRing::new("other", new_key()).unwrap();
    unrelated_ring.add("main", new_key()).unwrap();
    world.ops.replace_ring(unrelated_ring);
    let id = now.current().unwrap().newest().id().to_string();
    let lost = world.get("/bucket/new").send().await;
    lost.refused(500, "InternalError");
    assert!(lost.text().contains(&id), "{}", lost.text());
    world
        .get("/bucket/kms")
        .send()
        .await
        .refused(400, "KMS.NotFoundException");
    world.stop().await;
}

/// A running server picks up a change by `minikv key rotate`.
#[tokio::test(flavor = "multi_thread")]
async fn changed_key_ring_is_reloaded_without_a_restart() {
    let world = World::with_bucket().await;
    let dir = tempfile::tempdir().unwrap();
    let file = keyring::path(dir.path(), None);
    let ring = KeyRing::new(keyring::FIRST_KEY, new_key()).unwrap();
    save(&file, &ring);
    world.ops.replace_ring(ring.clone());
    let watching = tokio::spawn(keyring::follow(
        file.clone().into(),
        world.ops.clone(),
        Default::default(),
        true,
    ));
    tokio::time::sleep(Duration::from_millis(100)).await;
    let rotated = rotated(&ring, keyring::FIRST_KEY);
    save(&file, &rotated);
    for _ in 0..100 {
        if *world.ops.ring() != ring {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(*world.ops.ring(), rotated);
    // A file that cannot be read changes nothing.
    std::fs::write(&file, "current = ").unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(*world.ops.ring(), rotated);
    let jobs = world.ops.outbound().kv().jobs().statuses();
    let job = jobs.iter().find(|job| job.name == "key-ring").unwrap();
    assert_eq!(job.failing.len(), 1, "{job:?}");
    // A repair that changes neither the inode nor the modification time, as `chmod` does.
    let modified = std::fs::metadata(&file).unwrap().modified().unwrap();
    let mut repaired = std::fs::File::create(&file).unwrap();
    std::io::Write::write_all(&mut repaired, rotated.text().as_bytes()).unwrap();
    repaired.set_modified(modified).unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    let jobs = world.ops.outbound().kv().jobs().statuses();
    assert!(
        jobs.iter()
            .all(|job| job.name != "key-ring" || job.failing.is_empty())
    );
    watching.abort();
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn older_or_foreign_key_ring_takes_no_key_from_a_running_server() {
    let world = World::with_bucket().await;
    let dir = tempfile::tempdir().unwrap();
    let file = keyring::path(dir.path(), None);
    let older = KeyRing::clone(&world.ops.ring());
    world.ops.replace_ring(rotated(&older, "main"));
    let body = noise(1_000);
    store(&world, "/bucket/key", &body, Kind::S3).await;
    let watching = tokio::spawn(keyring::follow(
        file.clone().into(),
        world.ops.clone(),
        Default::default(),
        true,
    ));
    tokio::time::sleep(Duration::from_secs(1)).await;
    for ring in [older, KeyRing::new("main", new_key()).unwrap()] {
        save(&file, &ring);
        tokio::time::sleep(Duration::from_secs(4)).await;
        assert_eq!(world.ops.ring().keys(), ring.keys());
        expect(&world, "/bucket/key", &body, Kind::S3).await;
        let jobs = world.ops.outbound().kv().jobs().statuses();
        let job = jobs.iter().find(|job| job.name == "key-ring").unwrap();
        assert_eq!(job.failing.len(), 1, "{job:?}");
    }
    watching.abort();
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn foreign_key_is_not_current_after_the_right_ring_is_put_back() {
    let world = World::with_bucket().await;
    let dir = tempfile::tempdir().unwrap();
    let file = keyring::path(dir.path(), None);
    let own = KeyRing::clone(&world.ops.ring());
    let ops = world.ops.clone();
    let watching = tokio::spawn(keyring::follow(
        file.clone().into(),
        ops,
        Default::default(),
        false,
    ));
    tokio::time::sleep(Duration::from_secs(1)).await;
    for ring in [KeyRing::new("main", new_key()).unwrap(), own] {
        save(&file, &ring);
        let is_loaded = || world.ops.ring().keys() == ring.keys();
        minikv_tests::Poller::within_secs(20)
            .until("the ring is in use", is_loaded)
            .await;
        assert_eq!(
            keyring::read_stored(&file.as_path().into()).unwrap(),
            Some(ring.stored())
        );
    }
    watching.abort();
    world.stop().await;
}
