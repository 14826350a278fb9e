//! The rules of bucket snapshots, in group 0 and one data group.

use minikv_base::ids::BucketId;
use minikv_base::types::{KvError, Refusal, Versioning};
use minikv_proto::bucket_snapshot::{
    Begin, BucketSnapshot, CutList, Prepare, SetSchedule, SnapshotSchedule, command::What,
};
use minikv_proto::entry::{self as wire, expire};

use super::delete_bucket::BucketFixture;
use super::transactions::{finish, prepare, txn, write};
use super::ttl_helpers;
use super::world::World;
use crate::apply_result::{ApplyResult, Done, TryAgain, versioning_to_row};
use crate::bucket_snapshots::catalog::{BucketSnapshots, MAX_SNAPSHOTS, SnapshotError};
use crate::bucket_snapshots::cuts;
use crate::command::bucket_snapshot;
use crate::entry::{Body, crc64};
use crate::lifecycle::MAX_EXPIRED;
use crate::read;

pub(super) const B: BucketId = BucketId(1);
pub(super) const LOCKED: ApplyResult = ApplyResult::Refused(Refusal::Locked);
const READY: ApplyResult = ApplyResult::Done(Done::More(false));

// ---- a data group ----

fn versioned() -> World {
    let mut w = World::new();
    w.bucket(B.0, Versioning::Enabled);
    w
}

pub(super) fn in_session(w: &mut World, body: Body, payload: &[u8]) -> ApplyResult {
    let session = w.open_session();
    w.command(session, 1, 1, body, payload)
}

pub(super) fn prepare_snapshot(w: &mut World, id: u64) -> ApplyResult {
    let prepare = Prepare {
        txn: Some(txn(id).to_row()),
        id,
        epoch: w.epoch(B),
    };
    in_session(w, bucket_snapshot(B, What::Prepare(prepare)), b"")
}

pub(super) fn take(w: &mut World, id: u64) {
    assert_eq!(prepare_snapshot(w, id), READY);
    w.done(finish(&txn(id), true));
}

pub(super) fn drop_cuts(w: &mut World, id: u64) {
    w.done(bucket_snapshot(
        B,
        What::DropCuts(CutList { ids: vec![id] }),
    ));
}

pub(super) fn remove(w: &mut World, key: &str, seq: u64) -> ApplyResult {
    w.answer(Body::DeleteVersion(wire::DeleteVersion {
        target: w.target(B, key),
        version: Some(wire::delete_version::Version::Seq(seq)),
        bypass_governance: true,
        ..Default::default()
    }))
}

pub(super) fn expiration(w: &World, key: &str, seq: u64) -> wire::Expire {
    wire::Expire {
        target: w.target(B, key),
        what: Some(expire::What::Noncurrent(seq)),
        tags_crc64: crc64(b""),
        ..wire::Expire::default()
    }
}

fn is_done(result: ApplyResult) -> bool {
    matches!(result, ApplyResult::Done(_))
}

fn error(result: ApplyResult) -> SnapshotError {
    let ApplyResult::Refused(refusal) = result else {
        panic!("{result:?}")
    };
    KvError::from(refusal).into()
}

#[test]
fn group_takes_its_cuts_only_once_no_intent_remains() {
    let mut w = versioned();
    let body = prepare(&txn(100), vec![], vec![write(&w, B, "k", "v", 0)]);
    in_session(&mut w, body, b"v");
    assert_eq!(
        prepare_snapshot(&mut w, 1),
        ApplyResult::Done(Done::More(true))
    );
    assert_eq!(cuts::holders(&w.rows, B).unwrap(), [txn(100)]);
    // A group that lost the rest of its log must not claim to have the snapshot.
    let mut truncated = w.clone();
    truncated.done(finish(&txn(1), true));
    assert!(cuts::ids(&truncated.rows, B).unwrap().is_empty());

    w.done(finish(&txn(100), true));
    take(&mut w, 1);
    let seq = w.get(B, "k").unwrap().id.seq();
    assert_eq!(remove(&mut w, "k", seq), LOCKED);
    w.check();
}

#[test]
fn prepared_snapshot_blocks_writes_and_ttls_of_its_bucket_only() {
    for committed in [false, true] {
        let mut w = versioned();
        let other = w.bucket(2, Versioning::Enabled);
        ttl_helpers::put(&mut w, B, "k", "v", 1000);
        let time_out = Body::TimeOut(wire::TimeOut {
            timers: vec![ttl_helpers::last(&w)],
        });
        prepare_snapshot(&mut w, 1);
        let blocked = ApplyResult::TryAgain(TryAgain::Blocked(txn(1)));
        assert_eq!(w.answer(w.delete_body(B, "k")), blocked);
        assert_eq!(prepare_snapshot(&mut w, 2), blocked);
        assert_eq!(w.done(time_out.clone()), Done::More(true));
        w.put(other, "k", "v");
        w.done(finish(&txn(1), committed));
        assert_eq!(w.done(time_out), Done::More(false));
        w.put(B, "k", "v");
        assert_eq!(cuts::ids(&w.rows, B).unwrap().len(), usize::from(committed));
        assert!(read::prepareds(&w.rows).unwrap().is_empty());
    }
}

#[test]
fn delete_marker_is_protected_only_while_it_hides_a_version() {
    let mut w = versioned();
    let object = w.put(B, "k", "v").id.seq();
    let marker = w.delete(B, "k").marker.unwrap().seq();
    take(&mut w, 1);
    assert_eq!(remove(&mut w, "k", marker), LOCKED);
    assert!(is_done(remove(&mut w, "k", object)));
    assert!(is_done(remove(&mut w, "k", marker)));
    assert_eq!(w.get(B, "k"), None);
}

#[test]
fn suspension_drops_the_cuts_of_deleted_snapshots() {
    let mut w = World::new();
    w.bucket(B.0, Versioning::Off);
    w.put(B, "k", "null version");
    w.bucket(B.0, Versioning::Enabled);
    take(&mut w, 1);
    w.bucket(B.0, Versioning::Suspended);
    w.put(B, "k", "replaces it");
    assert_eq!(cuts::of_snapshot(&w.rows, B, 1).unwrap(), None);
    assert!(matches!(
        error(prepare_snapshot(&mut w, 2)),
        SnapshotError::NeedsVersioning
    ));
}

/// `World` checks the number of operations.
#[test]
fn largest_entries_fit_with_the_most_snapshots() {
    let mut w = versioned();
    w.twice = false;
    w.done(Body::KeepChanges(wire::KeepChanges {
        limit: 1000,
        record_uncovered: true,
        record_contents: false,
    }));
    let items = (0..MAX_EXPIRED).map(|number| {
        let key = number.to_string();
        let stage = w.open_stage(B, &key, 5000, None);
        w.done(w.claim_body(B, &key, stage, "etag", 5000));
        let seq = w.get(B, &key).unwrap().id.seq();
        w.delete(B, &key);
        expiration(&w, &key, seq)
    });
    let items = items.collect();
    let mut id = 1;
    while prepare_snapshot(&mut w, id) == READY {
        w.done(finish(&txn(id), true));
        id += 1;
    }
    assert!(id as usize > MAX_SNAPSHOTS);
    w.done(Body::ExpireBatch(wire::ExpireBatch { items }));
    w.bucket(B.0, Versioning::Suspended);
    w.check();
}

#[test]
fn creation_ignores_the_number_of_objects_and_a_put_ignores_snapshots() {
    let operations = |objects: u32, snapshots: u64| {
        let mut w = versioned();
        (0..objects).for_each(|key| _ = w.put(B, &key.to_string(), "v"));
        (1..=snapshots).for_each(|id| take(&mut w, id));
        let mut replayed = w.clone();
        w.log = Some(Vec::new());
        w.put(B, "0", "v");
        take(&mut w, 100);
        let log = w.log.unwrap().into_iter();
        log.map(|(_, entry, _)| replayed.apply(&entry).operations)
            .collect::<Vec<_>>()
    };
    assert_eq!(operations(1, 0), operations(500, 10));
}

// ---- group 0 ----

impl BucketFixture {
    fn versioned() -> BucketFixture {
        let mut f = BucketFixture::new();
        f.set_versioning(Versioning::Enabled);
        f
    }

    fn set_versioning(&mut self, versioning: Versioning) -> ApplyResult {
        let bucket = read::bucket_by_id(&self.directory.rows, B)
            .unwrap()
            .unwrap();
        self.directory
            .answer(Body::ChangeBucket(wire::ChangeBucket {
                bucket: B.0,
                epoch: bucket.epoch,
                versioning: Some(versioning_to_row(versioning) as i32),
                ..Default::default()
            }))
    }

    /// The snapshot is named after its ID. It is scheduled if it has a `last_id`.
    fn begin_snapshot(&mut self, id: u64, last_id: Option<u64>) -> ApplyResult {
        let txn = self.txn();
        let snapshot = BucketSnapshot {
            id,
            name: id.to_string(),
            created_ms: 0,
            scheduled: last_id.is_some(),
        };
        let begin = Begin {
            txn: Some(txn.to_row()),
            snapshot: Some(snapshot),
            last_id: last_id.unwrap_or(0),
        };
        let sequence = txn.id.sequence;
        self.directory.command(
            txn.id.session,
            sequence,
            sequence,
            bucket_snapshot(B, What::Begin(begin)),
            b"",
        )
    }

    fn record(&mut self, id: u64, last_id: Option<u64>) -> ApplyResult {
        let result = self.begin_snapshot(id, last_id);
        self.decide(is_done(result.clone()));
        result
    }

    fn keep(&mut self, keep: Option<u32>) -> ApplyResult {
        let schedule = keep.map(|keep| SnapshotSchedule {
            every_seconds: 60,
            keep,
        });
        self.directory.answer(bucket_snapshot(
            B,
            What::SetSchedule(SetSchedule { schedule }),
        ))
    }

    fn ids(&self) -> Vec<u64> {
        let known = BucketSnapshots::read(&self.directory.rows, B).unwrap();
        known.snapshots.iter().map(|snapshot| snapshot.id).collect()
    }
}

fn check_refused_while_in_use(attempt: fn(&mut BucketFixture) -> ApplyResult, refusal: Refusal) {
    let (mut f, refused) = (BucketFixture::versioned(), ApplyResult::Refused(refusal));
    f.record(1, None);
    assert_eq!(attempt(&mut f), refused);
    f.directory
        .done(bucket_snapshot(B, What::Delete("1".into())));
    f.keep(Some(1));
    assert_eq!(attempt(&mut f), refused);
    f.keep(None);
    assert!(is_done(attempt(&mut f)));
}

#[test]
fn versioning_cannot_be_suspended_with_a_snapshot_or_a_schedule() {
    check_refused_while_in_use(|f| f.set_versioning(Versioning::Suspended), Refusal::Locked);
    let mut f = BucketFixture::versioned();
    f.begin_snapshot(1, None);
    assert_eq!(
        f.set_versioning(Versioning::Suspended),
        ApplyResult::TryAgain(TryAgain::Blocked(f.txn()))
    );
}

#[test]
fn empty_bucket_cannot_be_deleted_with_a_snapshot_or_a_schedule() {
    let delete = |f: &mut BucketFixture| {
        let result = f.begin();
        f.decide(false);
        result
    };
    check_refused_while_in_use(delete, Refusal::BucketNotEmpty);
}

#[test]
fn snapshot_needs_versioning_a_free_name_and_a_free_slot() {
    let mut f = BucketFixture::new();
    assert!(matches!(
        error(f.record(1, None)),
        SnapshotError::NeedsVersioning
    ));
    assert!(matches!(
        error(f.keep(Some(1))),
        SnapshotError::NeedsVersioning
    ));
    f.set_versioning(Versioning::Enabled);
    f.keep(Some(MAX_SNAPSHOTS as u32));
    f.record(1, Some(0));
    assert!(matches!(error(f.record(1, None)), SnapshotError::NameTaken));
    (2..=MAX_SNAPSHOTS as u64).for_each(|id| assert!(is_done(f.record(id, None))));
    assert!(matches!(
        error(f.record(1000, None)),
        SnapshotError::TooMany
    ));
    assert!(is_done(f.record(1000, Some(1))), "it replaces snapshot 1");
}

#[test]
fn schedule_deletes_only_its_own_snapshots_and_only_after_a_success() {
    let mut f = BucketFixture::versioned();
    f.record(100, None);
    f.keep(Some(3));
    (1..=4).for_each(|id| _ = f.record(id, Some(id - 1)));
    f.keep(Some(1));
    f.begin_snapshot(5, Some(4));
    f.decide(false);
    assert!(!is_done(f.record(5, Some(3))), "planned by a former leader");
    assert_eq!(f.ids(), [100, 2, 3, 4]);
    f.record(5, Some(4));
    f.keep(None);
    assert!(!is_done(f.record(6, Some(5))));
    assert_eq!(f.ids(), [100, 5]);
}
