//! The permanent format of the rows and entries about drives and packs (see `golden`).

use minikv_base::ids::{DriveId, PackId, StageId};
use minikv_proto::entry::change_packs::Change;
use minikv_proto::{entry as wire, row};

use super::golden::{B, KEY, V, check_row, stage_id};
use super::golden_cluster::check_bodies;
use super::pack_helpers::{DROP, START, change_packs};
use crate::entry::Body;
use crate::keys;

const DRIVE: u64 = 0x0102_0304_0506_0708;
const NONCE: u64 = 0x9f3c_2b7a_11d0_4e58;
const SCHEME: Option<row::Scheme> = Some(row::Scheme { data: 1, parity: 2 });
const LAYOUT: Option<row::PackLayout> = Some(row::PackLayout {
    scheme: SCHEME,
    len: 1 << 30,
    block_bytes: 65_536,
    cell_blocks: 64,
});
const CHOICE: Option<row::SchemeChoice> = Some(row::SchemeChoice {
    scheme: SCHEME,
    parity: Some(0),
});

fn pack_id(index: u64) -> PackId {
    PackId(StageId {
        index,
        ..stage_id()
    })
}

fn run() -> row::ChunkRun {
    row::ChunkRun {
        vshard: V.0.into(),
        stage: Some(stage_id().to_row()),
        count: 3,
        chunk_size: 4 << 20,
        len: (12 << 20) - 1,
    }
}

fn placement(slot: u64) -> Option<row::FragmentPlacement> {
    Some(row::FragmentPlacement {
        drive: DRIVE + slot,
        incarnation: 2,
        index: 6377,
        nonce: NONCE,
    })
}

fn pack() -> row::Pack {
    let slot = |at| row::Slot {
        current: placement(at),
        pending: placement(9).filter(|_| at == 1),
        crc64: 0x1122_3344_5566_7700 + at,
        damaged: at == 1,
    };
    row::Pack {
        layout: LAYOUT,
        slots: (0..3).map(slot).collect(),
        sealed: true,
        trailer_len: 300,
        live: 5000,
        moved: 400,
    }
}

fn drive() -> row::Drive {
    row::Drive {
        id: DRIVE,
        number: 7,
        node: 300,
        path: "/mnt/d1".into(),
        capacity: 20 << 40,
        state: row::DriveState::Lost as i32,
        device: 5,
    }
}

/// One entry of each kind.
pub(super) fn entries() -> [Body; 4] {
    let items = vec![wire::FreeItem {
        index: 300,
        ordinal: 2,
    }];
    [
        Body::ChangeDrives(wire::ChangeDrives {
            revision: 300,
            drives: vec![drive()],
            choice: CHOICE,
        }),
        change_packs(V, None, START),
        Body::ReleaseSuperseded(wire::ReleaseSuperseded { items }),
        Body::PurgeFragments(wire::PurgeFragments { incarnation: 3 }),
    ]
}

/// The other kinds of `ChangePacks`.
fn changes() -> [(&'static str, Body); 10] {
    let domains = |node: u64| wire::Domains {
        drive: DRIVE + node,
        node,
        zone: format!("zone-{node}"),
    };
    let ack = |slot: u32| wire::SlotPlacement {
        slot,
        placement: placement(slot.into()),
        crc64: 0x1122_3344_5566_7788,
    };
    let backfill = wire::Backfill {
        rows: vec![keys::current(V, B, KEY)],
        complete: true,
    };
    let open = wire::OpenPack {
        layout: LAYOUT,
        nonce: NONCE,
        drives: (1..=3).map(domains).collect(),
        members: vec![domains(4)],
    };
    let seal = wire::SealPack {
        acks: (0..3).map(ack).collect(),
        trailer_len: 300,
    };
    let runs = vec![wire::AttachRun {
        run: Some(run()),
        offset: 70_000,
        from: Some(pack_id(4000).to_row()),
    }];
    let place = wire::PlaceFragments {
        nonce: NONCE,
        moves: vec![wire::FragmentMove {
            slot: 1,
            to: Some(domains(5)),
        }],
        drives: open.drives.clone(),
        members: open.members.clone(),
    };
    let done = wire::FragmentsDone { acks: vec![ack(1)] };
    let adopt = wire::AdoptFragments {
        found: Some(pack()),
        replaces: vec![ack(2)],
    };
    let of_pack = |change| change_packs(V, Some(pack_id(5021)), change);
    [
        (
            "change_packs_backfill",
            change_packs(V, None, Change::Backfill(backfill)),
        ),
        (
            "change_packs_open",
            change_packs(V, None, Change::Open(open)),
        ),
        ("change_packs_seal", of_pack(Change::Seal(seal))),
        (
            "change_packs_attach",
            of_pack(Change::Attach(wire::Attach { runs })),
        ),
        ("change_packs_drop", of_pack(DROP)),
        ("change_packs_place", of_pack(Change::Place(place))),
        ("change_packs_done", of_pack(Change::Done(done))),
        (
            "change_packs_abandon_pending",
            of_pack(Change::AbandonPending(NONCE)),
        ),
        ("change_packs_damaged", of_pack(Change::Damaged(ack(1)))),
        ("change_packs_adopt", of_pack(Change::Adopt(adopt))),
    ]
}

#[test]
fn golden_changes_of_packs() {
    check_bodies(changes());
}

#[test]
fn golden_rows_of_packs() {
    let id = pack_id(5021);
    let packing = row::Packing {
        loose_runs: 3,
        loose_bytes: 70_000,
        loose_since_ms: 1_700_000_000_123,
        backfilled: true,
    };
    check_row("packing", keys::packing(V), &packing);
    check_row("loose", keys::loose(V, stage_id()), &run());
    let extent = row::Extent {
        run: Some(run()),
        pack: Some(id.to_row()),
        offset: 70_000,
    };
    check_row("extent", keys::extent(V, stage_id()), &extent);
    check_row("pack", keys::pack(V, id), &pack());
    let fragment = row::Fragment {
        placement: placement(0),
        file_len: 70_000,
    };
    check_row(
        "fragment",
        keys::fragment(V, DriveId(DRIVE), id, 2),
        &fragment,
    );
    let superseded = row::Superseded {
        run: Some(run()),
        pack: Some(id.to_row()),
    };
    check_row("superseded", keys::superseded(300, 2), &superseded);
    let group = row::Group {
        incarnation: 3,
        purged: 2,
    };
    check_row("group_purged", keys::the_group(), &group);
    let vshard = row::Vshard {
        epoch: 1,
        packing: true,
        ..row::Vshard::default()
    };
    check_row("vshard_packing", keys::vshard(V), &vshard);
}

#[test]
fn golden_rows_of_drives() {
    check_row("directory_drive", keys::drive(DriveId(DRIVE)), &drive());
    let settings = row::DriveSettings {
        revision: 300,
        last_number: 7,
        choice: CHOICE,
    };
    check_row(
        "directory_drive_settings",
        keys::drive_settings(),
        &settings,
    );
}
