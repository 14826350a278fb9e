//! Shared checks, reservations, and what readers learn about transactions.

use bytes::Bytes;
use minikv_base::ids::{BucketId, GroupId};
use minikv_base::types::{ChangeFilter, FeedPosition, FeedToken, Versioning};
use minikv_proto::{entry as wire, row};
use prost::Message;

use super::golden::{self, B, KEY, V, check_row};
use super::transactions::{absent, erase, finish, txn, write};
use super::world::*;
use crate::apply_result::{ApplyResult, Done, TryAgain};
use crate::cluster_version::{ClusterVersion, needed_by};
use crate::entry::Body;
use crate::intent::txn_name;
use crate::read::{self, FeedRead};
use crate::{keys, txn_order};

impl World {
    /// The transaction's number is also its age. The payload is `A`.
    fn prepare(&mut self, number: u64, part: wire::TxnPart) -> ApplyResult {
        let body = Body::Prepare(wire::Prepare {
            txn: Some(txn(number).to_row()),
            part: Some(wire::TxnPart {
                age_ms: number,
                ..part
            }),
        });
        let session = self.open_session();
        self.command(session, 1, 1, body, b"A")
    }

    fn accept(&mut self, number: u64, part: wire::TxnPart) -> Done {
        match self.prepare(number, part) {
            ApplyResult::Done(done) => done,
            other => panic!("{other:?}"),
        }
    }
}

fn checking(w: &World, b: BucketId, key: &str) -> wire::TxnPart {
    wire::TxnPart {
        checks: vec![absent(w, b, key)],
        ..Default::default()
    }
}

fn writing(writes: Vec<wire::Write>) -> wire::TxnPart {
    wire::TxnPart {
        writes,
        ..Default::default()
    }
}

fn blocked_by(number: u64) -> ApplyResult {
    ApplyResult::TryAgain(TryAgain::Blocked(txn(number)))
}

fn position(index: u64) -> FeedPosition {
    FeedPosition {
        incarnation: 1,
        index,
        ordinal: 0,
    }
}

#[test]
fn checks_share_an_intent_which_blocks_writers_until_the_last_has_ended() {
    for order in [[1, 2, 3], [3, 1, 2], [2, 3, 1]] {
        let mut w = World::new();
        let b = w.bucket(1, Versioning::Off);
        for number in 1..=3 {
            w.accept(number, checking(&w, b, "lock"));
        }
        let part = Some(wire::TxnPart {
            age_ms: 4,
            ..checking(&w, b, "lock")
        });
        w.done(Body::Transact(wire::Transact { part }));
        for (ended, number) in order.into_iter().enumerate() {
            let last = *order[ended..].iter().max().unwrap();
            assert_eq!(w.answer(w.delete_body(b, "lock")), blocked_by(last));
            assert_eq!(
                w.prepare(9, writing(vec![erase(&w, b, "lock")])),
                blocked_by(last)
            );
            w.done(finish(&txn(number), number != 2));
            w.check();
        }
        assert!(!read::has_intents(&w.rows, b).unwrap());
        w.accept(5, writing(vec![erase(&w, b, "lock")]));
        assert_eq!(w.prepare(6, checking(&w, b, "lock")), blocked_by(5));
    }
}

#[test]
fn reservation_stops_only_younger_transactions_on_its_keys() {
    let mut w = World::new();
    let (b, other) = (w.bucket(1, Versioning::Off), w.bucket(2, Versioning::Off));
    let reserving = |reserve| wire::TxnPart {
        reserve,
        ..Default::default()
    };
    let lock = txn_order::reserve_keys([(b.0, &b"lock"[..])].into_iter());
    w.accept(5, reserving(lock));
    assert_eq!(w.prepare(6, checking(&w, b, "lock")), blocked_by(5));
    w.put(b, "lock", "a single write");
    w.delete(b, "lock");
    w.accept(4, checking(&w, b, "lock"));
    w.accept(7, checking(&w, b, "free"));
    w.accept(
        8,
        reserving(vec![wire::Reserve {
            bucket: b.0,
            keys: Vec::new(),
        }]),
    );
    assert_eq!(w.prepare(9, checking(&w, b, "free")), blocked_by(8));
    w.accept(10, checking(&w, other, "lock"));
    for number in [5, 8] {
        w.done(finish(&txn(number), false));
    }
    w.accept(9, checking(&w, b, "lock"));
    assert_eq!(
        read::row::<row::BucketTxns>(&w.rows, &keys::bucket_txns(b)).unwrap(),
        None
    );
}

#[test]
fn stamp_and_feed_say_where_a_transaction_was_prepared() {
    let mut w = World::new();
    let (b, other) = (w.bucket(1, Versioning::Off), w.bucket(2, Versioning::Off));
    w.done(Body::KeepChanges(wire::KeepChanges {
        limit: 100,
        ..Default::default()
    }));
    let start = read::end_of_feed(&w.rows).unwrap().unwrap();
    let ApplyResult::Done(Done::Prepared(_, mut prepared)) =
        w.prepare(2, writing(vec![write(&w, b, "a", "A", 0)]))
    else {
        panic!()
    };
    let before = txn_order::stamp(&w.rows, &[b]).unwrap();
    assert_eq!(
        (before.prepared, before.needs),
        (Some(prepared.to_row()), None)
    );
    prepared.set(GroupId(GROUP.0 + 1), position(77));
    w.done(Body::Finish(wire::Finish {
        txn: Some(txn_name(txn(2).id)),
        committed: true,
        prepared: Some(prepared.to_row()),
    }));
    let after = txn_order::stamp(&w.rows, &[other, b]).unwrap();
    assert!(after.applied > before.applied && after.needs == Some(prepared.to_row()));
    assert_eq!(txn_order::stamp(&w.rows, &[other]).unwrap().needs, None);
    let Ok(FeedRead::Page(page)) =
        read::changes(&w.rows, GROUP, start, &ChangeFilter::default(), 9)
    else {
        panic!()
    };
    assert_eq!(page.changes[0].txn.as_deref(), Some(&prepared));

    let part = writing(vec![erase(&w, b, "a"), erase(&w, b, "b")]);
    let part = Some(wire::TxnPart { age_ms: 3, ..part });
    w.done(Body::Transact(wire::Transact { part }));
    assert!(txn_order::stamp(&w.rows, &[b]).unwrap().applied > after.applied);
    let Ok(FeedRead::Page(page)) =
        read::changes(&w.rows, GROUP, page.next, &ChangeFilter::default(), 9)
    else {
        panic!()
    };
    let placeholders = page.changes.iter().map(|change| change.is_placeholder());
    assert_eq!(Vec::from_iter(placeholders), [false, true]);
    // A reader's view must include this part too, because it may still have the key.
    let done = w.accept(4, writing(vec![erase(&w, b, "a")]));
    assert!(matches!(done, Done::Prepared(..)));
}

#[test]
fn golden_rows_and_entries_that_order_transactions() {
    let (id, holder) = (golden::txn().id, golden::txn().to_row());
    let mut positions = FeedToken::default();
    positions.set(GroupId(2), position(0x1234));
    check_row("last_prepare", keys::last_prepare(), &positions.to_row());
    positions.set(GroupId(5), position(0x99));
    let (prepared, txn) = (Some(positions.to_row()), Some(holder.clone()));
    let reservations = vec![row::Reservation {
        txn: txn.clone(),
        keys: vec![0x0102_0304],
    }];
    let txns = row::BucketTxns {
        applied: 0x77,
        needs: prepared.clone(),
        reservations,
    };
    check_row("bucket_txns", keys::bucket_txns(B), &txns);
    let intent = Some(row::Intent {
        txn: txn.clone(),
        sharers: vec![holder],
        ..Default::default()
    });
    check_row(
        "current_shared_intent",
        keys::current(V, B, KEY),
        &row::Current {
            intent,
            ..Default::default()
        },
    );
    let record = row::Txn {
        prepared: prepared.clone(),
        ..Default::default()
    };
    check_row("txn_prepared", keys::txn(id), &record);
    let part = row::Prepared {
        reserved_buckets: vec![B.0],
        ..Default::default()
    };
    check_row("prepared_reservation", keys::prepared(id), &part);
    check_row(
        "feed_records_contents",
        keys::feed(),
        &row::Feed {
            records_contents: true,
            ..Default::default()
        },
    );
    let change = row::Change {
        key: Bytes::from_static(KEY),
        txn: prepared.clone(),
        content: Some(row::Content::default()),
        ..Default::default()
    };
    check_row("change_of_txn", keys::change(0x99, 3), &change);

    let reserve = txn_order::reserve_keys([(B.0, KEY)].into_iter());
    let part = Some(wire::TxnPart {
        age_ms: 7,
        reserve,
        ..Default::default()
    });
    let name = Some(txn_name(id));
    for (name, body) in [
        (
            "prepare_reservation",
            Body::Prepare(wire::Prepare { txn, part }),
        ),
        (
            "commit_prepared",
            Body::Commit(wire::Commit {
                txn: name,
                prepared: prepared.clone(),
                receipt: None,
            }),
        ),
        (
            "finish_prepared",
            Body::Finish(wire::Finish {
                txn: name,
                committed: true,
                prepared,
            }),
        ),
        (
            "keep_changes_contents",
            Body::KeepChanges(wire::KeepChanges {
                record_contents: true,
                ..Default::default()
            }),
        ),
    ] {
        assert_eq!(needed_by(&body), ClusterVersion::V20);
        let entry = crate::entry::Entry {
            body: Some(body),
            ..Default::default()
        };
        golden::check(
            "entries",
            name,
            &[("entry", &crate::entry::encode(entry, b""))],
        );
    }
    let result = ApplyResult::Done(Done::Prepared(vec![None], positions.clone()));
    assert_eq!(ApplyResult::of_wire(result.to_wire()).unwrap(), result);
    golden::check(
        "answers",
        "done_prepared",
        &[("answer", &result.to_wire().encode_to_vec())],
    );
    positions.hold(
        GroupId(2),
        FeedPosition {
            ordinal: 3,
            ..position(0x1230)
        },
    );
    assert_eq!(FeedToken::parse(&positions.to_bytes()).unwrap(), positions);
    golden::check(
        "rows",
        "feed_token_held",
        &[("token", &positions.to_bytes())],
    );
}
