//! What a round transfers and frees, and when it runs.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_node::ClusterVersion;
use minikv_node::drives::PackLimits;
use minikv_proto::standby::compare::Method;
use minikv_sim::{Poller, run};

use super::*;
use crate::drives::machine::content;

#[test]
fn round_transfers_only_what_differs() {
    run(1, async {
        let mut sites = Sites::following(0).await;
        // Each group has rows for several responses.
        for first in (10..610).step_by(10) {
            transact(&sites.store, first..first + 10, "old", 8000).await;
        }
        assert_eq!(sites.round().await.scanned_groups, 0);
        for (key, has_restarted) in [(10, false), (20, true), (30, false)] {
            sites.store.put(key, "new".into()).await.unwrap();
            sites.store.delete(key + 1).await;
            if has_restarted {
                sites.store = Machine::start(sites.store.kill(), options(0))
                    .await
                    .unwrap();
            }
            sites.primary = link_to(&sites.store.node);
            let report = sites.round().await;
            assert_eq!(
                (report.items, report.scanned_groups > 0),
                (1, has_restarted)
            );
            let sent = sites.primary.link.lock().sent_rows;
            assert!(sent < if has_restarted { 300 } else { 50 }, "{sent} rows");
        }
        sites.promote(&sites.disk.after_kill()).await;
        let second = SimDisk::new(3);
        open(&second).await.round(&sites.primary).await.unwrap();
        sites.promote(&second.after_kill()).await;
    });
}

#[test]
fn wrong_responses_never_reach_the_copy() {
    run(1, async {
        let mut sites = Sites::following(0).await;
        sites.store.put(0, "new".into()).await.unwrap();
        sites.primary.link.lock().edit_answer = Some(|answer| {
            answer
                .items
                .iter_mut()
                .for_each(|item| item.bytes = Some("bad".into()))
        });
        assert!(matches!(
            sites.try_round().await,
            Err(StandbyError::Primary(_))
        ));
        sites.primary.link.lock().edit_answer = None;
        sites.primary.link.lock().edit_difference =
            Some(|_, difference| _ = difference.changes.pop());
        assert!(matches!(
            sites.try_round().await,
            Err(StandbyError::Mismatch(_))
        ));
        assert_eq!(sites.promote(&sites.disk.after_kill()).await, 0);

        sites.primary.link.lock().edit_difference = Some(|request, difference| {
            if let Some(Method::Since(_)) = request.method {
                difference.changes.pop();
            }
        });
        assert!(sites.round().await.scanned_groups > 0);
        assert_eq!(sites.take_over().await.get(0).await.unwrap(), "new");
    });
}

#[test]
fn both_sides_reclaim_overwritten_objects_and_keep_packed_ones() {
    run(1, async {
        let mut sites = Sites::following(3).await;
        let mut sizes = Vec::new();
        for pass in 0..8 {
            sites.store.put(2, content(pass, 240_000)).await.unwrap();
            // These stay, so that compaction must move data.
            sites
                .store
                .put(10 + pass, content(pass, 100))
                .await
                .unwrap();
            sites.store.flush().await;
            let report = sites.round().await;
            assert_eq!(report.freed_items, if pass == 0 { 0 } else { 4 });
            sizes.push(log_bytes(&sites.disk));
        }
        assert!(sizes[7] <= sizes[2] + (512 << 10), "{sizes:?}");
        sites.store.node.sweep_now().await.unwrap();
        Poller::within_secs(60)
            .every_ms(1000)
            .until("the primary has reclaimed space", || {
                sites.store.bytes_on_drives() < 1 << 20
            })
            .await;
        let promoted = sites.take_over().await;
        promoted.read_all(0..2).await;
        assert!(promoted.get(2).await.unwrap() == content(7, 240_000));
    });
}

#[test]
fn object_that_overflowed_to_the_drives_is_copied_and_reclaimed() {
    const LEN: u64 = 1 << 20;
    run(1, async {
        let (mut options, usual) = (options(6), PackLimits::default());
        let limits = &mut options.limits;
        limits.packs.block_bytes = usual.block_bytes;
        limits.packs.cell_blocks = usual.cell_blocks;
        (limits.frame_window_bytes, limits.sweep_every) = (64 << 10, Duration::from_secs(1));
        let (store, disk) = (Machine::ready(options).await, SimDisk::new(2));
        store.upload_beside_log(2, LEN, true).await;
        assert_eq!(store.node.drives().direct_write_counts().bytes, LEN);
        store.delete(1).await;
        let mut sites = Sites {
            primary: link_to(&store.node),
            standby: open(&disk).await,
            store,
            disk,
        };
        sites.round().await;
        assert!(sites.take_over().await.get(2).await.unwrap() == content(2, LEN));

        sites.store.delete(2).await;
        assert!(sites.round().await.freed_items > 0);
        Poller::within_secs(60)
            .every_ms(1000)
            .until("the primary has reclaimed the pack", || {
                sites.store.bytes_on_drives() == 0
            })
            .await;
    });
}

#[test]
fn shared_payload_is_freed_with_its_last_value() {
    run(1, async {
        let mut sites = Sites::following(0).await;
        transact(&sites.store, 10..20, "shared", 0).await;
        assert_eq!(sites.round().await.items, 2);
        for key in 11..20 {
            sites.store.delete(key).await;
        }
        assert_eq!(sites.round().await.freed_items, 1);
        assert_eq!(sites.take_over().await.get(10).await.unwrap(), "shared");
        sites.store.delete(10).await;
        assert_eq!(sites.round().await.freed_items, 1);
    });
}

#[test]
fn older_follower_waits_for_an_upgrade() {
    run(1, async {
        let (sites, disk) = (Sites::following(0).await, SimDisk::new(3));
        let older = NodeOptions {
            newest_version: ClusterVersion::FIRST,
            ..standby_options()
        };
        let mut standby = Standby::open(disk.env(), older.clone()).await.unwrap();
        let error = standby.round(&sites.primary).await.unwrap_err();
        assert!(matches!(error, StandbyError::Newer(_)) && !error.is_fatal());
        assert_eq!(standby.status().rounds, 0);
        standby.close().await.unwrap();
        open(&disk).await.round(&sites.primary).await.unwrap();
        let promoted = promote(disk.after_kill().env(), older, PromoteOptions::default()).await;
        assert!(matches!(promoted, Err(StandbyError::Newer(_))));
    });
}

#[test]
fn follower_pauses_for_a_minute_or_as_long_as_the_last_round() {
    run(1, async {
        let mut sites = Sites::following(0).await;
        sites.primary.link.lock().delay = Duration::from_secs(10);
        let mut rounds = Vec::new();
        let mut on_round = |report: Result<&RoundReport, &StandbyError>, _: &StandbyStatus| {
            rounds.push((clock::now(), report.unwrap().took));
            sites.primary.link.lock().delay = Duration::ZERO;
        };
        let following = sites.standby.follow(&sites.primary, &mut on_round);
        assert!(
            clock::timeout(Duration::from_secs(270), following)
                .await
                .is_err()
        );
        let pauses: Vec<_> = rounds
            .windows(2)
            .map(|pair| pair[1].0.since(pair[0].0).as_secs())
            .collect();
        assert!(rounds[0].1.as_secs() > 70);
        assert_eq!(pauses, [rounds[0].1.as_secs(), 60]);
    });
}

#[test]
fn full_standby_can_be_promoted_and_resumes_after_deletions() {
    run(1, async {
        let mut sites = Sites::following(0).await;
        let used: u64 = sites.disk.files().iter().map(|(_, len)| len).sum();
        sites.disk.set_capacity(used + (4 << 20));
        for key in 2..10 {
            sites.store.put(key, content(key, 400_000)).await.unwrap();
        }
        let error = sites.try_round().await.unwrap_err();
        assert!(
            matches!(error, StandbyError::Storage(_)) && !error.is_fatal(),
            "{error}"
        );
        assert_eq!(sites.promote(&sites.disk.after_kill()).await, 0);
        for key in 2..10 {
            sites.store.delete(key).await;
        }
        sites.store.put(2, content(0, 400_000)).await.unwrap();
        sites.round().await;
        assert_eq!(sites.standby.status().last_error, None);
        sites.take_over().await;
    });
}
