//! A key exists until the timeout of its last renewal is committed. No other timeout affects it.

use bytes::Bytes;
use minikv_base::ids::BucketId;
use minikv_base::types::{Conditions, Refusal, Version, VersionSelector, Versioning};
use minikv_proto::{entry as wire, row};

use super::locks;
use super::transactions::{finish, prepare, txn};
use super::ttl_helpers::{for_so_long, last, put, renew};
use super::world::{World, sized};
use crate::apply_result::{ApplyResult, Done, TryAgain};
use crate::entry::{self, Body};
use crate::read;
use crate::ttl::MAX_TIMED_OUT;

const SECOND: u64 = 1_000;

/// Whether any are left.
pub(super) fn time_out(w: &mut World, timers: &[row::TimerName]) -> bool {
    let timers = timers.to_vec();
    match w.done(Body::TimeOut(wire::TimeOut { timers })) {
        Done::More(more) => more,
        other => panic!("{other:?}"),
    }
}

fn ttl_ms(version: &Version) -> Option<u64> {
    version.new.ttl.map(|ttl| ttl.as_millis() as u64)
}

#[test]
fn ttl_expiry_has_the_same_effect_as_a_delete() {
    for (versioning, id) in [
        (Versioning::Off, 1),
        (Versioning::Enabled, 2),
        (Versioning::Suspended, 3),
    ] {
        let mut w = World::new();
        let b = w.bucket(id, versioning);
        put(&mut w, b, "lock", "mine", 30 * SECOND);
        let timer = last(&w);
        assert_eq!(ttl_ms(&w.get(b, "lock").unwrap()), Some(30 * SECOND));
        w.check();
        let mut deleted = w.clone();
        deleted.delete(b, "lock");
        assert!(!time_out(&mut w, &[timer]));
        assert_eq!(w.rows.0, deleted.rows.0, "{versioning:?}");
        // A leader that did not get the result proposes it again.
        assert!(!time_out(&mut w, &[timer]));
        assert_eq!(w.rows.0, deleted.rows.0, "a repeat changes nothing");
        w.check();
    }
}

/// A lock that is renewed at the last moment survives, although it is still the version that the
/// leader was timing.
#[test]
fn renewal_always_wins_over_the_earlier_timeout() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    let written = put(&mut w, b, "lock", "mine", 30 * SECOND);
    let first = last(&w);
    let renewed = renew(&mut w, b, "lock", 60 * SECOND);
    assert_eq!(
        renewed,
        ApplyResult::Done(Done::Written(written.clone())),
        "the same version, with the same time"
    );
    let second = last(&w);
    let before = w.rows.clone();
    assert!(!time_out(&mut w, &[first]));
    assert!(w.rows == before);
    let lock = w.get(b, "lock").unwrap();
    assert_eq!(ttl_ms(&lock), Some(60 * SECOND));
    assert_eq!(lock.revision(), written.revision());
    w.check();
    assert!(!time_out(&mut w, &[first, second]));
    assert_eq!(w.get(b, "lock"), None);
    w.check();
}

#[test]
fn rewritten_key_has_only_its_new_ttl() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    put(&mut w, b, "k", "1", SECOND);
    let old = last(&w);
    w.put(b, "k", "2");
    assert!(!time_out(&mut w, &[old]));
    let stays = w.get(b, "k").unwrap();
    assert_eq!((stays.new.etag.as_str(), ttl_ms(&stays)), ("2", None));
    put(&mut w, b, "k", "3", SECOND);
    let last = last(&w);
    w.delete(b, "k");
    w.put(b, "k", "4");
    assert!(!time_out(&mut w, &[last]));
    assert!(w.get(b, "k").is_some());
    w.check();
}

#[test]
fn renewal_without_a_ttl_makes_a_key_permanent() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    put(&mut w, b, "k", "1", SECOND);
    let timer = last(&w);
    assert!(matches!(renew(&mut w, b, "k", 0), ApplyResult::Done(_)));
    assert!(!time_out(&mut w, &[timer]));
    assert_eq!(ttl_ms(&w.get(b, "k").unwrap()), None);
    assert_eq!(read::timers_after(&w.rows, None).count(), 0);
    // A key that never had a TTL can get one.
    w.put(b, "other", "1");
    assert!(matches!(
        renew(&mut w, b, "other", SECOND),
        ApplyResult::Done(_)
    ));
    let timer = last(&w);
    assert!(!time_out(&mut w, &[timer]));
    assert_eq!(w.get(b, "other"), None);
    w.check();
}

/// A client that has lost a lock must not renew it for the current holder.
#[test]
fn only_the_specified_version_is_renewed() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Enabled);
    let ask = |w: &World, seq: Option<u64>, etag: Option<&str>| {
        let conditions = Conditions {
            if_match: etag.map(|etag| vec![etag.to_owned()]),
            ..Conditions::default()
        };
        Body::Renew(wire::Renew {
            target: w.target(b, "lock"),
            conditions: entry::conditions(&conditions),
            seq,
            ttl_ms: SECOND,
        })
    };
    let nothing = ask(&w, Some(4), None);
    assert_eq!(w.answer(nothing), ApplyResult::Refused(Refusal::NoSuchKey));
    let mine = put(&mut w, b, "lock", "mine", SECOND).revision().0;
    let its = put(&mut w, b, "lock", "its", SECOND).revision().0;
    assert!(its > mine);
    for (seq, etag) in [
        (Some(mine), None),
        (None, Some("mine")),
        (Some(its), Some("mine")),
    ] {
        let before = w.rows.clone();
        let body = ask(&w, seq, etag);
        assert_eq!(
            w.answer(body),
            ApplyResult::Refused(Refusal::PreconditionFailed)
        );
        assert!(w.rows == before);
    }
    let body = ask(&w, Some(its), Some("its"));
    assert!(matches!(
        w.answer(body),
        ApplyResult::Done(Done::Written(_))
    ));
    w.delete(b, "lock");
    let body = ask(&w, Some(its), None);
    assert_eq!(w.answer(body), ApplyResult::Refused(Refusal::NoSuchKey));
    let mut too_long = ask(&w, None, None);
    if let Body::Renew(renew) = &mut too_long {
        renew.ttl_ms = u64::MAX;
    }
    assert!(matches!(
        w.answer(too_long),
        ApplyResult::Refused(Refusal::Unsupported(_))
    ));
    w.check();
}

/// The version that a delete uncovers was replaced earlier, so its TTL does not restart.
#[test]
fn uncovered_version_has_no_ttl() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Enabled);
    let first = put(&mut w, b, "k", "1", SECOND).id;
    let second = put(&mut w, b, "k", "2", SECOND).revision().0;
    assert_eq!(
        ttl_ms(&w.find(b, "k", VersionSelector::Id(first)).unwrap()),
        None
    );
    w.done(Body::DeleteVersion(wire::DeleteVersion {
        target: w.target(b, "k"),
        version: Some(wire::delete_version::Version::Seq(second)),
        ..wire::DeleteVersion::default()
    }));
    let uncovered = w.get(b, "k").unwrap();
    assert_eq!((uncovered.id, ttl_ms(&uncovered)), (first, None));
    w.check();
}

#[test]
fn tagging_does_not_reset_the_ttl() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    put(&mut w, b, "k", "1", SECOND);
    let timer = last(&w);
    w.done(Body::SetTags(wire::SetTags {
        target: w.target(b, "k"),
        tags: Bytes::from_static(b"tags"),
        ..wire::SetTags::default()
    }));
    w.check();
    assert!(!time_out(&mut w, &[timer]));
    assert_eq!(w.get(b, "k"), None);
}

/// A retention protects the version, but the key still expires.
#[test]
fn expired_locked_version_is_hidden_but_not_removed() {
    let (mut w, b) = locks::world(None);
    let lock = locks::Lock {
        retention: Some((locks::Mode::Compliance, locks::NOW + 9 * locks::DAY)),
        hold: Some(true),
    };
    let kept = locks::put(&mut w, b, "k", lock);
    assert!(matches!(
        renew(&mut w, b, "k", SECOND),
        ApplyResult::Done(_)
    ));
    let timer = last(&w);
    assert!(!time_out(&mut w, &[timer]));
    assert!(w.get(b, "k").unwrap().is_delete_marker);
    let kept = w.find(b, "k", VersionSelector::Id(kept)).unwrap();
    assert_eq!(kept.new.lock.hold, Some(true));
    w.check();
}

#[test]
fn upload_and_copy_get_the_requested_ttl() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    let upload = w.create_upload(b, "k");
    let counter = w.part(b, "k", upload, 1, "part");
    let mut body = w.complete_body(b, "k", upload, counter, &[(1, 1)], 4);
    if let Body::CompleteUpload(complete) = &mut body {
        complete.version.as_mut().unwrap().ttl_ms = SECOND;
    }
    w.done(body);
    let of_upload = last(&w);
    let source = w.get(b, "k").unwrap();
    assert_eq!(ttl_ms(&source), Some(SECOND));
    w.check();
    let copy = |w: &World, ttl_ms: u64| {
        Body::Copy(wire::Copy {
            target: w.target(b, "k"),
            version: Some(wire::NewVersion {
                ttl_ms,
                ..sized("copy", 4).unwrap()
            }),
            source_bucket: b.0,
            source_epoch: w.epoch(b),
            source_key: Bytes::from_static(b"k"),
            source_seq: w.get(b, "k").unwrap().revision().0,
            conditions: None,
        })
    };
    w.done(copy(&w, 2 * SECOND));
    assert_eq!(ttl_ms(&w.get(b, "k").unwrap()), Some(2 * SECOND));
    assert!(!time_out(&mut w, &[of_upload]));
    w.done(copy(&w, 0));
    assert_eq!(ttl_ms(&w.get(b, "k").unwrap()), None);
    w.release_all();
    w.check();
}

fn write(w: &World, b: BucketId, key: &str, data: &str, ttl_ms: u64) -> wire::Write {
    let mut write = super::transactions::write(w, b, key, data, 0);
    if let Some(wire::write::Kind::Put(put)) = &mut write.kind {
        put.version = for_so_long(data, ttl_ms);
    }
    write
}

/// While a transaction holds the key, its future value is unknown. The leader retries.
#[test]
fn timeout_waits_for_the_transaction_that_holds_the_key() {
    for committed in [true, false] {
        let mut w = World::new();
        let b = w.bucket(1, Versioning::Off);
        let session = w.open_session();
        put(&mut w, b, "k", "old", SECOND);
        let old = last(&w);
        put(&mut w, b, "free", "old", SECOND);
        let free = last(&w);
        let t = txn(9);
        let body = prepare(&t, Vec::new(), vec![write(&w, b, "k", "new", 5 * SECOND)]);
        assert!(matches!(
            w.command(session, 1, 1, body, b"new"),
            ApplyResult::Done(_)
        ));
        w.check();
        assert!(time_out(&mut w, &[old, free]));
        assert_eq!(w.get(b, "free"), None, "other keys still expire");
        let blocked = ApplyResult::TryAgain(TryAgain::Blocked(t.clone()));
        assert_eq!(renew(&mut w, b, "k", SECOND), blocked);
        w.done(finish(&t, committed));
        w.check();
        let k = w.get(b, "k").unwrap();
        let expected = match committed {
            true => ("new", Some(5 * SECOND)),
            false => ("old", Some(SECOND)),
        };
        assert_eq!((k.new.etag.as_str(), ttl_ms(&k)), expected);
        assert!(!time_out(&mut w, &[old]));
        assert_eq!(w.get(b, "k").is_some(), committed);
        w.check();
    }
}

#[test]
fn every_write_of_a_transaction_has_its_own_ttl() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    let part = wire::TxnPart {
        writes: vec![
            write(&w, b, "a", "data", SECOND),
            write(&w, b, "b", "data", 0),
            write(&w, b, "c", "data", 3 * SECOND),
        ],
        ..wire::TxnPart::default()
    };
    let body = Body::Transact(wire::Transact { part: Some(part) });
    assert!(matches!(w.propose(body, b"data"), ApplyResult::Done(_)));
    let found = ["a", "b", "c"].map(|key| ttl_ms(&w.get(b, key).unwrap()));
    assert_eq!(found, [Some(SECOND), None, Some(3 * SECOND)]);
    w.check();
}

/// Removing a key may touch many rows. Work that does not fit in one entry is left to the next.
#[test]
fn many_expired_keys_are_removed_in_a_few_entries() {
    let mut w = World::new();
    let mut timers = Vec::new();
    for id in 1..=MAX_TIMED_OUT as u64 {
        let b = w.bucket(id, Versioning::Suspended);
        w.put(b, "k", "null");
        let b = w.bucket(id, Versioning::Enabled);
        let stage = w.open_stage(b, "k", 5_000, None);
        let claim = w.claim_body(b, "k", stage, "large", 5_000);
        w.done(claim);
        renew(&mut w, b, "k", SECOND);
        timers.push(last(&w));
        w.bucket(id, Versioning::Suspended);
    }
    let mut entries = 1;
    while time_out(&mut w, &timers) {
        entries += 1;
    }
    assert!(entries <= 3, "{entries}");
    assert_eq!(read::timers_after(&w.rows, None).count(), 0);
    timers.push(timers[0]);
    let too_many = w.answer(Body::TimeOut(wire::TimeOut { timers }));
    assert!(matches!(
        too_many,
        ApplyResult::Refused(Refusal::Unsupported(_))
    ));
    w.check();
}
