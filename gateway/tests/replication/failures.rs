//! A site that rejects some versions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;

use super::Pair;
use super::existing::walked;
use super::relay::{Action, Relay, fail};
use super::side::{Side, until};
use super::sites::through;

const BAD: [(&str, &str); 1] = [("x-amz-meta-bad", "1")];

/// The site rejects versions with the header `BAD` until the flag is set.
fn rejecting(code: &'static str) -> (Pair, Relay, Arc<AtomicBool>) {
    let (there, is_fixed) = (Side::start(), Arc::new(AtomicBool::new(false)));
    let flag = is_fixed.clone();
    let relay = Relay::start(&there.address, move |head| {
        if head.contains(BAD[0].0) && !flag.load(Ordering::Relaxed) {
            fail(400, code)
        } else {
            Action::Forward
        }
    });
    (through(there, &relay), relay, is_fixed)
}

fn wait_for(pair: &Pair, what: &str, is_met: impl Fn(&Value) -> bool) {
    until(what, || {
        let status = pair.status();
        is_met(&status).then_some(()).ok_or(status.to_string())
    });
}

#[test]
fn version_that_exceeds_a_quota_holds_back_only_its_own_key() {
    let (pair, relay, is_fixed) = rejecting("XMinioAdminBucketQuotaExceeded");
    assert_eq!(pair.here.send("PUT", "/photos/large", &BAD, b"1").0, 200);
    wait_for(&pair, "it was attempted", |_| {
        relay.heads().concat().contains(BAD[0].0)
    });
    pair.here.put("/photos/large", "2");
    pair.here.put("/photos/small", "x");
    pair.here.delete("/photos/small");
    wait_for(&pair, "the other key passes", |_| {
        pair.there.versions("small").len() == 2
    });
    assert_eq!(pair.there.versions("large"), [""; 0]);
    is_fixed.store(true, Ordering::Relaxed);
    assert_eq!(pair.equal().len(), 4);
}

#[test]
fn failure_stays_listed_until_it_is_repaired_or_dismissed() {
    let (pair, _relay, is_fixed) = rejecting("InvalidTag");
    for path in ["/photos/buried", "/photos/newest"] {
        assert_eq!(pair.here.send("PUT", path, &BAD, b"1").0, 200);
    }
    pair.here.put("/photos/buried", "2");
    wait_for(&pair, "both are listed", |status| {
        status["failed"] == 2 && pair.there.versions("").len() == 1
    });
    is_fixed.store(true, Ordering::Relaxed);
    pair.here.run(&["replication", "resync", "photos"]);
    walked(&pair, &Value::Null);
    let status = pair.status();
    assert_eq!(status["failed"], 1);
    assert_eq!(status["failures"][0]["key"], "buried");
    pair.here
        .run(&["replication", "dismiss", "photos", "--key", "buried"]);
    assert_eq!(pair.status()["failed"], 0);
}

/// Google Cloud Storage responds with 404 if a key has no current version.
#[test]
fn delete_of_a_key_that_the_site_lacks_is_no_failure() {
    let there = Side::start();
    let relay = Relay::start(&there.address, |head| {
        if head.starts_with("DELETE /photos/gone ") {
            fail(404, "NoSuchKey")
        } else {
            Action::Forward
        }
    });
    let pair = through(there, &relay);
    pair.here.delete("/photos/gone");
    pair.here.put("/photos/gone", "back");
    wait_for(&pair, "the later version arrives", |_| {
        pair.there.versions("gone").len() == 1
    });
    // The walk over existing objects may send it too. A failure would be attempted four times.
    let heads = relay.heads().concat();
    let deletes = heads.matches("DELETE /photos/gone ").count();
    assert!((1..=2).contains(&deletes), "{deletes}");
    assert_eq!(pair.status()["failed"], 0);
}
