//! DeleteBucket against concurrent operations: only one of the two succeeds.

use bytes::Bytes;
use minikv_base::ids::{BucketId, GroupId, TxnId, VShard};
use minikv_base::types::{Conditions, Refusal, Versioning};
use minikv_proto::entry as wire;

use super::golden::{B, check};
use super::transactions::{finish, prepare, txn, write};
use super::world::*;
use crate::apply_result::{ApplyResult, Done, TryAgain};
use crate::entry::{self, Body, Entry};
use crate::intent::{TxnRef, txn_name};
use crate::read;

/// Group 0 has the name of a bucket, group 1 its objects.
pub(super) struct BucketFixture {
    pub directory: World,
    pub data: World,
    pub bucket: BucketId,
    session: u64,
    /// Names the transaction.
    attempt: u64,
    /// Open uploads are deleted with the bucket.
    pub with_uploads: bool,
}

pub(super) fn create() -> Body {
    let name = "photos".to_owned();
    Body::CreateBucket(wire::CreateBucket {
        name,
        tenant: 1,
        owner: "me".into(),
        ..Default::default()
    })
}

impl BucketFixture {
    pub fn new() -> BucketFixture {
        BucketFixture::of(World::of(GroupId::DIRECTORY, vec![]), World::new())
    }

    /// Two groups that have applied nothing yet.
    pub fn of(mut directory: World, mut data: World) -> BucketFixture {
        let root = minikv_proto::row::Credential {
            secret: "s".into(),
            root: true,
            tenant: 1,
            ..Default::default()
        };
        let node = minikv_proto::row::Node {
            id: 1,
            address: "here".into(),
            weight: 1,
            ..Default::default()
        };
        let found = wire::FoundCluster {
            id: Bytes::from_static(&[7; 16]),
            data_groups: 1,
            region: "us-east-1".into(),
            root_access_key: "root".into(),
            root: Some(root),
            first_node: Some(node),
            other_nodes: Vec::new(),
        };
        directory.done(Body::FoundCluster(found.clone()));
        directory.done(Body::FoundCluster(found));
        let session = directory.open_session();
        let Done::Bucket(bucket) = directory.done(create()) else {
            panic!()
        };
        let facts = directory_facts(&bucket);
        data.done(Body::SetFacts(wire::SetFacts { facts: Some(facts) }));
        data.facts.insert(bucket.id, facts);
        let confirmed = wire::FactsConfirmed {
            bucket: bucket.id.0,
            epoch: 1,
            group: 1,
        };
        assert_eq!(
            directory.done(Body::FactsConfirmed(confirmed)),
            Done::More(false)
        );
        assert!(read::pushes(&directory.rows).unwrap().is_empty());
        BucketFixture {
            directory,
            data,
            bucket: bucket.id,
            session,
            attempt: 1,
            with_uploads: true,
        }
    }

    pub fn txn(&self) -> TxnRef {
        let id = TxnId {
            coordinator: GroupId::DIRECTORY,
            session: self.session,
            sequence: self.attempt,
        };
        TxnRef {
            id,
            age_ms: 1,
            participants: vec![GroupId::DIRECTORY, GROUP],
        }
    }

    fn close(&self) -> Option<wire::TxnPart> {
        Some(wire::TxnPart {
            close_bucket: self.bucket.0,
            close_with_uploads: self.with_uploads,
            ..Default::default()
        })
    }

    pub fn begin(&mut self) -> ApplyResult {
        let pending = wire::Pending {
            txn: Some(self.txn().to_row()),
            deadline_ms: 0,
            own: self.close(),
        };
        let (session, attempt) = (self.session, self.attempt);
        self.directory
            .command(session, attempt, attempt, Body::Pending(pending), b"")
    }

    pub fn prepare(&mut self) -> ApplyResult {
        let session = self.data.open_session();
        let prepare = wire::Prepare {
            txn: Some(self.txn().to_row()),
            part: self.close(),
        };
        self.data
            .command(session, 1, 1, Body::Prepare(prepare), b"")
    }

    /// Applies the decision in both groups. The next deletion is a new transaction.
    pub fn decide(&mut self, commit: bool) {
        let txn = self.txn();
        self.directory.done(match commit {
            true => Body::Commit(wire::Commit {
                receipt: None,
                txn: Some(txn_name(txn.id)),
                prepared: None,
            }),
            false => Body::Aborted(wire::Aborted {
                txn: Some(txn.to_row()),
            }),
        });
        self.data.done(finish(&txn, commit));
        self.attempt += 1;
    }

    /// Acts as the leader some time after the deletion: removes uploads, stages and freed data.
    pub fn sweep(&mut self) {
        let mut uploads = Vec::new();
        let mut stages = Vec::new();
        for vshard in (0..=255).map(VShard) {
            for upload in read::open_uploads(&self.data.rows, vshard) {
                uploads.push(wire::UploadAt {
                    vshard: u32::from(vshard.0),
                    upload: upload.unwrap().name.to_vec().into(),
                });
            }
            for stage in read::stages(&self.data.rows, vshard) {
                stages.push(wire::StageAt {
                    vshard: u32::from(vshard.0),
                    stage: Some(stage.unwrap().id.to_row()),
                });
            }
        }
        let expire = Body::ExpireUploads(wire::ExpireUploads {
            uploads,
            created_before_ms: u64::MAX,
        });
        // Another leader may have proposed the same.
        for _ in 0..2 {
            self.data.done(expire.clone());
        }
        self.data.done(Body::Abandon(wire::Abandon { stages }));
        self.data.release_all();
    }

    fn check(&self) {
        self.directory.check();
        self.data.check();
    }
}

#[test]
fn empty_bucket_is_deleted_and_a_late_put_fails() {
    let mut s = BucketFixture::new();
    assert!(matches!(s.begin(), ApplyResult::Done(_)));
    assert!(matches!(s.prepare(), ApplyResult::Done(_)));
    let blocked = ApplyResult::TryAgain(TryAgain::Blocked(s.txn()));
    let put = s.data.put_body(s.bucket, "k", "x", &Conditions::default());
    assert_eq!(s.data.propose(put.clone(), b"x"), blocked);
    assert_eq!(s.directory.answer(create()), blocked);
    s.decide(true);
    assert_eq!(
        s.data.propose(put, b"x"),
        ApplyResult::Refused(Refusal::NoSuchBucket)
    );
    // A late push of old bucket state does not revive it, even for a change that never arrived
    // here.
    let facts = *s.data.facts.get(&s.bucket).unwrap();
    for epoch in [facts.epoch, facts.epoch + 7] {
        let facts = minikv_proto::row::Facts { epoch, ..facts };
        s.data
            .done(Body::SetFacts(wire::SetFacts { facts: Some(facts) }));
    }
    assert!(read::facts(&s.data.rows, s.bucket).unwrap().unwrap().gone);
    let Done::Bucket(again) = s.directory.done(create()) else {
        panic!()
    };
    assert_ne!(again.id, s.bucket, "an id is never used twice");
    s.check();
}

#[test]
fn non_empty_bucket_is_not_deleted() {
    for what in ["object", "upload", "marker", "intent"] {
        let mut s = BucketFixture::new();
        // An upload blocks the deletion only in entries of versions up to 0.1.
        s.with_uploads = what != "upload";
        let b = s.bucket;
        match what {
            "object" => drop(s.data.put(b, "k", "x")),
            "upload" => drop(s.data.create_upload(b, "k")),
            "marker" => {
                s.data.bucket(b.0, Versioning::Enabled);
                s.data.delete(b, "k");
            }
            _ => {
                let session = s.data.open_session();
                let body = prepare(&txn(77), vec![], vec![write(&s.data, b, "k", "x", 0)]);
                assert!(matches!(
                    s.data.command(session, 1, 1, body, b"x"),
                    ApplyResult::Done(_)
                ));
            }
        }
        assert!(matches!(s.begin(), ApplyResult::Done(_)));
        let expected = match what {
            "intent" => ApplyResult::TryAgain(TryAgain::Blocked(txn(77))),
            _ => ApplyResult::Refused(Refusal::BucketNotEmpty),
        };
        assert_eq!(s.prepare(), expected, "{what}");
        s.decide(false);
        assert_eq!(read::closing(&s.directory.rows, "photos").unwrap(), None);
        assert!(
            read::bucket_by_name(&s.directory.rows, "photos")
                .unwrap()
                .is_some()
        );
        if what == "object" {
            s.data.put(b, "other", "x");
        }
        s.check();
    }
}

#[test]
fn open_stage_does_not_block_deletion_and_its_claim_fails() {
    let mut s = BucketFixture::new();
    let stage = s.data.open_stage(s.bucket, "k", 10, None);
    s.begin();
    assert!(matches!(s.prepare(), ApplyResult::Done(_)));
    let claim = s.data.claim_body(s.bucket, "k", stage, "e", 10);
    assert!(matches!(
        s.data.answer(claim.clone()),
        ApplyResult::TryAgain(TryAgain::Blocked(_))
    ));
    s.decide(true);
    assert_eq!(
        s.data.answer(claim),
        ApplyResult::Refused(Refusal::NoSuchBucket)
    );
    assert_eq!(
        read::bucket_usage(&s.data.rows, s.bucket).unwrap(),
        Default::default()
    );
    s.check();
}

/// Clients cannot see their open uploads, so these do not block the deletion. Inline parts, staged
/// parts and a part in flight leave nothing behind.
#[test]
fn open_uploads_are_deleted_with_their_bucket() {
    let mut s = BucketFixture::new();
    let b = s.bucket;
    let upload = s.data.create_upload(b, "u");
    s.data.part(b, "u", upload, 1, "inline");
    s.data.staged_part(b, "u", upload, 2, 2500);
    s.data.create_upload(b, "another");
    s.data.open_stage(b, "u", 700, Some(upload));
    assert!(matches!(s.begin(), ApplyResult::Done(_)));
    assert!(matches!(s.prepare(), ApplyResult::Done(_)));
    let late = [
        s.data.part_body(b, "u", upload, 3, "late"),
        s.data.complete_body(b, "u", upload, 2, &[(1, 2)], 2506),
        s.data.abort_body(b, "u", upload),
    ];
    let blocked = ApplyResult::TryAgain(TryAgain::Blocked(s.txn()));
    for body in &late {
        assert_eq!(s.data.propose(body.clone(), b"late"), blocked);
    }
    s.decide(true);
    for body in late {
        let refused = ApplyResult::Refused(Refusal::NoSuchBucket);
        assert_eq!(s.data.propose(body, b"late"), refused);
    }
    assert_eq!(
        read::deleted_buckets_in_use(&s.data.rows).unwrap(),
        [b],
        "a leader finds them"
    );
    s.check();
    s.sweep();
    assert_eq!(
        read::bucket_usage(&s.data.rows, b).unwrap(),
        Default::default()
    );
    assert_eq!(s.data.bytes_held(), (0, 0));
    assert_eq!(read::deleted_buckets_in_use(&s.data.rows).unwrap(), []);
    s.check();
}

/// An upload that races with the deletion of its bucket either becomes an object, which keeps the
/// bucket, or is deleted with it. No byte is counted or freed twice.
#[test]
#[ignore = "slow"]
fn upload_and_bucket_deletion_never_both_succeed() {
    let (mut deleted, mut kept) = (0, 0);
    for seed in 0..300 {
        let mut dice = Dice::new(seed);
        let mut s = BucketFixture::new();
        let b = s.bucket;
        let upload = s.data.create_upload(b, "u");
        let (mut objects, mut gone, mut prepared) = (0, false, None);
        for step in 0..14 {
            let data = format!("part{step}");
            match dice.below(8) {
                0 | 1 => {
                    let part = s.data.part_body(b, "u", upload, 1 + step, &data);
                    let answer = s.data.propose(part, data.as_bytes());
                    let may = !gone && prepared != Some(true) && objects == 0;
                    assert_eq!(matches!(answer, ApplyResult::Done(_)), may, "{answer:?}");
                }
                2 => {
                    let parts = read::parts(&s.data.rows, b, &"u".into(), upload, 0, 99);
                    let parts = parts.unwrap().unwrap_or_default();
                    let numbers = parts.parts.iter().map(|part| (part.number, part.number));
                    let (numbers, size) = (
                        numbers.collect::<Vec<_>>(),
                        parts.parts.iter().map(|part| part.size).sum(),
                    );
                    let complete =
                        (s.data).complete_body(b, "u", upload, parts.counter, &numbers, size);
                    if let ApplyResult::Done(_) = s.data.answer(complete) {
                        assert!(!gone && prepared != Some(true));
                        objects = 1;
                    }
                }
                3 if prepared.is_none() && !gone => {
                    assert!(matches!(s.begin(), ApplyResult::Done(_)));
                    let answer = s.prepare();
                    let expected = match objects {
                        0 => matches!(answer, ApplyResult::Done(_)),
                        _ => answer == ApplyResult::Refused(Refusal::BucketNotEmpty),
                    };
                    assert!(expected, "{answer:?}");
                    prepared = Some(objects == 0);
                }
                4 | 5 => {
                    if let Some(yes) = prepared.take() {
                        gone = yes && dice.below(3) > 0;
                        s.decide(gone);
                    }
                }
                // A leader looks only for uploads of deleted buckets.
                6 if gone => s.sweep(),
                _ => drop(s.data.done(Body::AdvanceFree(wire::AdvanceFree {}))),
            }
            s.check();
        }
        if gone {
            s.sweep();
            let usage = read::bucket_usage(&s.data.rows, b).unwrap();
            assert_eq!(usage, Default::default());
            assert_eq!(s.data.bytes_held(), (0, 0));
            assert_eq!(s.data.get(b, "u"), None);
            deleted += 1;
        } else {
            kept += 1;
            assert_eq!(s.data.get(b, "u").is_some(), objects == 1);
        }
        s.check();
    }
    assert!(deleted > 50 && kept > 50, "{deleted} deleted, {kept} kept");
}

#[test]
fn golden_entry_that_deletes_a_bucket_with_its_uploads() {
    let part = wire::TxnPart {
        close_bucket: B.0,
        close_with_uploads: true,
        ..Default::default()
    };
    let entry = Entry {
        now_ms: 1_700_000_000_123,
        body: Some(Body::Prepare(wire::Prepare {
            txn: Some(txn(5).to_row()),
            part: Some(part),
        })),
        ..Entry::default()
    };
    let bytes = entry::encode(entry.clone(), b"");
    assert_eq!(entry::decode(&bytes).unwrap().entry, entry);
    check(
        "entries",
        "prepare_close_with_uploads",
        &[("entry", &bytes)],
    );
}
