//! Objects that existed before the bucket had rules.

use serde_json::Value;

use super::relay::{Action, Relay};
use super::side::{Side, until};
use super::sites::through;
use super::{MARKERS, Pair, document, everything, rule};

/// Waits for a resync that started after `since` to finish, and returns it.
pub fn walked(pair: &Pair, since: &Value) -> Value {
    until("existing objects were scanned", || {
        let walk = pair.status()["resync"].take();
        let is_new = walk["begun_ms"].as_u64() > since.as_u64();
        match is_new && walk["ended_ms"].as_u64() > Some(0) {
            true => Ok(walk),
            false => Err(walk.to_string()),
        }
    })
}

fn fill(pair: &Pair) {
    let here = &pair.here;
    for number in 0..30 {
        let key = format!("/photos/k{}", number % 11);
        match number % 6 {
            5 => here.delete(&key),
            _ => here.put(&key, &number.to_string()),
        }
    }
}

#[test]
#[ignore = "slow"]
fn resync_copies_only_what_the_destination_lacks() {
    let pair = Pair::start();
    fill(&pair);
    pair.here.put("/photos?replication", &everything("away"));
    pair.here.put("/photos/new", "x");
    until("the new one is there", || {
        match pair.there.versions("").len() {
            1 => Ok(()),
            _ => Err(pair.status().to_string()),
        }
    });
    let (code, said) = pair.here.fails(&["replication", "resync", "none"]);
    assert!(
        code == 3 && said.contains("minikv replication status"),
        "{said}"
    );
    pair.here.run(&["replication", "resync", "photos"]);
    let first = walked(&pair, &Value::Null);
    assert_eq!((&first["keys"], &first["sent"]), (&12.into(), &30.into()));
    assert_eq!(pair.equal().len(), 31);
    pair.here.run(&["replication", "resync", "photos"]);
    let second = walked(&pair, &first["begun_ms"]);
    assert_eq!((&second["keys"], &second["sent"]), (&12.into(), &0.into()));
    assert_eq!(pair.equal().len(), 31);
}

/// The relay hides the header that SeaweedFS does not send.
#[test]
fn resync_repeats_no_deleted_key_at_a_site_that_does_not_report_delete_markers() {
    let there = Side::start();
    let relay = Relay::start(&there.address, |_| Action::Hide("x-amz-delete-marker"));
    let pair = through(there, &relay);
    pair.here.put("/photos/a", "1");
    pair.here.delete("/photos/a");
    assert_eq!(pair.equal().len(), 2);
    pair.here.run(&["replication", "resync", "photos"]);
    assert_eq!(walked(&pair, &Value::Null)["sent"], 0);
    assert_eq!(pair.equal().len(), 2);
}

/// Only the delete marker was replicated, because the rule was added after the object.
#[test]
fn resync_does_not_resurrect_deleted_objects() {
    let pair = Pair::start();
    pair.here.put("/photos/a", "1");
    pair.here.put("/photos?replication", &everything("away"));
    pair.here.delete("/photos/a");
    until("the marker is there", || {
        match pair.there.versions("").len() {
            1 => Ok(()),
            _ => Err(pair.status().to_string()),
        }
    });
    pair.here.run(&["replication", "resync", "photos"]);
    let walk = walked(&pair, &Value::Null);
    assert_eq!(walk["sent"], 2);
    let there = pair.there.versions("");
    assert!(there[0].starts_with("a DeleteMarker"), "{there:?}");
    assert_eq!(pair.there.s3("GET", "/photos/a", "").0, 404);
}

/// The rule requests existing objects. Despite concurrent writes and a server kill, the versions of
/// each key stay in order.
#[test]
#[ignore = "slow"]
fn existing_objects_come_before_newer_versions_also_after_a_kill() {
    let mut pair = Pair::start();
    fill(&pair);
    let existing =
        "<ExistingObjectReplication><Status>Enabled</Status></ExistingObjectReplication>";
    let rule = rule("all", 1, "", &format!("{existing}{MARKERS}"), "away");
    pair.here.put("/photos?replication", &document(&rule));
    for number in 0..11 {
        pair.here.put(&format!("/photos/k{number}"), "newer");
        if number == 5 {
            pair.here.kill();
            pair.here.start_again();
        }
    }
    assert_eq!(pair.equal().len(), 41);
}
