//! Either side fails at every step of a round, and the standby at every step of a promotion.

use std::collections::BTreeSet;

use minikv_base::env::disk::Disk;
use minikv_sim::{Fault, Op, OpKind, PowerCut, run};

use super::*;

/// The next round changes rows of all groups, and fetches and frees data.
async fn with_changes() -> Sites {
    let mut sites = Sites::new(0).await;
    transact(&sites.store, 10..20, "old", 0).await;
    sites.round().await;
    transact(&sites.store, 10..20, "new", 0).await;
    sites.store.delete(0).await;
    sites.store.put_all(2..3).await;
    sites
}

/// The distinct results of a kill or a power cut during `work`. Every `stride`-th is returned.
async fn crash_states(disk: &SimDisk, stride: usize, work: impl Future) -> Vec<SimDisk> {
    let first = disk.op_count();
    disk.record_states(true);
    work.await;
    let mut states = Vec::new();
    for op in first..disk.op_count() {
        let killed = disk.state_before(op).unwrap();
        states
            .extend([PowerCut::None, PowerCut::Random(op)].map(|cut| killed.after_power_cut(&cut)));
        states.push(killed);
    }
    let mut seen = BTreeSet::new();
    states.retain(|state| seen.insert(state.digest()));
    states.into_iter().step_by(stride).collect()
}

async fn check_served(disk: &SimDisk, hold: usize) {
    let promoted = serve(disk).await;
    check_data(&promoted.node).await.unwrap();
    for key in 10..20 {
        assert_eq!(
            promoted.get(key).await.unwrap(),
            if hold == 0 { "old" } else { "new" }
        );
    }
    promoted.kill();
}

async fn crash_in_round(stride: usize) {
    let (mut sites, mut holds) = (with_changes().await, BTreeSet::new());
    for disk in crash_states(&sites.disk.clone(), stride, sites.round()).await {
        let resumed = disk.after_kill();
        let hold = sites.promote(&disk).await;
        check_served(&disk, hold).await;
        holds.insert(hold);
        open(&resumed).await.round(&sites.primary).await.unwrap();
        let resumed = resumed.after_kill();
        check_served(&resumed, sites.promote(&resumed).await).await;
    }
    assert_eq!(holds, [0, 1].into());
}

async fn crash_in_first_round(stride: usize) {
    let (sites, disk) = (Sites::new(0).await, SimDisk::new(3));
    let follow = async |disk: &SimDisk| {
        let mut standby = open(disk).await;
        standby.round(&sites.primary).await.unwrap();
        standby.close().await.unwrap();
    };
    for disk in crash_states(&disk, stride, follow(&disk)).await {
        follow(&disk).await;
        sites.promote(&disk).await;
    }
}

fn is_standby(disk: &SimDisk) -> bool {
    StandbyStatus::read(disk, "/data".as_ref())
        .unwrap()
        .is_some()
}

async fn crash_in_promotion(stride: usize) {
    let sites = with_changes().await;
    let disk = sites.disk.after_kill();
    for mut disk in crash_states(&disk, stride, sites.promote(&disk)).await {
        if is_standby(&disk) {
            assert!(Node::start(disk.env(), standby_options()).await.is_err());
            try_promote(&disk).await.unwrap();
            disk = disk.after_power_cut(&PowerCut::None);
        }
        check_served(&disk, sites.matching_hold(&disk).await).await;
    }
}

/// Fails one operation of a round. The follower continues, or is restarted if the error is fatal.
async fn fault_in_round(stride: usize) {
    let sites = with_changes().await;
    for (op, fault) in (0..200)
        .flat_map(|op| [(op, Fault::Enospc), (op, Fault::Eio)])
        .step_by(stride)
    {
        let mut disk = sites.disk.after_kill();
        let mut standby = open(&disk).await;
        disk.fail_at(disk.op_count() + op, fault);
        let outcome = standby.round(&sites.primary).await;
        disk.clear_faults();
        sites.promote(&disk.after_power_cut(&PowerCut::None)).await;
        if outcome.is_err_and(|error| error.is_fatal())
            || standby.round(&sites.primary).await.is_err()
        {
            disk = disk.after_kill();
            open(&disk).await.round(&sites.primary).await.unwrap();
        }
        let disk = disk.after_power_cut(&PowerCut::None);
        sites.promote(&disk).await;
        check_served(&disk, 1).await;
    }
}

/// Fails each selected operation of a promotion, repeats the promotion, and cuts the power.
async fn fault_in_promotion(fault: Fault, is_selected: impl Fn(&Op) -> bool) {
    let sites = with_changes().await;
    let standby = sites.disk.after_kill();
    let (intact, mut failures) = (standby.after_kill(), 0);
    try_promote(&intact).await.unwrap();
    for op in intact.history().into_iter().filter(is_selected) {
        println!("{fault:?} at {op:?}");
        let disk = standby.after_kill();
        disk.fail_at(op.number, fault);
        failures += u32::from(try_promote(&disk).await.is_err());
        let mut disk = disk.after_kill();
        // If the last fsync failed, the power cut brings the standby's marker back.
        for _ in 0..2 {
            if is_standby(&disk) {
                try_promote(&disk).await.unwrap();
            }
            disk = disk.after_power_cut(&PowerCut::None);
        }
        assert_eq!(sites.matching_hold(&disk).await, 0);
        check_served(&disk, 0).await;
    }
    assert!(failures > 0);
}

#[test]
fn promotion_that_is_repeated_after_a_failed_fsync_survives_a_power_cut() {
    run(
        1,
        fault_in_promotion(Fault::Eio, |op| {
            op.kind == OpKind::SyncDir && op.path.ends_with("data")
        }),
    );
}

#[test]
#[ignore = "slow"]
fn promotion_may_get_a_disk_error_at_every_step() {
    for fault in [Fault::Eio, Fault::Enospc] {
        run(1, fault_in_promotion(fault, |_| true));
    }
}

#[test]
fn standby_that_crashes_in_a_round_equals_a_hold() {
    run(1, crash_in_round(53));
}

#[test]
fn interrupted_promotion_is_never_served_and_can_be_repeated() {
    run(1, crash_in_promotion(71));
}

#[test]
#[ignore = "slow"]
fn round_may_crash_at_every_step() {
    run(1, crash_in_round(1));
}

#[test]
#[ignore = "slow"]
fn promotion_may_crash_at_every_step() {
    run(1, crash_in_promotion(1));
}

#[test]
#[ignore = "slow"]
fn new_standby_resumes_after_a_crash() {
    run(1, crash_in_first_round(7));
}

#[test]
#[ignore = "slow"]
fn failed_disk_operation_leaves_a_hold() {
    run(1, fault_in_round(7));
}

#[test]
fn primary_may_fail_at_every_request_and_no_data_is_fetched_twice() {
    run(1, async {
        let mut sites = with_changes().await;
        sites.primary.link.lock().keyring_fails = true;
        assert!(sites.try_round().await.is_err());
        sites.primary.link.lock().keyring_fails = false;
        for requests in 0.. {
            sites.primary.link.lock().requests_left = Some(requests);
            if let Ok(report) = sites.try_round().await {
                assert!(report.items < 3 && report.freed_items == 3, "{report:?}");
                break;
            }
            assert_eq!(sites.promote(&sites.disk.after_kill()).await, 0);
        }
        sites.take_over().await.read_all(1..3).await;
    });
}

#[test]
fn committed_journal_survives_a_power_cut_and_damage_to_one_copy() {
    run(1, async {
        let mut sites = with_changes().await;
        let first = sites.disk.op_count();
        sites.disk.record_states(true);
        sites.round().await;
        let mut states = (first..).map(|op| {
            sites
                .disk
                .state_before(op)
                .unwrap()
                .after_power_cut(&PowerCut::None)
        });
        let committed = states
            .find(|disk| {
                StandbyStatus::read(disk, "/data".as_ref())
                    .unwrap()
                    .unwrap()
                    .rounds
                    == 2
            })
            .unwrap();
        let (journal, [flipped, deleted]) = (
            "/data/minikv-standby.journal",
            [(); 2].map(|()| committed.after_kill()),
        );
        flipped.flip_bit(journal, 20, 0).unwrap();
        deleted.remove(journal.as_ref()).unwrap();
        for disk in [flipped, deleted] {
            assert_eq!(sites.promote(&disk).await, 1);
        }
    });
}
