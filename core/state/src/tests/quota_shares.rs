//! Quotas: a group never uses more than its share, and a full bucket can be emptied.

use minikv_base::ids::{BucketId, TenantId};
use minikv_base::types::{AccountId, Conditions, QuotaAmount, Refusal, Usage, Versioning};
use minikv_proto::{entry as wire, row};

use super::delete_bucket::BucketFixture;
use super::transactions::{erase, finish, prepare, txn, write};
use super::world::*;
use crate::apply_result::{ApplyResult, Done, TryAgain};
use crate::entry::Body;
use crate::read;

fn of_tenant() -> AccountId {
    AccountId::Tenant(TenantId(TENANT))
}

pub(super) fn close_body(account: AccountId, epoch: u64) -> Body {
    Body::SetLimited(wire::SetLimited {
        account: Some(account.to_wire()),
        epoch,
    })
}

fn close(w: &mut World, account: AccountId, epoch: u64) -> QuotaAmount {
    match w.done(close_body(account, epoch)) {
        Done::Usage(usage) => Usage::of_row(&usage).counted(),
        other => panic!("{other:?}"),
    }
}

pub(super) fn credit(account: AccountId, epoch: u64, bytes: u64, objects: u64) -> Body {
    Body::Credit(wire::Credit {
        account: Some(account.to_wire()),
        epoch,
        bytes_limited: true,
        objects_limited: true,
        bytes,
        objects,
    })
}

fn put(w: &mut World, bucket: BucketId, key: &str, data: &str) -> ApplyResult {
    let body = w.put_body(bucket, key, data, &Conditions::default());
    w.propose(body, data.as_bytes())
}

fn needs(account: AccountId, bytes: u64, objects: u64) -> ApplyResult {
    ApplyResult::TryAgain(TryAgain::NeedsAllowance(
        account,
        QuotaAmount { bytes, objects },
    ))
}

fn is_done(answer: &ApplyResult) -> bool {
    matches!(answer, ApplyResult::Done(_))
}

/// The share is not exceeded by a single byte, and quota freed by a delete can be reused.
#[test]
fn group_uses_no_more_than_its_share() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    let account = AccountId::Bucket(b);
    w.put(b, "old", "12345");
    let used = close(&mut w, account, 1);
    assert_eq!((used.bytes, used.objects), (5, 1));
    let refused = needs(account, 10, 1);
    assert_eq!(put(&mut w, b, "new", "1234567890"), refused, "no share yet");
    w.done(credit(account, 1, 9, 1));
    w.done(credit(account, 1, 9, 1));
    assert_eq!(
        put(&mut w, b, "new", "1234567890"),
        refused,
        "a share that is delivered twice counts once"
    );
    assert!(is_done(&put(&mut w, b, "new", "123456789")));
    assert_eq!(put(&mut w, b, "one", ""), needs(account, 0, 1));
    assert!(
        is_done(&put(&mut w, b, "new", "987654321")),
        "as large as before"
    );
    w.delete(b, "old");
    assert!(is_done(&put(&mut w, b, "more", "54321")));
    w.check();
}

/// The bucket has quota left but its tenant does not, and vice versa.
#[test]
fn bucket_and_tenant_quotas_are_both_enforced() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    let of_bucket = AccountId::Bucket(b);
    for (account, bytes) in [(of_bucket, 5), (of_tenant(), 3)] {
        close(&mut w, account, 1);
        w.done(credit(account, 1, bytes, 10));
    }
    assert_eq!(put(&mut w, b, "k", "1234"), needs(of_tenant(), 4, 1));
    close(&mut w, of_tenant(), 2);
    w.done(credit(of_tenant(), 2, 100, 10));
    assert!(is_done(&put(&mut w, b, "k", "1234")));
    assert_eq!(put(&mut w, b, "l", "12"), needs(of_bucket, 2, 1));
}

/// Otherwise the next allocation would hand out quota that is already used here, because it counts
/// the usage after the delete.
#[test]
fn quota_freed_during_an_allocation_waits_for_the_next_one() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    let account = AccountId::Bucket(b);
    w.put(b, "k", "12345");
    assert_eq!(close(&mut w, account, 1).bytes, 5);
    w.delete(b, "k");
    assert_eq!(close(&mut w, account, 1).bytes, 0, "asked again");
    w.done(credit(account, 1, 2, 9));
    assert_eq!(put(&mut w, b, "l", "123"), needs(account, 3, 1));
    assert!(is_done(&put(&mut w, b, "l", "12")));
}

/// Messages of earlier allocations may arrive at any time.
#[test]
fn late_message_of_an_earlier_allocation_changes_nothing() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    let account = AccountId::Bucket(b);
    close(&mut w, account, 1);
    close(&mut w, account, 3);
    w.done(credit(account, 1, 100, 100));
    assert_eq!(put(&mut w, b, "k", "1"), needs(account, 1, 1));
    w.done(credit(account, 3, 1, 1));
    for epoch in [2, 3] {
        let late = w.answer(close_body(account, epoch));
        assert_eq!(late, ApplyResult::TryAgain(TryAgain::StaleEpoch(3)));
    }
    assert!(is_done(&put(&mut w, b, "k", "1")));
}

/// Delete markers count, but one that hides an object needs no quota.
#[test]
fn full_bucket_can_be_emptied() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Enabled);
    let version = w.put(b, "k", "12345");
    for account in [AccountId::Bucket(b), of_tenant()] {
        assert_eq!(close(&mut w, account, 1).objects, 1);
    }
    assert!(w.delete(b, "k").marker.is_some());
    let gone = wire::DeleteVersion {
        target: w.target(b, "k"),
        conditions: None,
        version: Some(wire::delete_version::Version::Seq(
            version
                .id
                .open(minikv_base::ids::VShard::of(b, b"k"))
                .unwrap(),
        )),
        bypass_governance: false,
    };
    assert!(is_done(&w.answer(Body::DeleteVersion(gone))));
    w.check();
}

/// None of them has any bytes.
#[test]
fn markers_uploads_and_empty_objects_count_toward_the_quota() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Enabled);
    let account = AccountId::Bucket(b);
    close(&mut w, account, 1);
    w.done(credit(account, 1, 100, 3));
    assert!(w.delete(b, "nothing").marker.is_some());
    let upload = w.create_upload(b, "upload");
    assert!(is_done(&put(&mut w, b, "empty", "")));
    assert_eq!(put(&mut w, b, "more", ""), needs(account, 0, 1));
    assert_eq!(w.answer(w.delete_body(b, "nothing")), needs(account, 0, 1));
    let create = wire::CreateUpload {
        target: w.target(b, "upload"),
        ..Default::default()
    };
    assert_eq!(w.answer(Body::CreateUpload(create)), needs(account, 0, 1));
    // The upload is already counted.
    let counter = w.part(b, "upload", upload, 1, "12345");
    w.complete(b, "upload", upload, counter, &[(1, 1)], 5);
    assert!(w.delete(b, "empty").marker.is_some(), "it hides an object");
    w.check();
}

/// A transaction reserves its quota when it is prepared, because its commit cannot be rejected.
#[test]
fn prepared_write_reserves_its_quota() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Enabled);
    let account = AccountId::Bucket(b);
    close(&mut w, account, 1);
    let session = w.open_session();
    let (txn, writes) = (
        txn(1),
        vec![write(&w, b, "k", "12345", 0), erase(&w, b, "l")],
    );
    let body = prepare(&txn, vec![], writes);
    let refused = w.command(session, 1, 1, body.clone(), b"12345");
    assert_eq!(refused, needs(account, 5, 1));
    w.done(credit(account, 1, 5, 1));
    assert!(is_done(&w.command(session, 1, 1, body, b"12345")));
    assert_eq!(close(&mut w, account, 2).bytes, 5);
    w.done(finish(&txn, true));
    assert_eq!(w.get(b, "k").unwrap().new.size, 5);
    w.check();
}

fn deal(account: AccountId, after: u64, epoch: u64, limit: u64, shares: &[u64]) -> Body {
    let shares = (1..).zip(shares).map(|(group, &bytes)| row::GroupShare {
        group,
        bytes,
        objects: 0,
    });
    Body::Deal(wire::Deal {
        account: Some(account.to_wire()),
        epoch,
        after,
        bytes: Some(limit),
        used_bytes: 10,
        shares: shares.collect(),
        ..Default::default()
    })
}

/// Two nodes run an allocation at the same time. If both applied, the quota would be handed out
/// twice.
#[test]
fn first_allocation_of_an_epoch_wins() {
    let store = BucketFixture::new();
    let (mut w, account) = (store.directory, of_tenant());
    let stale = |epoch| ApplyResult::TryAgain(TryAgain::StaleEpoch(epoch));
    w.done(deal(account, 0, 1, 30, &[20]));
    assert_eq!(w.answer(deal(account, 0, 1, 30, &[10, 10])), stale(1));
    assert_eq!(w.answer(deal(account, 0, 2, 30, &[10, 10])), stale(1));
    let known = read::deal(&w.rows, account).unwrap();
    assert_eq!((known.epoch, known.shares.len()), (1, 1));
    w.done(deal(account, 1, 2, 40, &[15, 15]));
    let too_much = w.answer(deal(account, 2, 3, 40, &[15, 16]));
    assert!(matches!(
        too_much,
        ApplyResult::Refused(Refusal::Unsupported(_))
    ));
    let unknown_tenant = AccountId::Tenant(TenantId(77));
    let refused = w.answer(deal(unknown_tenant, 0, 1, 1, &[]));
    assert_eq!(refused, ApplyResult::Refused(Refusal::NoSuchTenant));
}
