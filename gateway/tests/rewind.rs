//! `minikv bucket rewind` against a real server.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::groups::{assert_audited, cli, put_policy, rejected};
use crate::interrupted_commands::with_closed_output;
use crate::process::signed::Key;
use crate::process::{Server, http_whole, run_examples};

pub fn contents(dir: &Path) -> Vec<String> {
    let keys = cli(dir, "ls -r demo/");
    keys.lines()
        .filter_map(|line| line.rsplit(' ').next())
        .map(|key| format!("{key}={}", cli(dir, &format!("get demo/{key}"))))
        .collect()
}

/// Overwrites, deletes and adds an object. Returns the time before that.
fn make_history(dir: &Path, server: &Server) -> String {
    let root = Key::of_root(dir);
    let send = |method, key, body: &str| {
        assert!(
            root.send(
                &server.s3,
                "s3",
                method,
                &format!("/demo/{key}"),
                body.as_bytes()
            )
            .0 < 300
        )
    };
    cli(dir, "bucket versioning demo enable");
    for key in ["a/changed", "a/same", "b/deleted"] {
        send("PUT", key, "old");
    }
    let then = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    std::thread::sleep(Duration::from_millis(5));
    send("PUT", "a/changed", "new");
    send("PUT", "a/added", "new");
    send("DELETE", "b/deleted", "");
    minikv_model::object::dates::rfc3339(then.as_millis() as u64)
}

#[test]
#[ignore = "slow"]
fn rewind_restores_a_prefix_survives_a_kill_and_can_be_undone() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    rejected(
        dir,
        "bucket rewind demo --to 1h --yes",
        "versioning must be enabled",
    );
    let then = make_history(dir, &server);
    let damaged = contents(dir);
    rejected(
        dir,
        "bucket rewind demo --to 2999-01-01 --yes",
        "in the future",
    );
    rejected(
        dir,
        &format!("bucket rewind demo --to {then}"),
        "2 to restore, 1 to delete, 1 unchanged",
    );
    rejected(dir, "bucket rewind demo --to 7d --yes", "was created at");
    let plan = cli(
        dir,
        &format!("bucket rewind demo --to {then} --dry-run --yes"),
    );
    assert!(
        plan.starts_with("delete   a/added\nrestore  a/changed\nrestore  b/deleted\n"),
        "{plan}"
    );
    assert_eq!(contents(dir), damaged);

    let first: Value = serde_json::from_str(&cli(
        dir,
        &format!("bucket rewind demo/a/ --to {then} --yes --json"),
    ))
    .unwrap();
    drop(server);
    let _server = Server::start(dir, &[]);
    assert_eq!(contents(dir), ["a/changed=old", "a/same=old"]);
    assert!(
        cli(dir, &format!("bucket rewind demo --to {then} --yes"))
            .contains("1 restored, 0 deleted, 3 unchanged")
    );
    assert_audited(dir, "--action CopyObject", "b/deleted");
    cli(
        dir,
        &format!(
            "bucket rewind demo --to {} --yes",
            first["undo_to"].as_str().unwrap()
        ),
    );
    assert_eq!(contents(dir), damaged);
    let page = include_str!("../../docs/operations/rewind.md");
    assert!(run_examples(dir, page).contains("1 restored, 1 deleted"));
}

#[test]
fn rewind_needs_the_permissions_and_quota_of_its_writes() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let rewind = format!(
        "bucket rewind demo --to {} --yes",
        make_history(dir, &server)
    );
    let damaged = contents(dir);
    let as_user = |name, policy| {
        let key = Key::of_new_user(dir, name, policy);
        format!(
            "{rewind} --access-key {} --secret-key {}",
            key.access_key, key.secret_key
        )
    };
    rejected(dir, &as_user("writer", "writeonly"), "AccessDenied");
    rejected(dir, &as_user("reader", "readonly"), "3 skipped");
    assert_eq!(contents(dir), damaged);
    let as_ann = as_user("ann", "readwrite");
    put_policy(
        dir,
        "no-history",
        "Deny",
        "s3:GetObjectVersion",
        "arn:aws:s3:::demo/b/*",
    );
    cli(dir, "policy attach no-history --user ann");
    rejected(dir, &as_ann, "1 skipped");
    assert_eq!(with_closed_output(dir, &as_ann), Some(1));
    rejected(dir, &as_ann.replace(" demo ", " demo/b "), "including b2/");
    let missing = ["bucket", "rewind", "absent/b", "--to", "1s", "--json"];
    let failed = crate::process::minikv(dir, &missing).output().unwrap();
    assert!(serde_json::from_slice::<Value>(&failed.stderr).unwrap()["error"].is_object());
    cli(dir, "quota set --bucket demo --bytes 0.001KB");
    rejected(dir, &rewind, "quota");
    rejected(dir, &rewind, "to resume, repeat the command with --to 2");
    assert_eq!(contents(dir), ["a/changed=old", "a/same=old"]);
    cli(dir, "quota rm --bucket demo");
    assert!(
        cli(dir, &format!("{rewind} --after a/changed"))
            .contains("1 restored, 0 deleted, 1 unchanged")
    );
}

#[test]
fn rewind_removes_a_later_ttl_and_keeps_an_earlier_one() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (server, root) = (Server::start_node(dir, &[]), Key::of_root(dir));
    cli(dir, "bucket versioning demo enable");
    let send = |method: &str, rest: String, body: &str| {
        let (status, said) = root.ask(&server, method, &format!("/kv/v1/demo/{rest}"), body);
        assert!(status < 300, "{method} {rest}: {said}");
    };
    for folder in ["snapshot", "time"] {
        send("PUT", format!("{folder}/kept?ttl=1h"), "x");
        send("PUT", format!("{folder}/shortened?ttl=30d"), "x");
        send("PUT", format!("{folder}/set"), "x");
        send("PUT", format!("{folder}/rewritten"), "");
    }
    cli(dir, "bucket snapshot create demo good");
    let then = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let to = format!(
        "--to {}",
        minikv_model::object::dates::rfc3339(then.as_millis() as u64)
    );
    std::thread::sleep(Duration::from_millis(5));
    for (folder, moment) in [("snapshot", "--snapshot good"), ("time", to.as_str())] {
        send("PATCH", format!("{folder}/shortened?ttl=1h"), "");
        send("PATCH", format!("{folder}/set?ttl=2d"), "");
        send("PUT", format!("{folder}/rewritten?ttl=1h"), "");
        for counts in [
            "3 restored, 0 deleted, 1 unchanged",
            "0 restored, 0 deleted, 4 unchanged",
        ] {
            let said = cli(dir, &format!("bucket rewind demo/{folder}/ {moment} --yes"));
            assert!(said.contains(counts), "{said}");
        }
        let expires = ["kept", "shortened", "set", "rewritten"].map(|key| {
            let path = format!("/kv/v1/demo/{folder}/{key}");
            let request = ::http::Request::builder().method("GET").uri(&path);
            let headers = root.sign_request(request, &server.http, "minikv", b"");
            let headers: Vec<_> = headers
                .iter()
                .map(|(name, value)| (&**name, &**value))
                .collect();
            let response = http_whole(&server.http, "GET", &path, &headers, b"");
            assert!(response.starts_with("HTTP/1.1 200"), "{response}");
            response.contains("x-minikv-ttl-ms")
        });
        assert_eq!(expires, [true, false, false, false], "{folder}");
    }
}

#[test]
fn folder_without_its_slash_does_not_rewind_its_neighbors() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    let then = make_history(dir, &server);
    let rewind = |path| format!("bucket rewind demo/{path} --to {then} --yes");
    std::fs::write(dir.join("value"), "new").unwrap();
    cli(dir, "put demo/a-old/added value");
    let before = contents(dir);
    rejected(dir, &rewind("a"), "would also change a-old/added");
    assert_eq!(contents(dir), before);
    // A folder without neighbors, and a prefix that is not a folder.
    assert!(cli(dir, &rewind("b")).contains("1 restored, 0 deleted"));
    assert!(cli(dir, &rewind("a-")).contains("0 restored, 1 deleted"));
}
