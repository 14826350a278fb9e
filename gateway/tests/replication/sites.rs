//! Sites that misbehave, lack features, or are restricted to tenants.

use super::relay::{Action, Relay, fail, quick_faults};
use super::side::{Side, until};
use super::{Pair, everything};

/// The site `away` is reached through the relay.
pub fn through(there: Side, relay: &Relay) -> Pair {
    let here = Side::start();
    here.define("away", &relay.url(), &there, &[]);
    here.put("/photos?replication", &everything("away"));
    Pair { here, there }
}

fn wait_for_tag(pair: &Pair, path: &str) {
    let tags = "<Tagging><TagSet><Tag><Key>late</Key><Value>1</Value></Tag></TagSet></Tagging>";
    pair.here.put(&format!("{path}?tagging"), tags);
    until("the tag is there", || {
        let (_, said) = pair.there.s3("GET", &format!("{path}?tagging"), "");
        said.contains("late").then_some(()).ok_or(said)
    });
}

#[test]
fn each_version_arrives_once_although_every_call_fails_first() {
    let (there, faults) = (Side::start(), quick_faults());
    let relay = Relay::failing_each_call(&there.address, move |number, line| {
        // These are the calls that would make a second version.
        let is_write = line.starts_with("DELETE") || line.starts_with("PUT /photos/a ");
        if is_write {
            Action::LoseResponse
        } else {
            faults[number % faults.len()].clone()
        }
    });
    let pair = through(there, &relay);
    pair.here.put("/photos/a", "x");
    pair.here.delete("/photos/a");
    pair.here.put("/photos/b", "x");
    pair.here.upload("/photos/parts", &[b"only part"]);
    wait_for_tag(&pair, "/photos/b");
    until("nothing waits", || {
        let status = pair.status();
        (status["waiting"] == 0)
            .then_some(())
            .ok_or(status.to_string())
    });
    assert_eq!(pair.equal().len(), 4);
    // The part was renumbered, as AWS requires.
    assert_eq!(
        pair.there.s3("GET", "/photos/parts?partNumber=1", "").1,
        "only part"
    );
}

/// The relay rejects what MinIO rejects.
#[test]
fn full_metadata_and_unknown_storage_class_are_replicated() {
    let there = Side::start();
    let relay = Relay::start(&there.address, |head| {
        if head.contains("STANDARD_IA") {
            fail(400, "InvalidStorageClass")
        } else {
            Action::Forward
        }
    });
    let pair = through(there, &relay);
    let full = "x".repeat(2_040);
    let headers = [
        ("x-amz-meta-full", &*full),
        ("x-amz-storage-class", "STANDARD_IA"),
    ];
    assert_eq!(pair.here.send("PUT", "/photos/full", &headers, b"x").0, 200);
    assert_eq!(pair.equal().len(), 1);
    assert!(
        pair.there
            .send("HEAD", "/photos/full", &[], b"")
            .1
            .contains(&full)
    );
    // The replica is recognized by its tag, also after the tags have changed.
    wait_for_tag(&pair, "/photos/full");
    pair.here.run(&["replication", "resync", "photos"]);
    until("the resync has ended", || {
        let status = pair.status();
        (status["resync"]["keys"] == 1)
            .then_some(())
            .ok_or(status.to_string())
    });
    assert_eq!(pair.there.versions("").len(), 1);
}

#[test]
fn restricted_site_rejects_rules_and_holds_changes_of_other_tenants() {
    let pair = Pair::start();
    let (here, there) = (&pair.here, &pair.there);
    let endpoint = format!("http://{}", there.address);
    here.run(&["tenant", "create", "acme"]);
    here.put("/photos?replication", &everything("away"));
    here.put("/photos/before", "x");
    pair.equal();

    here.define("away", &endpoint, there, &["--tenant", "acme"]);
    here.put("/photos/held", "x");
    assert!(
        here.run(&["site", "ls", "--json"])
            .contains(r#""tenants":["acme"]"#)
    );
    let (status, said) = here.s3("PUT", "/photos?replication", &everything("away"));
    assert!(status == 400 && said.contains("restricted"), "{said}");
    std::thread::sleep(std::time::Duration::from_secs(1));
    let status = pair.status();
    assert!(
        status["error"].to_string().contains("restricted"),
        "{status}"
    );
    assert_eq!(there.versions("held"), [""; 0]);

    here.define(
        "away",
        &endpoint,
        there,
        &["--tenant", "acme", "--tenant", "default"],
    );
    assert_eq!(pair.equal().len(), 2);
}

#[test]
fn site_is_reached_through_the_proxy() {
    let there = Side::start();
    let proxy = Relay::start(&there.address, |_| Action::Forward);
    let here = Side::start_with(&[("http_proxy", &proxy.url()), ("no_proxy", "other.test")]);
    here.know("away", &there);
    let expected = format!("GET http://{}/ ", there.address);
    assert!(
        proxy.heads()[0].starts_with(&expected),
        "{:?}",
        proxy.heads()
    );
}

#[test]
fn site_test_rejects_a_web_page() {
    let side = Side::start();
    let console = Relay::start(&side.address, |_| Action::Respond("<html></html>".into()));
    side.define("away", &console.url(), &side, &[]);
    assert!(side.fails(&["site", "test", "away"]).1.contains("console"));
}

#[test]
fn destination_is_created_in_the_region_that_the_site_reports() {
    let (here, there) = (Side::start(), Side::start());
    let relay = Relay::start(&there.address, |head| {
        if !head.contains("/eu-central-1/") {
            let region = "x-amz-bucket-region: eu-central-1\r\n".to_owned();
            Action::Fail(400, "AuthorizationHeaderMalformed", region)
        } else if head.starts_with("GET") {
            fail(404, "NoSuchBucket")
        } else if head.contains("content-length: 0") {
            fail(400, "IllegalLocationConstraintException")
        } else {
            fail(400, "HasLocation")
        }
    });
    here.define("away", &relay.url(), &there, &[]);
    let (_, error) = here.fails(&["replication", "add", "photos", "--to", "away"]);
    assert!(error.contains("HasLocation"), "{error}");
}
