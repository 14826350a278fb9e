#![allow(clippy::unwrap_used)]

use minikv_base::env::Env;
use minikv_base::env::disk::DiskPath;
use minikv_cluster::kv::SharedSecret;
use minikv_node::{Node, NodeOptions};

use minikv_config::Environment;
use minikv_config::sources::kms_settings;

use super::change::RingChange;
use super::*;
use crate::cluster::keyring_sync::{protect_leftover, synchronize};
use crate::keyring::{self, new_key, read_stored, replace};

fn with_static_key() -> Kms {
    let value = format!("main:{}", *new_key().text());
    Kms::new(kms_settings(None, &Environment::of(&[(STATIC_KEY, &value)]), None).unwrap()).unwrap()
}

async fn protect(kms: &Kms, file: &DiskPath) -> StoredRing {
    let change = RingChange::Protect(kms.configured_key());
    kms.change(file, change).await.unwrap()
}

#[tokio::test]
async fn damaged_version_locks_only_itself() {
    let kms = with_static_key();
    let mut stored = kms.new_ring("first").await.unwrap();
    stored.add("second", new_key()).unwrap();
    kms.apply_protection(&mut stored).await.unwrap();
    let other = stored.keys[1].versions[0].protected().unwrap().clone();
    let id = stored.keys[0].versions[0].id();
    stored.keys[0].versions[0] = KeyVersion::Protected(ProtectedKey { id, ..other });
    let ring = kms.unlock(&stored).await;
    assert!(ring.kms(Some("first")).is_err() && ring.kms(Some("second")).is_ok());
    assert!(kms.unlock_error().unwrap().contains(&id.to_string()));
}

#[tokio::test]
async fn saved_copy_is_removed_only_if_the_ring_has_its_keys() {
    let home = tempfile::tempdir().unwrap();
    let dir = DiskPath::from(home.path());
    let (file, saved) = (dir.join("keyring.toml"), dir.join("keyring.toml.saved-1"));
    let plain = keyring::open_stored(&dir, None, &Kms::default())
        .await
        .unwrap();
    let ring = protect(&with_static_key(), &file).await;
    let foreign = StoredRing::new("minikv", new_key()).unwrap();
    for (copy, is_kept) in [(plain, false), (foreign, true)] {
        assert!(replace(&saved, None, &copy).unwrap());
        assert_eq!(job::remove_saved_copies(&dir, &ring).is_err(), is_kept);
        assert_eq!(saved.try_exists().unwrap(), is_kept);
    }
}

#[tokio::test]
async fn cluster_accepts_only_protection_that_the_server_can_decrypt() {
    let home = tempfile::tempdir().unwrap();
    let node = Node::start(Env::real(), NodeOptions::new(home.path().join("store")));
    let node = node.await.unwrap();
    let (kv, dir) = (node.kv(), DiskPath::from(home.path()));
    let (file, kms, none) = (dir.join("keyring.toml"), with_static_key(), Kms::default());
    let in_group_0 = async || {
        let row = kv.secret(SharedSecret::KEYRING).await.unwrap();
        StoredRing::parse(str::from_utf8(&row.value).unwrap()).unwrap()
    };
    let mut plain = synchronize(&kv, Some(&dir), &none).await.unwrap().ring;
    let protected = protect(&kms, &file).await;
    let round = synchronize(&kv, Some(&dir), &none).await.unwrap();
    assert!(round.postponed.is_some());
    assert_eq!(in_group_0().await, plain);
    assert_eq!(read_stored(&file).unwrap().as_ref(), Some(&protected));

    protect_leftover(&kv, &kms, &protected).await.unwrap();
    assert!(!in_group_0().await.has_plain_keys());

    // A node that missed the move returns with a key of its own.
    plain.add("payroll", new_key()).unwrap();
    assert!(replace(&file, Some(&protected), &plain).unwrap());
    let merged = synchronize(&kv, Some(&dir), &kms).await.unwrap().ring;
    assert!(!merged.has_plain_keys() && merged.first_missing(&plain).is_none());
    assert_eq!(in_group_0().await, merged);
    assert_eq!(read_stored(&file).unwrap(), Some(merged));
    node.shutdown(Duration::from_secs(10)).await;
}

#[tokio::test]
async fn replaced_static_key_file_fails_the_restart_check() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write_key = || std::fs::write(&file, format!("main:{}\n", *new_key().text())).unwrap();
    write_key();
    let variables = [("MINIO_KMS_SECRET_KEY_FILE", file.path().to_str().unwrap())];
    let kms = Kms::new(kms_settings(None, &Environment::of(&variables), None).unwrap()).unwrap();
    let ring = kms.new_ring("main").await.unwrap();
    let stored = ring.keys[0].versions[0].protected().unwrap();
    kms.check_restart(stored).await.unwrap();
    write_key();
    assert!(matches!(
        kms.check_restart(stored).await,
        Err(KmsError::KeyFile(..))
    ));
}
