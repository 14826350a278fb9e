//! Opening, sealing, moving, adopting and dropping packs, and the verdicts on their files.

use minikv_base::ids::{DriveId, PackId, VShard};
use minikv_proto::entry::change_packs::Change;
use minikv_proto::{entry as wire, row};

use super::pack_helpers::*;
use crate::apply_result::{ApplyResult, TryAgain};
use crate::entry::Body;
use crate::read::FileVerdict::{self, Garbage, Orphan, Pending};

const CURRENT: FileVerdict = FileVerdict::Current { damaged: false };

fn is_accepted(s: &mut Shard, scheme: &str, drives: &[u64]) -> bool {
    match s.change(None, Change::Open(s.opening(scheme, 100, drives))) {
        ApplyResult::Done(_) => true,
        STALE => false,
        other => panic!("{other:?}"),
    }
}

fn raise_incarnation(s: &mut Shard, incarnation: u32) {
    s.w.done(Body::RaiseIncarnation(wire::RaiseIncarnation {
        incarnation,
    }));
}

fn purge(s: &mut Shard, incarnation: u32) {
    s.w.done(Body::PurgeFragments(wire::PurgeFragments { incarnation }));
}

fn adopting(found: &row::Pack, replaces: Vec<wire::SlotPlacement>) -> Change {
    let found = Some(found.clone());
    Change::Adopt(wire::AdoptFragments { found, replaces })
}

#[test]
fn packs_need_a_shard_of_this_group_that_has_started_packing() {
    let mut s = Shard::before_packing(1);
    let open = Change::Open(s.opening("1+1", 100, &[11, 12]));
    assert_eq!(s.change(None, open), NOT_YET);
    let elsewhere = s.w.answer(change_packs(VShard(1), None, START));
    assert_eq!(elsewhere, ApplyResult::TryAgain(TryAgain::Moved(0)));
}

#[test]
fn file_is_live_from_the_entry_that_names_it() {
    let mut s = Shard::new();
    let pack = s.open("2+1", 100, &[11, 12, 13]);
    let old = s.pack(pack).file(0).unwrap();
    assert_eq!(s.verdict(old), Pending);
    assert_eq!(s.verdict((DriveId(14), old.1)), Pending);
    s.change(Some(pack), Change::Seal(s.sealing(pack)));
    assert_eq!(s.verdict(old), CURRENT);

    s.place(pack, &[(0, 14)]);
    let new = s.pack(pack).live_files().nth(1).unwrap();
    assert_eq!(new.0, DriveId(14));
    assert_eq!((s.verdict(old), s.verdict(new)), (CURRENT, Pending));
    s.change(Some(pack), Change::Done(s.finishing(pack)));
    assert_eq!((s.verdict(old), s.verdict(new)), (Garbage, CURRENT));

    s.move_slots(pack, &[(0, 11)]);
    assert_eq!((s.verdict(old), s.verdict(new)), (Garbage, Garbage));
    s.check();
}

#[test]
fn group_gives_up_no_file_of_a_shard_that_it_does_not_own() {
    let mut s = Shard::new();
    let pack = s.open("2+1", 100, &[11, 12, 13]);
    let mut file = s.pack(pack).file(0).unwrap();
    s.change(Some(pack), DROP);
    assert_eq!(s.verdict(file), Garbage);
    file.1.vshard = VShard(1);
    assert_eq!(s.verdict(file), Orphan);
}

#[test]
fn abandoned_pack_is_never_sealed() {
    let mut s = Shard::new();
    let pack = s.open("2+1", 100, &[11, 12, 13]);
    let (file, seal) = (s.pack(pack).file(0).unwrap(), s.sealing(pack));
    for _ in 0..2 {
        assert_eq!(s.change(Some(pack), DROP), OK);
    }
    assert_eq!(s.verdict(file), Garbage);
    s.assert_refused(Some(pack), Change::Seal(seal));
    s.check();
}

#[test]
fn pack_is_sealed_only_when_every_placement_is_acknowledged() {
    let mut s = Shard::new();
    let pack = s.open("2+1", 100, &[11, 12, 13]);
    let changes: [fn(&mut Vec<wire::SlotPlacement>); 5] = [
        |acks| acks.truncate(2),
        |acks| acks.clear(),
        |acks| acks[2] = acks[1],
        |acks| acks[2].placement.as_mut().unwrap().nonce += 1,
        |acks| acks.push(acks[0]),
    ];
    for change in changes {
        let mut seal = s.sealing(pack);
        change(&mut seal.acks);
        s.assert_refused(Some(pack), Change::Seal(seal));
    }
    let seal = Change::Seal(s.sealing(pack));
    assert_eq!(s.change(Some(pack), seal.clone()), OK);

    s.move_slots(pack, &[(0, 14)]);
    assert_eq!(s.change(Some(pack), seal), OK);
    assert_eq!(s.drives_of(pack), [14, 12, 13], "a duplicate undid a move");
    s.check();
}

#[test]
fn new_pack_needs_a_distinct_drive_for_each_slot() {
    let mut s = Shard::new();
    for drives in [
        &[11, 12][..],
        &[11, 12, 11],
        &[11, 12, 13, 14],
        &[11, 12, 13, 13],
    ] {
        s.assert_refused(None, Change::Open(s.opening("2+1", 100, drives)));
    }
}

#[test]
fn new_pack_survives_as_many_node_failures_as_its_group() {
    let cases: [(u64, &str, &[u64], bool); 11] = [
        (1, "1+0", &[11], true),
        (1, "2+1", &[11, 12, 13], true),
        (2, "1+1", &[11, 12], false),
        (2, "1+1", &[11, 21], true),
        (3, "2+1", &[11, 12, 13], false),
        (3, "2+1", &[11, 12, 21], false),
        (3, "3+0", &[11, 21, 31], false),
        (3, "2+1", &[11, 21, 41], true),
        (3, "4+2", &[11, 12, 21, 22, 31, 32], true),
        (5, "4+2", &[11, 12, 21, 31, 41, 51], false),
        (5, "3+2", &[11, 21, 31, 41, 51], true),
    ];
    for (members, scheme, drives, expected) in cases {
        let mut s = Shard::new();
        s.grow_to(members);
        let accepted = is_accepted(&mut s, scheme, drives);
        assert_eq!(
            accepted, expected,
            "{members} members, {scheme} on {drives:?}"
        );
    }
}

#[test]
fn new_pack_survives_as_many_zone_failures_as_its_group() {
    let mut s = Shard::new();
    s.grow_to(3);
    s.zone_of = |node| node % 3;
    assert!(!is_accepted(&mut s, "2+1", &[11, 21, 41]));
    assert!(is_accepted(&mut s, "2+1", &[31, 21, 41]));
    // Two of the three members now share a zone.
    s.zone_of = |node| node % 2;
    assert!(is_accepted(&mut s, "2+1", &[11, 31, 51]));
}

#[test]
fn pack_that_was_planned_before_the_group_grew_is_rejected() {
    let mut s = Shard::new();
    let mut open = s.opening("2+1", 100, &[11, 12, 13]);
    open.members.truncate(1);
    s.grow_to(3);
    assert_eq!(s.change(None, Change::Open(open)), STALE);
}

#[test]
fn pack_is_dropped_only_after_its_last_byte_is_released() {
    let mut s = Shard::new();
    let (deleted, moved) = (s.put(0, 100), s.put(1, 2500));
    let pack = s.pack_runs(&[&deleted, &moved], None);
    let file = s.pack(pack).file(0).unwrap();
    assert_eq!(s.change(Some(pack), DROP), NOT_YET);
    s.delete(0);
    s.pack_runs(&[&moved], Some(pack));
    assert_eq!(s.change(Some(pack), DROP), NOT_YET);
    s.w.release_all();
    assert_eq!(s.change(Some(pack), DROP), NOT_YET);
    assert_eq!(s.verdict(file), CURRENT);
    s.release_superseded();
    assert_eq!(s.change(Some(pack), DROP), OK);
    assert_eq!(s.verdict(file), Garbage);
    s.check();
}

#[test]
fn slot_switches_only_to_a_file_with_the_original_checksum() {
    let mut s = Shard::new();
    let pack = s.sealed("2+1", 100, &[11, 12, 13]);
    s.place(pack, &[(0, 14), (2, 15)]);
    let mut wrong = s.finishing(pack);
    wrong.acks[1].crc64 ^= 1;
    s.assert_refused(Some(pack), Change::Done(wrong));
    let mut half = s.finishing(pack);
    half.acks.pop();
    assert_eq!(s.change(Some(pack), Change::Done(half)), STALE);

    let done = Change::Done(s.finishing(pack));
    for _ in 0..2 {
        assert_eq!(s.change(Some(pack), done.clone()), OK);
        assert_eq!(s.drives_of(pack), [14, 12, 15]);
    }
    s.check();
}

#[test]
fn late_writer_of_an_abandoned_or_replaced_placement_changes_nothing() {
    let mut s = Shard::new();
    let pack = s.sealed("2+1", 100, &[11, 12, 13]);
    let first = s.placing(pack, &[(0, 14)]);
    let placed = s.change(Some(pack), Change::Place(first.clone()));
    assert_eq!(s.change(Some(pack), Change::Place(first.clone())), placed);
    let late = Change::Done(s.finishing(pack));
    let file = s.pack(pack).live_files().nth(1).unwrap();

    let second = s.placing(pack, &[(0, 14)]);
    s.change(Some(pack), Change::Place(second.clone()));
    assert_eq!(s.verdict(file), Garbage);
    assert_eq!(s.change(Some(pack), late), STALE);
    s.change(Some(pack), Change::AbandonPending(first.nonce));
    assert_eq!(s.pack(pack).live_files().count(), 4);

    let late = Change::Done(s.finishing(pack));
    s.change(Some(pack), Change::AbandonPending(second.nonce));
    assert_eq!(s.change(Some(pack), late), STALE);
    assert_eq!(s.pack(pack).live_files().count(), 3);

    s.move_slots(pack, &[(1, 14)]);
    assert_eq!(s.change(Some(pack), Change::Place(second)), STALE);
    s.check();
}

#[test]
fn damage_report_applies_only_to_the_file_that_was_checked() {
    let mut s = Shard::new();
    let pack = s.sealed("2+1", 100, &[11, 12, 13]);
    let report = Change::Damaged(ack(1, s.pack(pack).row.slots[1].current));
    let verdict = |s: &Shard| s.verdict(s.pack(pack).file(1).unwrap());
    s.change(Some(pack), report.clone());
    assert_eq!(verdict(&s), FileVerdict::Current { damaged: true });
    s.move_slots(pack, &[(1, 12)]);
    s.change(Some(pack), report);
    assert_eq!(verdict(&s), CURRENT);
    s.check();
}

#[test]
fn move_does_not_take_a_pack_below_the_tolerance_of_its_group() {
    let mut s = Shard::new();
    s.grow_to(3);
    let pack = s.sealed("2+1", 100, &[11, 21, 31]);
    assert_eq!(s.place(pack, &[(2, 12)]), STALE);
    for moves in [&[(2, 11)][..], &[(0, 41), (1, 41)], &[(3, 41)]] {
        s.assert_refused(Some(pack), Change::Place(s.placing(pack, moves)));
    }
    // Either move alone would put two fragments on one node.
    s.move_slots(pack, &[(0, 22), (1, 12)]);
    // The group survives only one failure, so this pack may give up its second.
    let wide = s.sealed("2+2", 100, &[11, 21, 31, 41]);
    s.move_slots(wide, &[(3, 12)]);
    s.check();
}

#[test]
fn pack_of_a_single_node_spreads_step_by_step_when_it_becomes_a_cluster() {
    let mut s = Shard::new();
    let pack = s.sealed("2+1", 100, &[11, 12, 13]);
    s.grow_to(3);
    for step in [(0, 14), (1, 21), (2, 31)] {
        s.move_slots(pack, &[step]);
    }
    assert_eq!(s.place(pack, &[(2, 13)]), STALE);
    s.check();
}

/// A shard whose recovery has discarded a pack, and that pack as its files describe it.
fn after_a_lost_pack() -> (Shard, crate::read::StoredPack) {
    let mut s = Shard::new();
    s.put(0, 100);
    let mut lost = s.clone();
    let pack = lost.sealed("2+1", 100, &[11, 12, 13]);
    raise_incarnation(&mut s, 2);
    (s, lost.pack(pack))
}

#[test]
fn files_from_before_a_recovery_are_kept_until_they_are_purged() {
    let (mut s, lost) = after_a_lost_pack();
    let file = lost.file(0).unwrap();
    assert_eq!(s.verdict(file), Orphan);
    purge(&mut s, 1);
    assert_eq!(s.verdict(file), Orphan);
    purge(&mut s, 2);
    assert_eq!(s.verdict(file), Garbage);
    s.assert_refused(Some(lost.id), adopting(&lost.row, Vec::new()));

    let mut future = file;
    future.1.incarnation = 3;
    assert_eq!(s.verdict(future), Orphan);
    raise_incarnation(&mut s, 3);
    assert_eq!(s.verdict(file), Orphan);
}

#[test]
fn lost_pack_is_adopted_with_the_files_that_were_found() {
    let (mut s, lost) = after_a_lost_pack();
    let (mut found, run) = (lost.row.clone(), s.loose().remove(0));
    found.slots[2].current = None;
    assert_eq!(s.change(Some(lost.id), adopting(&found, Vec::new())), OK);
    assert_eq!(s.attach(lost.id, &[&run], None), 1);
    assert_eq!(s.verdict(lost.file(0).unwrap()), CURRENT);
    assert!(s.pack(lost.id).row.slots[2].damaged);

    // The third drive returns.
    assert_eq!(s.change(Some(lost.id), adopting(&lost.row, Vec::new())), OK);
    assert_eq!(
        s.pack(lost.id).row,
        row::Pack {
            live: 100,
            ..lost.row.clone()
        }
    );
    found.slots[0].crc64 ^= 1;
    s.assert_refused(Some(lost.id), adopting(&found, Vec::new()));
    s.check();
}

#[test]
fn lost_move_is_adopted_only_in_place_of_a_file_that_is_gone() {
    let mut s = Shard::new();
    let pack: PackId = s.sealed("2+1", 100, &[11, 12, 13]);
    let mut lost = s.clone();
    lost.move_slots(pack, &[(0, 14)]);
    let (found, gone) = (
        lost.pack(pack).row,
        ack(0, s.pack(pack).row.slots[0].current),
    );
    s.assert_refused(Some(pack), adopting(&found, vec![gone]));

    raise_incarnation(&mut s, 2);
    s.change(Some(pack), adopting(&found, Vec::new()));
    assert_eq!(s.drives_of(pack), [11, 12, 13]);
    s.change(Some(pack), adopting(&found, vec![gone]));
    assert_eq!(s.drives_of(pack), [14, 12, 13]);
    s.check();
}
