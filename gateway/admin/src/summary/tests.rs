//! The answers for each layout.
#![allow(clippy::unwrap_used)]

use minikv_model::object::dates::rfc3339;
use minikv_model::object::moving::MoveReport;
use minikv_node::drives::{ErasureOverview, RebuildEstimate};
use minikv_proto::control::{BackupHold, Condition, DriveLatency};
use minikv_service::outbound::dropped::DroppedEvents;
use serde_json::json;

use super::*;
use crate::health::Check;

/// Nodes with this much space beyond their reserve, and the nodes of each data group.
fn store(spaces: &[u64], groups: &[&[u64]]) -> StoreFacts {
    let nodes = (1..).zip(spaces).map(|(id, space): (u64, _)| {
        json!({
            "id": id, "state": "active", "zone": id.to_string(), "weight": 1, "address": format!("host{id}:1"), "connected": true,
            "groups": [], "disk": { "capacity_bytes": 1000, "used_bytes": 0, "free_bytes": space + 50 },
        })
    });
    let lines = (1..).zip(groups).map(|(id, placed): (u16, _)| json!({ "id": id, "placed": placed, "members": {}, "settled": true }));
    let cluster = json!({
        "this": 1, "copies": groups[0].len(), "replicas": 3, "waiting": [], "nodes": Vec::from_iter(nodes), "groups": Vec::from_iter(lines),
    });
    let condition = Condition {
        reserved_bytes: 50,
        device: 7,
        ..Condition::default()
    };
    let spare = groups[0].len() as u32 / 2;
    StoreFacts {
        now_ms: 0,
        cluster: serde_json::from_value(cluster).unwrap(),
        initial_nodes: 0,
        replica_tolerance: (spare, spare),
        lag: Default::default(),
        conditions: (1..=spaces.len() as u64)
            .map(|id| (id, condition.clone()))
            .collect(),
        checks: Vec::new(),
        is_refused: false,
        has_drives: false,
        erasure: None,
        projection: Default::default(),
        usage: Some(Default::default()),
        backup: Some(BackupStatus::default()),
        standbys: Some(Vec::new()),
        targets: Vec::new(),
        links: Vec::new(),
        move_report: None,
        unread: Vec::new(),
    }
}

fn three_nodes() -> StoreFacts {
    store(&[100, 300, 900], &[&[1, 2, 3]])
}

fn free(facts: &StoreFacts) -> Option<u64> {
    StoreSummary::new(facts).space.free_bytes
}

fn problems(facts: &StoreFacts) -> Vec<String> {
    let problems = StoreSummary::new(facts).health.problems.into_iter();
    problems.map(|problem| problem.finding.what).collect()
}

#[test]
fn move_is_a_problem_only_if_it_has_stalled_or_stopped() {
    for (is_stalled, age_ms, text, state) in [
        (false, 5_000, "running; half", HealthState::Healthy),
        (true, 5_000, "stalled; half", HealthState::Warning),
        (
            false,
            60_000,
            "stopped 60s ago; half",
            HealthState::Degraded,
        ),
    ] {
        let mut facts = three_nodes();
        let report = MoveReport {
            text: "half".to_owned(),
            is_stalled,
        };
        (facts.now_ms, facts.move_report) = (age_ms, Some((report, 0)));
        let summary = StoreSummary::new(&facts);
        assert_eq!(
            (summary.moving.unwrap().text.as_str(), summary.health.state),
            (text, state)
        );
    }
}

#[test]
fn hold_on_several_nodes_is_listed_once_with_its_last_read() {
    let mut facts = three_nodes();
    for (node, idle_seconds) in [(1, 90), (3, 5)] {
        facts.conditions.get_mut(&node).unwrap().holds = vec![BackupHold {
            id: 7,
            age_seconds: 100,
            idle_seconds,
        }];
    }
    let holds = StoreSummary::new(&facts).holds.into_iter();
    let found = holds.map(|hold| (hold.nodes, hold.idle_seconds));
    assert_eq!(Vec::from_iter(found), [(vec![1, 3], 5)]);
}

#[test]
fn free_space_ends_when_a_group_has_no_majority_with_space() {
    assert_eq!(free(&store(&[300, 900], &[&[1], &[1]])), Some(300));
    assert_eq!(
        free(&store(
            &[300; 4],
            &[&[1, 2, 3], &[1, 2, 4], &[1, 3, 4], &[2, 3, 4]]
        )),
        Some(400)
    );
    let mut facts = three_nodes();
    assert_eq!(free(&facts), Some(300));
    facts.cluster.nodes[2].up = Some(false);
    assert_eq!(free(&facts), Some(100));
}

#[test]
fn nodes_on_one_file_system_share_it() {
    let mut facts = store(&[900; 3], &[&[1, 2, 3]]);
    for node in &mut facts.cluster.nodes {
        node.address = format!("host:{}", node.id);
    }
    assert_eq!(free(&facts), Some(300));
}

#[test]
fn node_at_a_quota_that_its_file_system_hides_has_no_free_space() {
    let mut facts = store(&[900], &[&[1]]);
    facts.cluster.nodes[0].disk_full = true;
    assert_eq!(free(&facts), Some(0));
    facts.has_drives = true;
    facts.projection.packable_bytes = 1000;
    facts.erasure = Some(ErasureOverview::default());
    assert_eq!(free(&facts), Some(0));
}

#[test]
fn data_directory_adds_only_what_the_drives_leave() {
    let mut facts = store(&[300], &[&[1]]);
    facts.has_drives = true;
    assert_eq!(free(&facts), None);
    facts.projection.packable_bytes = 1000;
    facts.erasure = Some(ErasureOverview::default());
    assert_eq!(free(&facts), Some(1300));
    facts.projection.shared_free_bytes.insert(1, 10);
    assert_eq!(free(&facts), Some(1010));
}

#[test]
fn files_of_dropped_packs_count_as_free_unless_they_are_kept() {
    let mut facts = store(&[300], &[&[1]]);
    facts.projection.file_bytes = 1501;
    for (orphan_bytes, expected) in [(0, 300 + 980), (1501, 300)] {
        let mut erasure = ErasureOverview::default();
        erasure.status.scheme = "4+2".parse().ok();
        erasure.status.orphan_bytes = orphan_bytes;
        facts.erasure = Some(erasure);
        assert_eq!(free(&facts), Some(expected));
    }
}

#[test]
fn rebuild_is_shown_with_its_progress_and_its_end() {
    let mut facts = store(&[300], &[&[1]]);
    assert_eq!(StoreSummary::new(&facts).rebuild, None);
    for (seconds_left, text) in [
        (
            Some(31_458),
            "25% done, 3.0 TiB left at 100.0 MiB/s; ends in about 8h",
        ),
        (None, "25% done, 3.0 TiB left; no estimate of its end"),
    ] {
        let erasure = facts.erasure.get_or_insert_default();
        erasure.rebuild = Some(RebuildEstimate {
            done_bytes: 1 << 40,
            left_bytes: 3 << 40,
            bytes_per_second: 100 << 20,
            seconds_left,
        });
        assert_eq!(StoreSummary::new(&facts).rebuild.unwrap().text, text);
    }
}

#[test]
fn without_a_quorum_nothing_may_fail_and_no_space_is_promised() {
    let mut facts = three_nodes();
    assert_eq!(
        StoreSummary::new(&facts).tolerance.text,
        "1 node (3 replicas)"
    );
    facts.cluster.groups[0].quorum = false;
    let summary = StoreSummary::new(&facts);
    assert_eq!(summary.health.state, HealthState::Unavailable);
    assert_eq!(
        (summary.tolerance.nodes, summary.space.free_bytes),
        (Some(0), None)
    );
}

#[test]
fn node_that_never_joined_is_down_but_a_removed_one_is_not() {
    let mut facts = store(&[300; 4], &[&[1, 2, 3]]);
    facts.cluster.nodes[3].state = "gone".to_owned();
    for (initial, down) in [(0, 0), (4, 0), (6, 2)] {
        facts.initial_nodes = initial;
        assert_eq!(StoreSummary::new(&facts).health.nodes_down, down);
    }
}

#[test]
fn remote_damage_unread_facts_and_overdue_backups_are_problems() {
    let mut facts = three_nodes();
    assert_eq!(StoreSummary::new(&facts).health.state, HealthState::Healthy);
    facts.unread.push("the usage".to_owned());
    facts.conditions.get_mut(&3).unwrap().damaged_items = 2;
    facts.backup.as_mut().unwrap().overdue = true;
    assert_eq!(
        problems(&facts),
        [
            "node 3 has 2 damaged items",
            "could not check the usage",
            "a backup is overdue"
        ]
    );
}

#[test]
fn diverged_replica_is_reported_as_lost_writes_and_not_as_damage() {
    let mut facts = three_nodes();
    let condition = facts.conditions.get_mut(&3).unwrap();
    (condition.damaged_items, condition.diverged_replicas) = (2, 2);
    assert_eq!(
        problems(&facts),
        [
            "node 3 has 2 diverged replicas, which may hold acknowledged writes that the cluster has lost"
        ]
    );
}

#[test]
fn dropped_event_is_a_problem_for_a_day_and_its_key_is_not_shown() {
    let mut facts = three_nodes();
    let dropped = DroppedEvents {
        count: 1,
        last_time: rfc3339(0),
        last_key: "private/key".to_owned(),
        last_bytes: 9,
    };
    facts
        .targets
        .push(("hook".to_owned(), Default::default(), Some(dropped)));
    assert_eq!(
        problems(&facts),
        ["target \"hook\" had events dropped as too large in the last 24 hours"]
    );
    facts.now_ms = 25 * 3_600_000;
    assert!(problems(&facts).is_empty());
}

#[test]
fn node_that_sent_no_condition_is_not_taken_for_healthy() {
    let mut facts = three_nodes();
    facts.conditions.remove(&2);
    assert!(problems(&facts)[0].starts_with("could not check node 2"));
    assert_eq!(free(&facts), Some(300));
}

#[test]
fn refusal_of_this_server_is_reported_even_without_a_quorum() {
    let mut facts = three_nodes();
    facts.cluster.groups[0].quorum = false;
    facts.checks.push(Check {
        name: "cluster".to_owned(),
        ok: false,
        vital: true,
        why: Some("the cluster lost its majority".to_owned()),
    });
    assert_eq!(problems(&facts), ["some Raft groups have no quorum"]);
    facts.is_refused = true;
    assert!(problems(&facts)[1].starts_with("this server is not ready"));
}

#[test]
fn node_that_is_behind_is_named_once() {
    let mut facts = store(&[900; 3], &[&[1, 2, 3], &[1, 2, 3]]);
    facts.lag = [((1, 3), 600), ((2, 3), 43)].into();
    assert_eq!(
        problems(&facts),
        ["node 3 is 643 log entries behind in 2 groups"]
    );
    let health = StoreSummary::new(&facts).health;
    assert_eq!(
        (health.state, health.nodes_lagging),
        (HealthState::Degraded, 1)
    );

    facts.lag = [((1, 3), 600)].into();
    facts.cluster.groups[0]
        .trouble
        .insert(3, "starting".to_owned());
    assert_eq!(
        problems(&facts),
        ["node 3 does not serve 1 group: starting"]
    );
}

#[test]
fn disk_is_slow_if_it_stands_out_or_is_too_slow_for_any_cluster() {
    let with = |ms: &[u64]| {
        let mut facts = store(&[900; 3], &[&[1, 2, 3]]);
        for (condition, ms) in facts.conditions.values_mut().zip(ms) {
            condition.fsync_us = ms * 1000;
        }
        problems(&facts)
    };
    assert_eq!(
        with(&[2, 3, 240]),
        ["the disk of node 3 is slow: an fsync takes 240 ms"]
    );
    for modest in [&[1, 1, 40][..], &[120, 150, 240], &[240]] {
        assert_eq!(with(modest), [""; 0], "{modest:?}");
    }
    assert_eq!(with(&[600, 600, 600]).len(), 3);
}

#[test]
fn drive_is_slow_if_it_stands_out() {
    let with = |ms: [u64; 3]| {
        let mut facts = store(&[900], &[&[1]]);
        let drives = (1..).zip(ms).map(|(number, ms): (u32, _)| DriveLatency {
            path: format!("/mnt/d{number}"),
            fsync_us: ms * 1000,
        });
        facts.conditions.get_mut(&1).unwrap().drives = drives.collect();
        (
            problems(&facts),
            StoreSummary::new(&facts).health.slow_disks,
        )
    };
    let named = "drive /mnt/d2 of this server is slow: an fsync takes 900 ms";
    assert_eq!(with([60, 900, 80]), (vec![named.to_owned()], 1));
    assert_eq!(with([600, 900, 800]), (vec![], 0));
}
