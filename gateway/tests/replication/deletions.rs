//! `DeleteReplication`.

use super::{MARKERS, Pair, document, rule};
use crate::groups::cli;

const DELETES: &str = "<DeleteReplication><Status>Enabled</Status></DeleteReplication>";
const LOCK: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
const HOLD: &str = "<LegalHold><Status>ON</Status></LegalHold>";

#[test]
fn removed_versions_and_markers_are_removed_at_the_site_unless_they_are_locked() {
    let pair = Pair::start();
    let (here, there) = (&pair.here, &pair.there);
    there.put("/photos?object-lock", LOCK);
    here.put(
        "/photos?replication",
        &document(&rule("all", 1, "", &format!("{MARKERS}{DELETES}"), "away")),
    );
    assert!(
        here.s3("GET", "/photos?replication", "")
            .1
            .contains(DELETES)
    );
    for body in ["1", "22", "333"] {
        here.put("/photos/a", body);
        here.delete("/photos/a");
    }
    // An old marker, a version in the middle, and the newest marker.
    for index in [4, 3, 0] {
        pair.equal();
        here.delete(&format!("/photos/a?versionId={}", here.ids("a")[index]));
    }
    assert_eq!(pair.equal().len(), 3);
    assert_eq!(there.s3("GET", "/photos/a", "").1, "333");

    there.put("/photos/a?legal-hold", HOLD);
    here.delete(&format!("/photos/a?versionId={}", here.ids("a")[0]));
    assert_eq!(pair.skipped(), ["1 removal"]);
    assert_eq!(there.s3("GET", "/photos/a", "").1, "333");
}

/// The site keeps the version, as it does one that a lifecycle rule has removed.
#[test]
fn marker_that_hides_a_version_which_only_the_site_has_is_kept() {
    let pair = Pair::start();
    let put_rule = |rest: &str| {
        pair.here.put(
            "/photos?replication",
            &document(&rule("all", 1, "", rest, "away")),
        )
    };
    put_rule(MARKERS);
    pair.here.put("/photos/a", "x");
    pair.here.delete("/photos/a");
    pair.equal();
    let ids = pair.here.ids("a");
    pair.here.delete(&format!("/photos/a?versionId={}", ids[1]));
    pair.here.put("/photos/later", "x");
    pair.settled();
    put_rule(&format!("{MARKERS}{DELETES}"));
    pair.here.delete(&format!("/photos/a?versionId={}", ids[0]));
    pair.settled();
    assert_eq!(pair.there.versions("a").len(), 2);
}

#[test]
fn purge_of_a_tenant_deletes_no_replica() {
    let pair = Pair::start();
    let (here, there, dir) = (&pair.here, &pair.there, pair.here.home.path());
    cli(dir, "tenant create cora --own-names");
    cli(dir, "bucket create photos --tenant cora");
    let endpoint = format!("http://{}", there.address);
    here.define("away", &endpoint, there, &["--tenant", "cora"]);
    cli(dir, "replication add photos --tenant cora --to away");
    let rules = document(&rule("all", 1, "", &format!("{MARKERS}{DELETES}"), "away"));
    here.put("/cora%3Aphotos?replication", &rules);
    here.put("/cora%3Aphotos?object-lock", LOCK);
    here.put("/cora%3Aphotos/a", "1");
    // The bucket, and so its rule, outlasts the purge.
    here.put("/cora%3Aphotos/held", "1");
    here.put("/cora%3Aphotos/held?legal-hold", HOLD);
    pair.settled();
    cli(dir, "tenant suspend cora");
    here.fails(&["tenant", "delete", "cora", "--purge", "--yes"]);
    assert_eq!(here.s3("GET", "/cora%3Aphotos/a", "").0, 404);
    pair.settled();
    assert_eq!(there.s3("GET", "/photos/a", "").1, "1");
}
