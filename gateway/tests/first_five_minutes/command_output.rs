//! Command output that is unambiguous about what was stored where, and who owns each bucket.

use crate::process::{Server, ok, run, text};

/// Both command lines are valid, but the user probably meant something else.
#[test]
fn put_says_what_was_stored_where() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let _server = Server::start(dir, &[]);
    std::fs::write(dir.join("hello.txt"), "hello\n").unwrap();
    let put = |args: &[&str]| {
        let done = run(dir, &[&["put"], args].concat());
        assert!(done.status.success(), "{}", text(&done.stderr));
        (text(&done.stdout), text(&done.stderr))
    };
    // Standard input is /dev/null.
    let (said, hint) = put(&["backup.tgz"]);
    assert_eq!(said, "stored kv/backup.tgz, 0 bytes\n");
    assert!(hint.contains("minikv put backup.tgz FILE"), "{hint}");
    let (said, hint) = put(&["demo", "hello.txt"]);
    assert_eq!(said, "stored kv/demo, 6 bytes\n");
    assert!(
        hint.contains("minikv put demo/hello.txt hello.txt"),
        "{hint}"
    );
    for clear in [
        &["demo/a", "hello.txt"][..],
        &["a", "hello.txt"],
        &["b", "-"],
    ] {
        assert_eq!(put(clear).1, "", "{clear:?}");
    }
}

#[test]
fn root_sees_all_buckets_with_their_owners() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let users = "[[users]]\naccess-key = \"ALICESKEY\"\nsecret-key = \"a-users-secret\"\ndisplay-name = \"Alice\"\n";
    std::fs::write(dir.join("minikv.toml"), users).unwrap();
    let server = Server::start(dir, &["--config", "minikv.toml"]);
    let alice = [
        "--access-key",
        "ALICESKEY",
        "--secret-key",
        "a-users-secret",
    ];
    ok(dir, &[&["bucket", "create", "photos"][..], &alice].concat());

    let lines = |args: &[&str]| -> Vec<Vec<String>> {
        let said = ok(dir, &[&["bucket", "ls"], args].concat());
        let words = |line: &str| line.split_whitespace().skip(2).map(str::to_owned).collect();
        said.lines().map(words).collect()
    };
    assert_eq!(lines(&[]), [["demo", "root"], ["photos", "Alice"]]);
    assert_eq!(lines(&alice), [["photos"]]);

    // Without the HTTP port, the command uses S3's response, which lists no other owners.
    let elsewhere = format!("http://{}", server.s3);
    let done = run(
        dir,
        &[
            "bucket",
            "ls",
            "--endpoint",
            &elsewhere,
            "--http-endpoint",
            &elsewhere,
        ],
    );
    assert!(
        text(&done.stdout).ends_with("  demo\n"),
        "{}",
        text(&done.stdout)
    );
    assert!(
        text(&done.stderr).contains("--http-endpoint"),
        "{}",
        text(&done.stderr)
    );
}
