//! Transactions: intents and decisions. DeleteBucket is in `delete_bucket`.

use bytes::Bytes;
use minikv_base::ids::{BucketId, GroupId, TxnId, VShard};
use minikv_base::types::{Conditions, ListRequest, Refusal, VersionSelector, Versioning};
use minikv_proto::entry as wire;

use super::world::*;
use crate::apply_result::{ApplyResult, Done, TryAgain};
use crate::entry::{self, Body};
use crate::intent::{TxnRef, TxnState, txn_name};
use crate::read::{self, Decisions, Lookup};

pub(super) fn txn(sequence: u64) -> TxnRef {
    let id = TxnId {
        coordinator: GROUP,
        session: 2,
        sequence,
    };
    TxnRef {
        id,
        age_ms: sequence,
        participants: vec![GROUP],
    }
}

pub(super) fn write(w: &World, b: BucketId, key: &str, data: &str, offset: u32) -> wire::Write {
    let inline = wire::Inline {
        offset,
        len: data.len() as u32,
        crc64: entry::crc64(data.as_bytes()),
    };
    let content = Some(wire::NewContent {
        kind: Some(wire::new_content::Kind::Inline(inline)),
    });
    let put = wire::WritePut {
        version: described(data),
        content,
    };
    wire::Write {
        target: w.target(b, key),
        kind: Some(wire::write::Kind::Put(put)),
    }
}

pub(super) fn erase(w: &World, b: BucketId, key: &str) -> wire::Write {
    wire::Write {
        target: w.target(b, key),
        kind: Some(wire::write::Kind::Delete(wire::WriteDelete {})),
    }
}

pub(super) fn absent(w: &World, b: BucketId, key: &str) -> wire::Check {
    let conditions = Conditions {
        if_none_match: Some(vec!["*".into()]),
        ..Conditions::default()
    };
    wire::Check {
        target: w.target(b, key),
        conditions: entry::conditions(&conditions),
        seq: None,
    }
}

/// A stage that was never opened.
fn no_stage() -> minikv_base::ids::StageId {
    minikv_base::ids::StageId {
        group: GROUP,
        incarnation: 1,
        index: 999_999,
    }
}

pub(super) fn prepare(txn: &TxnRef, checks: Vec<wire::Check>, writes: Vec<wire::Write>) -> Body {
    let part = wire::TxnPart {
        checks,
        writes,
        ..Default::default()
    };
    Body::Prepare(wire::Prepare {
        txn: Some(txn.to_row()),
        part: Some(part),
    })
}

pub(super) fn finish(txn: &TxnRef, committed: bool) -> Body {
    Body::Finish(wire::Finish {
        txn: Some(txn_name(txn.id)),
        committed,
        prepared: None,
    })
}

#[test]
fn transaction_in_one_group_is_atomic() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    w.put(b, "old", "x");
    let part = wire::TxnPart {
        checks: vec![absent(&w, b, "a")],
        writes: vec![
            write(&w, b, "a", "AAA", 0),
            write(&w, b, "b", "BB", 3),
            erase(&w, b, "old"),
        ],
        ..Default::default()
    };
    let body = Body::Transact(wire::Transact { part: Some(part) });
    let ApplyResult::Done(Done::Transacted(writes)) = w.propose(body.clone(), b"AAABB") else {
        panic!()
    };
    assert_eq!(
        writes.iter().map(Option::is_some).collect::<Vec<_>>(),
        [true, true, false]
    );
    w.check();
    assert_eq!(w.get(b, "old"), None);
    let before = w.rows.clone();
    assert_eq!(
        w.propose(body, b"AAABB"),
        ApplyResult::Refused(Refusal::CheckFailed(0))
    );
    assert!(w.rows == before);
    // Rejecting the last write undoes the earlier ones.
    let claim = wire::WritePut {
        version: sized("e", 10),
        content: chunks(b, "z", no_stage(), 10),
    };
    let part = wire::TxnPart {
        writes: vec![
            write(&w, b, "y", "AAA", 0),
            wire::Write {
                target: w.target(b, "z"),
                kind: Some(wire::write::Kind::Put(claim)),
            },
        ],
        ..wire::TxnPart::default()
    };
    let refused = w.propose(Body::Transact(wire::Transact { part: Some(part) }), b"AAA");
    assert_eq!(refused, ApplyResult::Refused(Refusal::StageGone));
    assert!(w.rows == before);
    // Two contents share one payload, which is kept until both are gone.
    w.delete(b, "a");
    assert_eq!(w.bytes_held(), (1, 0));
    w.delete(b, "b");
    assert_eq!(w.bytes_held(), (0, 0));
    w.check();
}

#[test]
fn intent_blocks_other_writes_until_it_is_decided() {
    for committed in [true, false] {
        let mut w = World::new();
        let b = w.bucket(1, Versioning::Off);
        let s = w.open_session();
        w.put(b, "a", "old");
        let t = txn(9);
        let body = prepare(
            &t,
            vec![absent(&w, b, "checked")],
            vec![write(&w, b, "a", "new", 0)],
        );
        assert!(matches!(
            w.command(s, 1, 1, body.clone(), b"new"),
            ApplyResult::Done(Done::Transacted(_))
        ));
        w.check();
        let held = w.rows.clone();
        for key in ["a", "checked"] {
            let blocked = ApplyResult::TryAgain(TryAgain::Blocked(t.clone()));
            let put = w.put_body(b, key, "mine", &Conditions::default());
            assert_eq!(w.propose(put, b"mine"), blocked);
            assert_eq!(w.answer(w.delete_body(b, key)), blocked);
        }
        assert!(w.rows == held);
        w.done(finish(&t, committed));
        w.check();
        assert_eq!(
            w.get(b, "a").unwrap().new.etag,
            if committed { "new" } else { "old" }
        );
        // Finishing again, or a late copy of the prepare, changes nothing.
        let after = w.rows.clone();
        w.done(finish(&t, !committed));
        assert!(w.rows == after);
        assert!(matches!(
            w.command(s, 1, 1, body, b"new"),
            ApplyResult::Done(Done::Transacted(_))
        ));
        assert!(w.rows == after);
        w.put(b, "a", "mine");
        w.check();
    }
}

/// A prepare without a session could be redelivered after the transaction ended, and apply an old
/// write twice.
#[test]
fn prepare_needs_a_session() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    let body = prepare(&txn(1), vec![], vec![write(&w, b, "a", "new", 0)]);
    assert!(matches!(
        w.propose(body, b"new"),
        ApplyResult::Refused(Refusal::Unsupported(_))
    ));
}

#[test]
fn readers_follow_the_coordinators_decision() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Enabled);
    let s = w.open_session();
    let old = w.put(b, "a", "old");
    let t = txn(3);
    let body = prepare(
        &t,
        vec![absent(&w, b, "n")],
        vec![write(&w, b, "a", "new", 0), erase(&w, b, "b")],
    );
    let ApplyResult::Done(Done::Transacted(written)) = w.command(s, 1, 1, body, b"new") else {
        panic!()
    };
    let read = |w: &World, key: &'static str, decided: &Decisions| {
        read::version(
            &w.rows,
            b,
            &Bytes::from(key),
            &VersionSelector::Current,
            decided,
        )
        .unwrap()
    };
    let list = |w: &World, decided: &Decisions| {
        let request = ListRequest {
            versions: true,
            max: 10,
            ..ListRequest::default()
        };
        let vshards: Vec<VShard> = (0..=255).map(VShard).collect();
        match crate::list_versions::page(&w.rows, &vshards, b, &request, decided).unwrap() {
            Lookup::Known(page) => Ok(page.items.len()),
            Lookup::Undecided(txns) => Err(txns),
        }
    };
    assert_eq!(
        read(&w, "a", &Decisions::new()),
        Lookup::Undecided(vec![t.clone()])
    );
    assert_eq!(list(&w, &Decisions::new()), Err(vec![t.clone()]));
    assert_eq!(
        read(&w, "n", &Decisions::new()),
        Lookup::Known(None),
        "a key that is only checked stays readable"
    );
    for (state, etag, lines) in [
        (TxnState::Pending, "old", 1),
        (TxnState::Aborted, "old", 1),
        (TxnState::Committed, "new", 3),
    ] {
        let decided = Decisions::from([(t.id, state)]);
        let Lookup::Known(Some(version)) = read(&w, "a", &decided) else {
            panic!()
        };
        assert_eq!(version.new.etag, etag);
        assert_eq!(list(&w, &decided), Ok(lines));
    }
    w.done(finish(&t, true));
    // The version ids that readers saw before are the ones that stay.
    assert_eq!(w.get(b, "a").unwrap().id, written[0].as_ref().unwrap().id);
    assert!(w.find(b, "a", VersionSelector::Id(old.id)).is_some());
    assert!(w.get(b, "b").unwrap().is_delete_marker);
    w.check();
}

#[test]
fn prepared_stage_is_held_and_released_on_abort() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    let s = w.open_session();
    let stage = w.open_stage(b, "big", 5, None);
    let put = |w: &World| {
        let put = wire::WritePut {
            version: sized("e", 10),
            content: chunks(b, "big", stage, 10),
        };
        vec![wire::Write {
            target: w.target(b, "big"),
            kind: Some(wire::write::Kind::Put(put)),
        }]
    };
    let body = prepare(&txn(1), vec![], put(&w));
    assert!(matches!(
        w.command(s, 1, 1, body, b""),
        ApplyResult::Done(_)
    ));
    assert_eq!(read::bucket_usage(&w.rows, b).unwrap().reserved, 10);
    let vshard = VShard::of(b, b"big");
    let at = wire::StageAt {
        vshard: u32::from(vshard.0),
        stage: Some(stage.to_row()),
    };
    w.done(Body::Abandon(wire::Abandon { stages: vec![at] }));
    assert!(
        read::stage(&w.rows, vshard, stage).unwrap().unwrap().held,
        "an abandon does not end a held stage"
    );
    w.done(finish(&txn(1), false));
    assert!(!read::stage(&w.rows, vshard, stage).unwrap().unwrap().held);
    let body = prepare(&txn(2), vec![], put(&w));
    assert!(matches!(
        w.command(s, 2, 1, body, b""),
        ApplyResult::Done(_)
    ));
    w.done(finish(&txn(2), true));
    assert_eq!(w.get(b, "big").unwrap().new.size, 10);
    w.check();
}

#[test]
fn decision_is_final_and_a_late_pending_changes_nothing() {
    let mut w = World::new();
    let s = w.open_session();
    let name = |sequence| TxnRef {
        id: TxnId {
            coordinator: GROUP,
            session: s,
            sequence,
        },
        age_ms: 1,
        participants: vec![GROUP, GroupId(2)],
    };
    let pending = |t: &TxnRef| {
        Body::Pending(wire::Pending {
            txn: Some(t.to_row()),
            deadline_ms: 5,
            own: None,
        })
    };
    let commit = |t: &TxnRef| {
        Body::Commit(wire::Commit {
            receipt: None,
            txn: Some(txn_name(t.id)),
            prepared: None,
        })
    };
    let aborted = |t: &TxnRef| {
        Body::Aborted(wire::Aborted {
            txn: Some(t.to_row()),
        })
    };
    let drop = |t: &TxnRef, confirmed: &[u32]| {
        Body::DropTxn(wire::DropTxn {
            txn: Some(txn_name(t.id)),
            confirmed: confirmed.to_vec(),
        })
    };

    let t = name(1);
    assert_eq!(
        w.answer(commit(&t)),
        ApplyResult::Refused(Refusal::Aborted),
        "nothing is pending"
    );
    assert_eq!(
        w.command(s, 1, 1, pending(&t), b""),
        ApplyResult::Done(Done::Txn(TxnState::Pending))
    );
    assert_eq!(w.done(commit(&t)), Done::Txn(TxnState::Committed));
    assert_eq!(
        w.done(aborted(&t)),
        Done::Txn(TxnState::Committed),
        "a commit stands"
    );

    let t = name(2);
    assert_eq!(
        w.done(aborted(&t)),
        Done::Txn(TxnState::Aborted),
        "a waiter aborted it"
    );
    assert_eq!(
        w.command(s, 2, 1, pending(&t), b""),
        ApplyResult::Refused(Refusal::Aborted)
    );
    assert_eq!(w.answer(commit(&t)), ApplyResult::Refused(Refusal::Aborted));

    let t = name(3);
    w.done(aborted(&t));
    let not_yet = ApplyResult::TryAgain(TryAgain::NotYet);
    assert_eq!(w.answer(drop(&t, &[1])), not_yet, "group 2 did not confirm");
    assert_eq!(
        w.answer(drop(&t, &[1, 2])),
        not_yet,
        "its pending may still come"
    );
    // A later command closes the sequence.
    let other = w.put_body(BucketId(9), "k", "", &Conditions::default());
    assert_eq!(
        w.command(s, 9, 9, other, b""),
        ApplyResult::TryAgain(TryAgain::FactsBehind(BucketId(9)))
    );
    assert_eq!(
        w.answer(drop(&t, &[1, 2])),
        not_yet,
        "a retryable command closes no sequence"
    );
    let open = Body::OpenSession(wire::OpenSession::default());
    assert!(matches!(
        w.command(s, 9, 9, open, b""),
        ApplyResult::Done(_)
    ));
    assert_eq!(w.answer(drop(&t, &[1])), not_yet, "only group 2 is missing");
    assert_eq!(w.done(drop(&t, &[1, 2])), Done::Nothing);
    assert_eq!(
        w.command(s, 3, 3, pending(&t), b""),
        ApplyResult::TryAgain(TryAgain::SessionGone)
    );
    assert_eq!(read::txn(&w.rows, t.id).unwrap(), None);
    w.check();
}
