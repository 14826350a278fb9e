//! Bucket snapshots with a real server: permissions, commands, schedules and declared state.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest, Md5};
use minikv_service::outbound::xml::Element;
use minikv_tests::Poller;
use serde_json::json;

use crate::groups::{assert_audited, cli, put_policy, rejected};
use crate::process::signed::Key;
use crate::process::{Server, http, run_examples};
use crate::rewind::contents;

const SNAPSHOTS: &str = "/admin/v1/buckets/demo/snapshots";
const GOOD: [&str; 3] = ["a=good", "ab=good", "b/c=good"];

/// Sends an S3 request for the bucket `demo`.
fn s3(server: &Server, key: &Key, method: &str, rest: &str, body: &str) -> (u16, String) {
    let path = format!("/demo{rest}");
    let request = ::http::Request::builder()
        .method(method)
        .uri(&path)
        .header("content-md5", STANDARD.encode(Md5::digest(body)));
    let headers = key.sign_request(request, &server.s3, "s3", body.as_bytes());
    let headers: Vec<_> = headers
        .iter()
        .map(|(name, value)| (&**name, &**value))
        .collect();
    http(&server.s3, method, &path, &headers, body.as_bytes())
}

/// Starts a server whose bucket `demo` has `GOOD` in the snapshot `good`.
fn start_with_snapshot(dir: &Path) -> (Server, Key) {
    let (server, root) = (Server::start_node(dir, &[]), Key::of_root(dir));
    s3(&server, &root, "PUT", "/a", "good");
    rejected(
        dir,
        "bucket snapshot create demo",
        "minikv bucket versioning demo enable",
    );
    cli(dir, "bucket versioning demo enable");
    for key in ["/ab", "/b/c", "/gone"] {
        s3(&server, &root, "PUT", key, "good");
    }
    s3(&server, &root, "DELETE", "/gone", "");
    cli(dir, "bucket snapshot create demo good");
    (server, root)
}

/// The status of each request that changes snapshots.
fn try_changes(server: &Server, key: &Key) -> [u16; 5] {
    [
        ("POST", "snapshots"),
        ("PUT", "snapshots/other"),
        ("PUT", "snapshot-schedule?every=1h&keep=1"),
        ("DELETE", "snapshot-schedule"),
        ("DELETE", "snapshots/good"),
    ]
    .map(|(method, rest)| {
        key.ask(
            server,
            method,
            &format!("/admin/v1/buckets/demo/{rest}"),
            "",
        )
        .0
    })
}

#[test]
fn snapshot_restores_a_bucket_after_an_application_key_deleted_all_it_can() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (server, root) = start_with_snapshot(dir);
    let app = Key::of_new_user(dir, "app", "readwrite");
    let send = |method, rest, body: &str| s3(&server, &app, method, rest, body);
    assert_eq!(try_changes(&server, &app), [403; 5]);
    let suspend = "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>";
    assert_eq!(send("PUT", "?versioning", suspend).0, 400);
    assert_eq!(send("PUT", "/a", "bad").0, 200);
    let listing = Element::parse(&send("GET", "?versions", "").1).unwrap();
    let versions: String = listing
        .all("Version")
        .chain(listing.all("DeleteMarker"))
        .map(|line| {
            format!(
                "<Object><Key>{}</Key><VersionId>{}</VersionId></Object>",
                line.text_of("Key"),
                line.text_of("VersionId")
            )
        })
        .collect();
    let (_, result) = send("POST", "?delete", &format!("<Delete>{versions}</Delete>"));
    assert!(
        result.contains("<Deleted>") && result.matches("protected by snapshot good").count() >= 3,
        "{result}"
    );
    assert!(!result.contains("<Snapshot>"), "{result}");
    let (_, result) = send(
        "POST",
        "?delete&x-minikv-details=true",
        &format!("<Delete>{versions}</Delete>"),
    );
    assert!(result.contains("<Snapshot>good</Snapshot>"), "{result}");
    assert_eq!(send("DELETE", "", "").0, 409);
    assert_eq!(app.ask(&server, "DELETE", "/kv/v1/demo/ab", "").0, 204);
    let writes = json!({ "do": [{ "delete": "demo/b/c" }, { "put": "demo/a", "value": "bad" }, { "put": "demo/ransom", "value": "bad" }] });
    assert_eq!(
        app.ask(&server, "POST", "/kv/v1/_txn", &writes.to_string())
            .0,
        200
    );
    let deny = json!({ "Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::demo" });
    assert!(send("PUT", "?policy", &json!({ "Statement": deny }).to_string()).0 < 300);

    drop(server);
    let server = Server::start_node(dir, &[]);
    cli(dir, "bucket snapshot schedule demo --off");
    assert_eq!(s3(&server, &root, "DELETE", "?policy", "").0, 204);
    assert_eq!(contents(dir), ["a=bad", "ransom=bad"]);
    let report = cli(dir, "bucket rewind demo --snapshot good --yes");
    assert!(
        report.contains("snapshot good: 3 restored, 1 deleted"),
        "{report}"
    );
    assert_eq!(contents(dir), GOOD);
}

#[test]
fn only_administrators_of_the_tenant_change_snapshots() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (server, root) = start_with_snapshot(dir);
    let allow_everyone = |actions: &[&str]| {
        let statement = json!({ "Effect": "Allow", "Principal": "*", "Action": actions, "Resource": ["arn:aws:s3:::demo", "arn:aws:s3:::demo/*"] });
        let policy = json!({ "Version": "2012-10-17", "Statement": statement });
        assert!(s3(&server, &root, "PUT", "?policy", &policy.to_string()).0 < 300);
    };
    allow_everyone(&["s3:ListBucket", "s3:GetObject"]);
    put_policy(dir, "no-buckets", "Allow", "minikv:*", "*");
    let outsider = Key::of_new_user(dir, "outsider", "no-buckets");
    assert_eq!(try_changes(&server, &outsider), [403; 5]);
    let app = Key::of_new_user(dir, "app", "readonly");
    for path in [SNAPSHOTS, &format!("{SNAPSHOTS}/good/objects")] {
        assert_eq!(http(&server.http, "GET", path, &[], b"").0, 403);
        assert_eq!(outsider.ask(&server, "GET", path, "").0, 403);
        assert_eq!(app.ask(&server, "GET", path, "").0, 200);
    }

    allow_everyone(&["*"]);
    for policy in ["readwrite", "writeonly", "diagnostics", "operator"] {
        cli(dir, &format!("policy attach {policy} --user app"));
    }
    cli(dir, "bucket grant demo --user app --read-write");
    assert_eq!(try_changes(&server, &app), [403; 5]);
    cli(dir, "tenant create acme");
    cli(dir, "user create eve --tenant acme --policy tenant-admin");
    let foreign = cli(dir, "access-key create --user eve --tenant acme --json");
    let foreign = Key::of(&serde_json::from_str(&foreign).unwrap());
    assert_eq!(try_changes(&server, &foreign), [403; 5]);
    let admin = Key::of_new_user(dir, "ann", "tenant-admin");
    assert_eq!(try_changes(&server, &admin), [200, 200, 200, 200, 204]);
    assert_audited(
        dir,
        "--bucket demo --user ann",
        &format!("DELETE {SNAPSHOTS}/good"),
    );
}

#[test]
fn forced_deletion_deletes_nothing_while_a_snapshot_exists() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (server, root) = start_with_snapshot(dir);
    s3(&server, &root, "PUT", "/new", "new");
    let before = s3(&server, &root, "GET", "?versions", "");
    rejected(dir, "bucket delete demo --force", "snapshot good");
    assert_eq!(s3(&server, &root, "GET", "?versions", ""), before);
    rejected(dir, "bucket snapshot create demo good", "already has");
    rejected(dir, "bucket snapshot create demo a/b", "InvalidArgument");
    cli(dir, "bucket snapshot delete demo good");
    rejected(dir, "bucket snapshot delete demo good", "has no snapshot");
    cli(dir, "bucket delete demo --force");
}

#[test]
fn cp_copies_the_versions_of_a_snapshot() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (server, root) = start_with_snapshot(dir);
    s3(&server, &root, "PUT", "/a", "changed");
    s3(&server, &root, "PUT", "/new", "new");
    s3(&server, &root, "DELETE", "/b/c", "");
    assert!(cli(dir, "cp -r --snapshot good s3://demo out").contains("3 files"));
    cli(dir, "cp --snapshot good s3://demo/a one");
    for file in ["out/a", "out/b/c", "one"] {
        assert_eq!(std::fs::read(dir.join(file)).unwrap(), b"good");
    }
    for key in ["new", "gone", "b"] {
        rejected(
            dir,
            &format!("cp --snapshot good s3://demo/{key} x"),
            "is not in snapshot good",
        );
    }
    rejected(dir, "cp -r --snapshot other s3://demo x", "has no snapshot");
    rejected(
        dir,
        "cp --snapshot good one s3://demo",
        "needs a source in a bucket",
    );
    cli(dir, "cp -r --snapshot good s3://demo s3://demo");
    assert_eq!(contents(dir), [&GOOD[..], &["new=new"]].concat());
    let manual = run_examples(dir, include_str!("../../docs/operations/snapshots.md"));
    assert!(manual.contains("1 restored, 0 deleted"), "{manual}");
}

#[test]
fn declared_schedule_takes_snapshots_and_is_exported() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start_node(dir, &[]);
    let declare = |versioning: &str, schedule: &str| {
        let text = format!(
            "[[buckets]]\nname = 'logs'\nversioning = '{versioning}'\nsnapshots = {{ {schedule} }}"
        );
        std::fs::write(dir.join("state.toml"), text).unwrap();
        "apply state.toml"
    };
    for invalid in [
        "keep = 2",
        "every = '1500ms', keep = 2",
        "every = '1h', keep = 0",
    ] {
        rejected(
            dir,
            declare("enabled", invalid),
            "a snapshot schedule needs",
        );
    }
    let schedule = "every = '2h30m', keep = 2";
    rejected(dir, declare("off", schedule), "require versioning");
    assert!(cli(dir, declare("enabled", schedule)).contains("1 created"));
    std::fs::write(dir.join("export.toml"), cli(dir, "apply --export")).unwrap();
    for command in ["apply state.toml", "apply export.toml"] {
        assert_eq!(cli(dir, command), "no changes\n");
    }
    Poller::within_secs(120)
        .every_ms(500)
        .until_blocking("a snapshot is taken", || {
            cli(dir, "bucket snapshot ls logs").contains("scheduled")
        });
    cli(dir, declare("enabled", ""));
    assert!(cli(dir, "bucket snapshot schedule logs").contains("none"));
    rejected(dir, declare("suspended", ""), "the bucket has snapshot 2");
    cli(dir, "apply export.toml");
    assert!(cli(dir, "bucket snapshot schedule logs").contains("every 150m, keeping the newest 2"));
}
