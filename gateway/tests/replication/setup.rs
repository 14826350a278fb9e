//! `minikv replication add` and `remove`.

use super::side::until;
use super::signed::Key;
use super::{NO_MARKERS, Pair, document, rule};
use crate::groups::{cli, rejected};

#[test]
fn one_command_replicates_an_unversioned_bucket_to_a_new_one() {
    let pair = Pair::start();
    let dir = pair.here.home.path();
    pair.here.put("/demo/old", "1");
    let ann = Key::of_new_user(dir, "ann", "readwrite");
    let add = "replication add demo --to away:copy";
    let as_ann = format!(
        "{add} --access-key {} --secret-key {}",
        ann.access_key, ann.secret_key
    );
    rejected(dir, &as_ann, "must exist");
    rejected(dir, "replication add demo --to none", "minikv site add");
    assert_eq!(cli(dir, "bucket versioning demo"), "off\n");

    assert!(cli(dir, add).contains("created away:copy"));
    assert!(cli(dir, &as_ann).starts_with("an existing rule"));
    pair.here.put("/demo/new", "2");
    for path in ["/copy/old", "/copy/new"] {
        until("the object is replicated", || {
            let (status, body) = pair.there.s3("GET", path, "");
            (status == 200).then_some(()).ok_or(body)
        });
    }
    cli(dir, "policy detach readwrite --user ann");
    rejected(dir, &as_ann.replacen("add", "remove", 1), "AccessDenied");
}

#[test]
fn adding_and_removing_keeps_the_other_rules() {
    let pair = Pair::start();
    let dir = pair.here.home.path();
    let rules = || pair.here.s3("GET", "/photos?replication", "");
    let own = rule("own", 1, "<Prefix>a/b/</Prefix>", NO_MARKERS, "away");
    pair.here.put("/photos?replication", &document(&own));
    let before = rules();
    cli(dir, "replication add photos --to away --prefix a/");
    assert_eq!(rules().1.matches("<Rule>").count(), 2);
    pair.here.put("/photos?replication", &rules().1);
    cli(dir, "replication remove photos --to away --prefix a/");
    assert_eq!(rules(), before);
    cli(dir, "replication remove photos --to away");
    assert_eq!(rules().0, 404);
}

#[test]
fn root_replicates_the_bucket_of_the_tenant_that_it_names() {
    let pair = Pair::start();
    let dir = pair.here.home.path();
    let in_cora = |line: &str| cli(dir, &format!("{line} --tenant cora"));
    cli(dir, "tenant create cora --own-names");
    in_cora("bucket create photos");
    let endpoint = format!("http://{}", pair.there.address);
    pair.here
        .define("away", &endpoint, &pair.there, &["--tenant", "cora"]);
    pair.here.put("/cora%3Aphotos/a", "1");
    in_cora("replication add photos --to away");
    assert_eq!(pair.status()["bucket"], "cora/photos");
    assert_eq!(pair.here.s3("GET", "/photos?replication", "").0, 404);
    until("the object is replicated", || {
        let (status, body) = pair.there.s3("GET", "/photos/a", "");
        (status == 200).then_some(()).ok_or(body)
    });
    in_cora("replication resync photos");
    in_cora("replication dismiss photos");
    in_cora("replication remove photos --to away");
    rejected(
        dir,
        "replication resync photos --tenant cora",
        "is replicated",
    );
}

#[test]
fn tenant_cannot_replicate_to_the_destination_of_another() {
    let pair = Pair::start();
    let dir = pair.here.home.path();
    let endpoint = format!("http://{}", pair.there.address);
    let define = |site, flags: &[&str]| pair.here.define(site, &endpoint, &pair.there, flags);
    let add = |to: &str| format!("replication add photos --tenant cora --to {to}");
    cli(dir, "replication add photos --to away");
    cli(dir, "tenant create cora --own-names");
    cli(dir, "bucket create photos --tenant cora");
    rejected(dir, &add("away:own"), "restricted to other tenants");

    define("away", &["--all-tenants"]);
    define("away", &[]);
    define("alias", &["--tenant", "cora"]);
    cli(dir, &add("away:own"));
    for site in ["away", "alias"] {
        rejected(dir, &add(site), "another tenant replicates");
        let rules = document(&rule("own", 1, "<Prefix></Prefix>", NO_MARKERS, site));
        let (status, body) = pair.here.s3("PUT", "/cora%3Aphotos?replication", &rules);
        assert!(status == 400 && body.contains("another tenant"), "{body}");
    }
    // Buckets of one tenant may share a destination.
    cli(dir, "replication add demo --to away:photos");

    // The replicas outlive the rules.
    cli(dir, "replication remove demo --to away:photos");
    cli(dir, "replication remove photos --to away");
    for site in ["away", "alias"] {
        rejected(dir, &add(site), "has replicated");
    }
    cli(dir, "replication add photos --to away");
}

#[test]
fn only_one_of_two_concurrent_tenants_gets_a_destination() {
    let pair = Pair::start();
    let dir = pair.here.home.path();
    let endpoint = format!("http://{}", pair.there.address);
    pair.here
        .define("away", &endpoint, &pair.there, &["--all-tenants"]);
    cli(dir, "tenant create cora --own-names");
    cli(dir, "bucket create photos --tenant cora");
    cli(dir, "replication add photos --tenant cora --to away:own");
    for round in 0..5 {
        let to = format!("wanted-{round}");
        pair.there.make(&to);
        let rules = super::everything("away").replace("away:photos", &format!("away:{to}"));
        let put = |bucket: &str| {
            pair.here
                .s3("PUT", &format!("/{bucket}?replication"), &rules)
                .0
        };
        let mut statuses = std::thread::scope(|scope| {
            let other = scope.spawn(|| put("cora%3Aphotos"));
            [put("photos"), other.join().unwrap()]
        });
        statuses.sort_unstable();
        assert_eq!(statuses, [200, 400]);
    }
}

#[test]
fn locked_bucket_needs_a_site_key_that_can_see_the_destinations_lock() {
    let pair = Pair::start();
    let dir = pair.here.home.path();
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
    pair.here.put("/photos?object-lock", lock);
    let deny = r#"{"Statement":{"Effect":"Deny","Principal":"*","Action":"s3:GetBucketObjectLockConfiguration","Resource":"arn:aws:s3:::photos"}}"#;
    assert_eq!(pair.there.s3("PUT", "/photos?policy", deny).0, 204);
    let add = "replication add photos --to away";
    rejected(dir, add, "would not be replicated");
    pair.there.delete("/photos?policy");
    cli(dir, add);
}
