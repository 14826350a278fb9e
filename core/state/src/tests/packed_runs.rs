//! The life of a run: loose, attached, moved and released.

use std::collections::BTreeSet;

use minikv_base::ids::{NodeId, PackId, VShard};
use minikv_base::types::Versioning;
use minikv_base::types::content::ChunkRun;
use minikv_proto::entry::{self as wire, change_packs::Change};
use minikv_storage::engine::View;

use super::members::{claim, three_members};
use super::pack_helpers::*;
use super::transactions::{finish, prepare, txn};
use super::world::*;
use crate::apply_result::ApplyResult;
use crate::entry::Body;
use crate::keys;
use crate::packs::{MAX_ATTACHED, MAX_BACKFILLED, MAX_RELEASED_PACKED};
use crate::read::{self, Reference};
use crate::restored::NewCluster;

fn staged_write(w: &mut World, bucket: minikv_base::ids::BucketId, key: &str) -> wire::Write {
    let stage = w.open_stage(bucket, key, 10, None);
    let put = wire::WritePut {
        version: sized("e", 10),
        content: chunks(bucket, key, stage, 10),
    };
    wire::Write {
        target: w.target(bucket, key),
        kind: Some(wire::write::Kind::Put(put)),
    }
}

#[test]
fn store_without_drives_gets_no_rows_about_packs() {
    let mut s = Shard::before_packing(1);
    s.put(0, 100);
    s.put(0, 200);
    s.w.release_all();
    assert!(!s.w.rows.0.keys().any(|key| keys::is_of_packs(key)));
}

#[test]
fn runs_are_loose_from_their_claim_until_their_last_reference_is_gone() {
    let mut s = Shard::new();
    let (bucket, key) = (s.bucket, s.keys[3].clone());
    s.w.put(bucket, &key, "inline");
    let first = s.put(0, 100);
    let since = read::packing(&s.w.rows, SHARD)
        .unwrap()
        .unwrap()
        .loose_since_ms;
    assert_eq!(since, s.w.now_ms);
    s.copy(0, 1);
    let second = s.put(0, 200);
    assert_eq!(s.change(None, START), OK);
    assert_eq!(s.loose(), [first, second.clone()]);
    s.check();
    s.delete(1);
    assert_eq!(s.loose(), std::slice::from_ref(&second));

    let upload = s.w.create_upload(bucket, &key);
    for number in [1, 2, 2] {
        s.w.staged_part(bucket, &key, upload, number, 300);
    }
    assert_eq!(s.loose().len(), 3);
    s.w.done(s.w.abort_body(bucket, &key, upload));
    s.w.release_all();
    assert_eq!(s.loose(), [second]);
    s.check();
}

#[test]
fn run_of_a_transaction_is_loose_only_after_the_commit() {
    for committed in [false, true] {
        let mut s = Shard::new();
        let write = staged_write(&mut s.w, s.bucket, &s.keys[0]);
        let (session, body) = (
            s.w.open_session(),
            prepare(&txn(1), Vec::new(), vec![write]),
        );
        let prepared = s.w.command(session, 1, 1, body, b"");
        assert!(matches!(prepared, ApplyResult::Done(_)), "{prepared:?}");
        assert_eq!(s.change(None, s.backfilling()), OK);
        assert_eq!(s.loose(), []);
        s.w.done(finish(&txn(1), committed));
        assert_eq!(s.loose().len(), usize::from(committed));
    }
}

#[test]
fn backfill_queues_each_earlier_run_once() {
    let mut s = Shard::before_packing(4);
    let (shared, _) = (s.put(0, 100), s.put(2, 200));
    s.copy(0, 1);
    let (bucket, key) = (s.bucket, s.keys[3].clone());
    s.w.bucket(bucket.0, Versioning::Enabled);
    s.put(3, 300);
    s.put(3, 400);
    let upload = s.w.create_upload(bucket, &key);
    s.w.staged_part(bucket, &key, upload, 1, 500);
    s.w.bucket(bucket.0, Versioning::Suspended);
    s.change(None, START);

    let backfill = s.backfilling();
    s.delete(2);
    let lens = |s: &Shard| s.loose().iter().map(|run| run.len).collect::<Vec<_>>();
    for _ in 0..2 {
        assert_eq!(s.change(None, backfill.clone()), OK);
        assert_eq!(lens(&s), [100, 300, 400, 500]);
    }
    s.pack_runs(&[&shared], None);
    s.change(None, backfill);
    assert_eq!(lens(&s), [300, 400, 500]);
    s.check();

    let backfilled = |s: &Shard| read::packing(&s.w.rows, SHARD).unwrap().unwrap().backfilled;
    let complete = |rows| {
        Change::Backfill(wire::Backfill {
            rows,
            complete: true,
        })
    };
    s.assert_refused(
        None,
        complete(vec![keys::current(VShard(78), bucket, b"k")]),
    );
    s.assert_refused(None, complete(vec![keys::packing(SHARD)]));
    assert!(!backfilled(&s));
    s.change(None, complete(Vec::new()));
    assert!(backfilled(&s));
}

#[test]
fn runs_are_attached_only_to_a_sealed_pack() {
    let mut s = Shard::new();
    let run = s.put(0, 100);
    let pack = s.open("2+1", 100, &[11, 12, 13]);
    s.assert_refused(Some(pack), attaching(&[&run], None));
    s.change(Some(pack), DROP);
    s.assert_refused(Some(pack), attaching(&[&run], None));
    assert_eq!(s.loose(), [run]);
}

#[test]
fn run_that_does_not_match_its_row_or_its_pack_is_not_attached() {
    let mut s = Shard::new();
    let (first, second) = (s.put(0, 100), s.put(1, 100));
    let pack = s.sealed("2+1", 199, &[11, 12, 13]);
    s.assert_refused(Some(pack), attaching(&[&first, &second], None));
    s.assert_refused(Some(pack), attaching(&[&first], Some(pack)));
    let vshard = VShard(78);
    s.assert_refused(
        Some(pack),
        attaching(&[&ChunkRun { vshard, ..first }], None),
    );
    assert_eq!(s.attach(pack, &[&ChunkRun { len: 99, ..first }], None), 0);
    s.check();
}

#[test]
fn run_that_was_deleted_while_it_was_packed_does_not_come_back() {
    let mut s = Shard::new();
    let (deleted, kept) = (s.put(0, 100), s.put(1, 200));
    let pack = s.sealed("2+1", 300, &[11, 12, 13]);
    s.delete(0);
    assert_eq!(s.attach(pack, &[&deleted, &kept], None), 1);
    assert_eq!(
        (s.location(&deleted), s.location(&kept)),
        (None, Some((pack, 100)))
    );

    let next = s.sealed("2+1", 200, &[11, 12, 13]);
    s.delete(1);
    s.w.release_all();
    assert_eq!(s.attach(next, &[&kept], Some(pack)), 0);
    assert_eq!(s.location(&kept), None);
    s.check();
}

#[test]
fn late_packer_undoes_no_newer_move() {
    let mut s = Shard::new();
    let run = s.put(0, 100);
    let late = s.sealed("2+1", 100, &[11, 12, 13]);
    let first = s.pack_runs(&[&run], None);
    let second = s.pack_runs(&[&run], Some(first));
    for (pack, from) in [
        (late, None),
        (late, Some(first)),
        (first, None),
        (second, Some(first)),
    ] {
        assert_eq!(s.attach(pack, &[&run], from), 0);
    }
    assert_eq!(s.location(&run), Some((second, 0)));
    s.check();
}

#[test]
fn frames_stay_until_their_release_and_the_extent_outlives_them() {
    let mut s = Shard::new();
    let run = s.put(0, 100);
    let pack = s.pack_runs(&[&run], None);
    assert_eq!(s.w.bytes_held(), (0, 1));
    s.check();
    let release = s.releasing();
    for _ in 0..2 {
        s.w.done(release.clone());
        assert_eq!(s.w.bytes_held(), (0, 0));
        assert_eq!(
            (s.location(&run), s.pack(pack).row.live),
            (Some((pack, 0)), 100)
        );
    }
    s.check();
}

#[test]
fn shared_run_is_subtracted_once_at_the_release_after_its_last_reference() {
    let mut s = Shard::new();
    let (shared, other) = (s.put(0, 100), s.put(2, 200));
    s.copy(0, 1);
    let pack = s.pack_runs(&[&shared, &other], None);
    s.delete(0);
    s.w.release_all();
    s.delete(1);
    assert_eq!(
        (s.location(&shared), s.pack(pack).row.live),
        (Some((pack, 0)), 300)
    );
    s.w.release_all();
    s.release_superseded();
    assert_eq!((s.location(&shared), s.pack(pack).row.live), (None, 200));
    s.check();
}

#[test]
fn run_without_a_loose_row_still_needs_its_frames() {
    let mut s = Shard::before_packing(1);
    let run = s.put(0, 100);
    s.change(None, START);
    assert_eq!(s.loose(), []);
    assert_eq!(s.references(), [Reference::Chunks(run)]);
}

#[test]
fn frames_of_a_packed_run_are_kept_but_not_fetched() {
    let mut s = Shard::new();
    let run = s.put(0, 100);
    s.pack_runs(&[&run], None);
    assert_eq!(s.references(), [Reference::Free(run)]);
    s.release_superseded();
    assert_eq!(s.references(), []);
}

#[test]
fn packed_run_has_no_missing_copies() {
    let mut s = Shard::new();
    three_members(&mut s.w);
    let (stage, _) = claim(&mut s.w, s.bucket, &s.keys[0], &[1, 2]);
    claim(&mut s.w, s.bucket, &s.keys[1], &[1, 2]);
    assert_eq!(read::missing_count(&s.w.rows, 3).unwrap(), 2);
    let (pack, run) = (s.sealed("2+1", 10, &[11, 21, 31]), s.run_of(stage, 10));
    assert_eq!(s.attach(pack, &[&run], None), 1);
    assert_eq!(read::missing_count(&s.w.rows, 3).unwrap(), 1);
    s.check();
}

/// `World` checks the number of operations of every entry.
#[test]
fn largest_entries_stay_within_the_limit_of_operations() {
    let mut s = Shard::before_packing(MAX_BACKFILLED);
    three_members(&mut s.w);
    for key in &s.keys {
        claim(&mut s.w, s.bucket, key, &[1, 2]);
    }
    s.change(None, START);
    assert_eq!(s.change(None, s.backfilling()), OK);
    let runs = s.loose();
    let runs: Vec<&ChunkRun> = runs.iter().take(MAX_RELEASED_PACKED).collect();
    let first = s.sealed("2+1", 10_000, &[11, 21, 31]);
    s.assert_refused(Some(first), attaching(&runs[..=MAX_ATTACHED], None));
    for some in runs.chunks(MAX_ATTACHED) {
        assert_eq!(s.attach(first, some, None), some.len() as u64);
    }
    s.release_superseded();
    for (key, run) in runs.iter().enumerate() {
        let own = s.sealed("2+1", 10, &[11, 21, 31]);
        s.attach(own, &[run], Some(first));
        s.delete(key);
    }
    s.release_superseded();
    s.w.release_all();
    assert!(s.packs().iter().all(|pack| pack.row.live == 0));
}

#[test]
fn largest_transaction_of_large_objects_stays_within_the_limit_of_operations() {
    let mut w = World::new();
    let bucket = w.bucket(1, Versioning::Off);
    for vshard in 0..=255 {
        w.done(change_packs(VShard(vshard), None, START));
    }
    // The second transaction also frees the runs of the first.
    for _ in 0..2 {
        let keys = 0..crate::transact::MAX_ITEMS;
        let writes = keys.map(|key| staged_write(&mut w, bucket, &key.to_string()));
        let part = Some(wire::TxnPart {
            writes: writes.collect(),
            ..Default::default()
        });
        w.done(Body::Transact(wire::Transact { part }));
    }
}

#[test]
fn restored_rows_need_the_frames_of_every_run() {
    let mut s = Shard::new();
    let (packed, loose) = (s.put(0, 100), s.put(1, 200));
    s.pack_runs(&[&packed], None);
    let new = NewCluster {
        id: 1,
        node: NodeId(1),
        now_ms: 0,
    };
    let rows = s.w.rows.scan(b"", b"").map(Result::unwrap);
    let rows = rows.filter_map(|(key, row)| Some((key.clone(), new.row(&key, row).unwrap()?)));
    s.w.rows = Rows(rows.collect());
    let references = s.references();
    assert!(references.len() == 2 && s.packs().is_empty());
    assert!(
        [packed, loose]
            .map(Reference::Chunks)
            .iter()
            .all(|run| references.contains(run))
    );
    s.change(None, START);
    s.change(None, s.backfilling());
    assert_eq!(s.loose().len(), 2);
}

/// Entries of packers that planned on older rows arrive late, and more than once.
#[test]
fn random_histories_keep_the_totals_and_leave_nothing_behind() {
    let mut attached = 0;
    for seed in 0..12 {
        let (mut dice, mut s) = (Dice::new(seed), Shard::before_packing(4));
        s.put(0, 700);
        s.change(None, START);
        let mut planned: Vec<Body> = vec![s.releasing()];
        for _ in 0..120 {
            let (key, packs) = (dice.below(4) as usize, s.packs());
            let pack = (!packs.is_empty()).then(|| dice.pick(&packs).clone());
            let mut plan =
                |pack: Option<PackId>, change| planned.push(change_packs(SHARD, pack, change));
            match (dice.below(14), pack) {
                (0 | 1, _) => _ = s.put(key, 1 + dice.below(3000)),
                (2, _) => s.delete(key),
                (3, _) => s.copy(key, (key + 1) % 4),
                (4, _) => s.w.release_all(),
                (5, _) => plan(None, s.backfilling()),
                (6 | 7, from) => {
                    let from = from.filter(|_| dice.below(2) == 0).map(|pack| pack.id);
                    let extents = read::extents(&s.w.rows, SHARD).map(Result::unwrap);
                    let extents = extents.filter(|extent| Some(extent.pack) == from);
                    let runs =
                        from.map_or(s.loose(), |_| extents.map(|extent| extent.run).collect());
                    let to = s.sealed("2+1", 1 << 20, &[11, 12, 13]);
                    plan(Some(to), attaching(&runs.iter().collect::<Vec<_>>(), from));
                }
                (8, Some(pack)) => plan(Some(pack.id), DROP),
                (9, Some(pack)) => {
                    s.place(pack.id, &[(dice.below(3) as u32, 11 + dice.below(6))]);
                    plan(Some(pack.id), Change::Done(s.finishing(pack.id)));
                }
                _ => planned.push(s.releasing()),
            }
            let recent = &planned[planned.len().saturating_sub(5)..];
            s.w.answer(dice.pick(recent).clone());
            attached += read::extents(&s.w.rows, SHARD).count();
            s.check();
        }
        (0..4).for_each(|key| s.delete(key));
        s.w.release_all();
        s.release_superseded();
        for pack in s.packs() {
            assert_eq!(s.change(Some(pack.id), DROP), OK);
        }
        let left: BTreeSet<_> =
            s.w.rows
                .0
                .keys()
                .filter(|key| keys::is_of_packs(key))
                .collect();
        assert_eq!(left, [&keys::packing(SHARD)].into());
        assert_eq!(s.w.bytes_held(), (0, 0));
    }
    assert!(attached > 500, "{attached}");
}
