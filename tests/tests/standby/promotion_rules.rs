//! When a standby may be promoted, and what the promoted store does.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_cluster::kv::{
    Conditions, CreateBucket, KvError, Lock, NewPart, Refusal, VersionSelector, Versioning,
};
use minikv_node::backup::{Restore, RestoreError};
use minikv_node::standby::Primary;
use minikv_node::{ClusterVersion, stored_node};
use minikv_sim::run;
use minikv_tests::client::TENANT;

use super::*;

#[test]
fn promotion_needs_a_complete_round_and_a_stopped_follower() {
    run(1, async {
        let mut sites = Sites::new(0).await;
        assert!(matches!(
            try_promote(&sites.disk.after_kill()).await,
            Err(StandbyError::NoCompleteRound)
        ));
        sites.round().await;
        assert!(matches!(
            try_promote(&sites.disk).await,
            Err(StandbyError::Storage(_))
        ));
        sites.standby.close().await.unwrap();
        try_promote(&sites.disk).await.unwrap();
        assert!(
            sites
                .disk
                .files()
                .iter()
                .all(|(path, _)| !path.to_string_lossy().contains("standby"))
        );
    });
}

#[test]
fn promoted_store_keeps_the_floor_although_both_clocks_are_ahead() {
    run(1, async {
        let mut sites = Sites::following(0).await;
        let (real_ms, day_ms) = (clock::wall_ms(), 86_400_000);
        minikv_sim::set_wall_offset_ms(6 * day_ms as i64);
        sites.round().await;
        let promoted = sites.take_over().await;
        let expiry_ms = promoted.node.kv().clock().expiry_ms();
        assert!(expiry_ms.abs_diff(real_ms) < day_ms);
    });
}

#[test]
fn standbys_and_stores_are_not_mistaken_for_each_other() {
    run(1, async {
        let sites = Sites::following(0).await;
        let (disk, groups) = (
            sites.disk.after_kill(),
            sites.primary.hold().await.unwrap().groups,
        );
        let refused = Node::start(disk.env(), options(0)).await.err().unwrap();
        assert!(refused.to_string().contains("is a standby"), "{refused}");
        let restore = Restore::begin(disk.env(), options(0), ClusterVersion::FIRST, groups).await;
        assert!(matches!(restore, Err(RestoreError::NotEmpty(_))));
        assert_eq!(disk.files(), sites.disk.files());

        let store = sites.store.kill().root();
        for has_marker in [false, true] {
            if has_marker {
                let path = "/data/minikv-standby";
                store.plant(path, &disk.contents(path).unwrap()).unwrap();
            }
            let before = store.files();
            assert!(matches!(
                Standby::open(store.env(), options(0)).await,
                Err(StandbyError::NotEmpty(_))
            ));
            assert!(matches!(
                try_promote(&store).await,
                Err(StandbyError::NotStandby(_))
            ));
            assert_eq!(store.files(), before);
        }
    });
}

#[test]
fn promoted_store_keeps_locks_ttls_and_uploads_and_reuses_no_id() {
    run(1, async {
        let mut sites = Sites::following(0).await;
        let (old, plain) = (sites.store.node.kv(), sites.store.bucket.clone());
        let create = |name: &str| CreateBucket {
            name: name.to_owned(),
            tenant: TENANT,
            owner: "owner".to_owned(),
            versioning: Versioning::Enabled,
            lock: true,
            settings: Bytes::new(),
        };
        let locked = old.create_bucket(create("locked")).await.unwrap();
        let (key, value, any) = (
            || Bytes::from("5"),
            || NewContent::Inline("value".into()),
            Conditions::default,
        );
        let version = || NewVersion {
            size: 5,
            ..NewVersion::default()
        };
        let lock = Lock {
            retention: None,
            hold: Some(true),
        };
        old.put(
            &locked,
            key(),
            NewVersion { lock, ..version() },
            value(),
            any(),
        )
        .await
        .unwrap();
        let held = old
            .head(&locked, b"5", &VersionSelector::Current)
            .await
            .unwrap()
            .unwrap();
        let ttl = Some(Duration::from_secs(10));
        old.put(
            &plain,
            key(),
            NewVersion { ttl, ..version() },
            value(),
            any(),
        )
        .await
        .unwrap();
        let upload = old
            .create_upload(&plain, key(), Bytes::new(), Lock::default())
            .await
            .unwrap();
        let part = NewPart {
            size: 5,
            ..NewPart::default()
        };
        old.put_part(&plain, key(), upload.id, 1, part, value())
            .await
            .unwrap();
        sites.round().await;

        let promoted = sites.take_over().await;
        let new = promoted.node.kv();
        let stored = stored_node(&promoted.disks.root(), "/data".as_ref())
            .unwrap()
            .unwrap();
        assert_ne!(Some(stored.cluster), sites.standby.status().cluster);
        let deleted = new
            .delete(&locked, key(), VersionSelector::Id(held.id), any())
            .await;
        assert!(
            matches!(deleted, Err(KvError::Refused(Refusal::Locked))),
            "{deleted:?}"
        );
        assert_eq!(promoted.get(5).await.unwrap(), "value");
        clock::sleep(Duration::from_secs(12)).await;
        assert!(
            new.head(&plain, b"5", &VersionSelector::Current)
                .await
                .unwrap()
                .is_none()
        );
        let parts = new.parts(&plain, b"5", upload.id, 0, 10).await.unwrap();
        new.complete_upload(
            &plain,
            key(),
            upload.id,
            parts.counter,
            &[1],
            version(),
            any(),
        )
        .await
        .unwrap();
        assert_eq!(promoted.get(5).await.unwrap(), "value");

        let mut ids = Vec::new();
        for kv in [&old, &new].repeat(12) {
            kv.put(&locked, key(), version(), value(), any())
                .await
                .unwrap();
            let id = kv
                .head(&locked, b"5", &VersionSelector::Current)
                .await
                .unwrap()
                .unwrap()
                .id;
            assert!(!ids.contains(&id));
            ids.push(id);
        }
        let lost = old.create_bucket(create("lost")).await.unwrap();
        assert_ne!(new.create_bucket(create("new")).await.unwrap().id, lost.id);
    });
}
