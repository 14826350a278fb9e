//! `minikv bucket grant` and `revoke`, against a real server.

use crate::groups::{assert_audited, cli, may_write, put_policy, rejected};
use crate::process::Server;
use crate::process::signed::Key;

fn as_user(key: &Key, line: &str) -> String {
    format!(
        "{line} --access-key {} --secret-key {}",
        key.access_key, key.secret_key
    )
}

#[test]
fn grant_covers_one_bucket_and_can_be_lowered_exported_and_revoked() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let ann = Key::of_new_user(dir, "ann", "diagnostics");
    let status = |method, path| ann.send(&server.s3, "s3", method, path, b"").0;
    cli(dir, "bucket create demo2");
    cli(dir, "bucket grant demo --user ann --read-write");
    assert!(may_write(&server, &ann, "a"));
    assert_eq!(cli(dir, &as_user(&ann, "bucket ls")).lines().count(), 1);
    for path in [
        "/demo2/a",
        "/demo",
        "/demo?policy=",
        "/demo/a?versionId=null",
    ] {
        assert_eq!(status("DELETE", path), 403, "{path}");
    }

    cli(dir, "bucket grant demo --user ann --read-only");
    std::fs::write(dir.join("state"), cli(dir, "apply --export")).unwrap();
    cli(dir, "bucket revoke demo --user ann");
    assert_eq!(status("GET", "/demo/a"), 403);
    assert!(!cli(dir, "policy ls").contains("+demo"));
    cli(dir, "apply state");
    assert_eq!(status("GET", "/demo/a"), 200);
    assert!(!may_write(&server, &ann, "a"));
    assert!(
        cli(dir, "bucket grant demo --user ann --read-only --json").contains(r#""changed":false"#)
    );

    cli(dir, "group create staff");
    cli(dir, "group add staff ann");
    cli(dir, "bucket grant demo --group staff --read-only");
    cli(dir, "policy attach writeonly --user ann");
    let revoked = cli(dir, "bucket revoke demo --user ann --json");
    assert!(
        revoked.contains(r#"["writeonly","bucket-read-only+demo"]"#),
        "{revoked}"
    );
    assert_eq!(status("GET", "/demo/a"), 200);
    cli(dir, "policy detach bucket-read-only+demo --group staff");
    cli(dir, "bucket revoke demo --group staff");
    assert!(!cli(dir, "policy ls").contains("+demo"));
    assert_audited(
        dir,
        "--affected ann",
        "demo user=ann policy=bucket-read-write+demo",
    );
}

#[test]
fn grant_gives_no_more_than_the_caller_has_and_names() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start_node(dir, &[]);
    let ann = Key::of_new_user(dir, "ann", "readonly");
    let grant = |rest| as_user(&ann, &format!("bucket grant demo --user {rest}"));
    cli(dir, "tenant create acme");
    cli(dir, "user create bob --tenant acme");
    rejected(dir, &grant("ann --read-only"), "ManagePolicies");
    put_policy(dir, "manage", "Allow", "minikv:ManagePolicies", "*");
    cli(dir, "policy attach manage --user ann");
    rejected(dir, &grant("ann --read-write"), "cannot grant more");
    rejected(dir, &grant("bob --tenant acme --read-only"), "own tenant");
    put_policy(dir, "bucket-read-only+demo", "Allow", "*", "*");
    for (rest, message) in [
        ("demo --user ann", "was edited"),
        ("* --user ann", "wildcards"),
        ("none --user ann", "no bucket none"),
        ("demo --user bob --tenant acme", "no bucket demo"),
    ] {
        rejected(dir, &format!("bucket grant {rest} --read-only"), message);
    }
}

#[test]
fn one_command_creates_a_user_with_a_bucket_and_a_key() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let create = |rest: &str| {
        let created = cli(dir, &format!("user create {rest} --create-key --json"));
        Key::of(&serde_json::from_str(&created).unwrap())
    };
    let list = |key: &Key, bucket| key.send(&server.s3, "s3", "GET", bucket, b"").0;
    cli(dir, "tenant create acme");
    cli(dir, "bucket create other");
    cli(dir, "bucket create logs --tenant acme");

    let writer = create("writer --bucket demo --read-write");
    assert!(may_write(&server, &writer, "a"));
    assert_eq!(list(&writer, "/other"), 403);
    let reader = create("reader --bucket demo --read-only");
    assert_eq!(list(&reader, "/demo"), 200);
    assert!(!may_write(&server, &reader, "a"));
    let of_acme = create("cora --bucket acme:logs --read-only");
    assert_eq!(list(&of_acme, "/logs"), 200);

    let said = cli(
        dir,
        "user create app --bucket demo --read-write --create-key",
    );
    assert!(
        said.starts_with("created user app with read-write access to demo\naccess key "),
        "{said}"
    );
    assert_eq!(
        cli(dir, "user create keyless --bucket demo --read-only"),
        "created user keyless with read-only access to demo\n"
    );
}

#[test]
fn failed_creation_leaves_no_new_user_and_keeps_an_existing_one() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let ann = Key::of_new_user(dir, "ann", "readwrite");
    for (rest, message) in [
        ("app --bucket none --read-only", "user app was not created"),
        ("app --bucket demo", "--read-only"),
        ("app --read-write", "--bucket"),
        (
            "app --bucket demo --read-only --read-write",
            "cannot be used",
        ),
        ("ann --bucket none --read-only", "already"),
    ] {
        rejected(dir, &format!("user create {rest} --create-key"), message);
    }
    assert!(may_write(&server, &ann, "a"));
    cli(dir, "user create app --bucket demo --read-only");
}
