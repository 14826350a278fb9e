//! Policies that arrive through MinIO's admin API.

use std::path::Path;

use serde_json::{Value, json};

use super::Key;
use super::process::{Server, fails, ok, run, text};
use crate::groups::{cli, create_key, rejected};

const OBJECTS_OF_APP: &str = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":["s3:*"],"Resource":["arn:aws:s3:::app/*"]}]}"#;

fn put_as_mc(dir: &Path, server: &Server, name: &str, policy: &str) -> (u16, String) {
    let path = format!("/minio/admin/v3/add-canned-policy?name={name}");
    Key::of_root(dir).send(&server.s3, "s3", "PUT", &path, policy.as_bytes())
}

fn dialect_of(dir: &Path, name: &str) -> String {
    let lines = ok(dir, &["policy", "ls", "--json"]);
    let mut lines = lines
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let line = lines.find(|line| line["name"] == name).unwrap();
    line["dialect"].as_str().unwrap().to_owned()
}

#[test]
fn policy_with_an_impossible_network_or_an_unmarked_encoding_is_rejected() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start_node(dir, &[]);
    let from = |network: &str| {
        let mut policy: Value = serde_json::from_str(OBJECTS_OF_APP).unwrap();
        policy["Statement"][0]["Condition"] = json!({ "IpAddress": { "aws:SourceIp": network } });
        policy.to_string()
    };
    let put = ["policy", "put", "office", "office.json"];
    let valid = from("::ffff:10.0.0.5/128");
    std::fs::write(dir.join("office.json"), &valid).unwrap();
    ok(dir, &put);
    let unmarked = valid.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (bytes, cause) in [
        (from("::ffff:10.0.0.5/129").into_bytes(), "a network like"),
        (unmarked, "UTF-16 without a byte-order mark"),
    ] {
        std::fs::write(dir.join("office.json"), bytes).unwrap();
        let (_, error) = fails(dir, &put);
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn policy_keeps_the_dialect_that_it_was_created_with() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    ok(dir, &["bucket", "create", "app"]);
    std::fs::write(dir.join("app.json"), OBJECTS_OF_APP).unwrap();
    ok(dir, &["policy", "put", "of-aws", "app.json"]);
    assert_eq!(put_as_mc(dir, &server, "of-minio", OBJECTS_OF_APP).0, 200);
    // Overwrite each policy through the other API.
    ok(dir, &["policy", "put", "of-minio", "app.json"]);
    assert_eq!(put_as_mc(dir, &server, "of-aws", OBJECTS_OF_APP).0, 200);
    let (_, refused) = fails(
        dir,
        &["policy", "put", "of-aws", "app.json", "--dialect", "minio"],
    );
    assert!(refused.contains("cannot change"), "{refused}");
    assert_eq!(
        ok(dir, &["policy", "get", "of-minio"]).trim(),
        OBJECTS_OF_APP
    );

    let (alice, bob) = (
        Key::of_new_user(dir, "alice", "of-minio"),
        Key::of_new_user(dir, "bob", "of-aws"),
    );
    let get = |who: &Key, path| who.send(&server.s3, "s3", "GET", path, b"");
    assert_eq!([get(&alice, "/app").0, get(&alice, "/demo").0], [200, 403]);
    assert_eq!([get(&bob, "/app").0, get(&bob, "/").0], [403, 403]);
    let (_, buckets) = get(&alice, "/");
    assert!(
        buckets.contains("<Name>app<") && !buckets.contains("<Name>demo<"),
        "{buckets}"
    );

    let explained = ok(
        dir,
        &[
            "policy",
            "explain",
            "--user",
            "alice",
            "s3:ListBucket",
            "app",
        ],
    );
    assert!(explained.contains("policy dialect: minio"), "{explained}");
    let doctor = text(&run(dir, &["doctor"]).stdout);
    assert!(
        doctor.contains("policy of-aws is evaluated in the aws dialect"),
        "{doctor}"
    );

    server.stop();
    let server = Server::start_node(dir, &["--minio-policy-dialect", "aws"]);
    for name in ["of-minio", "later"] {
        assert_eq!(put_as_mc(dir, &server, name, OBJECTS_OF_APP).0, 200);
    }
    assert_eq!(
        [dialect_of(dir, "of-minio"), dialect_of(dir, "later")],
        ["minio", "aws"]
    );
}

#[test]
fn admin_actions_of_minio_cannot_be_granted_by_a_user_who_lacks_them() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let boss = Key::of_new_user(dir, "boss", "tenant-admin");
    for (action, status) in [("admin:CreateUser", 200), ("kms:*", 200), ("admin:*", 403)] {
        let policy = format!(r#"{{"Statement":[{{"Effect":"Allow","Action":["{action}"]}}]}}"#);
        let path = "/minio/admin/v3/add-canned-policy?name=new";
        let (got, said) = boss.send(&server.s3, "s3", "PUT", path, policy.as_bytes());
        assert_eq!(got, status, "{action}: {said}");
    }
}

#[test]
fn key_policy_in_minios_dialect_does_not_widen_list_buckets() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let only_names =
        r#"{"Statement":{"Effect":"Allow","Action":"s3:ListAllMyBuckets","Resource":"*"}}"#;
    std::fs::write(dir.join("names.json"), only_names).unwrap();
    ok(dir, &["policy", "put", "names", "names.json"]);
    ok(dir, &["user", "create", "bob", "--policy", "names"]);
    let new = json!({ "user": "bob", "policy": only_names, "policy_dialect": "minio" });
    let (_, made) =
        Key::of_root(dir).ask(&server, "POST", "/admin/v1/access-keys", &new.to_string());
    let (status, buckets) = Key::of(&made).send(&server.s3, "s3", "GET", "/", b"");
    assert_eq!(status, 200, "{buckets}");
    assert!(!buckets.contains("<Name>demo<"), "{buckets}");
}

#[test]
fn grant_hides_no_bucket_that_a_minio_policy_shows() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    ok(dir, &["bucket", "create", "app"]);
    ok(dir, &["bucket", "create", "photos"]);
    let locate = OBJECTS_OF_APP.replace("s3:*", "s3:GetBucketLocation");
    assert_eq!(put_as_mc(dir, &server, "locate", &locate).0, 200);
    let bob = Key::of_new_user(dir, "bob", "locate");
    let shown = || {
        let (_, buckets) = bob.send(&server.s3, "s3", "GET", "/", b"");
        ["app", "photos", "demo"].map(|name| buckets.contains(&format!("<Name>{name}<")))
    };
    assert_eq!(shown(), [true, false, false]);
    ok(
        dir,
        &["bucket", "grant", "photos", "--user", "bob", "--read-only"],
    );
    assert_eq!(shown(), [true, true, false]);
}

#[test]
fn reader_in_minios_dialect_learns_that_a_key_is_missing() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    ok(dir, &["bucket", "create", "app"]);
    std::fs::write(
        dir.join("p.json"),
        OBJECTS_OF_APP.replace("app/*", "app/team/*"),
    )
    .unwrap();
    for (dialect, expected) in [("minio", [404, 403]), ("aws", [403, 403])] {
        ok(
            dir,
            &["policy", "put", dialect, "p.json", "--dialect", dialect],
        );
        let user = Key::of_new_user(dir, dialect, dialect);
        let get = |path| user.send(&server.s3, "s3", "GET", path, b"").0;
        assert_eq!(
            ["/app/team/new", "/app/others/new"].map(get),
            expected,
            "{dialect}"
        );
    }
}

#[test]
fn acls_follow_the_bucket_policy_actions() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let user = |name: &str, statements: Value| {
        let policy = json!({ "Version": "2012-10-17", "Statement": statements });
        assert_eq!(put_as_mc(dir, &server, name, &policy.to_string()).0, 200);
        Key::of_new_user(dir, name, name)
    };
    let status = |who: &Key, method: &str, path: &str, body: &str| {
        who.send(&server.s3, "s3", method, path, body.as_bytes()).0
    };
    let rule = |effect: &str, action: &str| json!({ "Effect": effect, "Action": action, "Resource": "arn:aws:s3:::app/*" });
    let writer = user(
        "writer",
        json!([rule("Allow", "s3:*"), rule("Deny", "s3:PutBucketPolicy")]),
    );
    let reader = user("reader", json!([rule("Allow", "s3:GetBucketPolicy")]));
    let root = Key::of_root(dir);
    assert_eq!(status(&root, "PUT", "/app", ""), 200);
    assert_eq!(status(&writer, "PUT", "/app/k", "x"), 200);

    let controls = "<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>";
    let public = r#"<AccessControlPolicy><AccessControlList><Grant><Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="Group"><URI>http://acs.amazonaws.com/groups/global/AllUsers</URI></Grantee><Permission>READ</Permission></Grant></AccessControlList></AccessControlPolicy>"#;
    for (path, body) in [
        ("/app?ownershipControls=", controls),
        ("/app/k?acl=", public),
    ] {
        assert_eq!(status(&writer, "PUT", path, body), 403, "{path}");
        assert_eq!(status(&root, "PUT", path, body), 200, "{path}");
    }
    assert_eq!(status(&reader, "GET", "/app/k?acl=", ""), 200);
}

#[test]
fn key_of_a_minio_user_that_may_not_put_the_bucket_policy_cannot_use_acls() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    cli(dir, "bucket create app");
    assert_eq!(put_as_mc(dir, &server, "all", OBJECTS_OF_APP).0, 200);
    cli(dir, "user create of-minio --policy all");
    cli(dir, "user create of-aws --policy readwrite");
    let policy = r#"{"Statement":[{"Effect":"Allow","Action":"s3:*","Resource":"*"},
        {"Effect":"Deny","Action":"s3:PutBucketPolicy","Resource":"arn:aws:s3:::app"}]}"#;
    let controls = b"<OwnershipControls><Rule><ObjectOwnership>ObjectWriter</ObjectOwnership></Rule></OwnershipControls>";
    for (mut new, expected) in [
        (json!({ "user": "of-minio" }), 403),
        (json!({ "user": "of-aws" }), 200),
        // A login, as `mc admin user add` creates it.
        (
            json!({ "user": "of-aws", "access_key": "of-aws", "secret_key": "a-long-enough-secret" }),
            403,
        ),
    ] {
        new["policy"] = policy.into();
        let key = create_key(&server, &Key::of_root(dir), new.clone()).unwrap();
        let (status, body) = key.send(&server.s3, "s3", "PUT", "/app?ownershipControls=", controls);
        assert_eq!(status, expected, "{new}: {body}");
    }
}

#[test]
fn deny_without_effect_is_rejected_wherever_a_policy_is_stored() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let of_kms = r#"{"Statement":[{"Effect":"Deny","Action":["kms:Decrypt"]}]}"#;
    let (status, body) = put_as_mc(dir, &server, "p", of_kms);
    assert!(status == 400 && body.contains("no effect"), "{body}");

    cli(dir, "bucket create app");
    cli(dir, "user create ann");
    let of_user = r#"{"Statement":{"Effect":"Deny","Action":"s3:ReplicateObject","Resource":"arn:aws:s3:::app/*"}}"#;
    let of_bucket = of_user.replace(r#""Effect""#, r#""Principal":"*","Effect""#);
    let root = Key::of_root(dir);
    let (status, body) = root.send(
        &server.s3,
        "s3",
        "PUT",
        "/app?policy=",
        of_bucket.as_bytes(),
    );
    assert!(status == 400 && body.contains("no effect"), "{body}");
    for (text, line) in [
        (of_user.to_owned(), "policy put p file"),
        (
            of_user.to_owned(),
            "access-key create --user ann --policy file",
        ),
        (
            format!("policies = [{{ name = 'p', document = '{of_user}' }}]"),
            "apply file",
        ),
        (
            format!("buckets = [{{ name = 'app', policy = '{of_bucket}' }}]"),
            "apply file",
        ),
    ] {
        std::fs::write(dir.join("file"), text).unwrap();
        rejected(dir, line, "no effect");
    }
}
