//! If the status shows nothing waiting, failed or skipped, the site has all that the rules select.

use std::sync::{Arc, Mutex};

use super::relay::{Action, Relay};
use super::side::{Side, until};
use super::sites::through;
use super::{MARKERS, NO_MARKERS, Pair, document, everything, rule};
use crate::process::minikv;

const NONE: [&str; 0] = [];
const TAG: &str = "<Tag><Key>copy</Key><Value>yes</Value></Tag>";

fn disabled(rule: &str) -> String {
    rule.replacen("Enabled", "Disabled", 1)
}

fn add_tag(side: &Side, path: &str) {
    side.put(path, &format!("<Tagging><TagSet>{TAG}</TagSet></Tagging>"));
}

#[test]
fn rule_that_is_disabled_while_its_site_is_down_keeps_its_backlog() {
    let mut pair = Pair::start();
    pair.here.put("/photos?replication", &everything("away"));
    pair.there.kill();
    pair.here.put("/photos/before", "x");
    pair.here
        .put("/photos?replication", &disabled(&everything("away")));
    pair.here.put("/photos/during", "x");
    pair.here.kill();
    pair.here.start_again();
    pair.there.start_again();
    let status = pair.status();
    assert!(
        status["waiting"] == 2 && status["disabled_rules"][0] == "all",
        "{status}"
    );
    pair.here.put("/photos?replication", &everything("away"));
    assert_eq!(pair.skipped(), NONE);
    assert_eq!(pair.there.versions("").len(), 2);
}

#[test]
fn rule_that_is_enabled_beside_another_sends_what_it_has_missed() {
    let pair = Pair::start();
    let rules = [("a", 1), ("b", 2)].map(|(id, priority)| {
        rule(
            id,
            priority,
            &format!("<Prefix>{id}</Prefix>"),
            MARKERS,
            "away",
        )
    });
    let put = |first: &str| {
        pair.here.put(
            "/photos?replication",
            &document(&format!("{first}{}", rules[1])),
        )
    };
    put(&rules[0]);
    pair.here.put("/photos/a-tagged", "x");
    pair.equal();
    put(&disabled(&rules[0]));
    add_tag(&pair.here, "/photos/a-tagged?tagging");
    pair.here.put("/photos/a-new", "x");
    pair.here.put("/photos/b", "x");
    assert_eq!(pair.settled()["disabled_rules"][0], "a");
    put(&rules[0]);
    assert_eq!(pair.skipped(), NONE);
    assert_eq!(pair.there.versions(""), pair.here.versions(""));
    assert!(
        pair.there
            .s3("GET", "/photos/a-tagged?tagging", "")
            .1
            .contains(TAG)
    );
}

#[test]
fn objects_that_a_rule_omits_are_counted_until_a_resync_sends_them() {
    let pair = Pair::start();
    for key in ["old", "rewritten"] {
        pair.here.put(&format!("/photos/{key}"), "x");
    }
    pair.here.put("/photos?replication", &everything("away"));
    assert_eq!(pair.skipped(), ["2 existing"]);
    pair.here.put("/photos/rewritten", "newer");
    pair.settled();
    pair.here.run(&["replication", "resync", "photos"]);
    assert_eq!(pair.skipped(), ["1 order"]);
    assert_eq!(pair.there.versions("").len(), 2);
    pair.here.run(&["replication", "dismiss", "photos"]);
    assert_eq!(pair.skipped(), NONE);
}

#[test]
fn object_that_gets_the_tag_of_a_rule_is_sent() {
    let pair = Pair::start();
    pair.here.put(
        "/photos?replication",
        &document(&rule("tagged", 1, TAG, NO_MARKERS, "away")),
    );
    pair.here.put("/photos/later", "x");
    assert_eq!(
        (pair.skipped().len(), pair.there.versions("").len()),
        (0, 0)
    );
    add_tag(&pair.here, "/photos/later?tagging");
    assert_eq!(pair.equal().len(), 1);
}

#[test]
fn site_with_a_new_endpoint_gets_what_is_due() {
    let mut pair = Pair::start();
    pair.here.put("/photos?replication", &everything("away"));
    pair.here.put("/photos/a", "x");
    pair.equal();
    pair.there = Side::start();
    pair.here.know("away", &pair.there);
    assert_eq!(
        (pair.skipped().len(), pair.there.versions("").len()),
        (0, 1)
    );
}

#[test]
fn replicating_back_after_an_import_sends_only_what_is_new() {
    for flags in [&[][..], &["--preserve"]] {
        let pair = Pair::start();
        let (new, old) = (&pair.here, &pair.there);
        for key in ["a", "a", "b"] {
            old.put(&format!("/photos/{key}"), "x");
        }
        old.delete("/photos/b");
        let from = format!("http://{}", old.address);
        let mut import = minikv(
            new.home.path(),
            &[&["import", "--from", &from], flags].concat(),
        );
        import.env("MINIKV_FROM_ACCESS_KEY", &old.root.access_key);
        import.env("MINIKV_FROM_SECRET_KEY", &old.root.secret_key);
        assert!(import.output().unwrap().status.success());
        new.put("/photos/a", "written after the switch");
        new.run(&["replication", "add", "photos", "--to", "away"]);
        assert_eq!(pair.skipped(), NONE);
        assert_eq!(old.versions(""), new.versions(""));
    }
}

#[test]
fn slow_object_holds_back_only_its_own_key() {
    let (there, gate) = (Side::start(), Arc::new(Mutex::new(())));
    let (closed, shared) = (gate.lock().unwrap(), gate.clone());
    let relay = Relay::start(&there.address, move |head| {
        if head.starts_with("PUT /photos/slow") {
            drop(shared.lock());
        }
        Action::Forward
    });
    let pair = through(there, &relay);
    pair.settled();
    pair.here.put("/photos/slow", "1");
    let attempts = || relay.heads().concat().matches("PUT /photos/slow").count();
    until("it is in flight", || {
        (attempts() == 1).then_some(()).ok_or_else(String::new)
    });
    pair.here.put("/photos/slow", "22");
    pair.here.put("/photos/quick", "x");
    until("the other key passes", || {
        (pair.there.versions("quick").len() == 1)
            .then_some(())
            .ok_or_else(String::new)
    });
    assert_eq!((attempts(), pair.status()["error"].is_null()), (1, true));
    drop(closed);
    assert_eq!(pair.equal().len(), 3);
}
