//! Leases and claims of appendable packs.

use bytes::Bytes;
use minikv_base::ids::{DriveId, PackId, StageId};
use minikv_base::types::{Refusal, Staged};
use minikv_proto::append::{self, command::What, take_lease};
use minikv_proto::{entry as wire, row};
use minikv_storage::drive::AppendedRun;

use super::golden::{V, check_row, stage_id};
use super::golden_cluster::check_bodies;
use super::pack_helpers::{DROP, NOT_YET, OK, SHARD, STALE, Shard};
use super::world::sized;
use crate::apply_result::{ApplyResult, Done};
use crate::command::{self, AppendedFiles, Command, Evidence};
use crate::entry::{self, Body};
use crate::keys;
use crate::packs::appends::MAX_APPENDABLE;
use crate::read::{self, AppendState, FileVerdict};

const DRIVES: [u64; 3] = [11, 12, 13];
/// Bytes of a 2+1 pack in one block of its files.
const ROW: u64 = 2 * 4092;

impl Shard {
    fn opening_appendable(&self, drives: &[u64]) -> Body {
        let layout = AppendedRun::first_layout("2+1".parse().unwrap(), 2).unwrap();
        let pack = wire::OpenPack {
            layout: Some(layout.to_row()),
            ..self.opening("2+1", 1, drives)
        };
        let open = append::Open {
            pack: Some(pack),
            full_len: 10 * ROW,
        };
        command::append(SHARD, What::Open(open))
    }

    fn open_appendable(&mut self) -> PackId {
        match self.w.done(self.opening_appendable(&DRIVES)) {
            Done::Stage(entry) => PackId(entry),
            other => panic!("{other:?}"),
        }
    }

    fn leasing(&self, pack: PackId, blocks: u64, key: usize) -> Body {
        let open = wire::OpenStage {
            target: self.w.target(self.bucket, &self.keys[key]),
            reserve: 100,
            ..wire::OpenStage::default()
        };
        lease_command(pack, blocks, take_lease::Stage::Open(open))
    }

    fn lease(&mut self, pack: PackId, key: usize) -> StageId {
        let blocks = self.pack(pack).committed_blocks();
        match self.w.done(self.leasing(pack, blocks, key)) {
            Done::Stage(stage) => stage,
            other => panic!("{other:?}"),
        }
    }

    fn claiming(&self, key: usize, stage: StageId, len: u64, end: u32, drives: &[u64]) -> Body {
        let files = drives.iter().map(|id| (DriveId(*id), id + u64::from(end)));
        let staged = Staged {
            stage,
            run: self.run_of(stage, len),
            copies: Evidence::Drives(AppendedFiles {
                end_block: end,
                crc64: files.collect(),
            })
            .into_copies(),
        };
        Body::Put(wire::Put {
            target: self.w.target(self.bucket, &self.keys[key]),
            conditions: None,
            version: sized("e", len),
            content: entry::staged(&staged),
        })
    }

    /// Appends a run that takes this many blocks.
    fn append(&mut self, pack: PackId, key: usize, blocks: u64) -> StageId {
        let end = (self.pack(pack).committed_blocks() + blocks) as u32;
        let stage = self.lease(pack, key);
        self.w
            .done(self.claiming(key, stage, blocks * ROW - 100, end, &DRIVES));
        self.check();
        stage
    }

    fn close(&mut self, pack: PackId, revoke: bool) -> ApplyResult {
        let pack = Some(pack.to_row());
        let close = What::Close(append::Close { pack, revoke });
        self.w.answer(command::append(SHARD, close))
    }

    fn abandon(&mut self, stage: StageId) {
        let stages = vec![wire::StageAt {
            vshard: SHARD.0.into(),
            stage: Some(stage.to_row()),
        }];
        self.w.done(Body::Abandon(wire::Abandon { stages }));
    }

    fn state(&self, pack: PackId) -> Option<AppendState> {
        let found = read::appendable_pack(&self.w.rows, SHARD, pack).unwrap();
        found.map(|found| found.state)
    }

    fn tail(&self, pack: PackId) -> FileVerdict {
        let (drive, name) = self.pack(pack).file(0).unwrap();
        let tail = read::tail_verdict(&self.w.rows, drive, &name).unwrap();
        tail.unwrap().1
    }
}

fn lease_command(pack: PackId, blocks: u64, stage: take_lease::Stage) -> Body {
    let lease = append::TakeLease {
        pack: Some(pack.to_row()),
        blocks,
        stage: Some(stage),
    };
    command::append(SHARD, What::Lease(lease))
}

#[test]
fn claim_extends_the_pack_and_returns_the_lease() {
    let mut s = Shard::new();
    let pack = s.open_appendable();
    assert_eq!(
        s.verdict(s.pack(pack).file(0).unwrap()),
        FileVerdict::Pending
    );
    s.append(pack, 0, 3);
    let second = s.append(pack, 1, 2);

    let stored = s.pack(pack);
    assert_eq!(
        (stored.file_len(), stored.row.live),
        (5 * 4096, 5 * ROW - 200)
    );
    let checksums = stored.row.slots.iter().map(|slot| slot.crc64);
    assert_eq!(checksums.collect::<Vec<_>>(), [16, 17, 18]);
    assert_eq!(s.location(&s.run_of(second, 1)), Some((pack, 3 * ROW)));
    assert_eq!(
        s.verdict(stored.file(0).unwrap()),
        FileVerdict::Current { damaged: false }
    );
    assert_eq!(s.state(pack), Some(AppendState::Idle));
    assert!(s.loose().is_empty() && s.references().is_empty());

    s.append(pack, 2, 5);
    assert_eq!(s.state(pack), None, "it is full");
}

#[test]
fn pack_is_leased_to_one_stage_at_its_current_length() {
    let mut s = Shard::new();
    let pack = s.open_appendable();
    s.append(pack, 0, 3);
    assert_eq!(s.w.answer(s.leasing(pack, 0, 1)), STALE);
    let stage = s.lease(pack, 1);
    let before = s.w.rows.clone();
    assert_eq!(s.w.answer(s.leasing(pack, 3, 2)), STALE);
    assert!(s.w.rows == before, "no stage is opened without its lease");

    let again = |pack| lease_command(pack, 3, take_lease::Stage::Existing(stage.to_row()));
    assert_eq!(s.w.done(again(pack)), Done::Stage(stage));
    let other = s.open_appendable();
    assert!(matches!(s.w.answer(again(other)), ApplyResult::Refused(_)));
    s.abandon(stage);
    assert_eq!(
        s.w.answer(again(other)),
        ApplyResult::Refused(Refusal::StageGone)
    );
}

#[test]
fn claim_needs_the_lease_every_drive_and_the_right_end() {
    let mut s = Shard::new();
    let pack = s.open_appendable();
    let unleased = s.w.open_stage(s.bucket, &s.keys[1], 100, None);
    let stage = s.lease(pack, 0);
    for body in [
        s.claiming(1, unleased, 100, 1, &DRIVES),
        s.claiming(0, stage, 100, 1, &[11, 12]),
        s.claiming(0, stage, 100, 1, &[11, 12, 14]),
        s.claiming(0, stage, 100, 2, &DRIVES),
        s.claiming(0, stage, ROW, 1, &DRIVES),
    ] {
        assert_eq!(s.w.answer(body), STALE);
    }
    s.w.done(s.claiming(0, stage, 100, 1, &DRIVES));
    s.check();
}

#[test]
fn pack_on_one_node_accepts_no_run_once_the_group_has_grown() {
    let mut s = Shard::new();
    let (leased, idle) = (s.open_appendable(), s.open_appendable());
    let stage = s.lease(leased, 0);
    s.grow_to(3);
    assert_eq!(s.w.answer(s.claiming(0, stage, 100, 1, &DRIVES)), STALE);
    assert_eq!(s.w.answer(s.leasing(idle, 0, 1)), STALE);
    assert_eq!(s.w.answer(s.opening_appendable(&DRIVES)), STALE);
    s.w.done(s.opening_appendable(&[11, 21, 31]));
}

#[test]
fn lease_that_ends_without_its_claim_closes_the_pack() {
    let endings: [fn(&mut Shard, StageId); 3] = [
        |s, stage| s.abandon(stage),
        |s, stage| {
            _ =
                s.w.done(s.w.claim_body(s.bucket, &s.keys[1], stage, "e", 100))
        },
        |s, stage| {
            let Body::Put(mut put) = s.claiming(1, stage, 100, 4, &DRIVES) else {
                unreachable!()
            };
            put.conditions = Some(wire::Conditions {
                if_match_size: Some(1),
                ..wire::Conditions::default()
            });
            assert!(matches!(
                s.w.answer(Body::Put(put)),
                ApplyResult::Refused(_)
            ));
        },
    ];
    for end in endings {
        let mut s = Shard::new();
        let pack = s.open_appendable();
        s.append(pack, 0, 3);
        let stage = s.lease(pack, 1);
        end(&mut s, stage);
        assert_eq!(s.state(pack), Some(AppendState::Closed));
        assert_eq!(read::leased_pack(&s.w.rows, SHARD, stage).unwrap(), None);
        assert_eq!(s.w.answer(s.leasing(pack, 3, 2)), STALE);
        assert_eq!(s.pack(pack).committed_blocks(), 3);
        assert_eq!(s.close(pack, false), OK);
        assert_eq!(s.tail(pack), FileVerdict::Garbage);
        s.check();
    }
}

#[test]
fn pack_is_moved_only_after_it_is_closed_and_dropped_only_without_a_lease() {
    let mut s = Shard::new();
    let pack = s.open_appendable();
    s.append(pack, 0, 3);
    assert_eq!(s.place(pack, &[(0, 14)]), NOT_YET);
    let stage = s.lease(pack, 1);
    assert_eq!(s.close(pack, false), NOT_YET);
    assert_eq!(s.close(pack, true), OK);
    assert!(matches!(s.place(pack, &[(0, 14)]), ApplyResult::Done(_)));
    assert_eq!(s.w.answer(s.claiming(1, stage, 100, 4, &DRIVES)), STALE);

    // The writer may still read its run back.
    s.delete(0);
    s.w.release_all();
    assert_eq!(s.tail(pack), FileVerdict::Pending);
    assert_eq!(s.change(Some(pack), DROP), NOT_YET);
    s.abandon(stage);
    assert_eq!(s.change(Some(pack), DROP), OK);
    assert_eq!(s.state(pack), None);
    s.check();
}

#[test]
fn claim_keeps_the_mark_of_a_damaged_fragment() {
    let mut s = Shard::new();
    let pack = s.open_appendable();
    s.append(pack, 0, 1);
    let damaged = super::pack_helpers::ack(1, s.pack(pack).row.slots[1].current);
    let damaged = wire::change_packs::Change::Damaged(damaged);
    assert_eq!(s.change(Some(pack), damaged), OK);
    s.append(pack, 1, 1);
    assert!(s.pack(pack).row.slots[1].damaged);
}

#[test]
fn raising_the_incarnation_closes_packs_and_keeps_their_tails_until_the_purge() {
    let mut s = Shard::new();
    let pack = s.open_appendable();
    s.append(pack, 0, 3);
    assert_eq!(s.tail(pack), FileVerdict::Pending);
    let incarnation = pack.0.incarnation + 1;
    s.w.done(Body::RaiseIncarnation(wire::RaiseIncarnation {
        incarnation,
    }));
    assert_eq!(s.w.answer(s.leasing(pack, 3, 1)), STALE);
    assert_eq!(s.close(pack, false), OK);
    assert_eq!(s.tail(pack), FileVerdict::Orphan);
    s.w.done(Body::PurgeFragments(wire::PurgeFragments { incarnation }));
    assert_eq!(s.tail(pack), FileVerdict::Garbage);
}

#[test]
fn shard_has_a_bounded_number_of_appendable_packs() {
    let mut s = Shard::new();
    for _ in 0..MAX_APPENDABLE {
        s.open_appendable();
    }
    assert_eq!(s.w.answer(s.opening_appendable(&DRIVES)), NOT_YET);
}

#[test]
fn abandoning_the_most_leases_fits_into_one_entry() {
    let mut s = Shard::new();
    let stages = (0..100).map(|_| {
        let pack = s.open_appendable();
        wire::StageAt {
            vshard: SHARD.0.into(),
            stage: Some(s.lease(pack, 0).to_row()),
        }
    });
    let stages = stages.collect();
    let entry = s.w.entry(Body::Abandon(wire::Abandon { stages }), &[]);
    assert!(s.w.apply(&entry).operations <= crate::apply::MAX_OPERATIONS);
}

#[test]
fn malformed_command_is_rejected() {
    let mut s = Shard::new();
    for value in [
        None,
        Some(Bytes::from_static(b"\xff")),
        Some(Bytes::from_static(b"\x08\x4d")),
    ] {
        let put = wire::PutOpaque {
            table: 256,
            value,
            ..wire::PutOpaque::default()
        };
        assert!(matches!(
            s.w.answer(Body::PutOpaque(put)),
            ApplyResult::Refused(_)
        ));
    }
}

#[test]
fn golden_rows_and_entries_of_appendable_packs() {
    let pack = PackId(StageId {
        index: 5021,
        ..stage_id()
    });
    let s = Shard::new();
    let appendable = append::Appendable {
        lease: Some(stage_id().to_row()),
        closed: true,
        full_len: 1 << 30,
        drives: s.domains(&DRIVES),
        members: s.domains(&[10]),
    };
    check_row("appendable", keys::appendable(V, pack), &appendable);
    let name: Option<row::StageName> = Some(pack.to_row());
    check_row(
        "lease",
        keys::lease(V, stage_id()),
        &append::Lease { pack: name },
    );

    let existing = take_lease::Stage::Existing(stage_id().to_row());
    let close = append::Close {
        pack: name,
        revoke: true,
    };
    let commands = [
        ("append_open", s.opening_appendable(&DRIVES)),
        ("append_lease", s.leasing(pack, 300, 0)),
        ("append_lease_existing", lease_command(pack, 300, existing)),
        ("append_close", command::append(SHARD, What::Close(close))),
    ];
    for (name, body) in &commands {
        let is_lease = Command::decode(body).lease().is_some();
        assert_eq!(is_lease, name.contains("lease"));
    }
    check_bodies(commands);
    check_bodies([("put_appended", s.claiming(0, stage_id(), 100, 301, &DRIVES))]);
}
