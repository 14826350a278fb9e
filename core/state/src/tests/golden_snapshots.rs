//! Golden files of the rows and commands of bucket snapshots.

use minikv_proto::bucket_snapshot::{command::What, *};

use super::golden::{B, check_row, txn};
use super::golden_cluster::check_bodies;
use crate::command::bucket_snapshot;
use crate::keys;

fn record() -> BucketSnapshot {
    BucketSnapshot {
        id: 0x1122,
        name: "daily".into(),
        created_ms: 3,
        scheduled: true,
    }
}

const SCHEDULE: Option<SnapshotSchedule> = Some(SnapshotSchedule {
    every_seconds: 3600,
    keep: 48,
});

#[test]
fn golden_rows_of_bucket_snapshots() {
    let cuts = Cuts {
        vshards: vec![1, 0xA7].into(),
        sequences: vec![0x7001, 0x7002],
    };
    check_row("cuts", keys::cuts(B, 0x1122), &cuts);
    check_row(
        "cut_list",
        keys::cut_list(B),
        &CutList {
            ids: vec![0x1122, 5],
        },
    );
    let part = Part {
        bucket: B.0,
        snapshot: Some(record()),
        cuts: Some(cuts),
    };
    check_row("snapshot_part", keys::snapshot_part(txn().id), &part);
    check_row(
        "snapshots",
        keys::snapshot_catalog(B),
        &Catalog {
            snapshots: vec![record()],
        },
    );
    let state = ScheduleState {
        schedule: SCHEDULE,
        last_id: 6,
        last_ms: 7,
    };
    check_row("snapshot_schedule", keys::snapshot_schedule(B), &state);
}

pub(super) fn commands() -> [(&'static str, What); 5] {
    let begin = Begin {
        txn: Some(txn().to_row()),
        snapshot: Some(record()),
        last_id: 6,
    };
    let prepare = Prepare {
        txn: Some(txn().to_row()),
        id: 0x1122,
        epoch: 8,
    };
    [
        ("snapshot_begin", What::Begin(begin)),
        ("snapshot_prepare", What::Prepare(prepare)),
        ("snapshot_delete", What::Delete("daily".into())),
        (
            "snapshot_drop_cuts",
            What::DropCuts(CutList {
                ids: vec![0x1122, 5],
            }),
        ),
        (
            "snapshot_set_schedule",
            What::SetSchedule(SetSchedule { schedule: SCHEDULE }),
        ),
    ]
}

#[test]
fn golden_commands_of_bucket_snapshots() {
    for (name, what) in commands() {
        let body = bucket_snapshot(B, what);
        check_bodies([(name, body)]);
    }
}
