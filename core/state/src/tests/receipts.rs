//! A request takes effect once, for as long as its receipt lasts. Also renewals and sequences in
//! transactions.

use minikv_base::ids::{BucketId, TenantId};
use minikv_base::types::{Conditions, IdempotentRequest, Receipt, Refusal, Versioning};
use minikv_proto::{entry as wire, row};
use prost::Message;

use super::transactions::{erase, finish, txn, write};
use super::ttl_helpers;
use super::world::World;
use crate::apply_result::{ApplyResult, Done};
use crate::entry::Body;
use crate::intent::{TxnState, txn_name};
use crate::keys;
use crate::receipts::{self, MAX_BYTES};
use crate::transact::MAX_SEQUENCE;

const REPEATED: ApplyResult = ApplyResult::Refused(Refusal::Repeated);

fn request(number: u128) -> IdempotentRequest {
    IdempotentRequest {
        id: number.to_be_bytes(),
        tenant: TenantId(1),
        fingerprint: 7,
    }
}

/// Creates the key, unless it exists.
fn create(w: &mut World, b: BucketId, key: &str, request: IdempotentRequest) -> ApplyResult {
    let conditions = Conditions {
        if_none_match: Some(vec!["*".to_owned()]),
        request: Some(Box::new(request)),
        ..Conditions::default()
    };
    w.propose(w.put_body(b, key, "x", &conditions), b"x")
}

fn keep(w: &mut World, request: IdempotentRequest) -> ApplyResult {
    w.answer(Body::KeepReceipt(receipts::to_wire(&request)))
}

fn receipt(w: &World, number: u128) -> Option<Receipt> {
    receipts::find(&w.rows, &request(number).id).unwrap()
}

fn pass_minutes(w: &mut World, count: u64) {
    for _ in 0..count {
        let minute = receipts::totals(&w.rows).unwrap().minute;
        let age = Body::AgeReceipts(wire::AgeReceipts { minute });
        while w.done(age.clone()) == Done::More(true) {}
        // A duplicate counts nothing.
        w.done(age);
    }
}

#[test]
fn repeat_changes_nothing_after_the_key_has_changed_again() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    let ApplyResult::Done(Done::Written(written)) = create(&mut w, b, "a", request(1)) else {
        panic!()
    };
    w.delete(b, "a");
    let before = w.rows.clone();
    assert_eq!(create(&mut w, b, "a", request(1)), REPEATED);
    assert!(w.rows == before);
    assert_eq!(
        receipt(&w, 1).unwrap().outcome,
        Ok(vec![Some(written.revision())])
    );
    w.check();
}

#[test]
fn late_attempt_cannot_succeed_after_its_condition_has_failed() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    w.put(b, "a", "held");
    let failed = create(&mut w, b, "a", request(1));
    assert_eq!(failed, ApplyResult::Refused(Refusal::PreconditionFailed));
    w.delete(b, "a");
    assert_eq!(create(&mut w, b, "a", request(1)), REPEATED);
    assert_eq!(receipt(&w, 1).unwrap().outcome, Err(0));
}

#[test]
fn commit_is_aborted_if_another_attempt_has_left_a_receipt() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    let mut attempt = txn(1);
    attempt.id.session = w.open_session();
    let pending = Body::Pending(wire::Pending {
        txn: Some(attempt.to_row()),
        deadline_ms: 5,
        own: Some(wire::TxnPart {
            writes: vec![write(&w, b, "a", "x", 0)],
            requests: vec![receipts::to_wire(&request(1))],
            ..wire::TxnPart::default()
        }),
    });
    let prepared = w.command(attempt.id.session, 1, 1, pending, b"x");
    assert!(matches!(prepared, ApplyResult::Done(_)));
    assert_eq!(keep(&mut w, request(1)), ApplyResult::Done(Done::Nothing));
    let mut commit = wire::Commit::default();
    (commit.txn, commit.receipt) = (
        Some(txn_name(attempt.id)),
        Some(receipts::to_wire(&request(1))),
    );
    assert_eq!(w.done(Body::Commit(commit)), Done::Txn(TxnState::Aborted));
    assert_eq!(w.get(b, "a"), None);
    w.check();
}

#[test]
fn receipt_lasts_ten_whole_minutes_and_then_frees_its_space() {
    for start in 0..6 {
        let mut w = World::new();
        pass_minutes(&mut w, start);
        // More than one entry deletes.
        (0..450).for_each(|number| drop(keep(&mut w, request(number))));
        // The first minute may end at once, and the last is only over when the next begins.
        pass_minutes(&mut w, 10);
        assert_eq!(keep(&mut w, request(0)), REPEATED, "from minute {start}");
        pass_minutes(&mut w, 5);
        assert_eq!(receipt(&w, 0), None);
        assert_eq!(receipts::totals(&w.rows).unwrap().bytes, 0);
        let rest = keys::receipt(0, &[])..=keys::receipt_share(1);
        assert_eq!(w.rows.0.range(rest).count(), 0);
    }
}

#[test]
fn full_space_rejects_new_requests_of_the_tenant_that_filled_it() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    create(&mut w, b, "a", request(1));
    let half = row::Receipts {
        bytes: MAX_BYTES / 2,
        ..row::Receipts::default()
    };
    let rows = &mut w.rows.0;
    rows.insert(keys::receipts(), half.encode_to_vec().into());
    rows.insert(keys::receipt_share(1), half.bytes.encode_to_vec().into());
    let full = create(&mut w, b, "b", request(2));
    assert_eq!(full, ApplyResult::Refused(Refusal::ReceiptsFull));
    assert_eq!(w.get(b, "b"), None);
    assert_eq!(create(&mut w, b, "a", request(1)), REPEATED);
    let other = IdempotentRequest {
        tenant: TenantId(2),
        ..request(3)
    };
    assert!(matches!(
        create(&mut w, b, "b", other),
        ApplyResult::Done(_)
    ));
}

#[test]
fn prepared_renewal_keeps_its_key_and_takes_effect_only_if_committed() {
    for is_committed in [true, false] {
        let mut w = World::new();
        let b = w.bucket(1, Versioning::Off);
        let session = w.open_session();
        let written = ttl_helpers::put(&mut w, b, "lock", "mine", 1_000);
        let timers = vec![ttl_helpers::last(&w)];
        let time_out = Body::TimeOut(wire::TimeOut { timers });
        let part = wire::TxnPart {
            checks: vec![wire::Check {
                target: w.target(b, "lock"),
                ..wire::Check::default()
            }],
            renewals: vec![wire::Renew {
                target: w.target(b, "lock"),
                ttl_ms: 9_000,
                ..wire::Renew::default()
            }],
            ..wire::TxnPart::default()
        };
        let prepare = Body::Prepare(wire::Prepare {
            txn: Some(txn(1).to_row()),
            part: Some(part),
        });
        let prepared = w.command(session, 1, 1, prepare, b"");
        assert_eq!(
            prepared,
            ApplyResult::Done(Done::Transacted(vec![Some(written)]))
        );
        assert_eq!(w.done(time_out.clone()), Done::More(true));
        w.done(finish(&txn(1), is_committed));
        w.done(time_out);
        assert_eq!(w.get(b, "lock").is_some(), is_committed);
        w.check();
    }
}

#[test]
fn sequence_applies_its_writes_in_order_and_frees_overwritten_values() {
    for versioning in [Versioning::Off, Versioning::Enabled, Versioning::Suspended] {
        let mut w = World::new();
        let b = w.bucket(1, versioning);
        let writes = (1..=MAX_SEQUENCE as u32).map(|number| match number % 4 {
            0 => erase(&w, b, "a"),
            _ => write(&w, b, "a", "x", number - 1),
        });
        let part = Some(wire::TxnPart {
            writes: writes.collect(),
            is_sequence: true,
            ..wire::TxnPart::default()
        });
        let answer = w.propose(
            Body::Transact(wire::Transact { part }),
            &[b'x'; MAX_SEQUENCE],
        );
        let ApplyResult::Done(Done::Transacted(written)) = answer else {
            panic!("{answer:?}")
        };
        let revisions = written.iter().flatten().map(|written| written.revision());
        assert!(revisions.is_sorted_by(|one, next| one < next));
        assert!(w.get(b, "a").is_none_or(|version| version.is_delete_marker));
        assert_eq!(
            w.bytes_held().0,
            usize::from(versioning == Versioning::Enabled)
        );
        w.check();
    }
}
