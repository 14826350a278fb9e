//! Inline contents that move to packs, and the record of who placed fragments.

use bytes::Bytes;
use minikv_base::ids::PackId;
use minikv_base::types::Versioning;
use minikv_base::types::content::Content;
use minikv_proto::entry::{OpenPack, change_packs::Change};
use minikv_proto::packs::{AttachInline, InlineRun, Placer, RecordPlacers, command::What};

use super::golden::check_row;
use super::golden_cluster::check_bodies;
use super::pack_helpers::{DROP, OK, SHARD, Shard};
use crate::apply_result::{ApplyResult, Done};
use crate::command;
use crate::entry::Body;
use crate::keys;
use crate::read::{self, FileVerdict, InlineRow};

const DRIVES: [u64; 3] = [11, 12, 13];

fn runs_of(rows: &[InlineRow]) -> Vec<InlineRun> {
    let runs = (0..).zip(rows).map(|(at, row)| InlineRun {
        row: row.key.clone(),
        content: Some(row.content),
        run: Some(
            read::run_of_inline(SHARD, 1, &row.content)
                .unwrap()
                .to_row(),
        ),
        offset: 10 * at,
    });
    runs.collect()
}

fn attaching(pack: PackId, runs: Vec<InlineRun>) -> Body {
    command::pack(What::AttachInline(AttachInline {
        vshard: SHARD.0.into(),
        pack: Some(pack.to_row()),
        runs,
    }))
}

fn recording() -> Body {
    command::pack(What::RecordPlacers(RecordPlacers {}))
}

impl Shard {
    fn put_inline(&mut self, key: usize, data: &str) {
        self.w.put(self.bucket, &self.keys[key], data);
    }

    fn movable(&self) -> Vec<InlineRow> {
        let rows = read::movable_inlines(&self.w.rows, SHARD, 2);
        rows.collect::<Result<_, _>>().unwrap()
    }

    /// Returns how many were attached.
    fn pack_inline(&mut self, rows: &[InlineRow]) -> u64 {
        let pack = self.sealed("2+1", 100, &DRIVES);
        let Done::Number(attached) = self.w.done(attaching(pack, runs_of(rows))) else {
            panic!("no count");
        };
        self.w.check();
        attached
    }

    fn open_with_tag(&mut self, tag: u64) -> PackId {
        let open = OpenPack {
            nonce: tag << 32 | self.w.index,
            ..self.opening("2+1", 100, &DRIVES)
        };
        match self.change(None, Change::Open(open)) {
            ApplyResult::Done(Done::Stage(entry)) => PackId(entry),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn packing_changes_only_the_content_and_the_run_is_freed_like_any_other() {
    let mut s = Shard::new();
    s.put_inline(0, "hello");
    s.put_inline(1, "x");
    let mut before = s.w.get(s.bucket, &s.keys[0]).unwrap();
    assert_eq!(s.pack_inline(&s.movable()), 1);
    let after = s.w.get(s.bucket, &s.keys[0]).unwrap();
    let Content::Chunks(run) = &after.content else {
        panic!("{after:?}");
    };
    before.content = after.content.clone();
    assert_eq!(before, after);
    let (pack, _) = s.location(run).unwrap();
    assert_eq!((s.pack(pack).row.live, s.w.bytes_held().0), (5, 1));

    s.delete(0);
    assert_eq!(s.pack(pack).row.live, 5);
    s.w.release_all();
    assert_eq!((s.pack(pack).row.live, s.location(run)), (0, None));
}

#[test]
fn older_versions_and_parts_are_packed_too() {
    let mut s = Shard::new();
    s.w.bucket(s.bucket.0, Versioning::Enabled);
    s.put_inline(0, "old");
    s.put_inline(0, "new");
    let upload = s.w.create_upload(s.bucket, &s.keys[1]);
    let counter = s.w.part(s.bucket, &s.keys[1], upload, 1, "part");
    assert_eq!(s.pack_inline(&s.movable()), 3);
    assert!(s.w.bytes_held().0 == 0 && s.movable().is_empty());
    s.w.complete(s.bucket, &s.keys[1], upload, counter, &[(1, 1)], 4);
}

#[test]
fn content_that_was_replaced_deleted_shared_or_packed_since_it_was_read_is_skipped() {
    let mut s = Shard::new();
    (0..3).for_each(|key| s.put_inline(key, "same"));
    let read = s.movable();
    s.put_inline(0, "same");
    s.delete(1);
    s.copy(2, 3);
    assert_eq!(s.pack_inline(&read), 0);
    assert_eq!(s.movable().len(), 1);

    // The last reference is not shared, although its row still says so.
    s.delete(2);
    let read = s.movable();
    assert_eq!([s.pack_inline(&read), s.pack_inline(&read)], [2, 0]);
}

#[test]
fn run_with_a_wrong_name_or_outside_a_sealed_pack_is_rejected() {
    let mut s = Shard::new();
    s.put_inline(0, "hello");
    let (valid, sealed) = (runs_of(&s.movable()), s.sealed("2+1", 100, &DRIVES));
    let changes: [fn(&mut InlineRun); 5] = [
        |one| one.run.as_mut().unwrap().stage.as_mut().unwrap().index += 1,
        |one| {
            one.run
                .as_mut()
                .unwrap()
                .stage
                .as_mut()
                .unwrap()
                .incarnation += 1
        },
        |one| one.run.as_mut().unwrap().len += 1,
        |one| one.offset = 96,
        |one| one.row = Bytes::from_static(b"\x01\x00\x01"),
    ];
    let mut bodies = vec![attaching(s.open("2+1", 100, &DRIVES), valid.clone())];
    for change in changes {
        let mut runs = valid.clone();
        change(&mut runs[0]);
        bodies.push(attaching(sealed, runs));
    }
    for body in bodies {
        assert!(matches!(s.w.answer(body), ApplyResult::Refused(_)));
    }
    assert_eq!(s.movable().len(), 1);
}

#[test]
fn file_of_a_lost_entry_is_kept_however_far_the_group_has_advanced() {
    let mut s = Shard::new();
    let unrecorded = s.open_with_tag(7);
    assert_eq!(s.w.answer(recording()), OK);
    let own = [unrecorded, s.open_with_tag(1)];
    let own = own.map(|pack| (pack, s.pack(pack).file(0).unwrap()));
    let mut lost = s.clone();
    let lost = [1, 2].map(|tag| {
        let pack = lost.open_with_tag(tag);
        lost.pack(pack).file(0).unwrap()
    });

    (0..5).for_each(|_| s.put_inline(0, "overtakes"));
    s.open_with_tag(3);
    assert_eq!(s.w.answer(recording()), OK);
    for (pack, file) in own {
        assert_eq!(s.change(Some(pack), DROP), OK);
        assert_eq!(s.verdict(file), FileVerdict::Garbage);
    }
    assert_eq!(lost.map(|file| s.verdict(file)), [FileVerdict::Orphan; 2]);
}

#[test]
fn golden_rows_and_entries_of_cluster_version_14() {
    let placer = Placer {
        incarnation: 2,
        index: 5021,
    };
    check_row("placers_since", keys::placers_since(), &placer);
    check_row("placer", keys::placer(0x0102_0304_0506_0708), &placer);
    let mut s = Shard::new();
    s.put_inline(0, "hello");
    let pack = s.sealed("2+1", 100, &DRIVES);
    let commands = [
        ("record_placers", recording()),
        ("attach_inline", attaching(pack, runs_of(&s.movable()))),
    ];
    check_bodies(commands);
}
