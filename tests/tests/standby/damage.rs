//! Data is damaged on the primary or on the standby.

use std::path::PathBuf;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::env::disk::{Disk, Open};
use minikv_proto::backup::Answer;
use minikv_sim::run;

use super::*;
use crate::drives::machine::content;

/// The log file and offset at which these bytes are stored.
fn locate(disk: &SimDisk, bytes: &[u8]) -> (PathBuf, u64) {
    let mut files = disk
        .files()
        .into_iter()
        .filter(|(path, _)| path.to_string_lossy().contains("blob"));
    let found = files.find_map(|(path, _)| {
        let at = disk
            .contents(&path)
            .unwrap()
            .windows(bytes.len())
            .position(|window| window == bytes)?;
        Some((path, at as u64))
    });
    found.unwrap()
}

fn flip(disk: &SimDisk, (path, at): &(PathBuf, u64)) {
    disk.flip_bit(path, *at, 0).unwrap();
}

#[test]
fn nothing_is_freed_while_the_primary_cannot_read_an_object() {
    run(1, async {
        let mut sites = Sites::following(0).await;
        sites.store.put_all(2..3).await;
        sites.store.delete(0).await;
        let source = sites.store.disks.root();
        let spot = locate(&source, &content(2, 64));
        flip(&source, &spot);
        for _ in 0..2 {
            assert_eq!(sites.round().await.freed_items, 0);
            assert_eq!(sites.standby.status().missing_objects, ["bucket/2"]);
        }
        let disk = sites.disk.after_kill();
        assert!(matches!(
            try_promote(&disk).await,
            Err(StandbyError::DataMissing(1))
        ));
        let how = PromoteOptions { accept_loss: true };
        promote(disk.env(), standby_options(), how).await.unwrap();
        let promoted = serve(&disk).await;
        promoted.read_all(1..2).await;
        assert!(promoted.get(2).await.is_err());

        flip(&source, &spot);
        assert_eq!(sites.round().await.freed_items, 1);
        sites.take_over().await.read_all(1..3).await;
    });
}

#[test]
fn small_object_survives_the_drives_that_it_has_just_moved_to() {
    run(1, async {
        let mut sites = Sites::new(3).await;
        sites.store.put(2, content(2, 30_000)).await.unwrap();
        sites.store.flush().await;
        sites.round().await;
        sites.store.move_small_objects().await;
        let lose = |answer: &mut Answer| {
            answer
                .items
                .iter_mut()
                .for_each(|item| (item.bytes, item.crc64) = (None, 0))
        };
        sites.primary.link.lock().edit_answer = Some(lose);
        assert_eq!(sites.round().await.items, 1);
        assert!(sites.take_over().await.get(2).await.unwrap() == content(2, 30_000));
    });
}

#[test]
fn follower_finds_and_repairs_its_damaged_data() {
    run(1, async {
        let mut sites = Sites::following(0).await;
        flip(&sites.disk, &locate(&sites.disk, &content(1, 64)));
        let is_rows = |path: &PathBuf| {
            path.starts_with("/data/groups/g1") && path.extension().is_some_and(|it| it == "run")
        };
        let rows = sites
            .disk
            .files()
            .into_iter()
            .map(|(path, _)| path)
            .find(is_rows)
            .unwrap();
        flip(&sites.disk, &(rows.clone(), 40));
        let damaged_rows = sites.disk.contents(&rows).ok();
        let mut fetched = Vec::new();
        let mut on_round = |report: Result<&RoundReport, &StandbyError>, _: &StandbyStatus| {
            fetched.push(report.unwrap().items)
        };
        let following = sites.standby.follow(&sites.primary, &mut on_round);
        assert!(
            clock::timeout(Duration::from_secs(65), following)
                .await
                .is_err()
        );
        assert_eq!(fetched, [0, 1]);
        assert!(sites.disk.contents(&rows).ok() != damaged_rows);
        sites.take_over().await.read_all(0..2).await;
    });
}

#[test]
fn deleted_log_file_prevents_promotion_until_it_is_fetched_again() {
    run(1, async {
        let mut sites = Sites::following(0).await;
        sites.store.put_all(2..14).await;
        sites.round().await;
        for is_running in [true, false] {
            sites
                .disk
                .remove(&locate(&sites.disk, &content(1, 64)).0)
                .unwrap();
            assert!(matches!(
                try_promote(&sites.disk.after_kill()).await,
                Err(StandbyError::DataMissing(_))
            ));
            if is_running {
                sites.standby.verify().await.unwrap();
            } else {
                sites.disk = sites.disk.after_kill();
                sites.standby = open(&sites.disk).await;
            }
            // A running log rewrites a file that it still has open.
            assert!(sites.round().await.items > 0 || is_running);
            sites.take_over().await.read_all(0..14).await;
        }
    });
}

#[test]
fn missing_or_outdated_subdirectory_of_a_standby_is_rejected() {
    run(1, async {
        let mut sites = Sites::following(0).await;
        let old = sites.disk.after_kill();
        transact(&sites.store, 10..20, "new", 0).await;
        sites.round().await;
        for dir in ["/data/minikv-standby.index", "/data/groups/g1"] {
            let disk = sites.disk.after_kill();
            let files_of = |disk: &SimDisk| {
                disk.files()
                    .into_iter()
                    .filter(|(path, _)| path.starts_with(dir))
            };
            files_of(&disk).for_each(|(path, _)| disk.remove(&path).unwrap());
            assert!(try_promote(&disk.after_kill()).await.is_err());
            files_of(&old)
                .for_each(|(path, _)| disk.plant(&path, &old.contents(&path).unwrap()).unwrap());
            assert!(matches!(
                try_promote(&disk).await,
                Err(StandbyError::Damaged(_))
            ));
        }
    });
}

#[test]
fn truncated_log_file_is_repaired() {
    run(1, async {
        let mut sites = Sites::following(0).await;
        sites.store.put_all(2..14).await;
        sites.round().await;
        let (path, at) = locate(&sites.disk, &content(1, 64));
        let file = sites.disk.open(&path, Open::ReadWrite).unwrap();
        let len = file.len().unwrap();
        file.set_len(at + 50_000).unwrap();
        sites.standby.verify().await.unwrap();
        assert!(sites.round().await.items > 0);
        sites.standby.verify().await.unwrap();
        assert_eq!(file.len().unwrap(), len);
        sites.take_over().await.read_all(0..14).await;
    });
}

#[test]
fn unreadable_object_does_not_fill_the_standby_permanently() {
    run(1, async {
        let mut sites = Sites::new(0).await;
        let source = sites.store.disks.root();
        flip(&source, &locate(&source, &content(1, 64)));
        sites.disk.set_capacity(log_bytes(&sites.disk) + (5 << 20));
        while sites.try_round().await.is_ok() {
            assert!(sites.standby.status().rounds < 20);
            sites.store.put(2, content(2, 400_000)).await.unwrap();
        }
        sites.store.delete(1).await;
        sites.round().await;
        assert_eq!(sites.standby.status().missing_items, 0);
    });
}

#[test]
fn last_round_repairs_the_damage_that_it_finds_or_reports_it() {
    run(1, async {
        let mut sites = Sites::following(0).await;
        flip(&sites.disk, &locate(&sites.disk, &content(1, 64)));
        let report = sites.standby.last_round(&sites.primary).await.unwrap();
        assert_eq!((report.items, sites.standby.status().missing_items), (1, 0));
        sites.take_over().await.read_all(0..2).await;

        sites.store.put_all(2..3).await;
        sites.round().await;
        flip(&sites.disk, &locate(&sites.disk, &content(2, 64)));
        sites.primary.link.lock().edit_answer = Some(|answer| {
            for item in &mut answer.items {
                (item.bytes, item.crc64) = (None, 0);
            }
        });
        sites.standby.last_round(&sites.primary).await.unwrap();
        assert_eq!(sites.standby.status().missing_objects, ["bucket/2"]);
    });
}
